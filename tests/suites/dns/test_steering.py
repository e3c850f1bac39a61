"""Clients on several continents resolve their tenants through Unbound, while regions fail and return."""

import itertools
import shutil
import time

from harness import ANYWHERE, RESTRICTED, Case, backend, eventually, run
from resolvers import ZONE, Root, delegated_fleet, dig

# The first two bytes of networks that the embedded database locates. They appear only inside queries.
NETWORKS = {"DE": "141.20", "PL": "149.156", "US": "18.9", "BR": "143.107", "JP": "133.11", "KR": "147.46"}
NEAREST = {"DE": "eu-central", "PL": "eu-central", "US": "us-east", "BR": "us-east", "JP": "ap-northeast", "KR": "ap-northeast"}
FAILOVER_S_MAX = 5


class Steering(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.enterClassContext(backend())
        cls.fleet, root = delegated_fleet(cls, ("eu-central", "us-east", "ap-northeast"))
        cls.nodes = {node.region: node for node in cls.fleet.nodes}
        cls.subnets = {country: itertools.cycle(range(256)) for country in NETWORKS}
        cls.fleet.add_tenant("shop")
        cls.fleet.add_tenant("sealed", RESTRICTED)
        cls.fleet.add_tenant("atlantic", 'residency = { allow = ["set:EU", "country:US"], receive = "allowed" }')
        cls.fleet.add_tenant("spread", f'{ANYWHERE}\npools.us-east.backends = ["127.0.0.1:3000"]')
        root.add(*(f"{tenant}.test. 3600 CNAME {tenant}.{ZONE}." for tenant in ("shop", "sealed", "atlantic", "spread")))
        cls.nodes["ap-northeast"].command += ("--set", f"ingress.tcp={cls.nodes['ap-northeast'].address}:5432")
        cls.fleet.add_tenant("database", f'mode = "tcp"\n{ANYWHERE}', "port = 5432")
        root.add(f"database.test. 3600 CNAME database.{ZONE}.")
        cls.add_http3(root)
        cls.fleet.start()

    @classmethod
    def add_http3(cls, root: Root) -> None:
        cls.nodes["eu-central"].command += ("--set", "ingress.http3=true")
        cls.nodes["us-east"].command += ("--set", "ingress.http3=true", "--set", "ingress.redirect_port=8443")
        shutil.copy(cls.directory / "authority/ca.pem", cls.fleet.documents / "clients.pem")
        cls.fleet.add_tenant("secure", f"redirect_http = true\n{ANYWHERE}")
        cls.fleet.add_tenant("secure-eu", f"redirect_http = true\n{RESTRICTED}")
        cls.fleet.add_tenant("mutual", f'redirect_http = true\n{ANYWHERE}\naccess = "anyone"\nconsumers.partner.ca = "clients.pem"')
        root.add(*(f"{tenant}.test. 3600 CNAME {tenant}.{ZONE}." for tenant in ("secure", "secure-eu", "mutual")))

    def setUp(self):
        self.recover()

    def test_clients_get_their_nearest_region(self):
        self.assertEqual({country: self.regions("shop", country) for country in NETWORKS}, NEAREST)
        self.assertEqual(dig("shop.test", "A", "+subnet=2001:200::/56").values, [self.nodes["ap-northeast"].address])

    def test_clients_get_only_receiving_regions(self):
        self.assertEqual({self.regions("sealed", country) for country in NETWORKS}, {"eu-central"})
        self.assertEqual([self.regions("atlantic", country) for country in ("KR", "BR")], ["eu-central", "us-east"])

    def test_clients_of_a_service_get_only_nodes_with_its_port(self):
        self.assertEqual({self.regions("database", country) for country in NETWORKS}, {"ap-northeast"})

    def test_https_record_offers_http3_only_where_the_client_gets_it(self) -> None:
        def records(tenant: str) -> list[str]:
            subnets = [f"+subnet={NETWORKS[country]}.0.0/24" for country in ("DE", "US", "JP")]
            return [" ".join(dig(f"{tenant}.test", "HTTPS", subnet).values) for subnet in subnets]

        self.assertEqual(records("secure"), ['1 . alpn="h3,h2"', '1 . alpn="h3,h2" port=8443', '1 . alpn="h2"'])
        self.assertEqual(records("secure-eu"), ['1 . alpn="h3,h2"'] * 3)
        self.assertEqual(records("mutual"), ['1 . alpn="h2"'] * 3)

    def test_answer_for_an_unknown_location_is_not_cached_for_others(self):
        for subnet in "192.0.2.0/24", "10.0.0.0/24", "0.0.0.0/0":
            self.assertTrue(dig("shop.test", "A", f"+subnet={subnet}").values)
            self.assertEqual(self.regions("shop", "JP"), "ap-northeast", subnet)

    def test_missing_types_do_not_hide_the_name(self):
        for kind in "AAAA", "CAA", "HTTPS", "MX":
            response = dig("shop.test", kind)
            self.assertEqual((response.status, response.values), ("NOERROR", []), kind)
        self.assertEqual(dig(f"nobody.{ZONE}").status, "NXDOMAIN")
        self.assertIn('"path": "/cart"', run("curl", "--silent", "--show-error", "http://shop.test/cart"))

    def test_killed_region_leaves_fresh_answers(self):
        self.assert_failover("KR", "eu-central")

    def test_killed_region_with_a_name_server_leaves_fresh_answers(self):
        self.assert_failover("BR", "eu-central")

    def test_loss_of_the_only_receiving_region_names_no_other(self):
        self.nodes["eu-central"].kill()
        eventually("the loss is noticed", lambda: self.regions("spread", "DE") == "us-east")
        self.assertEqual({self.regions("sealed", country) for country in NETWORKS}, {"eu-central"})
        # The other regions may receive this tenant's requests, but reach none of its pools.
        eventually("no node that is cut off is named", lambda: self.regions("shop", "US") == "eu-central")

    def assert_failover(self, country, substitute):
        """An overloaded machine can delay a name server, so the limit must hold in one of three attempts."""
        for _ in range(3):
            self.nodes[NEAREST[country]].kill()
            killed = time.monotonic()
            for server in self.fleet.nodes[:2]:
                if server.child.poll() is None:
                    self.until_answer(server, country, substitute)
            seconds = time.monotonic() - killed
            print(f"{NEAREST[country]} was gone after {seconds:.1f} s")
            self.assertEqual({self.regions("shop", country) for _ in range(4)}, {substitute})
            if seconds <= FAILOVER_S_MAX:
                return
            self.recover()
        self.fail(f"the failover took more than {FAILOVER_S_MAX} s")

    def recover(self):
        for node in self.fleet.nodes:
            if node.child.poll() is not None:
                node.start()
                node.until_ready()
        for server, country in itertools.product(self.fleet.nodes[:2], ("DE", "US", "JP")):
            self.until_answer(server, country, NEAREST[country])

    def until_answer(self, server, country, region):
        query = (f"shop.{ZONE}", "A", f"+subnet={NETWORKS[country]}.0.0/24")
        expected = [self.nodes[region].address]
        server.until(f"{server.name} sends {country} to {region}", lambda: dig(*query, server=server.address).values == expected)

    def regions(self, tenant, country):
        """Returns the regions in Unbound's answer for a subnet that it has not cached."""
        response = dig(f"{tenant}.test", "A", f"+subnet={NETWORKS[country]}.{next(self.subnets[country])}.0/24")
        self.assertEqual(response.status, "NOERROR", response.text)
        regions = {node.address: node.region for node in self.fleet.nodes}
        return " ".join(regions[address] for address in response.values)
