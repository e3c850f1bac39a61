"""Finds the functions that requests pass, for `node/build.rs`, which has the linker place them side by side."""

import re
import subprocess
from collections import Counter
from pathlib import Path

from machine import REPOSITORY, find

FILE = REPOSITORY / "node/packaging/hot-functions.txt"
HEADING = "# The symbols of the functions that requests pass, for build.rs. Written by `tests/bench/train --order`.\n"
# Functions with a smaller share of all calls, such as those of handshakes, are left out.
CALLS_SHARE_MIN = 1 / 100_000
# A name with more instances is that of a generic function, of which requests use few.
INSTANCES_MAX = 8


def write(dumps: list[str], binary: Path) -> None:
    """Writes the list from the output of callgrind. Functions of one path are called equally often, and so become neighbours."""
    calls: Counter[str] = Counter()
    for dump in dumps:
        for symbol, count in re.findall(r"^cfn=([^\s']+).*\ncalls=(\d+)", dump, re.MULTILINE):
            calls[pattern(symbol)] += int(count)
    symbols = subprocess.run([find("nm"), "--defined-only", "--format=just-symbols", binary], capture_output=True, text=True,
                             check=True).stdout
    instances = Counter(map(pattern, symbols.splitlines()))
    calls_min = calls.total() * CALLS_SHARE_MIN
    hot = [name for name, count in calls.items() if count >= calls_min and name in instances]
    hot.sort(key=lambda name: (instances[name] > INSTANCES_MAX, -calls[name], name))
    FILE.write_text(HEADING + "".join(f"{name}\n" for name in hot))


def pattern(symbol: str) -> str:
    """Returns a symbol with wildcards in place of the hashes and versions that differ between builds."""
    if symbol.startswith("_ZN"):
        return re.sub(r"17h[0-9a-f]{16}E.*", "17h*", symbol)
    if symbol.startswith("_R"):
        return re.sub(r"(?<=Cs)[0-9A-Za-z]+_|(?<=B)[0-9A-Za-z]{0,2}_", "*_", symbol.partition(".")[0])
    return re.sub(r"^aws_lc_\d+_\d+_\d+_", "aws_lc_*_", symbol)
