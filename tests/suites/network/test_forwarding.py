"""What the node in the middle of a detour learns, and how an operator keeps it from forwarding."""

import secrets

from case import NetworkCase, stays_refused
from harness import eventually
from harness.residue import files, memory, search


class Secrecy(NetworkCase):
    def test_forwarding_node_has_nothing_of_the_requests(self) -> None:
        fleet = self.new_fleet().start()
        edge, middle, serving = fleet["us-1"], fleet["ap-1"], fleet["eu-1"]
        fleet.network.cut("us-1", "eu-1")
        edge.until_path("eu-1", via="ap-1")

        markers = {"path": secrets.token_hex(16), "body": secrets.token_hex(16)}
        needles = {name: [marker.encode()] for name, marker in markers.items()}
        body = markers["body"].encode() * 1000
        before = middle.forwarded_bytes()

        def is_found_at_the_serving_node() -> bool:
            for _ in range(5):
                assert edge.request("only-eu", f"/{markers['path']}", body).body == body
            # The host is in the documents, which shows that the search reads this node's memory.
            found = search(needles | {"host": [b"only-eu.test"]}, memory(middle))
            if found != {"host"}:
                raise RuntimeError(f"the memory of {middle.name} has {found}")
            return search(needles, memory(serving)) == set(needles)

        eventually("the same search finds the requests in the memory of the serving node", is_found_at_the_serving_node)
        middle.until("it has forwarded requests and responses", lambda: middle.forwarded_bytes() - before > 10 * len(body))
        eventually("the path is on the disk of the serving node", lambda: "path" in search(needles, files(serving)))
        middle.stop()
        self.assertEqual(search(needles, files(middle)), set())


class Settings(NetworkCase):
    def test_detours_can_be_turned_off(self) -> None:
        self.assert_forbids("[detours]\nenabled = false", permitting="")

    def test_region_can_be_excluded(self) -> None:
        # An excluded region can still be the end of a detour.
        self.assert_forbids('[detours]\nexclude_regions = ["ap"]', permitting='[detours]\nexclude_regions = ["eu", "us"]')

    def assert_forbids(self, forbidding: str, permitting: str) -> None:
        fleet = self.new_fleet(settings=forbidding).start()
        edge, middle = fleet["us-1"], fleet["ap-1"]
        fleet.network.cut("us-1", "eu-1")
        stays_refused(edge, "only-eu")
        self.assertEqual(middle.forwarded_bytes(), 0)
        edge.until_outcome("only-ap", "ap")

        fleet.configure(permitting)
        edge.until_path("eu-1", via="ap-1")
        edge.until_outcome("only-eu", "eu")

        fleet.configure(forbidding)
        for node in fleet:
            node.until(
                f"{node.name} has the change", lambda node=node: node.metric("graticule_fleet_document_version") == fleet.version
            )
        stays_refused(edge, "only-eu")
        forwarded = middle.forwarded_bytes()
        stays_refused(edge, "only-eu")
        self.assertEqual(middle.forwarded_bytes(), forwarded)
