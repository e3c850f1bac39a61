"""Checks the links of all Markdown files, and the pages that other files mention."""

import functools
import re
import subprocess
from collections import Counter
from urllib.parse import unquote

FENCED_BLOCK = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
LINK = re.compile(r"\]\(([^)\s]+)(?: \"[^\"]*\")?\)|^\[[^\]]+\]: +(\S+)", re.MULTILINE)
# Tests also use `docs` as the name of a directory of documents, so other paths in it do not count.
MENTION = re.compile(r"(?<![\w-])docs/(?:[\w/-]+\.md(?:#[\w-]+)?|(?:examples|images|monitoring)/[\w./-]*\w)")


def check(root):
    """Yields an error for each target that does not exist, and for each page of the manual that nothing links to."""
    listing = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=root)
    files = [root / name for name in listing.decode().split("\0") if (root / name).is_file()]
    # The summary of the site lists every page, but readers of the repository do not navigate by it.
    summary = root / "docs/SUMMARY.md"
    linked = {summary}
    for file in files:
        text = file.read_text(encoding="utf-8", errors="replace")
        targets = [(root, match, match[0]) for match in MENTION.finditer(re.sub(r"https?://\S+", "", text))]
        if file.suffix == ".md":
            prose = re.sub(r"`[^`\n]*`", "", without_blocks(text))
            targets += [(file.parent, match, match[1] or match[2]) for match in LINK.finditer(prose)]
        for directory, match, target in targets:
            if re.match(r"[a-z]+:", target):
                continue
            path, _, anchor = unquote(target).partition("#")
            destination = (directory / path).resolve() if path else file
            line = match.string.count("\n", 0, match.start()) + 1
            if not destination.exists():
                yield f"{file.relative_to(root)}:{line}: {target} does not exist"
            elif anchor and destination.suffix == ".md" and anchor not in anchors(destination):
                yield f"{file.relative_to(root)}:{line}: {target} has no such heading"
            if file.suffix == ".md" and file not in (destination, summary):
                linked.add(destination)
    for file in files:
        if file.suffix == ".md" and root / "docs" in file.parents and file not in linked:
            yield f"{file.relative_to(root)}: no page links to it"


@functools.cache
def anchors(page):
    """Returns the anchors that GitHub gives to the headings of a page."""
    counts = Counter()
    for heading in re.findall(r"^#+ (.*)", without_blocks(page.read_text(encoding="utf-8")), re.MULTILINE):
        text = re.sub(r"\]\([^)]*\)", "", heading).strip().lower()
        counts[re.sub(r"[^\w -]", "", text).replace(" ", "-")] += 1
    return {f"{anchor}-{index}" if index else anchor for anchor, count in counts.items() for index in range(count)}


def without_blocks(text):
    """Replaces fenced code by empty lines, so that line numbers stay."""
    return FENCED_BLOCK.sub(lambda block: "\n" * block[0].count("\n"), text)
