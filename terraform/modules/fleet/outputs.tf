output "ingress_name" {
  description = "The DNS name of the fleet, or null without dns."
  value       = try(var.dns.name, null)
}

output "ingress" {
  description = "The names or addresses at which each region accepts clients."
  value = {
    for name, region in var.regions : name => (
      var.dns != null ? ["${name}.${var.dns.name}"] :
      region.load_balancer ? [local.regions[name].load_balancer.address] :
      [for node, address in local.addresses : address if local.nodes[node].region == name]
    )
  }
}

output "admin" {
  description = "For each node, its SSH destination and the address of its admin API on that machine."
  value       = { for name, address in local.addresses : name => { ssh = "deploy@${address}", address = module.config[name].admin } }
}

output "machines" {
  description = "The cloud's id of each node's machine."
  value       = local.machines
}

output "networks" {
  description = "The private network of each region, for backends."
  value       = { for name, region in local.regions : name => region.network }
}

output "authority" {
  description = "The certificate of the issuing authority, as PEM."
  value       = local.issuer
}

output "fleet_document" {
  description = "The text of fleet.toml."
  value       = module.rollout.fleet_document
}
