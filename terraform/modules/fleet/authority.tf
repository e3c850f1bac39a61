# The authority that issues the certificates of nodes.

module "generated_ca" {
  source = "../generated-ca"
  count  = var.certificates.generate ? 1 : 0

  mesh = var.mesh
}

locals {
  issuer        = var.certificates.generate ? module.generated_ca[0].certificate : file("${var.certificates.authority}/ca.pem")
  authority_key = one(module.generated_ca[*].key)
}
