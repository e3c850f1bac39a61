"""Checks the TOML examples of Markdown pages with the programs in PATH: examples.py PAGE...

The first line of each block is a comment that names its file: `# node.toml`, `# fleet.toml`, `# tenants/ID.toml`,
`# plans/NAME.toml`, `# scenario.toml`, `# contexts.toml`, or one of FOREIGN_FILES. A directory may precede the name, and a
remark may follow it.

A block may be a fragment. It is merged over the base of its kind in examples.toml: tables are merged, and other values,
including lists, are replaced. If that is invalid, the page's other blocks are merged in between, so a block can use a pool or
a provider that the page defines elsewhere. A warning counts as an error.

A key or digest may be shortened with two dots, as in "ed25519:3b6a..". Plans and files that a document names get stand-ins.
The files that a node.toml names are not read.
"""

import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Table = dict[str, Any]

BASES = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
EXAMPLES = Path(__file__).resolve().parents[3] / "docs/examples"
# The files of other programs only have to be valid TOML. They are listed so that a misspelt name does not escape the check.
FOREIGN_FILES = {"Cargo.toml", ".cargo/config.toml", "~/.codex/config.toml"}
BLOCK = re.compile(r"^ *```toml\b.*\n((?s:.*?))^ *```", re.MULTILINE)
OWN_FILE = re.compile(r"(?:^|/)((?:tenants|plans)/[^/]+|node|fleet|scenario|contexts)\.toml$")
SHORTENED = re.compile(r'"(ed25519:|sha256:|)[0-9a-f]*\.\."')
MODEL_UNIT = re.compile(r'"unit" = "(tokens|cost)"')
NAMED_FILE = re.compile(r"file:(\w[\w./-]*)|(\w[\w./-]*\.(?:pem|crt|json|html|txt|svg))")


@dataclass
class Block:
    line: int
    name: str  # such as "fleet" or "tenants/shop"
    table: Table


def check(pages: Iterable[Path]) -> Iterator[str]:
    """Yields an error, with its page and line, for each invalid example."""
    for page in pages:
        text = page.read_text(encoding="utf-8")
        blocks = []
        for match in BLOCK.finditer(text):
            line = text.count("\n", 0, match.start()) + 1
            try:
                if block := parse(line, match[1]):
                    blocks.append(block)
            except ValueError as error:
                yield f"{os.path.relpath(page)}:{line}: {error}"
        for block in blocks:
            if errors := check_block(block, blocks):
                yield f"{os.path.relpath(page)}:{block.line}: invalid with and without the page's other blocks; without them:\n{errors}"


def parse(line: int, text: str) -> Block | None:
    """Returns None for the file of another program."""
    comment = re.match(r" *# (\S+\.toml)\b", text)
    if not comment:
        raise ValueError("the block must begin with a comment that names its file, such as `# tenants/shop.toml`")
    table = tomllib.loads(SHORTENED.sub(lambda short: f'"{short[1]}{digest(f"{line}:{short.start()}")}"', text))
    if own := OWN_FILE.search(comment[1]):
        return Block(line, own[1], table)
    if comment[1] not in FOREIGN_FILES:
        raise ValueError(f"unknown file {comment[1]}; tests/suites/docs/examples.py lists the names")
    return None


def check_block(block: Block, page: list[Block]) -> str:
    """A page has both steps that build on each other and alternatives that conflict, so several contexts are tried."""
    others = [other for other in page if other is not block]
    other_files = [other for other in others if other.name != block.name]
    earlier = [other for other in others if other.line < block.line]
    failures = []
    for context in [], other_files, earlier, others, *([other] for other in others):
        with tempfile.TemporaryDirectory() as directory:
            write_files(Path(directory), [*context, block])
            errors = run_check(Path(directory), block.name)
        if not errors:
            return ""
        failures.append(errors)
    # The errors of the later attempts may be those of other blocks.
    return failures[0]


