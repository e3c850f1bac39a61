"""Runs the backend and the clients of work_load for one group of tests/bench/work, and measures the contenders in turn."""

import http.client
import json
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

import certificates
import machine
from fleet import local
from load import Chain
from machine import Unable, tcp_port, until
from processes import Processes
from work_network import Link, Loopback
from work_site import Request

READY_SECONDS_MAX = 60
WARM_UP_SECONDS = 0.2
TRIAL_DIVISOR = 16


@dataclass
class Bench:
    """What all groups share: the programs, the directory of work_site.py, and the options."""

    binary: Path
    tool: Path
    site: Path
    rounds: int
    seconds: float
    is_trial: bool

    def scaled(self, count: int) -> int:
        """Returns a number of clients or backends, which is smaller in a trial."""
        return max(1, count // TRIAL_DIVISOR) if self.is_trial else count

    @contextmanager
    def lab(self, network: Loopback | None = None) -> Iterator["Lab"]:
        """Starts a backend. Stops all processes and closes the network when the block ends."""
        network = network or Loopback()
        with closing(network), tempfile.TemporaryDirectory(prefix="graticule-work-") as home, Processes(home) as processes:
            yield Lab(self, processes, network)


@dataclass
class Load:
    """A job of work_load, whose file clients.go has the kinds. `rate` is in units a second, and 0 means without a pause."""

    kind: str = "http1"
    requests: list[Request] = field(default_factory=lambda: [Request()])
    connections: int = 32
    streams: int = 1
    rate: int = 0
    has_tls: bool = False


@dataclass
class Sample:
    """One measurement. `body_bytes` is what the clients have received, before decoding."""

    units: int
    body_bytes: int
    link_bytes: int
    seconds: float
    cpu_seconds: float

    def micros(self) -> float:
        """Returns the CPU time of the proxies for each unit, in microseconds."""
        return self.cpu_seconds / self.units * 1e6


class Clients:
    """A running work_load whose clients have connected, and have each got a right response."""

    def __init__(self, process: "subprocess.Popen[str]", chain: Chain) -> None:
        self.process, self.chain = process, chain
        self.read_line()

    def start(self) -> None:
        print(file=self.process.stdin, flush=True)

    def result(self) -> tuple[int, int]:
        """Waits for the end of the work. Returns the number of units and of body bytes."""
        units, body_bytes = map(int, self.read_line().split())
        if units == 0:
            raise Unable(f"{self.chain.name} has completed no work; raise --seconds")
        return units, body_bytes

    def read_line(self) -> str:
        assert self.process.stdout and self.process.stderr
        if line := self.process.stdout.readline():
            return line
        logs = "\n".join(process.tail() for process in self.chain.processes)
        raise Unable(f"requests to {self.chain.name} failed: {self.process.stderr.read()}{logs}")


class Lab:
    """A backend in the serving region, and the proxies in front of it. `links` has the link of each pair of proxies, by name."""

    def __init__(self, bench: Bench, processes: Processes, network: Loopback) -> None:
        self.bench, self.processes, self.network = bench, processes, network
        self.client_core, self.proxy_core = machine.cores()
        self.certificate = certificates.make(processes.directory)
        self.backend = tcp_port()
        self.links: dict[str, Link] = {}
        with network.serving():
            processes.start("backend", [bench.tool, "backend", self.backend, bench.site], {self.client_core})
        until("the backend", lambda: processes.check() or self.counters(), READY_SECONDS_MAX)

    def link(self, name: str) -> Link:
        """Returns a new link for the contender `name`."""
        self.links[name] = self.network.link()
        return self.links[name]

    def counters(self) -> dict[str, float]:
        """Returns the counters of work_load/backend.go."""
        with self.network.serving(), closing(http.client.HTTPConnection("127.0.0.1", self.backend, timeout=30)) as connection:
            connection.request("GET", "/counters")
            counters: dict[str, float] = json.load(connection.getresponse())
            return counters

    def compare(self, chains: list[Chain], load: Load) -> dict[str, list[Sample]]:
        """Warms up the contenders, and then measures them in turn."""
        for chain in chains:
            self.warm_up(chain, load)
        return self.take_turns(chains, load, self.bench.seconds)

    def take_turns(self, chains: list[Chain], load: Load, seconds: float) -> dict[str, list[Sample]]:
        rounds = [[self.measure(chain, load, seconds) for chain in chains] for _ in range(self.bench.rounds)]
        return {chain.name: list(samples) for chain, samples in zip(chains, zip(*rounds))}

    def warm_up(self, chain: Chain, load: Load) -> None:
        """Waits for a contender, and lets it open its connections to the next hop."""
        self.wait(chain, load)
        if not self.bench.is_trial:
            self.measure(chain, load, WARM_UP_SECONDS)

    def wait(self, chain: Chain, load: Load) -> None:
        """Waits until a contender does one unit of the work right."""
        deadline = time.monotonic() + READY_SECONDS_MAX
        while True:
            self.processes.check()
            try:
                with self.clients(chain, replace(load, connections=1), 0):
                    return
            except Unable:
                if time.monotonic() > deadline:
                    raise
            time.sleep(0.3)

    def measure(self, chain: Chain, load: Load, seconds: float) -> Sample:
        link = self.links.get(chain.name, Link())
        with self.clients(chain, replace(load, connections=self.bench.scaled(load.connections)), seconds) as clients:
            link_before, cpu_before, started = link.bytes(), cpu_seconds(chain), time.monotonic()
            clients.start()
            units, body_bytes = clients.result()
            elapsed, cpu = time.monotonic() - started, cpu_seconds(chain) - cpu_before
            return Sample(units, body_bytes, link.bytes() - link_before, elapsed, cpu)

    @contextmanager
    def clients(self, chain: Chain, load: Load, seconds: float) -> Iterator[Clients]:
        """Connects the clients. The chain's `headers` and `answer` are added to those of each request."""
        requests = [{"path": request.path, "headers": request.headers | chain.headers, "answer": request.answer | chain.answer,
                     "file": str(request.file(self.bench.site))} for request in load.requests]
        job = self.processes.directory / f"job-{chain.port}.json"
        job.write_text(json.dumps(asdict(load) | {
            "address": local(chain.port), "host": chain.host, "authority": str(self.certificate) if load.has_tls else "",
            "seconds": seconds, "requests": requests,
        }))
        command = ["taskset", "-c", str(self.client_core), str(self.bench.tool), "clients", str(job)]
        with ExitStack() as stack:
            pipe = subprocess.PIPE
            process = stack.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True))
            stack.callback(process.kill)
            yield Clients(process, chain)

    def fill_cache(self, chain: Chain, load: Load) -> None:
        """Makes every cacheable response popular. The pauses let a node make its compressed copies, which has a low priority."""
        self.wait(chain, load)
        for units in (2, 2) if self.bench.is_trial else (2, 20, 20):
            with self.clients(chain, replace(load, connections=units), 0):
                time.sleep(0.2)

    @contextmanager
    def only_cache_hits(self) -> Iterator[None]:
        """Raises an error if the backend is asked for a cacheable file within this block."""
        before = self.counters()["assets"]
        yield
        if misses := self.counters()["assets"] - before:
            raise Unable(f"{misses} requests have missed a cache")


def cpu_seconds(chain: Chain) -> float:
    return float(sum(process.cpu_seconds() for process in chain.processes))
