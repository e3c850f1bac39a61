# A fleet on AWS, on Hetzner or on both. It needs both providers.
#
# fleet, fleet-aws and fleet-hetzner share their files by symbolic links, so their resources have the same addresses.

locals {
  clouds                = ["aws", "hetzner"]
  addresses             = merge(local.aws_addresses, local.hetzner_addresses)
  infrastructure        = merge(module.aws, module.hetzner)
  load_balancer_sources = merge(local.aws_load_balancer_sources, local.hetzner_load_balancer_sources)
}
