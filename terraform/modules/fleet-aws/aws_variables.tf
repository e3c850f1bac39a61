# The inputs that need the AWS provider.

variable "dns" {
  description = "A `zone_id` of Route 53, and the `name` in it that leads clients to a healthy region. `routing` is geoproximity or latency."
  type        = any
  default     = null

  validation {
    condition     = try(contains(["geoproximity", "latency"], coalesce(var.dns.routing)), true)
    error_message = "The routing is geoproximity or latency."
  }

  validation {
    condition = try(var.dns.routing, null) != "latency" || length(var.regions) == length(distinct([
      for region in local.regions : region.location if region.cloud != "hetzner"
    ]))
    error_message = "Latency routing needs each region in another AWS region. Use geoproximity."
  }
}

variable "instance_profile" {
  description = "The name of an IAM instance profile for the machines on AWS. See docs/reference/terraform.md#aws."
  type        = string
  default     = null
}

variable "https_health_checks" {
  description = <<-TEXT
    Whether load balancers on AWS check port 443 with TLS, instead of port 80. See docs/reference/terraform.md#aws.
  TEXT
  type        = bool
  default     = false
  nullable    = false

  validation {
    condition     = !var.https_health_checks || try(length(fileset(var.ingress_certificates, "{default.pem,default/fullchain.pem}")) > 0, false)
    error_message = "Health checks send no server name, so ingress_certificates needs the pair default.pem and default.key. Apply that pair first."
  }

  validation {
    condition     = !var.https_health_checks || !contains(keys(var.ingress_certificate_regions), "default")
    error_message = "Health checks need the pair default in every region. Remove it from ingress_certificate_regions."
  }
}
