# The public address of each node on Hetzner. The seeds and firewalls of every region need all of them, so they are
# allocated outside the regions.

resource "hcloud_primary_ip" "node" {
  for_each = { for name, node in local.nodes : name => node if node.cloud == "hetzner" }

  name        = "${var.mesh}-${each.key}"
  location    = each.value.location
  type        = "ipv4"
  auto_delete = false
  labels      = length(var.tags) == 0 ? null : var.tags
}

locals {
  hetzner_addresses = {
    for name, address in hcloud_primary_ip.node : name => address.ip_address
  }
}
