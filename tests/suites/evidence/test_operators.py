"""Operators learn what spoils a report before an auditor does, get daily checkpoints, and save a report before an erasure."""

import base64
import json
import subprocess
import threading
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

from auditor import graticule
from harness import RESTRICTED, EchoServer, Node, eventually, self_signed
from harness.clock import Clock
from harness.customers import Customer, call, erase, prepare_history, until_erased
from two_nodes import TwoNodes

WEBHOOKS = """webhooks.destinations = [
    { name = "auditor", url = "http://127.0.0.1:4000/auditor", secret_file = "../secret", events = ["evidence.checkpoint"] },
    { name = "billing", url = "http://127.0.0.1:4000/billing", secret_file = "../secret" },
]
"""
# For its first 30 s, a node does nothing by the date.
DATE_TIMEOUT_S = 120


class Operators(TwoNodes):
    def setUp(self) -> None:
        super().setUp()
        self.noon = (datetime.now(UTC) + timedelta(days=2)).replace(hour=12, minute=10)
        self.clock = Clock(self.home, self.noon.isoformat())
        for node in self.fleet:
            node.environment |= self.clock.environment | {"NO_FAKE_STAT": "1"}

    def set_clock(self, **after_noon: float) -> None:
        self.clock.set((self.noon + timedelta(**after_noon)).isoformat())

    def problems(self, kind: str) -> list[Any]:
        problems = json.loads(self.german.admin("status", "--json"))["problems"]
        assert not any(problem["kind"] in ("report-missing", "node-down", "region-down") for problem in problems), problems
        return [problem for problem in problems if problem["kind"] == kind]

    def until_problem(self, kind: str) -> Any:
        return eventually(f"status has {kind}", lambda: self.problems(kind))[0]

    def until_over(self, kind: str) -> None:
        eventually(f"{kind} ends", lambda: not self.problems(kind), DATE_TIMEOUT_S)

    def stop_all(self) -> None:
        for node in self.fleet:
            node.stop()

    def until_saved(self, text: str) -> None:
        eventually("the problem is saved", lambda: text in (self.american.home / "data/symptoms").read_text())


class Problems(Operators):
    def test_node_without_evidence_is_a_problem_until_it_records(self) -> None:
        settings = self.american.home / "node.toml"
        complete = settings.read_text()
        settings.write_text(complete.replace("evidence = {}", ""))
        self.fleet.start()
        self.assertEqual(self.until_problem("evidence-missing")["nodes"], [self.american.name])
        self.american.stop()
        settings.write_text(complete)
        self.american.start()
        self.fleet.until_connected()
        self.until_over("evidence-missing")
        self.assertEqual(self.problems("evidence-shifted") + self.problems("residency-violated"), [])

    def test_violation_outlasts_its_cause_and_a_restart_but_not_a_day(self) -> None:
        self.fleet.add_tenant("acme", 'residency = { allow = ["set:EU"], receive = "any" }')
        self.fleet.add_tenant("bank", RESTRICTED)
        configure(self.american, 'ingress.certificates = "certificates"\n')
        (self.american.home / "certificates").mkdir(exist_ok=True)
        self_signed(self.american.home / "certificates", "acme.test")
        files = self_signed(self.american.home / "certificates", "bank.test")
        self.fleet.start()
        problem = self.until_problem("residency-violated")
        self.assertEqual((problem["tenants"], problem["nodes"]), (["bank"], [self.american.name]))
        self.until_saved("violation")
        self.stop_all()
        for path in files:
            path.unlink()
        self.set_clock(hours=20)
        self.fleet.start()
        self.until_problem("residency-violated")
        self.stop_all()
        self.set_clock(hours=25)
        self.fleet.start()
        self.until_over("residency-violated")

    def test_start_with_a_wrong_clock_shifts_the_chain(self) -> None:
        self.set_clock(days=3)
        self.american.start()
        self.american.until("it records", lambda: self.american.metric("graticule_evidence_records_total"))
        self.american.stop()
        self.set_clock()
        self.fleet.start()
        self.assertEqual(self.until_problem("evidence-shifted")["nodes"], [self.american.name])

    def test_serving_by_outdated_rules_is_found_after_a_restart_and_ends_with_the_erasure(self) -> None:
        prepare_history(self.fleet)
        self.fleet.nodes.reverse()
        self.fleet.start_history(all_vote=False)
        served, idle = Customer("served-late"), Customer("idle")
        for customer in served, idle:
            customer.sign_up(self.german)
            eventually("it is served", lambda customer=customer: customer.visit(self.american) == 200)
        self.american.stop()
        for customer in served, idle:
            status, answer = call(self.german, "PATCH", f"{customer.id}?now", {"residency": {"allow": ["set:EU"]}})
            self.assertEqual(status, 200, answer)
        self.german.stop()

        self.set_clock(minutes=20)
        self.american.start()
        eventually("the old rules are applied", lambda: served.visit(self.american) == 200)
        self.american.stop()
        self.fleet.start()
        problem = self.until_problem("residency-violated")
        self.assertEqual((problem["tenants"], problem["nodes"]), ([served.id], [self.american.name]))
        self.assertIn("outdated rules", problem["cause"])

        self.until_saved("outdated_rules")
        erase(self.german, served.id)
        until_erased(self.german, served.id)
        self.assertFalse([path for path in self.american.home.glob("data/symptoms") if served.id in path.read_text()])
        self.until_over("residency-violated")


