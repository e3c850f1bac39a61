# A network load balancer that passes TCP through, and reports client addresses with the PROXY protocol.

locals {
  # A port has only one listener, so HTTPS and HTTP/3 share it. PROXY headers would also precede datagrams, so its target
  # group sends none. It keeps the addresses of clients, from which nodes expect no header.
  balanced_protocols = { for name, port in local.balanced_ports : name => var.http3 && name == "https" ? "TCP_UDP" : "TCP" }
}

resource "aws_lb" "this" {
  #checkov:skip=CKV_AWS_91:Network load balancers log only TLS listeners; nodes have their own access log.
  #checkov:skip=CKV_AWS_150:Removing a region from the map must remove its load balancer.
  #checkov:skip=CKV2_AWS_20:Nodes redirect to HTTPS for each tenant that asks for it.
  count = var.load_balancer ? 1 : 0

  region                           = var.location
  load_balancer_type               = "network"
  subnets                          = local.subnet_ids
  security_groups                  = [aws_security_group.load_balancer[0].id]
  enable_cross_zone_load_balancing = true
  tags                             = local.tags

  depends_on = [aws_route.internet]

  lifecycle {
    precondition {
      condition     = length(distinct(data.aws_subnet.existing[*].availability_zone)) == length(data.aws_subnet.existing)
      error_message = "${var.name}: a load balancer has one subnet in each zone, but vpc.subnet_ids are in ${join(", ", data.aws_subnet.existing[*].availability_zone)}. Keep one of each zone."
    }
  }
}

# A network load balancer keeps one address in each subnet. A node stands for that of its own subnet, so the address of
# a failed zone leaves DNS answers with the zone's nodes.
data "aws_network_interface" "load_balancer" {
  for_each = { for name, node in var.nodes : name => node.number if var.load_balancer && var.find_balanced_addresses }

  region = var.location

  filter {
    name   = "description"
    values = ["ELB ${aws_lb.this[0].arn_suffix}"]
  }

  filter {
    name   = "subnet-id"
    values = [element(local.subnet_ids, each.value - 1)]
  }
}

resource "aws_lb_target_group" "this" {
  for_each = local.balanced_ports

  region             = var.location
  vpc_id             = local.vpc_id
  target_type        = "ip"
  protocol           = local.balanced_protocols[each.key]
  port               = each.value
  proxy_protocol_v2  = local.balanced_protocols[each.key] == "TCP"
  preserve_client_ip = local.balanced_protocols[each.key] != "TCP"
  tags               = local.tags

  health_check {
    protocol            = var.https_health_checks && each.key == "https" ? "HTTPS" : "HTTP"
    port                = var.https_health_checks && each.key == "https" ? each.value : local.ports.http
    path                = var.ready_path
    matcher             = "200"
    interval            = 5
    timeout             = 3
    healthy_threshold   = 2
    unhealthy_threshold = 2
  }

  # A draining node fails its health check, but must be able to finish its requests. AWS permits this only without UDP.
  dynamic "target_health_state" {
    for_each = local.balanced_protocols[each.key] == "TCP" ? [1] : []

    content {
      enable_unhealthy_connection_termination = false
      unhealthy_draining_interval             = 1200
    }
  }

  lifecycle {
    # Another protocol replaces the group, which cannot be deleted while its listener uses it.
    create_before_destroy = true
  }
}

resource "aws_lb_target_group_attachment" "node" {
  for_each = {
    for pair in setproduct(keys(var.nodes), keys(local.balanced_ports)) : join("/", pair) => { node = pair[0], port = pair[1] }
  }

  region           = var.location
  target_group_arn = aws_lb_target_group.this[each.value.port].arn
  target_id        = aws_network_interface.node[each.value.node].private_ip
}

resource "aws_lb_listener" "this" {
  for_each = local.balanced_ports

  region            = var.location
  load_balancer_arn = aws_lb.this[0].arn
  protocol          = local.balanced_protocols[each.key]
  port              = each.value
  tags              = local.plain_tags

  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.this[each.key].arn
  }
}
