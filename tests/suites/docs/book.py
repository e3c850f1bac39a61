"""Builds the manual with mdBook in a new directory, and checks the links of the HTML: book.py DIRECTORY. `.ci/checks/site` runs it.

Links are written for the repository. So that they also work on the site, each file or directory that a page links to becomes a
page too: Markdown from outside of docs/ below repository/, and other files as code below files/.
"""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

from links import FENCED_BLOCK, LINK

ROOT = Path(__file__).resolve().parents[3]
DOCS = ROOT / "docs"
SUMMARY = DOCS / "SUMMARY.md"
IMAGES = {".png", ".svg"}
CODE_OR_LINK = re.compile(rf"(?s:{FENCED_BLOCK.pattern})|`[^`\n]*`|{LINK.pattern}", re.MULTILINE)


def site_path(source: Path) -> Path:
    """Returns the place of a file or directory in the source of the site."""
    # Web servers often hide names that begin with a dot.
    visible = Path(*(part.lstrip(".") for part in source.relative_to(ROOT).parts))
    if source.suffix not in {".md", *IMAGES}:
        return Path("files", f"{visible}.md")
    path = source.relative_to(DOCS) if source.is_relative_to(DOCS) else "repository" / visible
    return path.with_name("index.md") if path.name == "README.md" else path


def convert(source: Path) -> tuple[str, set[Path]]:
    """Returns the Markdown for the site, and the files that it links to."""
    if source.suffix != ".md":
        text = subprocess.check_output(["git", "ls-files"], cwd=source, text=True) if source.is_dir() else source.read_text()
        return f"# `{source.relative_to(ROOT)}`\n\n`````{source.suffix[1:] or 'text'}\n{text.rstrip()}\n`````\n", set()
    linked = set()

    def rewrite(match: re.Match[str]) -> str:
        url = urlsplit(match[1] or match[2] or "")
        target = (source.parent / unquote(url.path)).resolve()
        if url.scheme or not url.path or not target.exists() or not target.is_relative_to(ROOT):
            return match[0]
        if (target / "README.md").exists():
            target /= "README.md"
        linked.add(target)
        start = match.start(1 if match[1] else 2) - match.start()
        path = os.path.relpath(site_path(target), site_path(source).parent)
        return match[0][:start] + path + match[0][start + len(url.path) :]

    return CODE_OR_LINK.sub(rewrite, source.read_text()), linked


def write_pages(directory: Path) -> None:
    summary, listed = convert(SUMMARY)
    found, written = set(listed), {SUMMARY}
    while waiting := found - written:
        source = waiting.pop()
        written.add(source)
        destination = directory / site_path(source)
        destination.parent.mkdir(parents=True, exist_ok=True)
        if source.suffix in IMAGES:
            shutil.copy(source, destination)
        else:
            text, linked = convert(source)
            destination.write_text(text)
            found |= linked
    # mdBook renders only what the summary lists.
    extra = sorted(source for source in found - listed - {SUMMARY} if source.suffix not in IMAGES)
    items = [f"- [{source.relative_to(ROOT)}]({site_path(source)})\n" for source in extra]
    (directory / "files.md").write_text("# Linked files\n\nThe manual links to these files.\n\n" + "".join(items))
    (directory / "SUMMARY.md").write_text("  ".join([f"{summary}- [Linked files](files.md)\n", *items]))


def check_contents() -> Iterator[str]:
    """The summary lists every page. So does the index, except that contributors have an index of their own."""
    pages = set(DOCS.rglob("*.md")) - {SUMMARY}
    for contents, expected in (SUMMARY, pages), (DOCS / "README.md", pages - set(DOCS.glob("contributing/*"))):
        for page in sorted(expected - convert(contents)[1] - {contents}):
            yield f"{contents.relative_to(ROOT)} lacks {page.relative_to(DOCS)}"


class Page(HTMLParser):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: set[str] = set()
        self.feed(path.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.anchors |= {value for name, value in attrs if value and name == "id"}
        self.links |= {value for name, value in attrs if value and name in ("href", "src") and tag != "base"}


def check_links(site: Path) -> Iterator[str]:
    pages = {path: Page(path) for path in sorted(site.rglob("*.html"))}
    for path, page in pages.items():
        for link in sorted(page.links):
            url = urlsplit(link)
            if url.scheme:
                continue
            target = (path.parent / unquote(url.path)).resolve() if url.path else path
            if not target.is_file() or not target.is_relative_to(site):
                yield f"{path.relative_to(site)}: {link} does not exist"
            elif url.fragment and target in pages and unquote(url.fragment) not in pages[target].anchors:
                yield f"{path.relative_to(site)}: {link} has no such anchor"


def build(directory: Path) -> Iterator[str]:
    """Builds the site, and yields its errors."""
    yield from check_contents()
    shutil.copytree(Path(__file__).with_suffix(""), directory)
    write_pages(directory / "src")
    environment = os.environ | {"MDBOOK_LOG": "warn"}
    result = subprocess.run(["mdbook", "build", directory], env=environment, capture_output=True, text=True, check=False)
    # Warnings count, because they report text such as <name> that a browser would hide.
    if result.returncode != 0 or result.stderr:
        yield f"mdbook exited with {result.returncode}:\n{result.stderr}"
    yield from check_links(directory / "html")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    sys.exit("\n".join(build(Path(sys.argv[1]).resolve())) or 0)
