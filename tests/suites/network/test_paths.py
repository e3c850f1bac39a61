"""When tunnels change between the direct path and a detour, and what happens to their streams."""

from case import NetworkCase, steadily, until_flowing
from hosts import Shape

# A path that is kept for so long does not oscillate with the probes.
STEADY_S = 5


class Paths(NetworkCase):
    def setUp(self) -> None:
        self.fleet = self.new_fleet().start()
        self.network = self.fleet.network

    def test_streams_continue_across_cuts_and_repairs(self) -> None:
        fleet = self.fleet
        # With streams from both ends, a cut of one direction hits requests as well as responses.
        streams = self.open_streams(fleet["us-1"], "only-eu") + self.open_streams(fleet["eu-1"], "only-us")
        for fail in self.network.cut, self.network.drop:
            fail("eu-1", "us-1")
            until_flowing(streams)
            fleet["eu-1"].until_path("us-1", via="ap-1")
            fleet["us-1"].until_path("eu-1", via="ap-1")
            until_flowing(streams)

            self.network.repair()
            fleet.until_direct()
            until_flowing(streams)
        for node in fleet:
            node.until("the problem is gone", lambda node=node: "link-detoured" not in node.problems())
            node.until("no metric shows a detour", lambda node=node: node.metric("graticule_peer_detoured") == 0)

    def test_much_slower_path_is_avoided(self) -> None:
        self.assert_avoided(Shape(round_trip_ms=700))

    def test_lossy_path_is_avoided(self) -> None:
        self.assert_avoided(Shape(round_trip_ms=200, loss_percent=20))

    def assert_avoided(self, shape: Shape) -> None:
        """The detour between us-1 and ap-1 takes 250 ms."""
        edge, middle = self.fleet["us-1"], self.fleet["eu-1"]
        streams = self.open_streams(edge, "only-ap")
        self.network.connect("us-1", "ap-1", shape)
        steadily("us-1 stays on the detour", STEADY_S, lambda: edge.has_path("ap-1", via="eu-1"))
        until_flowing(streams)

        body = bytes(200_000)
        before = middle.forwarded_bytes()
        edge.until("an upload is served", lambda: edge.request("only-ap", body=body).body == body)
        middle.until("it has taken the detour", lambda: middle.forwarded_bytes() - before > len(body))
