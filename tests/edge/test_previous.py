"""Orders, uploads, domains and erasures in a fleet with nodes of the previous release."""

import json
import shutil
import unittest
from typing import Any

from faulty_case import HOST, FaultyCase, restart
from harness import RESTRICTED, Node, backend, eventually, new_signer, self_signed
from harness.clients import request, serial
from harness.customers import Customer, erase, prepare_history, until_erased, upload
from harness.pebble import certificate_file
from harness.residue import encodings, files, search
from test_ownership import DEMAND, PLAN

PREVIOUS = "graticule-previous"
# With this many, each region orders some.
HOSTS = [f"shop{number}.test" for number in range(6)]


@unittest.skipUnless(shutil.which(PREVIOUS), ".ci/upgrade builds the previous release and runs these tests")
class Previous(FaultyCase):
    def test_releases_share_orders_and_keep_keys_inside(self) -> None:
        ca = self.ca()
        ca.delay_issuance()
        new, old, outside = nodes = self.prepare(ca.authority(), regions=("eu-central", "eu-west", "us-east"))
        for node in old, outside:
            node.command = (PREVIOUS, *node.command[1:])
        self.fleet.start()
        self.add("shop", *HOSTS, rules=RESTRICTED)
        eventually("all orders are finalized", lambda: len(ca.times("finalize")) >= len(HOSTS))
        self.assertEqual(len({made.account for made in ca.requests if made.step == "finalize"}), 2)
        self.assertFalse(any("PRIVATE KEY" in file.read_text() for file in certificate_file(outside, HOST).parent.glob("*.pem")))
        ca.faults.clear()
        automatic = [ca.until_served(nodes, host) for host in HOSTS]

        certificate, key = self_signed(self.directory, HOSTS[0])
        status, uploaded = upload(new, "shop", certificate, key)
        self.assertEqual((status, sorted(uploaded["pending_nodes"])), (202, [old.name, outside.name]))
        serial(new.address, HOSTS[0], certificate)
        self.assertEqual(ca.until_served([old], HOSTS[0]), automatic[0])
        for node in old, outside:
            switch(node, "graticule")
        for node in nodes:
            eventually("it serves the upload", lambda node=node: serial(node.address, HOSTS[0], certificate))
        self.assertEqual([node for node in nodes if search({"key": encodings(key)}, files(node))], [new, old])

        switch(new, PREVIOUS)
        self.assertEqual([ca.until_served([new], host) for host in HOSTS], automatic)
        self.assertEqual(ca.orders(), len(HOSTS))

    def test_domains_wait_until_all_nodes_know_them(self) -> None:
        self.enterContext(backend())
        ca = self.ca()
        root, signup = (new_signer(self.directory / f"{name}.key") for name in ("root", "signup"))
        new, old = nodes = self.prepare(ca.authority(), regions=("eu-central", "eu-west"))
        for node in nodes:
            config = node.home / "node.toml"
            history = f'admin.signing_key = "../signup.key"\nhistory.root = ["{root}"]\n'
            config.write_text(history + config.read_text())
        old.command = (PREVIOUS, *old.command[1:])
        documents = self.fleet.documents
        with (documents / "fleet.toml").open("a") as fleet:
            fleet.write('pools.app.eu-central.backends = ["127.0.0.1:3000"]\n')
            fleet.write(f'signers.signup = {{ key = "{signup}", plans = ["pro"] }}\n')
        (documents / "plans").mkdir()
        (documents / "plans/pro.toml").write_text(PLAN)
        self.fleet.start_history(all_vote=False)

        for host in HOSTS[:2]:
            self.names.add(host, new.address)
        self.assertEqual(call(old, "PUT", "shop", {"plan": "pro", "match": [{"host": HOSTS[0]}]})[0], 201)
        ca.until_served(nodes, HOSTS[0])
        self.assertEqual(call(new, "GET", f"shop/domains/{HOSTS[0]}")[1]["status"], "active")
        status, refusal = call(new, "PUT", f"shop/domains/{HOSTS[1]}")
        self.assertEqual((status, refusal["type"]), (409, "urn:graticule:admin:earlier-release"))
        (documents / "plans/pro.toml").write_text(f"version = 2\n{PLAN}{DEMAND}")
        with self.assertRaisesRegex(AssertionError, old.name):
            new.admin("apply", documents, "--key", self.directory / "root.key")

        switch(old, "graticule")
        eventually("proof is demanded", lambda: new.admin("apply", documents, "--key", self.directory / "root.key"))
        status, added = call(old, "PUT", f"shop/domains/{HOSTS[1]}")
        self.assertEqual((status, added["status"]), (201, "unproven"))
        (record,) = (record for record in added["records"] if record["type"] == "TXT")
        self.names.replace_text(record["name"], record["value"])
        for host in HOSTS[:2]:
            ca.until_served(nodes, host)

    def test_previous_release_is_named_until_it_is_upgraded_and_has_erased(self) -> None:
        self.enterContext(backend())
        old, new, _ = nodes = self.prepare(self.ca().authority(), regions=("eu-central", "eu-west", "us-east"))
        old.command = (PREVIOUS, *old.command[1:])
        prepare_history(self.fleet)
        self.fleet.start_history()
        customer, successor = Customer("shop"), Customer("shop")
        customer.sign_up(new)
        for node in nodes:
            node.until("it serves the customer", lambda node=node: customer.visit(node) == 200)
        eventually("the log has its counts", lambda: "count in history.redb" in customer.traces(new))

        unconfirmed = erase(new, "shop")
        self.assertEqual(list(unconfirmed), [old.name])
        self.assertIn("earlier release", unconfirmed[old.name])
        self.assertEqual([bool(customer.traces(node)) for node in nodes], [True, False, False])
        successor.sign_up(new)
        switch(old, "graticule")
        until_erased(new, "shop")
        for node in nodes:
            self.assertEqual(customer.traces(node), set())
            self.assertEqual(successor.visit(node), 200)


def switch(node: Node, program: str) -> None:
    node.command = (program, *node.command[1:])
    restart(node)


def call(node: Node, method: str, path: str, body: object = None) -> tuple[int, Any]:
    status, text = request(node.address, 9901, method, f"/v1/tenants/{path}", body)
    return status, json.loads(text)
