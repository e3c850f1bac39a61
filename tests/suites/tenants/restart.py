"""Starts a node from a history of many tenants, for the training of optimised builds: restart.py PROGRAM

The node stops in order, because an instrumented one writes its profile when it exits.
"""

import argparse
import contextlib
import os
import socket
import tempfile
from pathlib import Path

from fleet import Fleet

TENANTS = 2_000
PORTS = 20


def free_ports() -> int:
    """Returns the first of `PORTS` ports on which nothing listens. They are below those that clients get."""

    def is_free(port: int) -> bool:
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return True
        return False

    return next(first for first in range(31_000, 32_000, PORTS) if all(map(is_free, range(first, first + PORTS))))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    program = parser.parse_args().program.resolve()
    with tempfile.TemporaryDirectory() as directory, tempfile.TemporaryDirectory() as programs:
        Path(programs, "graticule").symlink_to(program)
        os.environ["PATH"] = f"{programs}{os.pathsep}{os.environ['PATH']}"
        fleet = Fleet(Path(directory), free_ports(), TENANTS, regions=1, settings='drain.delay = "0s"')
        [node] = fleet.nodes
        try:
            fleet.start()
            node.stop()
            node.start()
            node.until_ready()
            assert node.status_for("old-0") == 200
            node.stop()
        finally:
            fleet.close()


if __name__ == "__main__":
    main()
