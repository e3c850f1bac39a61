output "ingress_name" {
  description = "The fleet's name in Route 53, or null without `dns`."
  value       = local.dns_name
}

output "ingress" {
  description = "The names or addresses at which each region accepts clients."
  value = {
    for name, region in module.regions.map : name => (
      local.dns_name != null ? ["${name}.${local.dns_name}"] :
      region.load_balancer ? [local.infrastructure[name].load_balancer.address] :
      [for node, address in local.addresses : address if local.nodes[node].region == name]
    )
  }
}

output "delegation" {
  description = "With name_servers, the records to create at your DNS provider, each with `name`, `type` and `value`."
  value       = local.delegation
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
  description = <<-TEXT
    The private network of each region, for backends. Each entry has `id` and `cidr`. On AWS, it also has `subnet_ids`,
    `security_group_id`, `mesh_security_group_id` and `route_table_id`, and on Hetzner `subnet_id` and `firewall_id`. In an
    existing VPC, `cidr` and `route_table_id` are null.
  TEXT
  value       = { for name, region in local.infrastructure : name => region.network }
}

output "load_balancers" {
  description = <<-TEXT
    The load balancer of each region that has one, with its `address`. On AWS, an entry also has `arn`, `arn_suffix`,
    `zone_id`, `target_group_arns` and `security_group_id`, and on Hetzner `id`.
  TEXT
  value       = { for name, region in local.regions : name => local.infrastructure[name].load_balancer if region.load_balancer }
}

output "addresses" {
  description = "The `public` and the `private` IPv4 address of each node."
  value = {
    for name, node in local.nodes : name => { public = local.addresses[name], private = local.infrastructure[node.region].private_addresses[name] }
  }
}

output "metrics_targets" {
  description = "The public ADDRESS:PORT of each node's metrics listener, for Prometheus to scrape; empty without `metrics`."
  value       = { for name, address in local.addresses : name => "${address}:${local.metrics.port}" if local.metrics != null }
}

output "tenant_api" {
  description = "With `tenant_api`, each node's `url`, and the public `address` for the host of that URL. Trust `authority`."
  value = {
    for name, address in local.addresses : name => { url = "https://${name}:${local.tenant_api.port}", address = address }
    if local.tenant_api != null
  }
}

output "authority" {
  description = "The certificate of the issuing authority, as PEM."
  value       = local.issuer
}

output "fleet_document" {
  description = "The text of fleet.toml."
  value       = module.rollout.fleet_document
}

output "archives" {
  description = "For each region whose bucket Terraform has created: the `bucket`, its `arn`, and the name of the nodes' `role`."
  value       = { for name in keys(module.archives.buckets) : name => local.infrastructure[name].archive }
}
