"""Tunnels find the largest packet that their path carries."""

from harness import MESH_PORT
from hosts import Shape, chain
from sizes import IPV6_BYTES, TWO_REGIONS, SizeCase


class Discovery(SizeCase):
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
