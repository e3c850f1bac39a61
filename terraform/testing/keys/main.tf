# Creates the keys of an operator for the duration of a test.

resource "terraform_data" "keys" {
  input = abspath(".terraform/test-keys")

  provisioner "local-exec" {
    command = <<-SHELL
      set -e; mkdir -p "${self.input}"; cd "${self.input}"
      graticule ca init authority --mesh example
      graticule signer new root.key >root.pub
      openssl rand -hex 32 >admin.token
    SHELL
  }

  provisioner "local-exec" {
    when    = destroy
    command = "rm -r \"${self.input}\""
  }
}

output "directory" {
  description = "The directory with authority/, root.key, root.pub and admin.token."
  value       = terraform_data.keys.output
}
