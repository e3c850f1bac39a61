# The text of fleet.toml: the mesh, its regions, `fleet_settings`, and the sets of `graticule init` that those lack.

locals {
  standard_sets = jsondecode(file("${path.module}/sets.json"))

  # TOML has three ways to write a table, and allows only one of them for each.
  sets_header = "(?m)^[ \\t]*\\[[ \\t]*[\"']?sets[\"']?[ \\t]*\\][^\\r\\n]*"
  sets_inline = "(?m)^[ \\t]*[\"']?sets[\"']?[ \\t]*=[ \\t]*\\{"
  sets_dotted = "(?m)^[ \\t]*[\"']?sets[\"']?[ \\t]*[.]"

  uncommented_settings = replace(var.fleet_settings, "/#.*/", "")
  added_sets = [
    for name, countries in local.standard_sets : "${name} = ${jsonencode(countries)}"
    if !can(regex("(?m)(^|[ \\t.,{])[\"']?${name}[\"']?[ \\t]*=", local.uncommented_settings))
  ]

  settings_with_sets = (
    can(regex(local.sets_header, var.fleet_settings)) ? replace(var.fleet_settings, "/${local.sets_header}/", join("\n", concat(["$${0}"], local.added_sets))) :
    can(regex("${local.sets_inline}\\s*\\}", var.fleet_settings)) ? replace(var.fleet_settings, "/${local.sets_inline}/", "$${0} ${join(", ", local.added_sets)}") :
    can(regex(local.sets_inline, var.fleet_settings)) ? replace(var.fleet_settings, "/${local.sets_inline}/", "$${0}${join("", formatlist(" %s,", local.added_sets))}") :
    can(regex(local.sets_dotted, var.fleet_settings)) ? join("\n", concat(formatlist("sets.%s", local.added_sets), [var.fleet_settings])) :
    join("\n", concat([var.fleet_settings, "[sets]"], local.added_sets))
  )

  fleet_document = templatefile("${path.module}/fleet.toml.tftpl", { mesh = var.mesh, regions = var.regions, dns = var.dns, settings = local.settings_with_sets })
}
