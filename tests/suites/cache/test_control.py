"""What a tenant's document tells the cache: cookies, statuses, header rules, splits and the firewall."""

import collections
import json
import re
import threading
import time
from pathlib import Path

from case import ONLY_EU, CacheCase
from harness import EchoServer, eventually
from origin import Request

GUIDE = Path(__file__).resolve().parents[3] / "docs/guides/cache.md"
SPLIT = """cache = true
content = [{ split = { default = 3, canary = 1 } }]
named_pools.canary.eu-central.backends = ["127.0.0.1:%d"]
"""
CANARY_PORT = 3001
CLOSED_PORT = 3002
ENGINE_PORT = 8480


def site(request: Request) -> None:
    """A backend that knows its members by a cookie, marks nothing as private, and even calls some pages public."""
    cookies = dict(re.findall(r"(\w+)=(\w+)", request.headers.get("cookie", "")))
    entering = re.search(r"token=(\w+)", request.path)
    member = entering[1] if entering else cookies.get("session") or cookies.get("remember")
    request.reply(
        f"{member or 'visitor'} {request.number}",
        404 if "/missing" in request.path else 200,
        cache_control="public, max-age=3600" if "/public" in request.path else None,
        set_cookie=f"session={member}" if entering else f"visitor={request.number}",
    )


class Canary(Request):
    def do_GET(self) -> None:
        self.reply("canary")


class Engine(Request):
    """Finds one attack, as the firewall's probe expects."""

    def do_GET(self) -> None:
        self.server.inspected.append(self.path)
        verdict = "10/r_930120" if "/etc/passwd" in f"{self.path} {self.headers}" else "0/r"
        self.reply("", 302, location=f"/verdict/{verdict}")


