"""Tunnels find the largest packet that their path carries, and lose no request when that changes."""

from case import NetworkCase, until_flowing
from hosts import Shape, chain
from nodes import MESH_PORT, Fleet, Node
from streams import Stream

TWO_REGIONS = ("eu-1", "us-1")
# The headers of IP and UDP.
IPV4_BYTES, IPV6_BYTES = 28, 48
# A search ends this close to the limit of the path, which includes the room for the envelope of a detour.
TOLERANCE_BYTES = 50
BODY = bytes(range(256)) * 1_000


class Case(NetworkCase):
    def until_size(self, node: Node, peer: str, mtu: int, header_bytes: int = IPV4_BYTES) -> None:
        def has_size() -> bool:
            size = node.tunnel(peer).get("packet_bytes", 0)
            assert 0 <= mtu - header_bytes - size <= TOLERANCE_BYTES, size
            return node.metric("graticule_tunnel_packet_bytes", f'peer="{peer}"') == size

        node.until(f"the packets of {node.name} to {peer} fill an MTU of {mtu}", has_size)

    def jumbo_streams(self, fleet: Fleet) -> list[Stream]:
        """Starts the fleet with jumbo frames between us-1 and eu-1, and returns streams from eu-1 that use them."""
        fleet.network.connect("us-1", "eu-1", Shape(90, mtu=9000))
        fleet.start()
        self.until_size(fleet["eu-1"], "us-1", 9000)
        self.until_size(fleet["us-1"], "eu-1", 9000)
        return self.open_streams(fleet["us-1"], "only-eu")

    def assert_served(self, fleet: Fleet) -> None:
        self.assertEqual(fleet["us-1"].request("only-eu", body=BODY).body, BODY)


class Discovery(Case):
    def test_each_path_gets_its_size_and_probes_are_no_loss(self) -> None:
        fleet = self.new_fleet()
        mtus = {("eu-1", "us-1"): 8500, ("eu-1", "ap-1"): 1500, ("us-1", "ap-1"): 1280}
        for ends, mtu in mtus.items():
            # Only the path is narrow, not the devices at its ends.
            fleet.network.connect(*ends, Shape(40, mtu=9000))
            for source, target in ends, ends[::-1]:
                fleet.network.drop(source, target, f"meta length > {mtu}")
        fleet.start()
        for (first, second), mtu in mtus.items():
            self.until_size(fleet[first], second, mtu)
            self.until_size(fleet[second], first, mtu)
        # A busy machine can lose a handshake, but the failed probes alone would be more than this.
        self.assertLess(fleet["ap-1"].metric("graticule_tunnel_lost_bytes_total"), 30_000)
        self.assert_served(fleet)

    def test_ipv6_has_jumbo_frames(self) -> None:
        fleet = self.new_fleet(TWO_REGIONS, has_ipv6=True)
        fleet.network.connect("us-1", "eu-1", Shape(40, mtu=9000))
        self.until_size(fleet.start()["eu-1"], "us-1", 9000, IPV6_BYTES)
        self.assert_served(fleet)

    def test_random_loss_leaves_jumbo_frames_to_requests_and_control_tunnels_use_none(self) -> None:
        fleet = self.new_fleet(TWO_REGIONS)
        fleet.network.connect("us-1", "eu-1", Shape(20, loss_percent=3, mtu=9000))
        fleet["us-1"].host.set_table("count", chain("input", [f"udp dport {MESH_PORT} meta length > 1500 counter"]))
        fleet.start()["us-1"].until_outcome("only-eu", "eu")
        for _ in range(10):
            self.assert_served(fleet)
        self.until_size(fleet["eu-1"], "us-1", 9000)
        self.assertIn("counter packets 0 ", fleet["us-1"].host.table("count"))


class Shrinking(Case):
    def test_one_direction_drops_jumbo_frames_silently(self) -> None:
        fleet = self.new_fleet(TWO_REGIONS)
        streams = self.jumbo_streams(fleet)
        fleet.network.drop("eu-1", "us-1", "meta length > 1500")
        self.assert_continues_at_1500(fleet, streams)
        self.until_size(fleet["us-1"], "eu-1", 9000)

    def test_devices_get_a_smaller_mtu(self) -> None:
        fleet = self.new_fleet(TWO_REGIONS)
        streams = self.jumbo_streams(fleet)
        fleet.network.connect("us-1", "eu-1", Shape(90))
        self.assert_continues_at_1500(fleet, streams)

    def test_router_refuses_jumbo_frames_with_icmp(self) -> None:
        fleet = self.new_fleet()
        fleet.network.connect("eu-1", "ap-1", Shape(40, mtu=9000))
        fleet.network.connect("us-1", "ap-1", Shape(40))
        streams = self.jumbo_streams(fleet)
        fleet.network.route_through("eu-1", "ap-1", "us-1")
        self.assert_continues_at_1500(fleet, streams)

    def test_detour_has_smaller_links(self) -> None:
        fleet = self.new_fleet()
        streams = self.jumbo_streams(fleet)
        fleet.network.cut("us-1", "eu-1")
        fleet["us-1"].until_path("eu-1", via="ap-1")
        fleet["us-1"].until_outcome("only-eu", "eu")
        self.assert_continues_at_1500(fleet, streams)

    def test_detour_with_jumbo_frames_carries_them(self) -> None:
        fleet = self.new_fleet()
        for end in TWO_REGIONS:
            fleet.network.connect(end, "ap-1", Shape(60, mtu=9000))
        streams = self.jumbo_streams(fleet)
        fleet.network.cut("us-1", "eu-1")
        fleet["us-1"].until_path("eu-1", via="ap-1")
        fleet["us-1"].until_outcome("only-eu", "eu")
        self.assert_served(fleet)
        until_flowing(streams)
        self.until_size(fleet["eu-1"], "us-1", 9000)

    def assert_continues_at_1500(self, fleet: Fleet, streams: list[Stream]) -> None:
        self.assert_served(fleet)
        until_flowing(streams)
        self.until_size(fleet["eu-1"], "us-1", 1500)
        self.assert_served(fleet)
