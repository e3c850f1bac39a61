# A load balancer that passes TCP through, and reports client addresses with the PROXY protocol.

resource "hcloud_load_balancer" "this" {
  count = var.load_balancer ? 1 : 0

  name               = var.name
  location           = var.location
  load_balancer_type = var.load_balancer_type
  labels             = local.labels
}

resource "hcloud_load_balancer_network" "this" {
  count = var.load_balancer ? 1 : 0

  load_balancer_id = hcloud_load_balancer.this[0].id
  subnet_id        = hcloud_network_subnet.this.id
  # Nodes accept PROXY headers from this address only, because firewalls do not filter private networks.
  ip = cidrhost(var.network, 2)
}

resource "hcloud_load_balancer_target" "node" {
  for_each = toset(var.load_balancer ? keys(var.nodes) : [])

  load_balancer_id = hcloud_load_balancer_network.this[0].load_balancer_id
  type             = "server"
  server_id        = hcloud_server.node[each.key].id
  use_private_ip   = true
}

resource "hcloud_load_balancer_service" "this" {
  for_each = var.load_balancer ? local.ports : {}

  load_balancer_id = hcloud_load_balancer.this[0].id
  protocol         = "tcp"
  listen_port      = each.value
  destination_port = each.value
  proxyprotocol    = true

  # A check of port 443 would need a PROXY header before TLS, which Hetzner does not promise to send.
  health_check {
    protocol = "http"
    port     = local.ports.http
    interval = 5
    timeout  = 3
    retries  = 2

    http {
      path         = var.ready_path
      status_codes = ["200"]
    }
  }
}
