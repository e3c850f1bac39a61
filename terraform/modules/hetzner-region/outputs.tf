output "machines" {
  description = "The server ids by node."
  value       = { for name, server in hcloud_server.node : name => server.id }
}

output "load_balancer" {
  description = "The address of the load balancer, or null."
  value       = one([for balancer in hcloud_load_balancer.this : { address = balancer.ipv4 }])
}

output "network" {
  description = "The private network, for backends."
  value       = { id = hcloud_network.this.id }
}
