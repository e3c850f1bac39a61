"""The base class of the tests that set the clocks of nodes."""

import time
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from archived import Archived
from auditor import Audit
from harness import Node


def month_after(moment: datetime) -> datetime:
    return datetime(moment.year + moment.month // 12, moment.month % 12 + 1, 1, tzinfo=UTC)


class Clocked(Archived):
    def setUp(self) -> None:
        super().setUp()
        self.month = month_after(datetime.now(UTC) + timedelta(hours=1))
        self.set_clock(datetime.now(UTC))
        for node in self.fleet:
            node.environment |= {
                "LD_PRELOAD": str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))),
                "FAKETIME_TIMESTAMP_FILE": str(node.home / "clock"),
                "FAKETIME_CACHE_DURATION": "1",
                "FAKETIME_DONT_FAKE_MONOTONIC": "1",
                "NO_FAKE_STAT": "1",
            }

    def set_clock(self, moment: datetime) -> None:
        self.offset_s = round(moment.timestamp() - time.time())
        for home in self.american.home, self.german.home:
            self.write_clock(home, self.offset_s)

    def set_clock_error(self, node: Node, error: timedelta) -> None:
        self.write_clock(node.home, self.offset_s + round(error.total_seconds()))

    def write_clock(self, home: Path, offset_s: int) -> None:
        """A successor has the clock of the node that it replaces."""
        (home / "next-clock").write_text(f"{offset_s:+d}")
        (home / "next-clock").replace(home / "clock")

    def now(self) -> datetime:
        return datetime.now(UTC) + timedelta(seconds=self.offset_s)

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

    def audit_month(self, checkpoints: Sequence[Any] = ()) -> Audit:
        return self.auditor.verify(self.auditor.report("acme", "--month", f"{self.month:%Y-%m}"), checkpoints, life="first")
