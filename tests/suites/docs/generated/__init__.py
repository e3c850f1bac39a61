"""Generates the pages in docs/generated, and checks that they are current. Each page has a module."""

import difflib
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

from . import api, commands, keys, metrics, problems, refusals, running_node, terraform

ROOT = Path(__file__).resolve().parents[4]
DIRECTORY = ROOT / "docs/generated"
COMMAND = ".ci/generate-docs"
DIFF_LINES_MAX = 20


def write() -> None:
    """Writes all pages, and deletes other Markdown files in their directory."""
    pages = render()
    DIRECTORY.mkdir(exist_ok=True)
    for path in set(DIRECTORY.glob("*.md")) - set(pages):
        path.unlink()
    for path, text in pages.items():
        path.write_text(text, encoding="utf-8")


def check() -> Iterator[str]:
    """Yields an error for each page that is outdated, missing or no longer generated."""
    pages = render()
    for path in sorted({*pages, *DIRECTORY.glob("*.md")}):
        written = path.read_text(encoding="utf-8") if path.exists() else ""
        expected = pages.get(path, "")
        if written != expected:
            diff = difflib.unified_diff(written.splitlines(), expected.splitlines(), "written", "expected", n=0, lineterm="")
            yield "\n".join([f"{path.relative_to(ROOT)} is outdated; run {COMMAND}", *islice(diff, DIFF_LINES_MAX)])


def render() -> dict[Path, str]:
    notice = f"<!-- Do not edit this page. Change its source, and run {COMMAND}. -->"
    pages = {"commands.md": commands.page(), "terraform.md": terraform.page(ROOT / "terraform/modules")}
    node = running_node.ask()
    pages |= {
        "admin-api.md": api.admin_page(node.openapi),
        "tenant-api.md": api.tenant_page(node.openapi),
        "api-errors.md": api.errors_page(ROOT),
        "metrics.md": metrics.page(ROOT, node.metrics),
        "problems.md": problems.page(ROOT),
        "refusals.md": refusals.page(ROOT),
    }
    pages |= keys.pages()
    return {DIRECTORY / name: "\n\n".join([notice, *blocks]) + "\n" for name, blocks in pages.items()}
