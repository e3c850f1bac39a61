"""Measures how long requests and sign-ups take while some of many tenants are erased, and how long that takes.

`graticule` must be in PATH, and optimised.
"""

import argparse
import itertools
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from fleet import PLANS, Fleet, Node

DELAY_MAX_S = 1
PAUSE_S = 0.02


def call(fleet: Fleet, method: str, path: str, body: object = None) -> int:
    return fleet.nodes[0].call(method, f"/v1/tenants/{path}", body, fleet.tokens["tenants"]).status


def sign_up(fleet: Fleet, tenant: str) -> None:
    assert call(fleet, "PUT", tenant, {"plan": "free", "residency": {"allow": ["any"]}}) == 201


def visit(node: Node, number: int) -> None:
    """Requests a page of one of the existing tenants whose plan needs no key."""
    assert node.status_for(f"old-{number * len(PLANS)}") == 200


def erase(fleet: Fleet, tenants: list[str]) -> list[float]:
    seconds = []
    for tenant in tenants:
        started = time.monotonic()
        while (status := call(fleet, "DELETE", f"{tenant}/texts?require_all")) != 200:
            assert status == 504, status
        seconds.append(time.monotonic() - started)
    return seconds


def repeat(action: Callable[[], None], until: Future[object]) -> list[float]:
    seconds = []
    while not seconds or not until.done():
        started = time.monotonic()
        action()
        seconds.append(time.monotonic() - started)
        time.sleep(PAUSE_S)
    return seconds


def measure(fleet: Fleet, visited: int, erasures: int) -> float:
    """Prints a table, and returns by how much the slowest call during the erasures exceeds the slowest before."""
    numbers = itertools.count()
    actions = [
        lambda: visit(fleet.nodes[0], next(numbers) % visited),
        lambda: sign_up(fleet, f"new-{next(numbers)}"),
    ]
    leavers = [f"leaver-{number}" for number in range(erasures)]
    for tenant in leavers:
        sign_up(fleet, tenant)
        assert fleet.nodes[0].status_for(tenant) == 200
        assert call(fleet, "DELETE", tenant) == 200
    print("| during | median request | slowest | median sign-up | slowest |\n|---|--:|--:|--:|--:|")
    slowest = []
    with ThreadPoolExecutor() as pool:
        for name, work in ("no erasure", lambda: time.sleep(20)), ("erasures", lambda: erase(fleet, leavers)):
            working = pool.submit(work)
            results = [done.result() for done in [pool.submit(repeat, action, working) for action in actions]]
            cells = " | ".join(f"{statistics.median(seconds):.3f} s | {max(seconds):.3f} s" for seconds in results)
            print(f"| {name} | {cells} |", flush=True)
            slowest.append([max(seconds) for seconds in results])
    size_mib = (fleet.nodes[0].home / "data/history.redb").stat().st_size >> 20
    print(f"An erasure takes {statistics.median(working.result()):.1f} s; history.redb has {size_mib} MiB.")
    return max(during - before for before, during in zip(*slowest))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("port", type=int, help="the first of 40 free ports")
    parser.add_argument("--tenants", type=int, default=99_000)
    parser.add_argument("--active", type=int, default=10_000, help="the number of tenants with counts and usage")
    parser.add_argument("--nodes", type=int, default=1, choices=(1, 2, 3))
    parser.add_argument("--erasures", type=int, default=5)
    options = parser.parse_args()
    visited = min(options.active, options.tenants // len(PLANS))
    with tempfile.TemporaryDirectory() as directory:
        fleet = Fleet(Path(directory), options.port, options.tenants, regions=options.nodes, settings="usage = {}")
        try:
            fleet.start()
            with ThreadPoolExecutor(16) as pool:
                list(pool.map(lambda number: visit(fleet.nodes[0], number), range(visited)))
            delay = measure(fleet, visited, options.erasures)
        finally:
            fleet.close()
    if delay > DELAY_MAX_S:
        sys.exit(f"an erasure has delayed a call by {delay:.2f} s")


if __name__ == "__main__":
    main()
