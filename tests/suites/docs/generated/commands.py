"""Generates the page of commands from `--help` of the programs in PATH."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator

from . import help
from .help import Command, Option
from .markdown import code_block, escape, table

PROGRAMS = ["graticule", "graticule-tui", "graticule-sim", "graticule-controller"]
# An option that at least this many commands have, with the same text, is described only once.
COMMON_OPTION_USES_MIN = 10
INTRODUCTION = """\
This page has what `--help` prints for each command. [Using commands](../reference/commands.md) explains contexts, exit statuses,
and what a command needs from the fleet."""


def page() -> Iterator[str]:
    """Yields the blocks of the page."""
    programs = [help.read(program) for program in PROGRAMS]
    common = common_options(command for program in programs for command in program.walk())
    yield "# Commands and options"
    yield INTRODUCTION
    yield command_table(programs)
    yield "## Common options"
    yield "Each command below says which of these options it takes."
    yield option_table(common)
    for program in programs:
        for command in program.walk():
            yield f"{'##' if command is program else '###'} {command.name}"
            yield from describe(command, common)


def common_options(commands: Iterable[Command]) -> list[Option]:
    uses = Counter(option for command in commands for option in own_options(command) if option.syntax.startswith("-"))
    # Commands refer to these by name, so a name that has several texts keeps only its most frequent one.
    by_name: dict[str, Option] = {}
    for option, count in uses.most_common():
        if count >= COMMON_OPTION_USES_MIN:
            by_name.setdefault(long_name(option), option)
    return sorted(by_name.values(), key=long_name)


def describe(command: Command, common: list[Option]) -> Iterator[str]:
    yield sentence(command.about)
    runs_by_itself = not all(line.endswith("<COMMAND>") for line in command.usage)
    if runs_by_itself:
        yield code_block("text", "\n".join(command.usage))
    for heading, subcommands in command.groups.items():
        yield command_table(subcommands, heading or "command")
    options = own_options(command)
    if specific := [option for option in options if option not in common]:
        yield option_table(specific)
    if names := [f"`{long_name(option)}`" for option in common if option in options]:
        yield f"[Common options](#common-options): {', '.join(names)}."
    yield from map(sentence, command.notes)
    # The examples of a mere group repeat those of its subcommands.
    if runs_by_itself and command.examples:
        yield code_block("sh", command.examples)


def own_options(command: Command) -> list[Option]:
    return [option for option in command.options if option.syntax not in ("-h, --help", "-V, --version")]


def long_name(option: Option) -> str:
    return next(word for word in option.syntax.split() if word.startswith("--"))


def command_table(commands: list[Command], heading: str = "program") -> str:
    rows = [(f"[`{command.name}`](#{command.name.replace(' ', '-')})", escape(command.about)) for command in commands]
    return table((heading, "purpose"), rows)


def option_table(options: list[Option]) -> str:
    return table(("argument", "meaning"), [(f"`{option.syntax}`", meaning(option)) for option in options])


def meaning(option: Option) -> str:
    """Returns the text of an option for a table cell, with its possible values on lines of their own."""
    lines = [re.sub(r"^- ([\w-]+):", r"`\1`:", line) for line in option.lines]
    return "<br>".join(escape(re.sub(r"\[env: (\w+)=?\]", r"[env: `\1`]", line)) for line in lines)


def sentence(text: str) -> str:
    """Adds the full stop that clap removes."""
    return escape(text.removesuffix(".")) + "."
