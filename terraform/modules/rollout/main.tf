# Installs and updates nodes. Terraform changes the instances of a resource in parallel and without health checks, so a
# program does this work, one node at a time.

locals {
  program = ["python3", "-Bu", "${path.module}/rollout"]

  hosts = {
    for name, node in var.nodes : name => {
      name          = name
      region        = node.region
      machine       = node.machine
      admin         = node.admin
      root          = node.root
      ssh           = node.ssh
      ssh_arguments = var.ssh_arguments
    }
  }
  order = flatten([
    for region in distinct(concat(var.first_regions, keys(var.regions))) : [for name, node in var.nodes : name if node.region == region]
  ])

  fleet_document = templatefile("${path.module}/fleet.toml.tftpl", { mesh = var.mesh, regions = var.regions, settings = var.fleet_settings })

  inventory = jsonencode({
    directory            = var.directory
    mesh                 = var.mesh
    nodes                = [for name in local.order : local.hosts[name]]
    files                = { for name, node in var.nodes : name => node.files }
    package              = var.package
    package_sha256       = fileexists(var.package) ? filesha256(var.package) : null
    documents            = var.documents
    fleet_document       = local.fleet_document
    signing_key          = var.signing.key_file
    root_keys            = var.signing.root_keys
    certificates         = var.certificates
    ingress_certificates = var.ingress_certificates
    health               = var.health
  })

  # Linux limits each environment variable to 128 KiB.
  part_bytes = 100000
  encoded    = base64gzip(local.inventory)
  inventory_parts = {
    for index, offset in range(0, length(local.encoded), local.part_bytes) : "INVENTORY_${index}" => substr(local.encoded, offset, local.part_bytes)
  }
}

# Depends on the node's machine, so Terraform drains the node before it destroys or replaces that.
resource "terraform_data" "node" {
  for_each = var.nodes

  triggers_replace = each.value.machine
  input            = { program = local.program, directory = var.directory, nodes = [local.hosts[each.key]] }

  provisioner "local-exec" {
    when        = destroy
    interpreter = self.input.program
    command     = "retire"
    environment = { INVENTORY_0 = base64gzip(jsonencode(self.input)) }
  }
}

resource "terraform_data" "rollout" {
  triggers_replace = {
    inventory = sha256(local.inventory)
    nodes     = { for name, node in terraform_data.node : name => node.id }
    ingress_certificates = var.ingress_certificates == null ? {} : {
      for name in fileset(var.ingress_certificates, "*.pem") : name => filesha256("${var.ingress_certificates}/${name}")
    }
  }

  provisioner "local-exec" {
    interpreter = local.program
    command     = "converge"
    # Terraform does not print the environment, but a sensitive value in it would hide the progress and all errors.
    environment = merge(local.inventory_parts, { AUTHORITY_KEY = nonsensitive(var.authority_key) })
  }

  lifecycle {
    # A validation of the variable would also prevent `terraform destroy`.
    precondition {
      condition     = fileexists(var.package)
      error_message = "${var.package} does not exist. Build a package with node/packaging/build, or a binary with cargo build --release."
    }
  }
}
