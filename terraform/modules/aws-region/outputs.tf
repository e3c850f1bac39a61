output "machines" {
  description = "The instance ids by node."
  value       = { for name, instance in aws_instance.node : name => instance.id }
}

output "load_balancer" {
  description = "The DNS name and hosted zone of the load balancer, or null."
  value       = one([for balancer in aws_lb.this : { address = balancer.dns_name, zone_id = balancer.zone_id }])
}

output "network" {
  description = "The VPC, its subnets and the nodes' security group, for backends."
  value = {
    id                = aws_vpc.this.id
    subnet_ids        = [for subnet in aws_subnet.this : subnet.id]
    security_group_id = aws_security_group.node.id
  }
}
