"""A SaaS gets the wildcard of its sign-ups from Pebble, through the tenant of its page "no such workspace"."""

import json
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from harness import ANYWHERE, TIMEOUT_S, Case, backend, eventually, new_signer
from harness.clients import curl, serial
from harness.pebble import Pebble, acme_settings, domain
from resolvers import ZONE, delegated_fleet

WILDCARD = "*.app.test"
SIGN_UPS = 1_000


class Wildcard(Case):
    def setUp(self) -> None:
        self.enterContext(backend())
        self.pebble = self.enterContext(Pebble(self.directory))
        root, signup = (new_signer(self.directory / f"{name}.key") for name in ("root", "signup"))
        settings = f'history.root = ["{root}"]\nadmin.signing_key = "../signup.key"\n{acme_settings(self.pebble.authority())}'
        self.fleet, self.zone = delegated_fleet(type(self), ("eu-central", "us-east"), settings)
        self.nodes = self.fleet.nodes
        with (self.fleet.documents / "fleet.toml").open("a") as document:
            document.write('[pools.app.eu-central]\nbackends = ["127.0.0.1:3000"]\n')
            document.write(f'[signers.signup]\nkey = "{signup}"\nplans = ["pro"]\n')
        (self.fleet.documents / "plans").mkdir()
        (self.fleet.documents / "plans/pro.toml").write_text(
            f'pools = "app"\nmatch = [{{ host = "{{id}}.app.test" }}]\n{ANYWHERE}\n'
        )
        self.fleet.add_tenant("site", match=f'host = "{WILDCARD}"')
        self.fleet.start_history(all_vote=False)

    def test_thousand_sign_ups_cause_one_order(self) -> None:
        inside, outside = self.nodes
        self.zone.add(f"{WILDCARD}. CNAME site.{ZONE}.")
        tenants = [f"customer{number}" for number in range(SIGN_UPS)]
        with ThreadPoolExecutor(16) as callers:
            list(callers.map(self.sign_up, tenants[:100]))
            # These hosts resolve, so they could be ordered, while the wildcard lacks its record.
            domain(inside, WILDCARD, "unresolved")
            self.assertEqual(domain(inside, "customer0.app.test", "pending")["wildcard"], WILDCARD)
            waiting = json.loads(inside.get("/v1/tenants/customer0/domains"))
            self.assertEqual([(entry["status"], entry["errors"]) for entry in waiting["domains"]], [("pending-certificate", [])])
            self.assertEqual([record["name"] for record in waiting["zone"]["records"]], ["customer0.app.test"])
            self.zone.add(f"_acme-challenge.app.test. CNAME _acme-challenge.site.{ZONE}.")
            list(callers.map(self.sign_up, tenants[100:]))
        wildcard = self.pebble.until_served(self.nodes, "nobody.app.test")
        for node in self.nodes:
            states = [entry["state"] for entry in json.loads(node.get("/v1/domains"))["domains"]]
            self.assertEqual(states, ["valid"] * (SIGN_UPS + 1))
            self.assertEqual(
                {serial(node.address, f"{tenant}.app.test", self.pebble.roots) for tenant in tenants[::50]}, {wildcard}
            )
        self.assertEqual([self.tenant_of(host) for host in ("customer999", "nobody")], ["customer999", "site"])
        european = self.sign_up("european", residency={"allow": ["set:EU"]})
        self.assertEqual(european["rollout"].get("warnings", []), [])
        status, body = curl(outside.address, "https://european.app.test/", self.pebble.roots)
        self.assertEqual((status, json.loads(body)["via"].split()[1]), (200, inside.name))
        self.assertEqual(self.pebble.orders(), 1)

        sealed = self.sign_up("sealed", residency={"allow": ["set:EU"], "receive": "allowed"})
        self.assertIn("has a key for `sealed.app.test`", sealed["rollout"]["warnings"][0]["detail"])
        self.pebble.until_served(self.nodes, "sealed.app.test", replacing=wildcard)
        self.assertEqual([domain(node, "sealed.app.test")["has_key"] for node in self.nodes], [True, False])
        self.assertEqual(self.pebble.orders(), 2)
        self.assertNotIn("key-outside-regions", outside.get("/v1/problems"))
        names = {record["name"] for record in json.loads(inside.get("/v1/domains"))["zone"]["records"]}
        self.assertEqual(
            {name for name in names if name[0] == "_"}, {"_acme-challenge.app.test", "_acme-challenge.sealed.app.test"}
        )

        # A name in the zone is only for its tenant, and needs no proof.
        for host in f"customer1.{ZONE}", f"*.{ZONE}", ZONE:
            self.assertEqual(self.add_domain("customer0", host)["type"], "urn:graticule:admin:domain-of-zone")
        self.assertEqual(self.add_domain("customer0", f"customer0.{ZONE}")["host"], f"customer0.{ZONE}")

    def add_domain(self, tenant: str, host: str) -> Any:
        node = self.nodes[0]
        url = f"http://{node.admin_address}/v1/tenants/{tenant}/domains/{host}"
        request = Request(url, None, node.authorization(), method="PUT")
        try:
            with urlopen(request, timeout=TIMEOUT_S) as response:
                return json.load(response)
        except HTTPError as error:
            with error:
                return json.load(error)

    def sign_up(self, tenant: str, **keys: object) -> Any:
        body = json.dumps({"plan": "pro"} | keys).encode()
        node = self.nodes[0]
        request = Request(f"http://{node.admin_address}/v1/tenants/{tenant}", body, node.authorization(), method="PUT")

        def call() -> Any:
            with urlopen(request, timeout=TIMEOUT_S) as response:
                return json.load(response)

        # A call is repeated if it meets the rate limit of the API.
        return eventually(f"{tenant} has signed up", call)

    def tenant_of(self, label: str) -> Any:
        _, body = curl(self.nodes[0].address, f"https://{label}.app.test/", self.pebble.roots)
        return json.loads(body)["x-graticule-tenant"]
