variable "mesh" {
  description = "The name of the mesh, as in the certificate of its authority."
  type        = string

  validation {
    condition     = can(regex("^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$", var.mesh))
    error_message = "A name has 1 to 63 of a-z, 0-9 and -, and begins and ends with a letter or digit."
  }
}

variable "regions" {
  description = "The regions of the fleet document, by name."
  type = map(object({
    country   = string
    latitude  = number
    longitude = number
    labels    = optional(list(string), [])
  }))

  validation {
    condition     = alltrue([for region in var.regions : can(regex("^[A-Z]{2}$", region.country))])
    error_message = "A country is an ISO 3166-1 code of two capitals, such as DE."
  }

  validation {
    condition     = alltrue([for region in var.regions : abs(region.latitude) <= 90 && abs(region.longitude) <= 180])
    error_message = "Latitudes are -90 to 90 degrees, and longitudes -180 to 180."
  }
}

variable "nodes" {
  description = <<-TEXT
    The nodes by name. `files` and `admin` are outputs of node-config, and `machine` is an id that changes when the machine
    is replaced. A node runs either at `ssh` (USER@HOST, with sudo), or on this machine in the directory `root`, which is
    deleted with the node.
  TEXT
  type = map(object({
    region  = string
    machine = string
    files   = map(string)
    admin   = string
    ssh     = optional(string)
    root    = optional(string)
  }))

  validation {
    condition     = length(var.nodes) > 0 && alltrue([for node in var.nodes : contains(keys(var.regions), node.region)])
    error_message = "A fleet needs at least one node, and the region of each must be in regions."
  }

  validation {
    condition     = alltrue([for name, node in var.nodes : node.root == null ? node.ssh != null : node.ssh == null && node.root == "${var.directory}/${name}"])
    error_message = "Each node needs either ssh, or a root that is DIRECTORY/NAME."
  }
}

variable "package" {
  description = "The file to install: a .deb for machines, or the graticule binary for local nodes."
  type        = string
}

variable "documents" {
  description = <<-TEXT
    The texts of all documents except fleet.toml, by path, such as tenants/acme.toml. Other tenants are removed from the
    fleet. With null, Terraform publishes only fleet.toml, and leaves tenants to `graticule apply`.
  TEXT
  type        = map(string)
  default     = null

  validation {
    condition     = var.documents == null || alltrue([for path, text in var.documents : !can(regex("^/|(^|/)[.][.]/|^fleet[.]toml$", path))])
    error_message = "Paths are relative and without `..`. fleet.toml is generated; use fleet_settings to add to it."
  }

  validation {
    condition = var.documents == null || alltrue([
      for pool in regexall("(?m)^\\s*\\[(?:pools|named_pools\\.[a-z0-9-]+)\\.\"?([a-z0-9-]+)", join("\n", values(var.documents))) :
      contains(keys(var.regions), pool[0])
    ])
    error_message = "A tenant has a pool in a region that is not in regions. Remove the pools of a region before the region."
  }
}

variable "fleet_settings" {
  description = "TOML for fleet.toml besides the mesh and its regions: revoked, [sets] and [signers]."
  type        = string
  default     = ""
  nullable    = false
}

variable "signing" {
  description = "The file of the key that signs documents, and the public keys of all root signers, from `graticule signer new`."
  type = object({
    key_file  = string
    root_keys = list(string)
  })
}

variable "certificates" {
  description = <<-TEXT
    The issuing authority's certificate and other trusted ones, as PEM. Certificates of nodes come from `issue_command`,
    or else from `graticule ca issue` with the directory `authority`, or else with authority_key.
  TEXT
  type = object({
    issuer        = string
    also_trusted  = optional(list(string), [])
    authority     = optional(string)
    issue_command = optional(string)
  })
}

variable "authority_key" {
  description = "The private key of a generated authority, as PEM."
  type        = string
  default     = ""
  nullable    = false
  sensitive   = true
}

variable "ingress_certificates" {
  description = "A directory on this machine with pairs of NAME.pem and NAME.key for clients. Enables HTTPS."
  type        = string
  default     = null

  validation {
    condition     = var.ingress_certificates == null || length(fileset(var.ingress_certificates, "*.pem")) > 0
    error_message = "The directory contains no NAME.pem."
  }
}

variable "first_regions" {
  description = "The regions that are updated first, in this order. The others follow by name."
  type        = list(string)
  default     = []
  nullable    = false

  validation {
    condition     = length(setsubtract(var.first_regions, keys(var.regions))) == 0
    error_message = "Each of these regions must be in regions."
  }
}

variable "health" {
  description = <<-TEXT
    How long a restarted node may take to become healthy, how long it must stay so before the next one restarts, and a
    shell command that must then succeed. The command gets NODE, REGION and GRATICULE_ADMIN.
  TEXT
  type = object({
    timeout_seconds = optional(number, 60)
    soak_seconds    = optional(number, 90)
    command         = optional(string)
  })
  default  = {}
  nullable = false

  validation {
    condition     = var.health.timeout_seconds > 0 && var.health.soak_seconds >= 0
    error_message = "timeout_seconds must be positive, and soak_seconds must not be negative."
  }
}

variable "ssh_arguments" {
  description = "Further arguments for ssh, such as an identity file or a jump host."
  type        = list(string)
  default     = []
  nullable    = false
}

variable "directory" {
  description = "A directory on this machine for SSH host keys and local nodes."
  type        = string
  default     = ".graticule"
  nullable    = false
}
