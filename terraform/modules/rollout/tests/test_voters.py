"""The selection of voters. Run with ../rollout in PYTHONPATH."""

import unittest
from types import SimpleNamespace
from unittest.mock import patch

from history import select_voters, update_voters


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
