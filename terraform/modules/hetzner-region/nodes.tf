# The machines, each on another physical host.

resource "hcloud_placement_group" "this" {
  name = var.name
  type = "spread"
}

resource "hcloud_server" "node" {
  for_each = var.nodes

  name                     = "${var.name}-${each.value.number}"
  location                 = var.location
  server_type              = var.size
  image                    = "debian-13"
  user_data                = each.value.cloud_init
  placement_group_id       = hcloud_placement_group.this.id
  firewall_ids             = [hcloud_firewall.this.id]
  shutdown_before_deletion = true

  public_net {
    ipv4_enabled = true
    ipv4         = each.value.address_id
    ipv6_enabled = false
  }

  network {
    network_id = hcloud_network_subnet.this.network_id
    ip         = cidrhost(var.network, 10 + each.value.number)
    alias_ips  = []
  }

  lifecycle {
    # A change of these would stop all machines at once. They apply when a machine is replaced.
    ignore_changes = [image, server_type, user_data]
  }
}

check "size" {
  assert {
    condition     = alltrue([for server in hcloud_server.node : server.server_type == var.size])
    error_message = "Not all machines of ${var.name} are ${var.size}. Replace them one at a time with terraform apply -replace."
  }
}
