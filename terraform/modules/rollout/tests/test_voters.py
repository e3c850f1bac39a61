"""The selection of voters. Run with ../rollout in PYTHONPATH."""

import unittest
from types import SimpleNamespace
from unittest.mock import Mock, patch

from commands import RolloutError
from history import check_selected, select_voters, settle_voters, update_voters


def select(nodes, current=""):
    return " ".join(sorted(select_voters({name: name[0] for name in nodes.split()}, current.split())))


class VoterSelection(unittest.TestCase):
    def test_number_is_odd(self):
        self.assertEqual(select("a1 b1"), "a1")
        self.assertEqual(select("a1 b1 c1 d1"), "a1 b1 c1")
        self.assertEqual(select("a1 b1 c1 d1 e1 f1"), "a1 b1 c1 d1 e1")

    def test_current_voters_stay(self):
        self.assertEqual(select("a1 b1 b2 c1 d1", current="b2 c1 d1"), "b2 c1 d1")

    def test_new_region_takes_over_from_one_with_two_voters(self):
        self.assertEqual(select("a1 a2 b1 c1", current="a1 a2 b1"), "a1 b1 c1")


def changes(current, present, absent="", swapped=""):
    """The leader moves a vote between the `swapped` nodes during the first change."""

    def nodes(names):
        return [SimpleNamespace(name=name, region=name[0]) for name in names.split()]

    def change(_contact, _action, name):
        voters.symmetric_difference_update([name, *(swapped.split() if set_voter.call_count == 1 else [])])

    voters = set(current.split())
    with patch("history.voters", return_value=voters), patch("history.set_voter", side_effect=change) as set_voter:
        update_voters(nodes(present), nodes(absent))
    return ", ".join(" ".join(call.args[1:]) for call in set_voter.call_args_list)


class AbsentVoters(unittest.TestCase):
    def test_minority_keeps_its_votes(self):
        self.assertEqual(changes("a1 b1 c1", present="a1 a2 b1", absent="c1"), "")

    def test_absent_node_gets_no_vote(self):
        self.assertEqual(changes("a1", present="a1 a2 b1", absent="c1"), "add a2, add b1")

    def test_absent_node_does_not_become_the_only_voter(self):
        self.assertEqual(changes("a1 b1 c1", present="b1", absent="a1"), "remove a1, remove c1")

    def test_voters_that_may_not_respond_are_removed_first(self):
        self.assertEqual(changes("a1 b1 c1", present="a1 b1"), "remove c1, remove b1")


class AutomaticReplacement(unittest.TestCase):
    def test_choice_of_the_leader_stays(self):
        self.assertEqual(changes("a2 b1 c1", present="a1 a2 b1 c1"), "")

    def test_voter_that_the_leader_adds_meanwhile_counts(self):
        self.assertEqual(changes("a1", present="a1 b1 c1 c2", swapped="c2"), "add b1")

    def test_vote_that_moves_meanwhile_leaves_no_even_number(self):
        self.assertEqual(changes("a1 a2 b1", present="a1 a2 a3 b1 c1", swapped="a2 a3"), "add c1, remove a3")


def member(state, node_toml="", is_left_to_fleet=False, known=()):
    node = Mock()
    node.get.side_effect = {"/v1/history": {"voters": ["a1"], "silent_voters": [], **state}, "/v1/nodes": known}.get
    node.host.read.return_value = node_toml
    node.host.exists.return_value = is_left_to_fleet
    return node


class SelectionByTheLeader(unittest.TestCase):
    def test_rollout_selects_only_where_the_leader_cannot(self):
        for node, expected in [
            (member({}), True),
            (member({"automatic_voters": False}, "[history]\nreplace_voters = false\n"), True),
            (member({"automatic_voters": True}), False),
        ]:
            with patch("history.update_voters") as update:
                settle_voters([node], [], {"a1"})
            self.assertEqual(update.called, expected)
            node.command.assert_not_called()

    def test_choice_of_earlier_rollouts_ends_and_that_of_an_operator_stays(self):
        for is_left_to_fleet, expected in [(False, [("voter", "auto")]), (True, [])]:
            node = member({"automatic_voters": False}, is_left_to_fleet=is_left_to_fleet)
            settle_voters([node], [], {"a1"})
            self.assertEqual([call.args for call in node.command.call_args_list], expected)

    def test_rollout_waits_for_three_voters_and_for_the_votes_of_removed_nodes(self):
        node = member({"automatic_voters": True})
        check_selected([node] * 2, {"a1"})
        for nodes, names in [([node] * 3, {"a1"}), ([node], {"b1"})]:
            with self.assertRaisesRegex(RolloutError, "not finished"):
                check_selected(nodes, names)

    def test_voter_outside_the_fleet_is_waited_for_only_while_it_is_down(self):
        def check(alive):
            check_selected([member({"automatic_voters": True}, known=[{"name": "a1", "alive": alive, "dial_only": False}])], {"b1"})

        with patch("builtins.print") as output:
            check(alive=True)
        self.assertIn("a1 runs and has a vote", output.call_args.args[0])
        with self.assertRaisesRegex(RolloutError, "not finished"):
            check(alive=False)

    def test_dial_only_node_does_not_count_towards_three_voters(self):
        def check(dial_only):
            nodes = [member({"automatic_voters": True}, known=[{"name": "c1", "alive": True, "dial_only": dial_only}]) for _ in range(3)]
            for node, name in zip(nodes, ("a1", "b1", "c1"), strict=True):
                node.name = name
            check_selected(nodes, {"a1", "b1", "c1"})

        check(dial_only=True)
        with self.assertRaisesRegex(RolloutError, "not finished"):
            check(dial_only=False)
