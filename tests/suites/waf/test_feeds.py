"""Feeds of networks, with a server that also misbehaves."""

import contextlib
import hashlib
import http.client
import json
import shutil
import ssl
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from harness import ANYWHERE, TIMEOUT_S, Case, Fleet, Node, backend, eventually, self_signed
from harness.keys import new_signer

LISTED, OTHER, EXCEPTED = "198.51.100.7", "203.0.113.7", "10.1.2.3"
DROP = "; A list\r\n198.51.100.0/24 ; SBL1\r\n10.0.0.0/8 ; SBL2\r\n; EOF\r\n"
JSON_LINES = '{"cidr":"203.0.113.0/24","sblid":"SBL3","rir":"test"}\n{"type":"metadata","records":1}\n'
FEEDS = {"changing": "1s", "faulty": "1s", "saved": "1h", "partners": "1s"}


class Lists(BaseHTTPRequestHandler):
    """Redirects /moved/NAME to /NAME, and answers that with the status, text and declared length of `responses[NAME]`."""

    responses: dict[str, tuple[int, str, int | None]]
    statuses: list[tuple[str, int]]

    def do_GET(self) -> None:
        name = self.path.rsplit("/", 1)[1]
        status, text, length = (302, "", None) if self.path.startswith("/moved/") else self.responses[name]
        tag = f'"{hashlib.sha256(text.encode()).hexdigest()}"'
        if status == 200 and not length and self.headers["if-none-match"] == tag:
            status, text = 304, ""
        self.statuses.append((name, status))
        self.send_response(status)
        for header in {"location": f"/{name}", "etag": tag, "content-length": str(length or len(text))}.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_: object) -> None:
        pass


