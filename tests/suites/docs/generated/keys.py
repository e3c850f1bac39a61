"""Generates the pages of keys from the JSON Schemas of the programs in PATH.

A file in key_notes has what a schema cannot hold: the title and the introduction of a page, and under `[tables."PATH"]`

- `about`, a text with links, which replaces the description of the table,
- `heading`, if the path needs a better placeholder than `NAME`,
- `example`, and `remarks` that follow it,
- `keys.KEY`, sentences that are added to the description of a key.
"""

import re
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from . import schema
from .markdown import code_block, escape, table
from .schema import Table

NOTES = Path(__file__).with_name("key_notes")
FIELDS = {"about", "heading", "example", "remarks", "keys"}
LEGEND = """\
A default in words says what applies without the key. A key without a default is optional, unless its description says otherwise.
A *map* is a table whose keys you choose.
The [common rules](../reference/formats.md#common-rules) say how to write durations, sizes and names."""


def pages() -> dict[str, Iterator[str]]:
    """Returns the blocks of each page, by its file name."""
    tenant = schema.read("graticule", "schema", "tenant")
    plan = without_keys_of(tenant, schema.read("graticule", "schema", "plan"))
    # The documents have tables in common. The first of their pages that has a table describes it.
    documents: dict[str, str] = {}
    all_pages = [
        Page("tenant", tenant, documents),
        Page("plan", plan, documents),
        Page("fleet", schema.read("graticule", "schema", "fleet"), documents),
        Page("node", schema.read("graticule", "schema", "node")),
        Page("scenario", schema.read("graticule-sim", "schema")),
    ]
    return {page.file: page.blocks() for page in all_pages}


def without_keys_of(other: Table, top: Table) -> Table:
    own = {key: value for key, value in top.keys.items() if other.keys.get(key) != value}
    return replace(top, schema=top.schema | {"properties": own})


@dataclass
class Page:
    name: str
    top: Table
    addresses: dict[str, str] = field(default_factory=dict)  # of the tables that have a section, by their fingerprint

    def __post_init__(self) -> None:
        self.file = f"{self.name}-keys.md"
        self.notes = tomllib.loads((NOTES / f"{self.name}.toml").read_text(encoding="utf-8"))
        self.tables = sorted(self.add_tables(), key=lambda found: (found.path.split("."), found.kind))
        self.check_notes()

    def add_tables(self) -> Iterator[Table]:
        """Yields the tables that get a section on this page, and records their addresses."""
        waiting = [self.top]
        while waiting:
            # If a table occurs in several places, each path with notes gets a section, or else the shortest path.
            waiting.sort(key=lambda found: (not self.notes_on(found), found.path.count(".")))
            found = waiting.pop(0)
            if found.fingerprint not in self.addresses or self.notes_on(found):
                self.addresses.setdefault(found.fingerprint, f"{self.file}#{anchor(self.heading(found))}")
                yield found
                waiting += [inner for key in found.keys for inner in found.tables_of(key)]

    def check_notes(self) -> None:
        keys = {found.name: found.keys for found in self.tables}
        for name, notes in self.notes["tables"].items():
            if name not in keys:
                raise ValueError(f"key_notes/{self.name}.toml: the page has no table `{name}`")
            if unknown := (set(notes) - FIELDS) | (set(notes.get("keys", {})) - set(keys[name])):
                raise ValueError(f"key_notes/{self.name}.toml: `{name}` has no {', '.join(sorted(unknown))}")

    def notes_on(self, found: Table) -> dict[str, Any]:
        notes: dict[str, Any] = self.notes["tables"].get(found.name, {})
        return notes

    def heading(self, found: Table) -> str:
        if not found.path:
            return "Top level"
        if found.kind:
            return f"{found.path.capitalize()} `{found.kind}`"
        path = self.notes_on(found).get("heading", found.path)
        return f"`[[{path}]]`" if found.is_in_list else f"`[{path}]`"

    def blocks(self) -> Iterator[str]:
        yield f"# {self.notes['title']}"
        yield self.notes["introduction"].strip()
        yield LEGEND
        for found in self.tables:
            yield from self.section(found)

    def section(self, found: Table) -> Iterator[str]:
        notes = self.notes_on(found)
        is_nested = any(other.path and f"{found.path}.".startswith(f"{other.path}.") for other in self.before(found))
        yield f"{'###' if is_nested else '##'} {self.heading(found)}"
        if found.path and (about := notes.get("about") or text_of(found.schema)):
            yield about.strip()
        if kinds := [other for other in self.tables if other.path == found.path and other.kind and not found.kind]:
            yield f"`kind` is required, and adds further keys: {', '.join(self.link(f'`{k.kind}`', k) for k in kinds)}."
        yield table(("key", "type", "default", "description"), [self.row(found, key) for key in found.keys])
        if "example" in notes:
            yield code_block("toml", f"# {self.notes['file']}\n{notes['example'].strip()}")
        if "remarks" in notes:
            yield notes["remarks"].strip()

    def before(self, found: Table) -> list[Table]:
        return self.tables[: self.tables.index(found)]

    def row(self, found: Table, key: str) -> tuple[str, str, str, str]:
        value = found.keys[key]
        inner = next(found.tables_of(key), None)
        type_ = schema.type_of(value, self.link("table", inner) if inner else "table")
        default = "required" if found.requires(key) else escape(schema.default_of(value))
        return f"`{key}`", type_, default, f"{text_of(value)} {self.notes_on(found).get('keys', {}).get(key, '')}"

    def link(self, text: str, target: Table) -> str:
        if target in self.tables:
            return f"[{text}](#{anchor(self.heading(target))})"
        return f"[{text}]({self.addresses[target.fingerprint].removeprefix(self.file)})"


def text_of(value: schema.Schema) -> str:
    # A description names a page by its path in the repository, because it is also read in editors.
    return re.sub(r"docs/([\w/-]+\.md)", r"[\1](../\1)", escape(schema.meaning(value)))


def anchor(heading: str) -> str:
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
