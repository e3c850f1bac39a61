"""The order of steps after an interruption or a failure. Run with ../rollout in PYTHONPATH."""

import unittest
from unittest.mock import Mock, patch

from fleet import Fleet


def node(is_member=True, is_running=True, is_unconfirmed=False):
    return Mock(last_good=lambda: is_member, is_unconfirmed=lambda: is_unconfirmed, host=Mock(is_running=lambda: is_running))


@patch("fleet.history")
class Recovery(unittest.TestCase):
    def test_interrupted_founder_stays_the_founder(self, _history):
        nodes = [node(is_member=False), node(is_member=False, is_unconfirmed=True)]
        fleet = Mock(nodes=nodes, desired=dict.fromkeys(nodes))
        Fleet.converge(fleet)
        fleet.found.assert_called_once_with(nodes[1])

    def test_stopped_node_starts_before_an_unconfirmed_one_restarts(self, _history):
        unconfirmed, stopped = node(is_unconfirmed=True), node(is_running=False)
        fleet = Mock(certificates=Mock(update_trust=lambda _: False))
        Fleet.update_members(fleet, [unconfirmed, stopped])
        self.assertEqual([call.args[0] for call in fleet.replace_revision.call_args_list], [stopped, unconfirmed])
