# A fleet on Debian machines that exist already, or that another configuration creates.

locals {
  ssh       = { for name, host in local.hosts : name => coalesce(host.ssh, "deploy@${host.address}") }
  root_keys = [for path in local.signing.public_key_files : trimspace(file(path))]

  # Up to eight nodes from as many regions as possible. A change of seeds restarts no node.
  members         = { for name, host in local.hosts : host.region => name... }
  seed_candidates = flatten([for index in range(8) : [for names in local.members : names[index] if index < length(names)]])
  seeds = [
    for index, name in local.seed_candidates :
    format(strcontains(local.hosts[name].address, ":") ? "[%s]:%d" : "%s:%d", local.hosts[name].address, local.hosts[name].mesh_port)
    if index < 8
  ]

  # With only `acme`, node-config enables HTTPS itself, without a directory of certificates.
  https      = var.ingress_certificates == null ? null : "0.0.0.0:443"
  ready_path = "/.graticule/ready"

  # The state and the nodes get only the hash.
  rollout_token = { name = "terraform", role = "operator", sha256 = sha256(trimspace(file(var.admin_token_file))) }
  admin_tokens  = concat([local.rollout_token], var.admin_tokens)
}

module "archives" {
  source = "../../modules/archives"

  archives = var.archives
  regions  = keys(local.regions)
}

module "config" {
  source   = "../../modules/node-config"
  for_each = local.hosts

  name               = each.key
  region             = each.value.region
  mesh               = var.mesh
  address            = each.value.address
  mesh_port          = each.value.mesh_port
  workers            = each.value.workers
  seeds              = local.seeds
  root_keys          = local.root_keys
  certificates       = { renewal_url = local.certificates.renewal_url }
  drain              = { delay_seconds = var.drain_delay_seconds }
  settings           = var.node_settings
  acme               = var.acme
  tcp_ports          = var.tcp_ports
  dns                = var.name_servers == null ? null : local.node_dns[each.key]
  archive            = lookup(module.archives.settings, each.value.region, null)
  admin_tokens       = local.admin_tokens
  metrics_listen     = var.metrics_listen
  access_log         = var.access_log
  waf                = var.waf
  ssh_keys           = var.ssh_keys
  cloud_init         = var.cloud_init
  files_in_user_data = false

  ingress = {
    https          = local.https
    http3          = var.http3 && try(local.load_balancers[each.value.region].udp, true)
    ready_path     = local.ready_path
    proxy_protocol = try(local.load_balancers[each.value.region].proxy_protocol, [])
    trusted        = try(local.load_balancers[each.value.region].trusted, [])
  }
}

# The same settings without anything that depends on a machine, so that they can be checked before one is replaced.
module "sample_config" {
  source = "../../modules/node-config"

  name           = "sample"
  region         = "sample"
  mesh           = var.mesh
  address        = "127.0.0.1"
  root_keys      = local.root_keys
  ingress        = { https = local.https, http3 = var.http3, ready_path = local.ready_path }
  drain          = { delay_seconds = var.drain_delay_seconds }
  settings       = var.node_settings
  acme           = var.acme
  tcp_ports      = var.tcp_ports
  dns            = var.name_servers == null ? null : { public = ["127.0.0.1"], listen = ["127.0.0.1"] }
  archive        = try(values(module.archives.settings)[0], null)
  admin_tokens   = local.admin_tokens
  metrics_listen = var.metrics_listen
  access_log     = var.access_log
  waf            = var.waf
}

module "rollout" {
  source = "../../modules/rollout"

  mesh                  = var.mesh
  regions               = local.regions
  package               = var.package
  allow_empty_documents = var.allow_empty_documents
  fleet_settings        = var.fleet_settings
  dns                   = local.zone
  signing               = { key_file = local.signing.key_file, root_keys = local.root_keys }
  files                 = merge(var.files, module.archives.files)
  file_regions          = merge(var.file_regions, module.archives.file_regions)
  admin_token_file      = var.admin_token_file
  ssh_keys              = var.ssh_keys
  ssh_arguments         = var.ssh_arguments
  first_regions         = var.first_regions
  health                = var.health
  usage                 = var.usage
  drained_regions       = var.drained_regions
  unreachable_nodes     = var.unreachable_nodes
  sample_settings       = module.sample_config.files["/etc/graticule/node.toml"]

  overwrite_documents = var.overwrite_documents
  documents_directory = var.tenants == null ? null : var.documents_directory
  documents = var.tenants == null ? null : {
    for name in fileset(var.tenants, "*.toml") : "tenants/${name}" => file("${var.tenants}/${name}")
  }

  certificates = {
    authority     = local.certificates.authority
    issuer        = file("${local.certificates.authority}/ca.pem")
    also_trusted  = [for path in local.certificates.also_trusted_files : file(path)]
    issue_command = local.certificates.issue_command
    renewal_hours = local.certificates.renewal_hours
  }

  load_balancers = {
    for region, balancer in local.load_balancers : region => "${trimsuffix(balancer.url, "/")}${local.ready_path}"
    if balancer.url != null
  }

  ingress_certificates        = var.ingress_certificates
  ingress_certificate_regions = var.ingress_certificate_regions

  nodes = {
    for name, host in local.hosts : name => {
      region          = host.region
      machine         = lookup(var.machines, name, name)
      ssh             = local.ssh[name]
      private_address = host.private_address
      admin           = module.config[name].admin
      files           = module.config[name].files
    }
  }
}
