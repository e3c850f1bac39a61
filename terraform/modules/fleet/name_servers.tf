# The fleet's own name servers: the zone, each node's part in it, and the records that delegate it.

locals {
  name_servers = merge({}, var.name_servers[*].nodes...)
  zone         = one([for servers in var.name_servers[*] : { zone = servers.zone, name_servers = keys(servers.nodes) }])

  name_server_regions = toset([for node in local.name_servers : local.nodes[node].region])

  node_dns = {
    for name, node in local.nodes : name => {
      public = [node.load_balancer ? local.infrastructure[node.region].balanced_addresses[name] : local.addresses[name]]
      # AWS translates the public address to the private one.
      listen = !contains(values(local.name_servers), name) ? [] : [
        node.cloud == "aws" ? local.infrastructure[node.region].private_addresses[name] : local.addresses[name]
      ]
    } if var.name_servers != null
  }

  delegation = flatten([
    for host, node in local.name_servers : [
      { name = "${var.name_servers.zone}.", type = "NS", value = "${host}." },
      { name = "${host}.", type = "A", value = local.addresses[node] },
    ]
  ])
}

check "redundant_name_servers" {
  assert {
    condition     = var.name_servers == null || length(local.name_server_regions) >= 2
    error_message = "All name servers are in one region, so no tenant can be resolved while it is down. Add a node of another region to name_servers."
  }
}
