"""Load with a fixed rate, and the time and status of each of its requests."""

import itertools
from typing import NamedTuple

import machine

NUMBERS = itertools.count()


class Request(NamedTuple):
    """Times are seconds of the wall clock."""

    sent: float
    ended: float
    status: int


class PacedLoad:
    """h2load with keep-alive connections of HTTP/1.1. Without a rate, it sends as fast as it can."""

    def __init__(self, processes, port, paths, per_second, seconds, connections=None):
        name = f"load-{next(NUMBERS)}"
        self.processes, self.log = processes, processes.directory / f"{name}.tsv"
        connections = connections or (4 if per_second else 20)
        pace = [f"--rps={per_second / connections}"] if per_second else []
        urls = [f"http://127.0.0.1:{port}{path}" for path in ([paths] if isinstance(paths, str) else paths)]
        command = [machine.find("h2load"), "--h1", f"-c{connections}", f"-D{seconds}", f"--log-file={self.log}"]
        self.process = processes.start(name, command + pace + urls, {machine.cores()[0]})

    def wait(self):
        """Waits until the time is over."""
        if self.process.child.wait() != 0:
            raise machine.Unable(f"h2load failed:\n{self.process.tail()}")
        if self.process in self.processes.running:
            self.processes.running.remove(self.process)

    def finish(self):
        """Returns all requests when the time is over."""
        self.wait()
        rows = (map(int, line.split()) for line in self.log.read_text().splitlines())
        return [Request(sent / 1e6, (sent + took) / 1e6, status) for sent, status, took in rows]
