"""The base class of the tests that each need a fleet of their own."""

import tempfile
from pathlib import Path

from auditor import Auditor
from harness import Case, Fleet, backend
from visits import visit


class TwoNodes(Case):
    """The tenant `acme` is served in Germany. The tests ask the American node."""

    def setUp(self) -> None:
        self.enterContext(backend())
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory(dir=self.directory)))
        self.fleet = self.enterContext(Fleet(self.home, "evidence = {}", ("us-east", "eu-central")))
        self.american, self.german = self.fleet.nodes
        self.evidence = self.german.home / "data/evidence"
        self.fleet.add_tenant("acme", 'residency.allow = ["set:EU"]')
        self.auditor = Auditor(self.fleet)

    def serve(self, requests: int) -> None:
        self.assertEqual([visit(self.german, "acme.test") for _ in range(requests)], [200] * requests)

    def restart(self) -> None:
        self.german.start()
        self.german.until_ready()

    def expect(self, kinds: set[str], served: int) -> None:
        audit = self.auditor.audit("acme")
        self.assertEqual(audit.findings, {(kind, self.german.name) for kind in kinds})
        self.assertEqual(audit.verdict, "incomplete" if kinds else "consistent")
        self.assertEqual(audit.counts(self.german).get("served", 0), served)
