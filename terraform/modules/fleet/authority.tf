# The authority that issues the certificates of nodes.

module "generated_ca" {
  source = "../generated-ca"
  count  = var.certificates.generate ? 1 : 0

  mesh = var.mesh
}

locals {
  issuer = var.certificates.generate ? module.generated_ca[0].certificate : file("${var.certificates.authority}/ca.pem")
}

check "authority_key_in_state" {
  assert {
    condition     = !var.certificates.generate
    error_message = "The CA key is stored in the Terraform state, so anyone who reads the state can join the mesh. Use certificates.authority in production."
  }
}

check "certificate_renewal" {
  assert {
    condition     = var.certificates.renewal_url != null
    error_message = "Node certificates expire after 90 days. Set certificates.renewal_url to renew them automatically."
  }
}
