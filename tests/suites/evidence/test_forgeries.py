"""An operator changes a genuine report. Both verifiers notice, and the report tells nothing about other tenants."""

import copy
import json
import ssl
from typing import Any

from auditor import Auditor, part_of
from harness import Case, Fleet, backend, self_signed
from independent.signatures import digest
from visits import visit


class Forgeries(Case):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.enterClassContext(backend())
        fleet = cls.enterClassContext(Fleet(cls.directory, 'evidence = {}\ningress.certificates = "../certificates"'))
        cls.german, cls.irish, cls.american = fleet.nodes
        fleet.add_tenant("acme", 'residency = { allow = ["country:DE"], receive = "any" }\nredirect_http = false')
        hidden = 'route = [{ path_prefix = "/hidden", residency = { allow = ["set:EU"], receive = "any" } }]'
        fleet.add_tenant("neighbour", f'residency.allow = ["any"]\nredirect_http = false\n{hidden}')
        self_signed(cls.directory / "certificates", "both", "DNS:acme.test,DNS:neighbour.test")
        fleet.start()
        cls.auditor = Auditor(fleet)
        cls.checkpoints = []
        for _ in range(4):
            assert [visit(cls.american, "acme.test"), visit(cls.german, "acme.test")] == [200, 200]
            assert {visit(node, "neighbour.test", "/hidden") for node in fleet.nodes for _ in range(4)} == {200}
            cls.checkpoints.append(cls.auditor.checkpoint())
        cls.genuine = cls.auditor.report("acme")

    def setUp(self) -> None:
        self.report = copy.deepcopy(self.genuine)

    def rows(self, part: Any) -> list[Any]:
        openings = (entry["proof"]["opening"] for entry in part["records"] if entry["proof"])
        return [row for opening in openings if opening for row in opening["rows"]]

    def test_genuine_report_is_consistent_with_its_checkpoints(self) -> None:
        audit = self.auditor.verify(self.report, self.checkpoints)
        self.assertEqual((audit.verdict, audit.counts(self.german)["served"]), ("consistent", 8))

    def test_changed_count_is_noticed(self) -> None:
        next(row for row in self.rows(part_of(self.report, self.american)) if row["event"] == "cleartext")["count"] += 1
        self.assertEqual(self.auditor.verify(self.report).verdict, "altered")

    def test_dropped_record_is_a_gap_wherever_it_was(self) -> None:
        for position in range(len(part_of(self.genuine, self.american)["records"])):
            with self.subTest(position):
                report = copy.deepcopy(self.genuine)
                del part_of(report, self.american)["records"][position]
                self.assertIn(("missing-records", self.american.name), self.auditor.verify(report).findings)

    def test_report_must_lead_to_the_next_checkpoint(self) -> None:
        self.report["period"]["to"] = min(head["record"]["end"] for head in self.checkpoints[0]["heads"])
        self.assertEqual(self.auditor.verify(self.report, self.checkpoints[3:]).verdict, "consistent")
        records = part_of(self.report, self.american)["records"]
        del records[1 + next(at for at, entry in enumerate(records) if entry["record"]["end"] >= self.report["period"]["to"]) :]
        audit = self.auditor.verify(self.report, self.checkpoints[3:])
        self.assertEqual(audit.findings, {("missing-records", self.american.name)})

    def test_dropped_node_is_a_gap_even_without_checkpoints(self) -> None:
        self.report["parts"].remove(part_of(self.report, self.american))
        # If the dropped node has started a second before the others, that second would be a further gap.
        self.report["period"]["from"] = min(part["records"][0]["record"]["start"] for part in self.report["parts"])
        audit = self.auditor.verify(self.report)
        self.assertEqual((audit.verdict, audit.findings), ("incomplete", {("missing-node", self.american.name)}))

    def test_withheld_counts_are_a_gap_and_a_withheld_leaf_is_noticed(self) -> None:
        proofs = [entry["proof"] for entry in part_of(self.report, self.american)["records"]]
        proof = next(proof for proof in proofs if proof and proof["opening"])
        proof["opening"] = None
        self.assertEqual(self.auditor.verify(self.report).findings, {("withheld", self.american.name)})
        proof["leaves"] = []
        self.assertEqual(self.auditor.verify(self.report).verdict, "altered")

    def test_forged_region_is_noticed_even_with_a_genuine_certificate(self) -> None:
        forged = self.directory / "forged"
        self.american.mesh.issue(self.german.region, self.american.name, forged)
        chain = [ssl.PEM_cert_to_DER_cert((forged / f"{self.american.name}.pem").read_text()).hex()]
        part = part_of(self.report, self.american)
        part["certificates"] = [chain]
        self.assertEqual(self.auditor.verify(self.report).verdict, "altered")
        for entry in part["records"]:
            entry["record"]["certificates"] = digest(chain)
        self.assertEqual(self.auditor.verify(self.report).verdict, "altered")

    def test_report_has_neither_the_name_nor_the_rules_nor_the_counts_of_another_tenant(self) -> None:
        text = json.dumps(self.report)
        for secret in "neighbour", "hidden":
            self.assertNotIn(secret, text)
            self.assertNotIn(secret.encode().hex(), text)
            self.assertNotIn(secret, json.dumps(self.checkpoints))
        # Every count is in a row, and these add up to the tenant's own requests.
        arrivals = [row["count"] for part in self.report["parts"] for row in self.rows(part) if row["event"] == "cleartext"]
        self.assertEqual(sum(arrivals), 8)
        self.assertIn("hidden", json.dumps(self.auditor.report("neighbour")))
