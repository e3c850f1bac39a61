output "certificate" {
  description = "The certificate of the authority, as PEM."
  value       = tls_self_signed_cert.this.cert_pem
}

output "key" {
  description = "Its private key, as PEM."
  value       = tls_private_key.this.private_key_pem_pkcs8
  sensitive   = true
}
