# The inputs that fleet, fleet-aws and fleet-hetzner have in common. attributes.tf describes the objects among them.

variable "mesh" {
  description = "The name of the mesh, which you gave to `graticule ca init`. It cannot be changed."
  type        = string

  validation {
    condition     = can(regex("^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$", var.mesh))
    error_message = "A name has 1 to 63 of a-z, 0-9 and -, and begins and ends with a letter or digit."
  }
}

variable "regions" {
  description = <<-TEXT
    The whole fleet, by the name of each region.

    - `location` is the cloud's name for the region.
    - `country`, `latitude`, `longitude` and `labels` are as in fleet.toml; see docs/reference/fleet.md.
    - `cloud` is `aws` or `hetzner`. Only the module `fleet` needs it.
    - `count` is the number of nodes, from 1 to 10. They are named REGION-1 to REGION-COUNT.
    - `size` is the machine type of new nodes, by default `t3.small` on AWS and `ccx13` on Hetzner.
    - `network` is 10.74.0.0/16 by default. Regions can be peered only if their networks differ.
    - `load_balancer = false` lets clients connect directly to the nodes.
    - `load_balancer_type` applies only to Hetzner, and limits the number of connections. The default is `lb11`.
    - `zones` and `vpc`, an existing VPC with public subnets, apply only to AWS; see docs/reference/terraform.md#aws.
    - `http3` replaces the input of that name for one region.
  TEXT
  type        = any

  validation {
    condition     = alltrue([for region in var.regions : try(region.cloud, null) == null ? length(local.clouds) == 1 : contains(local.clouds, try(region.cloud, null))])
    error_message = "In this module, the cloud of a region is ${join(" or ", local.clouds)}. The module fleet has both clouds, and needs `cloud` in each region."
  }

  validation {
    condition = alltrue([
      for region in var.regions : coalesce(try(region.cloud, null), local.clouds[0]) == "aws" ? try(region.load_balancer_type, null) == null : try(region.vpc, null) == null
    ])
    error_message = "vpc applies only to regions on AWS, and load_balancer_type only to those on Hetzner."
  }

  validation {
    condition     = alltrue([for region in var.regions : try(region.vpc, null) == null || (try(region.network, null) == null && try(region.zones, null) == null)])
    error_message = "A region in an existing vpc has the networks and zones of its subnets. Remove network and zones."
  }

  validation {
    condition = alltrue([
      for region in var.regions : try(region.http3, null) != true || !try(coalesce(region.load_balancer), true) || coalesce(try(region.cloud, null), local.clouds[0]) == "aws"
    ])
    error_message = "The load balancers of Hetzner do not forward UDP, so a region there with http3 needs load_balancer = false."
  }

  validation {
    condition = alltrue([for region in var.regions : try(local.location_countries[region.location] == region.country, true)])
    error_message = "${join("; ", [
      for name, region in var.regions : "${name} has the country ${region.country}, but ${region.location} is in ${local.location_countries[region.location]}"
      if try(local.location_countries[region.location] != region.country, false)
    ])}. Residency rules and evidence rely on `country`, so correct it or `location`."
  }

  validation {
    condition     = alltrue([for region in var.regions : contains(range(1, 11), tonumber(try(coalesce(region.count), 2)))])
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
    the files `$CERTIFICATE` and `$KEY` for `$URI`. `generate` creates an authority in the Terraform state instead.
    `also_trusted` lists further authorities as PEM, and `renewal_url` is that of a step-ca. Every `renewal_hours`, the plan
    contains a rollout that renews certificates: by default 168, or 12 with `issue_command`. See
    docs/reference/terraform.md#keys.
  TEXT
  type        = any

  validation {
    condition     = tobool(try(coalesce(var.certificates.generate), false)) == (try(var.certificates.authority, null) == null)
    error_message = "Set either authority or generate."
  }

  validation {
    condition     = try(var.certificates.authority, null) == null ? true : fileexists("${var.certificates.authority}/ca.pem")
    error_message = "The directory has no ca.pem. Create it with `graticule ca init DIR --mesh MESH`."
  }
}

