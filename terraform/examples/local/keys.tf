# The directory that contains all files of the fleet, with its authority and its signing key.

resource "terraform_data" "keys" {
  input = abspath("${path.root}/.graticule")

  provisioner "local-exec" {
    environment = { DIRECTORY = self.input }
    command     = <<-SHELL
      set -e
      graticule ca init "$DIRECTORY/authority" --mesh ${local.mesh}
      graticule signer new "$DIRECTORY/root.key" >"$DIRECTORY/root.pub"
    SHELL
  }

  provisioner "local-exec" {
    when        = destroy
    environment = { DIRECTORY = self.input }
    command     = "rm -rf \"$DIRECTORY\""
  }
}

locals {
  # The output is unknown in the first plan, so Terraform reads files below it only after they are created.
  directory = terraform_data.keys.output
  root_keys = [trimspace(file("${local.directory}/root.pub"))]
}
