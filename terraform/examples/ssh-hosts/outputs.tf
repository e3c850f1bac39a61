output "cloud_init" {
  description = "With ssh_keys, optional user data for each host that creates the user `deploy`. It has no settings and no secret."
  value       = { for name, config in module.config : name => config.cloud_init if var.ssh_keys != null }
}

output "delegation" {
  description = "With name_servers, the records to create at your DNS provider, each with `name`, `type` and `value`."
  value       = local.delegation
}

output "admin" {
  description = "For each node, its SSH destination and the address of its admin API on that machine."
  value       = { for name, config in module.config : name => { ssh = local.ssh[name], address = config.admin } }
}

output "fleet_document" {
  description = "The text of fleet.toml."
  value       = module.rollout.fleet_document
}
