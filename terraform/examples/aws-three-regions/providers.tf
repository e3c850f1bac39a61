# Each resource names its own region, so one provider serves all of them.
provider "aws" {
  region = "us-east-1"
}

# Terraform configures this provider although no region uses it. Remove the placeholder to add a Hetzner region.
provider "hcloud" {
  token = format("%064d", 0)
}
