# The public address of each node. The seeds and firewalls of every region need all of them, so they are allocated
# outside the regions.

resource "aws_eip" "node" {
  #checkov:skip=CKV2_AWS_19:aws-region associates the address with the node's network interface.
  for_each = { for name, node in local.nodes : name => node if node.cloud == "aws" }

  region = each.value.location
  domain = "vpc"
  tags   = { Name = "${var.mesh}-${each.key}" }
}

resource "hcloud_primary_ip" "node" {
  for_each = { for name, node in local.nodes : name => node if node.cloud == "hetzner" }

  name        = "${var.mesh}-${each.key}"
  location    = each.value.location
  type        = "ipv4"
  auto_delete = false
}

locals {
  addresses = merge(
    { for name, address in aws_eip.node : name => address.public_ip },
    { for name, address in hcloud_primary_ip.node : name => address.ip_address },
  )
}