class Feeds(Case):
    fleet: Fleet

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, 'ingress.trusted = ["127.0.0.0/8"]', ("eu-central", "us-east")))
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(*self_signed(cls.fleet.documents / "ca", "localhost"))
        Lists.responses = {name: (200, DROP, None) for name in FEEDS} | {"partners": (503, "", None)}
        Lists.statuses = []
        server = cls.enterClassContext(ThreadingHTTPServer(("127.0.0.1", 3443), Lists))
        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cls.addClassCleanup(server.shutdown)
        cls.enterClassContext(backend())
        for name, refresh in FEEDS.items():
            with (cls.fleet.documents / "fleet.toml").open("a") as fleet:
                keys = f'refresh = "{refresh}", ca = "ca/localhost.pem", except = ["10.1.0.0/16"]'
                fleet.write(f'feeds.{name} = {{ url = "https://localhost:3443/moved/{name}", {keys} }}\n')
            key = "allow" if name == "partners" else "deny"
            cls.fleet.add_tenant(name, f'residency.allow = ["any"]\nnetworks.{key} = ["feed:{name}"]')
        cls.fleet.start()
        for name in ("changing", "faulty", "saved"):
            cls.until_refused(name, LISTED)

    @staticmethod
    def status(node: Node, tenant: str, client: str) -> int:
        with contextlib.closing(http.client.HTTPConnection(node.address, timeout=TIMEOUT_S)) as connection:
            connection.request("GET", "/", headers={"host": f"{tenant}.test", "x-forwarded-for": client})
            return connection.getresponse().status

    @classmethod
    def until_refused(cls, tenant: str, client: str) -> None:
        eventually(f"{client} is refused", lambda: all(cls.status(node, tenant, client) == 403 for node in cls.fleet.nodes))

    def statuses(self, tenant: str) -> list[int]:
        return [self.status(self.fleet.nodes[0], tenant, client) for client in (LISTED, OTHER, EXCEPTED)]

    def cause(self, feed: str) -> str:
        problems = json.loads(self.fleet.nodes[0].get("/v1/problems"))
        return " ".join(one["cause"] for one in problems if (one["kind"], one["subject"]) == ("feed-failing", feed))

    def test_list_is_followed(self) -> None:
        self.assertEqual(self.statuses("changing"), [403, 200, 200])
        why = self.fleet.nodes[0].admin("why", "--tenant", "changing", "--ip", LISTED)
        self.assertIn("line 2 of the feed `changing`", why)
        eventually("an unchanged list is not sent again", lambda: ("changing", 304) in Lists.statuses)
        Lists.responses["changing"] = (200, JSON_LINES, None)
        self.until_refused("changing", OTHER)
        self.assertEqual(self.statuses("changing"), [200, 403, 200])
        self.assertEqual(self.fleet.nodes[0].metric('graticule_feed_networks{feed="changing"}'), 1)

    def test_last_good_list_outlasts_bad_responses(self) -> None:
        for response, cause in [
            ((500, "", None), "status 500"),
            ((200, "; nothing\n", None), "no entry"),
            ((200, "<html>Sign in</html>", None), "line 1"),
            ((200, "0.0.0.0/1\n128.0.0.0/1\n", None), "everybody"),
            ((200, "203.0.113.0/24\n", 100 << 20), "80 MiB"),
            ((200, "203.0.113.0/24\n", 100), "body"),
        ]:
            Lists.responses["faulty"] = response
            eventually(f"the problem says {cause}", lambda cause=cause: cause in self.cause("faulty"))
            self.assertEqual(self.statuses("faulty"), [403, 200, 200])

    def test_restart_keeps_the_list_and_fetches_nothing(self) -> None:
        node = self.fleet.nodes[1]
        node.kill()
        fetches = Lists.statuses.count(("saved", 302))
        node.start()
        node.until_listening(node.address, 80)
        self.assertEqual(self.status(node, "saved", LISTED), 403)
        node.until_ready()
        self.assertEqual(Lists.statuses.count(("saved", 302)), fetches)

    def test_node_without_a_list_copies_it_from_a_peer(self) -> None:
        node = self.fleet.nodes[1]
        self.addCleanup(Lists.responses.update, saved=Lists.responses["saved"])
        Lists.responses["saved"] = (503, "", None)
        node.kill()
        shutil.rmtree(node.home / "data/feeds")
        node.start()
        node.until_listening(node.address, 80)
        self.assertIn(self.status(node, "saved", LISTED), (403, 503))
        node.until_ready()
        self.assertEqual([self.status(node, "saved", client) for client in (LISTED, OTHER, EXCEPTED)], [403, 200, 200])
        Lists.responses["saved"] = (200, DROP, None)
        saved = node.home / "data/feeds/saved"
        eventually("it fetches the list itself", lambda: saved.exists() and "SBL1" in saved.read_text())

    def test_allowing_feed_admits_nobody_before_its_first_list(self) -> None:
        eventually("the problem is reported", lambda: "there is no list" in self.cause("partners"))
        self.assertEqual(self.statuses("partners"), [403, 403, 403])
        Lists.responses["partners"] = (200, DROP, None)
        eventually("listed clients pass", lambda: self.statuses("partners") == [200, 403, 403])

    def test_undeclared_feed_is_an_error(self) -> None:
        other = Fleet(self.directory / "other", "", ("eu-central",))
        with self.assertRaisesRegex(AssertionError, "unknown feed `drop`"):
            other.add_tenant("a", 'residency.allow = ["any"]\nnetworks.deny = ["feed:drop"]')


class MissingList(Case):
    """The server of a denying feed is down, and no node has ever had its list."""

    def setUp(self) -> None:
        super().setUp()
        self.fleet = self.enterContext(Fleet(self.directory / self._testMethodName, "", ("eu-central", "us-east")))
        self.enterContext(backend())
        self.fleet.add_tenant("other", 'residency.allow = ["any"]')

    def declare_feed(self) -> None:
        text = (self.fleet.documents / "fleet.toml").read_text().replace("version = 1", "version = 2")
        self.fleet.write("fleet.toml", text + 'feeds.drop = { url = "http://127.0.0.1:3444/drop", refresh = "1s" }\n')
        self.fleet.add_tenant("shop", 'residency.allow = ["any"]\nnetworks.deny = ["feed:drop"]')

    def test_starting_fleet_waits_for_the_list(self) -> None:
        self.declare_feed()
        self.fleet.launch()
        node = self.fleet.nodes[0]
        eventually("it has joined", lambda: json.loads(node.call("GET", "/v1/ready").body)["reasons"] == ["feed-missing"])
        self.assertEqual([Feeds.status(node, tenant, OTHER) for tenant in ("shop", "other")], [503, 200])

        Lists.responses, Lists.statuses = {"drop": (200, DROP, None)}, []
        server = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 3444), Lists))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.shutdown)
        self.fleet.until_ready()
        self.assertEqual(Feeds.status(node, "shop", OTHER), 200)

    def test_serving_fleet_stays_in_service_even_across_a_restart(self) -> None:
        self.fleet.start()
        self.declare_feed()
        for node in self.fleet:
            eventually("the tenant is served", lambda node=node: Feeds.status(node, "shop", OTHER) == 200)
            self.assertEqual(node.call("GET", "/v1/ready").status, 200)
        node = self.fleet.nodes[0]
        node.kill()
        node.start()
        node.until_ready()
        self.assertEqual(Feeds.status(node, "shop", OTHER), 200)


