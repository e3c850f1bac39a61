"""Certificates that are uploaded through the tenant API, in a fleet without ACME and in one with Pebble."""

import json
import ssl
import time
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from harness import REGIONS, RESTRICTED, TIMEOUT_S, Case, Fleet, Node, backend, eventually, run, self_signed
from harness.clients import serial
from harness.customers import upload
from harness.pebble import NameServer, Pebble, acme_settings, domain
from harness.residue import assert_only_inside, encodings, files, memory, search


class WithoutAcme(Case):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.enterClassContext(backend())
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, ""))
        cls.nodes = cls.fleet.nodes
        cls.fleet.start()

    def test_upload_is_served_replaced_and_removed_at_once(self) -> None:
        self.add("shop")
        self.assertEqual(call(self.nodes[0], "GET", "shop")[0], 404)
        for node, name, expected in (self.nodes[0], "first", 201), (self.nodes[2], "second", 200):
            pair = self_signed(self.directory, name, "DNS:shop.test")
            status, uploaded = upload(node, "shop", *pair)
            self.assertEqual((status, uploaded["state"], uploaded["hosts"]), (expected, "active", ["shop.test"]))
            serials = {int(serial(other.address, "shop.test", pair[0]), 16) for other in self.nodes}
            self.assertEqual(serials, {int(uploaded["serial"], 16)})
            self.assertNotIn("PRIVATE", json.dumps(uploaded))
        self.assertIn("shop.test", self.nodes[1].admin("tenant", "certificate", "show", "shop"))
        self.assertIn("removed", self.nodes[1].admin("tenant", "certificate", "remove", "shop"))
        self.assertEqual(self.holders(pair[1]), [])
        self.assertRaises(ssl.SSLError, serial, self.nodes[0].address, "shop.test", pair[0])

    def test_key_stays_in_the_receiving_regions(self) -> None:
        *inside, outside = self.nodes
        self.add("bank", RESTRICTED)
        refused = self_signed(self.directory, "refused", "DNS:bank.test")
        self.assertEqual(kind(upload(outside, "bank", *refused)), (409, "outside-regions"))
        self.assertEqual(self.holders(refused[1]), [])
        certificate, key = self_signed(self.directory, "bank.test")
        command = "tenant", "certificate", "set", "bank", "--certificate", certificate, "--key", key
        self.assertRaisesRegex(AssertionError, "Outside the receiving regions", outside.admin, *command)
        self.assertFalse(search({"key": encodings(key)}, memory(outside)))
        inside[0].admin(*command)
        assert_only_inside(inside, outside, "bank.test", key, certificate)
        self.add("wide")
        both = self_signed(self.directory, "both", "DNS:wide.test,DNS:bank.test")
        self.assertEqual(kind(upload(inside[0], "wide", *both)), (409, "narrower-host"))

    def test_key_leaves_when_the_rules_narrow_and_the_tenant_is_removed(self) -> None:
        self.add("moving")
        certificate, key = self_signed(self.directory, "moving.test")
        self.assertEqual(upload(self.nodes[2], "moving", certificate, key)[0], 201)
        self.assertEqual(self.holders(key), self.nodes)
        self.fleet.add_tenant("moving", RESTRICTED, version=2)
        eventually("the key has left the USA", lambda: self.holders(key) == self.nodes[:2])
        eventually("the host is served through it", lambda: serial(self.nodes[2].address, "moving.test", certificate))
        (self.fleet.documents / "tenants/moving.toml").unlink()
        eventually("the key is gone", lambda: not self.holders(key))

    def test_upload_serves_no_host_of_another_tenant(self) -> None:
        self.add("neighbour", match='hosts = ["neighbour.test", "b.own.test"]')
        self.add("own", match='host = "*.own.test"')
        foreign = self_signed(self.directory, "neighbour.test")
        self.assertEqual(kind(upload(self.nodes[0], "own", *foreign)), (422, "no-own-host"))
        pair = self_signed(self.directory, "own", "DNS:*.own.test,DNS:neighbour.test")
        self.assertEqual(upload(self.nodes[0], "own", *pair)[1]["hosts"], ["*.own.test"])
        for node in self.nodes:
            serial(node.address, "a.own.test", pair[0])
            for host in "neighbour.test", "b.own.test":
                self.assertRaisesRegex(ssl.SSLError, "ALERT", serial, node.address, host, pair[0])

    def test_upload_outlasts_restarts_and_reaches_a_node_that_was_down(self) -> None:
        self.add("kept")
        first, _, last = self.nodes
        last.stop()
        pair = self_signed(self.directory, "kept.test")
        self.assertEqual(upload(first, "kept", *pair)[0], 201)
        for node in self.nodes[:2]:
            node.stop()
        first.start()
        first.until_ready()
        serial(first.address, "kept.test", pair[0])
        for node in self.nodes[1:]:
            node.start()
        for node in self.nodes:
            node.until_ready()
            node.until("it serves the upload", lambda node=node: serial(node.address, "kept.test", pair[0]))

    def test_usual_forms_are_accepted_and_others_are_explained(self) -> None:
        self.add("forms")
        certificate, key = self_signed(self.directory, "forms.test")
        chain = certificate.read_text()
        traditional = run("openssl", "ec", "-in", key)
        for body in {"certificate": chain.replace("\n", "\r\n"), "key": traditional}, {"certificate": key.read_text() + chain}:
            self.assertIn(call(self.nodes[0], "PUT", "forms", body)[0], (200, 201))
            serial(self.nodes[2].address, "forms.test", certificate)
        encrypted = run("openssl", "pkey", "-in", key, "-aes256", "-passout", "pass:secret")
        other = self_signed(self.directory, "other.test")[1].read_text()
        for wrong, cause in (encrypted, "encrypted"), (other, "is not the key of"), (chain, "only a certificate"):
            status, problem = call(self.nodes[0], "PUT", "forms", {"certificate": chain, "key": wrong})
            self.assertEqual((status, problem["pointer"]), (422, "/key"))
            self.assertIn(cause, problem["detail"])

    def add(self, tenant: str, *rules: str, match: str | None = None) -> None:
        self.fleet.add_tenant(tenant, *rules, match=match)
        for node in self.nodes:
            node.until(f"it has {tenant}", lambda node=node: kind(call(node, "GET", tenant))[1] == "unknown-certificate")

    def holders(self, key: Path) -> list[Node]:
        """Returns the nodes whose files, including their logs, contain the key."""
        return [node for node in self.nodes if search({"key": encodings(key)}, files(node))]


