"""An order outlasts the errors and delays of its CA, and restarts."""

import json
import time
from dataclasses import replace
from urllib.request import urlopen

from faulty_ca import failed_challenge, problem, web_page
from faulty_case import HOST, FaultyCase, reconfigure, restart
from harness import RESTRICTED, TIMEOUT_S, Node, eventually
from harness.pebble import certificate_file, domain, until_cause


class Orders(FaultyCase):
    def test_each_request_is_repeated(self) -> None:
        ca = self.ca()
        for step in "nonce", "new-account", "new-order", "authorization":
            ca.refuse(step, problem(500, "serverInternal"), 1)
        ca.refuse("challenge", web_page(502), 1, is_processed=True)
        ca.refuse("order", problem(503, "rateLimited", retry_after_s=1), 1)
        ca.refuse("finalize", web_page(504), 1, is_processed=True)
        ca.refuse("certificate", problem(404, "malformed"), 1)
        ca.refuse("certificate", web_page(200), 1)
        ca.until_served([self.start(ca.authority())], HOST)
        self.assertEqual((ca.orders(), len(ca.serials())), (1, 1))

    def test_responses_that_only_look_like_failures_cost_no_order(self) -> None:
        ca = self.ca()
        ca.faults.append(lambda request, forward: replace(forward(), status=204) if request.step == "nonce" else None)
        ca.amend("order", error={})
        retrying = failed_challenge("connection")
        retrying.body = retrying.body.replace(b'"invalid"', b'"processing"')
        for response in problem(409, "conflict"), problem(400, "malformed"), retrying:
            ca.refuse("challenge", response, 1, is_processed=True)
        nodes = self.prepare(ca.authority())
        hosts = [f"shop{number}.test" for number in range(3)]
        self.add("shop", *hosts)
        self.fleet.start()
        for host in hosts:
            ca.until_served(nodes, host)
        self.assertEqual((len(ca.times("new-order")), len(ca.serials())), (3, 3))

    def test_issued_certificate_outlasts_errors_and_a_crash(self) -> None:
        ca, fallback = self.ca(), self.ca(14001)
        ca.refuse("certificate", web_page(503))
        node = self.start(ca.authority(), fallback.authority())
        self.assertEqual(until_cause(node, HOST, "ca-unavailable"), ("ca", 503))
        node.kill()
        ca.faults.clear()
        node.start()
        ca.until_served([node], HOST)
        self.assertEqual((ca.orders(), len(ca.serials()), fallback.orders()), (1, 1, 0))

    def test_slow_order_waits_for_its_region_and_its_key_stays_inside(self) -> None:
        ca = self.ca()
        ca.delay_issuance(retry_after_s=3)
        *inside, outside = self.prepare(ca.authority(), regions=("eu-central", "eu-west", "us-east"))
        self.fleet.start()
        self.add("shop", HOST, rules=RESTRICTED)
        for node in inside:
            eventually("the order is saved", lambda node=node: '"is_finalized":true' in certificate_file(node, HOST).read_text())
        self.assertNotIn("PRIVATE KEY", eventually("the record is copied", certificate_file(outside, HOST).read_text))
        (finalized,) = ca.times("finalize")
        polls = eventually("the CA is asked again", lambda: [at for at in ca.times("order") if at > finalized])
        self.assertGreater(polls[0] - finalized, 3)
        for node in inside:
            node.stop()
            # This is longer than the other region needs to take over.
            time.sleep(6)
            node.start()
            node.until_ready()
        ca.faults.clear()
        ca.until_served(self.fleet.nodes, HOST)
        self.assertEqual(ca.orders(), 1)

    def test_order_of_a_region_that_is_excluded_is_not_awaited(self) -> None:
        ca = self.ca()
        ca.delay_issuance()
        inside, outside = self.prepare(ca.authority(), regions=("eu-central", "us-east"))
        self.fleet.start()
        hosts = [f"shop{number}.test" for number in range(6)]
        self.add("shop", *hosts)
        eventually("all orders are finalized", lambda: len(ca.times("finalize")) == len(hosts))
        self.assertEqual(len({made.account for made in ca.requests if made.step == "finalize"}), 2)
        self.fleet.add_tenant("shop", RESTRICTED, match=f"hosts = {hosts}", version=2)
        eventually("all are ordered again", lambda: len(ca.times("finalize")) == 2 * len(hosts))
        ca.faults.clear()
        for host in hosts:
            ca.until_served([inside, outside], host)
            self.assertNotIn("PRIVATE KEY", certificate_file(outside, host).read_text())

    def test_pending_orders_block_no_other_and_end_with_their_tenant(self) -> None:
        ca = self.ca()
        ca.ignore_challenges()
        (node,) = self.prepare(ca.authority())
        stuck = [f"stuck{number}.test" for number in range(8)]
        self.add("stuck", *stuck)
        self.fleet.start()
        eventually("all orders are pending", lambda: len(ca.times("challenge")) >= len(stuck))
        self.assertIn("PRIVATE KEY", certificate_file(node, stuck[0]).read_text())
        ca.faults.clear()
        self.add("shop", HOST)
        ca.until_served([node], HOST)
        (self.fleet.documents / "tenants/stuck.toml").unlink()
        files = certificate_file(node, HOST).parent
        # An order may have resumed by now, and the key of an issued certificate outlasts its tenant.
        eventually("the orders are deleted", lambda: all('"orders":[{' not in file.read_text() for file in files.glob("*.pem")))

    def test_retry_after_holds_only_the_ca_that_has_sent_it(self) -> None:
        limited, fallback = self.ca(), self.ca(14001)
        limited.refuse("new-order", problem(429, "rateLimited", retry_after_s=3600))
        fallback.refuse("new-order", problem(503, "serverInternal", retry_after_s=12), 1)
        node = self.start(limited.authority(), fallback.authority())
        self.assertEqual(until_cause(node, HOST, "ca-rate-limited"), ("ca", 429))
        restart(node)
        fallback.until_served([node], HOST)
        first, second = fallback.times("new-order")
        self.assertGreater(second - first, 12)
        self.assertEqual(len(limited.times("new-order")), 1)

    def test_corrected_setting_ends_the_back_off(self) -> None:
        ca = self.ca()
        node = self.start(ca.authority('profile = "unknown"'))
        self.assertEqual(until_cause(node, HOST, "order-refused"), ("fleet", 400))
        until_backoff(node)
        reconfigure(node, '"unknown"', '"default"')
        restart(node)
        ca.until_served([node], HOST)

    def test_corrected_record_ends_the_back_off(self) -> None:
        ca = self.ca()
        stale = json.dumps({"host": HOST, "addresses": ["::1"]}).encode()
        urlopen("http://127.0.0.1:8055/add-aaaa", stale, TIMEOUT_S).close()
        ca.refuse("challenge", failed_challenge("connection"))
        node = self.start(ca.authority())
        self.assertEqual(until_cause(node, HOST, "points-elsewhere"), ("customer", 400))
        until_backoff(node)
        ca.faults.clear()
        urlopen("http://127.0.0.1:8055/clear-aaaa", stale, TIMEOUT_S).close()
        ca.until_served([node], HOST)

    def test_errors_say_who_must_act(self) -> None:
        ca = self.ca()
        node = self.start(ca.authority())
        ca.until_served([node], HOST)
        for number, (step, response, code, expected) in enumerate(
            [
                ("challenge", failed_challenge("connection"), "fleet-unreachable", ("fleet", 400)),
                ("finalize", problem(403, "caa"), "caa-forbids", ("customer", 403)),
                ("new-order", problem(400, "rejectedIdentifier"), "name-rejected", ("customer", 400)),
                ("new-order", problem(403, "unauthorized"), "order-refused", ("fleet", 403)),
            ]
        ):
            ca.faults.clear()
            ca.refuse(step, response)
            host = f"case{number}.test"
            self.add(f"case{number}", host)
            self.assertEqual(until_cause(node, host, code), expected)
            until_backoff(node, host)
        self.assertRegex(node.admin("domains"), r"case1\.test: .*HTTP 403.*customer must act")
        self.assertEqual(len(ca.accounts), 1)

    def test_failed_revocation_is_repeated_for_the_same_certificate(self) -> None:
        ca = self.ca()
        node = self.start(ca.authority())
        leaked = ca.until_served([node], HOST)
        ca.refuse("revoke", problem(403, "malformed"))
        with self.assertRaisesRegex(AssertionError, "not revoked.*HTTP 403"):
            node.admin("domains", "renew", HOST, "--revoke")
        restart(node)
        ca.faults.clear()
        eventually("the node can order", lambda: domain(node, HOST)["orderer"])
        node.admin("domains", "renew", HOST, "--revoke")
        self.assertEqual([ca.status(leaked), ca.status(ca.until_served([node], HOST))], ["Revoked", "Valid"])
        self.assertIsNone(domain(node, HOST)["error"])


def until_backoff(node: Node, host: str = HOST) -> None:
    """Waits for a pause that is longer than the tests wait for anything."""
    eventually("the back-off has begun", lambda: (domain(node, host, "failed")["next_attempt"] or 0) > time.time() + 100)
