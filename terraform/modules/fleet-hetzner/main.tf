# A fleet on Hetzner, which needs no other provider. It can be its own name server; Route 53 needs the module fleet.
#
# fleet, fleet-aws and fleet-hetzner share their files by symbolic links, so their resources have the same addresses.

locals {
  clouds                = ["hetzner"]
  addresses             = local.hetzner_addresses
  infrastructure        = module.hetzner
  load_balancer_sources = local.hetzner_load_balancer_sources
  dns_name              = null
}
