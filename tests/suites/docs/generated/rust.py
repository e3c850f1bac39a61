"""Reads the tables that Rust files declare, for lists that no program prints."""

import re
from pathlib import Path
from typing import NamedTuple

STRING = r'"(?:[^"\\]|\\.)*"'


class Item(NamedTuple):
    paragraphs: list[str]
    """The doc comment, with links that work in docs/generated."""
    code: str


def items(file: Path, opening: str) -> list[Item]:
    """Returns the items of the block that begins with the line `opening`. Each must have a doc comment."""
    block = file.read_text(encoding="utf-8").split(f"\n{opening}\n")[1].split("\n}\n")[0]
    # An item begins with its name, and continues in lines that are indented further or close it.
    found = re.findall(r"((?:^    ///.*\n)*)^    (\w.*(?:\n(?:     .*|    \}))*)", block, re.MULTILINE)
    for comment, code in found:
        if not comment:
            raise ValueError(f"{file}: the manual needs a doc comment for: {code}")
    return [Item(paragraphs(comment), code) for comment, code in found]


def paragraphs(comment: str) -> list[str]:
    text = re.sub(r"^ */// ?", "", comment, flags=re.MULTILINE).replace("](docs/", "](../")
    return [" ".join(paragraph.split()) for paragraph in text.split("\n\n")]


def strings(code: str) -> list[str]:
    """Returns the values of the string literals."""
    return [re.sub(r"\\\n\s*|\\(.)", r"\1", literal[1:-1]) for literal in re.findall(STRING, code, re.DOTALL)]
