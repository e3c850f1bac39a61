# Reads HCLOUD_TOKEN.
provider "hcloud" {}
