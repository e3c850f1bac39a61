# Fails unless `graticule check` accepts the node eu-central-1. The variables replace files of `graticule init`.

variable "node_toml" {
  description = "The configuration of the node."
  type        = string
  default     = ""
}

variable "uri" {
  description = "The URI that its certificate must contain."
  type        = string
  default     = ""
}

variable "fleet_document" {
  description = "The text of fleet.toml."
  type        = string
  default     = ""
}

variable "tenants" {
  description = "A directory of tenant documents."
  type        = string
  default     = ""
}

variable "authority" {
  description = "The issuer of its certificate, as PEM."
  type        = object({ certificate = string, key = string })
  default     = { certificate = "", key = "" }
}

resource "terraform_data" "check" {
  triggers_replace = {
    NODE_TOML = var.node_toml
    URI       = var.uri
    FLEET     = var.fleet_document
    TENANTS   = var.tenants == "" ? "" : abspath(var.tenants)
    CA        = var.authority.certificate
    CA_KEY    = nonsensitive(var.authority.key)
  }

  provisioner "local-exec" {
    command     = "${path.module}/check"
    environment = self.triggers_replace
  }
}
