# The machines, each on another physical host.

locals {
  labels            = length(var.labels) == 0 ? null : var.labels
  private_addresses = { for name, node in var.nodes : name => cidrhost(var.network, 10 + node.number) }
}

# Hetzner sets a root password and mails it, unless a server has a key. An operator's key would stay authorized for root
# after it is revoked, and a project can hold each key only once. This one is a hash, so nobody has its private key.
resource "hcloud_ssh_key" "placeholder" {
  name       = "${var.name}-no-root-login"
  public_key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA${substr(base64sha256("graticule ${var.name}"), 0, 42)}"
  labels     = local.labels
}

resource "hcloud_placement_group" "this" {
  name   = var.name
  type   = "spread"
  labels = local.labels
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
  ssh_keys                 = [hcloud_ssh_key.placeholder.id]
  shutdown_before_deletion = true
  labels                   = local.labels

  public_net {
    ipv4_enabled = true
    ipv4         = each.value.address_id
    ipv6_enabled = false
  }

  network {
    network_id = hcloud_network_subnet.this.network_id
    ip         = local.private_addresses[each.key]
    alias_ips  = []
  }

  lifecycle {
    # A change of these would stop all machines at once. They apply when a machine is replaced.
    ignore_changes = [image, server_type, ssh_keys, user_data]
  }
}

check "size" {
  assert {
    condition     = alltrue([for server in hcloud_server.node : server.server_type == var.size])
    error_message = "Not all machines of ${var.name} are ${var.size}. Replace them one at a time with terraform apply -replace."
  }
}
