# Plans only: .ci/terraform-local and .ci/terraform-ssh run rollouts.

variables {
  mesh         = "example"
  package      = "main.tf"
  signing      = { key_file = "root.key", root_keys = [] }
  certificates = { issuer = "" }
  regions = {
    eu = { country = "DE", latitude = 50, longitude = 8 }
    us = { country = "US", latitude = 39, longitude = -77 }
  }
  nodes = {
    a = { region = "eu", machine = "a", files = {}, admin = "127.0.0.1:9901", root = ".graticule/a" }
    b = { region = "us", machine = "b", files = {}, admin = "127.0.0.1:9901", root = ".graticule/b" }
    c = { region = "eu", machine = "c", files = {}, admin = "127.0.0.1:9901", root = ".graticule/c" }
  }
}

run "nodes_are_ordered_by_region" {
  command = plan

  assert {
    condition     = join("", output.order) == "acb"
    error_message = "A region must be complete before the next begins."
  }
}

run "first_regions_precede_others" {
  command = plan

  variables {
    first_regions = ["us"]
  }

  assert {
    condition     = join("", output.order) == "bac"
    error_message = "first_regions must come first."
  }
}

run "large_inventory_is_split" {
  command = plan

  variables {
    documents = { for id in range(1000) : "tenants/${id}.toml" => "# ${sha512(id)}${sha512(-id)}" }
  }

  assert {
    condition     = length(local.inventory_parts) > 1 && join("", values(local.inventory_parts)) == local.encoded
    error_message = "The parts must add up to the inventory."
  }
}

run "region_with_a_pool_cannot_be_removed" {
  command = plan

  variables {
    documents = { "tenants/acme.toml" = "[pools.eu]\n[pools.asia]" }
  }

  expect_failures = [var.documents]
}

run "invalid_inputs_are_rejected" {
  command = plan

  variables {
    first_regions = ["asia"]
    documents     = { "fleet.toml" = "" }
    nodes         = { a = { region = "eu", machine = "a", files = {}, admin = "", root = "elsewhere" } }
  }

  expect_failures = [var.first_regions, var.documents, var.nodes]
}

run "missing_package_is_rejected" {
  command = plan

  variables {
    package = "missing.deb"
  }

  expect_failures = [terraform_data.rollout]
}
