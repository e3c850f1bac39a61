"""A wrong clock is a gap for the time that it concerns, and hides no later request."""

from datetime import timedelta

from auditor import part_of
from clocked import Clocked
from harness import RESTRICTED
from visits import visit


class WrongClocks(Clocked):
    def setUp(self) -> None:
        super().setUp()
        for node in self.fleet:
            self.fleet.mesh.issue(node.region, node.name, node.home, "--force", "--days", "200")

    def serve_with_wrong_clock(self, error: timedelta) -> None:
        """The node starts alone, so that no peer corrects it."""
        self.serve(1)
        for node in self.fleet:
            node.stop()
        self.set_clock_error(self.german, error)
        self.restart()
        self.serve(1)
        self.signed_until(self.german)

    def expect_recovery(self) -> None:
        self.german.until("its chain has the right time", lambda: abs(self.signed_until(self.german) - self.now().timestamp()) < 30)
        before = self.auditor.audit("acme").counts(self.german)["served"]
        self.serve(4)
        audit = self.auditor.audit("acme")
        self.assertEqual((audit.verdict, audit.counts(self.german)["served"]), ("incomplete", before + 4))
        self.assertIn(("clock", self.german.name), audit.findings)

    def test_start_far_ahead_hides_nothing_of_this_month_or_the_next(self) -> None:
        self.restart_at(self.month - timedelta(minutes=50))
        self.serve_with_wrong_clock(timedelta(days=40))
        checkpoints = [self.german.get_json("/v1/evidence/checkpoint")]
        self.restart_at(self.now())
        self.expect_recovery()

        report = self.auditor.report("acme")
        self.assertEqual(self.auditor.verify(report, checkpoints).verdict, "incomplete")
        part = part_of(report, self.german)
        records = part["records"]
        for cut in range(1, len(records)):
            for part["records"] in records[:cut], records[cut:]:
                self.assertNotEqual(self.auditor.verify(report).verdict, "consistent", f"cut at {cut}")

        self.serve_for_a_month()
        audit = self.audit_month([*checkpoints, self.auditor.checkpoint()])
        self.assertEqual((audit.findings, audit.counts(self.german)["served"]), (set(), 3))

    def test_chain_recovers_without_a_restart(self) -> None:
        self.restart_at(self.month + timedelta(days=1))
        self.serve_with_wrong_clock(timedelta(hours=5))
        self.set_clock_error(self.german, timedelta())
        self.american.start()
        self.fleet.until_connected()
        self.expect_recovery()

    def test_start_in_the_past_does_not_backdate_new_rules(self) -> None:
        self.restart_at(self.month + timedelta(days=2))
        self.assertEqual(visit(self.american, "acme.test"), 200)
        self.fleet.add_tenant("acme", RESTRICTED, version=2)
        self.american.until("it has the new rules", lambda: visit(self.american, "acme.test") == 421)
        self.serve_with_wrong_clock(timedelta(days=-1))
        self.restart_at(self.now())
        self.expect_recovery()
