"""Watches which documents each node has, and what it writes to its disk."""

import asyncio
import contextlib
import itertools
import json

from harness.pebble import certificate_file
from harness.residue import memory
from journal import KeySighting, UploadSighting, now
from markers import hidden_in, markers_in, names_in, secrets_in
from places import CALLS, NAMES, SERVICE_PORTS, acme_host


async def watch_documents(node, journal):
    while True:
        status, tenants = await node.call_async("GET", "/v1/tenants")
        # A node without any tenant may not have read its history yet.
        if status == 200 and tenants:
            versions = {tenant["id"]: tenant["version"] for tenant in tenants}
            for tenant, timeline in journal.timelines.items():
                timeline.observe(node.region, now(), versions.get(tenant))
        await asyncio.sleep(0.2)


async def read_demand(node) -> None:
    """Does what autoscalers do, so that the node keeps series and samples its requests."""
    for tenant in itertools.cycle(SERVICE_PORTS):
        status, body = await node.call_async("GET", f"/v1/demand?tenant={tenant}&failover=true")
        assert status != 200 or min(body["expected"], body["failover"]) >= body["demand"], body
        await asyncio.sleep(1)


def search_memory(node, journal) -> None:
    for data in memory(node):
        journal.note_hidden(node.region, "memory", hidden_in(data))


def search_file(journal, place: str, data: bytes) -> tuple:
    """Returns the place, the marked texts, the hidden values, and the lives whose uploaded key is in `data`."""
    issued = [key for life in journal.lives for key, text in life.issued_keys.copy().items() if text.encode() in data]
    uploaders = [life for life in journal.lives if any(trace in data for trace in life.key_traces)]
    return place, [*markers_in(data), *secrets_in(data), *names_in(data), *issued], hidden_in(data), uploaders


def note_findings(journal, region: str, found: list, began: float) -> None:
    for place, texts, hidden, uploaders in found:
        journal.note_sightings(region, place, texts)
        journal.note_hidden(region, place, hidden)
        journal.upload_sightings += [UploadSighting(region, life, place, began) for life in uploaders]


class Disk:
    """Searches all files of a node, including its logs and databases."""

    def __init__(self, node, journal):
        self.node = node
        self.journal = journal
        self.offsets = {}

    async def watch(self):
        while True:
            await self.search()
            await asyncio.sleep(3)

    async def search(self):
        began = now()
        for tenant in await asyncio.to_thread(self.tenants_with_keys):
            self.journal.key_sightings.append(KeySighting(self.node.region, tenant, began))
        for life in await asyncio.to_thread(self.lives_with_series):
            self.journal.demand_series[self.node.region, life] = began
        found = await asyncio.to_thread(self.read)
        note_findings(self.journal, self.node.region, found, began)
        for place, *_ in found:
            if place.startswith((CALLS, NAMES)):
                for life in self.journal.lives:
                    if life.name and life.name in place:
                        self.journal.portal_files[self.node.region, life, place] = began

    def lives_with_series(self) -> list:
        pools = []
        with contextlib.suppress(FileNotFoundError):
            pools = json.loads((self.node.home / "data/demand").read_text() or "{}").get("pools", [])
        owners = {(pool["tenant"], pool["life"] or "first") for pool in pools}
        return [life for life in self.journal.lives if (life.tenant, life.name) in owners]

    def tenants_with_keys(self):
        tenants = []
        for tenant in SERVICE_PORTS:
            with contextlib.suppress(FileNotFoundError):
                if "PRIVATE KEY" in certificate_file(self.node, acme_host(tenant)).read_text():
                    tenants.append(tenant)
        return tenants

    def read(self):
        found, home = [], self.node.home
        for path in home.rglob("*"):
            with contextlib.suppress(IsADirectoryError, FileNotFoundError), path.open("rb") as file:
                file.seek(self.offsets.get(path, 0))
                data = file.read()
                # Logs only grow, so their complete lines are read once.
                if path in (self.node.log, self.node.access_log):
                    self.offsets[path] = self.offsets.get(path, 0) + data.rfind(b"\n") + 1
                found.append(search_file(self.journal, str(path.relative_to(home)), data))
        return found

    async def search_stopped(self) -> None:
        """Reads the files of a node that has stopped for good."""
        await self.search()
        self.journal.logged_hits += self.logged_hits()
        assert "panicked" not in self.node.log.read_text(errors="replace"), f"{self.node.name} has panicked"

    def logged_hits(self):
        hits = []
        for line in self.node.access_log.read_bytes().splitlines():
            # A crash can cut a line off.
            with contextlib.suppress(json.JSONDecodeError):
                if json.loads(line).get("cache") in ("hit", "stale", "collapsed"):
                    hits += markers_in(line)
        return hits
