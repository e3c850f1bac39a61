"""The groups of tests/bench/work that measure memory, the use of workers, and health checks."""

import json
import os
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

import idle
from fleet import EDGE, FAR
from load import Chain
from machine import until
from processes import Process, tasks
from work_lab import READY_SECONDS_MAX, Bench, Lab, Load, cpu_seconds
from work_nodes import Nodes, one_node, tenant
from work_peers import Haproxy, Nginx, haproxy, nginx
from work_requests import CPU_TIME
from work_table import OURS, PROXIES, Row, figures

IDLE_CONNECTIONS, IDLE_WORKERS = 2_000, 16
# The time in which a proxy may release the buffers of its last requests.
SETTLING_SECONDS = 1
EDGE_WORKERS, SERVING_WORKERS = 2, 8
BACKENDS, BACKENDS_PER_POOL, CHECK_INTERVAL_SECONDS = 5_000, 5, 2
Measured = TypeVar("Measured")


def in_new_processes(bench: Bench, proxies: list[str], measure: Callable[[Lab, str], Measured]) -> dict[str, list[Measured]]:
    """Measures the proxies in turn, each alone and just started."""
    samples: dict[str, list[Measured]] = {proxy: [] for proxy in proxies}
    for _ in range(bench.rounds):
        for proxy in proxies:
            with bench.lab() as lab:
                samples[proxy].append(measure(lab, proxy))
    return samples


def connections(bench: Bench) -> Iterator[Row]:
    """The memory of an idle HTTP/2 connection, without the kernel's buffers."""
    yield Row("idle HTTP/2 connection with TLS, after one request", "KiB", in_new_processes(bench, PROXIES, connection_kib))


def memory(bench: Bench) -> Iterator[Row]:
    """The memory of idle workers, without mapped files."""
    yield Row(f"proxy with {IDLE_WORKERS} idle workers", "MiB", in_new_processes(bench, PROXIES, workers_mib))


def connection_kib(lab: Lab, proxy: str) -> float:
    chain, count = start_behind_tls(lab, proxy, 1), lab.bench.scaled(IDLE_CONNECTIONS)
    with lab.clients(chain, Load("http2", connections=lab.bench.scaled(idle.WARM_UP_CONNECTIONS), has_tls=True), 0):
        before = idle.memory(chain)
        with lab.clients(chain, Load("http2", connections=count, has_tls=True), 0):
            time.sleep(SETTLING_SECONDS)
            return (idle.memory(chain) - before) / count / 1_024


def workers_mib(lab: Lab, proxy: str) -> float:
    chain = start_behind_tls(lab, proxy, IDLE_WORKERS)
    time.sleep(SETTLING_SECONDS)
    return idle.memory(chain) / 1_024**2


def start_behind_tls(lab: Lab, proxy: str, count: int) -> Chain:
    """Starts a proxy with `count` workers, and waits for its first response."""
    if proxy == OURS:
        chain = one_node(lab, {"near": tenant(lab)}, count).chain("near", has_tls=True)
    elif proxy == "nginx":
        chain = nginx(lab, Nginx(workers=count), has_tls=True)
    else:
        chain = haproxy(lab, Haproxy(threads=count), has_tls=True)
    lab.wait(chain, Load("http2", has_tls=True))
    return chain


def workers(bench: Bench) -> Iterator[Row]:
    """How many workers of a large serving node two small edge nodes use. All nodes may use all cores."""
    with bench.lab() as lab:
        nodes = Nodes(lab, {"far": tenant(lab, region=FAR)})
        serving = nodes.start(FAR, SERVING_WORKERS)
        chains = [nodes.start(EDGE, EDGE_WORKERS).chain("far", serving) for _ in range(2)]
        load = Load(connections=bench.scaled(64))
        for chain in chains:
            lab.warm_up(chain, load)
        for process in {process for chain in chains for process in chain.processes}:
            process.move(os.sched_getaffinity(0))
        # The first round lets the edge nodes open more tunnels.
        _, *rounds = [worker_shares(lab, chains, load, serving.process) for _ in range(1 + bench.rounds)]
    setting = f"serving node with {SERVING_WORKERS} workers behind two edge nodes with {EDGE_WORKERS} each"
    in_use = figures({OURS: rounds}, lambda shares: sum(share >= 0.25 / SERVING_WORKERS for share in shares))
    yield Row(setting, "workers with at least a quarter of an even share", in_use, is_more_better=True)
    yield Row(setting, "% of the work in the busiest worker", figures({OURS: rounds}, lambda shares: 100 * max(shares)))


