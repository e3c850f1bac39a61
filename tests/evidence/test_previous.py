"""Evidence in a fleet with a node of the previous release, which records none."""

import shutil
import unittest

from two_nodes import TwoNodes
from visits import visit

PREVIOUS = "graticule-previous"


@unittest.skipUnless(shutil.which(PREVIOUS), ".ci/upgrade builds the previous release and runs these tests")
class ServingNodeIsOld(TwoNodes):
    def test_it_is_a_gap(self) -> None:
        settings = self.german.home / "node.toml"
        settings.write_text(settings.read_text().replace("evidence = {}", ""))
        self.german.command = (PREVIOUS, *self.german.command[1:])
        self.fleet.start()
        self.assertEqual(visit(self.american, "acme.test"), 200)

        def reason() -> str:
            return self.auditor.report("acme", missing=[self.german])["missing"][0]["reason"]

        self.german.until("the report says why", lambda: "before 0.4.0" in reason())
        audit = self.auditor.audit("acme", missing=[self.german])
        self.assertEqual((audit.verdict, audit.findings), ("incomplete", {("missing-node", self.german.name)}))
        self.assertEqual(audit.counts(self.american), {"cleartext": 1, "relayed": 1})
