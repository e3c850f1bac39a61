# An authority for trials, equivalent to one from `graticule ca init`. Its key is stored in the Terraform state.

resource "tls_private_key" "this" {
  algorithm = "ED25519"
}

resource "tls_self_signed_cert" "this" {
  private_key_pem       = tls_private_key.this.private_key_pem
  is_ca_certificate     = true
  allowed_uses          = ["cert_signing", "crl_signing"]
  uris                  = ["spiffe://${var.mesh}"]
  validity_period_hours = 3650 * 24

  subject {
    # Authorities in one bundle need distinct subjects.
    common_name = "graticule authority ${substr(sha256(tls_private_key.this.public_key_pem), 0, 8)}"
  }
}
