"""Generates the page of refusal reasons and verdicts from their declarations."""

import re
from collections.abc import Iterator
from pathlib import Path

from . import rust
from .markdown import table

REASONS = "node/core/base/src/refusal.rs"
VERDICTS = "node/core/routing/src/decide/rationale.rs"


def page(root: Path) -> Iterator[str]:
    """Yields the blocks of the page."""
    yield "# Refusal reasons and verdicts"
    yield "[Refusals](../reference/refusals.md) describes the response, and which reason a client gets if several apply."
    yield "## Reasons"
    yield "The third column has the `error` of `Proxy-Status`, the `grpc-status` for gRPC clients, and any `Retry-After`."
    source = (root / REASONS).read_text(encoding="utf-8")
    rows = [reason_row(reason, source) for reason in rust.items(root / REASONS, "reasons! {")]
    yield table(("reason", "status", "headers", "meaning", "what to do"), sorted(rows, key=lambda row: (row[1], row[0])))
    yield "## Verdicts"
    yield "`graticule why` gives each region one of these verdicts. The reasons against a region are checked in this order."
    yield table(("verdict", "meaning"), map(verdict_row, rust.items(root / VERDICTS, "pub enum Verdict {")))


def reason_row(reason: rust.Item, source: str) -> tuple[str, ...]:
    fields = {name: value.strip('"') for name, value in re.findall(rf"(\w+): ({rust.STRING}|[\w:]+),", reason.code)}
    grpc_status = fields["grpc_status"]
    headers = [f"`{fields['proxy_error']}`", f"`{grpc_status}` ({constant(grpc_status, source)})"]
    if "retry_after" in fields:
        headers.append(f"retry after {constant(fields['retry_after'], source)} s")
    meaning, remedy = reason.paragraphs
    return f"`{fields['label']}`", fields["status"], "<br>".join(headers), meaning, remedy


def constant(name: str, source: str) -> str:
    """Returns a number, or the seconds of a duration."""
    [value] = re.findall(rf"^const {name}: .* = (?:Some\(Duration::from_secs\()?(\d+)\)*;$", source, re.MULTILINE)
    return str(value)


def verdict_row(verdict: rust.Item) -> tuple[str, str]:
    label = re.sub(r"\B(?=[A-Z])", "-", verdict.code.removesuffix(",")).lower()
    return f"`{label}`", " ".join(verdict.paragraphs)
