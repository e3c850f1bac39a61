variable "archives" {
  description = <<-TEXT
    The archive of each region, with the keys of [archive] in node.toml. `secret_file`, `credentials_file` and `ca_file` are
    paths on this machine. `create` asks the caller to create the bucket.
  TEXT
  type        = any
  nullable    = false

  validation {
    condition     = try(length(setsubtract(keys(var.archives), var.regions)) == 0, false)
    error_message = "Each key of archives must be one of the regions: ${join(", ", var.regions)}."
  }

  validation {
    condition = alltrue([
      for name, archive in var.archives : !try(tobool(coalesce(archive.create)), false) || (
        contains(keys(var.aws_locations), name) && can(regex("^s3://", archive.url)) &&
        alltrue([for key in ["endpoint", "region", "credentials_file", "ca_file"] : try(archive[key], null) == null])
      )
    ])
    error_message = "`create` needs a region on AWS and a url such as s3://BUCKET, without endpoint, region, credentials_file and ca_file."
  }

  validation {
    condition = alltrue([
      for names in {
        for name, archive in var.archives : jsonencode([try(archive.endpoint, null), split("/", archive.url)[2]]) => name...
        if can(regex("^s3://", archive.url))
      } : length(names) == 1
    ])
    error_message = "Each region needs its own bucket, so that its records stay in the region."
  }
}

variable "regions" {
  description = "The names of all regions."
  type        = set(string)
}

variable "aws_locations" {
  description = "The AWS region of each region in which the caller can create a bucket."
  type        = map(string)
  default     = {}
  nullable    = false
}
