# A fleet on AWS, which needs no other provider.
#
# fleet, fleet-aws and fleet-hetzner share their files by symbolic links, so their resources have the same addresses.

locals {
  clouds                = ["aws"]
  addresses             = local.aws_addresses
  infrastructure        = module.aws
  load_balancer_sources = local.aws_load_balancer_sources
  private_interfaces    = {}
}
