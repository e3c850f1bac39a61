"""Proofs of ownership and takeovers, in a fleet without a zone in which two of three nodes can sign."""

import json
import subprocess
from typing import Any
from urllib.parse import quote

from harness import TIMEOUT_S, Case, Fleet, Node, backend, eventually, new_signer
from harness.clients import request
from harness.pebble import NameServer, Pebble, acme_settings

PLAN = 'pools = "app"\nredirect_http = false\nmatch = [{ host = "{id}.app.test" }]\nresidency.allow = ["any"]\n'
WAIVER = "prove_domains = false\n"


def codes(domain: dict[str, Any]) -> list[str]:
    return [error["code"] for error in domain["errors"]]


class Ownership(Case):
    fleet: Fleet
    pebble: Pebble
    signers: list[Node]
    reader: Node

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.enterClassContext(backend())
        cls.enterClassContext(NameServer(cls.directory))
        cls.pebble = cls.enterClassContext(Pebble(cls.directory))
        root, signup = (new_signer(cls.directory / f"{name}.key") for name in ("root", "signup"))
        settings = f'history = {{ root = ["{root}"], stage_time = "1s" }}\ningress.public = ["{{address}}"]\n'
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, settings + acme_settings(cls.pebble.authority())))
        cls.reader, *cls.signers = cls.fleet.nodes
        for node in cls.signers:
            config = node.home / "node.toml"
            config.write_text(f'admin.signing_key = "../signup.key"\n{config.read_text()}')
        documents = cls.fleet.documents
        with (documents / "fleet.toml").open("a") as fleet:
            fleet.write('pools.app.eu-central.backends = ["127.0.0.1:3000"]\n')
            fleet.write(f'signers.signup = {{ key = "{signup}", plans = ["open", "pro", "later"] }}\n')
        (documents / "plans").mkdir()
        for name, text in ("open", PLAN + WAIVER), ("later", PLAN + WAIVER), ("pro", PLAN):
            (documents / f"plans/{name}.toml").write_text(text)
        cls.fleet.add_tenant("operator", 'residency.allow = ["any"]\nredirect_http = false', match='host = "www.operator.test"')
        cls.fleet.start_history(all_vote=False)

    def call(self, method: str, path: str, body: object = None, expected: int = 200, node: Node | None = None) -> Any:
        node = node or self.signers[0]
        status, text = request(node.address, 9901, method, f"/v1/tenants/{path}", body, **node.authorization())
        self.assertEqual(status, expected, text)
        return json.loads(text)

    def sign_up(self, tenant: str, plan: str = "pro", **keys: object) -> None:
        self.call("PUT", tenant, {"plan": plan, **keys}, 201)

    def dns(self, action: str, host: str, **values: object) -> None:
        self.assertEqual(request("127.0.0.1", 8055, "POST", f"/{action}", {"host": f"{host}.", **values})[0], 200)

    def point(self, host: str, tenant: str) -> None:
        self.dns("add-a", f"{tenant}.app.test", addresses=[self.reader.address])
        self.dns("set-cname", host, target=f"{tenant}.app.test.")

    def set_text(self, tenant: str, host: str) -> str:
        """Adds the TXT record that the API asks for, and returns its value."""
        (record,) = (record for record in self.call("GET", f"{tenant}/domains/{host}")["records"] if record["type"] == "TXT")
        self.dns("set-txt", record["name"], value=record["value"])
        return str(record["value"])

    def check(self, tenant: str, host: str) -> Any:
        return self.call("POST", f"{tenant}/domains/{host}/check")

    def receivers(self, host: str) -> set[str | None]:
        """Returns the tenants that the nodes give a request to, with None for a 404."""
        responses = [request(node.address, 80, "GET", "/", host=host) for node in self.fleet.nodes]
        self.assertLessEqual({status for status, _ in responses}, {200, 404})
        return {json.loads(body)["x-graticule-tenant"] if status == 200 else None for status, body in responses}

    def until_received(self, host: str, tenant: str) -> None:
        eventually(f"{tenant} has {host}", lambda: self.receivers(host) == {tenant})

    def test_claim_through_match_is_served_once_dns_proves_it_without_a_call(self) -> None:
        host = "www.match.test"
        for tenant in "squatter", "matcher":
            self.sign_up(tenant, match=[{"host": host}])
        forged = self.call("GET", "squatter")["document"]
        forged["proofs"][host]["state"] = "txt"
        self.assertEqual(self.call("PUT", "squatter", forged)["document"]["proofs"][host]["state"], "pending")
        self.assertEqual(self.receivers(host), {None})
        for node in self.signers:
            node.kill()
        self.point(host, "matcher")
        self.assertIn("proof-pending", codes(self.call("GET", f"matcher/domains/{host}", node=self.reader)))
        for node in self.signers:
            node.start()
        for node in self.signers:
            node.until_ready()
        self.until_received(host, "matcher")
        self.assertEqual(self.check("squatter", host)["status"], "unproven")

    def test_takeover_replaces_the_key_and_the_old_txt_record_does_not_undo_it(self) -> None:
        host = "sold.test"
        self.dns("add-a", host, addresses=[self.reader.address])
        for tenant in "seller", "buyer":
            self.sign_up(tenant)
            self.assertEqual(codes(self.call("PUT", f"{tenant}/domains/{host}", expected=201)), ["txt-required"])
        first = self.set_text("seller", host)
        serial = self.pebble.until_served(self.fleet.nodes, host)
        self.set_text("buyer", host)
        self.until_received(host, "buyer")
        self.pebble.until_served(self.fleet.nodes, host, replacing=serial)
        lost = self.check("seller", host)
        self.assertEqual((lost["status"], codes(lost), lost["serial"]), ("lost", ["taken-over", "txt-mismatch"], None))
        self.assertNotIn("buyer", json.dumps(lost))
        self.assertNotEqual(self.set_text("seller", host), first)
        self.until_received(host, "seller")

    def test_proof_takes_a_host_from_a_plan_without_proof_and_from_below_its_wildcard(self) -> None:
        self.sign_up("early", "open", domains=["www.early.test", "*.wild.test"])
        self.sign_up("late", domains=["www.early.test", "www.wild.test"])
        for host in "www.early.test", "www.wild.test":
            self.assertEqual(self.receivers(host), {"early"})
            self.point(host, "late")
            self.until_received(host, "late")
        self.assertEqual(self.receivers("other.wild.test"), {"early"})

    def test_host_that_is_proven_before_it_arrives_has_not_moved(self) -> None:
        host = "www.live.test"
        self.dns("add-a", host, addresses=["127.0.0.99"])
        self.sign_up("live", domains=[host])
        self.set_text("live", host)
        early = self.check("live", host)
        self.assertEqual((early["status"], early["proof"]), ("pending-dns", "txt"))
        self.assertEqual(self.call("GET", "live")["document"]["proofs"][host]["state"], "early-txt")
        self.point(host, "live")
        eventually("the arrival is recorded", lambda: self.call("GET", "live")["document"]["proofs"][host]["state"] == "txt")
        eventually("it is active", lambda: self.check("live", host)["status"] == "active")
        self.dns("clear-cname", host)
        self.assertEqual(self.check("live", host)["status"], "moved")

    def test_operators_tenant_keeps_its_host(self) -> None:
        host = "www.operator.test"
        self.sign_up("rival", domains=[host])
        self.point(host, "rival")
        self.assertEqual(codes(self.check("rival", host)), ["held-by-operator"])
        self.assertEqual(self.receivers(host), {"operator"})

    def test_reused_id_needs_a_fresh_txt_value(self) -> None:
        host = "www.reused.test"
        self.sign_up("reused", domains=[host])
        self.point(host, "reused")
        first = self.set_text("reused", host)
        self.until_received(host, "reused")
        self.call("DELETE", "reused")
        self.sign_up("reused", domains=[host])
        self.assertEqual(codes(self.check("reused", host)), ["txt-mismatch"])
        self.assertEqual(self.receivers(host), {None})
        self.assertNotEqual(self.set_text("reused", host), first)
        self.until_received(host, "reused")

    def test_plan_that_begins_to_demand_proof_keeps_what_is_served(self) -> None:
        self.sign_up("old", "later", match=[{"host": "www.old.test"}])
        plan = self.fleet.documents / "plans/later.toml"
        plan.write_text(f"version = 2\n{PLAN}")
        self.reader.admin("apply", self.fleet.documents, "--key", self.directory / "root.key")
        self.call("PATCH", "old?wait", {"match": [{"hosts": ["www.old.test", "new.old.test"]}]})
        self.assertEqual((self.receivers("www.old.test"), self.receivers("new.old.test")), ({"old"}, {None}))

    def test_domains_change_without_stages_and_survive_a_repeated_sign_up(self) -> None:
        host = "xn--bcher-kva.shop.test"
        self.sign_up("typist", "open")
        added = self.call("PUT", f"typist/domains/{quote('https://Bücher.Shop.test./', safe='')}", expected=201)
        self.assertEqual((added["host"], added["status"], added["rollout"]["state"]), (host, "pending-dns", "active"))
        self.call("PUT", f"typist/domains/{host}")
        self.call("PUT", "typist", {"plan": "open"})
        self.assertEqual(self.receivers(host), {"typist"})
        self.assertEqual(self.call("PUT", "typist/domains/192.0.2.1", expected=400)["parameter"], "host")
        self.assertTrue(self.call("DELETE", "typist/domains/typist.app.test", expected=409)["type"].endswith("domain-of-plan"))
        self.assertTrue(self.call("DELETE", f"typist/domains/{host}")["existed"])
        self.assertEqual(self.receivers(host), {None})
        self.call("GET", f"typist/domains/{host}", expected=404)

    def test_commands_tell_a_failing_resolver_from_a_move(self) -> None:
        host = "www.moving.test"
        node = self.signers[1]
        self.sign_up("moving")
        self.assertRegex(node.admin("tenant", "domain", "add", "moving", host), rf"{host} +CNAME +moving.app.test +traffic +missing")
        self.point(host, "moving")
        eventually("it is active", lambda: node.admin("tenant", "domain", "check", "moving", host))
        self.dns("set-servfail", host)
        self.assertRegex(node.admin("tenant", "domain", "list", "moving"), rf"(?s){host} +active.*lookup-failed")
        self.dns("clear-servfail", host)
        self.dns("clear-cname", host)
        self.dns("add-a", host, addresses=["127.0.0.99"])
        command = ["graticule", "tenant", "domain", "check", "moving", host, "--json", "--admin", f"{node.address}:9901"]
        checked = subprocess.run(command, capture_output=True, timeout=TIMEOUT_S, check=False)
        moved = json.loads(checked.stdout)
        self.assertEqual((checked.returncode, moved["status"], codes(moved)), (1, "moved", ["points-elsewhere"]))
        node.admin("tenant", "domain", "remove", "moving", host)
        self.assertEqual(self.receivers(host), {None})
