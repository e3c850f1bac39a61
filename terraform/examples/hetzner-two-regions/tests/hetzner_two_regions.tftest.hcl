mock_provider "hcloud" {
  source = "../../testing/mocks/hcloud"
}

run "keys" {
  module {
    source = "../../testing/keys"
  }
}

run "fleet_is_planned" {
  command = plan

  variables {
    keys        = run.keys.directory
    package     = "main.tf"
    ssh_key     = "ssh-ed25519 AAAA"
    ssh_network = "198.51.100.7/32"
    renewal_url = "https://ca.example"
  }

  assert {
    condition     = length(output.admin) == 4 && length(output.ingress) == 2
    error_message = "Each region must have two nodes and an ingress."
  }

  assert {
    condition     = length(distinct(values(module.fleet.networks)[*].cidr)) == length(output.ingress)
    error_message = "Each region must have its own network."
  }
}

run "documents_pass_graticule_check" {
  module {
    source = "../../testing/check-node"
  }

  variables {
    fleet_document = run.fleet_is_planned.fleet_document
    tenants        = "tenants"
  }
}
