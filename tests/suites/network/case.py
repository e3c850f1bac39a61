"""The base class of the tests, and waiting for what must last."""

import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from harness import Case, eventually
from nodes import Fleet, Node
from streams import Download, Stream, WebSocket

# Several times as long as a node takes to find a detour.
REFUSED_S = 5


class NetworkCase(Case):
    directory: Path

    def new_fleet(self, *arguments: Any, **options: Any) -> Fleet:
        """Returns a fleet that ends with the test, and has not started yet."""
        fleet = self.enterContext(Fleet(Path(tempfile.mkdtemp(dir=self.directory)), *arguments, **options))
        self.addCleanup(self.assert_no_panic, fleet)
        return fleet

    def assert_no_panic(self, fleet: Fleet) -> None:
        for log in fleet.directory.glob("*/node.log"):
            self.assertNotIn("panicked", log.read_text(errors="replace"))

    def open_streams(self, node: Node, tenant: str) -> list[Stream]:
        """Returns a download and a WebSocket that are flowing."""
        streams = [self.enterContext(kind.open(node, tenant)) for kind in (Download, WebSocket)]
        until_flowing(streams)
        return streams


def until_flowing(streams: Iterable[Stream]) -> None:
    for stream in streams:
        stream.until_flowing()


def stays_refused(edge: Node, tenant: str) -> None:
    """Waits until the edge refuses a tenant for lack of a tunnel, and checks that it then finds no detour."""

    def is_refused() -> None:
        outcome = edge.request(tenant).outcome
        assert outcome == "no-compliant-region", f"{tenant} got {outcome} at {edge.name}"

    edge.until_outcome(tenant, "no-compliant-region")
    throughout(REFUSED_S, is_refused)


def throughout(seconds: float, check: Callable[[], object]) -> bool:
    """Repeats `check`, which raises an error if it fails, for so long."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        check()
        time.sleep(0.2)
    return True


def steadily(what: str, seconds: float, check: Callable[[], object]) -> None:
    """Waits until `check` has passed for so long without a break. A busy machine may interrupt it before."""
    eventually(what, lambda: throughout(seconds, check))
