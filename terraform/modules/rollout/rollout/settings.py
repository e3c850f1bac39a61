"""Reads single values from the node.toml that node-config has generated. Python 3.9 has no TOML parser."""

from __future__ import annotations

import json
import re
from typing import Any


def value(node_toml: str, table: str, key: str) -> Any:
    """Returns a string or a list of strings, or None. The table "" is the top level."""
    parts = re.split(r"(?m)^\[(.*)\][ \t]*$", node_toml)
    tables = dict(zip(["", *parts[1::2]], parts[::2]))
    found = re.search(rf"(?m)^{key} *= *(.*)", tables.get(table, ""))
    try:
        return json.JSONDecoder().raw_decode(found[1])[0] if found else None
    except ValueError:
        return None


def admin_tokens(node_toml: str) -> dict[str, str]:
    """Returns the roles of the admin tokens by their SHA-256."""
    roles = {}
    for entry in re.split(r"\[\[|\{", re.sub(r"(?m)^\s*#.*", "", node_toml)):
        sha256 = re.search(r"""\bsha256 *= *["']([0-9a-fA-F]{64})""", entry)
        role = re.search(r"""\brole *= *["'](\w+)""", entry)
        if sha256 and role:
            roles[sha256[1].lower()] = role[1]
    return roles


CONFIGURATION = "/etc/graticule"
NODE_TOML = f"{CONFIGURATION}/node.toml"
