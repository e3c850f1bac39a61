"""An application on PostgreSQL moves to a region 90 ms away and back, while clients at three edges use it."""

import asyncio
import itertools
import sys
import time
from collections import Counter

import shop
from case import NetworkCase
from databases import Database
from harness import Process, eventually
from nodes import BACKENDS
from shoppers import FIRST, Shoppers

DOCUMENT = f"""version = 1
id = "shop"
match = [{{ host = "shop.test" }}]
residency.allow = ["country:DE", "country:US"]
primary.region = "eu"
pools.eu.backends = ["{BACKENDS["eu"]}:{shop.PORT}"]
pools.us.backends = ["{BACKENDS["us"]}:{shop.PORT}"]
"""
# The primary region in each epoch.
PRIMARIES = "eu", "us", "eu"
SERVICE_RESTART = 1012


class Switchover(NetworkCase):
    def setUp(self) -> None:
        self.fleet = self.new_fleet()
        self.databases = {
            region: self.enterContext(Database(self.directory, self.fleet[f"{region}-1"].host)) for region in ("eu", "us")
        }
        self.databases["eu"].start_with_replica(self.databases["us"])
        self.databases["eu"].query(f"{shop.SCHEMA}; INSERT INTO orders VALUES ('{FIRST}', 'eu', 0)")
        for region, database in self.databases.items():
            command = sys.executable, "-B", shop.__file__, region, BACKENDS[region], database.url
            process = self.enterContext(Process(self.directory / f"shop-{region}.log", *command))
            process.until_listening(BACKENDS[region], shop.PORT)
        self.fleet.write("tenants/shop.toml", DOCUMENT)
        self.fleet.start(has_history=True).until_all_served()
        for region in self.databases:
            self.until_read_nearby(region, FIRST, 200)
        self.edges = {node.region: Shoppers(node.http_address) for node in self.fleet}

    def test_no_request_fails_and_no_row_is_lost(self) -> None:
        asyncio.run(self.shop_during_moves())
        rows = self.databases[PRIMARIES[-1]].query("SELECT name, epoch, region FROM orders ORDER BY written").splitlines()
        names, epochs, regions = zip(*(row.split("|") for row in rows), strict=True)
        self.assertEqual([name for name, count in Counter(names).items() if count > 1], [])
        writers = [writer for writer, _ in itertools.groupby(zip(map(int, epochs), regions, strict=True))]
        self.assertEqual(writers, list(enumerate(PRIMARIES)))
        for shoppers in self.edges.values():
            self.assertEqual({*shoppers.posted, *shoppers.messaged} - set(names), set())
            self.assertEqual(shoppers.close_codes, [SERVICE_RESTART] * (len(PRIMARIES) - 1))
        print(f"{len(rows)} rows, each once")

    async def shop_during_moves(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for shoppers in self.edges.values():
                shoppers.start(tasks)
            for origin, destination in itertools.pairwise(PRIMARIES):
                await asyncio.to_thread(self.let_replica_lag, destination)
                await asyncio.to_thread(self.move, origin, destination)
            await asyncio.to_thread(self.let_replica_lag, PRIMARIES[-2])
            for shoppers in self.edges.values():
                shoppers.is_over = True

    def let_replica_lag(self, region: str) -> None:
        """A replica is otherwise as fast as a response, and clients would read their writes even without the cookie."""
        replica = self.databases[region]
        replica.query("SELECT pg_wal_replay_pause()")
        self.until_all_clients_advance()
        latest = list(self.edges[region].posted)[-1]
        self.until_read_nearby(region, latest, 404)
        replica.query("SELECT pg_wal_replay_resume()")
        self.until_read_nearby(region, latest, 200)

    def move(self, origin: str, destination: str) -> None:
        old, new, node = self.databases[origin], self.databases[destination], self.fleet[f"{origin}-1"]
        old.until_streaming()
        old.query("CHECKPOINT")
        node.admin("tenant", "move", "shop", destination, "--dry-run")
        began = time.monotonic()
        node.admin("tenant", "hold", "shop", "--max", "2m")
        held = time.monotonic()
        old.demote(new)
        demoted = time.monotonic()
        new.promote()
        promoted = time.monotonic()
        node.admin("tenant", "move", "shop", destination)
        moved = time.monotonic()
        self.until_all_clients_advance()
        print(
            f"\n{origin} to {destination}: hold {held - began:.2f} s, demotion {demoted - held:.2f} s, "
            f"promotion {promoted - demoted:.2f} s, move {moved - promoted:.2f} s"
        )
        for edge, shoppers in self.edges.items():
            pause_s = shoppers.longest_pause_s(began)
            print(
                f"  writes at {edge} pause for {pause_s:.2f} s: {pause_s - (promoted - demoted):.2f} s beyond the promotion, "
                f"{pause_s - (promoted - held):.2f} s beyond demotion and promotion"
            )

    def until_all_clients_advance(self) -> None:
        def counts() -> list[int]:
            return [count for shoppers in self.edges.values() for count in shoppers.progress()]

        before = counts()
        eventually("all clients advance", lambda: all(new >= old + 5 for old, new in zip(before, counts(), strict=True)))

    def until_read_nearby(self, region: str, name: str, status: int) -> None:
        """Reads without a cookie."""

        def is_read() -> bool:
            response = self.fleet[f"{region}-1"].request("shop", f"/orders/{name}")
            self.assertEqual((response.status, response.body.decode()), (status, region))
            return True

        eventually(f"{region} reads from its own database", is_read)
