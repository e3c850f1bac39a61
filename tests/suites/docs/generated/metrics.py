"""Generates the page of metrics.

No node exports all metrics, so their names, types and help texts come from the Rust files. metrics.toml adds the sections,
labels and notes, and must agree with these files and with what a running node exports.
"""

import re
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from . import rust
from .markdown import escape, table

SECTIONS = Path(__file__).with_suffix(".toml")
SOURCES = ["node/core/telemetry/src", "node/features"]
# The names of labels stand in the file that declares their metric, or in one of these.
LABEL_SOURCES = ["node/core/diagnosis/src/series.rs", "node/core/policy/src/rules/labels.rs"]
# A name is followed by its type if that is not obvious, and then by its help text or by a variable that has the text.
DECLARATION = re.compile(rf'"((?:graticule|process)_\w+)",\s*(?:Kind::(\w+),\s*)?(help\b|{rust.STRING})', re.DOTALL)
HELP_VARIABLE = re.compile(rf"let help =\s*({rust.STRING})", re.DOTALL)
INTRODUCTION = """\
These are the metrics of a node. [Monitoring](../reference/monitoring.md#metrics) explains how to scrape them, and what limits the
number of series. Metrics of unused features may be absent."""


class Metric(NamedTuple):
    type: str
    help: str
    source: str
    """The code of the file that declares it."""


def page(root: Path, exported: str) -> Iterator[str]:
    """Yields the blocks of the page. `exported` is the page of metrics of a running node."""
    metrics = dict(declared(root))
    sections = tomllib.loads(SECTIONS.read_text(encoding="utf-8"))
    labels = {name: entry.get("labels", []) for section in sections.values() for name, entry in section["metrics"].items()}
    if errors := sorted({*compare_with_source(labels, metrics, root), *compare_with_node(labels, metrics, exported)}):
        raise ValueError("\n".join([f"{SECTIONS.relative_to(root)} differs from the code:", *errors]))
    yield "# Metrics"
    yield INTRODUCTION
    for title, section in sections.items():
        yield f"## {title}"
        if "text" in section:
            yield section["text"].strip()
        rows = [row(name, metrics[name], labels[name], entry.get("note", "")) for name, entry in section["metrics"].items()]
        yield table(("metric", "type", "labels", "meaning"), rows)


def row(name: str, metric: Metric, labels: list[str], note: str) -> tuple[str, ...]:
    return f"`{name}`", metric.type, ", ".join(f"`{label}`" for label in labels), f"{escape(metric.help)} {note}"


def declared(root: Path) -> Iterator[tuple[str, Metric]]:
    for file in sorted(file for directory in SOURCES for file in (root / directory).rglob("*.rs")):
        if {"tests", "tests.rs"} & set(file.relative_to(root).parts):
            continue
        source = file.read_text(encoding="utf-8").split("#[cfg(test)]\nmod tests {")[0]
        for match in DECLARATION.finditer(source):
            name, kind, text = match.groups()
            if name.endswith("_"):  # a list of prefixes
                continue
            [text] = rust.strings(HELP_VARIABLE.findall(source, 0, match.start())[-1] if text == "help" else text)
            yield name, Metric(kind.lower() if kind else "counter" if name.endswith("_total") else "gauge", text, source)


def compare_with_source(labels: dict[str, list[str]], metrics: dict[str, Metric], root: Path) -> Iterator[str]:
    yield from (f"add {name}" for name in metrics.keys() - labels.keys())
    yield from (f"no Rust file declares {name}" for name in labels.keys() - metrics.keys())
    shared = "".join((root / file).read_text(encoding="utf-8") for file in LABEL_SOURCES)
    for name in labels.keys() & metrics.keys():
        source = metrics[name].source + shared
        yield from (f"{name} has no label `{label}`" for label in labels[name] if f'"{label}"' not in source)


def compare_with_node(labels: dict[str, list[str]], metrics: dict[str, Metric], exported: str) -> Iterator[str]:
    for name, kind, samples in re.findall(r"^# TYPE (\w+) (\w+)\n((?:\w.*\n)*)", exported, re.MULTILINE):
        if name not in metrics or metrics[name].type != kind:
            yield f"a node exports the {kind} {name}, but metrics.py finds no such declaration"
        for label in set(re.findall(r'[{,](\w+)="', samples)) - {"le", *labels.get(name, [])}:
            yield f"add the label `{label}` to {name}"
