"""The client at the near end of the long-distance link: runs the jobs that its arguments name, and writes their figures."""

import asyncio
import contextlib
import json
import math
import statistics
import sys
import time
from functools import partial
from pathlib import Path

import wan_network
from wan_backend import CHUNK, READ_BYTES_MAX
from wan_network import FLOW_PORTS, FRONT_PORT, NEIGHBOUR, ORIGIN

# The client writes this file in its working directory.
RESULTS = "results.json"
ENDLESS_BYTES = 10**11
TRANSFER_SECONDS = 8
REQUEST_SECONDS_MAX = 10
READY_SECONDS_MAX = 30
# The pause after transfers, in which their remains leave the link.
SETTLE_SECONDS = 1.5
FAILURES = (OSError, asyncio.TimeoutError, asyncio.IncompleteReadError)


class Meter:
    """Counts received bytes."""

    def __init__(self):
        self.bytes = 0


async def latencies(count, per_second, size):
    """Sends requests at a constant rate, each on its own connection. Failed ones count as infinitely slow."""
    async def milliseconds(delay):
        await asyncio.sleep(delay)
        begun = time.monotonic()
        try:
            await asyncio.wait_for(fetch(size), REQUEST_SECONDS_MAX)
        except FAILURES:
            return math.inf
        return (time.monotonic() - begun) * 1e3

    times = sorted(await asyncio.gather(*(milliseconds(at / per_second) for at in range(count))))
    return {"p50 ms": statistics.median(times), "p99 ms": times[math.ceil(count * 99 / 100) - 1], "failed": times.count(math.inf)}


async def download(streams):
    meter = Meter()
    async with Transfers() as transfers:
        transfers.download(streams, meter)
        [rate] = await rates([meter], TRANSFER_SECONDS)
        return {"MB/s": rate, "failed": transfers.failed()}


async def upload():
    """Measures what arrives at the backend, because buffers on the way accept much more."""
    before = int(await fetch_patiently("received"))
    async with Transfers() as transfers:
        begun = time.monotonic()
        transfers.start(send_endless_body())
        await asyncio.sleep(TRANSFER_SECONDS)
        received = int(await fetch_patiently("received")) - before
        return {"MB/s": received / (time.monotonic() - begun) / 1e6, "failed": transfers.failed()}


async def beside_downloads():
    async with Transfers() as transfers:
        transfers.download(8)
        await asyncio.sleep(3)
        figures = await latencies(300, 50, 1000)
        figures["failed"] += transfers.failed()
        return figures


async def beside_flow(congestion_control, head_start_seconds=0):
    """Measures how one download and one plain TCP flow divide the link, from 5 s to 20 s after the start of the download."""
    chain, flow = Meter(), Meter()
    async with Transfers() as transfers:
        transfers.start(receive_flow(congestion_control, flow))
        await asyncio.sleep(head_start_seconds)
        transfers.download(1, chain)
        await asyncio.sleep(5)
        chain_rate, flow_rate = await rates([chain, flow], 15)
        return {"chain MB/s": chain_rate, "TCP MB/s": flow_rate, "chain's share %": percent(chain_rate, flow_rate),
                "failed": transfers.failed()}


async def tenants():
    """Measures how a tenant with 16 downloads and a tenant with one divide the link, from 3 s after their start."""
    many, one = Meter(), Meter()
    async with Transfers() as transfers:
        transfers.download(16, many, "a")
        transfers.download(1, one, "b")
        await asyncio.sleep(3)
        many_rate, one_rate = await rates([many, one], TRANSFER_SECONDS)
        return {"MB/s": many_rate + one_rate, "B's share %": percent(one_rate, many_rate), "failed": transfers.failed()}


