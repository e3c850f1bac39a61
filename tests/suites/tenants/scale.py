"""Measures one node with many tenants on three plans: the time until it is ready, its memory, and a sign-up.

The programs must be optimised.
"""

import argparse
import hashlib
import os
import secrets
import shutil
import statistics
import tempfile
import time
from pathlib import Path

from fleet import Fleet, eventually

SETTLE_SECONDS = 3
IDLE_SECONDS = 5
SIGN_UPS = 20


def restart(node):
    """Returns the seconds from the start of the process until it is ready."""
    node.kill()
    started = time.monotonic()
    node.start()
    eventually("the node is ready", lambda: node.call("GET", "/v1/ready").status == 200, pause_s=0.02)
    return time.monotonic() - started


def memory_mib(node):
    lines = Path(f"/proc/{node.child.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmRSS")) / 1024


def cpu_seconds(node):
    fields = Path(f"/proc/{node.child.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def add_file(fleet, node, tenant):
    (fleet.directory / f"documents/tenants/{tenant}.toml").write_text(
        f'version = 1\nid = "{tenant}"\nplan = "free"\nresidency.allow = ["any"]\n'
    )
    eventually(f"{tenant} is served", lambda: node.status_for(tenant) == 200)


def call_api(fleet, node, tenant):
    document = {"plan": "free", "residency": {"allow": ["any"]}}
    response = node.call("PUT", f"/v1/tenants/{tenant}", document, fleet.tokens["tenants"])
    assert response.status == 201, response.body
    assert node.status_for(tenant) == 200


def measure(source, fleet, node, sign_up, count):
    ready = restart(node)
    time.sleep(SETTLE_SECONDS)
    memory, before = memory_mib(node), cpu_seconds(node)
    time.sleep(IDLE_SECONDS)
    idle = (cpu_seconds(node) - before) / IDLE_SECONDS
    seconds = []
    for number in range(count):
        started = time.monotonic()
        sign_up(fleet, node, f"{source}-{number}")
        seconds.append(time.monotonic() - started)
    print(
        f"| {source} | {ready:.1f} s | {memory:.0f} MiB | {idle:.1%} | {statistics.median(seconds):.2f} s | {memory_mib(node):.0f} MiB |",
        flush=True,
    )


def measure_restores(fleet, node):
    """Loses the disk twice, and restores from the archive and from a file."""
    file = fleet.directory / "fleet.snapshot"
    started = time.monotonic()
    node.admin("snapshot", "save", file)
    print(f"\nsaved {file.stat().st_size / 2**20:.0f} MiB in {time.monotonic() - started:.1f} s")
    eventually("the archive has all", lambda: "unconfirmed_archive" not in node.get_json("/v1/history/unconfirmed"))
    shutil.rmtree(fleet.documents / "tenants")
    (fleet.documents / "tenants").mkdir()
    for source, arguments in ("the archive", ()), ("the file", (file, "--without-archive")):
        node.kill()
        shutil.rmtree(node.home / "data")
        restart(node)
        started = time.monotonic()
        node.admin("snapshot", "restore", *arguments, "--key", fleet.root_key)
        assert node.status_for("old-0") == node.status_for(f"history-{SIGN_UPS - 1}") == 200
        print(f"restored from {source} in {time.monotonic() - started:.1f} s, with {memory_mib(node):.0f} MiB then", flush=True)


def create_archive(directory):
    """Returns its lines of node.toml."""
    (directory / "archive").mkdir()
    (directory / "archive.secret").write_text(secrets.token_hex(32))
    return 'archive = { url = "../archive", secret_file = "../archive.secret" }'


def add_keys(fleet):
    for path in (fleet.directory / "documents/tenants").iterdir():
        with path.open("a") as file:
            file.write(f'consumers.app.keys = ["{hashlib.sha256(path.name.encode()).hexdigest()}"]\n')


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("port", type=int, help="the first of 40 free ports")
    parser.add_argument("--tenants", type=int, default=99_900)
    parser.add_argument("--keys", action="store_true", help="give each tenant a consumer with an API key")
    parser.add_argument("--restore", action="store_true", help="add an archive, and measure snapshots and restores")
    parser.add_argument("--binary", type=Path, help="the program `graticule`; by default the one in PATH")
    options = parser.parse_args()
    if options.binary:
        if options.binary.name != "graticule" or not options.binary.is_file():
            parser.error(f"{options.binary} is not a file with the name `graticule`")
        os.environ["PATH"] = f"{options.binary.parent.absolute()}{os.pathsep}{os.environ['PATH']}"
    with tempfile.TemporaryDirectory() as directory:
        settings = create_archive(Path(directory)) if options.restore else ""
        fleet = Fleet(Path(directory), options.port, options.tenants, regions=1, settings=settings)
        [node] = fleet.nodes
        try:
            if options.keys:
                add_keys(fleet)
            print("| documents | ready | memory | idle CPU | one more tenant | memory then |\n|---|--:|--:|--:|--:|--:|")
            measure("directory", fleet, node, add_file, 3)
            fleet.found()
            measure("history", fleet, node, call_api, SIGN_UPS)
            if options.restore:
                measure_restores(fleet, node)
        finally:
            fleet.close()


if __name__ == "__main__":
    main()
