"""Certificates, accounts and uploads when nodes are replaced or all disks are lost, with and without an archive."""

import json
import shutil
import ssl
import time
from pathlib import Path

from harness import REGIONS, RESTRICTED, Case, Fleet, Node, eventually, self_signed
from harness.clients import serial
from harness.customers import Customer, call, erase, prepare_history, until_erased, upload
from harness.pebble import NameServer, Pebble, acme_settings, domain
from harness.replacement import add_archives, archive_of, archived, replace, replace_all, replace_in_turn, restore
from harness.residue import encodings, search


class LostDisks(Case):
    def setUp(self) -> None:
        self.home = self.directory / self._testMethodName
        self.home.mkdir()
        self.names = self.enterContext(NameServer(self.home))
        self.pebble = self.enterContext(Pebble(self.home))

    def test_nothing_is_ordered_again_and_nothing_deleted_returns(self) -> None:
        fleet = self.fleet_of("eu-central", "us-east")
        add_archives(fleet)
        for tenant in "shop", "removed", "reused":
            fleet.add_tenant(tenant)
        for tenant in "bank", "own":
            fleet.add_tenant(tenant, RESTRICTED)
        self.resolve("shop.test", "bank.test")
        fleet.start()
        inside, outside = fleet
        for tenant in "own", "removed", "reused":
            self.upload(inside, tenant)
        certificate, key = self.upload(inside, "own")
        self.resolve("own.test")
        outside.admin("tenant", "certificate", "remove", "removed")
        first = self.pebble.until_served(fleet, "shop.test")
        inside.admin("domains", "renew", "shop.test")
        serials = {host: self.pebble.until_served(fleet, host, replacing=first) for host in ("shop.test", "bank.test")}
        eventually("both regions have accounts", lambda: len(accounts(inside)) == 2)
        before = self.pebble.orders(), accounts(inside)
        for node in fleet:
            node.stop()
        for tenant, folder, counts in ("shop", "acme", [1, 1]), ("bank", "acme", [1, 0]), ("own", "uploads", [1, 0]):
            self.assertEqual([len(archived(node, tenant, folder)) for node in fleet], counts, tenant)
        objects = (path.read_bytes() for path in archive_of(inside).rglob("*") if path.is_file())
        self.assertFalse(search({"key": [*encodings(key), b"PRIVATE KEY"]}, objects))

        fleet.write("tenants/reused.toml", "# life: 2\n" + (fleet.documents / "tenants/reused.toml").read_text())
        replace_all(fleet)
        inside, outside = fleet
        self.assertEqual({host: self.pebble.until_served(fleet, host) for host in serials}, serials)
        eventually("the last upload is served", lambda: serial(outside.address, "own.test", certificate))
        self.order_another(fleet)
        self.assertEqual((self.pebble.orders() - 1, accounts(inside)), before)
        self.assertEqual([call(inside, "GET", f"{tenant}/certificate")[0] for tenant in ("removed", "reused")], [404, 404])

        fleet.add_tenant("shop", RESTRICTED, version=2)
        eventually("the key has left the USA", lambda: not archived(outside, "shop", "acme"))
        for tenant in "bank", "own":
            (fleet.documents / f"tenants/{tenant}.toml").unlink()
        eventually("the keys are deleted", lambda: not archived(inside, "bank", "*") + archived(inside, "own", "*"))

    def test_restored_successor_has_its_own_certificates_and_none_of_its_predecessor(self) -> None:
        fleet = self.fleet_of("eu-central")
        prepare_history(fleet)
        add_archives(fleet)
        fleet.start_history()
        (node,) = fleet
        customer = Customer("shop")
        ordered, uploaded = customer.hosts
        self.resolve(ordered)
        customer.sign_up(node)
        first = self.pebble.until_served(fleet, ordered)
        self.upload(node, "shop", uploaded)
        erase(node, "shop")
        until_erased(node, "shop")
        self.assertEqual(list(archive_of(node).rglob(f"*{customer.marker}*")) + archived(node, "shop", "*"), [])
        customer.sign_up(node)
        second = self.pebble.until_served(fleet, ordered, replacing=first)
        certificate, _ = self.upload(node, "shop", uploaded)
        eventually("both are archived", lambda: len(archived(node, "shop", "*")) == 2)
        restore(fleet)
        self.assertEqual(self.pebble.until_served(fleet, ordered), second)
        eventually("the upload is served", lambda: serial(node.address, uploaded, certificate))
        self.resolve("late.app.test")
        Customer("late").sign_up(fleet.nodes[0])
        self.pebble.until_served(fleet, "late.app.test")
        self.assertEqual(self.pebble.orders(), 3)

    def test_orders_wait_for_a_failing_archive_but_not_for_ever(self) -> None:
        fleet = self.fleet_of("eu-central")
        add_archives(fleet)
        fleet.add_tenant("own")
        fleet.start()
        (node,) = fleet
        self.order_another(fleet)
        certificate, _ = self.upload(node, "own")
        node.stop()
        away = archive_of(node).rename(self.home / "away")
        archive_of(node).mkdir()
        (archive_of(node) / "owner").write_text("damaged")
        began = time.monotonic()
        replace_all(fleet)
        (node,) = fleet
        second = self.pebble.until_served(fleet, "another.test")
        self.assertGreater(time.monotonic() - began, 20)
        self.assertIn(node.name, call(node, "DELETE", "another/certificate")[1]["unconfirmed_archive"])
        shutil.copytree(away, archive_of(node), ignore=shutil.ignore_patterns("owner"), dirs_exist_ok=True)
        (away / "owner").replace(archive_of(node) / "owner")
        eventually("the upload is served", lambda: serial(node.address, "own.test", certificate))
        node.stop()
        replace_all(fleet)
        self.assertEqual(self.pebble.until_served(fleet, "another.test"), second)

    def test_rolling_replacement_needs_no_archive_if_two_nodes_may_have_the_keys(self) -> None:
        fleet = self.fleet_of("eu-central", "eu-west")
        fleet.add_tenant("own")
        fleet.start()
        first = self.order_another(fleet)
        certificate, _ = self.upload(fleet.nodes[0], "own")
        replace_in_turn(fleet)
        self.assertEqual(self.pebble.until_served(fleet, "another.test"), first)
        eventually("the upload is served", lambda: [serial(node.address, "own.test", certificate) for node in fleet])

    def test_key_is_lost_with_its_disk_but_not_by_a_restart(self) -> None:
        fleet = self.enterContext(Fleet(self.home, "", ("eu-central", "us-east")))
        fleet.add_tenant("bank", RESTRICTED)
        fleet.start()
        inside, outside = fleet
        certificate, _ = self.upload(inside, "bank")
        for step in inside.stop, inside.start:
            step()
            for _ in range(5):
                time.sleep(1)
                self.assertEqual(state(outside, "bank"), "active")

        inside = replace(fleet, inside)
        inside.start()
        for node in fleet:
            domain(node, "bank.test", "key-lost")
            self.assertIn("key-lost", node.admin("tenant", "certificate", "show", "bank"))
        self.assertRaises(ssl.SSLError, serial, inside.address, "bank.test", certificate)
        eventually("it is a problem", lambda: "uploaded-key-lost" in outside.get("/v1/problems"))
        self.upload(inside, "bank")
        self.assertEqual([state(node, "bank") for node in fleet], ["active", "active"])

    def fleet_of(self, *regions: str) -> Fleet:
        return self.enterContext(Fleet(self.home, acme_settings(self.pebble.authority()), regions))

    def resolve(self, *hosts: str) -> None:
        for host in hosts:
            self.names.add(host, REGIONS["eu-central"][0])

    def order_another(self, fleet: Fleet) -> str:
        """Returns the serial number. By then, the fleet has begun all other orders that it needs."""
        self.resolve("another.test")
        fleet.add_tenant("another")
        return self.pebble.until_served(fleet, "another.test")

    def upload(self, node: Node, tenant: str, host: str = "") -> tuple[Path, Path]:
        pair = self_signed(self.home, host or f"{tenant}.test")
        status, answer = upload(node, tenant, *pair)
        self.assertIn(status, (200, 201), answer)
        return pair


def state(node: Node, tenant: str) -> str:
    return call(node, "GET", f"{tenant}/certificate")[1]["state"]


def accounts(node: Node) -> set[str]:
    return {account["url"] for account in json.loads(node.admin("domains", "accounts", "--json"))["accounts"]}
