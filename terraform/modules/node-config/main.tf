# The files of one node, and the user data of its machine. The module creates no resources.

locals {
  # After its drain, a node saves to the archive for up to 10 s.
  has_archive  = var.archive != null || can(local.settings_object.archive) || can(regex("(?m)^[ \\t]*\\[[ \\t]*archive[ \\t]*\\]", local.settings_text))
  stop_seconds = local.deadline_seconds + (local.has_archive ? 25 : 10)

  # With the dash, the node also starts while the directory is missing.
  writable_paths = try("ReadWritePaths=-${regex("^/.*", try(var.archive.url, local.settings_object.archive.url))}\n", "")

  # The unit of the package, adapted to this node's drain and archive.
  unit = replace(
    replace(file("${path.module}/../../../node/packaging/systemd/graticule.service"), "[Service]\n", "[Service]\n${local.writable_paths}"),
    "/TimeoutStopSec=.*/", "TimeoutStopSec=${local.stop_seconds}s",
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
    "/etc/systemd/system/graticule.service" = var.waf ? replace(local.unit, "[Unit]\n", "[Unit]\nWants=graticule-waf.service\n") : local.unit
  }

  # Many clouds replace a machine whose user data changes, so the default user data must stay as it is.
  needs_logrotate = var.access_log || !var.files_in_user_data

  generated_cloud_init = {
    hostname       = var.name
    disable_root   = true
    ssh_pwauth     = false
    package_update = true
    packages       = compact(["curl", "jq", local.needs_logrotate ? "logrotate" : "", "openssl", "sudo", "unattended-upgrades"])
    write_files    = var.files_in_user_data ? [for path, content in local.files : { path = path, content = content, permissions = "0644" }] : []
    users = length(var.ssh_keys) == 0 ? [] : [{
      name                = "deploy"
      shell               = "/bin/bash"
      sudo                = "ALL=(ALL) NOPASSWD:ALL"
      ssh_authorized_keys = [for key in var.ssh_keys : trimspace(key)]
    }]
  }

  # The schema of cloud-init does not allow an empty write_files.
  custom_cloud_init = merge(
    { for key, value in local.generated_cloud_init : key => value if key != "write_files" || var.files_in_user_data },
    var.cloud_init,
  )

  # These entries are added to those of `cloud_init`, because a node without its private address gets no requests.
  cloud_init = merge(local.custom_cloud_init, [
    for interface in var.private_interface[*] : {
      write_files = concat(try(local.custom_cloud_init.write_files, []), [
        { path = "/usr/local/sbin/graticule-private-interface", content = file("${path.module}/private-interface"), permissions = "0755" },
        { path = "/etc/systemd/system/graticule-private-interface.service", content = templatefile("${path.module}/private-interface.service.tftpl", interface), permissions = "0644" },
      ])
      runcmd = concat([["systemctl", "enable", "--now", "--no-block", "graticule-private-interface.service"]], try(local.custom_cloud_init.runcmd, []))
    }
  ]...)
}
