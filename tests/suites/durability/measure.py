"""Measures the periodic writes to the archive for few and for many busy tenants, and the usage that is lost with a disk."""

import hashlib
import json
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cloud import Cloud
from harness import Node, backend, eventually
from harness.s3 import S3
from traffic import Traffic, send

KEY = "measured" * 6
SAVE_INTERVAL_S = 30
INTERVALS = 2


def measure(cloud: Cloud, tenants: int) -> None:
    node = cloud.new_machine("eu-central", has_documents=True)
    cloud.start_history()
    document = {"plan": "pro", "consumers": {"app": {"keys": [hashlib.sha256(KEY.encode()).hexdigest()]}}}
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(lambda number: cloud.api("PUT", f"t{number}", document), range(tenants)))
    times = []

    def visit(node: Node, number: int) -> None:
        assert send(node, f"t{number % tenants}", KEY)[0] == 200
        times.append(time.monotonic())

    with Traffic([node], visit, 0.005) as traffic:
        eventually("every tenant has had a request", lambda: traffic.count >= tenants)
        # The first saves also write each tenant's data keys.
        time.sleep(2 * SAVE_INTERVAL_S)
        before = writes(node)
        time.sleep(INTERVALS * SAVE_INTERVAL_S)
        per_interval = (writes(node) - before) / INTERVALS
        saved = cloud.s3.keys(node.region, "usage/")
        eventually("usage is saved again", lambda: cloud.s3.keys(node.region, "usage/") != saved)
        # This is the worst moment for a crash.
        time.sleep(SAVE_INTERVAL_S - 2)
    cloud.discard(node)
    cloud.restore()
    lost_s = times[-1] - times[eventually("usage is exported", lambda: exported(cloud), pause_s=5) - 1]
    print(f"{tenants} tenants: {per_interval:.1f} writes in {SAVE_INTERVAL_S} s; the lost disk cost {lost_s:.1f} s of usage")


def writes(node: Node) -> float:
    return node.metric("graticule_archive_requests_total", '"put"')


def exported(cloud: Cloud) -> int:
    file = cloud.directory / "usage.jsonl"
    cloud.command("usage", "export", file)
    return sum({record["id"]: record["requests"] for record in map(json.loads, file.read_text().splitlines())}.values())


def main() -> None:
    for tenants in 10, 2000:
        with tempfile.TemporaryDirectory() as name, backend(), S3(Path(name)) as s3, Cloud(Path(name), s3, ["eu-central"]) as cloud:
            measure(cloud, tenants)


if __name__ == "__main__":
    main()
