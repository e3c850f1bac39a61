"""Checks that the pages for users describe only today's product, without remarks about other releases."""

import re

# These pages are about the differences between releases, or about formats that releases have written.
EXEMPT = {"docs/guides/upgrade.md", "docs/reference/formats.md"}
EXEMPT_DIRECTORIES = ["docs/contributing", "docs/spec"]
REMARKS = [
    r"(?:earlier|older|former) releases?",
    r"(?:older|newer|upgraded) (?:nodes?|peers?)",
    r"(?:nodes?|fleet) (?:is|are|has been|have been) upgraded",
    r"not yet upgraded",
    r"upgrade (?:all|every) nodes?",
]


def check(root):
    """Yields an error for each release that a page names, and for each remark about a fleet with two releases."""
    numbers = re.findall(r"^## (\d+\.\d+\.\d+)", (root / "CHANGELOG.md").read_text(encoding="utf-8"), re.MULTILINE)
    assert numbers, "no release in CHANGELOG.md"
    # A part of an IP address, or of a longer version, is no release.
    names = [rf"(?<![\d.]){re.escape(number)}(?!\.?\d)" for number in numbers]
    # A remark can continue on the next line.
    remarks = [rf"\b{remark}\b".replace(" ", r"\s+") for remark in REMARKS]
    pattern = re.compile("|".join(names + remarks), re.IGNORECASE)
    for page in user_pages(root):
        text = (root / page).read_text(encoding="utf-8")
        for match in pattern.finditer(text):
            line = text.count("\n", 0, match.start()) + 1
            words = " ".join(match[0].split())
            yield f'{page}:{line}: "{words}" is about a release; move the remark to docs/guides/upgrade.md or the changelog'


def user_pages(root):
    """Yields the paths of the pages to check, relative to `root`."""
    for pattern in "README.md", "docs/**/*.md", "terraform/README.md", "terraform/examples/*/README.md":
        for file in sorted(root.glob(pattern)):
            page = file.relative_to(root)
            is_exempt = page.as_posix() in EXEMPT or any(map(page.is_relative_to, EXEMPT_DIRECTORIES))
            if not is_exempt and "node_modules" not in page.parts:
                yield page
