# Three AWS regions, each with two nodes behind a load balancer.

module "fleet" {
  source = "../../modules/fleet"

  regions = {
    eu-central   = { cloud = "aws", location = "eu-central-1", size = "t3.small", count = 2, country = "DE", latitude = 50.11, longitude = 8.68 }
    us-east      = { cloud = "aws", location = "us-east-2", size = "t3.small", count = 2, country = "US", latitude = 39.96, longitude = -82.99 }
    ap-southeast = { cloud = "aws", location = "ap-southeast-1", size = "t3.small", count = 2, country = "SG", latitude = 1.35, longitude = 103.82 }
  }

  mesh         = "example"
  package      = var.package
  certificates = { authority = "${var.keys}/authority", renewal_url = var.renewal_url }
  signing      = { key_file = "${var.keys}/root.key", root_keys = [trimspace(file("${var.keys}/root.pub"))] }
  documents    = { for name in fileset(path.module, "tenants/*.toml") : name => file("${path.module}/${name}") }
  ssh_keys     = [var.ssh_key]
  ssh_networks = [var.ssh_network]
  dns          = var.dns == null ? null : merge(var.dns, { routing = "latency" })

  # A backend for the first request. Remove it when tenants/ names your own.
  cloud_init = {
    bootcmd = [[
      "systemd-run", "--no-block", "--unit=hello", "--property=DynamicUser=yes", "--working-directory=/tmp",
      "sh", "-c", "echo hello >index.html && exec python3 -m http.server 9101 --bind 127.0.0.1",
    ]]
  }
}
