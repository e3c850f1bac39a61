"""No request fails, and streams continue, when a path ceases to carry jumbo frames or a detour replaces it."""

from case import until_flowing
from hosts import Shape
from nodes import Fleet
from sizes import TWO_REGIONS, SizeCase
from streams import Stream


class Shrinking(SizeCase):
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

    def jumbo_streams(self, fleet: Fleet) -> list[Stream]:
        """Starts the fleet with jumbo frames between us-1 and eu-1, and returns streams from eu-1 that use them."""
        fleet.network.connect("us-1", "eu-1", Shape(90, mtu=9000))
        fleet.start()
        self.until_size(fleet["eu-1"], "us-1", 9000)
        self.until_size(fleet["us-1"], "eu-1", 9000)
        return self.open_streams(fleet["us-1"], "only-eu")

    def assert_continues_at_1500(self, fleet: Fleet, streams: list[Stream]) -> None:
        self.assert_served(fleet)
        until_flowing(streams)
        self.until_size(fleet["eu-1"], "us-1", 1500)
        self.assert_served(fleet)
