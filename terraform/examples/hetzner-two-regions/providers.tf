# Reads HCLOUD_TOKEN.
provider "hcloud" {}

# Terraform configures this provider although no region uses it. Keep only `region` to add DNS or an AWS region.
provider "aws" {
  region                      = "us-east-1"
  access_key                  = "unused"
  secret_key                  = "unused"
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
}
