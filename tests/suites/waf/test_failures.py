"""Engines that are down, have no rules or are busy. A relay in front of the real one shows and delays what it gets."""

import contextlib
import hashlib
import threading
from concurrent.futures import ThreadPoolExecutor

from case import ATTACK, SUSPECT, WafCase
from harness import eventually
from messages import Request, exchange, lines, post
from servers import Recorder, Server

QUEUE_MAX = 6
KEY = "key-of-the-app"


class Relay(Recorder):
    def respond(self, request):
        self.close_connection = True
        if request.target.startswith("/held"):
            self.server.released.wait()
        if request.target.startswith("/crash"):
            return
        if self.server.fixed_response:
            self.reply(*self.server.fixed_response)
            return
        data = self.raw_requestline + lines(request.headers) + request.body
        response = exchange(("127.0.0.1", 8480), request, data)
        self.reply(response.status, response.headers)


class Failures(WafCase):
    settings = f'waf = {{ engines = ["127.0.0.1:8479"], requests_max = 1, queue_max = {QUEUE_MAX} }}'

    @classmethod
    def prepare(cls):
        cls.relay = cls.enterClassContext(Server(8479, Relay))
        cls.relay.released = threading.Event()
        cls.relay.fixed_response = None
        cls.add_tenant("open", 'waf = { on_failure = "allow", timeout = "30s" }')
        cls.add_tenant("hasty", 'waf = { on_failure = "allow", timeout = "200ms" }')
        cls.add_tenant("quiet", 'waf.timeout = "30s"')
        cls.add_tenant("detect", 'waf = { mode = "detect", timeout = "200ms" }')
        cls.add_tenant("plain")
        digest = hashlib.sha256(KEY.encode()).hexdigest()
        cls.add_tenant("keyed", "waf = true", 'access = "consumers"', f'consumers.app.keys = ["{digest}"]')

    def setUp(self):
        self.relay.fixed_response = None
        self.until_blocking()
        # Scrapes share a page for a moment, which may still show the outage of the last test.
        eventually("the engine is up", lambda: self.serving.metric("graticule_waf_engine_up") == 1)
        self.relay.requests.clear()
        self.backend.requests.clear()

    def inspected(self):
        return [request for request in self.relay.requests if dict(request.headers)["host"].endswith(".test")]

    @contextlib.contextmanager
    def held(self):
        """Delays the verdicts for /held until the end of the context, and yields threads for clients."""
        self.relay.released.clear()
        with ThreadPoolExecutor(20) as pool:
            try:
                yield pool
            finally:
                self.relay.released.set()

    def until_waiting(self, count):
        eventually(f"{count} requests wait", lambda: self.serving.metric("graticule_waf_waiting") == count)

    def assert_down(self):
        eventually("the node has noticed", lambda: self.serving.metric("graticule_waf_engine_up") == 0)
        self.expect(503, Request())
        for tenant in "open", "detect", "plain":
            self.expect(200, post({"a": 1}), tenant)

    def test_engine_stops_and_returns(self):
        self.engine.kill()
        try:
            self.expect(503, Request())
            self.assert_down()
        finally:
            self.engine.start()
        self.until_blocking()
        self.expect(403, ATTACK, "open")

    def test_web_server_is_no_engine(self):
        self.relay.fixed_response = 200, {}
        self.expect(503, Request())
        self.assert_down()

    def test_engine_that_finds_nothing_is_down(self):
        self.relay.fixed_response = 302, {"location": "/verdict/0/r"}
        self.assert_down()

    def test_request_that_breaks_the_engine_opens_nothing(self):
        self.expect(503, Request("/crash"), "open")
        self.expect(403, ATTACK, "open")
        self.expect(200, Request())

    def test_body_that_would_stall_the_parser_does_not_reach_the_engine(self):
        body = post({"k" * 1000: [1] * 500}).body
        for request in post(body), post(body[:-1]), post(body, "Application/Problem+JSON ; charset=utf-8"):
            self.expect(400, request, "open", "waf-unreadable")
        self.assertEqual(len(self.inspected()), 0)

    def test_slow_inspection_opens_nothing(self):
        with self.held():
            self.assertEqual([self.send(Request("/held"), "hasty").status for _ in range(2)], [503, 503])
            self.assertEqual(len(self.inspected()), 1, "the engine is still busy with the first request")
            self.assertEqual(self.send(Request(), "detect").status, 200)

    def test_flood_neither_starves_another_tenant_nor_opens_the_firewall(self):
        large = post({f"note{number}": "oak chair" for number in range(200)} | {"file": SUSPECT}, target="/held")
        with self.held() as pool:
            flood = [pool.submit(self.send, large, "open")]
            eventually("the engine is busy", self.inspected)
            flood += [pool.submit(self.send, large, "open") for _ in range(QUEUE_MAX)]
            self.until_waiting(QUEUE_MAX)
            self.assertIn("overloaded", self.send(large, "open").headers["proxy-status"])
            other = pool.submit(self.send, Request("/other"), "quiet", self.edge)
            self.until_waiting(QUEUE_MAX + 1)
            self.assertEqual(self.backend.requests, [])
        self.assertEqual(other.result().status, 200)
        self.assertEqual({response.result().status for response in flood}, {403})
        self.assertLessEqual([request.target for request in self.inspected()].index("/other"), 2)

    def test_engine_gets_one_copy_without_address_or_key(self):
        self.assertEqual(self.send(Request(), "keyed").status, 401)
        self.assertEqual(self.send(Request(), "plain").status, 200)
        self.assertEqual(self.send(post({}, headers=[("authorization", f"Bearer {KEY}")]), "keyed", self.edge).status, 200)
        (copy,) = self.inspected()
        self.assertNotRegex(str(copy), rf"{KEY}|127\.0\.0\.")
