"""Writes the generated pages. `.ci/generate-docs` runs it."""

from . import write

write()
