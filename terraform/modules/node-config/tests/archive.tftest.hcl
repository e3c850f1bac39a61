# The archive of the region.

variables {
  name      = "eu-central-1"
  region    = "eu-central"
  mesh      = "example"
  address   = "192.0.2.1"
  root_keys = ["ed25519:d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a"]
}

run "unit_waits_for_the_last_save" {
  variables {
    archive = { url = "s3://example", secret_file = "files/secret", region = null }
  }

  assert {
    condition     = strcontains(output.files["/etc/graticule/node.toml"], "[archive]\nsecret_file = \"files/secret\"\nurl = \"s3://example\"\n")
    error_message = "The settings must have the archive."
  }

  assert {
    condition     = strcontains(output.files["/etc/systemd/system/graticule.service"], "\nTimeoutStopSec=50s\n") && !strcontains(local.unit, "ReadWritePaths")
    error_message = "The node needs more time to stop, and no further directory."
  }
}

run "directory_is_writable" {
  variables {
    archive = { url = "/mnt/archive", secret_file = "files/secret" }
  }

  assert {
    condition     = strcontains(output.files["/etc/systemd/system/graticule.service"], "\n[Service]\nReadWritePaths=-/mnt/archive\n")
    error_message = "ProtectSystem would make the directory read-only."
  }
}

run "settings_cannot_redirect_the_archive" {
  command = plan

  variables {
    archive  = { url = "s3://example", secret_file = "files/secret" }
    settings = { archive = { url = "s3://other" } }
  }

  expect_failures = [var.archive]
}
