"""Nodes of the previous release, 0.3.0, work beside new ones, and take no part in detours."""

import shutil
import unittest

from case import NetworkCase, stays_refused, until_flowing
from hosts import Shape

PREVIOUS = "graticule-previous"


@unittest.skipUnless(shutil.which(PREVIOUS), ".ci/upgrade builds the previous release and runs these tests")
class PreviousRelease(NetworkCase):
    def test_old_node_is_neither_the_middle_nor_the_end_of_a_detour(self) -> None:
        fleet = self.new_fleet(programs={"ap-1": PREVIOUS}).start()
        edge = fleet["us-1"]
        for lost, kept in ("eu", "ap"), ("ap", "eu"):
            fleet.until_all_served()
            streams = self.open_streams(edge, f"only-{kept}")
            fleet.network.cut("us-1", f"{lost}-1")
            stays_refused(edge, f"only-{lost}")
            fleet[f"{kept}-1"].until_outcome(f"only-{lost}", lost)
            until_flowing(streams)
            fleet.network.repair()
            fleet.until_direct()
        fleet.until_all_served()

    def test_old_node_gets_no_jumbo_frames(self) -> None:
        fleet = self.new_fleet(["eu-1", "us-1"], programs={"us-1": PREVIOUS})
        fleet.network.connect("us-1", "eu-1", Shape(40, mtu=9000))
        fleet.start().until_all_served()
        body = bytes(500_000)
        for edge, tenant in ("us-1", "only-eu"), ("eu-1", "only-us"):
            self.assertEqual(fleet[edge].request(tenant, body=body).body, body)
        fleet["eu-1"].until("its packets fill 1,500 bytes", lambda: 1440 < fleet["eu-1"].tunnel("us-1")["packet_bytes"] <= 1472)

    def test_new_nodes_take_a_detour_beside_an_old_one(self) -> None:
        # The old node would be the nearer one.
        fleet = self.new_fleet(["eu-1", "eu-2", "us-1", "ap-1"], programs={"eu-2": PREVIOUS}).start()
        fleet.network.cut("us-1", "eu-1")
        fleet["eu-1"].until_path("us-1", via="ap-1")
        fleet.until_all_served()
