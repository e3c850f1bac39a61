"""Generates the page of Terraform's inputs and outputs from the fleet modules."""

import json
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import hcl2

from .markdown import escape, table

type Block = dict[str, Any]

FLEET_MODULES = ["fleet", "fleet-aws", "fleet-hetzner"]
# The fleet modules pass some objects on to these modules, which declare their attributes.
INNER_MODULES = ["archives", "node-config", "rollout"]
PLAIN_VALUES = hcl2.SerializationOptions(
    with_comments=False, explicit_blocks=False, preserve_heredocs=False, strip_string_quotes=True
)
INTRODUCTION = """\
These are the inputs and outputs of the modules `fleet`, `fleet-aws` and `fleet-hetzner`.
[Terraform modules](../reference/terraform.md) explains what the modules do with them."""


def page(modules: Path) -> Iterator[str]:
    """Yields the blocks of the page."""
    inputs = declarations(modules, "variable")
    calls = [call for module in FLEET_MODULES + INNER_MODULES for call in blocks(modules / module, "module").values()]
    objects = {call["name"]: call for call in calls if call["source"] == "../attributes"}
    yield "# Terraform inputs and outputs"
    yield INTRODUCTION
    for heading, is_optional in ("Required inputs", False), ("Optional inputs", True):
        yield f"## {heading}"
        for name, (variable, owners) in inputs.items():
            if ("default" in variable) == is_optional:
                yield f"### `{name}`"
                yield description(variable, owners)
                yield "\n".join(f"{fact}." for fact in facts(name, variable, objects))
    yield "## Outputs"
    outputs = declarations(modules, "output")
    yield table(("output", "content"), [(f"`{name}`", description(*declaration)) for name, declaration in outputs.items()])


def declarations(modules: Path, kind: str) -> dict[str, tuple[Block, list[str]]]:
    """Returns the variables or outputs, sorted by name, each with the fleet modules that have it."""
    found: dict[str, tuple[Block, list[str]]] = {}
    for module in FLEET_MODULES:
        for name, block in blocks(modules / module, kind).items():
            first, owners = found.setdefault(name, (block, []))
            if block != first:
                raise ValueError(f"the {kind} {name} differs between {owners[0]} and {module}; declare it in a shared file")
            owners.append(module)
    return dict(sorted(found.items()))


def description(block: Block, owners: list[str]) -> str:
    # A description names a page by its path in the repository, because it is also read in editors.
    text = re.sub(r"docs/([\w/-]+\.md(?:#[\w-]+)?)", r"[\1](../\1)", escape(block["description"].strip()))
    if owners != FLEET_MODULES:
        text += f"\n\nIt exists only in {' and '.join(f'`{module}`' for module in owners)}."
    return text


def facts(name: str, variable: Block, objects: dict[str, Block]) -> Iterator[str]:
    """Yields the type, attributes and default of an input."""
    # The library wraps every expression in `${..}`.
    type_ = variable["type"].removeprefix("${").removesuffix("}")
    if type_ != "any":
        yield f"Type: `{type_}`"
    for path, call in objects.items():
        if path.partition(".")[0] == name:
            subject = "attributes" if path == name else f"attributes of `{path}`"
            if required := call.get("required"):
                yield f"Required {subject}: {', '.join(f'`{attribute}`' for attribute in required)}"
            if defaults := call.get("defaults"):
                yield f"Optional {subject}: {', '.join(optional_attribute(*item) for item in defaults.items())}"
    if "default" in variable:
        yield f"Default: `{json.dumps(variable['default'])}`"


def optional_attribute(name: str, default: object) -> str:
    return f"`{name}`" if default is None else f"`{name}` (default `{json.dumps(default)}`)"


def blocks(module: Path, kind: str) -> dict[str, Block]:
    """Returns a module's blocks of one kind by their label."""
    files = [parse(path.resolve()) for path in sorted(module.glob("*.tf"))]
    return {label: body for file in files for block in file.get(kind, []) for label, body in block.items()}


@cache
def parse(path: Path) -> Block:
    return hcl2.loads(path.read_text(encoding="utf-8"), serialization_options=PLAIN_VALUES)
