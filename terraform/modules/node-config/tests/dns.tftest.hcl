# A node of a fleet with its own name servers.

variables {
  name      = "eu-central-1"
  region    = "eu-central"
  mesh      = "example"
  address   = "192.0.2.1"
  seeds     = ["192.0.2.2:7400", "192.0.2.3:7400"]
  root_keys = ["ed25519:d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a"]
}

run "name_server_behind_nat" {
  variables {
    dns = { public = ["192.0.2.1", "2001:db8::1"], listen = ["10.0.0.4", "2001:db8::1"] }
  }

  assert {
    condition     = strcontains(output.files["/etc/graticule/node.toml"], "dns = [\"10.0.0.4:53\",\"[2001:db8::1]:53\"]\npublic = [\"192.0.2.1\",\"2001:db8::1\"]")
    error_message = "The node must listen on its interfaces, and announce its public addresses."
  }

  assert {
    condition     = strcontains(output.files["/etc/graticule/node.toml"], "delay = \"35s\"\ndeadline = \"55s\"")
    error_message = "A drain must outlast the TTL."
  }

  assert {
    condition     = can(regex("(?s)TimeoutStopSec=65s.*AmbientCapabilities=CAP_NET_BIND_SERVICE", output.files["/etc/systemd/system/graticule.service"]))
    error_message = "The unit must wait for the drain, and permit port 53."
  }
}

run "name_server_passes_graticule_check_before_the_zone_is_published" {
  module {
    source = "../../testing/check-node"
  }

  variables {
    node_toml = run.name_server_behind_nat.files["/etc/graticule/node.toml"]
    uri       = run.name_server_behind_nat.certificate_uri
  }
}

run "other_node" {
  variables {
    dns   = { public = ["192.0.2.1"] }
    drain = { delay_seconds = 90 }
  }

  assert {
    condition     = !strcontains(output.files["/etc/graticule/node.toml"], "dns =") && strcontains(output.files["/etc/graticule/node.toml"], "delay = \"90s\"")
    error_message = "Only name servers may listen, and a longer delay must stay."
  }
}

run "wildcard_address_is_rejected" {
  command = plan

  variables {
    dns = { public = ["192.0.2.1"], listen = ["0.0.0.0"] }
  }

  expect_failures = [var.dns]
}

run "public_in_settings_is_rejected" {
  command = plan

  variables {
    dns      = { public = ["192.0.2.1"] }
    settings = { ingress = { public = ["192.0.2.9"] } }
  }

  expect_failures = [var.dns]
}

run "tcp_service_on_port_53_is_rejected" {
  command = plan

  variables {
    dns       = { public = ["192.0.2.1"] }
    tcp_ports = [53]
  }

  expect_failures = [var.dns]
}
