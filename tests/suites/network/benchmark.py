"""Measures the goals of detours and jumbo frames, and prints them. `tests/suites/network/run --benchmark` provides the network."""

import argparse
import contextlib
import itertools
import socket
import statistics
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from harness import TIMEOUT_S
from hosts import Network, Shape
from nodes import THREE_REGIONS, Fleet, Node, shape_between
from streams import Download

REQUEST_INTERVAL_S = 0.05
OBSERVED_S = 6
WARM_UP_S = 8


def main() -> None:
    measures = {"resume": resume, "shrink": shrink, "throughput": throughput, "idle": idle}
    parser = argparse.ArgumentParser(prog="tests/suites/network/run --benchmark", description=__doc__)
    parser.add_argument("--only", choices=measures)
    parser.add_argument("--baseline", metavar="PROGRAM", help="another build of graticule, to compare the idle fleet with")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=15, help="of each download and each idle period")
    parser.add_argument("--mbit", type=float, default=200, help="the rate of the links in `shrink` and `throughput`")
    options = parser.parse_args()
    for name, measure in measures.items():
        if options.only in (None, name):
            measure(options)


def resume(options: argparse.Namespace) -> None:
    print("seconds from a cut until service resumes (goal: 1.5)")
    for label, directions in ("both directions", [("us-1", "eu-1"), ("eu-1", "us-1")]), ("responses only", [("eu-1", "us-1")]):
        sent, answered, pauses = zip(*(time_cut(directions) for _ in range(options.rounds)), strict=True)
        print(f"  {label}: first response {spread(answered)}; last failure {spread(sent)}; pause of a download {spread(pauses)}")


def time_cut(directions: Iterable[tuple[str, str]]) -> tuple[float, float, float]:
    """Returns when the last failed request was sent, when the first later one was served, and a download's longest pause."""
    with new_fleet() as fleet, ThreadPoolExecutor(200) as pool:
        edge = fleet.start()["us-1"]

        def ask() -> tuple[float, bool, float]:
            sent = time.monotonic()
            return sent, edge.request("only-eu").status == 200, time.monotonic()

        with Download.open(edge, "only-eu") as download:
            time.sleep(WARM_UP_S)
            for source, target in directions:
                fleet.network.drop(source, target)
            began = progressed = time.monotonic()
            requests, written, pause = [], download.written, 0.0
            while (now := time.monotonic()) < began + OBSERVED_S:
                requests.append(pool.submit(ask))
                pause = max(pause, now - progressed)
                if download.written != written:
                    written, progressed = download.written, now
                time.sleep(REQUEST_INTERVAL_S)
        results = [request.result() for request in requests]
        failed = max((sent for sent, is_served, _ in results if not is_served), default=began)
        served = min((ended for sent, is_served, ended in results if is_served and sent > failed), default=float("inf"))
        return failed - began, served - began, pause


def shrink(options: argparse.Namespace) -> None:
    print("longest pause in seconds of a download at 90 ms whose path ceases to carry jumbo frames")
    faults: dict[str, Callable[[Network], None]] = {
        "they are dropped silently": lambda network: network.drop("eu-1", "us-1", "meta length > 1500"),
        "the devices get an MTU of 1,500": lambda network: network.connect("us-1", "eu-1", Shape(90, mbit_per_s=options.mbit)),
        "a cut, and a detour of 360 ms without them": lambda network: network.cut("us-1", "eu-1"),
    }
    for label, fault in faults.items():
        print(f"  {label}: {spread([longest_pause(fault, options.mbit) for _ in range(options.rounds)])}")


def longest_pause(fault: Callable[[Network], None], mbit_per_s: float) -> float:
    with new_fleet() as fleet:
        fleet.network.connect("us-1", "eu-1", Shape(90, mbit_per_s=mbit_per_s, mtu=9000))
        edge = fleet.start()["us-1"]
        edge.until_outcome("only-eu", "eu")
        with socket.create_connection((edge.address, 80), TIMEOUT_S) as connection, ThreadPoolExecutor(1) as pool:
            connection.sendall(b"GET /bulk HTTP/1.1\r\nhost: only-eu.test\r\n\r\n")
            receive_for(connection, OBSERVED_S)
            pool.submit(fault, fleet.network)
            arrivals = [time.monotonic()]
            while arrivals[-1] < arrivals[0] + OBSERVED_S:
                assert connection.recv(1 << 20), "the download has ended"
                arrivals.append(time.monotonic())
        return max(later - earlier for earlier, later in itertools.pairwise(arrivals))


