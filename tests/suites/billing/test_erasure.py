"""Searches the data directories and metrics of three nodes for customers that were erased."""

import contextlib
import json
import shutil
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness import Case, Fleet, Node, backend, eventually, run, self_signed
from harness.customers import (
    Customer,
    call,
    data_files,
    erase,
    prepare_history,
    reasons,
    until_erased,
    upload,
)
from harness.pebble import NameServer, Pebble, acme_settings, certificate_file
from harness.residue import encodings


class Erasure(Case):
    fleet: Fleet
    nodes: list[Node]
    names: NameServer
    pebble: Pebble

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.enterClassContext(backend())
        cls.names = cls.enterClassContext(NameServer(cls.directory))
        cls.pebble = cls.enterClassContext(Pebble(cls.directory))
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, acme_settings(cls.pebble.authority())))
        cls.nodes = cls.fleet.nodes
        small_disk = cls.nodes[2].home / "data"
        small_disk.mkdir()
        run("mount", "-t", "tmpfs", "-o", "size=48m", "tmpfs", small_disk)
        cls.addClassCleanup(run, "umount", "--lazy", small_disk)
        prepare_history(cls.fleet)
        # Only the serving node records usage. On loopback, a node that was once busy may go on preferring another region.
        with (cls.fleet.documents / "plans/pro.toml").open("a") as plan:
            for region in (node.region for node in cls.nodes):
                plan.write(f'[named_pools.{region}.{region}]\nbackends = ["127.0.0.1:3000"]\n')
                plan.write(f'[[content]]\npath_prefix = "/{region}"\npool = "{region}"\n')
        cls.fleet.start_history()

    def test_nothing_remains_also_on_a_node_that_was_down_and_others_lose_nothing(self) -> None:
        first, second, away = self.nodes
        neighbour, customer = self.active("acme2"), self.active("acme")
        self.add_certificates(customer)
        for node in self.nodes:
            expected = {f"marker in {file}.redb" for file in ("history", "usage", "quotas")}
            expected |= {"digest in history.redb", "count in history.redb", "key in acme.json", f"key in {customer.hosts[0]}.pem"}
            eventually(f"{node.name} has all kinds of traces", lambda node=node, all=expected: all <= customer.traces(node))
            self.assertIn(customer.marker, node.get("/metrics"))
        self.leave_leftovers(second)
        entries = first.metric("graticule_cache_entries")
        away.kill()

        self.assertEqual(list(erase(first, "acme")), [away.name])
        for node in first, second:
            self.assertEqual(customer.traces(node), set())
            self.assertNotRegex(node.get("/metrics"), f'{customer.marker}|"acme"')
        self.assertEqual(first.metric("graticule_cache_entries"), entries - 1)
        self.assertRaisesRegex(AssertionError, f"(?s)status 1.*{away.name}", second.admin, "tenant", "erasure", "acme")
        self.assertEqual(call(second, "DELETE", "acme/texts?require_all")[0], 504)

        # The log of the others no longer has the erasure, so the node gets it in records, together with a successor.
        successor = Customer("acme")
        successor.sign_up(first)
        self.assertEqual(successor.visit(first), 200)
        away.start()
        until_erased(first, "acme")
        self.assertEqual(customer.traces(away), set())
        self.assertIn("used again", away.admin("tenant", "erasure", "acme"))
        self.assertEqual(reasons(call(away, "GET", "acme/erasure")[1]), {})

        away.until("it serves the successor", lambda: successor.visit(away) == 200)
        Customer("passing").sign_up(first)
        erase(first, "passing")
        for kept, used in (neighbour, 3), (successor, 2):
            eventually("the count is whole", lambda kept=kept, used=used: kept.used(first) == used)
        expected_usage = {("acme", None): 3, ("acme", successor.marker): 2, ("acme2", neighbour.marker): 3}
        self.assertEqual(self.export("acme", 8), expected_usage)
        # Only the successor's records name a life.
        for node in self.nodes:
            node.until("exported records are erased", lambda node=node: not mentions(node, b'"tenant":"acme","consumer"'))

    def test_recent_requests_forget_only_the_erased_tenant(self) -> None:
        first, second, _ = self.nodes
        customers = [self.active("seen-leaver"), self.active("seen-stayer")]

        def shown() -> list[bool]:
            text = run("graticule-tui", "--admin", first.admin_address, "--snapshot", "requests", "--size", "200x510")
            return [customer.id in text for customer in customers]

        # Nodes record requests only while somebody watches.
        eventually("both are shown", lambda: all(customer.visit(second) for customer in customers) and all(shown()))
        erase(first, "seen-leaver")
        eventually("only the other is shown", lambda: shown() == [False, True])

    def test_kills_during_erasures_lose_nothing_of_others(self) -> None:
        first, second, _ = self.nodes
        stayer = self.active("kill-stayer")
        leavers = [self.active(f"kill-{number}") for number in range(4)]
        self.until_saved(leavers[-1])
        for number, leaver in enumerate(leavers):
            victim = self.nodes[number % 3]
            caller = second if victim is first else first
            with ThreadPoolExecutor() as pool:
                erasing = pool.submit(erase, caller, leaver.id)
                kill_while_copying(victim, ["quotas", "usage", "history", "history"][number])
                victim.start()
                erasing.result()
            until_erased(caller, leaver.id)
            victim.until_ready()
            self.assertEqual([leaver.traces(node) for node in self.nodes], [set()] * 3)
        for node in self.nodes:
            self.assertEqual([path.name for path, _ in data_files(node) if path.suffix in (".new", ".damaged")], [])
            node.until("it serves the other tenant", lambda node=node: stayer.visit(node) == 200)
        eventually("the count is whole", lambda: stayer.used(first) == 6)
        expected = {(leaver.id, None): 3 for leaver in leavers} | {(stayer.id, stayer.marker): 6}
        self.assertEqual(self.export("kill-", 18), expected)

    def test_many_erasures_at_once_beside_sign_ups(self) -> None:
        leavers = [self.active(f"many-{number}") for number in range(12)]
        newcomers = [Customer(f"new-{number}") for number in range(12)]
        with ThreadPoolExecutor(24) as pool:
            erasing = [pool.submit(erase, self.nodes[number % 3], leaver.id) for number, leaver in enumerate(leavers)]
            for newcomer in newcomers:
                newcomer.sign_up(self.nodes[1])
            self.assertEqual([done.result() for done in erasing], [{}] * 12)
        for node in self.nodes:
            self.assertEqual([leaver.traces(node) for leaver in leavers], [set()] * 12)
            self.assertTrue(all("marker in history.redb" in newcomer.traces(node) for newcomer in newcomers))

    def test_full_disk_fails_the_command_until_there_is_room(self) -> None:
        first, _, full = self.nodes
        customer = self.active("crowded")
        self.until_saved(customer)
        ballast = full.home / "data/ballast"
        self.addCleanup(ballast.unlink, missing_ok=True)
        with contextlib.suppress(OSError), ballast.open("wb", buffering=0) as file:
            while file.write(bytes(1 << 16)):
                pass
        with self.assertRaisesRegex(AssertionError, f"(?s)status 1.*{full.name} has not confirmed"):
            first.admin("tenant", "remove", "crowded", "--erase")
        eventually("it says why", lambda: "cannot erase" in reasons(call(first, "GET", "crowded/erasure")[1])[full.name])
        ballast.unlink()
        until_erased(first, "crowded")
        self.assertEqual(customer.traces(full), set())

    def test_former_voter_that_has_left_in_order_is_named_and_erases_its_old_log(self) -> None:
        first, former, _ = self.nodes
        customer = self.active("voted")
        first.admin("voter", "remove", former.name)
        self.addCleanup(first.add_voter, former)
        former.stop()
        self.assertIn("marker in history.redb", customer.traces(former))
        first.admin("tenant", "remove", "voted")
        first.admin("history", "erase", "voted", "--key", self.directory / "root.key")
        self.assertIn("has left", reasons(call(first, "GET", "voted/erasure")[1])[former.name])
        former.start()
        until_erased(first, "voted")
        self.assertEqual([customer.traces(node) for node in self.nodes], [set()] * 3)
        self.assertEqual(call(first, "GET", "unknown/erasure")[1]["type"], "urn:graticule:admin:not-erased")

    def active(self, tenant: str) -> Customer:
        """Signs up a customer of which each node has served one request."""
        customer = Customer(tenant)
        customer.sign_up(self.nodes[0])
        for node in self.nodes:
            node.until("it serves the customer", lambda node=node: customer.visit(node, f"/{node.region}") == 200)
        return customer

    def until_saved(self, customer: Customer) -> None:
        expected = {"marker in usage.redb", "marker in quotas.redb"}
        eventually("the counts are saved", lambda: all(expected <= customer.traces(node) for node in self.nodes))

    def add_certificates(self, customer: Customer) -> None:
        automatic, uploaded = customer.hosts
        certificate, key = self_signed(self.directory, uploaded)
        self.assertEqual(upload(self.nodes[0], customer.id, certificate, key)[0], 201)
        self.names.add(automatic, self.nodes[0].address)
        self.nodes[0].admin("domains", "renew", automatic)
        self.pebble.until_served(self.nodes, automatic)
        customer.private_keys = encodings(key) + eventually(
            "the key is saved", lambda: encodings(certificate_file(self.nodes[0], automatic))
        )

    def leave_leftovers(self, node: Node) -> None:
        """Adds what a damaged history, a crash, and the disk of another node leave behind."""
        node.stop()
        data = node.home / "data"
        (data / "other-node-1").mkdir()
        for original, copy in ("history.redb", "history.redb.damaged"), ("usage.redb", "other-node-1/usage.redb"):
            shutil.copy(data / original, data / copy)
        shutil.copy(data / "quotas.redb", data / ".tmpAbCdEf")
        node.start()
        node.until_ready()
        node.until("it is back", lambda: self.nodes[0].usable_peers() == 2)

    def export(self, prefix: str, requests: int) -> dict[tuple[str, str | None], int]:
        """Exports all records until those of some tenants have this many requests. Returns these by tenant and consumer."""
        found: Counter[tuple[str, str | None]] = Counter()

        def export_page(node: Node) -> None:
            page: Any = json.loads(node.get("/v1/usage/records"))
            for record in page["records"]:
                if record["tenant"].startswith(prefix):
                    found[record["tenant"], record.get("consumer")] += record["requests"]
            if page["records"]:
                self.assertEqual(node.call("POST", f"/v1/usage/acknowledge?cursor={page['cursor']}").status, 200)

        def has_all() -> bool:
            for node in self.nodes:
                export_page(node)
            assert found.total() >= requests, found
            return True

        eventually("all usage is exported", has_all)
        return dict(+found)


def mentions(node: Node, text: bytes) -> bool:
    return any(text in data for path, data in data_files(node) if path.parent.name == "data")


def kill_while_copying(node: Node, database: str) -> None:
    """Kills the node while it writes the next file of a database, or just after that has replaced the old one."""
    file = node.home / f"data/{database}.redb"
    copy, inode, deadline = file.with_suffix(".redb.new"), file.stat().st_ino, time.monotonic() + 60
    while not copy.exists() and file.stat().st_ino == inode:
        assert time.monotonic() < deadline, f"{node.name} does not replace {file.name}"
        time.sleep(0.0005)
    node.kill()
