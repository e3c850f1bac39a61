variable "mesh" {
  description = "The name of the mesh, as in the certificate of its authority."
  type        = string

  validation {
    condition     = can(regex("^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$", var.mesh))
    error_message = "A name has 1 to 63 of a-z, 0-9 and -, and begins and ends with a letter or digit."
  }
}
