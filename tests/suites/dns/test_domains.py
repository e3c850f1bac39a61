"""Follows "Custom domains" in the SaaS guide: its calls, in its order, with the records that the API names."""

import contextlib
import http.client
import json
import re
import ssl
from pathlib import Path

from harness import TIMEOUT_S, Case, backend, eventually, new_signer, run, self_signed
from harness.clients import curl, serial
from harness.pebble import Pebble, acme_settings
from resolvers import ZONE, delegated_fleet, dig

GUIDE = Path(__file__).parents[3] / "docs/guides/saas.md"
HOST = "www.shop.test"
OTHER_PROVIDER = "127.0.0.99"
PLAN = 'version = 1\npools = "app"\nredirect_http = false\nmatch = [{ host = "{id}.app.test" }]\n'
SIGN_UP = {"plan": "pro", "residency": {"allow": ["set:EU"]}}


class CustomDomains(Case):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.enterClassContext(backend())
        cls.pebble = cls.enterClassContext(Pebble(cls.directory))
        root_key, signup_key = (new_signer(cls.directory / name) for name in ("root.key", "signup.key"))
        # The platform's own hosts have a file, so every order is one for the customer.
        self_signed(cls.directory / "tls", "platform", "DNS:*.app.test")
        settings = f'history.root = ["{root_key}"]\nadmin.signing_key = "../signup.key"\ningress.certificates = "../tls"\n'
        regions = ("us-east", "ap-northeast", "eu-central")
        fleet, cls.root = delegated_fleet(cls, regions, settings + acme_settings(cls.pebble.authority()))
        cls.nodes = fleet.nodes
        with (fleet.documents / "fleet.toml").open("a") as document:
            document.write('[pools.app.eu-central]\nbackends = ["127.0.0.1:3000"]\n')
            document.write(f'[signers.signup]\nkey = "{signup_key}"\nplans = ["pro"]\n')
        (fleet.documents / "plans").mkdir()
        (fleet.documents / "plans/pro.toml").write_text(PLAN)
        fleet.start_history(all_vote=False)

    def setUp(self) -> None:
        section = GUIDE.read_text().partition("\n## Custom domains\n")[2].partition("\n## ")[0]
        section = section.replace("edge.example", ZONE).replace("shop.example", "shop.test")
        self.calls = re.findall(r"(?m)^ *api (\w+) (\S+)", section)
        self.example = json.loads(re.search(r"(?s)```json(.*?)```", section)[1])

    def test_domain_goes_from_a_strangers_claim_to_its_removal(self) -> None:
        for tenant in "stranger", "acme":
            eventually("the sign-up succeeds", lambda tenant=tenant: call(self.nodes[0], "PUT", tenant, SIGN_UP)[0] in (200, 201))
        self.stranger_claims()
        records = self.owner_claims()
        traffic = "{name}. {type} {value}.".format(**records[0])
        self.customer_sets(traffic)
        self.https_works()
        self.customer_moves_away(traffic)
        self.owner_removes()
        self.assertEqual(self.calls, [], "the guide has further calls")

    def test_printed_addresses_count_as_set_in_every_list(self) -> None:
        first = self.nodes[0]
        eventually("the sign-up succeeds", lambda: call(first, "PUT", "bare", SIGN_UP)[0] in (200, 201))
        expected = {"all.test": True, "one.test": True, "www.all.test": True, "mixed.test": False, "away.test": False}
        for host in expected:
            records = call(first, "PUT", f"bare/domains/{host}")[1]["records"]
            self.root.add(*('{name}. TXT "{value}"'.format(**record) for record in records if record["type"] == "TXT"))
        printed = eventually("a domain is proven", lambda: re.findall(r"(?m)^  (A \S+)$", first.admin("domains", "bare")))
        self.root.add(*(f"{host}. {record}" for host in ("all.test", "mixed.test") for record in printed))
        self.root.add(f"one.test. {printed[-1]}", "www.all.test. CNAME all.test.")
        self.root.add(f"mixed.test. A {OTHER_PROVIDER}", f"away.test. A {OTHER_PROVIDER}")

        def lists_agree(node) -> bool:
            for command in ("domains",), ("tenant", "domain", "list"):
                # The record of the plan's own host is the operator's.
                rows = re.findall(r"(?m)^(?!bare)([a-z.]+) +(?:CNAME|ALIAS) .* (set|missing)$", node.admin(*command, "bare"))
                self.assertEqual({host: state == "set" for host, state in rows}, expected, command)
            listing = call(node, "GET", "bare/domains")[1]
            self.assertEqual({one["name"]: one["set"] for one in listing["zone"]["records"] if one["name"] in expected}, expected)
            summaries = [summary(domain) for domain in listing["domains"] if expected.get(domain["host"])]
            self.assertEqual(summaries, [("active", [])] * 3)
            return True

        for node in self.nodes:
            eventually(f"the lists of {node.name} agree", lambda node=node: lists_agree(node))

    def stranger_claims(self) -> None:
        domain = self.follow_guide(self.nodes[1], "PUT", 201)
        self.assertEqual((domain["tenant"], summary(domain)), ("stranger", ("unproven", ["proof-missing", "no-record"])))
        self.assertEqual(self.served_tenants(), [404] * 3)

    def owner_claims(self) -> list[dict]:
        domain = self.follow_guide(self.nodes[2], "PUT", 201)
        self.assertEqual((domain["host"], summary(domain)), (self.example["host"], summary(self.example)))
        token = domain["records"][1]["value"]
        self.example["records"][1]["value"] = token
        self.assertEqual(domain["records"], self.example["records"])
        self.assertNotIn(token, json.dumps(self.domain("stranger")))
        self.assertEqual((self.served_tenants(), self.pebble.orders()), ([404] * 3, 0))
        return domain["records"]

    def customer_sets(self, record: str) -> None:
        self.root.add(record)
        eventually("the resolver has the record", lambda: dig(HOST, "CNAME").values and dig(HOST).values)
        domain = self.follow_guide(self.nodes[0], "POST", 200)
        # The nodes look for the record themselves, so the certificate may be there already.
        self.assertIn(summary(domain), [("pending-certificate", []), ("active", [])])
        self.assertEqual((domain["proof"], [record["set"] for record in domain["records"]]), ("cname", [True, False, False]))

    def https_works(self) -> None:
        issued = self.pebble.until_served(self.nodes, HOST)
        seen = json.loads(run("curl", "--fail", "--silent", "--show-error", "--cacert", self.pebble.roots, f"https://{HOST}/"))
        self.assertEqual((seen["x-graticule-tenant"], self.served_tenants()), ("acme", ["acme"] * 3))
        # This node forwards the host's connections, so it serves them before it has heard of the certificate.
        eventually("the node knows of it", lambda: call(self.nodes[1], "GET", f"acme/domains/{HOST}")[1]["state"] == "valid")
        domain = self.follow_guide(self.nodes[1], "GET", 200)
        self.assertEqual((summary(domain), domain["state"]), (("active", []), "valid"))
        self.assertEqual((int(domain["serial"], 16), self.pebble.orders()), (int(issued, 16), 1))
        status, codes = summary(self.domain("stranger"))
        self.assertEqual((status, "points-to-other-tenant" in codes), ("unproven", True))

    def customer_moves_away(self, record: str) -> None:
        self.root.replace(record, f"{HOST}. A {OTHER_PROVIDER}")
        eventually("the old record expires", lambda: dig(HOST).values == [OTHER_PROVIDER] and not dig(HOST, "CNAME").values)
        expected = "moved", ["points-elsewhere"]
        for node in self.nodes:
            eventually(f"{node.name} notices", lambda node=node: summary(self.domain("acme", node)) == expected)
            self.assertEqual(curl(node.address, f"https://{HOST}/", self.pebble.roots)[0], 200)
        self.assertIs(self.domain("acme")["records"][0]["set"], False)

    def owner_removes(self) -> None:
        self.assertIs(self.follow_guide(self.nodes[2], "DELETE", 200)["existed"], True)
        self.assertEqual(self.served_tenants(), [404] * 3)
        for node in self.nodes:
            status, problem = call(node, "GET", f"acme/domains/{HOST}")
            self.assertEqual((status, problem["type"].rpartition(":")[2]), (404, "unknown-domain"))
            eventually(f"{node.name} no longer has the certificate", lambda node=node: not self.has_certificate(node))
        self.assertEqual((self.domain("stranger")["status"], self.pebble.orders()), ("unproven", 1))

    def follow_guide(self, node, expected_method: str, expected_status: int) -> dict:
        """Makes the next call of the guide."""
        method, path = self.calls.pop(0)
        status, answer = call(node, method, path)
        self.assertEqual((method, status), (expected_method, expected_status), answer)
        return answer

    def domain(self, tenant: str, node=None) -> dict:
        status, answer = call(node or self.nodes[0], "GET", f"{tenant}/domains/{HOST}")
        self.assertEqual(status, 200, answer)
        return answer

    def served_tenants(self) -> list[str | int]:
        """Returns for each node the tenant whose backend gets a cleartext request, or the status of the refusal."""
        responses = [curl(node.address, f"http://{HOST}/", self.pebble.roots) for node in self.nodes]
        return [json.loads(body)["x-graticule-tenant"] if status == 200 else status for status, body in responses]

    def has_certificate(self, node) -> bool:
        try:
            return bool(serial(node.address, HOST, self.pebble.roots))
        except ssl.SSLError:
            return False


def summary(domain: dict) -> tuple[str, list[str]]:
    return domain["status"], [error["code"] for error in domain["errors"]]


def call(node, method: str, path: str, body: dict | None = None) -> tuple[int, dict]:
    with contextlib.closing(http.client.HTTPConnection(node.address, 9901, TIMEOUT_S)) as connection:
        headers = node.authorization() | ({"content-type": "application/json"} if body else {})
        connection.request(method, f"/v1/tenants/{path}", json.dumps(body) if body else None, headers)
        response = connection.getresponse()
        return response.status, json.load(response)