class WithoutHttps(Case):
    def test_upload_warns_unless_a_receiving_node_has_https(self) -> None:
        fleet = self.enterContext(Fleet(self.directory, "", ("eu-central", "us-east")))
        inside, _ = fleet.nodes
        config = inside.home / "node.toml"
        config.write_text(config.read_text().replace("ingress.https", "# ingress.https"))
        fleet.add_tenant("shop")
        fleet.add_tenant("bank", RESTRICTED)
        fleet.start()
        status, shop = upload(inside, "shop", *self_signed(self.directory, "shop.test"))
        self.assertEqual((status, shop["warnings"]), (201, []))
        status, bank = upload(inside, "bank", *self_signed(self.directory, "bank.test"))
        self.assertEqual(status, 201)
        self.assertIn("`ingress.https`", " ".join(bank["warnings"]))


class WithAcme(Case):
    def test_orders_are_suspended_until_the_upload_nears_its_expiry(self) -> None:
        names = self.enterContext(NameServer(self.directory))
        pebble = self.enterContext(Pebble(self.directory))
        fleet = self.enterContext(Fleet(self.directory, acme_settings(pebble.authority()), ("eu-central",)))
        (node,) = fleet.nodes
        fleet.add_tenant("shop")
        fleet.start()
        self.assertEqual(upload(node, "shop", *self_signed(self.directory, "shop.test"))[0], 201)
        fleet.add_tenant("other")
        for host in "shop.test", "other.test":
            names.add(host, REGIONS["eu-central"][0])
        pebble.until_served([node], "other.test")
        self.assertIsNotNone(domain(node, "shop.test", "uploaded")["expires"])
        self.assertEqual(pebble.orders(), 1)

        status, uploaded = upload(node, "shop", *self.expiring("shop.test", seconds=30))
        self.assertEqual((status, uploaded["state"]), (200, "expiring"))
        pebble.until_served([node], "shop.test")
        self.assertEqual(domain(node, "shop.test")["state"], "valid")

    def expiring(self, host: str, seconds: int) -> tuple[Path, Path]:
        """Returns a pair that was issued a day ago. Only `openssl ca` can set both dates in all versions."""
        home = self.directory / "expiring"
        certificate, key = self_signed(home, host)
        (home / "index").touch()
        (home / "config").write_text(
            f"[ca]\ndefault_ca = own\n[own]\ndatabase = {home}/index\nserial = {home}/serial\nnew_certs_dir = {home}\n"
            "default_md = sha256\npolicy = any\ncopy_extensions = copy\n[any]\ncommonName = supplied\n"
        )
        run(
            "openssl",
            "req",
            "-new",
            "-key",
            key,
            "-subj",
            f"/CN={host}",
            "-addext",
            f"subjectAltName=DNS:{host}",
            "-out",
            home / "csr",
        )
        start, end = (time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() + offset)) for offset in (-86_400, seconds))
        run(
            *("openssl", "ca", "-batch", "-config", home / "config", "-selfsign", "-keyfile", key, "-create_serial"),
            *("-startdate", start, "-enddate", end, "-in", home / "csr", "-out", certificate),
        )
        return certificate, key


def call(node: Node, method: str, tenant: str, body: dict[str, str] | None = None) -> tuple[int, Any]:
    data = json.dumps(body).encode() if body else None
    request = Request(f"http://{node.address}:9901/v1/tenants/{tenant}/certificate", data, node.authorization(), method=method)
    try:
        with urlopen(request, timeout=TIMEOUT_S) as response:
            return response.status, json.load(response)
    except HTTPError as error:
        with error:
            return error.code, json.load(error)


def kind(answer: tuple[int, Any]) -> tuple[int, str]:
    status, problem = answer
    return status, problem.get("type", "").rpartition(":")[2]
