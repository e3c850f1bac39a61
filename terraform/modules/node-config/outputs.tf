output "files" {
  description = "The texts of node.toml, the systemd unit and the renewal settings, by path."
  value       = local.files
}

output "cloud_init" {
  description = "User data that prepares a Debian machine for the package and the certificate. It contains no secret."
  value       = "#cloud-config\n${yamlencode(local.cloud_init)}"
}

output "admin" {
  description = "The address of the admin API on the node's machine."
  value       = local.admin
}

output "certificate_uri" {
  description = "The URI that the node's certificate must contain."
  value       = "spiffe://${var.mesh}/region/${var.region}/node/${var.name}"
}
