"""Programs of Debian 13 on an older Debian, whose nginx and HAProxy lack QUIC. They are unpacked, and not installed."""

import os
import shutil
from pathlib import Path

from machine import Unable, run, say

SUITE = "trixie"
TOOLS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "graticule/tools")


class Packages:
    """Some packages with all their libraries, in the directory of the tools of CI."""

    def __init__(self, *names: str) -> None:
        self.root = TOOLS / "-".join((SUITE, *names))
        if not self.root.exists():
            say(f"unpacking from Debian 13: {' '.join(names)}")
            draft = self.root.with_name(f"{self.root.name}.new")
            shutil.rmtree(draft, ignore_errors=True)
            for package in download(draft / "apt", names):
                run("dpkg-deb", "--extract", package, draft)
            shutil.rmtree(draft / "apt")
            draft.rename(self.root)

    def command(self, path: str) -> list[Path | str]:
        """Returns the words that start a program with the loader and the libraries of its own release."""
        libraries = self.root / f"usr/lib/{os.uname().machine}-linux-gnu"
        return [next(libraries.glob("ld-linux-*")), "--library-path", libraries, self.root / path]


def download(state: Path, names: tuple[str, ...]) -> list[Path]:
    """apt gets a state of its own, in which nothing is installed, and uses the machine's mirror and keys."""
    for directory in ("lists/partial", "archives/partial", "none"):
        (state / directory).mkdir(parents=True)
    (state / "status").touch()
    mirrors = run("apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)").split()
    mirror = next((uri for uri in mirrors if uri.endswith("/debian/")), None)
    if mirror is None:
        raise Unable("apt has no mirror of Debian")
    (state / "sources.list").write_text(f"deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] {mirror} {SUITE} main\n")
    places = {"Etc::SourceList": "sources.list", "Etc::SourceParts": "none", "State": "", "State::Status": "status", "Cache": ""}
    apt = ["apt-get", "--yes", "--no-install-recommends", *(f"-oDir::{key}={state / name}" for key, name in places.items())]
    run(*apt, "update", "--error-on=any")
    run(*apt, "install", "--download-only", *names)
    return sorted(state.glob("archives/*.deb"))
