# The nodes that the map of regions describes: their configuration, and its rollout.

locals {
  nodes = merge([
    for name, region in var.regions : {
      for number in range(1, region.count + 1) : "${name}-${number}" => merge(region, { region = name, number = number })
    }
  ]...)

  # Up to eight nodes from as many regions as possible. A change of seeds restarts no node.
  seed_candidates = flatten([for number in [1, 2, 3] : [for name, node in local.nodes : name if node.number == number]])
  seeds           = [for index, name in local.seed_candidates : "${local.addresses[name]}:7400" if index < 8]

  https      = var.ingress_certificates != null
  ready_path = "/.graticule/ready"
}

module "config" {
  source   = "../node-config"
  for_each = local.nodes

  name         = each.key
  region       = each.value.region
  mesh         = var.mesh
  address      = local.addresses[each.key]
  seeds        = local.seeds
  root_keys    = var.signing.root_keys
  certificates = { renewal_url = var.certificates.renewal_url }
  drain        = { delay_seconds = var.drain_delay_seconds }
  settings     = var.node_settings
  ssh_keys     = var.ssh_keys
  cloud_init   = var.cloud_init

  ingress = {
    https          = local.https ? "0.0.0.0:443" : null
    ready_path     = local.ready_path
    proxy_protocol = each.value.load_balancer ? [local.load_balancer_sources[each.value.region]] : []
  }
}

module "rollout" {
  source = "../rollout"

  mesh                 = var.mesh
  regions              = var.regions
  package              = var.package
  documents            = var.documents
  fleet_settings       = var.fleet_settings
  signing              = var.signing
  certificates         = merge(var.certificates, { issuer = local.issuer })
  authority_key        = one(module.generated_ca[*].key)
  ingress_certificates = var.ingress_certificates
  first_regions        = var.first_regions
  health               = var.health
  ssh_arguments        = var.ssh_arguments

  nodes = {
    for name, node in local.nodes : name => {
      region  = node.region
      machine = local.machines[name]
      ssh     = "deploy@${local.addresses[name]}"
      admin   = module.config[name].admin
      files   = module.config[name].files
    }
  }

  # Routes, firewall rules and load balancers must exist until the nodes are drained.
  depends_on = [module.aws, module.hetzner]
}
