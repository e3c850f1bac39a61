"""Generates the page of the kinds of problems from their declaration."""

from collections.abc import Iterator
from pathlib import Path

from . import rust
from .markdown import table

KINDS = "node/core/diagnosis/src/kind.rs"
INTRODUCTION = """\
Each kind links to its runbook. [Problems](../reference/problems.md) explains the severities, what counts as usual, and when a
problem ends."""


def page(root: Path) -> Iterator[str]:
    """Yields the blocks of the page."""
    yield "# Kinds of problems"
    yield INTRODUCTION
    yield table(("kind", "when", "first step"), sorted(map(row, rust.items(root / KINDS, "kinds! {"))))


def row(kind: rust.Item) -> tuple[str, str, str]:
    label, anchor, action = rust.strings(kind.code)
    # The check of links thereby ensures that every kind has its runbook.
    return f"[`{label}`](../guides/runbooks.md#{anchor})", " ".join(kind.paragraphs), action
