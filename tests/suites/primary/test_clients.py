"""Habits of clients, applications and operators that trouble proxies which split reads from writes or pause them."""

import contextlib
import http.client
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from harness import TIMEOUT_S, Case, Echo, EchoServer, Fleet, eventually, run
from harness.clients import Response, exchange

EU, US = "eu-central", "us-east"
PORTS = {EU: 3001, US: 3002}
HOST = {"host": "shop.test"}
SHOP = """version = 1
id = "shop"
match = [{ host = "shop.test" }]
residency.allow = ["any"]
primary.region = "eu-central"
spill = false
content = [
    { path = "/authorize", primary = true },
    { header = { name = "x-http-method-override", value = "DELETE" }, primary = true },
]
pools.us-east.backends = ["127.0.0.1:3002"]

[pools.eu-central]
backends = ["127.0.0.1:3001"]
limits.requests_max = 4
check = { path = "/health", interval = "1s" }
"""


class Application(Echo):
    """Responds with its region, and notes the body of each write. One to /slow lasts until the test lets it end."""

    def do_GET(self):
        case = self.server.case
        self.send_response(503 if self.path == "/health" and case.is_down.is_set() else 200)
        self.send_header("set-cookie", f"session={self.path}")
        self.send_header("content-length", str(len(self.server.region)))
        self.end_headers()
        self.wfile.write(self.server.region.encode())

    def do_POST(self):
        case = self.server.case
        case.writes.append(self.rfile.read(int(self.headers["content-length"])))
        if self.path == "/slow":
            case.may_finish.wait(TIMEOUT_S)
        time.sleep(0.05)
        self.do_GET()


class Clients(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.writes, cls.is_down, cls.may_finish = [], threading.Event(), threading.Event()
        for region, port in PORTS.items():
            server = cls.enterClassContext(EchoServer(("127.0.0.1", port), Application))
            server.region, server.case = region, cls
            threading.Thread(target=server.serve_forever, daemon=True).start()
            cls.addClassCleanup(server.shutdown)
        cls.fleet = cls.enterClassContext(Fleet(cls.directory / "fleet", "", (EU, US)))
        settings = cls.fleet.create_root_key("root.key")
        for node in cls.fleet:
            config = node.home / "node.toml"
            config.write_text(settings + config.read_text())
        cls.fleet.write("tenants/shop.toml", SHOP)
        cls.fleet.start_history(all_vote=False)
        cls.eu, cls.us = cls.fleet

    def setUp(self):
        self.threads = self.enterContext(ThreadPoolExecutor(32))
        self.addCleanup(self.release)
        eventually("writes pass", lambda: self.write(self.us) == EU)
        self.writes.clear()

    def test_reads_stay_near_unless_a_rule_calls_them_writes(self):
        for path, headers, region in [
            ("/", {"connection": "Upgrade, HTTP2-Settings", "upgrade": "h2c", "http2-settings": ""}, US),
            ("/", {"connection": "Upgrade", "upgrade": "TLS/1.2"}, US),
            ("/", {"x-http-method-override": "DELETE"}, EU),
            ("/authorize?client=1", {}, EU),
        ]:
            self.assertEqual(served(exchange(self.us.http_address, "GET", path, HOST | headers)), region, headers)

    def test_cookie_joins_that_of_the_application_and_covers_other_paths(self):
        jar = self.directory / "cookies"
        urls = "http://shop.test/orders/1", "http://shop.test/authorize", "http://shop.test/orders/1"
        self.assertEqual(run("curl", "--cookie-jar", jar, "--connect-to", f"::{self.us.address}:", *urls), US + EU + EU)
        self.assertIn("session\t/authorize", jar.read_text())

    def test_long_uploads_wait_with_or_without_expect(self):
        body = bytes(range(256)) * 12_000
        self.hold()
        waiting = [self.threads.submit(self.write, self.us, body, headers=headers) for headers in ({}, {"expect": "100-continue"})]
        self.until_waiting(2)
        self.release()
        self.assertEqual([write.result() for write in waiting], [EU] * 2)
        self.assertTrue(self.writes == [body] * 2)

    def test_client_that_awaits_continue_gets_it(self):
        self.hold()
        with contextlib.closing(http.client.HTTPConnection(self.us.http_address, timeout=TIMEOUT_S)) as connection:
            connection.request("POST", "/", headers=HOST | {"expect": "100-continue", "content-length": "3"})
            self.assertEqual(connection.sock.recv(100), b"HTTP/1.1 100 Continue\r\n\r\n")
            connection.send(b"row")
            self.until_waiting(1)
            self.release()
            self.assertEqual(served(Response.read(connection)), EU)
        self.assertEqual(self.writes, [b"row"])

    def test_write_of_a_client_that_has_given_up_is_dropped(self):
        self.hold()
        with contextlib.closing(http.client.HTTPConnection(self.us.http_address)) as connection:
            connection.request("POST", "/", b"first", HOST)
            self.until_waiting(1)
        # The write would end by itself after 30 s.
        self.until_waiting(0, timeout_s=20)
        self.release()
        self.write(self.us, b"again")
        self.assertEqual(self.writes, [b"again"])

    def test_more_writes_wait_than_the_pool_takes_at_once(self):
        self.hold()
        waiting = [self.threads.submit(self.write, node) for node in self.fleet for _ in range(10)]
        self.until_waiting(20)
        self.release()
        self.assertEqual([write.result() for write in waiting], [EU] * 20)
        self.assertEqual(len(self.writes), 20)

    def test_writes_wait_for_the_health_check_after_a_restart_of_the_database(self):
        self.hold()
        self.is_down.set()
        self.addCleanup(self.is_down.clear)
        eventually("the check fails", lambda: served(exchange(self.eu.http_address, "GET", "/", HOST)) == US)
        waiting = [self.threads.submit(self.write, node) for node in self.fleet]
        self.until_waiting(2)
        self.release()
        self.is_down.clear()
        self.assertEqual([write.result() for write in waiting], [EU] * 2)

    def test_release_fails_a_hold_that_still_waits_for_a_write(self):
        self.addCleanup(self.may_finish.set)
        slow = self.threads.submit(self.write, self.us, path="/slow")
        eventually("a write is in flight", lambda: self.writes)
        holding = self.threads.submit(self.hold)
        eventually("it drains", lambda: self.eu.get_json("/v1/tenants/shop/placement")["state"] == "draining")
        self.release()
        self.assertRaisesRegex(AssertionError, "has come first", holding.result)
        self.may_finish.set()
        self.assertEqual((slow.result(), self.write(self.us)), (EU, EU))

    def test_stopping_edge_still_learns_of_the_release(self):
        self.hold()
        waiting = self.threads.submit(self.write, self.us)
        self.until_waiting(1)
        stopping = self.threads.submit(self.us.stop)
        self.addCleanup(self.us.start)
        self.addCleanup(stopping.result)
        time.sleep(2)
        self.release()
        self.assertEqual(waiting.result(), EU)

    def hold(self):
        self.eu.admin("tenant", "hold", "shop", "--max", "2m")

    def release(self):
        self.eu.admin("tenant", "release", "shop")

    def write(self, node, body=b"row", path="/", headers=None):
        return served(exchange(node.http_address, "POST", path, HOST | (headers or {}), body))

    def until_waiting(self, count, timeout_s=TIMEOUT_S):
        eventually(f"{count} wait", lambda: sum(node.metric("graticule_requests_held") for node in self.fleet) == count, timeout_s)


def served(response):
    assert response.status == 200, response
    return response.body.decode()