def throughput(options: argparse.Namespace) -> None:
    rates: dict[str, list[float]] = {"direct": [], "detour": []}
    for _ in range(options.rounds):
        for path, measured in rates.items():
            measured.append(download_rate(path == "detour", options))
    print(f"MB/s of one download at 360 ms and {options.mbit:g} Mbit/s (goal: a ratio of 0.8)")
    print(
        f"  direct {spread(rates['direct'])}; detour {spread(rates['detour'])}; ratio {ratio(rates['detour'], rates['direct'])}"
    )


def download_rate(is_detour: bool, options: argparse.Namespace) -> float:
    """The direct link is as long as the detour through ap-1."""
    with new_fleet(settings="" if is_detour else "[detours]\nenabled = false") as fleet:
        legs_ms = {name: shape_between(name, "ap-1").round_trip_ms for name in ("us-1", "eu-1")}
        for name, round_trip_ms in legs_ms.items():
            fleet.network.connect(name, "ap-1", Shape(round_trip_ms, mbit_per_s=options.mbit))
        fleet.network.connect("us-1", "eu-1", Shape(sum(legs_ms.values()), mbit_per_s=options.mbit))
        edge = fleet.start()["us-1"]
        if is_detour:
            fleet.network.cut("us-1", "eu-1")
            edge.until_path("eu-1", via="ap-1")
        edge.until_outcome("only-eu", "eu")
        with socket.create_connection((edge.address, 80), TIMEOUT_S) as connection:
            connection.sendall(b"GET /bulk HTTP/1.1\r\nhost: only-eu.test\r\n\r\n")
            receive_for(connection, WARM_UP_S)
            return receive_for(connection, options.seconds) / options.seconds / 1e6


def receive_for(connection: socket.socket, seconds: float) -> int:
    buffer, total, deadline = bytearray(1 << 20), 0, time.monotonic() + seconds
    while time.monotonic() < deadline:
        length = connection.recv_into(buffer)
        assert length, "the download has ended"
        total += length
    return total


def idle(options: argparse.Namespace) -> None:
    programs = {"this build": "graticule"} | ({"baseline": options.baseline} if options.baseline else {})
    costs: dict[str, list[float]] = {label: [] for label in programs}
    for _ in range(options.rounds):
        for label, program in programs.items():
            costs[label].append(idle_cost(program, options.seconds))
    print("milliseconds of CPU time in a second, for three idle nodes with a history (goal: a ratio of 1.02)")
    print("  " + "; ".join(f"{label} {spread(values)}" for label, values in costs.items()), end="")
    print(f"; ratio {ratio(costs['this build'], costs['baseline'])}" if options.baseline else "")


def idle_cost(program: str, seconds: float) -> float:
    with new_fleet(programs=dict.fromkeys(THREE_REGIONS, program)) as fleet:
        fleet.start(has_history=True).until_all_served()
        time.sleep(WARM_UP_S)
        before = sum(map(cpu_time_ns, fleet))
        time.sleep(seconds)
        return (sum(map(cpu_time_ns, fleet)) - before) / 1e6 / seconds


def cpu_time_ns(node: Node) -> int:
    """Reads the CPU clock of the process, whose id is made as in clock_getcpuclockid. It includes threads that have ended."""
    return time.clock_gettime_ns(~node.child.pid << 3 | 2)


@contextlib.contextmanager
def new_fleet(**options: Any) -> Iterator[Fleet]:
    with tempfile.TemporaryDirectory() as directory, Fleet(Path(directory), **options) as fleet:
        yield fleet


def spread(values: Sequence[float]) -> str:
    return f"{statistics.median(values):.2f} ({min(values):.2f} to {max(values):.2f})"


def ratio(values: Sequence[float], others: Sequence[float]) -> str:
    return f"{statistics.median(values) / statistics.median(others):.3f}"


if __name__ == "__main__":
    main()
