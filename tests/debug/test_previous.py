"""A node of 0.4.0 contributes what it has, as a peer and as the called node."""

import json
import shutil
import unittest

from case import Reporting

PREVIOUS = "graticule-previous"
EARLIER = "earlier release"


@unittest.skipUnless(shutil.which(PREVIOUS), ".ci/upgrade builds the previous release and runs these tests")
class Previous(Reporting):
    def test_archive_lacks_only_what_the_release_cannot_give(self) -> None:
        first, second, old = self.fleet
        old.command = PREVIOUS, *old.command[1:]
        self.fleet.start()

        files = self.report(first, missing={f"nodes/{old.name}": EARLIER})
        self.assertEqual({node["name"]: node["software"] for node in json.loads(files["nodes.json"])}[old.name], "0.4.0")
        self.assertIn(old.name, {status["reporter"] for status in json.loads(files["survey.json"])["status"]})

        settings = {f"nodes/{old.name}/node.json": EARLIER}
        self.report(first, old, missing=settings)
        self.report(old, first, missing=settings | {f"nodes/{second.name}": EARLIER})
