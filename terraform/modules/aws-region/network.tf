# A VPC with a public subnet in each zone.

locals {
  tags = { Name = var.name }
}

resource "aws_vpc" "this" {
  #checkov:skip=CKV2_AWS_11:Flow logs would record client addresses regardless of the tenants' residency rules.
  region               = var.location
  cidr_block           = var.network
  enable_dns_hostnames = true
  tags                 = local.tags
}

resource "aws_subnet" "this" {
  for_each = toset(var.zones)

  region            = var.location
  vpc_id            = aws_vpc.this.id
  availability_zone = "${var.location}${each.key}"
  cidr_block        = cidrsubnet(var.network, 4, index(split("", "abcdefgh"), each.key))
  tags              = local.tags
}

resource "aws_internet_gateway" "this" {
  region = var.location
  vpc_id = aws_vpc.this.id
  tags   = local.tags
}

resource "aws_route" "internet" {
  region                 = var.location
  route_table_id         = aws_vpc.this.main_route_table_id
  destination_cidr_block = "0.0.0.0/0"
  gateway_id             = aws_internet_gateway.this.id
}
