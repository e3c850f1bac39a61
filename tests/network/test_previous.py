"""Nodes of the previous release, 0.3.0, work beside new ones, and take no part in detours."""

import shutil
import unittest

from case import NetworkCase, stays_refused, until_flowing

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

    def test_new_nodes_take_a_detour_beside_an_old_one(self) -> None:
        # The old node would be the nearer one.
        fleet = self.new_fleet(["eu-1", "eu-2", "us-1", "ap-1"], programs={"eu-2": PREVIOUS}).start()
        fleet.network.cut("us-1", "eu-1")
        fleet["eu-1"].until_path("us-1", via="ap-1")
        fleet.until_all_served()