JOBS = {
    "burst": partial(latencies, 200, 1e6, 1000),
    "small": partial(latencies, 600, 100, 1000),
    "api": partial(latencies, 1200, 200, 20_000),
    "page": partial(latencies, 6, 0.7, 1_000_000),
    "down": partial(download, 1),
    "down8": partial(download, 8),
    "up": upload,
    "beside": beside_downloads,
    "tenants": tenants,
    "share-cubic": partial(beside_flow, "cubic"),
    "share-bbr": partial(beside_flow, "bbr"),
    "share-cubic-late": partial(beside_flow, "cubic", head_start_seconds=5),
    "share-bbr-late": partial(beside_flow, "bbr", head_start_seconds=5),
}


class Transfers:
    """Endless transfers, which are aborted when the `async with` block ends."""

    def __init__(self):
        self.tasks = []

    def start(self, transfer):
        self.tasks.append(asyncio.create_task(transfer))

    def download(self, streams, meter=None, tenant="a"):
        for _ in range(streams):
            self.start(fetch(ENDLESS_BYTES, meter, tenant))

    def failed(self):
        """Returns how many have ended, which they do only by failing."""
        return sum(task.done() for task in self.tasks)

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)
        await asyncio.sleep(SETTLE_SECONDS)


async def rates(meters, seconds):
    """Waits, and returns the MB/s that each meter has counted meanwhile."""
    before = [meter.bytes for meter in meters]
    begun = time.monotonic()
    await asyncio.sleep(seconds)
    elapsed = time.monotonic() - begun
    return [(meter.bytes - start) / elapsed / 1e6 for meter, start in zip(meters, before)]


def percent(part, rest):
    return 100 * part / (part + rest) if part else 0.0


@contextlib.asynccontextmanager
async def connection(host="127.0.0.1", port=FRONT_PORT, source=None):
    """Yields a reader and a writer, by default to the first gateway. Unsent data is discarded at the end."""
    reader, writer = await asyncio.open_connection(host, port, limit=READ_BYTES_MAX, local_addr=source)
    try:
        yield reader, writer
    finally:
        writer.transport.abort()


async def fetch(path, meter=None, tenant="a"):
    """Reads a whole response, and returns the last piece of its body. Raises one of `FAILURES` unless its status is 200."""
    async with connection() as (reader, writer):
        writer.write(f"GET /{path} HTTP/1.1\r\nhost: {tenant}.test\r\n\r\n".encode())
        head = (await reader.readuntil(b"\r\n\r\n")).lower()
        if not head.startswith(b"http/1.1 200"):
            raise OSError(head.splitlines()[0].decode())
        left = int(head.split(b"content-length:")[1].split()[0])
        data = b""
        while left:
            if not (data := await reader.read(READ_BYTES_MAX)):
                raise OSError("incomplete response")
            left -= len(data)
            if meter:
                meter.bytes += len(data)
        return data


async def fetch_patiently(path):
    """Repeats a request until it succeeds. Ends the program if the chain does not respond."""
    deadline = time.monotonic() + READY_SECONDS_MAX
    while True:
        try:
            return await asyncio.wait_for(fetch(path), REQUEST_SECONDS_MAX)
        except FAILURES as failure:
            if time.monotonic() > deadline:
                sys.exit(f"no response through the chain within {READY_SECONDS_MAX} s: {failure!r}")
        await asyncio.sleep(0.1)


async def send_endless_body():
    async with connection() as (_, writer):
        writer.write(f"POST / HTTP/1.1\r\nhost: a.test\r\ncontent-length: {ENDLESS_BYTES}\r\n\r\n".encode())
        while True:
            writer.write(CHUNK)
            await writer.drain()


async def receive_flow(congestion_control, meter):
    async with connection(ORIGIN, FLOW_PORTS[congestion_control], (NEIGHBOUR, 0)) as (reader, _):
        while data := await reader.read(READ_BYTES_MAX):
            meter.bytes += len(data)


async def main(jobs):
    await fetch_patiently(1)
    await asyncio.sleep(1)
    results = {}
    for job in jobs:
        before = wan_network.counters()
        results[job] = await JOBS[job]()
        results[job]["queue drops %"] = wan_network.dropped_percent(before, wan_network.counters())
    Path(RESULTS).write_text(json.dumps(results))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1:]))
