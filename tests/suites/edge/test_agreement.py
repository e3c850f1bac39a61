"""The regions of a fleet agree about their CAs, although accounts, settings and files differ."""

import json
import secrets
import time

from faulty_ca import FaultyCa, web_page
from faulty_case import HOST, FaultyCase, reconfigure, restart
from harness import Node, eventually, self_signed
from harness.clients import serial
from harness.pebble import domain

REGIONS = ("eu-central", "eu-west", "us-east")
# With this many, each region orders some.
HOSTS = [f"shop{number}.test" for number in range(9)]


class Agreement(FaultyCase):
    def test_one_node_with_another_ca_replaces_nothing_until_the_fleet_follows(self) -> None:
        production, trial = self.ca(), self.ca(14001)
        first, odd = self.prepare(production.authority(), regions=REGIONS[:2])
        self.add("shop", *HOSTS)
        first.start()
        odd.start()
        serials = [production.until_served([first, odd], host) for host in HOSTS]
        entry = domain(odd, HOSTS[0])
        self.assertEqual((entry["issuer"].startswith("Pebble Intermediate CA"), entry["directory"]), (True, production.url))
        self.assertIn(entry["issuer"], odd.admin("domains"))

        reconfigure(odd, production.authority(), trial.authority())
        restart(odd)
        eventually("the node is named", lambda: f"node `{odd.name}` lists {trial.url}" in first.admin("domains", "accounts"))
        eventually("one node orders", lambda: {domain(first, host)["orderer"] for host in HOSTS} == {first.name})
        self.add("new", HOST)
        production.until_served([first, odd], HOST)
        first.stop()
        eventually("the odd node is alone", lambda: domain(odd, HOST)["orderer"] == odd.name)
        # This is longer than a new leader waits.
        time.sleep(6)
        self.assertEqual([production.until_served([odd], host) for host in HOSTS], serials)
        self.assertEqual(trial.orders(), 0)

        reconfigure(first, production.authority(), trial.authority())
        first.start()
        for host in HOSTS:
            trial.until_served([first, odd], host)

    def test_single_use_binding_serves_all_regions_and_is_shared_only_at_need(self) -> None:
        ca, authority = self.ca_with_bindings()
        nodes = self.prepare(authority, regions=REGIONS)
        self.fleet.start()
        self.add("shop", *HOSTS)
        for host in HOSTS:
            ca.until_served(nodes, host)
        (holder,) = filter(has_account, nodes)
        # Only the region in Ireland or that in Germany receives it.
        borrower, country = (nodes[0], "DE") if holder is nodes[1] else (nodes[1], "IE")
        self.add("sealed", HOST, rules=f'residency = {{ allow = ["country:{country}"], receive = "allowed" }}')
        ca.until_served([borrower], HOST)
        self.assertEqual(set(filter(has_account, nodes)), {holder, borrower})
        self.assertEqual(len(ca.accounts), 1)

    def test_single_use_binding_outlasts_a_lost_response(self) -> None:
        ca, authority = self.ca_with_bindings()
        ca.refuse("new-account", web_page(504), 1, is_processed=True)
        ca.refuse("new-account", web_page(503), 1)
        ca.until_served([self.start(authority)], HOST)

    def test_deactivated_account_is_replaced_with_a_new_binding(self) -> None:
        ca, authority = self.ca_with_bindings()
        node = self.start(authority)
        first = ca.until_served([node], HOST)
        ca.deactivate_accounts()
        with self.assertRaisesRegex(AssertionError, "HTTP 403"):
            node.admin("domains", "renew", HOST)
        self.assertEqual([account["state"] for account in accounts(node)], ["refused"])
        reconfigure(node, '"k1"', '"k2"')
        restart(node)
        ca.until_served([node], HOST, replacing=first)
        self.assertEqual([(account["url"], account["external_account"]) for account in accounts(node)], [(ca.accounts[1], "k2")])

    def test_accounts_are_listed_renewed_and_replaced(self) -> None:
        ca = self.ca()
        node, other = self.prepare(ca.authority(), regions=REGIONS[:2])
        self.add("shop", HOST)
        self.fleet.start()
        first = ca.until_served([node, other], HOST)
        eventually("both accounts are known", lambda: len(accounts(node)) == 2)
        own, others = (account["url"] for account in accounts(node))
        self.assertCountEqual([own, others], ca.accounts)
        node.admin("domains", "accounts", "renew", "--region", other.region)
        self.assertEqual([account["url"] for account in accounts(node)], [own, ca.accounts[2]])
        with self.assertRaisesRegex(AssertionError, "no account in use matches"):
            node.admin("domains", "accounts", "renew", "--region", "nowhere")
        ca.deactivate_accounts()
        node.admin("domains", "renew", HOST)
        ca.until_served([node, other], HOST, replacing=first)
        self.assertEqual(len(ca.accounts), 4)

    def test_file_stops_orders_only_if_all_nodes_have_it(self) -> None:
        ca = self.ca()
        with_files, without = self.prepare(ca.authority(), regions=REGIONS[:2])
        roots = [self_signed(with_files.home / "pairs", host)[0] for host in HOSTS]
        for node in with_files, without:
            self_signed(node.home / "pairs", HOST)
            reconfigure(node, "[mesh]", 'ingress.certificates = "pairs"\n[mesh]')
        self.fleet.start()
        self.add("shop", HOST, *HOSTS)
        for host, root in zip(HOSTS, roots, strict=True):
            self.assertNotEqual(ca.until_served([without], host), serial(with_files.address, host, root))
        self.assertIn(with_files.name, {domain(without, host)["orderer"] for host in HOSTS})
        self.assertEqual(ca.orders(), len(HOSTS))

    def ca_with_bindings(self) -> tuple[FaultyCa, str]:
        """Returns a CA that accepts each of the keys `k1` and `k2` once, and its setting with the first."""
        key = secrets.token_urlsafe(32)
        (self.directory / "eab.key").write_text(key)
        ca = self.ca(externalAccountBindingRequired=True, externalAccountMACKeys={"k1": key, "k2": key})
        ca.accept_bindings_once()
        return ca, ca.authority('eab = { id = "k1", key_file = "../eab.key" }')


def accounts(node: Node) -> list[dict]:
    return json.loads(node.admin("domains", "accounts", "--json"))["accounts"]


def has_account(node: Node) -> bool:
    return (node.home / "data/acme/accounts.json").exists()
