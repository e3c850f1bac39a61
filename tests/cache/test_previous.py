"""Purges in a fleet with a node of the previous release."""

import shutil
import unittest

from harness import eventually
from test_absence import AbsenceCase, restart

PREVIOUS = "graticule-previous"


@unittest.skipUnless(shutil.which(PREVIOUS), ".ci/upgrade builds the previous release and runs these tests")
class CalledNodeIsOld(AbsenceCase):
    @classmethod
    def prepare(cls) -> None:
        super().prepare()
        cls.edge.command = (PREVIOUS, *cls.edge.command[1:])

    def change_and_purge(self, query: str = "q=%C3%B6") -> None:
        super().change_and_purge(query)

    def test_frozen_node_waits_for_the_repeated_purge(self) -> None:
        with self.frozen():
            self.change_and_purge()
            waiting = self.start(f"{self.changed.path}?q=%C3%B6", node=self.serving)
        self.assertEqual([waiting.text(), self.read(self.kept), self.read(self.changed)], ["new", "old", "new"])

    def test_frozen_node_empties_its_cache_if_the_purge_is_lost(self) -> None:
        with self.frozen():
            self.change_and_purge()
            restart(self.edge)
        # This request waits for the entry as long as that is withheld.
        self.assertEqual(self.get(f"{self.kept.path}?q=%C3%B6", node=self.serving).status, 502)
        self.assertEqual(self.read(self.changed), "new")


@unittest.skipUnless(shutil.which(PREVIOUS), ".ci/upgrade builds the previous release and runs these tests")
class PurgedNodeIsOld(AbsenceCase):
    @classmethod
    def prepare(cls) -> None:
        super().prepare()
        cls.serving.command = (PREVIOUS, *cls.serving.command[1:])

    def test_other_encodings_and_wildcards_are_purged(self) -> None:
        for ending in "?q=ö", "?q=*":
            self.changed.respond = lambda request, ending=ending: request.reply(ending)
            self.edge.admin("purge", "shop", "--url", f"http://shop.test{self.changed.path}{ending}")
            self.assertEqual([self.read(self.changed), self.read(self.kept)], [ending, "old"])

    def test_purge_reaches_it_after_its_return(self) -> None:
        with self.cut_off():
            self.change_and_purge()
        eventually("the purge has arrived", lambda: self.read(self.changed) == "new")
        self.assertEqual(self.read(self.kept), "old")
