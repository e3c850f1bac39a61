"""Reads the tables and keys of a JSON Schema, as `graticule schema` and `graticule-sim schema` print it."""

import json
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

type Schema = dict[str, Any]

# The programs append these sentences to a description, because a schema has no keyword for them.
DURATION_RANGE = re.compile(r' From (\d\w+) to (\d\w+)\.| Whole numbers with d, h, m, s or ms, .*?: "(\w+)" to "(\w+)"\.')
DEFAULT_IN_WORDS = re.compile(r" Default: (.*)\.$")
REPEATED_DEFAULT = re.compile(r" The default is \S+\.$")
SELECTORS = " Node names, region:NAME, country:CC, set:NAME, label:NAME, or any."
TYPES = ["boolean", "integer", "number", "string", "object", "array"]  # in the order in which a page names them
SIZE_UNITS = {"TiB": 1 << 40, "GiB": 1 << 30, "MiB": 1 << 20, "KiB": 1 << 10}
UNLIMITED = (1 << 63) - 1  # the greatest integer of TOML


@dataclass(frozen=True)
class Table:
    """A table with fixed keys."""

    path: str  # such as "regions.NAME", or "" for the top level
    schema: Schema
    is_in_list: bool = False
    kind: str = ""  # the value of `kind`, if these are the further keys of one kind

    @property
    def name(self) -> str:
        return f"{self.path} {self.kind}" if self.kind else self.path

    @property
    def keys(self) -> dict[str, Schema]:
        """Returns the required keys, and then the others, each sorted by name."""
        return dict(sorted(self.schema["properties"].items(), key=lambda item: (not self.requires(item[0]), item[0])))

    @property
    def fingerprint(self) -> str:
        """Returns a text that is equal for tables with the same keys."""
        return json.dumps([self.kind, self.keys], sort_keys=True)

    def requires(self, key: str) -> bool:
        return key in self.schema.get("required", [])

    def tables_of(self, key: str) -> Iterator[Table]:
        """Yields the outermost tables in the value of a key."""
        return tables_in(self.schema["properties"][key], f"{self.path}.{key}".lstrip("."))


def read(*command: str) -> Table:
    """Returns the top level of the schema that a program in PATH prints."""
    return Table("", json.loads(subprocess.check_output(command, encoding="utf-8", timeout=60)))


def tables_in(schema: Schema, path: str, is_in_list: bool = False) -> Iterator[Table]:
    if "properties" in schema:
        yield Table(path, schema, is_in_list)
    elif "oneOf" in schema:
        yield from tables_of_kinds(schema["oneOf"], path, is_in_list)
    elif member := member_of(schema):
        yield from tables_in(member, f"{path}.NAME")
    elif "items" in schema:
        yield from tables_in(schema["items"], path, is_in_list=True)


def tables_of_kinds(kinds: list[Schema], path: str, is_in_list: bool) -> Iterator[Table]:
    """Yields a table with the keys that all kinds share, and then one for each kind."""
    first = kinds[0]
    shared = {key: value for key, value in first["properties"].items() if all(k["properties"].get(key) == value for k in kinds)}
    yield Table(path, {"properties": shared, "required": first["required"]}, is_in_list)
    for kind in kinds:
        own = {key: value for key, value in kind["properties"].items() if key not in shared}
        name = own.pop("kind")["const"]
        yield Table(path, kind | {"properties": own}, is_in_list, name)


def member_of(schema: Schema) -> Schema | None:
    """Returns the schema of the values of a table whose keys the operator chooses."""
    members = [*schema.get("patternProperties", {}).values(), schema.get("additionalProperties")]
    return next((member for member in members if isinstance(member, dict)), None)


def meaning(schema: Schema) -> str:
    """Returns the description without the sentences that `type_of` and `default_of` cover."""
    text: str = schema.get("description", "").replace(SELECTORS, "")
    for sentence in REPEATED_DEFAULT, DEFAULT_IN_WORDS, DURATION_RANGE:
        text = sentence.sub("", text)
    return text


def default_of(schema: Schema) -> str:
    if in_words := DEFAULT_IN_WORDS.search(schema.get("description", "")):
        return in_words[1]
    default = schema.get("default")
    if default in (None, "", [], {}):
        return ""
    return literal(size(default).replace(" ", "") if is_size(schema) and is_round(default) else default)


def type_of(schema: Schema, table: str) -> str:
    """Describes the values that a schema permits. `table` is the word for a table with fixed keys, which may be a link."""
    if SELECTORS in schema.get("description", ""):
        return "list of selectors"
    *former, last = alternatives(schema, table)
    return f"{', '.join(former)} or {last}" if former else last


def alternatives(schema: Schema, table: str) -> list[str]:
    if is_size(schema):
        return [with_range("size", schema)]
    if "enum" in schema:
        return [literal(word) for word in schema["enum"]]
    words, others = schema.get("anyOf", [{}, schema])
    types = others.get("type", "object")
    types = sorted([types] if isinstance(types, str) else types, key=TYPES.index)
    if {"string", "boolean", "array", "object"} <= set(types) and "items" not in schema and not member_of(schema):
        return ["value of any type"]
    return [*map(literal, words.get("enum", [])), *(alternative(name, schema, table) for name in types)]


def alternative(type_: str, schema: Schema, table: str) -> str:
    match type_:
        case "integer" | "number":
            return with_range(type_, schema)
        case "string" if bounds := DURATION_RANGE.search(schema.get("description", "")):
            return "duration, " + " to ".join(filter(None, bounds.groups()))
        case "string" if "|ms" in schema.get("pattern", ""):
            return "duration"
        case "array":
            return collection("list", schema.get("items", {}), schema.get("maxItems"), table)
        case "object" if "properties" in schema or "oneOf" in schema:
            return table
        case "object" if member := member_of(schema):
            return collection("map", member, schema.get("maxProperties"), table)
        case "object":
            return "table"
        case _:
            return type_


def collection(noun: str, item: Schema, count_max: int | None, table: str) -> str:
    """Describes a list or a map, such as "list of up to 8 strings"."""
    bound = f"up to {count_max:,} " if count_max else ""
    items = type_of(item, table) if item else "value"
    if "enum" in item:
        return f"{noun} of {items}"
    if item and len(alternatives(item, table)) > 1:
        return f"{noun} of {bound}values ({items})"
    return f"{noun} of {bound}" + re.sub(r"\w+", r"\g<0>s", items, count=1)


def with_range(noun: str, schema: Schema) -> str:
    if "minimum" not in schema:
        return noun
    least, most = schema["minimum"], schema.get("maximum", UNLIMITED)
    shown = size if is_size(schema) else number
    return f"{noun}, at least {shown(least)}" if most == UNLIMITED else f"{noun}, {shown(least)} to {shown(most)}"


def is_size(schema: Schema) -> bool:
    return str(schema.get("pattern")).endswith("B$")


def is_round(value: object) -> bool:
    """Returns whether a number of bytes is shorter with a unit."""
    return isinstance(value, int) and value > 0 and value % 1024 == 0 and value % 1000 != 0


def size(count: int) -> str:
    if not is_round(count):
        return number(count)
    return next(f"{count // factor} {unit}" for unit, factor in SIZE_UNITS.items() if count % factor == 0)


def number(value: float) -> str:
    return f"{int(value) if value == int(value) else value:,}"


def literal(value: object) -> str:
    return f"`{json.dumps(value)}`"
