output "machines" {
  description = "The instance ids by node."
  value       = { for name, instance in aws_instance.node : name => instance.id }
}

output "private_addresses" {
  description = "The address of each node in the VPC."
  value       = { for name, interface in aws_network_interface.node : name => interface.private_ip }
}

output "balanced_addresses" {
  description = "By node, the public address of the load balancer in its zone; empty without find_balanced_addresses."
  value       = { for name, interface in data.aws_network_interface.load_balancer : name => interface.association[0].public_ip }
}

output "load_balancer" {
  description = "The DNS name, hosted zone, ARNs and security group of the load balancer, or null."
  value = one([
    for balancer in aws_lb.this : {
      address           = balancer.dns_name
      zone_id           = balancer.zone_id
      arn               = balancer.arn
      arn_suffix        = balancer.arn_suffix
      target_group_arns = { for name, group in aws_lb_target_group.this : name => group.arn }
      security_group_id = aws_security_group.load_balancer[0].id
    }
  ])
}

output "network" {
  description = "The VPC, its subnets and the nodes' security groups, for backends, and the route table of a new VPC, for peering."
  value = {
    id                     = local.vpc_id
    subnet_ids             = var.vpc == null ? [for subnet in aws_subnet.this : subnet.id] : var.vpc.subnet_ids
    security_group_id      = aws_security_group.node.id
    mesh_security_group_id = aws_security_group.mesh.id
    cidr                   = one(aws_vpc.this[*].cidr_block)
    route_table_id         = one(aws_vpc.this[*].main_route_table_id)
  }
}

output "archive" {
  description = "The name and ARN of the archive's bucket and the name of the machines' role, or null."
  value       = one([for bucket in aws_s3_bucket.archive : { bucket = bucket.bucket, arn = bucket.arn, role = aws_iam_role.node[0].name }])
}
