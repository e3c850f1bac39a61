# The infrastructure of each region, in its cloud.

module "aws" {
  source   = "../aws-region"
  for_each = { for name, region in var.regions : name => region if region.cloud == "aws" }

  name          = "${var.mesh}-${each.key}"
  location      = each.value.location
  size          = each.value.size
  architecture  = var.architecture
  zones         = each.value.zones
  network       = each.value.network
  load_balancer = each.value.load_balancer
  https         = local.https
  ready_path    = local.ready_path
  mesh_peers    = local.addresses
  ssh_networks  = var.ssh_networks

  nodes = {
    for name, node in local.nodes : name => {
      number     = node.number
      address_id = aws_eip.node[name].id
      cloud_init = module.config[name].cloud_init
    } if node.region == each.key
  }
}

module "hetzner" {
  source   = "../hetzner-region"
  for_each = { for name, region in var.regions : name => region if region.cloud == "hetzner" }

  name          = "${var.mesh}-${each.key}"
  location      = each.value.location
  size          = each.value.size
  network       = each.value.network
  load_balancer = each.value.load_balancer
  https         = local.https
  ready_path    = local.ready_path
  mesh_peers    = local.addresses
  ssh_networks  = var.ssh_networks

  nodes = {
    for name, node in local.nodes : name => {
      number     = node.number
      address_id = hcloud_primary_ip.node[name].id
      cloud_init = module.config[name].cloud_init
    } if node.region == each.key
  }
}

locals {
  regions  = merge(module.aws, module.hetzner)
  machines = { for name, node in local.nodes : name => local.regions[node.region].machines[name] }

  # On AWS, the load balancer has changing addresses, and a security group excludes the rest of the network.
  load_balancer_sources = {
    for name, region in var.regions : name => region.cloud == "aws" ? region.network : "${cidrhost(region.network, 2)}/32"
  }
}
