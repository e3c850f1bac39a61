"""Tenants that share one redirect URI at oidc-provider: their story in Chromium, their residency and their isolation."""

import os
import ssl
import uuid
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urlsplit

import real_provider
from case import DECRYPTED_ANYWHERE, EU_ONLY, PLAN, PortalCase, write
from harness import Node, eventually, self_signed
from page import Page
from real_provider import CLIENT_SECRET, ISSUER, SIGN_IN
from test_browser import try_call
from visitor import Visitor
from window import SIZES, Browser, Window

PATH = "/sign-in/callback"
CALLBACK = "https://login.portal.test"
EU_CALLBACK = "https://login-eu.portal.test"
PORTALS = {"acme": "https://acme.portal.test", "beta": "https://developers.beta.test"}
GROUPS = ["Everyone", *(str(uuid.uuid4()) for _ in range(298)), "team-checkout"]
ACCOUNTS = {
    f"{person}-{tenant}": {"name": f"{person.title()} of {tenant}", "org": tenant, "roles": [person], "groups": GROUPS}
    for person in ("developer", "colleague", "admin")
    for tenant in (*PORTALS, "european", "strict")
}
SITE = """version = 1
id = "{id}"
pools = "app"
match = [{{ host = "{host}" }}]
residency = {residency}
"""


