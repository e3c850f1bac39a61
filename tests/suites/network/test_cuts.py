"""One of the links between three regions is cut, and everything takes the detour through the third region."""

import time
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor

from backends import PORT
from case import NetworkCase
from harness import eventually
from hosts import Network
from nodes import BACKENDS, REGIONS, Fleet, Node, countries

# The nodes at the ends of the link that fails. The first one leads the history.
ENDS = (("eu-1", "us-1"), ("us-1", "eu-1"))


class BothDirections(NetworkCase):
    """These tests share a fleet whose link stays cut."""

    fleet: Fleet

    @staticmethod
    def cut(network: Network) -> None:
        network.cut("eu-1", "us-1")

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.fleet = cls.enterClassContext(Fleet(cls.directory))
        cls.fleet.add_tenant("cached", REGIONS, rules="cache = true")
        cls.fleet.start(has_history=True).until_all_served()
        cls.cut(cls.fleet.network)

    def tearDown(self) -> None:
        self.assert_no_panic(self.fleet)

    def sign_up(self, node: Node, tenant: str, regions: Collection[str], **keys: object) -> None:
        document = {"match": [{"host": f"{tenant}.test"}], "residency": {"allow": countries(regions)}, **keys}
        document["pools"] = {region: {"backends": [f"{BACKENDS[region]}:{PORT}"]} for region in regions}

        def is_accepted() -> bool:
            response = node.call("PUT", f"/v1/tenants/{tenant}", document)
            assert response.status in (200, 201), response.body
            return True

        node.until(f"{node.name} accepts the sign-up of {tenant}", is_accepted)

    def test_every_tenant_is_served_from_every_region(self) -> None:
        self.fleet.until_all_served()

    def test_sign_ups_work_everywhere(self) -> None:
        for node in self.fleet:
            self.sign_up(node, f"new-{node.region}", [node.region])
        for node in self.fleet:
            for region in REGIONS:
                node.until_outcome(f"new-{region}", region)
            node.until(f"{node.name} knows the leader", lambda node=node: node.get_json("/v1/history")["leader"])

    def test_strict_limit_admits_everywhere_and_no_more_than_its_rate(self) -> None:
        rate, burst = 10, 6
        # The budget is new, so no node can have a lease from before the cut.
        self.sign_up(
            self.fleet["ap-1"], "strict", REGIONS, budgets={"all": {"rate": f"{rate}/s", "burst": burst, "strict": True}}
        )
        for node in self.fleet:
            node.until_outcome("strict", node.region)

        def flood(node: Node) -> int:
            outcomes: list[str] = []

            def has_both() -> bool:
                outcomes.extend(node.request("strict").outcome for _ in range(20))
                return {node.region, "budget-exceeded"} <= set(outcomes)

            node.until(f"{node.name} admits some requests and rejects others", has_both)
            return outcomes.count(node.region)

        began = time.monotonic()
        with ThreadPoolExecutor() as pool:
            admitted = sum(pool.map(flood, self.fleet))
        self.assertLessEqual(admitted, rate * (time.monotonic() - began) * 1.001 + burst)

    def test_purge_is_confirmed_across_the_cut(self) -> None:
        def editions() -> set[str]:
            return {node.request("cached", "/cached").body.decode() for node in self.fleet}

        backends = self.fleet.backends
        for name, _ in ENDS:
            eventually("all nodes have the response", lambda: editions() == {backends.edition})
            old, backends.edition = backends.edition, f"purged at {name}"
            self.assertEqual(editions(), {old})
            eventually(
                f"all nodes confirm a purge at {name}", lambda name=name: [self.fleet[name].admin("purge", "cached", "--all")]
            )
            self.assertEqual(editions(), {backends.edition})

    def test_cordon_is_confirmed_across_the_cut(self) -> None:
        for name, target in ENDS:
            self.order(self.fleet[name], "cordon", self.fleet[target], ready_status=503)
            self.order(self.fleet[name], "uncordon", self.fleet[target], ready_status=200)

    def order(self, node: Node, command: str, target: Node, ready_status: int) -> None:
        eventually(f"{target.name} confirms {command} at {node.name}", lambda: [node.admin(command, target.name)])
        target.until(f"{command} is in force", lambda: target.call("GET", "/v1/ready").status == ready_status)

    def test_detour_is_shown_and_the_link_stays_a_problem(self) -> None:
        for name, peer in ENDS:
            node = self.fleet[name]
            node.until_path(peer, via="ap-1")
            node.until_path("ap-1", via=None)
            node.until("the link is a problem", lambda node=node: "link-detoured" in node.problems())
            node.until("a metric shows it", lambda node=node, peer=peer: node.metric("graticule_peer_detoured", f'"{peer}"') == 1)
            tenant = f"only-{self.fleet[peer].region}"
            node.until("`why` shows it", lambda node=node, tenant=tenant: "via ap-1" in node.admin("why", "--tenant", tenant))
        self.assertGreater(self.fleet["ap-1"].forwarded_bytes(), 0)


class OneDirection(BothDirections):
    @staticmethod
    def cut(network: Network) -> None:
        network.drop("us-1", "eu-1")
