variable "mesh" {
  description = "The name of the mesh, as in the certificate of its authority."
  type        = string

  validation {
    condition     = can(regex("^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$", var.mesh))
    error_message = "A name has 1 to 63 of a-z, 0-9 and -, and begins and ends with a letter or digit."
  }
}

variable "regions" {
  description = <<-TEXT
    The whole fleet, by the name of each region. `cloud` is aws or hetzner, `location` the cloud's name of the region, and
    `size` the machine type of new nodes. The nodes are named REGION-1 to REGION-COUNT. `zones` applies to AWS only.
  TEXT
  type = map(object({
    cloud         = string
    location      = string
    size          = optional(string)
    count         = optional(number, 2)
    country       = string
    latitude      = number
    longitude     = number
    labels        = optional(list(string), [])
    load_balancer = optional(bool, true)
    network       = optional(string, "10.74.0.0/16")
    zones         = optional(list(string))
  }))

  validation {
    condition     = alltrue([for region in var.regions : contains(["aws", "hetzner"], region.cloud)])
    error_message = "The cloud of a region is aws or hetzner."
  }

  validation {
    condition     = alltrue([for region in var.regions : contains(range(1, 11), region.count)])
    error_message = "A region has 1 to 10 nodes. To remove a region, delete its entry."
  }

  validation {
    condition     = alltrue([for name, region in var.regions : length("${var.mesh}-${name}") <= 60])
    error_message = "MESH-REGION has at most 60 characters, because it begins the names of machines."
  }
}

variable "package" {
  description = "The .deb file on this machine, from node/packaging/build."
  type        = string
}

variable "architecture" {
  description = "The architecture of the package and of all machine types: amd64 or arm64."
  type        = string
  default     = "amd64"
  nullable    = false
}

variable "certificates" {
  description = <<-TEXT
    `authority` is a directory from `graticule ca init`. For another CA, it contains only ca.pem, and `issue_command` writes
    the files $CERTIFICATE and $KEY for $URI. `generate` creates an authority in the Terraform state instead.
    `also_trusted` lists further authorities as PEM, and `renewal_url` is that of a step-ca.
  TEXT
  type = object({
    authority     = optional(string)
    issue_command = optional(string)
    generate      = optional(bool, false)
    also_trusted  = optional(list(string), [])
    renewal_url   = optional(string)
  })

  validation {
    condition     = var.certificates.generate == (var.certificates.authority == null)
    error_message = "Set either authority or generate."
  }

  validation {
    condition     = var.certificates.authority == null || fileexists("${var.certificates.authority}/ca.pem")
    error_message = "The directory has no ca.pem. Create it with `graticule ca init DIR --mesh MESH`."
  }
}

variable "signing" {
  description = "The file of the key that signs documents, and the public keys of all root signers, from `graticule signer new`."
  type = object({
    key_file  = string
    root_keys = list(string)
  })
}

variable "documents" {
  description = <<-TEXT
    The texts of all documents except fleet.toml, by path, such as tenants/acme.toml. Other tenants are removed from the
    fleet. With null, Terraform publishes only fleet.toml, and leaves tenants to `graticule apply`.
  TEXT
  type        = map(string)
  default     = null
}

variable "fleet_settings" {
  description = "TOML for fleet.toml besides the mesh and its regions: revoked, [sets] and [signers]."
  type        = string
  default     = ""
  nullable    = false
}

variable "node_settings" {
  description = "Further tables for node.toml of all nodes, such as [limits] or [otlp]."
  type        = string
  default     = ""
  nullable    = false
}

variable "ingress_certificates" {
  description = "A directory on this machine with pairs of NAME.pem and NAME.key for clients. Enables HTTPS."
  type        = string
  default     = null
}

variable "dns" {
  description = "A Route 53 zone, and the name in it that leads clients to a healthy region, by `geoproximity` or `latency`."
  type = object({
    zone_id = string
    name    = string
    routing = optional(string, "geoproximity")
  })
  default = null

  validation {
    condition     = var.dns == null || contains(["geoproximity", "latency"], var.dns.routing)
    error_message = "The routing is geoproximity or latency."
  }

  validation {
    condition = var.dns == null || var.dns.routing != "latency" || length(var.regions) == length(distinct([
      for region in var.regions : region.location if region.cloud == "aws"
    ]))
    error_message = "Latency routing needs each region in another AWS region. Use geoproximity."
  }
}

variable "ssh_keys" {
  description = "Public SSH keys for the user `deploy`, who may use sudo."
  type        = list(string)

  validation {
    condition     = length(var.ssh_keys) > 0
    error_message = "Terraform needs at least one key to install the nodes."
  }
}

variable "ssh_networks" {
  description = "The IPv4 networks from which operators and Terraform connect with SSH."
  type        = set(string)
}

variable "ssh_arguments" {
  description = "Further arguments for ssh, such as an identity file or a jump host."
  type        = list(string)
  default     = []
  nullable    = false
}

variable "drain_delay_seconds" {
  description = "How long a stopping node still accepts requests. The default covers two health checks and a TTL of 60 s."
  type        = number
  default     = 90
  nullable    = false
}

variable "health" {
  description = <<-TEXT
    How long a restarted node may take to become healthy, how long it must stay so before the next one restarts, and a
    shell command that must then succeed. The command gets NODE, REGION and GRATICULE_ADMIN.
  TEXT
  type = object({
    timeout_seconds = optional(number)
    soak_seconds    = optional(number)
    command         = optional(string)
  })
  default  = {}
  nullable = false
}

variable "first_regions" {
  description = "The regions that are updated first, in this order. The others follow by name."
  type        = list(string)
  default     = []
  nullable    = false
}

variable "cloud_init" {
  description = "Further top-level keys for cloud-init, such as bootcmd. They replace generated keys of the same name."
  type        = any
  default     = {}
  nullable    = false
}
