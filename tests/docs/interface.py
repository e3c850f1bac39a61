"""Lists the commands and flags of the programs in PATH, and the keys and formats of the reference. `.ci/interface` runs it.

Descriptions are left out, so that better wording changes no line. Unit tests compare the tables of keys with the code.
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

REFERENCE = Path(__file__).resolve().parents[2] / "docs/reference"
PROGRAMS = ("graticule", "graticule-controller", "graticule-sim", "graticule-tui")
FLAG = re.compile(r"^ {2,6}((?:-\w, )?--[\w-]+(?:\[?[ =]\[?<[^>]+>\]?)*|[<\[][A-Z_]+[>\]])", re.MULTILINE)
# The first heading of the tables that are listed, and their other columns that programs rely on.
TABLES = ("key", "policy", "format")
COLUMNS = ("type", "default", "version")


def commands(words: list[str]) -> Iterator[str]:
    """Yields the usage and the flags of a command, and of all commands below it."""
    text = subprocess.run([*words, "--help"], capture_output=True, text=True, timeout=60, check=True).stdout
    name = " ".join(words)
    # The usage names the required flags, so a new one changes it.
    yield "usage " + text.partition("Usage: ")[2].partition("\n")[0].replace(" [OPTIONS]", "")
    parts = FLAG.split(text)
    for flag, description in zip(parts[1::2], parts[2::2], strict=True):
        yield " ".join(["flag", name, flag, *re.findall(r"\[default: [^]]*]", " ".join(description.split()))])
    listing = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
    for command in re.findall(r"^  (\S+)", listing, re.MULTILINE):
        if command != "help":
            yield from commands([*words, command])


def rows(page: Path) -> Iterator[str]:
    """Yields the rows of a page's tables of keys and formats, each with its section."""
    section = ""
    headings: list[str] = []
    for line in re.sub(r"\[([^]]*)]\([^)]*\)", r"\1", page.read_text(encoding="utf-8")).splitlines():
        if not line.startswith("|"):
            headings = []
            if line.startswith("##"):
                section = line.lstrip("# ")
            continue
        cells = [cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]]
        if not headings:
            headings = cells
        elif headings[0] in TABLES and cells[0].strip("-:"):
            values = [cell for heading, cell in zip(headings, cells, strict=False) if heading in COLUMNS]
            yield " | ".join([f"{headings[0]} {page.stem}", section, cells[0], *values])


def main() -> None:
    lines = {line for program in PROGRAMS for line in commands([program])}
    lines |= {line for page in REFERENCE.glob("*.md") for line in rows(page)}
    for kind in "flag", "key", "format":
        if not any(line.startswith(kind) for line in lines):
            sys.exit(f"interface: found no {kind}; adapt {__file__} to the help or the reference")
    print(*sorted(lines), sep="\n")


if __name__ == "__main__":
    main()
