"""Tunnels take a detour around a link that passes pings, but not everything that they need."""

from case import NetworkCase, steadily, until_flowing
from harness import MESH_PORT

# Longer than a good direct path takes to end a detour.
STEADY_S = 12


class Filters(NetworkCase):
    def test_path_that_drops_quic_is_avoided(self) -> None:
        self.assert_filter_is_bypassed("meta l4proto udp @th,64,8 >= 0x40")

    def test_path_that_drops_large_packets_is_avoided(self) -> None:
        self.assert_filter_is_bypassed("meta length > 1100")

    def test_path_that_drops_the_ports_of_workers_is_avoided(self) -> None:
        self.assert_filter_is_bypassed(f"udp dport != {MESH_PORT}")

    def assert_filter_is_bypassed(self, condition: str) -> None:
        fleet = self.new_fleet().start()
        edge = fleet["us-1"]
        streams = self.open_streams(edge, "only-eu")
        fleet.network.drop("eu-1", "us-1", condition)
        steadily("us-1 stays on the detour", STEADY_S, lambda: edge.has_path("eu-1", via="ap-1"))
        until_flowing(streams)
        body = bytes(200_000)
        self.assertEqual(edge.request("only-eu", body=body).body, body)
