"""Writes the Markdown that the generated pages share."""

import re
from collections.abc import Iterable, Sequence


def escape(text: str) -> str:
    """Escapes what Markdown would take for HTML, emphasis or a formula, except in code spans."""
    return re.sub(r"(`[^`]*`)|[<*$]", lambda match: match[1] or f"\\{match[0]}", text)


def table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join([table_row(headings), "|---" * len(headings) + "|", *map(table_row, rows)])


def table_row(cells: Sequence[str]) -> str:
    return "| " + " | ".join(" ".join(cell.split()).replace("|", r"\|") for cell in cells) + " |"


def code_block(language: str, text: str) -> str:
    return f"```{language}\n{text}\n```"
