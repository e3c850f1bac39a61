# Two Hetzner locations, each with two nodes behind a load balancer.

module "fleet" {
  source = "../../modules/fleet"

  regions = {
    eu-central = { cloud = "hetzner", location = "fsn1", size = "ccx13", count = 2, country = "DE", latitude = 50.48, longitude = 12.37 }
    us-east    = { cloud = "hetzner", location = "ash", size = "ccx13", count = 2, country = "US", latitude = 39.04, longitude = -77.49 }
  }

  mesh         = "example"
  package      = var.package
  certificates = { authority = "${var.keys}/authority", renewal_url = var.renewal_url }
  signing      = { key_file = "${var.keys}/root.key", root_keys = [trimspace(file("${var.keys}/root.pub"))] }
  documents    = { for name in fileset(path.module, "tenants/*.toml") : name => file("${path.module}/${name}") }
  ssh_keys     = [var.ssh_key]
  ssh_networks = [var.ssh_network]

  # A backend for the first request. Remove it when tenants/ names your own.
  cloud_init = {
    bootcmd = [[
      "systemd-run", "--no-block", "--unit=hello", "--property=DynamicUser=yes", "--working-directory=/tmp",
      "sh", "-c", "echo hello >index.html && exec python3 -m http.server 9101 --bind 127.0.0.1",
    ]]
  }
}
