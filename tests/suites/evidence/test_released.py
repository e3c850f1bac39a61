"""Reports and a checkpoint that release 0.4.0 has made keep their verdicts."""

import json
from pathlib import Path

from auditor import Auditor
from harness import Case, Fleet

FILES = Path(__file__).parents[2] / "fixtures/released/0.4.0/evidence"


class Released(Case):
    def test_each_report_has_the_verdict_that_it_is_named_after(self) -> None:
        auditor = Auditor(Fleet(self.directory, ""))
        auditor.authority = FILES / "ca.pem"
        checkpoint = json.loads((FILES / "checkpoint.json").read_text())
        expected = {"consistent": set(), "violated": {("violation", "us-east-1")}, "incomplete": {("crash", "eu-central-1")}}
        for verdict, findings in expected.items():
            audit = auditor.verify(json.loads((FILES / f"{verdict}.json").read_text()), [checkpoint])
            self.assertEqual((audit.verdict, audit.findings), (verdict, findings))
