# Values that must have a certain form. Addresses are on loopback, so that no test can reach another machine.

mock_resource "hcloud_primary_ip" {
  defaults = { id = "1", ip_address = "127.0.2.1" }
}

mock_resource "hcloud_load_balancer" {
  defaults = { id = "2", ipv4 = "127.0.2.2" }
}

mock_resource "hcloud_network" {
  defaults = { id = "3" }
}

mock_resource "hcloud_firewall" {
  defaults = { id = "4" }
}

mock_resource "hcloud_placement_group" {
  defaults = { id = "5" }
}

mock_resource "hcloud_server" {
  defaults = { id = "6" }
}

mock_resource "hcloud_ssh_key" {
  defaults = { id = "7" }
}
