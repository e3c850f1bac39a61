"""Requests and changes that go on in the background, through a load balancer."""

import contextlib
import itertools
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor

from harness import Node
from harness.clients import request


def send(node: Node, tenant: str, key: str, path: str = "/") -> tuple[int, bytes]:
    return request(node.address, 80, "GET", path, host=f"{tenant}.app.test", **{"x-api-key": key})


class Traffic(contextlib.AbstractContextManager):
    """Calls `action` with each node in turn and a serial number. The end of the context raises its first error."""

    def __init__(self, nodes: Iterable[Node], action: Callable[[Node, int], None], pause_s: float) -> None:
        self.nodes = list(nodes)
        self.lock = threading.Lock()
        self.is_over = threading.Event()
        self.count = 0
        self.outcome = ThreadPoolExecutor(1).submit(self.repeat, action, pause_s)

    def __exit__(self, *_: object) -> None:
        self.is_over.set()
        self.outcome.result()

    def replace(self, old: Node, new: Node) -> None:
        with self.lock:
            self.nodes[self.nodes.index(old)] = new

    def repeat(self, action: Callable[[Node, int], None], pause_s: float) -> None:
        for position in itertools.cycle(range(len(self.nodes))):
            if self.is_over.wait(pause_s):
                return
            with self.lock:
                action(self.nodes[position], self.count)
                self.count += 1
