output "machines" {
  description = "The server ids by node."
  value       = { for name, server in hcloud_server.node : name => server.id }
}

output "private_addresses" {
  description = "The address of each node in the private network."
  value       = local.private_addresses
}

output "balanced_addresses" {
  description = "By node, the public address of the load balancer; empty without one."
  value       = { for name, node in var.nodes : name => hcloud_load_balancer.this[0].ipv4 if var.load_balancer }
}

output "load_balancer" {
  description = "The address and id of the load balancer, or null."
  value       = one([for balancer in hcloud_load_balancer.this : { address = balancer.ipv4, id = balancer.id }])
}

output "network" {
  description = "The private network and its subnet, for backends, and the firewall of the nodes."
  value       = { id = hcloud_network.this.id, cidr = var.network, subnet_id = hcloud_network_subnet.this.id, firewall_id = hcloud_firewall.this.id }
}