variable "signing" {
  description = <<-TEXT
    `key_file` is the file of the key that signs documents, from `graticule signer new`. `root_keys` lists the public keys of
    all root signers, which the nodes trust.
  TEXT
  type = object({
    key_file  = string
    root_keys = list(string)
  })
}

variable "documents" {
  description = <<-TEXT
    Texts of documents by path, such as tenants/acme.toml, in addition to documents_directory. The state contains them. If
    both are null, Terraform publishes only fleet.toml, and leaves tenants to `graticule apply`. See
    docs/reference/terraform.md#documents.
  TEXT
  type        = map(string)
  default     = null
}

variable "documents_directory" {
  description = "A directory on this machine with tenants/, plans/ and the files that they name, but without fleet.toml."
  type        = string
  default     = null
}

variable "overwrite_documents" {
  description = <<-TEXT
    Discards changes made outside Terraform: the path of each document, with the version that the plan has named. See
    docs/reference/terraform.md#changes-outside-terraform.
  TEXT
  type        = map(number)
  default     = {}
  nullable    = false
}

variable "fleet_settings" {
  description = "TOML for fleet.toml besides the mesh and its regions: revoked, [sets], [signers] and [providers]."
  type        = string
  default     = ""
  nullable    = false
}

variable "node_settings" {
  description = <<-TEXT
    Further settings for node.toml of all nodes. An object, such as { mesh = { open_timeout = "1s" } }, is merged into the
    generated tables key by key. A string of TOML is appended, so it can only add tables, such as [limits]. See
    docs/reference/terraform.md#settings.
  TEXT
  type        = any
  default     = ""
  nullable    = false

  validation {
    condition = alltrue(concat(
      [for key in ["http", "https", "http3", "ready_path"] : try(var.node_settings.ingress[key], null) == null],
      [for key in ["listen", "advertise"] : try(var.node_settings.mesh[key], null) == null],
      [var.metrics == null || try(var.node_settings.metrics.listen, null) == null],
      [for region in var.regions : !try(coalesce(region.load_balancer), true) || try(var.node_settings.ingress.proxy_protocol, null) == null],
    ))
    error_message = "Firewalls and load balancers depend on ingress.http, ingress.https, ingress.http3, ingress.ready_path, mesh.listen and mesh.advertise, with a load balancer on ingress.proxy_protocol, and with `metrics` on metrics.listen. Remove them from node_settings."
  }
}

variable "ingress_certificates" {
  description = <<-TEXT
    A directory on this machine with certificates for clients: pairs of NAME.pem and NAME.key, or fullchain.pem and
    privkey.pem as certbot writes them, also in subdirectories. Enables HTTPS. See
    docs/reference/terraform.md#certificates-for-clients.
  TEXT
  type        = string
  default     = null
}

variable "http3" {
  description = <<-TEXT
    Whether nodes also serve HTTP/3, on UDP port 443. It needs HTTPS. Regions behind a load balancer of Hetzner stay on TCP.
    Behind one of AWS, a change interrupts port 443, so change running regions one at a time. See
    docs/reference/terraform.md#http3.
  TEXT
  type        = bool
  default     = false
  nullable    = false

  validation {
    condition     = local.https || !anytrue([for region in var.regions : coalesce(try(region.http3, null), var.http3)])
    error_message = "HTTP/3 uses the port and the certificates of HTTPS. Set acme or ingress_certificates too."
  }
}

variable "tcp_ports" {
  description = <<-TEXT
    The ports for tenants with mode = "tcp". Nodes listen on them, and firewalls and load balancers open them to everyone. See
    docs/reference/terraform.md#tcp-services.
  TEXT
  type        = set(number)
  default     = []
  nullable    = false

  validation {
    condition = alltrue([
      for port in var.tcp_ports : port >= 1 && port <= 65535 && port % 1 == 0 && !contains(concat([22, 80, 443, 9901], local.metrics[*].port), port)
    ])
    error_message = "Each port must be 1 to 65535, and not that of metrics, SSH, HTTP, HTTPS or the admin API: 22, 80, 443 or 9901."
  }
}

