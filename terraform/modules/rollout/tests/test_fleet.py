"""The order of steps after an interruption or a failure. Run with ../rollout in PYTHONPATH."""

import unittest
from unittest.mock import MagicMock, Mock, patch

from commands import RolloutError
from fleet import Fleet


def node(is_running=True, is_unconfirmed=False, region="eu"):
    mock = Mock(region=region, is_unconfirmed=lambda: is_unconfirmed, is_drained=lambda: not is_running)
    mock.configure_mock(name=f"{region}-1", host=Mock(is_running=lambda: is_running))
    return mock


def mock_fleet(**attributes):
    fleet = Mock(**{"unreachable": [], "left_out": [], "parked": [], "drained": [], **attributes})
    fleet.in_service = lambda nodes: Fleet.in_service(fleet, nodes)
    return fleet


class Recovery(unittest.TestCase):
    def test_interrupted_founder_stays_the_founder(self):
        nodes = [node(), node(is_unconfirmed=True)]
        self.assertIs(Fleet.select_founder(mock_fleet(), nodes), nodes[1])

    def test_no_second_history_is_founded_beside_an_unreachable_node(self):
        with self.assertRaisesRegex(RolloutError, "conflict with that of us-1"):
            Fleet.select_founder(mock_fleet(unreachable=[node(region="us")]), [node()])

    @patch.dict("os.environ", GRATICULE_RESTORE="")
    def test_every_archive_is_read_before_a_history_is_founded(self):
        nodes = [node(), node(), node(region="ap"), node(region="us"), node(region="us", is_unconfirmed=True)]
        fleet = mock_fleet(archived={"eu", "us"})
        fleet.select_founder = lambda candidates: Fleet.select_founder(fleet, candidates)
        self.assertEqual(Fleet.select_founders(fleet, nodes), [nodes[0], nodes[4]])
        with self.assertRaisesRegex(RolloutError, "nobody reads the archive of us"):
            Fleet.select_founders(fleet, nodes[:3])

    @patch("fleet.history")
    def test_stopped_node_starts_before_an_unconfirmed_one_restarts(self, _history):
        unconfirmed = node(is_unconfirmed=True)
        stopped = node(is_running=False)
        fleet = mock_fleet()
        Fleet.update_members(fleet, [unconfirmed, stopped])
        self.assertEqual([call.args[0].node for call in fleet.replace_revision.call_args_list], [stopped, unconfirmed])

    def test_only_stopped_nodes_outside_of_the_fleet_are_forgotten(self):
        states = {"eu-1": "dead", "us-1": "dead", "us-2": "alive", "us-3": "left"}
        contact = Mock(get=lambda _: [{"name": name, "state": state} for name, state in states.items()])
        Fleet.forget_removed(mock_fleet(nodes=[node()]), contact)
        self.assertEqual([call.args for call in contact.command.call_args_list], [("forget", "us-1"), ("forget", "us-3")])

    def test_new_node_waits_only_if_its_whole_region_is_drained(self):
        members = [node(is_running=False), node(), node(is_running=False, region="us")]
        new = [node(), node(region="us")]
        fleet = mock_fleet()
        Fleet.find_drained(fleet, members, members + new)
        self.assertEqual(fleet.in_service(members + new), [members[1], new[0]])

    @patch("fleet.health")
    def test_load_balancer_of_a_cordoned_region_is_not_awaited(self, health):
        nodes = [Mock(region="eu", is_cordoned=lambda: True), Mock(region="us", is_cordoned=lambda: False)]
        fleet = MagicMock(inventory={"load_balancers": {"eu": "eu-url", "us": "us-url"}}, shipment=Mock(pairs={}))
        Fleet.replace_revision(fleet, Mock(node=nodes[0]), "eu-url")
        Fleet.verify(fleet, nodes)
        self.assertEqual([call.args[0] for call in health.wait_for_load_balancer.call_args_list], ["us"])
