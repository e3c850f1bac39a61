"""The selection of voters. Run with ../rollout in PYTHONPATH."""

import unittest

from history import select_voters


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
