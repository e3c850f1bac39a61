# The private network between the load balancer, the nodes and their backends.

locals {
  network_zones = {
    ash  = "us-east"
    fsn1 = "eu-central"
    hel1 = "eu-central"
    hil  = "us-west"
    nbg1 = "eu-central"
    sin  = "ap-southeast"
  }
}

resource "hcloud_network" "this" {
  name     = var.name
  ip_range = var.network
  labels   = local.labels
}

resource "hcloud_network_subnet" "this" {
  network_id   = hcloud_network.this.id
  type         = "cloud"
  network_zone = local.network_zones[var.location]
  ip_range     = cidrsubnet(var.network, 4, 0)
}