variable "ingress_certificate_regions" {
  description = <<-TEXT
    The only regions whose nodes get a pair of ingress_certificates, by the name of the pair, such as
    { shop = ["eu-central"] }. It is removed from other nodes. Pairs without an entry go where their tenants may be.
    See docs/reference/terraform.md#keys-in-some-regions-only.
  TEXT
  type        = map(set(string))
  default     = {}
  nullable    = false
}

variable "acme" {
  description = <<-TEXT
    Lets nodes obtain certificates for the hosts of tenants, accepts the terms of the CA, and enables HTTPS on port 443.
    `authorities` are tried in order; the default is Let's Encrypt. `ca` and `eab.key_file` are paths on the node, such as
    "files/NAME" for one of `files`. See docs/reference/terraform.md#https.
  TEXT
  type        = any
  default     = null
}

variable "name_servers" {
  description = <<-TEXT
    Lets the fleet answer DNS queries for TENANT.ZONE itself. `nodes` has the node of each name server by its host name, such
    as { "ns1.example.net" = "eu-central-1" }. Create the records of the output `delegation` at your DNS provider. See
    docs/reference/terraform.md#name-servers.
  TEXT
  type        = object({ zone = string, nodes = map(string) })
  default     = null

  validation {
    condition     = alltrue([for node in flatten([for servers in var.name_servers[*] : values(servers.nodes)]) : contains(keys(local.nodes), node)])
    error_message = "Each name server must be a node, from REGION-1 to REGION-COUNT. Before you remove a name server's node, move its name to another one."
  }
}

