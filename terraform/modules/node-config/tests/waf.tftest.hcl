# The engine of the web application firewall.

variables {
  name      = "eu-central-1"
  region    = "eu-central"
  mesh      = "example"
  address   = "192.0.2.1"
  root_keys = ["ed25519:d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a"]
}

run "engine_is_off_by_default" {
  assert {
    condition     = !strcontains(join("", values(output.files)), "waf")
    error_message = "Other files for the same inputs would restart every node."
  }
}

run "node_starts_and_uses_the_engine" {
  variables {
    waf      = true
    settings = { waf = { requests_max = 3 } }
  }

  assert {
    condition     = strcontains(output.files["/etc/graticule/node.toml"], "[waf]\nengines = [\"127.0.0.1:8480\"]\nrequests_max = 3\n")
    error_message = "Generated and given keys must both be in [waf]."
  }

  assert {
    condition     = strcontains(output.files["/etc/systemd/system/graticule.service"], "\n[Unit]\nWants=graticule-waf.service\n")
    error_message = "The engine must start with the node, and the rollout installs it when it finds this line."
  }
}

run "settings_pass_graticule_check" {
  module {
    source = "../../testing/check-node"
  }

  variables {
    node_toml = run.node_starts_and_uses_the_engine.files["/etc/graticule/node.toml"]
    uri       = run.node_starts_and_uses_the_engine.certificate_uri
  }
}

run "text_cannot_repeat_the_table" {
  command = plan

  variables {
    waf      = true
    settings = "[waf]\nrequests_max = 3"
  }

  expect_failures = [var.settings]
}
