"""Two months of a customer, from the sign-up to the erasure, with the commands of the guide and a faked clock."""

import hashlib
import json
import os
import time
from collections import Counter
from datetime import datetime
from unittest.mock import patch

from guide import follow_guide, follow_recipe
from harness import Case, eventually
from harness.clock import Clock
from metering import OpenMeter
from saas import REGIONS, Node, Saas, new_secret
from servers import Backend, Receiver, Resolver

# These markers must be in no file after the erasure.
DOMAIN = "www.marked-shop.example"
CONSUMER = "marked-consumer"
PAYMENT_ID = "cus_marked"
# Each node looks at a domain that is ready every 30 s, in rounds of a second.
DOMAIN_NOTICED_S = 35


class TwoMonths(Case):
    def setUp(self) -> None:
        self.clock = Clock(self.directory, "2031-01-10T09:10:00Z")
        self.enterContext(patch.dict(os.environ, self.clock.environment))
        self.enterContext(patch("standardwebhooks.webhooks.datetime", self.clock.as_datetime()))
        self.resolver = self.enterContext(Resolver())
        self.backends = {region: self.enterContext(Backend(port)) for region, (_, _, port) in REGIONS.items()}
        self.metering = self.enterContext(OpenMeter(self.clock.now_s))
        self.receiver = self.enterContext(Receiver(4000, new_secret()))
        (self.directory / "secret").write_text(self.receiver.secret)
        destination = '{ name = "billing", url = "http://127.0.0.1:4000/events", secret_file = "../secret" }'
        self.saas = self.enterContext(Saas(self.directory, f"webhooks.destinations = [{destination}]"))
        self.saas.start_history()
        self.germany, self.ireland, self.america = self.saas.nodes
        self.keys: dict[str, str] = {}

    def test_invoice_equals_what_the_backends_saw_and_each_event_arrives(self) -> None:
        steps = self.sign_up, self.exhaust, self.top_up, self.upgrade, self.outage, self.next_month, self.move, self.invoice
        for step in *steps, self.erase:
            began = time.monotonic()
            step()
            print(f"{step.__name__}: {time.monotonic() - began:.1f} s")

    def sign_up(self) -> None:
        document = {"plan": "free", "residency": {"allow": ["country:DE"]}, "metadata": {"payments": PAYMENT_ID}}
        self.api("PUT", "acme", document)
        self.keys["acme"] = self.api("POST", f"acme/consumers/{CONSUMER}/keys", {"expires": "2031-02-20"})["key"]
        self.api("PUT", "neighbour", {"plan": "pro", "residency": {"allow": ["any"]}})
        self.keys["neighbour"] = self.api("POST", "neighbour/consumers/app/keys", {})["key"]
        self.use("/2031-01/pro", 7, tenant="neighbour")

        self.resolver.aliases[DOMAIN] = "acme.app.test"
        self.api("PUT", f"acme/domains/{DOMAIN}")
        self.receiver.until("domain.ready", tenant="acme", host=DOMAIN)
        self.assertEqual(self.america.send(DOMAIN, "/2031-01/free", self.keys["acme"]), 200)

    def exhaust(self) -> None:
        self.use("/2031-01/free", 7)
        warning = self.receiver.until("quota.warning", tenant="acme", limit=10)
        self.assertEqual((warning["used"], warning["resets"]), (8, "2031-02-01T00:00:00Z"))
        self.assertEqual(self.receiver.events("quota.exhausted"), [])
        self.use("/2031-01/free", 2)
        self.use("/2031-01/free", 3, status=429)
        self.receiver.until("quota.exhausted", tenant="acme", limit=10)

    def top_up(self) -> None:
        for _ in range(2):
            self.api("PUT", "acme/top-ups/payment-1", {"budget": "monthly", "amount": 10})
        self.use("/2031-01/free", 10)
        self.use("/2031-01/free", 3, status=429)
        self.receiver.until("quota.warning", tenant="acme", limit=20)
        self.receiver.until("quota.exhausted", tenant="acme", limit=20)

    def upgrade(self) -> None:
        self.assertEqual(self.api("PATCH", "acme", {"plan": "pro"})["rollout"]["state"], "active")
        self.use("/2031-01/pro", 9)

    def outage(self) -> None:
        """The backend is down, and later the receiver and the leader. The quota is 50 and the top-up, of which 29 are used."""
        self.backends["eu-central"].stop()
        for node in self.saas.nodes * 15:
            self.assertIn(node.send("acme.app.test", "/2031-01/pro", self.keys["acme"]), (502, 503))
        self.backends["eu-central"].start()
        eventually(
            "the backend is used again", lambda: self.germany.send("acme.app.test", "/2031-01/pro", self.keys["acme"]) == 200
        )
        eventually("only what was delivered counts", lambda: self.used() == 30)

        self.receiver.stop()
        self.use("/2031-01/pro", 18)
        eventually("all nodes have the event", lambda: all(self.pending(node) for node in self.saas.nodes))
        # A crash would lose the usage of the last second.
        eventually("usage is saved", lambda: self.usage("2031-01") == {"free": 20, "pro": 28})
        eventually("the neighbour's too", lambda: self.usage("2031-01", "neighbour") == {"pro": 7})
        leader = self.saas.leader()
        leader.kill()
        self.receiver.start()
        self.receiver.until("quota.warning", tenant="acme", limit=60)
        self.saas.restart(leader)

    def next_month(self) -> None:
        self.begin_month("2031-02-14T12:10:00Z")
        digest = hashlib.sha256(self.keys["acme"].encode()).hexdigest()
        expiring = self.receiver.until("key.expiring", tenant="acme")
        self.assertEqual((expiring["digest_prefix"], expiring["expires"]), (digest[:12], "2031-02-20T00:00:00Z"))
        self.first_key = self.keys["acme"]
        self.keys["acme"] = self.api("POST", f"acme/consumers/{CONSUMER}/keys", {})["key"]
        self.resolver.aliases[DOMAIN] = "elsewhere.example"
        self.domain_moved_s = time.monotonic()
        self.use("/2031-02/pro", 40)
        self.receiver.until("quota.warning", tenant="acme", limit=50, resets="2031-03-01T00:00:00Z")
        self.assertRaisesRegex(AssertionError, "--resend late", self.send_to_metering)
        self.send_to_metering("--resend late")

    def move(self) -> None:
        both = {"residency": {"allow": ["country:DE", "country:IE"]}}
        change = self.api("PATCH", "acme", both)["rollout"]["change"]
        self.germany.admin("history", "halt", str(change))
        self.receiver.until("change.halted", tenant="acme", change=change)

        self.api("PATCH", "acme?wait", {"residency": {"allow": ["country:IE"]}})
        self.use("/2031-02/pro", 10)
        self.assertEqual(self.backends["eu-west"].requests["acme", "/2031-02/pro"], 10)
        self.receiver.until("quota.exhausted", tenant="acme", limit=50)
        self.assertEqual(self.receiver.until("domain.failing", tenant="acme", host=DOMAIN)["status"], "moved")

        eventually("the new region adds up both", lambda: self.usage("2031-02", node=self.ireland) == {"pro": 50})
        status, problem = self.saas.call(self.germany, "GET", "/v1/tenants/acme/usage")
        self.assertEqual((status, self.ireland.name in problem["detail"]), (409, True))

    def invoice(self) -> None:
        self.begin_month("2031-03-01T00:10:00Z")
        for node in self.germany, self.ireland:
            eventually("the last period has ended", lambda node=node: node.get_json("/v1/usage")["unexported"])
        self.metering.after = lambda: (502, {"retry-after": "0"}, b"")
        self.assertRaisesRegex(AssertionError, "502", self.send_to_metering)
        self.metering.repair()
        self.send_to_metering()

        requests = sum((backend.requests for backend in self.backends.values()), Counter())
        sizes = sum((backend.bytes for backend in self.backends.values()), Counter())
        expected = {key: (requests[key], sizes[key], (requests[key] + 1) // 2 if "pro" in key[1] else 0) for key in requests}
        billed = {
            (line["tenant"], f"/{month}/{line['plan']}"): (line["requests"], line["bytes"], line["cents"])
            for month in ("2031-01", "2031-02")
            for line in map(json.loads, follow_guide(self.directory, "Write a month's invoice", month=month).stdout.splitlines())
        }
        self.assertEqual((billed, len(billed)), (expected, 4))
        self.assertEqual(sum(self.metering.billed().values()), requests.total())

        january = self.records("2031-01")
        upgraded = max(record["end"] for record in january if record["plan"] == "free")
        self.assertEqual({record["start"] for record in january if record["plan"] == "pro"}, {upgraded})
        self.assertTrue("2031-01-10T09:10" < upgraded < "2031-01-10T10", upgraded)

        sent = Counter(kind for kind, _ in {(attempt.type, attempt.id) for attempt in self.receiver.attempts})
        once = dict.fromkeys(("domain.ready", "domain.failing", "key.expiring", "change.halted"), 1)
        self.assertEqual(sent, once | {"quota.warning": 4, "quota.exhausted": 3})
        self.assertNotIn(CONSUMER, str(self.receiver.attempts))

    def erase(self) -> None:
        """One node is away, and events and a usage record still wait."""
        # A node that has not seen the domain fail has no event for its return.
        time.sleep(max(0, self.domain_moved_s + DOMAIN_NOTICED_S - time.monotonic()))
        self.receiver.stop()
        self.resolver.aliases[DOMAIN] = "acme.app.test"
        self.use("/2031-03/pro", 40)
        eventually("all nodes have both events", lambda: all(self.pending(node) == 2 for node in self.saas.nodes))
        digests = [hashlib.sha256(key.encode()) for key in (self.first_key, self.keys["acme"])]
        markers = [
            text.encode() for text in (DOMAIN, CONSUMER, PAYMENT_ID, "acme/monthly", *(one.hexdigest() for one in digests))
        ]
        self.assertTrue(all(self.america.files_with(marker) for marker in markers))
        markers += [digest.digest() for digest in digests]

        self.america.stop()
        self.api("DELETE", "acme")
        erasure = self.api("DELETE", "acme/texts")
        self.assertEqual([node["node"] for node in erasure["rollout"]["unconfirmed_nodes"]], [self.america.name])
        self.saas.restart(self.america)
        eventually("all nodes have erased", lambda: self.api("GET", "acme/erasure")["complete"])
        for node in self.saas.nodes:
            metrics = node.get("/metrics").encode()
            self.assertEqual([(marker, node.files_with(marker)) for marker in markers if node.files_with(marker)], [])
            self.assertEqual(([marker for marker in markers if marker in metrics], self.pending(node)), ([], 0))

        self.use("/2031-03/pro", 3, tenant="neighbour")
        self.assertEqual(self.usage("2031-01", "neighbour"), {"pro": 7})
        before = self.metering.billed()["acme"]
        self.send_to_metering()
        self.assertEqual(self.metering.billed()["acme"], before + 40)
        last = self.records("2031-03")
        self.assertEqual((sum(record["requests"] for record in last), {record.get("consumer") for record in last}), (40, {None}))
        self.api("PUT", "acme", {"plan": "free", "residency": {"allow": ["any"]}})
        self.assertEqual([self.usage(month) for month in ("2031-01", "2031-03")], [{}, {}])

    def api(self, method: str, path: str, body: object = None) -> dict:
        return self.saas.api(self.germany, method, path, body)

    def use(self, path: str, count: int, status: int = 200, tenant: str = "acme") -> None:
        """Sends requests to all nodes in turn. The path tells the backend the month and the plan."""
        nodes = (self.saas.nodes[number % 3] for number in range(count))
        statuses = [node.send(f"{tenant}.app.test", path, self.keys[tenant], "x" * size) for size, node in enumerate(nodes, 1)]
        self.assertEqual(statuses, [status] * count)

    def begin_month(self, when: str) -> None:
        """Nodes follow a jump of their clocks once they have compared them."""
        self.clock.set(when)
        time_s = datetime.fromisoformat(when).timestamp()
        for node in self.saas.nodes:
            eventually("the month begins", lambda node=node: self.saas.api(node, "GET", "acme/quotas")[0]["resets_s"] > time_s)

    def used(self) -> int:
        return next(count["used"] for count in self.api("GET", "acme/quotas") if count["budget"] == "monthly")

    def pending(self, node: Node) -> int:
        return node.get_json("/v1/webhooks")[0]["pending"]

    def usage(self, month: str, tenant: str = "acme", node: Node | None = None) -> dict[str, int]:
        usage = self.saas.api(node or self.germany, "GET", f"{tenant}/usage?month={month}")
        # The leader crashes in January.
        self.assertEqual((usage["complete"] or month == "2031-01", usage["missing_nodes"]), (True, []))
        return {total["plan"]: total["requests"] for total in usage["totals"]}

    def send_to_metering(self, flags: str = "") -> None:
        done = follow_recipe(self.saas, self.metering, flags)
        self.assertEqual(done.returncode, 0, done.stderr)

    def records(self, month: str) -> list[dict]:
        lines = [line for day in self.directory.glob(f"ledger/{month}-*.jsonl") for line in day.read_text().splitlines()]
        return [record for record in map(json.loads, lines) if record["tenant"] == "acme"]
