"""Reads the commands of a program from what clap prints for `--help`."""

import re
import shutil
import subprocess
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass, field

# An argument or option is indented by two to six spaces. Its text follows on the same line, or on lines with a deeper indent.
ENTRY = re.compile(r" {2,6}(\S.*?)(?: {2,}(.*))?")


@dataclass(frozen=True)
class Option:
    """An option or a positional argument."""

    syntax: str  # such as "-f, --follow", "--limit <COUNT>" or "<FILE>"
    lines: tuple[str, ...]


@dataclass
class Command:
    name: str  # such as "graticule tenant add"
    about: str
    usage: list[str]
    options: list[Option] = field(default_factory=list)
    groups: dict[str, list[Command]] = field(default_factory=dict)  # the subcommands by heading, which may be empty
    notes: list[str] = field(default_factory=list)
    examples: str = ""

    def walk(self) -> Iterator[Command]:
        """Yields this command and all below it."""
        yield self
        for group in self.groups.values():
            for command in group:
                yield from command.walk()


def read(name: str) -> Command:
    """Returns a command of a program in PATH, with its subcommands."""
    program, *words = name.split()
    # Help shows the values of environment variables, which do not belong on a page.
    text = subprocess.check_output([shutil.which(program) or program, *words, "--help"], encoding="utf-8", env={}, timeout=60)
    about, rest = text.split("Usage: ", 1)
    usage, *sections = re.split(r"\n\n(?=\S)", rest.rstrip())
    command = Command(name, about.strip(), [line.strip() for line in usage.splitlines()])
    for section in sections:
        heading, _, body = section.partition("\n")
        if heading == "Commands:":
            command.groups = read_subcommands(name, body)
        elif heading == "Examples:":
            command.examples = textwrap.dedent(body)
        elif heading.endswith(":"):
            command.options += parse_options(body)
        else:
            command.notes.append(section)
    return command


def read_subcommands(parent: str, listing: str) -> dict[str, list[Command]]:
    groups: dict[str, list[Command]] = {}
    heading = ""
    for line in listing.splitlines():
        if re.match(r" \S", line):
            heading = line.strip()
        elif (entry := ENTRY.fullmatch(line)) and entry[1] != "help":
            groups.setdefault(heading, []).append(read(f"{parent} {entry[1]}"))
    return groups


def parse_options(listing: str) -> list[Option]:
    entries: list[tuple[str, list[str]]] = []
    for line in filter(str.strip, listing.splitlines()):
        if entry := ENTRY.fullmatch(line):
            entries.append((entry[1], [entry[2]] if entry[2] else []))
        else:
            entries[-1][1].append(line.strip())
    return [Option(syntax, tuple(lines)) for syntax, lines in entries]
