"""What happens to machines in one month does not change the verdict of another."""

import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

from archived import Archived
from auditor import Audit
from harness import Node


def month_after(moment: datetime) -> datetime:
    return datetime(moment.year + moment.month // 12, moment.month % 12 + 1, 1, tzinfo=UTC)


class Months(Archived):
    def setUp(self) -> None:
        super().setUp()
        self.month = month_after(datetime.now(UTC) + timedelta(hours=1))
        self.set_clock(datetime.now(UTC))
        for node in self.fleet:
            node.environment |= {
                "LD_PRELOAD": str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))),
                "FAKETIME_TIMESTAMP_FILE": str(self.home / "clock"),
                "FAKETIME_CACHE_DURATION": "1",
                "FAKETIME_DONT_FAKE_MONOTONIC": "1",
                "NO_FAKE_STAT": "1",
            }

    def set_clock(self, moment: datetime) -> None:
        (self.home / "next-clock").write_text(f"{round(moment.timestamp() - time.time()):+d}")
        (self.home / "next-clock").replace(self.home / "clock")

    def restart_at(self, moment: datetime) -> None:
        """Only while all nodes are stopped can time pass without hourly records."""
        for node in filter(Node.is_running, self.fleet):
            node.stop()
        self.set_clock(moment)
        self.fleet.start()

    def pass_midnight(self, midnight: datetime) -> None:
        self.restart_at(midnight - timedelta(minutes=10))
        for node in self.fleet:
            node.until("it has begun to record", lambda node=node: node.metric("graticule_evidence_records_total"))
        self.set_clock(midnight + timedelta(minutes=1))
        for node in self.fleet:
            node.until("it has signed the hour", lambda node=node: self.signed_until(node) > midnight.timestamp())

    def signed_until(self, node: Node) -> int:
        return next(head["record"]["end"] for head in node.get_json("/v1/evidence/checkpoint")["heads"] if head["record"]["node"] == node.name)

    def serve_for_a_month(self) -> None:
        self.pass_midnight(self.month)
        self.serve(3)
        self.pass_midnight(month_after(self.month))

    def audit_month(self) -> Audit:
        return self.auditor.verify(self.auditor.report("acme", "--month", f"{self.month:%Y-%m}"), life="first")

    def test_last_month_outlasts_all_disks(self) -> None:
        self.add_archive(*self.fleet)
        self.serve_for_a_month()
        before = self.audit_month()
        self.assertEqual((before.verdict, before.counts(self.german)["served"]), ("consistent", 3))
        for node in self.fleet:
            self.until_archived(node)
        american, german = self.successor(self.american), self.successor(self.german)
        settings = german.home / "node.toml"
        settings.write_text(settings.read_text().replace(self.american.mesh_address, american.mesh_address))
        self.discard(self.american)
        self.discard(self.german)
        self.fleet.start()
        after = self.audit_month()
        self.assertEqual((after.verdict, after.counts(german)), ("consistent", before.counts(german)))
        self.assertIn(("missing-records", self.german.name), self.auditor.audit("acme").findings)

    def test_later_node_does_not_spoil_a_month_without_an_archive(self) -> None:
        self.serve_for_a_month()
        later = self.successor(self.german)
        for end in later.stop, later.kill:
            later.start()
            self.fleet.until_connected()
            self.american.until("it knows the disk", lambda: later.name.encode() in (self.american.home / "data/disks").read_bytes())
            end()
            self.assertEqual(self.auditor.audit("acme", missing=[later]).verdict, "incomplete")
            self.assertEqual(self.audit_month().verdict, "consistent")

    def test_earlier_node_does_not_spoil_a_month_without_an_archive(self) -> None:
        self.restart_at(self.month - timedelta(minutes=50))
        self.auditor.checkpoint()
        self.german.stop()
        self.replace(self.german)
        self.auditor.report("acme", missing=[self.german])
        self.pass_midnight(self.month)
        self.assertEqual(self.audit_month().verdict, "consistent")

    def test_lost_chain_spoils_no_later_month_and_expires(self) -> None:
        self.add_archive(*self.fleet)
        for node in self.fleet:
            settings = node.home / "node.toml"
            settings.write_text(settings.read_text().replace("evidence = {}", 'evidence.retention = "62d"'))
        self.fleet.start()
        self.serve(1)
        lost, own = self.until_archived(self.german), self.until_archived(self.american)
        oldest = min((own / "records").iterdir())
        new = self.replace(self.german)
        self.forget(self.german)
        self.pass_midnight(self.month)
        self.assertEqual(self.audit_month().verdict, "consistent")
        summary = lost.parent / "chains" / lost.name
        self.assertTrue(summary.exists() and oldest.exists())

        later = (datetime.now(UTC) + timedelta(days=64)).replace(minute=50)
        self.restart_at(later)
        new.until("the lost chain has expired", lambda: not summary.exists())
        self.assertEqual(list(lost.glob("*/*")), [])
        self.set_clock(later + timedelta(minutes=11))
        self.american.until("its own record has expired", lambda: not oldest.exists())
