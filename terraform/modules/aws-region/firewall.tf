# Security groups. No rule opens the admin API.

locals {
  ports          = merge({ http = 80 }, var.https ? { https = 443 } : {})
  balanced_ports = var.load_balancer ? local.ports : {}
}

# Removes the rules that AWS creates by default.
resource "aws_default_security_group" "this" {
  region = var.location
  vpc_id = aws_vpc.this.id
}

resource "aws_security_group" "node" {
  region      = var.location
  vpc_id      = aws_vpc.this.id
  name        = "${var.name}-node"
  description = "Clients and operators"
}

# A separate group, because it has a rule for each node of the fleet, and the quota of rules applies per group.
resource "aws_security_group" "mesh" {
  region      = var.location
  vpc_id      = aws_vpc.this.id
  name        = "${var.name}-mesh"
  description = "Tunnels between nodes"
}

resource "aws_security_group" "load_balancer" {
  count = var.load_balancer ? 1 : 0

  region      = var.location
  vpc_id      = aws_vpc.this.id
  name        = "${var.name}-load-balancer"
  description = "Clients"
}

resource "aws_vpc_security_group_ingress_rule" "mesh" {
  for_each = var.mesh_peers

  region            = var.location
  security_group_id = aws_security_group.mesh.id
  description       = "Tunnels from ${each.key}"
  ip_protocol       = "udp"
  from_port         = 7400
  to_port           = 7464
  cidr_ipv4         = "${each.value}/32"
}

resource "aws_vpc_security_group_ingress_rule" "ssh" {
  for_each = var.ssh_networks

  region            = var.location
  security_group_id = aws_security_group.node.id
  description       = "Operators"
  ip_protocol       = "tcp"
  from_port         = 22
  to_port           = 22
  cidr_ipv4         = each.value
}

resource "aws_vpc_security_group_ingress_rule" "clients" {
  for_each = local.ports

  region            = var.location
  security_group_id = var.load_balancer ? aws_security_group.load_balancer[0].id : aws_security_group.node.id
  description       = "Clients"
  ip_protocol       = "tcp"
  from_port         = each.value
  to_port           = each.value
  cidr_ipv4         = "0.0.0.0/0"
}

resource "aws_vpc_security_group_ingress_rule" "from_load_balancer" {
  for_each = local.balanced_ports

  region                       = var.location
  security_group_id            = aws_security_group.node.id
  description                  = "Requests and health checks"
  ip_protocol                  = "tcp"
  from_port                    = each.value
  to_port                      = each.value
  referenced_security_group_id = aws_security_group.load_balancer[0].id
}

resource "aws_vpc_security_group_egress_rule" "to_nodes" {
  for_each = local.balanced_ports

  region                       = var.location
  security_group_id            = aws_security_group.load_balancer[0].id
  description                  = "Requests and health checks"
  ip_protocol                  = "tcp"
  from_port                    = each.value
  to_port                      = each.value
  referenced_security_group_id = aws_security_group.node.id
}

resource "aws_vpc_security_group_egress_rule" "node" {
  region            = var.location
  security_group_id = aws_security_group.node.id
  description       = "Peers, package mirrors, and the backends that documents name"
  ip_protocol       = "-1"
  cidr_ipv4         = "0.0.0.0/0"
}
