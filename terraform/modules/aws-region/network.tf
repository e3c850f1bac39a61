# The network of the region: the caller's VPC, or a new one with a public subnet in each zone.

locals {
  tags       = merge(var.tags, { Name = var.name })
  plain_tags = length(var.tags) == 0 ? null : var.tags
  vpc_count  = var.vpc == null ? 1 : 0

  # Without `zones`, the subnets `a` and `b` are in the first two zones of the account, whatever their letters are.
  subnet_keys   = var.vpc == null ? coalesce(var.zones, ["a", "b"]) : []
  offered_zones = sort(flatten(data.aws_availability_zones.this[*].names))
  subnet_zones = {
    for index, key in local.subnet_keys : key => var.zones == null && index < length(local.offered_zones) ? local.offered_zones[index] : "${var.location}${key}"
  }

  vpc_id     = var.vpc == null ? aws_vpc.this[0].id : var.vpc.id
  subnet_ids = var.vpc == null ? [for key in local.subnet_keys : aws_subnet.this[key].id] : var.vpc.subnet_ids
}

data "aws_availability_zones" "this" {
  #checkov:skip=CKV_AWS_394:Subnets ignore later changes of this list.
  count = local.vpc_count

  region = var.location

  # This excludes Local Zones and Wavelength Zones.
  filter {
    name   = "opt-in-status"
    values = ["opt-in-not-required"]
  }
}

data "aws_subnet" "existing" {
  count = var.vpc == null ? 0 : length(var.vpc.subnet_ids)

  region = var.location
  id     = var.vpc.subnet_ids[count.index]

  lifecycle {
    postcondition {
      condition     = self.vpc_id == var.vpc.id
      error_message = "${var.name}: the subnet ${self.id} belongs to ${self.vpc_id}, not to ${var.vpc.id}. Correct vpc.id or vpc.subnet_ids."
    }
  }
}

resource "aws_vpc" "this" {
  #checkov:skip=CKV2_AWS_11:Flow logs would record client addresses regardless of the tenants' residency rules.
  count = local.vpc_count

  region               = var.location
  cidr_block           = var.network
  enable_dns_hostnames = true
  tags                 = local.tags
}

resource "aws_subnet" "this" {
  for_each = toset(local.subnet_keys)

  region            = var.location
  vpc_id            = aws_vpc.this[0].id
  availability_zone = local.subnet_zones[each.key]
  cidr_block        = cidrsubnet(var.network, 4, index(split("", "abcdefgh"), each.key))
  tags              = local.tags

  lifecycle {
    # A subnet stays where it is when the account gets another zone.
    ignore_changes = [availability_zone]

    precondition {
      condition     = length(local.offered_zones) == 0 || contains(local.offered_zones, local.subnet_zones[each.key])
      error_message = "${var.name}: this account has no zone ${local.subnet_zones[each.key]}. Set zones to letters of ${join(", ", local.offered_zones)}."
    }
  }
}

resource "aws_internet_gateway" "this" {
  count = local.vpc_count

  region = var.location
  vpc_id = aws_vpc.this[0].id
  tags   = local.tags
}

resource "aws_route" "internet" {
  count = local.vpc_count

  region                 = var.location
  route_table_id         = aws_vpc.this[0].main_route_table_id
  destination_cidr_block = "0.0.0.0/0"
  gateway_id             = aws_internet_gateway.this[0].id
}
