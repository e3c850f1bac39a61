"""Two network namespaces, the edge and the origin, joined by the long-distance link of wan_link.c."""

import contextlib
import os
import struct
import subprocess
from dataclasses import dataclass
from pathlib import Path

from machine import find, run, until

EDGE, ORIGIN = "10.77.0.1", "10.77.0.2"
# A second address of the edge. TCP flows to it keep their own congestion control, whatever the chain uses.
NEIGHBOUR = "10.77.0.3"
# The ports of the first gateway and of the backend, each on the loopback of its namespace.
FRONT_PORT, BACKEND_PORT = 8080, 9000
# The ports of the origin that send endless plain TCP flows, by congestion control.
FLOW_PORTS = {"cubic": 9001, "bbr": 9002}
# TCP as an operator would configure it for such a link.
TCP_SETTINGS = ["tcp_rmem=4096 131072 33554432", "tcp_wmem=4096 16384 33554432", "tcp_slow_start_after_idle=0"]
# The link writes this file in the working directory of the processes.
COUNTERS = "link.counters"


@dataclass
class Link:
    """The properties of the link, which are the same in both directions."""

    round_trip_ms: float
    loss_percent: float
    mbit_per_second: float
    queue_round_trips: float
    mtu: int = 1500

    def __str__(self):
        return (f"{self.round_trip_ms:g} ms, {self.loss_percent:g} % loss, {self.mbit_per_second:g} Mbit/s, "
                f"queue of {self.queue_round_trips * self.round_trip_ms:g} ms, MTU {self.mtu}")


class Namespace:
    """A network namespace. Its end of the link has the same name."""

    def __init__(self, name, processes):
        self.name = name
        self.processes = processes

    def start(self, name, command):
        """Starts a process in the namespace, on all cores."""
        return self.processes.start(name, [find("ip"), "netns", "exec", self.name, *command], os.sched_getaffinity(0))

    def ip(self, *words):
        run(find("ip"), "-n", self.name, *words)

    def attach(self, address, peer, mtu, congestion_control):
        """Moves its end of the link into the namespace, and configures it."""
        run(find("ip"), "link", "set", self.name, "netns", self.name)
        self.ip("address", "add", f"{address}/29", "dev", self.name)
        self.ip("link", "set", self.name, "up", "txqueuelen", 20_000, "mtu", mtu)
        self.ip("link", "set", "lo", "up")
        run(find("ip"), "netns", "exec", self.name, find("sysctl"), *(f"net.ipv4.{setting}" for setting in TCP_SETTINGS))
        if congestion_control:
            self.ip("route", "add", peer, "dev", self.name, "congctl", congestion_control)


def build_link(directory):
    """Compiles the link and returns the path of the program."""
    program = directory / "wan_link"
    run(find("cc"), "-O2", "-o", program, Path(__file__).with_name("wan_link.c"))
    return program


@contextlib.contextmanager
def namespaces(processes, program, link, congestion_control):
    """Yields the edge and the origin. TCP between them uses `congestion_control`, or with `None` the system's default."""
    edge, origin = (Namespace(f"wan{os.getpid()}{side}", processes) for side in "eo")
    try:
        command = [program, edge.name, origin.name, link.round_trip_ms, link.loss_percent, link.mbit_per_second,
                   link.queue_round_trips, COUNTERS, link.mtu]
        process = processes.start("link", command, os.sched_getaffinity(0))
        until("the link", lambda: processes.check() or "ready" in process.tail(), seconds_max=10)
        for namespace, address, peer in ((edge, EDGE, ORIGIN), (origin, ORIGIN, EDGE)):
            run(find("ip"), "netns", "add", namespace.name)
            namespace.attach(address, peer, link.mtu, congestion_control)
        edge.ip("address", "add", f"{NEIGHBOUR}/29", "dev", edge.name)
        yield edge, origin
    finally:
        # This removes the names. The kernel removes a namespace when its last process has ended.
        for namespace in (edge, origin):
            subprocess.run([find("ip"), "netns", "delete", namespace.name], capture_output=True, check=False)


def counters():
    """Returns for each direction how many packets were offered to the link so far, and how many its queue dropped."""
    return list(struct.iter_unpack("QQ", Path(COUNTERS).read_bytes()))


def dropped_percent(before, after):
    """Returns the share of packets that the queue dropped between two readings of `counters`, in the worse direction."""
    return max(100 * (dropped - dropped_before) / max(1, offered - offered_before)
               for (offered_before, dropped_before), (offered, dropped) in zip(before, after))
