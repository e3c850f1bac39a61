# The machines. A network interface outlives its machine, so a replacement has the same addresses from its first boot.

data "aws_ami" "debian" {
  region      = var.location
  owners      = ["136693071363"] # Debian
  most_recent = true

  filter {
    name   = "name"
    values = ["debian-13-${var.architecture}-*"]
  }
}

resource "aws_network_interface" "node" {
  for_each = var.nodes

  region          = var.location
  subnet_id       = element(local.subnet_ids, each.value.number - 1)
  security_groups = [aws_security_group.node.id, aws_security_group.mesh.id]
  tags            = merge(var.tags, { Name = "${var.name}-${each.value.number}" })
}

resource "aws_eip_association" "node" {
  for_each = var.nodes

  region               = var.location
  allocation_id        = each.value.address_id
  network_interface_id = aws_network_interface.node[each.key].id

  depends_on = [aws_route.internet]
}

resource "aws_instance" "node" {
  #checkov:skip=CKV_AWS_126:Nodes export their own metrics.
  #checkov:skip=CKV2_AWS_41:Without an archive, nodes call no AWS API, so they get credentials only on request.
  for_each = var.nodes

  region               = var.location
  ami                  = data.aws_ami.debian.id
  instance_type        = var.size
  ebs_optimized        = true
  iam_instance_profile = var.archive == null ? var.instance_profile : aws_iam_instance_profile.node[0].name
  user_data            = each.value.cloud_init
  tags                 = merge(var.tags, { Name = "${var.name}-${each.value.number}" })

  primary_network_interface {
    network_interface_id = aws_network_interface.node[each.key].id
  }

  root_block_device {
    volume_type = "gp3"
    volume_size = 16
    encrypted   = true
    tags        = local.plain_tags
  }

  metadata_options {
    http_endpoint               = "enabled"
    http_tokens                 = "required"
    http_put_response_hop_limit = 1
  }

  depends_on = [aws_eip_association.node, aws_vpc_security_group_egress_rule.node]

  lifecycle {
    # A change of these would stop all machines at once. They apply when a machine is replaced.
    ignore_changes = [ami, instance_type, user_data]
  }
}

check "size" {
  assert {
    condition     = alltrue([for instance in aws_instance.node : instance.instance_type == var.size])
    error_message = "Not all machines of ${var.name} are ${var.size}. Replace them one at a time with terraform apply -replace."
  }
}
