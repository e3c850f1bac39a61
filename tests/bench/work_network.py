"""The network between an edge region and a serving region: loopback, or veth pairs to a second namespace.

The namespaces have no names, so the kernel removes them with their last process.
"""

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from machine import Unable, find, run

MTU = 1_500
CLONE_NEWNET = 0x4000_0000
OWN_NAMESPACE = Path("/proc/thread-self/ns/net")
LIBC = ctypes.CDLL(None, use_errno=True)


@dataclass
class Link:
    """The addresses of both regions. `device` is the name of both ends of a veth pair."""

    edge: str = "127.0.0.1"
    serving: str = "127.0.0.1"
    device: str = "lo"

    def bytes(self) -> int:
        """Returns the bytes of all Ethernet frames so far, in both directions."""
        lines = (line.split(":") for line in Path("/proc/thread-self/net/dev").read_text().splitlines())
        counters = next(parts[1].split() for parts in lines if parts[0].strip() == self.device)
        return int(counters[0]) + int(counters[8])


class Loopback:
    """Both regions are in the benchmark's namespace."""

    @contextmanager
    def serving(self) -> Iterator[None]:
        """Processes and sockets that are created within this block are in the serving region."""
        yield

    def link(self) -> Link:
        """Returns the link for one more pair of proxies."""
        return Link()

    def close(self) -> None:
        """Removes what the network has added."""


class Veths(Loopback):
    """The serving region has its own namespace. Each pair of proxies gets its own veth pair, so that its bytes can be counted."""

    def __init__(self) -> None:
        self.links: list[Link] = []
        self.edge_namespace = os.open(OWN_NAMESPACE, os.O_RDONLY)
        isolate()
        self.serving_namespace = os.open(OWN_NAMESPACE, os.O_RDONLY)
        enter(self.edge_namespace)

    @contextmanager
    def serving(self) -> Iterator[None]:
        enter(self.serving_namespace)
        try:
            yield
        finally:
            enter(self.edge_namespace)

    def link(self) -> Link:
        number = len(self.links)
        link = Link(f"10.78.{number}.1", f"10.78.{number}.2", f"veth{number}")
        peer_namespace = f"/proc/{os.getpid()}/fd/{self.serving_namespace}"
        ip("link", "add", link.device, "type", "veth", "peer", "name", link.device, "netns", peer_namespace)
        self.links.append(link)
        attach(link.device, link.edge)
        with self.serving():
            attach(link.device, link.serving)
        return link

    def segment_packets(self) -> None:
        """Makes the links carry single packets. Until then, they carry batches, whose headers they count only once."""
        for link in self.links:
            ip("link", "set", link.device, "gso_max_segs", 1)
            with self.serving():
                ip("link", "set", link.device, "gso_max_segs", 1)

    def close(self) -> None:
        for link in self.links:
            ip("link", "delete", link.device)
        os.close(self.serving_namespace)
        os.close(self.edge_namespace)


def isolate() -> None:
    """Moves the benchmark into a new namespace with only loopback."""
    if LIBC.unshare(CLONE_NEWNET) != 0:
        raise Unable(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}; run this as root")
    ip("link", "set", "lo", "up", "mtu", MTU)


def enter(namespace: int) -> None:
    if LIBC.setns(namespace, CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "cannot enter a network namespace")


def attach(device: str, address: str) -> None:
    ip("address", "add", f"{address}/30", "dev", device)
    ip("link", "set", device, "up", "mtu", MTU)


def ip(*words: object) -> None:
    run(find("ip"), *words)