def write_files(directory: Path, blocks: list[Block]) -> None:
    (directory / "documents/tenants").mkdir(parents=True)
    files: dict[str, Table] = {"fleet": {}}
    for block in blocks:
        files[block.name] = merge(files.get(block.name, {}), block.table)
        if "plan" in block.table:
            files.setdefault(f"plans/{block.table['plan']}", {})
        if block.name.startswith("tenants/") and len(blocks) == 1 and MODEL_UNIT.search(to_toml(block.table)):
            files["fleet"] = BASES["with-models"]["fleet"]
            files[block.name] = merge(BASES["with-models"]["tenant"], block.table)
        if block.name == "scenario":
            files.setdefault("tenants/shop", {})
    for name, fragment in files.items():
        table = merge(base(name, fragment), fragment)
        if name.startswith("tenants/") and "plan" not in table:
            align_regions(table, fragment)
        is_document = name == "fleet" or "/" in name
        home = directory / "documents" if is_document else directory
        write(home / f"{name}.toml", "\n".join(assignments(table)))
        if is_document:
            for key, path in named_files("", table):
                write(home / path, stand_in(key, path))


def base(name: str, fragment: Table) -> Table:
    kind, _, stem = name.partition("/")
    if kind == "tenants":
        own = {} if "plan" in fragment else {"match": [{"host": f"{stem}.base.example"}], **BASES["tenants"]}
        return {"version": 1, "id": stem, **own}
    return BASES["scenario-with-documents" if kind == "scenario" and "documents" in fragment else kind]


def align_regions(tenant: Table, fragment: Table) -> None:
    """Lets the base's residency follow the fragment's pools, or the base's pools follow its residency."""
    if "residency" not in fragment and "us-east" not in to_toml(fragment):
        tenant["residency"] = {"allow": ["country:DE"]}
    elif isinstance(tenant["pools"], dict) and re.search('"any"|:US', to_toml(tenant["residency"])):
        tenant["pools"] = {"us-east": tenant["pools"]["eu-central"]} | tenant["pools"]


def run_check(directory: Path, name: str) -> str:
    """Returns the errors that the program prints."""
    command = {
        "node": "graticule check --fail-on-warnings --written-only node.toml",
        "scenario": "graticule-sim check scenario.toml",
        # No command only checks this file. This one reads it, and stops at the unknown name before it connects anywhere.
        "contexts": "graticule status --context absent",
    }.get(name, "graticule check --fail-on-warnings documents")
    if not shutil.which(program := command.split()[0]):
        return f"{program} is not in PATH"
    environment = {"PATH": os.environ["PATH"], "GRATICULE_CONTEXTS": "contexts.toml"}
    result = subprocess.run(
        command.split(), cwd=directory, env=environment, capture_output=True, text=True, timeout=60, check=False
    )
    if result.returncode == 0 or (name == "contexts" and "no context `absent`" in result.stderr):
        return ""
    return result.stderr + result.stdout or f"`{command}` exited with {result.returncode}"


def named_files(key: str, value: Any) -> Iterator[tuple[str, str]]:
    """Yields each relative path in a value, after the key that has it."""
    if isinstance(value, dict):
        for inner_key, item in value.items():
            yield from named_files(inner_key, item)
    elif isinstance(value, list):
        for item in value:
            yield from named_files(key, item)
    elif isinstance(value, str) and ".." not in value and (match := NAMED_FILE.fullmatch(value)):
        yield key, match[1] or match[2]


def stand_in(key: str, path: str) -> str:
    if path.endswith((".pem", ".crt")):
        return (EXAMPLES / "request-policies/issuer-ca.pem").read_text()
    return digest(path) if key == "keys" else BASES["stand-ins"].get(key, "text")


def merge(lower: Any, upper: Any) -> Any:
    if isinstance(lower, dict) and isinstance(upper, dict):
        return lower | {key: merge(lower.get(key), value) for key, value in upper.items()}
    return upper


def assignments(table: Table) -> list[str]:
    return [f"{json.dumps(key)} = {to_toml(value)}" for key, value in table.items()]


def to_toml(value: Any) -> str:
    if isinstance(value, dict):
        return f"{{ {', '.join(assignments(value))} }}"
    if isinstance(value, list):
        return f"[{', '.join(map(to_toml, value))}]"
    return json.dumps(value, ensure_ascii=False) if isinstance(value, str | bool) else str(value)


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text + "\n", encoding="utf-8")


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    sys.exit("\n".join(check(map(Path, sys.argv[1:]))) or 0)
