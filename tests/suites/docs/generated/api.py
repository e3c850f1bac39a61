"""Generates the pages of the admin API and the tenant API from a node's OpenAPI description, and the page of their errors."""

import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from . import rust
from .markdown import escape, table

type Json = dict[str, Any]

# The description has only the statuses of errors, not their types.
ERRORS = "node/control/src/problems/kinds.rs"
# A parameter that at least this many endpoints have, with the same text, is described only once.
COMMON_PARAMETER_USES_MIN = 5
INTRODUCTION = """\
This page lists the endpoints of the [{name}](../reference/{file}). A failed call gets one of the [errors](api-errors.md).
The types of bodies and responses are schemas in `/openapi.json` of every node, which describes each of their fields."""
ERRORS_INTRODUCTION = """\
An error of the [admin API](../reference/admin-api.md#errors) or the [tenant API](../reference/tenant-api.md#errors) has the `type`
`urn:graticule:admin:` followed by a name from this table. Some types have several statuses or titles."""


class Parameter(NamedTuple):
    name: str
    type: str
    meaning: str


def admin_page(openapi: Json) -> Iterator[str]:
    """Yields the blocks of the page."""
    yield "# Endpoints of the admin API"
    yield INTRODUCTION.format(name="admin API", file="admin-api.md")
    yield from describe_all(operations(openapi, tags=None))


def tenant_page(openapi: Json) -> Iterator[str]:
    """Yields the blocks of the page."""
    yield "# Endpoints of the tenant API"
    yield INTRODUCTION.format(name="tenant API", file="tenant-api.md")
    yield from describe_all(operations(openapi, tags=["tenants"]))


def errors_page(root: Path) -> Iterator[str]:
    """Yields the blocks of the page."""
    yield "# Errors of the APIs"
    yield ERRORS_INTRODUCTION
    yield table(("status", "type", "title", "cause"), sorted(map(error_row, rust.items(root / ERRORS, "kinds! {"))))


def error_row(kind: rust.Item) -> tuple[str, ...]:
    [status] = re.findall(r"^\w+: (\d+),", kind.code)
    label, title = rust.strings(kind.code)
    return status, f"`{label}`", title, " ".join(kind.paragraphs)


def operations(openapi: Json, tags: list[str] | None) -> dict[str, Json]:
    """Returns the operations with exactly these tags, by their method and path."""
    return {
        f"{method.upper()} {path}": operation
        for path, methods in sorted(openapi["paths"].items())
        for method, operation in methods.items()
        if operation.get("tags") == tags
    }


def describe_all(endpoints: dict[str, Json]) -> Iterator[str]:
    uses = Counter(parameter for operation in endpoints.values() for parameter in parameters(operation))
    # Endpoints refer to these by name, so a name that has several texts keeps only its most frequent one.
    by_name = {parameter.name: parameter for parameter, count in uses.most_common()[::-1] if count >= COMMON_PARAMETER_USES_MIN}
    common = sorted(by_name.values())
    rows = [(f"[`{name}`](#{anchor(name)})", escape(operation["summary"])) for name, operation in endpoints.items()]
    yield table(("endpoint", "purpose"), rows)
    yield "## Common parameters"
    yield "Each endpoint below says which of these parameters it takes. A parameter belongs in the query, unless it is a header."
    yield table(("parameter", "type", "meaning"), common)
    yield "## Endpoints"
    for name, operation in endpoints.items():
        yield f"### `{name}`"
        yield from describe(operation, common)


def describe(operation: Json, common: list[Parameter]) -> Iterator[str]:
    notes = [operation.get("description"), None if operation["security"] else "The call needs no token."]
    yield escape(" ".join(filter(None, [operation["summary"] + ".", *notes])))
    own = parameters(operation)
    if specific := [parameter for parameter in own if parameter not in common]:
        yield table(("parameter", "type", "meaning"), specific)
    facts = []
    if names := [parameter.name for parameter in common if parameter in own]:
        facts.append(f"[Common parameters](#common-parameters): {', '.join(names)}")
    if "requestBody" in operation:
        facts.append(f"Body: {content(operation['requestBody'])}")
    for status, response in operation["responses"].items():
        if "application/problem+json" not in response["content"]:
            meaning = "" if response["description"] == operation["summary"] else f". {escape(response['description'])}"
            facts.append(f"Response {status}: {content(response)}{meaning}")
    yield "\n".join(f"- {fact}." for fact in facts)


def parameters(operation: Json) -> list[Parameter]:
    """Returns the parameters, except those that the path shows."""
    return [parameter(declared) for declared in operation["parameters"] if declared["in"] != "path"]


def parameter(declared: Json) -> Parameter:
    schema = declared["schema"]
    kind = "header" if declared["in"] == "header" else type_name(schema)
    meaning = escape((declared.get("description") or schema["description"]).removesuffix(".")) + "."
    return Parameter(f"`{declared['name']}`", f"{kind}, required" if declared.get("required") else kind, meaning)


def content(message: Json) -> str:
    [(media_type, media)] = message["content"].items()
    if media_type == "application/json":
        return type_name(media["schema"])
    return f"{type_name(media['schema'])} as `{media_type}`" if "$ref" in media["schema"] else f"`{media_type}`"


def type_name(schema: Json) -> str:
    if "$ref" in schema:
        return f"`{schema['$ref'].rpartition('/')[2]}`"
    if "items" in schema:
        return f"list of {type_name(schema['items'])}"
    if "const" in schema:
        return f"`{schema['const']}`"
    if "enum" in schema:
        return " or ".join(f"`{value}`" for value in schema["enum"] if value is not None)
    if choices := schema.get("anyOf") or schema.get("oneOf"):
        return " or ".join(filter(None, map(type_name, choices)))
    types = schema.get("type", "JSON")
    return " or ".join(name for name in ([types] if isinstance(types, str) else types) if name != "null")


def anchor(heading: str) -> str:
    return re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-")
