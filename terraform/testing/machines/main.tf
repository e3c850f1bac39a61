# A fleet on the two containers of .ci/terraform-ssh.

variable "work" {
  description = "The directory with keys and packages."
  type        = string
}

variable "settings" {
  description = "What the steps of the test change. Files are relative to the directory."
  type = object({
    package       = optional(string, "first.deb")
    authority     = optional(string, "authority")
    also_trusted  = optional(list(string), [])
    issue_command = optional(string)
    signers       = optional(list(string), ["root"])
    node_settings = optional(string, "")
    has_documents = optional(bool, true)
    first_machine = optional(string, "eu-1")
  })
  default = {}
}

locals {
  addresses = { eu-1 = "192.0.2.11", eu-2 = "192.0.2.12" }
  root_keys = [for name in sort(var.settings.signers) : trimspace(file("${var.work}/${name}.pub"))]
  tenant    = <<-TOML
    version = 1
    id = "hello"
    match = [{ host = "hello.example" }]
    residency.allow = ["any"]
    pools.eu.backends = ["192.0.2.1:8000"]
  TOML
}

module "config" {
  source   = "../../modules/node-config"
  for_each = local.addresses

  name         = each.key
  region       = "eu"
  mesh         = "example"
  address      = each.value
  seeds        = formatlist("%s:7400", values(local.addresses))
  ingress      = { https = "0.0.0.0:443" }
  root_keys    = local.root_keys
  certificates = { renewal_url = "https://192.0.2.1:9000" }
  drain        = { delay_seconds = 1 }
  settings     = var.settings.node_settings
}

module "rollout" {
  source = "../../modules/rollout"

  mesh                 = "example"
  regions              = { eu = { country = "DE", latitude = 50, longitude = 8 } }
  package              = "${var.work}/${var.settings.package}"
  documents            = var.settings.has_documents ? { "tenants/hello.toml" = local.tenant } : null
  signing              = { key_file = "${var.work}/${var.settings.signers[0]}.key", root_keys = local.root_keys }
  ingress_certificates = "${var.work}/ingress"
  ssh_arguments        = ["-F", "none", "-i", "${var.work}/ssh"]
  health               = { timeout_seconds = 20, soak_seconds = 1 }

  certificates = {
    authority     = "${var.work}/${var.settings.authority}"
    issuer        = file("${var.work}/${var.settings.authority}/ca.pem")
    also_trusted  = [for name in var.settings.also_trusted : file("${var.work}/${name}/ca.pem")]
    issue_command = var.settings.issue_command
  }

  nodes = {
    for name, address in local.addresses : name => {
      region  = "eu"
      machine = name == "eu-1" ? var.settings.first_machine : name
      ssh     = "deploy@${address}"
      admin   = module.config[name].admin
      files   = module.config[name].files
    }
  }
}