class AtEdge(CacheCase):
    settings = f'waf.engines = ["127.0.0.1:{ENGINE_PORT}"]'
    inspects_hits = False

    @classmethod
    def prepare(cls) -> None:
        cls.serve(CANARY_PORT, Canary)
        cls.engine = cls.serve(ENGINE_PORT, Engine)
        cls.add_tenant("analytics", 'cache = { default_ttl = "1h", ignore_cookies = ["_ga*"] }')
        cls.add_tenant("statuses", 'cache = { default_ttl = "1h", status_ttl = { 302 = "1h", 404 = "0s", 5xx = "1h" } }')
        cls.add_tenant("impatient", 'cache.wait_for_fetch = "100ms"')
        cls.add_tenant("patient", 'cache.wait_for_fetch = "5m"')
        cls.add_tenant("split", SPLIT % CANARY_PORT)
        cls.add_tenant("broken", SPLIT % CLOSED_PORT)
        cls.add_tenant("guarded", 'cache = true\nwaf.timeout = "30s"')
        cls.add_tenant("early", 'cache.before_waf = true\nwaf.timeout = "30s"')
        by_cookie = 'content = [{ cookie = { name = "beta", value = "1" }, pool = "canary" }]'
        cls.add_tenant("beta", f'cache.ignore_cookies = ["*"]\n{by_cookie}\n{(SPLIT % CANARY_PORT).splitlines()[-1]}')

        cls.page = cls.origin.add()
        private = 'headers.response.cache-control = "private, max-age=60"'
        route = f'route = [{{ path_prefix = "{cls.page.path}/me", {private} }}]'
        rule = f'content = [{{ path_prefix = "{cls.page.path}/rule", pool = "default", {private} }}]'
        cls.add_tenant("private", f"cache = true\n{route}\n{rule}")
        cls.add_tenant("personal", f'cache.per = "caller"\n{route}')

        cls.add_tenant("site", "")
        section = GUIDE.read_text().partition("## Cache a site with a login")[2]
        with (cls.fleet.documents / "tenants/site.toml").open("a") as document:
            document.write(re.search(r"```toml\n(.*?)```", section, re.DOTALL)[1])

    @classmethod
    def serve(cls, port: int, handler: type[Request]) -> EchoServer:
        server = cls.enterClassContext(EchoServer(("127.0.0.1", port), handler))
        server.inspected = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cls.addClassCleanup(server.shutdown)
        return server

    def test_guide_shares_the_pages_of_visitors_whatever_their_cookies_and_campaigns(self) -> None:
        page = self.origin.add(site)
        first = self.get(f"{page.path}?utm_source=mail", "site", cookie="_ga=1")
        later = self.get(f"{page.path}?gclid=7&utm_medium=ad", "site", cookie="_ga=2; visitor=1")
        self.assertEqual(
            [(one.body, one.headers["set-cookie"]) for one in (first, later)], [(b"visitor 1", "visitor=1"), (b"visitor 1", None)]
        )
        self.assertEqual([request["cookie"] for request in page.requests], [None])
        self.assertRegex(self.get(f"{page.path}/missing", "site").headers["cache-status"], "stored")
        self.assertNotRegex(self.get(f"{page.path}/missing", "site").headers["cache-status"], r"ttl=\d\d\d")

    def test_guide_never_gives_a_members_page_to_others(self) -> None:
        path = self.origin.add(site).path
        for rest in "/home", "/public":
            cookies = ["session=ann", "", "_ga=1; session=bob", "session=ann", ""]
            readers = [self.text(path + rest, "site", cookie=cookie).split()[0] for cookie in cookies]
            self.assertEqual(readers, ["ann", "visitor", "bob", "ann", "visitor"])
        self.assertEqual(
            self.get(path, "site", cookie="session=ann").headers["cache-status"], "graticule; fwd=bypass; detail=cookie"
        )
        self.assertEqual(self.text(f"{path}/forgotten", "site", cookie="remember=ann").split()[0], "visitor")
        for _ in range(2):
            entered = self.get(f"{path}/public?token=ann", "site")
            self.assertEqual((entered.headers["set-cookie"], entered.headers["age"]), ("session=ann", None))

    def test_guide_keeps_members_apart_from_concurrent_visitors(self) -> None:
        clients = self.start_together(
            self.origin.add(site), [{"tenant": "site", "cookie": one} for one in ("session=ann", "", "session=bob", "")]
        )
        self.assertEqual([client.text().split()[0] for client in clients], ["ann", "visitor", "bob", "visitor"])

    def test_only_ignored_cookies_leave_the_default_lifetime_on(self) -> None:
        page = self.origin.add(cache_control=None, vary="cookie")
        cookies = ["_ga=1", "_ga_X=2; _ga=3", "_ga=1; cart=7", "cart=7"]
        self.assertEqual("".join(self.text(page.path, "analytics", cookie=cookie) for cookie in cookies), "1123")
        self.text(page.path, "analytics", method="POST", body="", cookie="_ga=1")
        self.assertEqual([request["cookie"] for request in page.requests], [None, "cart=7", "cart=7", "_ga=1"])

    def test_ignored_cookie_still_selects_its_pool(self) -> None:
        path = self.origin.add().path
        self.assertEqual([self.text(path, "beta", cookie=cookie) for cookie in ("beta=1", "a=1") * 2], ["canary", "1"] * 2)

    def test_status_has_its_own_lifetime(self) -> None:
        for status, fetches in (200, 1), (302, 1), (307, 2), (404, 2), (503, 1):
            with self.subTest(status):
                path = self.origin.add(status=status, cache_control=None).path
                first, second = (self.get(path, "statuses") for _ in range(2))
                self.assertEqual((second.status, first.body != second.body), (status, fetches == 2))

    def test_request_waits_for_another_only_as_long_as_the_document_says(self) -> None:
        short, long = self.origin.add(), self.origin.add()
        with short.held(), long.held():
            impatient = [self.start(short.path, "impatient") for _ in range(2)]
            patient = [self.start(long.path, "patient") for _ in range(2)]
            short.until_requested(2)
            # Longer than the default.
            time.sleep(5.5)
        self.assertEqual(
            [sorted(client.text() for client in clients) for clients in (impatient, patient)], [["1", "2"], ["1", "1"]]
        )

    def test_header_rule_that_makes_a_response_private_keeps_it_out(self) -> None:
        for rest, is_shared in ("/me", False), ("/Me", False), ("/rule", False), ("/other", True):
            first, second = (self.text(self.page.path + rest, "private") for _ in range(2))
            self.assertEqual(first == second, is_shared, rest)
        callers = [{"cookie": "id=1"}, {"cookie": "id=1"}, {"cookie": "id=2"}, {}, {}]
        pages = [self.text(f"{self.page.path}/me", "personal", **caller) for caller in callers]
        self.assertEqual([pages.index(page) for page in pages], [0, 0, 2, 3, 4])

    def test_canary_keeps_its_share_of_hits(self) -> None:
        resource = self.origin.add()
        for node in self.fleet.nodes:
            pages = collections.Counter(self.text(resource.path, "split", node) for _ in range(120))
            # Its 30 expected requests leave these bounds less than once in a billion runs.
            self.assertTrue(pages.keys() == {"1", "canary"} and 4 <= pages["canary"] <= 62, pages)
        self.assertEqual(len(resource.requests), 1)

    def test_response_of_a_pool_that_stands_in_is_not_stored_for_the_canary(self) -> None:
        def is_from_stand_in() -> bool:
            response = self.get(self.origin.add().path, "broken")
            self.assertEqual((response.status, response.headers["x-graticule-region"]), (200, "eu-central"))
            return "detail=skew" in response.headers["cache-status"]

        self.assertTrue(any(is_from_stand_in() for _ in range(100)))

    def test_edge_caches_before_the_firewall_only_if_the_document_asks_for_it(self) -> None:
        for tenant, inspections in ("guarded", 3), ("early", 3 if self.inspects_hits else 1):
            eventually("the firewall has an engine", lambda tenant=tenant: self.get(self.origin.add().path, tenant).status == 200)
            for node in self.fleet.nodes if not self.inspects_hits else [self.edge]:
                with self.subTest(tenant=tenant, node=node.name):
                    resource = self.origin.add()
                    blocked = self.get(resource.path, tenant, node, x_file="/etc/passwd")
                    self.assertEqual((blocked.status, resource.requests), (403, []))
                    self.assertEqual([self.text(resource.path, tenant, node) for _ in range(3)], ["1"] * 3)
                    self.assertEqual(self.engine.inspected.count(resource.path), 1 + inspections)
                    eventually(
                        "the log names the rule", lambda blocked=blocked: self.is_explained(blocked.headers["x-request-id"])
                    )

    def is_explained(self, request_id: str) -> bool:
        lines = (self.serving.home / "access.jsonl").read_text().splitlines(keepends=True)
        entries = [json.loads(line) for line in lines if request_id in line and line.endswith("\n")]
        return any("930120" in str(entry.get("waf_rules")) for entry in entries)


class AtServingNode(AtEdge):
    residency = ONLY_EU
    inspects_hits = True
