"""Measures the goals of detours, jumbo frames and NAT. `tests/suites/network/run --benchmark` provides the network."""

import argparse
import contextlib
import itertools
import socket
import statistics
import tempfile
import time
import timeit
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from harness import TIMEOUT_S
from hosts import Network, Shape
from nodes import THREE_REGIONS, Fleet, Node, router_of, shape_between
from sites import Nat
from streams import Download

REQUEST_INTERVAL_S = 0.05
OBSERVED_S = 6
WARM_UP_S = 8
SITE_ROUND_TRIP_MS = 20
TIMED_REQUESTS = 200


def main() -> None:
    measures = {"resume": resume, "shrink": shrink, "throughput": throughput, "idle": idle, "nat": nat}
    parser = argparse.ArgumentParser(prog="tests/suites/network/run --benchmark", description=__doc__)
    parser.add_argument("--only", choices=measures)
    parser.add_argument("--baseline", metavar="PROGRAM", help="another build of graticule, to compare the idle fleet with")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=15, help="of each download and each idle period")
    parser.add_argument("--mbit", type=float, default=200, help="the rate of the links in `shrink`, `throughput` and `nat`")
    options = parser.parse_args()
    for name, measure in measures.items():
        if options.only in (None, name):
            measure(options)


def resume(options: argparse.Namespace) -> None:
    print("seconds from a cut until service resumes (goal: 1.5)")
    for label, directions in ("both directions", [("us-1", "eu-1"), ("eu-1", "us-1")]), ("responses only", [("eu-1", "us-1")]):
        print_recoveries(label, [time_cut(directions) for _ in range(options.rounds)])


def print_recoveries(label: str, rounds: Iterable[tuple[float, float, float]]) -> None:
    sent, answered, pauses = zip(*rounds, strict=True)
    print(f"  {label}: first response {spread(answered)}; last failure {spread(sent)}; pause of a download {spread(pauses)}")


def time_cut(directions: Iterable[tuple[str, str]]) -> tuple[float, float, float]:
    with new_fleet() as fleet:

        def cut() -> None:
            for source, target in directions:
                fleet.network.drop(source, target)

        return time_fault(fleet.start()["us-1"], cut)


def time_fault(edge: Node, fault: Callable[[], None]) -> tuple[float, float, float]:
    """Returns when the last failed request was sent, when the first later one was served, and a download's longest pause."""

    def ask() -> tuple[float, bool, float]:
        sent = time.monotonic()
        return sent, edge.request("only-eu").status == 200, time.monotonic()

    with ThreadPoolExecutor(200) as pool, Download.open(edge, "only-eu") as download:
        time.sleep(WARM_UP_S)
        fault()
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
        return bulk_rate(edge, options.seconds)


def bulk_rate(edge: Node, seconds: float) -> float:
    edge.until_outcome("only-eu", "eu")
    with socket.create_connection((edge.address, 80), TIMEOUT_S) as connection:
        connection.sendall(b"GET /bulk HTTP/1.1\r\nhost: only-eu.test\r\n\r\n")
        receive_for(connection, WARM_UP_S)
        return receive_for(connection, seconds) / seconds / 1e6


def receive_for(connection: socket.socket, seconds: float) -> int:
    buffer, total, deadline = bytearray(1 << 20), 0, time.monotonic() + seconds
    while time.monotonic() < deadline:
        length = connection.recv_into(buffer)
        assert length, "the download has ended"
        total += length
    return total


def nat(options: argparse.Namespace) -> None:
    print("seconds from a new public address of a site until service resumes (goal: 2)")
    print_recoveries("random ports", [time_new_address() for _ in range(options.rounds)])
    print(f"a site and a public node, at {SITE_ROUND_TRIP_MS} ms and {options.mbit:g} Mbit/s (goal: ratios within 0.05 of 1)")
    rounds = [(*measure_serving(True, options), *measure_serving(False, options)) for _ in range(options.rounds)]
    site_ms, site_rate, public_ms, public_rate = zip(*rounds, strict=True)
    for unit, site, public in ("ms of a request", site_ms, public_ms), ("MB/s of one download", site_rate, public_rate):
        print(f"  {unit}: site {spread(site)}; public {spread(public)}; ratio {ratio(site, public)}")


def time_new_address() -> tuple[float, float, float]:
    with new_fleet(names=["us-1", "eu-1"], nats={"eu": Nat(has_random_ports=True)}) as fleet:
        return time_fault(fleet.start()["us-1"], fleet.sites["eu"].change_address)


def measure_serving(is_site: bool, options: argparse.Namespace) -> tuple[float, float]:
    """Returns the median duration of a request in milliseconds, and the rate of a download."""
    with new_fleet(names=["us-1", "eu-1"], nats={"eu": Nat(has_random_ports=True)} if is_site else {}) as fleet:
        fleet.network.connect("us-1", router_of("eu") if is_site else "eu-1", Shape(SITE_ROUND_TRIP_MS, mbit_per_s=options.mbit))
        edge = fleet.start()["us-1"]
        edge.until_outcome("only-eu", "eu")
        durations = timeit.repeat(lambda: edge.request("only-eu"), number=1, repeat=TIMED_REQUESTS)
        return statistics.median(durations) * 1000, bulk_rate(edge, options.seconds)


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