class SharedCallback(PortalCase):
    """The callback is visited in the USA, where `acme` may not be served. `beta` has a domain of its own."""

    @classmethod
    def prepare(cls) -> None:
        names = "DNS:*.api.test,DNS:*.portal.test,DNS:developers.beta.test,IP:127.0.0.1"
        cls.certificate, _ = self_signed(cls.directory / "certificates", "hosts", names)
        cls.tls = ssl.create_default_context(cafile=cls.certificate)
        documents = cls.fleet.documents
        write(documents / "provider.pem", cls.certificate.read_text())
        write(cls.secrets / "fleet/portal-client", CLIENT_SECRET)
        for plan, origin in ("shared", CALLBACK), ("eu", EU_CALLBACK):
            write(documents / f"plans/{plan}.toml", f'{PLAN}{SIGN_IN}teams = ["team-*"]\ncallback_host = "{urlsplit(origin).netloc}"')
        for name, host, residency in [
            ("site", "*.portal.test", '{ allow = ["any"] }'),
            ("site-eu", "login-eu.portal.test", '{ allow = ["set:EU"], receive = "allowed" }'),
        ]:
            write(documents / f"tenants/{name}.toml", SITE.format(id=name, host=host, residency=residency))
        cls.enterClassContext(real_provider.serving(cls.directory, cls.certificate, [CALLBACK + PATH, EU_CALLBACK + PATH], ACCOUNTS))

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.sign_up("acme", "shared", residency=EU_ONLY | DECRYPTED_ANYWHERE)
        cls.sign_up("beta", "shared", portal={"host": "developers.beta.test"})

    def test_two_tenants_sign_in_get_keys_and_call_their_apis_in_chromium(self) -> None:
        browser = self.enterContext(Browser(self.certificate, {"*.test": self.american.address, "127.0.0.1": "127.0.0.1"}))
        for tenant, portal in PORTALS.items():
            developer, colleague, admin = (enter(browser, portal, f"{one}-{tenant}") for one in ("developer", "colleague", "admin"))
            self.assertIn(f"Developer of {tenant}", developer.text("#user"))
            self.assertEqual(developer.text("select"), "No team (personal) team-checkout")
            self.assertIn("No applications yet", admin.text("main"))
            developer.fill("Name", "Web shop")
            developer.follow("Create application")
            developer.click("orders")
            developer.fill("Reason", "Customers see their orders.")
            developer.follow("Request access")
            application = developer.path
            admin.reload_until("/access", "Customers see their orders.")
            admin.follow("Approve")
            developer.reload_until(application, "Granted")
            developer.follow("Issue key")
            key = developer.text("#key")
            eventually("the key works", lambda tenant=tenant, key=key: self.request(tenant, "/v1/orders", key, self.american).status == 200)
            developer.open("/apis/orders")
            self.assertIn(application.rpartition("/")[2], try_call(developer, key))
            developer.reload_until("/calls", "listOrders", "tbody")
            developer.open("/applications")
            self.inspect(developer, "owner")
            colleague.open(application)
            self.assertEqual(colleague.text("h1"), "Not found")

            origins = {portal, ISSUER, CALLBACK}
            for window, expected in (developer, origins | {f"https://{tenant}.api.test"}), (colleague, origins), (admin, origins):
                self.assertEqual((window.origins(), window.violations(), window.exceptions()), (expected, [], []))

        # The provider still knows the admin of `beta`, and returns it at once.
        admin.open(PORTALS["acme"])
        admin.follow("Sign in")
        self.assertIn("the claim `org`", admin.text("[role=alert]"))
        self.assertEqual(admin.text("#user"), "")
        self.inspect(admin, "refusal")

    def test_callback_is_served_and_logged_by_the_rules_of_the_tenant(self) -> None:
        visitor = self.visitor(self.sign_up("european", "shared", residency=EU_ONLY | DECRYPTED_ANYWHERE))
        url = self.authorized(visitor, "developer-european")
        page = self.at_callback(url)
        self.assertRegex(page.headers["x-graticule-region"], "^eu-")
        self.assertNotIn("set-cookie", page.headers)
        self.assertEqual(visitor.get(page.headers["location"]).status, 200)
        request_id = page.headers["x-request-id"]
        eventually("the visit is logged", lambda: request_id in logs(self.german) + logs(self.irish))
        self.assertNotIn(request_id, logs(self.american))
        self.assertNotIn(query_of(url)["code"], "".join(map(logs, self.fleet.nodes)))

    def test_tenant_that_restricts_decryption_shares_only_a_callback_that_does_so_too(self) -> None:
        residency = EU_ONLY | {"receive": "allowed"}
        for rules in EU_ONLY, residency:
            apart = self.visitor(self.sign_up(plan="shared", residency=rules))
            self.assertEqual(query_of(start(apart))["redirect_uri"], apart.origin + PATH)
        visitor = self.visitor(self.sign_up("strict", "eu", residency=residency))
        page = self.at_callback(self.authorized(visitor, "developer-strict"), EU_CALLBACK)
        self.assertEqual(visitor.get(page.headers["location"]).status, 200)

    def test_code_is_of_no_use_at_the_domain_of_another_tenant(self) -> None:
        acme, beta = (Visitor(portal, self.german, self.tls) for portal in PORTALS.values())
        url = self.authorized(acme, "admin-acme")
        returned = query_of(url)
        diverted = self.at_callback(f"{PATH}?{urlencode(returned | {'state': query_of(start(beta))['state']})}").headers["location"]
        self.assertEqual((diverted.partition("?")[0], list(query_of(diverted))), (beta.origin + PATH, ["handover"]))
        self.assertNotIn(returned["code"], diverted)
        self.assertEqual(acme.get(diverted.removeprefix(beta.origin)).status, 400)
        self.assertEqual(acme.get(url.removeprefix(CALLBACK)).status, 400)
        self.assertEqual(self.visitor("acme").get(self.at_callback(url).headers["location"]).status, 400)
        self.assertEqual((beta.get(diverted).status, beta.cookies), (502, {}))

    def test_callback_leads_only_to_the_portal_that_has_begun_and_serves_nothing_else(self) -> None:
        own_provider = self.sign_up(plan="shared", portal={"sign_in": {"issuer": ISSUER, "client_id": "other"}})
        ticket = query_of(start(self.visitor("acme")))["state"].removeprefix("acme.")
        for state in f"beta.{ticket}", "acme.guess":
            self.assertEqual(self.at_callback(f"{PATH}?code=a&state={state}").status, 400)
        for target in PATH, f"{PATH}?state={own_provider}.{ticket}", f"{PATH}?state=//other.test", f"/apis?state=acme.{ticket}":
            self.assertEqual(self.at_callback(target).reason, "unknown-tenant", target)

    def test_no_customer_gets_the_host_of_the_callback(self) -> None:
        own = {"issuer": ISSUER, "client_id": "other", "callback_host": "login.portal.test"}
        for tenant, document in [
            ("login", {"plan": "shared"}),
            ("login", {"plan": "pro"}),
            ("other", {"plan": "plain", "match": [{"host": "login.portal.test"}]}),
            ("other", {"plan": "shared", "portal": {"sign_in": own}}),
        ]:
            status, problem = self.call("PUT", tenant, document)
            self.assertIn(status, (409, 422), problem)
            self.assertIn("callback_host", str(problem))

    def authorized(self, visitor: Visitor, account: str) -> str:
        return real_provider.authorize(start(visitor), account, self.tls)

    def at_callback(self, target: str, origin: str = CALLBACK) -> Page:
        return Visitor(origin, self.american, self.tls).get(target)

    def inspect(self, window: Window, name: str) -> None:
        for size in reversed(SIZES):
            window.look("light", size)
            self.assertEqual(window.overflow(), 0, "the page is too wide")
            if os.environ["SCREENSHOTS"]:
                window.screenshot(Path(os.environ["SCREENSHOTS"], f"{name}-{size}-light.png"))


def enter(browser: Browser, portal: str, account: str) -> Window:
    window = Window(browser)
    window.open(f"{portal}/applications")
    window.follow("Sign in")
    eventually("the name has the focus", lambda: window.run("return document.activeElement.name == 'login'"))
    window.write(account)
    window.press("Tab")
    window.write("any")
    window.follow("Sign-in")
    window.follow("Continue")
    window.until_shown("Sign out")
    return window


def start(visitor: Visitor) -> str:
    page = visitor.get("/sign-in/start")
    assert page.status == 303, page
    return page.headers["location"]


def query_of(url: str) -> dict[str, str]:
    return dict(parse_qsl(urlsplit(url).query))


def logs(node: Node) -> str:
    return "".join((node.home / name).read_text() for name in ("node.log", "access.jsonl"))