variable "ssh_keys" {
  description = "Public SSH keys for the user `deploy`, who may use sudo. A rollout revokes all others."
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
    How long a restarted node may take to become healthy (`timeout_seconds`), how long it must stay so before the next one
    restarts (`soak_seconds`), and a shell `command` that must then succeed. The command gets NODE, REGION and
    GRATICULE_ADMIN. See docs/reference/terraform.md#health-checks.
  TEXT
  type        = any
  default     = {}
  nullable    = false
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

variable "tags" {
  description = "Tags for all resources on AWS, and labels for those on Hetzner."
  type        = map(string)
  default     = {}
  nullable    = false
}

variable "metrics" {
  description = "Enables a listener with only /metrics at `port` of each node, and opens it to the IPv4 `networks`."
  type        = any
  default     = null

  validation {
    condition     = alltrue([for port in try([coalesce(var.metrics.port)], []) : port >= 1 && port <= 65535 && port % 1 == 0 && !contains([22, 80, 443, 9901], tonumber(port))])
    error_message = "The port must be 1 to 65535, and not that of SSH, clients or the admin API: 22, 80, 443 or 9901."
  }
}

variable "tenant_api" {
  description = <<-TEXT
    Serves only the tenant API over HTTPS at `port` of each node, and opens that to the IPv4 `networks`. `token_file` is a
    file on this machine with your app's token, which gets the name `tenant-api` and the role `tenants`. See
    docs/guides/terraform.md#sign-up-customers.
  TEXT
  type        = any
  default     = null

  validation {
    condition = alltrue([
      for port in [for api in var.tenant_api[*] : try(coalesce(api.port), 9443)] :
      port >= 1 && port <= 65535 && port % 1 == 0 && !contains(concat([22, 53, 80, 443, 9901], local.metrics[*].port, tolist(var.tcp_ports)), tonumber(port))
    ])
    error_message = "The port must be 1 to 65535, and not 22, 53, 80, 443, 9901, that of metrics or one of tcp_ports."
  }

  validation {
    condition     = alltrue([for path in try([coalesce(var.tenant_api.token_file)], []) : can(regex("^[A-Za-z0-9_-]{32,}$", trimspace(file(path))))])
    error_message = "token_file must contain a token of at least 32 letters and digits. Create it with `(umask 077; openssl rand -hex 32 > signup.token)`."
  }

  validation {
    condition = var.tenant_api == null || alltrue([
      for role in can(coalesce(var.tenant_api.token_file)) ? ["operator"] : ["operator", "tenants"] :
      can(regex("role\\W+${role}", jsonencode([var.admin_tokens, var.node_settings])))
    ])
    error_message = "The tenant API needs token_file or another token of the role tenants, and the rollout then needs an operator's token in admin_tokens."
  }
}

variable "access_log" {
  description = "Whether nodes write /var/log/graticule/access.log, which the package rotates."
  type        = bool
  default     = false
  nullable    = false
}

variable "waf" {
  description = <<-TEXT
    Whether each machine runs the engine of the web application firewall, which tenants with `waf` need. See
    docs/guides/waf.md.
  TEXT
  type        = bool
  default     = false
  nullable    = false
}

variable "admin_tokens" {
  description = <<-TEXT
    A list of tokens for the admin API, as `graticule token` prints them: `name`, `role`, `sha256`, and optionally `tenants`
    and `owner`. Without any, each node makes one that only its user and root can read. See
    docs/reference/terraform.md#ssh-keys-and-admin-tokens.
  TEXT
  type        = any
  default     = []
  nullable    = false

  validation {
    condition     = length(var.admin_tokens) == 0 || strcontains(jsonencode([var.admin_tokens[*].role, var.node_settings]), "operator")
    error_message = "A rollout needs a token with the role operator. Add one, and put it into admin_token_file."
  }
}

variable "admin_token_file" {
  description = "A file on this machine with an operator's token for the admin API, instead of GRATICULE_TOKEN."
  type        = string
  default     = null
}

variable "files" {
  description = <<-TEXT
    Further files on this machine by NAME, such as geo databases. node_settings refers to them as "files/NAME". See
    docs/reference/terraform.md#further-files.
  TEXT
  type        = map(string)
  default     = {}
  nullable    = false
}

variable "file_regions" {
  description = <<-TEXT
    The only regions whose nodes get some of `files`, by their name or directory, such as
    { "secrets/providers/cloud-eu" = ["eu-central"] }. They are removed from other nodes. The files of a tenant need no entry.
  TEXT
  type        = map(set(string))
  default     = {}
  nullable    = false
}

variable "allow_empty_documents" {
  description = "Whether the documents may contain no tenant, which removes all tenants from the fleet."
  type        = bool
  default     = false
  nullable    = false
}

variable "usage" {
  description = <<-TEXT
    The `directory` on this machine to which usage records are exported before a node is removed; by default .graticule/usage.
    With `accept_loss`, a node is removed even if that fails. See docs/reference/terraform.md#removing-a-node.
  TEXT
  type        = any
  default     = {}
  nullable    = false
}

variable "drained_regions" {
  description = <<-TEXT
    The regions whose nodes are drained and kept stopped. They start when their region is taken off this list. See
    docs/reference/terraform.md#drained-and-unreachable-nodes.
  TEXT
  type        = set(string)
  default     = []
  nullable    = false
}

variable "unreachable_nodes" {
  description = "The nodes that a rollout leaves out. They catch up when they are taken off this list."
  type        = set(string)
  default     = []
  nullable    = false
}

variable "archives" {
  description = <<-TEXT
    The archive of each region, by the name of the region. The three files are on this machine, and go only to that region.

    - `url` is `s3://BUCKET` with an optional prefix, or a directory that you mount on all of the region's machines.
    - `secret_file` has the region's secret, from `openssl rand -hex 32`. Back it up.
    - `create = true` creates the bucket and a role for the nodes. It works only for regions on AWS.
    - `region` is the bucket's region. On AWS, the default is the region's `location`.
    - `endpoint` names another S3 service, and `ca_file` has its CA.
    - `credentials_file` has an access key. Without it, nodes use the machine's role.
    - `save_interval`, `snapshot_interval` and `snapshot_retention` are as in node.toml; see
      docs/generated/node-keys.md#archive.

    See docs/reference/terraform.md#archives.
  TEXT
  type        = any
  default     = {}
  nullable    = false
}
