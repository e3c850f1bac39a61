output "settings" {
  description = "By region, the input `archive` of node-config."
  value = {
    for region, archive in module.archives.map : region => tomap(merge(
      { region = archive.endpoint == null && startswith(archive.url, "s3://") ? lookup(var.aws_locations, region, null) : null },
      { for key, value in archive : key => value if key != "create" && value != null },
      { for key, name in local.file_names[region] : key => "files/${name}" },
    ))
  }
}

output "files" {
  description = "Entries for the input `files` of rollout."
  value       = merge([for region, names in local.file_names : { for key, name in names : name => module.archives.map[region][key] }]...)
}

output "file_regions" {
  description = "Entries for the input `file_regions` of rollout, which keep each secret in its region."
  value       = { for region in keys(local.file_names) : "archives/${region}" => [region] }
}

output "buckets" {
  description = "By region, the input `archive` of aws-region, for the buckets to create."
  value       = { for region, archive in module.archives.map : region => { bucket = split("/", archive.url)[2] } if archive.create }
}