class Confirmations(Case):
    """Changes that rely on a feed, in a fleet with a history."""

    def setUp(self) -> None:
        super().setUp()
        directory = self.directory / self._testMethodName
        directory.mkdir()
        settings = 'ingress.trusted = ["127.0.0.0/8"]\nadmin.signing_key = "../root.key"\nhistory.stage_time = "1s"\n'
        settings += f'history.root = ["{new_signer(directory / "root.key")}"]\n'
        self.fleet = self.enterContext(Fleet(directory, settings, ("eu-central", "us-east")))
        Lists.responses, Lists.statuses = {"drop": (503, "", None), "other": (503, "", None)}, []
        server = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 3444), Lists))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.shutdown)
        self.enterContext(backend())
        self.without_feeds = (self.fleet.documents / "fleet.toml").read_text()
        self.fleet.add_tenant("shop", ANYWHERE)
        self.fleet.start_history(all_vote=False)

    def declare(self, path: str) -> None:
        feed = f'feeds.drop = {{ url = "http://127.0.0.1:3444/{path}", refresh = "1s" }}\n'
        self.fleet.write("fleet.toml", self.without_feeds + feed)

    def apply(self) -> subprocess.CompletedProcess[str]:
        options = ["--key", self.fleet.root_key, "--admin", self.fleet.nodes[0].admin_address]
        command = ["graticule", "apply", self.fleet.documents, *options]
        return subprocess.run(command, capture_output=True, text=True, timeout=90, check=False)

    def statuses(self, tenant: str, client: str) -> set[int]:
        return {Feeds.status(node, tenant, client) for node in self.fleet}

    def test_apply_succeeds_only_with_the_list_of_the_current_url(self) -> None:
        self.declare("drop")
        self.fleet.add_tenant("shop", f'{ANYWHERE}\nnetworks.deny = ["feed:drop"]')
        for path, text, listed in [("drop", DROP, LISTED), ("other", JSON_LINES, OTHER)]:
            self.declare(path)
            for _ in range(2):
                failed = self.apply()
                self.assertEqual(failed.returncode, 3, failed.stderr)
                self.assertIn("cannot download the feed `drop`", failed.stderr)
                self.assertIn("correct the feed's URL", failed.stderr)
                self.assertNotRegex(failed.stderr, "is in force|graticule forget")
            self.assertEqual(self.statuses("shop", listed), {200})
            Lists.responses[path] = (200, text, None)
            eventually("the command succeeds", lambda: self.apply().returncode == 0)
            self.assertEqual(self.statuses("shop", listed), {403})

    def test_broken_feed_fails_only_the_changes_of_its_tenants(self) -> None:
        self.declare("drop")
        self.assertEqual(self.apply().returncode, 3)
        self.fleet.add_tenant("blog", ANYWHERE)
        applied = self.apply()
        self.assertEqual(applied.returncode, 0, applied.stderr)

        def sign_up(tenant: str, keys: dict[str, object]) -> int:
            pools = {"eu-central": {"backends": ["127.0.0.1:3000"]}}
            document = {"match": [{"host": f"{tenant}.test"}], "residency": {"allow": ["any"]}, "pools": pools}
            return self.fleet.nodes[0].call("PUT", f"/v1/tenants/{tenant}?wait", document | keys).status

        self.assertEqual(sign_up("guarded", {"networks": {"deny": ["feed:drop"]}}), 202)
        self.assertEqual(sign_up("open", {}), 201)
