mock_provider "hcloud" {
  source = "../../testing/mocks/hcloud"
}

# Mock machines cannot be installed.
override_module {
  target  = module.rollout
  outputs = { fleet_document = "" }
}

variables {
  mesh         = "example"
  package      = "main.tf"
  signing      = { key_file = "root.key", root_keys = ["ed25519:d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a"] }
  ssh_keys     = ["ssh-ed25519 AAAA"]
  ssh_networks = ["198.51.100.7/32"]

  regions = {
    eu = { location = "fsn1", country = "DE", latitude = 50, longitude = 12 }
    us = { location = "ash", country = "US", latitude = 39, longitude = -77, network = "10.75.0.0/16", load_balancer_type = "lb21" }
  }
}

run "keys" {
  module {
    source = "../../testing/keys"
  }
}

run "settings_that_break_the_fleet_are_rejected" {
  command = plan

  variables {
    certificates  = { authority = "${run.keys.directory}/authority", renewal_url = "https://ca.example" }
    node_settings = { ingress = { proxy_protocol = [] } }
  }

  expect_failures = [var.node_settings]
}

run "tokens_without_an_operator_are_rejected" {
  command = plan

  variables {
    certificates = { authority = "${run.keys.directory}/authority", renewal_url = "https://ca.example" }
    admin_tokens = [{ name = "console", role = "viewer", sha256 = sha256("token") }]
  }

  expect_failures = [var.admin_tokens]
}

run "overlapping_networks_warn" {
  command = plan

  variables {
    certificates = { authority = "${run.keys.directory}/authority", renewal_url = "https://ca.example" }
    regions = {
      eu = { location = "fsn1", country = "DE", latitude = 50, longitude = 12 }
      us = { location = "ash", country = "US", latitude = 39, longitude = -77, network = "10.74.16.0/20" }
    }
  }

  expect_failures = [check.distinct_networks]
}

run "private_interfaces" {
  variables {
    certificates = { authority = "${run.keys.directory}/authority", renewal_url = "https://ca.example" }
  }

  assert {
    condition     = alltrue([for name, address in output.addresses : strcontains(module.config[name].cloud_init, " ${address.private} ")]) && output.addresses["us-2"].private == "10.75.0.12"
    error_message = "User data must configure the address that the server gets."
  }

  assert {
    condition     = local.readiness_urls == { eu = "http://127.0.2.2/.graticule/ready", us = "http://127.0.2.2/.graticule/ready" }
    error_message = "The rollout must check each load balancer."
  }

  assert {
    condition     = output.ingress_name == null && output.ingress.eu[0] == "127.0.2.2" && length(output.metrics_targets) == 0
    error_message = "Clients must use the load balancer, and metrics must be off."
  }
}
