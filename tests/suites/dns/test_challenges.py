"""Pebble validates DNS-01 challenges through Unbound, the customer's CNAME and the fleet's name servers."""

from harness import ANYWHERE, RESTRICTED, Case, backend, eventually, run
from harness.clients import curl, serial
from harness.pebble import Pebble, acme_settings, domain, until_cause
from harness.replacement import add_archives, archived, replace_all
from resolvers import ZONE, delegated_fleet, dig

# Nothing listens here, so only DNS-01 can succeed for a host with this address.
OLD_PROVIDER = "127.0.0.99"


class Challenges(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.enterClassContext(backend())
        cls.pebble = cls.enterClassContext(Pebble(cls.directory))
        # Both name servers are outside the EU, so the challenges of restricted tenants cross a tunnel.
        cls.fleet, cls.root = delegated_fleet(
            cls, ("us-east", "ap-northeast", "eu-central"), acme_settings(cls.pebble.authority())
        )
        cls.nodes = cls.fleet.nodes
        cls.fleet.start()

    def test_wildcard_and_apex_are_issued_and_renewed(self):
        self.root.add(challenge_record("shop.test", "shop"), f"*.shop.test. CNAME shop.{ZONE}.")
        self.obtain("shop", ["*.shop.test", "shop.test"])
        self.assertIn("/cart", self.fetch("https://any.shop.test/cart"))
        first = serial(self.nodes[0].address, "any.shop.test", self.pebble.roots)
        self.nodes[0].admin("domains", "renew", "*.shop.test")
        self.pebble.until_served(self.nodes, "other.shop.test", replacing=first)

    def test_key_of_a_restricted_wildcard_stays_away_from_the_name_servers(self):
        self.root.add(challenge_record("sealed.test", "sealed"))
        self.obtain("sealed", ["*.sealed.test"], RESTRICTED)
        self.assertEqual([domain(node, "*.sealed.test")["has_key"] for node in self.nodes], [False, False, True])
        records = self.nodes[0].admin("domains", "sealed")
        self.assertRegex(records, rf"(?m)^_acme-challenge.sealed.test +CNAME +_acme-challenge.sealed.{ZONE} +set$")

    def test_certificate_exists_before_traffic_moves(self):
        self.root.add(challenge_record("moving.test", "moving"), f"moving.test. A {OLD_PROVIDER}")
        self.obtain("moving", ["moving.test"])
        self.assertEqual(dig("moving.test").values, [OLD_PROVIDER])
        address = dig(f"moving.{ZONE}").values[0]
        self.assertEqual(curl(address, "https://moving.test/", self.pebble.roots)[0], 200)

    def test_many_hosts_share_one_challenge_name(self):
        hosts = [f"host{number}.many.test" for number in range(12)]
        self.root.add(*(challenge_record(host, "many") for host in hosts))
        self.obtain("many", hosts, RESTRICTED)

    def test_challenge_name_is_reached_through_two_cnames(self):
        self.root.add("_acme-challenge.chain.test. CNAME _acme-challenge.agency.test.", challenge_record("agency.test", "chain"))
        self.obtain("chain", ["*.chain.test"])

    def test_wildcard_cname_that_covers_the_challenge_name_does_not_block_a_host(self):
        self.root.add(f"*.covered.test. CNAME covered.{ZONE}.")
        self.obtain("covered", ["www.covered.test"])

    def test_nothing_is_ordered_while_the_records_name_another_tenant(self):
        orders = self.pebble.orders()
        self.fleet.add_tenant("owner", f"{ANYWHERE}\nacme = false")
        self.root.add(f"www.taken.test. CNAME owner.{ZONE}.")
        self.root.add(f"taken.test. A {self.nodes[0].address}", challenge_record("taken.test", "owner"))
        self.fleet.add_tenant("stranger", match='hosts = ["www.taken.test", "taken.test"]')
        for host in "www.taken.test", "taken.test":
            self.assertEqual(until_cause(self.nodes[0], host, "names-other-tenant"), ("customer", None))
        self.assertEqual(self.pebble.orders(), orders)
        (self.fleet.documents / "tenants/stranger.toml").unlink()
        self.fleet.add_tenant("owner", match='hosts = ["www.taken.test", "taken.test"]', version=2)
        for host in "www.taken.test", "taken.test":
            self.pebble.until_served(self.nodes, host)

    def obtain(self, tenant, hosts, rules=ANYWHERE):
        """Adds a tenant, and waits for its certificates. Each must take one order, because CAs limit failed ones."""
        orders = self.pebble.orders()
        self.fleet.add_tenant(tenant, rules, match=" }, { ".join(f'host = "{host}"' for host in hosts))
        for host in hosts:
            self.pebble.until_served(self.nodes, host.replace("*", "any"))
        errors = [line for node in self.nodes for line in node.log.read_text().splitlines() if "cannot obtain" in line]
        self.assertEqual(errors, [])
        self.assertEqual(self.pebble.orders(), orders + len(hosts))

    def fetch(self, url):
        """Requests a URL at the address that DNS gives."""
        return eventually(f"{url} is served", lambda: run("curl", "--fail", "--cacert", self.pebble.roots, url))


class ArchivedWildcard(Case):
    def test_neither_the_wildcard_nor_a_host_below_it_is_ordered_after_the_loss_of_all_disks(self):
        pebble = self.enterContext(Pebble(self.directory))
        fleet, root = delegated_fleet(type(self), ("us-east", "eu-central"), acme_settings(pebble.authority()))
        add_archives(fleet)
        root.add(*(challenge_record(host, "shop") for host in ("shop.test", "www.shop.test")))
        root.add(challenge_record("late.test", "late"))
        fleet.add_tenant("shop", match='host = "*.shop.test"')
        fleet.start()
        first = pebble.until_served(fleet, "www.shop.test")
        eventually("it is archived", lambda: all(archived(node, "shop", "acme") for node in fleet))
        orders = pebble.orders()
        fleet.add_tenant("shop", match='hosts = ["*.shop.test", "www.shop.test"]', version=2)
        replace_all(fleet)
        fleet.until_ready()
        fleet.add_tenant("late")
        pebble.until_served(fleet, "late.test")
        self.assertEqual((pebble.until_served(fleet, "www.shop.test"), pebble.orders()), (first, orders + 1))


def challenge_record(host, tenant):
    return f"_acme-challenge.{host}. CNAME _acme-challenge.{tenant}.{ZONE}."
