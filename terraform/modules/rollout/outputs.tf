output "fleet_document" {
  description = "The text of fleet.toml."
  value       = local.fleet_document
}

output "order" {
  description = "The nodes in the order in which they are updated."
  value       = local.order
}
