# Values that must have a certain form. Addresses are on loopback, so that no test can reach another machine.

mock_resource "aws_eip" {
  defaults = { public_ip = "127.0.1.1" }
}

mock_resource "aws_lb" {
  defaults = { arn = "arn:aws:elasticloadbalancing:eu-central-1:123456789012:loadbalancer/net/test/1" }
}

mock_resource "aws_lb_target_group" {
  defaults = { arn = "arn:aws:elasticloadbalancing:eu-central-1:123456789012:targetgroup/test/1" }
}

mock_data "aws_subnet" {
  defaults = { vpc_id = "vpc-1", cidr_block = "172.31.0.0/20", availability_zone = "eu-central-1a" }
}

mock_resource "aws_network_interface" {
  defaults = { private_ip = "127.0.1.2" }
}

mock_data "aws_network_interface" {
  defaults = { association = [{ public_ip = "127.0.1.3" }] }
}
