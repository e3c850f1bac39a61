# Turns the archives of regions into inputs for node-config, rollout and aws-region. The module creates no resources.

module "archives" {
  source = "../attributes"

  name     = "archives"
  objects  = var.archives
  required = ["url", "secret_file"]
  defaults = {
    create             = false
    endpoint           = null
    region             = null
    credentials_file   = null
    ca_file            = null
    save_interval      = null
    snapshot_interval  = null
    snapshot_retention = null
  }
}

locals {
  # By region and key, the name of each file among the rollout's `files`.
  file_names = {
    for region, archive in module.archives.map : region => {
      for file in ["secret", "credentials", "ca"] : "${file}_file" => "archives/${region}/${file}" if archive["${file}_file"] != null
    }
  }

  regions_without_archive = setsubtract(var.regions, keys(module.archives.map))
}

check "all_regions_have_archives" {
  assert {
    condition     = length(module.archives.map) == 0 || length(local.regions_without_archive) == 0
    error_message = "There is no archive for ${join(", ", local.regions_without_archive)}, so records there are lost with their machine. Add an entry to archives."
  }
}
