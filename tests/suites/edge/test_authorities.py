"""One node with CAs that have special requirements or fail, and with damaged files."""

import secrets
import signal
import time

from harness import REGIONS, Case, Fleet, eventually, self_signed
from harness.clients import serial
from harness.pebble import DAY_S, NameServer, Pebble, acme_settings, certificate_file, domain

HOST = "shop.test"


class Authorities(Case):
    def setUp(self):
        self.directory /= self._testMethodName
        self.directory.mkdir()
        self.names = self.enterContext(NameServer(self.directory))

    def test_valid_authorization_needs_no_challenge(self):
        pebble = self.pebble(reuses_authorizations=True)
        self.renew(self.node(pebble.authority()), pebble)
        self.assertEqual((pebble.orders(), pebble.validations()), (2, 1))

    def test_renewal_follows_ari_and_names_the_replaced_certificate(self):
        pebble = self.pebble(lifetime_s=9 * DAY_S)
        node = self.node(pebble.authority())
        # Pebble suggests days 5 to 7. Without ARI, the node would renew after 4.5 days.
        expires = domain(node, HOST)["expires"]
        eventually("the renewal is in the window", lambda: 1.99 < (expires - domain(node, HOST)["renews"]) / DAY_S < 4.01)
        self.renew(node, pebble)
        self.assertEqual(pebble.count("ARI: order .* is a replacement"), 1)

    def test_file_is_replaced_without_a_gap(self):
        pebble = self.pebble()
        pair = self_signed(self.directory / "pairs", HOST)
        node = self.node(pebble.authority(), settings='ingress.certificates = "../pairs"')
        eventually("the node can order", lambda: domain(node, HOST, "file")["orderer"])
        node.admin("domains", "renew", HOST)
        self.assertNotIn(int(serial(node.address, HOST, pair[0]), 16), pebble.serials())
        pebble.kill()
        for file in pair:
            file.unlink()
        self.assertEqual({int(pebble.until_served([node], HOST), 16)}, pebble.serials())

    def test_profile_is_requested(self):
        # Pebble picks a random profile for an order without one.
        pebble = self.pebble(profiles={f"days-{days}": {"validityPeriod": days * DAY_S} for days in range(1, 50)})
        node = self.node(pebble.authority('profile = "days-6"'))
        self.assertAlmostEqual(domain(node, HOST)["expires"], time.time() + 6 * DAY_S, delta=600)

    def test_external_account_is_bound(self):
        key = secrets.token_urlsafe(32)
        (self.directory / "eab.key").write_text(f"{key}\n")
        pebble = self.pebble(externalAccountBindingRequired=True, externalAccountMACKeys={"k1": key})
        pebble.until_served([self.node(pebble.authority('eab = { id = "k1", key_file = "../eab.key" }'))], HOST)
        self.assertEqual(pebble.count('Successful newAccount Binding with CA using kid "k1"'), 1)

    def test_missing_external_account_is_reported(self):
        node = self.node(self.pebble(externalAccountBindingRequired=True).authority())
        eventually("the error is shown", lambda: "external" in node.admin("domains").lower())

    def test_fallback_issues_if_others_are_down_or_refuse(self):
        down = Pebble(self.directory, port=14001)
        refusing = self.pebble(port=14002, domainBlocklist=[HOST])
        fallback = self.pebble()
        node = self.node(down.authority(), refusing.authority(), fallback.authority(), hosts=[HOST, "other.test"])
        fallback.until_served([node], HOST)
        refusing.until_served([node], "other.test")
        self.assertEqual(fallback.orders(), 1)

    def test_node_restarts_and_serves_while_the_ca_hangs(self):
        pebble = self.pebble()
        node = self.node(pebble.authority())
        first = pebble.until_served([node], HOST)
        pebble.child.send_signal(signal.SIGSTOP)
        node.stop()
        node.start()
        node.until_ready()
        self.assertEqual(serial(node.address, HOST, pebble.roots), first)

    def test_ca_may_forget_account_and_certificate(self):
        pebble = self.pebble()
        node = self.node(pebble.authority())
        first = pebble.until_served([node], HOST)
        pebble.kill()
        pebble.start()
        node.admin("domains", "renew", HOST)
        pebble.until_served([node], HOST, replacing=first)

    def test_rejected_nonces_are_retried(self):
        pebble = Pebble(self.directory)
        # At this rate, some request is almost certainly rejected three times in a row, after which the library gives up.
        pebble.environment["PEBBLE_WFE_NONCEREJECT"] = "35"
        self.enterContext(pebble)
        hosts = [f"shop-{number}.test" for number in range(10)]
        node = self.node(pebble.authority(), hosts=hosts)
        for host in hosts:
            pebble.until_served([node], host)
        self.assertEqual(pebble.orders(), len(hosts))

    def test_empty_files_are_replaced(self):
        pebble = self.pebble()
        node = self.node(pebble.authority())
        first = pebble.until_served([node], HOST)
        node.stop()
        for file in certificate_file(node, HOST), node.home / "data/acme/accounts.json":
            self.assertTrue(file.read_text())
            file.write_text("")
        node.start()
        pebble.until_served([node], HOST, replacing=first)

    def test_deleted_file_does_not_prevent_renewal(self):
        pebble = self.pebble()
        node = self.node(pebble.authority())
        file = certificate_file(node, HOST)
        eventually("the certificate is saved", lambda: "CERTIFICATE" in file.read_text())
        file.unlink()
        self.renew(node, pebble)
        eventually("the certificate is saved again", lambda: "CERTIFICATE" in file.read_text())

    def test_names_too_long_for_a_subject_or_a_file_survive_a_restart(self):
        hosts = ["a" * 63 + ".test", ("b" * 63 + ".") * 3 + "b" * 56 + ".test"]
        pebble = self.pebble()
        node = self.node(pebble.authority(), hosts=hosts)
        serials = [pebble.until_served([node], host) for host in hosts]
        node.stop()
        node.start()
        self.assertEqual([pebble.until_served([node], host) for host in hosts], serials)

    def pebble(self, **settings):
        return self.enterContext(Pebble(self.directory, **settings))

    def node(self, *authorities, hosts=(HOST,), settings=""):
        fleet = self.enterContext(Fleet(self.directory, f"{acme_settings(*authorities)}\n{settings}", ["eu-central"]))
        for host in hosts:
            self.names.add(host, REGIONS["eu-central"][0])
        fleet.add_tenant("shop", match=f"hosts = {list(hosts)}")
        fleet.start()
        return fleet.nodes[0]

    def renew(self, node, pebble):
        first = pebble.until_served([node], HOST)
        node.admin("domains", "renew", HOST)
        pebble.until_served([node], HOST, replacing=first)
