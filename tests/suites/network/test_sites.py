"""Sites that can only dial out serve through real NATs, and no POST runs twice when those fail."""

import contextlib
import time
from collections import Counter
from collections.abc import Iterator

from case import NetworkCase, steadily, until_flowing
from harness import eventually
from hosts import Shape
from nodes import Fleet, Node, router_of
from payments import Clients
from sites import Nat, Site

EDGES = ("us-1", "us-2")
NATS = {"eu": Nat(), "ap": Nat(has_random_ports=True)}
TENANTS = ("only-eu", "only-ap", "either")
CLIENTS = 8
# Longer than a tunnel outlasts an outage, so that payments in flight are lost.
CUT_S = 30
# Only two nodes can vote.
EXPECTED_PROBLEMS = {"few-voters"}
# The kernel assigns each connection to a worker by chance, so this many reach all workers.
CONNECTIONS = 16


class SitesCase(NetworkCase):
    def new_sites(self, *names: str) -> Fleet:
        """Returns two public edges and the named nodes behind NAT. The tenant `either` may be served at both sites."""
        fleet = self.new_fleet([*EDGES, *names], nats=NATS)
        fleet.add_tenant("either", NATS)
        return fleet

    def until_served(self, fleet: Fleet) -> None:
        """Waits until every worker of each edge reaches each site."""

        def serves(edge: Node, region: str) -> bool:
            for _ in range(CONNECTIONS):
                self.assertEqual(edge.request(f"only-{region}").outcome, region)
            return True

        for name in EDGES:
            for region in NATS:
                fleet[name].until(f"{name} reaches {region}", lambda name=name, region=region: serves(fleet[name], region))


class Faults(SitesCase):
    def test_no_payment_arrives_twice(self) -> None:
        fleet = self.new_sites("eu-1", "ap-1").start()
        self.until_served(fleet)
        with contextlib.ExitStack() as stack:
            self.clients = [stack.enter_context(Clients(fleet[edge], tenant, CLIENTS)) for edge in EDGES for tenant in TENANTS]
            for region, site in fleet.sites.items():
                streams = self.open_streams(fleet["us-1"], f"only-{region}")
                for label, fault in ("a flush", site.flush), ("a new address", site.change_address):
                    with self.reporting(f"{label} in {region}"):
                        fault()
                        until_flowing(streams)
                with self.reporting(f"a cut of {region}"):
                    self.cut(fleet, site, survivor="ap" if region == "eu" else "eu")
        # What a tunnel still holds arrives before a later request does.
        self.until_served(fleet)
        for clients in self.clients:
            clients.assert_at_most_once(fleet.backends.payments)
            if clients.tenant != "either":
                self.assertEqual({f"only-{region}" for region in clients.outcomes() if region in NATS}, {clients.tenant})

    def cut(self, fleet: Fleet, site: Site, survivor: str) -> None:
        with site.dropping():
            time.sleep(CUT_S)
            for edge in EDGES:
                fleet[edge].until_outcome("either", survivor)
        self.until_served(fleet)

    @contextlib.contextmanager
    def reporting(self, fault: str) -> Iterator[None]:
        """Prints which payments have failed from the start of a fault until all clients are served again."""
        before = self.outcomes()
        yield
        for clients in self.clients:
            wanted = served(clients.outcomes()) + 2 * CLIENTS
            eventually("payments are served", lambda clients=clients, wanted=wanted: served(clients.outcomes()) >= wanted)
        during = self.outcomes() - before
        failed = {f"{tenant}: {outcome}": count for (tenant, outcome), count in during.items() if outcome not in NATS}
        print(f"\n{fault}: {sum(failed.values())} of {during.total()} payments failed {failed or ''}", end=" ")

    def outcomes(self) -> Counter[tuple[str, str]]:
        return Counter((clients.tenant, outcome) for clients in self.clients for outcome in clients.outcomes().elements())


class Members(SitesCase):
    def test_sites_are_members_without_a_vote_or_a_problem(self) -> None:
        fleet = self.new_sites("eu-1", "eu-2", "ap-1")
        for edge in EDGES:
            fleet.network.connect(edge, router_of("ap"), Shape(200, mtu=1280))
        fleet.start(has_history=True)
        self.until_served(fleet)

        # No request keeps the mappings open.
        time.sleep(NATS["eu"].idle_timeout_s * 1.5)
        body = bytes(range(256)) * 1000
        for region in NATS:
            response = fleet["us-2"].request(f"only-{region}", f"/upload/{region}", body)
            self.assertEqual((response.outcome, response.body), (region, body))

        self.assertLessEqual(set(fleet["us-1"].get_json("/v1/history")["voters"]), set(EDGES))
        for node in fleet:
            self.assertEqual([peer["alive"] for peer in node.get_json("/v1/nodes")], [True] * len(fleet.nodes), node.name)
            steadily(f"{node.name} sees no fault of the mesh", 2, lambda node=node: self.assert_no_fault(node))

        # Two nodes share the site's address, and each serves while the other restarts.
        with Clients(fleet["us-1"], "only-eu", CLIENTS) as clients:
            for node in fleet["eu-1"], fleet["eu-2"]:
                node.stop()
                node.start()
                node.until_ready()
                self.until_serving(fleet, node)
        clients.assert_at_most_once(fleet.backends.payments)
        self.assertEqual(set(clients.outcomes()), {"eu"})

    def assert_no_fault(self, node: Node) -> None:
        self.assertEqual(node.problems() - EXPECTED_PROBLEMS, set())

    def until_serving(self, fleet: Fleet, node: Node) -> None:
        arrivals = fleet.backends.payments
        since = len(arrivals)
        node.until(f"{node.name} serves", lambda: any(arrival.caller == node.address for arrival in arrivals[since:]))


def served(outcomes: Counter[str]) -> int:
    return sum(outcomes[region] for region in NATS)
