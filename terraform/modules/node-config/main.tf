# Renders the files of one node. It creates no resources.

locals {
  is_ipv6          = strcontains(var.address, ":")
  host             = local.is_ipv6 ? "[${var.address}]" : var.address
  advertise        = "${local.host}:${var.mesh_port}"
  admin            = "127.0.0.1:${var.admin_port}"
  deadline_seconds = var.drain.delay_seconds + var.drain.finish_seconds

  # Behind NAT, no interface has the public address.
  listen_host = startswith(var.address, "127.") || var.address == "::1" ? local.host : local.is_ipv6 ? "[::]" : "0.0.0.0"

  node_toml = templatefile("${path.module}/node.toml.tftpl", {
    name             = var.name
    data             = var.data_directory
    workers          = var.workers
    ingress          = var.ingress
    listen           = "${local.listen_host}:${var.mesh_port}"
    advertise        = local.advertise
    seeds            = [for seed in distinct(var.seeds) : seed if seed != local.advertise]
    certificates     = var.certificates
    admin            = local.admin
    root_keys        = var.root_keys
    delay_seconds    = var.drain.delay_seconds
    deadline_seconds = local.deadline_seconds
    settings         = var.settings
  })

  # The unit of the package, with enough time for this node's drain.
  unit = replace(
    file("${path.module}/../../../node/packaging/systemd/graticule.service"),
    "/TimeoutStopSec=.*/", "TimeoutStopSec=${local.deadline_seconds + 10}s",
  )

  # An empty file disables renewal.
  renewal = var.certificates.renewal_url == null ? "" : <<-TEXT
    CA_URL=${var.certificates.renewal_url}
    CERTIFICATE=/etc/graticule/${var.certificates.certificate}
    KEY=/etc/graticule/${var.certificates.key}
    AUTHORITIES=/etc/graticule/${var.certificates.authorities}
  TEXT

  files = {
    "/etc/graticule/node.toml"              = local.node_toml
    "/etc/graticule/renew.env"              = local.renewal
    "/etc/systemd/system/graticule.service" = local.unit
  }

  cloud_init = {
    hostname       = var.name
    disable_root   = true
    ssh_pwauth     = false
    package_update = true
    packages       = ["curl", "jq", "openssl", "sudo", "unattended-upgrades"]
    write_files    = [for path, content in local.files : { path = path, content = content, permissions = "0644" }]
    users = length(var.ssh_keys) == 0 ? [] : [{
      name                = "deploy"
      shell               = "/bin/bash"
      sudo                = "ALL=(ALL) NOPASSWD:ALL"
      ssh_authorized_keys = [for key in var.ssh_keys : trimspace(key)]
    }]
  }
}
