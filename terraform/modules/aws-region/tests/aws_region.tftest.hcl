mock_provider "aws" {
  source = "../../testing/mocks/aws"
}

variables {
  name         = "example-eu"
  location     = "eu-central-1"
  https        = true
  ssh_networks = ["198.51.100.7/32"]
  mesh_peers   = { eu-1 = "192.0.2.1", eu-2 = "192.0.2.2", us-1 = "192.0.2.3" }
  nodes = {
    eu-1 = { number = 1, address_id = "1", cloud_init = "first" }
    eu-2 = { number = 2, address_id = "2", cloud_init = "first" }
  }
}

run "invalid_inputs_are_rejected" {
  command = plan

  variables {
    location     = "Frankfurt"
    ssh_networks = ["0.0.0.0/0"]
    network      = "10.0.0.0/28"
  }

  expect_failures = [var.location, var.ssh_networks, var.network]
}

run "http3_excludes_https_health_checks" {
  command = plan

  variables {
    http3               = true
    https_health_checks = true
  }

  expect_failures = [var.http3]
}

run "http3_shares_the_listener_of_https" {
  variables {
    http3 = true
  }

  assert {
    condition = [
      for name, group in aws_lb_target_group.this :
      "${aws_lb_listener.this[name].protocol} ${group.protocol} ${group.port} ${group.proxy_protocol_v2} ${group.preserve_client_ip} ${group.health_check[0].port}"
    ] == ["TCP TCP 80 true false 80", "TCP_UDP TCP_UDP 443 false true 80"]
    error_message = "Port 443 must carry both protocols, with the addresses of clients instead of PROXY headers."
  }

  assert {
    condition = alltrue([
      for rules in [aws_vpc_security_group_ingress_rule.clients, aws_vpc_security_group_egress_rule.to_nodes, aws_vpc_security_group_ingress_rule.from_load_balancer] :
      toset([for rule in rules : "${rule.ip_protocol} ${rule.from_port}-${rule.to_port}"]) == toset(["tcp 80-80", "tcp 443-443", "udp 443-443"])
    ])
    error_message = "UDP port 443 must be open from clients to the load balancer, and from there to the nodes."
  }
}

run "name_server" {
  variables {
    name_server = true
  }

  assert {
    condition = [
      for rule in aws_vpc_security_group_ingress_rule.resolvers : "${rule.ip_protocol} ${rule.from_port}-${rule.to_port} ${rule.cidr_ipv4}"
      if rule.security_group_id == aws_security_group.node.id
    ] == ["tcp 53-53 0.0.0.0/0", "udp 53-53 0.0.0.0/0"]
    error_message = "Everyone must reach port 53 of the nodes, with both protocols."
  }
}

run "behind_a_load_balancer" {
  assert {
    condition     = length(aws_vpc_security_group_ingress_rule.resolvers) == 0
    error_message = "Port 53 must be closed by default."
  }

  assert {
    condition     = alltrue([for rule in aws_vpc_security_group_ingress_rule.clients : rule.ip_protocol == "tcp"])
    error_message = "UDP port 443 must be closed by default."
  }

  assert {
    condition     = toset([for rule in aws_vpc_security_group_ingress_rule.mesh : rule.cidr_ipv4 if rule.ip_protocol == "udp"]) == toset(["192.0.2.1/32", "192.0.2.2/32", "192.0.2.3/32"])
    error_message = "Exactly the nodes of the fleet must reach the mesh ports."
  }

  assert {
    condition     = alltrue([for rule in aws_vpc_security_group_ingress_rule.clients : rule.security_group_id == aws_security_group.load_balancer[0].id])
    error_message = "Clients must not bypass the load balancer."
  }

  assert {
    condition = toset(flatten([
      for rules in [aws_vpc_security_group_ingress_rule.clients, aws_vpc_security_group_ingress_rule.ssh, aws_vpc_security_group_ingress_rule.from_load_balancer] :
      [for rule in rules : range(rule.from_port, rule.to_port + 1)]
    ])) == toset([22, 80, 443])
    error_message = "No other TCP port may be open."
  }

  assert {
    condition = length(aws_lb_target_group_attachment.node) == 4 && alltrue([
      for group in aws_lb_target_group.this : group.proxy_protocol_v2 && !group.target_health_state[0].enable_unhealthy_connection_termination
    ])
    error_message = "Both ports must reach both nodes with PROXY headers, and keep connections during a drain."
  }

  assert {
    condition     = aws_network_interface.node["eu-1"].subnet_id != aws_network_interface.node["eu-2"].subnet_id
    error_message = "The nodes must be in different zones."
  }
}

run "changes_stop_no_machine" {
  command = plan

  variables {
    size = "c7i.large"
    nodes = {
      eu-1 = { number = 1, address_id = "1", cloud_init = "second" }
      eu-2 = { number = 2, address_id = "2", cloud_init = "second" }
    }
  }

  assert {
    condition     = alltrue([for machine in aws_instance.node : machine.user_data == "first" && machine.instance_type == "t3.small"])
    error_message = "Existing machines must stay as they are."
  }

  expect_failures = [check.size]
}

run "with_direct_addresses" {
  command = plan

  variables {
    load_balancer = false
  }

  assert {
    condition     = output.load_balancer == null && aws_vpc_security_group_ingress_rule.clients["https"].security_group_id == aws_security_group.node.id
    error_message = "Clients must reach the nodes."
  }
}

run "tcp_ports" {
  command = plan

  variables {
    tcp_ports           = [5432]
    https_health_checks = true
  }

  assert {
    condition = alltrue([
      for rules in [aws_vpc_security_group_ingress_rule.clients, aws_vpc_security_group_ingress_rule.from_load_balancer, aws_vpc_security_group_egress_rule.to_nodes] :
      rules["tcp-5432"].from_port == 5432
    ])
    error_message = "Clients must reach the port of the load balancer, and that the port of the nodes."
  }

  assert {
    condition     = aws_lb_listener.this["tcp-5432"].port == 5432 && aws_lb_target_group.this["tcp-5432"].proxy_protocol_v2
    error_message = "The load balancer must forward the port with the client's address."
  }

  assert {
    condition     = [for group in aws_lb_target_group.this : "${group.health_check[0].protocol}:${group.health_check[0].port}"] == ["HTTP:80", "HTTPS:443", "HTTP:80"]
    error_message = "Health checks must not go to a tenant's port."
  }
}
