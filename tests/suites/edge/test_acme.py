"""Three regions obtain certificates from Pebble for tenants that are added while they run."""

import json
import shutil
import ssl
import time

from harness import ANYWHERE, RESTRICTED, Case, Fleet, Process, backend, eventually
from harness.clients import CLIENT, chromium, curl, serial
from harness.pebble import DAY_S, NameServer, Pebble, acme_settings, certificate_file, domain
from harness.residue import assert_only_inside

ISSUED = 'graticule_acme_orders_total{result="issued"}'
# Each of these rules would refuse or redirect an ordinary request of the CA, which sends three for each challenge.
GUARDED = f"""{RESTRICTED}
redirect_http = true
access = "consumers"
consumers.app.keys = ["{"5a" * 32}"]
networks.allow = ["{CLIENT}/32"]
budgets.all = {{ rate = "1/h", burst = 1, per = "address" }}"""


class Acme(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.enterClassContext(backend())
        cls.names = cls.enterClassContext(NameServer(cls.directory))
        cls.pebble = cls.enterClassContext(Pebble(cls.directory))
        cls.roots = cls.pebble.roots
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, acme_settings(cls.pebble.authority())))
        cls.nodes = cls.fleet.nodes
        *cls.inside, cls.outside = cls.nodes
        cls.fleet.start()

    def test_added_tenant_is_served_everywhere_from_one_order(self):
        orders = self.pebble.orders()
        issued = sum(node.metric(ISSUED) for node in self.nodes)
        self.obtain("shop")
        for node in self.nodes:
            self.assertEqual(curl(node.address, "https://shop.test/", self.roots)[0], 200)
            self.assertEqual(chromium(node.address, "https://shop.test/cart", self.roots)["path"], "/cart")
            self.assertTrue(domain(node, "shop.test")["has_key"])
        self.assertEqual(self.pebble.orders(), orders + 1)
        self.assertEqual(sum(node.metric(ISSUED) for node in self.nodes), issued + 1)

    def test_outside_node_answers_the_challenge_and_never_has_the_key(self):
        orders = self.pebble.orders()
        self.obtain("sealed", RESTRICTED)
        entry = domain(self.outside, "sealed.test")
        self.assertEqual((entry["has_key"], sorted(entry["regions"])), (False, ["eu-central", "eu-west"]))
        key = certificate_file(self.inside[0], "sealed.test")
        eventually("the key is saved", key.exists)
        self.assertEqual(key.stat().st_mode & 0o077, 0)
        assert_only_inside(self.inside, self.outside, "sealed.test", key, self.roots)
        self.assertEqual(self.pebble.orders(), orders + 1)

    def test_narrowed_rules_replace_the_key_and_delete_it_outside(self):
        first = self.obtain("moving")
        self.fleet.add_tenant("moving", RESTRICTED, version=2)
        self.pebble.until_served(self.nodes, "moving.test", replacing=first)
        eventually("the key is deleted", lambda: "PRIVATE KEY" not in certificate_file(self.outside, "moving.test").read_text())

    def test_http_challenge_passes_nat_and_all_rules(self):
        self.obtain("port80", GUARDED, self.forwarder("127.0.0.80", 80))
        self.assertGreater(self.pebble.http_validations("port80.test"), 0)
        url = "port80.test/.well-known/acme-challenge/unknown"
        self.assertEqual(curl(self.inside[0].address, "http://port80.test/", self.roots)[0], 308)
        self.assertEqual(curl(self.inside[0].address, f"http://{url}", self.roots)[0], 308, "no credential is asked for in cleartext")
        self.assertEqual(curl(self.outside.address, f"https://{url}", self.roots)[0], 401)

    def test_tls_challenge_passes_nat_and_all_rules(self):
        self.obtain("port443", GUARDED, self.forwarder("127.0.0.43", 443))
        self.assertEqual(self.pebble.http_validations("port443.test"), 0)

    def test_unknown_token_reaches_the_backend(self):
        self.obtain("legacy")
        path = "/.well-known/acme-challenge/token-of-the-backend"
        for node in self.nodes:
            status, body = curl(node.address, f"http://legacy.test{path}", self.roots)
            self.assertEqual((status, json.loads(body).get("path")), (200, path))

    def test_domains_explains_each_host(self):
        orders = self.pebble.orders()
        self.names.add("manual.test", self.outside.address)
        self.fleet.add_tenant("manual", f"{ANYWHERE}\nacme = false")
        self.fleet.add_tenant("wild", match='host = "*.wild.test"')
        self.fleet.add_tenant("nowhere")
        self.obtain("listed")
        for node in self.nodes:
            domain(node, "manual.test", "unmanaged")
            domain(node, "nowhere.test", "unresolved")
            (entry,) = json.loads(node.admin("domains", "listed", "--json"))["domains"]
            self.assertEqual((entry["host"], entry["tenant"], entry["state"]), ("listed.test", "listed", "valid"))
            self.assertAlmostEqual(entry["expires"], time.time() + 90 * DAY_S, delta=600)
        text = self.outside.admin("domains")
        self.assertRegex(text, r"listed\.test .*valid")
        self.assertIn(f"accounturi=https://127.0.0.1:{self.pebble.port}/my-account/", text)
        self.assertRegex(self.outside.admin("domains", "wild"), r"(?s)\*\.wild\.test.*label")
        self.assertRaises(ssl.SSLError, serial, self.outside.address, "a.wild.test", self.roots)
        self.assertEqual(self.pebble.orders(), orders + 1)

    def test_renew_revokes_only_on_request(self):
        current = self.obtain("leaked", RESTRICTED)
        # At least one of these nodes does not order the certificate itself.
        for node, options, status in (self.inside[0], [], "Valid"), (self.outside, ["--revoke"], "Revoked"):
            previous = current
            node.admin("domains", "renew", "leaked.test", *options)
            current = self.pebble.until_served(self.nodes, "leaked.test", replacing=previous)
            eventually(f"the old certificate is {status}", lambda old=previous, status=status: self.pebble.status(old) == status)
            self.assertEqual(self.pebble.status(current), "Valid")

    def test_wiped_node_copies_certificates_and_orders_nothing(self):
        first = self.obtain("kept")
        orders = self.pebble.orders()
        orderer = domain(self.outside, "kept.test")["orderer"]
        (node,) = (node for node in self.nodes if node.name == orderer)
        node.stop()
        shutil.rmtree(node.home / "data")
        node.start()
        self.assertEqual(self.pebble.until_served(self.nodes, "kept.test"), first)
        eventually("the node is the orderer again", lambda: domain(node, "kept.test")["orderer"] == orderer)
        self.obtain("later")
        self.assertEqual(self.pebble.orders(), orders + 1)

    def obtain(self, tenant, rules=ANYWHERE, address=None):
        """Adds a tenant whose name resolves to `address` or the outside node, and returns its certificate's serial number."""
        self.names.add(f"{tenant}.test", address or self.outside.address)
        self.fleet.add_tenant(tenant, rules)
        return self.pebble.until_served(self.nodes, f"{tenant}.test")

    def forwarder(self, address, port):
        """Forwards one port of an address that no node knows to the outside node, and returns the address."""
        configuration = self.directory / f"haproxy-{port}.cfg"
        configuration.write_text(f"""global
    maxconn 100
listen nat
    bind {address}:{port}
    timeout connect 1m
    timeout client 1m
    timeout server 1m
    server node {self.outside.address}:{port}
""")
        haproxy = self.enterContext(Process(configuration.with_suffix(".log"), "haproxy", "-db", "-f", configuration))
        haproxy.until_listening(address, port)
        return address
