variables {
  name      = "eu-central-1"
  region    = "eu-central"
  mesh      = "example"
  address   = "192.0.2.1"
  root_keys = ["ed25519:d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a"]
}

run "defaults" {
  assert {
    condition     = strcontains(output.files["/etc/graticule/node.toml"], "[admin]\nlisten = \"127.0.0.1:9901\"")
    error_message = "The admin API must listen on loopback."
  }

  assert {
    condition     = output.files["/etc/graticule/renew.env"] == ""
    error_message = "Renewal must be off without a URL."
  }

  assert {
    condition     = { for file in yamldecode(output.cloud_init).write_files : file.path => file.content } == output.files
    error_message = "cloud-init must write all files unchanged."
  }
}

run "defaults_pass_graticule_check" {
  module {
    source = "../../testing/check-node"
  }

  variables {
    node_toml = run.defaults.files["/etc/graticule/node.toml"]
    uri       = run.defaults.certificate_uri
  }
}

run "all_settings" {
  variables {
    address      = "2001:db8::1"
    seeds        = ["[2001:db8::1]:7400", "seed.example:7400", "seed.example:7400"]
    workers      = 4
    ingress      = { https = "[::]:443", proxy_protocol = ["10.0.0.0/16"], trusted = ["10.1.0.0/16"] }
    certificates = { renewal_url = "https://ca.example" }
    drain        = { delay_seconds = 90 }
    settings     = "[limits]\nrequests_in_flight_max = 500"
  }

  assert {
    condition     = strcontains(output.files["/etc/graticule/node.toml"], "seeds = [\"seed.example:7400\"]")
    error_message = "Seeds must contain neither duplicates nor the node itself."
  }

  assert {
    condition     = strcontains(output.files["/etc/systemd/system/graticule.service"], "\nTimeoutStopSec=120s\n")
    error_message = "systemd must wait longer than the drain takes."
  }

  assert {
    condition     = startswith(output.files["/etc/graticule/renew.env"], "CA_URL=https://ca.example\n")
    error_message = "Renewal must use the URL."
  }
}

run "all_settings_pass_graticule_check" {
  module {
    source = "../../testing/check-node"
  }

  variables {
    node_toml = run.all_settings.files["/etc/graticule/node.toml"]
    uri       = run.all_settings.certificate_uri
  }
}

run "invalid_names_and_addresses_are_rejected" {
  command = plan

  variables {
    name      = "Node_1"
    address   = "192.0.2.1:7400"
    seeds     = ["192.0.2.2"]
    mesh_port = 65500
    workers   = 0
  }

  expect_failures = [var.name, var.address, var.seeds, var.mesh_port, var.workers]
}

run "unsafe_settings_are_rejected" {
  command = plan

  variables {
    ingress      = { proxy_protocol = ["0.0.0.0/0"] }
    certificates = { renewal_url = "http://ca.example" }
    root_keys    = ["root.key"]
    ssh_keys     = ["~/.ssh/id_ed25519"]
  }

  expect_failures = [var.ingress, var.certificates, var.root_keys, var.ssh_keys]
}

run "tcp_ports" {
  variables {
    ingress   = { http = "[::]:80" }
    tcp_ports = [10000, 5432]
  }

  assert {
    condition     = strcontains(output.files["/etc/graticule/node.toml"], "\ntcp = [\"[::]:5432\",\"[::]:10000\"]\n")
    error_message = "The node must listen on each port, at the address of ingress.http."
  }
}

run "tcp_ports_pass_graticule_check" {
  module {
    source = "../../testing/check-node"
  }

  variables {
    node_toml = run.tcp_ports.files["/etc/graticule/node.toml"]
    uri       = run.tcp_ports.certificate_uri
  }
}

run "settings_cannot_replace_tcp_ports" {
  command = plan

  variables {
    tcp_ports = [5432]
    settings  = { ingress = { tcp = ["0.0.0.0:1883"] } }
  }

  expect_failures = [var.tcp_ports]
}

run "acme_defaults" {
  variables {
    acme = { email = "ops@example.com" }
  }

  assert {
    condition     = strcontains(output.files["/etc/graticule/node.toml"], "https = \"0.0.0.0:443\"\nready_path")
    error_message = "HTTPS must be on, without a directory of certificates."
  }

  assert {
    condition     = endswith(trimspace(output.files["/etc/graticule/node.toml"]), "[acme]\nemail = \"ops@example.com\"")
    error_message = "The node must choose the default authority."
  }
}

run "acme_authorities" {
  variables {
    ingress = { https = "0.0.0.0:8443" }
    acme = {
      email = "ops@example.com"
      authorities = [
        { directory = "https://b.example/acme", ca = "certificates/ca.pem", profile = "shortlived", eab = { id = "k1", key_file = "files/eab.key" } },
        { directory = "https://a.example/acme" },
      ]
    }
  }

  assert {
    condition     = strcontains(output.files["/etc/graticule/node.toml"], "https = \"0.0.0.0:8443\"\ncertificates = \"ingress\"")
    error_message = "A listener with certificates from files must stay as it is."
  }

  assert {
    condition     = strcontains(output.files["/etc/graticule/node.toml"], "eab = {id = \"k1\",key_file = \"files/eab.key\"}\nprofile = \"shortlived\"\n\n[[acme.authorities]]\ndirectory = \"https://a.example/acme\"\n\n")
    error_message = "The authorities must keep their order, and have only the keys that are set."
  }
}

run "acme_authorities_pass_graticule_check" {
  module {
    source = "../../testing/check-node"
  }

  variables {
    node_toml = run.acme_authorities.files["/etc/graticule/node.toml"]
    uri       = run.acme_authorities.certificate_uri
  }
}

run "acme_needs_an_address" {
  command = plan

  variables {
    acme = { email = "ops", authorities = [{ directory = "https://ca.example/acme" }] }
  }

  expect_failures = [var.acme]
}

run "acme_needs_an_https_directory" {
  command = plan

  variables {
    acme = { email = "ops@example.com", authorities = [{ directory = "http://ca.example/acme" }] }
  }

  expect_failures = [var.acme]
}

run "text_cannot_repeat_acme" {
  command = plan

  variables {
    acme     = { email = "ops@example.com", authorities = [{ directory = "https://ca.example/acme" }] }
    settings = "[acme]"
  }

  expect_failures = [var.acme]
}