def worker_shares(lab: Lab, chains: list[Chain], load: Load, serving: Process) -> list[float]:
    """Loads both chains at once. Returns each worker's share of the CPU time of all workers of `serving`."""
    with lab.clients(chains[0], load, lab.bench.seconds) as first, lab.clients(chains[1], load, lab.bench.seconds) as second:
        before = worker_nanoseconds(serving)
        first.start()
        second.start()
        first.result()
        second.result()
        spent = [total - before[worker] for worker, total in worker_nanoseconds(serving).items()]
    return [part / sum(spent) for part in spent]


def worker_nanoseconds(node: Process) -> dict[Path, int]:
    threads = (Path(f"/proc/{node.child.pid}/task/{task}") for task in tasks(node.child.pid))
    return {thread: int((thread / "schedstat").read_text().split()[0])
            for thread in threads if (thread / "comm").read_text().startswith("worker-")}


@dataclass
class Checking:
    micros: float
    interval_seconds: float


def checks(bench: Bench) -> Iterator[Row]:
    """HTTP health checks of 5,000 backends in 1,000 pools. nginx has none."""
    samples = in_new_processes(bench, [OURS, "HAProxy"], checking)
    work = f"health check of {bench.scaled(BACKENDS):,} backends every {CHECK_INTERVAL_SECONDS} s"
    yield Row(work, CPU_TIME, figures(samples, lambda sample: sample.micros))
    yield Row(work, "mean seconds between two checks of a backend", figures(samples, lambda sample: sample.interval_seconds))


def checking(lab: Lab, proxy: str) -> Checking:
    addresses = [f"127.1.{number // 250}.{number % 250 + 1}:{lab.backend}" for number in range(lab.bench.scaled(BACKENDS))]
    pools = [addresses[first:first + BACKENDS_PER_POOL] for first in range(0, len(addresses), BACKENDS_PER_POOL)]
    if proxy == OURS:
        check = f'{{ path = "/healthz", interval = "{CHECK_INTERVAL_SECONDS}s" }}'
        tenants = {f"t{n}": f"pools.{EDGE} = {{ backends = {json.dumps(pool)}, check = {check} }}"
                   for n, pool in enumerate(pools)}
        chain = one_node(lab, tenants).chain("t0")
    else:
        sections = "".join(f"backend b{n}\noption httpchk GET /healthz\n" + "".join(
            f"server s{k} {address} check inter {CHECK_INTERVAL_SECONDS}s\n" for k, address in enumerate(pool)
        ) for n, pool in enumerate(pools))
        chain = haproxy(lab, Haproxy(rules="use_backend b0", sections=sections))
    until(f"{proxy} checks every backend", lambda: lab.processes.check() or lab.counters()["checked"] == len(addresses),
          READY_SECONDS_MAX)
    before, cpu_before = lab.counters(), cpu_seconds(chain)
    time.sleep(CHECK_INTERVAL_SECONDS)
    until(f"{proxy} repeats its checks", lambda: lab.counters()["intervals"] > before["intervals"], READY_SECONDS_MAX)
    cpu = cpu_seconds(chain) - cpu_before
    added = {name: count - before[name] for name, count in lab.counters().items()}
    # A response shows that the checks pass.
    lab.wait(chain, Load())
    return Checking(cpu / added["checks"] * 1e6, added["interval_seconds"] / added["intervals"])
