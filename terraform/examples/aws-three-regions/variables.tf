variable "package" {
  description = "The .deb file on this machine, from node/packaging/build."
  type        = string
}

variable "ssh_key" {
  description = "Your public SSH key."
  type        = string
}

variable "ssh_network" {
  description = "The network from which you connect, such as 192.0.2.7/32."
  type        = string
}

variable "keys" {
  description = "The directory with authority/, root.key, root.pub and admin.token."
  type        = string
  default     = "."
  nullable    = false
}

variable "dns" {
  description = "A Route 53 zone, and a name in it for latency routing."
  type        = object({ zone_id = string, name = string })
  default     = null
}

variable "renewal_url" {
  description = "The URL of a step-ca that renews the certificates of nodes."
  type        = string
  default     = null
}