class Checkpoints(Operators):
    def test_each_day_has_one_that_can_be_fetched_and_is_sent_only_where_it_is_wanted(self) -> None:
        receiver = self.enterContext(EchoServer(("127.0.0.1", 4000), Receiver))
        receiver.events = {}
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        self.addCleanup(receiver.shutdown)
        (self.home / "secret").write_text(f"whsec_{base64.b64encode(bytes(32)).decode()}\n")
        tokens = self.fleet.create_tokens()
        for node in self.fleet:
            configure(node, WEBHOOKS, tokens)
        # More than a node keeps, and damaged.
        (self.evidence / "checkpoints").mkdir(parents=True)
        for year in range(1900, 2000):
            (self.evidence / f"checkpoints/{year}-01-01").write_text("{")

        days = [f"{self.noon + timedelta(days=day):%F}" for day in range(2)]
        for number, day in enumerate(days):
            if number:
                self.stop_all()
                self.set_clock(days=number)
            self.fleet.start()
            self.serve(1)
            eventually("it is made", (self.evidence / "checkpoints" / day).exists, DATE_TIMEOUT_S)
            eventually("it is sent", lambda number=number: len(receiver.events) > number)
        events = list(receiver.events.values())
        self.assertEqual([(path, event["data"]["day"]) for path, event in events], [("/auditor", day) for day in days])
        self.assertNotIn("acme", json.dumps(events))
        self.assertEqual(len(list((self.evidence / "checkpoints").iterdir())), 100)

        fetch = "evidence", "fetch-checkpoints", self.home / "fetched"
        self.assertEqual([Path(line).stem for line in self.german.admin(*fetch).split()], days)
        self.assertEqual(self.german.admin(*fetch), "")
        checkpoints = [json.loads(path.read_text()) for path in fetch[-1].iterdir()] + [event["data"]["checkpoint"] for _, event in events]
        self.assertEqual({len(checkpoint["heads"]) for checkpoint in checkpoints}, {2})
        report = json.loads(self.german.admin("evidence", "report", "acme"))
        self.assertEqual(self.auditor.verify(report, checkpoints).verdict, self.auditor.verify(report).verdict)
        self.assertEqual(self.german.call("GET", "/v1/evidence/checkpoints?after=../x").status, 400)


class Offboarding(TwoNodes):
    def command(self, *words: str | Path) -> subprocess.CompletedProcess[str]:
        return graticule(*words, "--admin", f"{self.american.address}:9901")

    def test_nothing_is_erased_until_the_final_report_is_saved(self) -> None:
        prepare_history(self.fleet)
        self.fleet.start_history(all_vote=False)
        # The report is about the second tenant with this id.
        for requests in 1, 3:
            customer = Customer("leaving")
            customer.sign_up(self.american)
            self.assertEqual([customer.visit(self.american, f"/{number}") for number in range(requests)], [200] * requests)
            self.assertIn("--report FILE", self.command("tenant", "remove", customer.id).stderr)
        path = self.home / "final.json"
        remove = "tenant", "remove", customer.id, "--erase", "--report"

        def expect_refusal(status: int, *words: str | Path) -> None:
            done = self.command(*words)
            self.assertEqual(done.returncode, status, done)
            self.assertIn("nothing was erased", done.stderr)
            self.assertEqual(call(self.american, "GET", f"{customer.id}/erasure")[0], 404)

        expect_refusal(2, *remove, self.home / "absent/final.json")
        expect_refusal(2, "history", "erase", customer.id, "--key", self.fleet.root_key, "--report", self.home)
        self.german.stop()
        expect_refusal(1, *remove, path)
        self.restart()
        self.fleet.until_connected()
        eventually("it is erased", lambda: self.command(*remove, path).returncode == 0)
        until_erased(self.american, customer.id)
        self.assertEqual(call(self.american, "GET", f"{customer.id}/evidence")[0], 404)
        self.assertEqual(self.command(*remove, path).returncode, 2, "the saved report stays")
        audit = self.auditor.verify(json.loads(path.read_text()))
        self.assertEqual((audit.verdict, audit.counts(self.american)["cleartext"]), ("consistent", 3))


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        event = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.server.events[self.path, self.headers["webhook-id"]] = self.path, event
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """The tests print nothing."""


def configure(node: Node, lines: str, tables: str = "") -> None:
    settings = node.home / "node.toml"
    settings.write_text(f"{lines}{settings.read_text()}\n{tables}")
