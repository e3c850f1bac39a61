"""Signing in and out: by links, with oidc-provider, and with a provider that misbehaves."""

import base64
import json
import secrets
import ssl
import subprocess
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import parse_qs, urlsplit

import mock_provider
from case import EU_ONLY, PLAN, PortalCase, write
from harness import Process, eventually, self_signed
from mock_provider import Key, Provider
from page import Page
from steps import create_application, opened
from visitor import Visitor

SESSION = "__Host-portal"
ISSUER = "https://127.0.0.1:9443"
# It needs the encoding that RFC 6749 demands before Base64.
CLIENT_SECRET = "a+b/c:d%e=f"
SIGN_IN = f"""
[portal.sign_in]
issuer = "{ISSUER}"
issuer_ca = "provider.pem"
client_id = "portal"
secret = "fleet/portal-client"
scopes = ["groups"]
claims = {{ org = "{{id}}" }}
admins.claims = {{ roles = "admin" }}
teams_claim = "groups"
"""
ACCOUNTS = {
    "developer": {"name": "Developer A", "org": "acme", "groups": ["red", "blue"]},
    "admin": {"name": "Admin A", "org": "acme", "roles": ["admin"]},
    "stranger": {"name": "Admin B", "org": "beta", "roles": ["admin"]},
}
PERSON = {"subject": "user-1", "name": "Developer A", "role": "developer"}


class SignIn(PortalCase):
    mock: mock_provider.Server
    keys: list[Key]
    provider_tls: ssl.SSLContext

    @classmethod
    def prepare(cls) -> None:
        certificate, key = self_signed(cls.directory / "provider", "provider", "IP:127.0.0.1")
        cls.provider_tls = ssl.create_default_context(cafile=certificate)
        write(cls.fleet.documents / "provider.pem", certificate.read_text())
        write(cls.fleet.documents / "plans/oidc.toml", PLAN + SIGN_IN)
        write(cls.secrets / "fleet/portal-client", f"{CLIENT_SECRET}\n")
        callbacks = [f"https://{tenant}.portal.test/sign-in/callback" for tenant in ("acme", "beta")]
        client = {"client_id": "portal", "client_secret": CLIENT_SECRET, "redirect_uris": callbacks}
        settings = {"issuer": ISSUER, "certificate": str(certificate), "key": str(key), "clients": [client], "accounts": ACCOUNTS}
        write(cls.directory / "provider.json", json.dumps(settings))
        script = Path(__file__).with_name("provider.mjs")
        provider = cls.enterClassContext(Process(cls.directory / "provider.log", "node", script, cls.directory / "provider.json"))
        cls.mock = cls.enterClassContext(mock_provider.serving())
        cls.keys = [Key(cls.directory, name) for name in ("old", "new")]
        provider.until_listening("127.0.0.1", 9443)

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        for tenant in ("acme", "beta"):
            cls.sign_up(tenant, "oidc")

    def test_link_sets_a_cookie_that_all_nodes_accept_and_no_log_has(self) -> None:
        tenant = self.sign_up()
        status, link = self.call("POST", f"{tenant}/portal-links", PERSON | {"name": "Developer Z", "path": "/keys"})
        self.assertEqual((status, link["expires_in_s"]), (201, 60))
        visitor = self.visitor(tenant, self.irish)
        redirect = visitor.get(link["url"], follow=False)
        self.assertEqual((redirect.status, redirect.headers["location"]), (303, "/keys"))
        attributes = set(redirect.headers["set-cookie"].split("; ")[1:])
        self.assertEqual(attributes, {"Max-Age=3600", "Path=/", "Secure", "HttpOnly", "SameSite=Lax"})
        for visitor.node in self.fleet.nodes:
            self.assertIn("Developer Z", opened(visitor, "/apis").by_id("user").text)

        token = parse_qs(urlsplit(link["url"]).query)["token"][0]
        self.irish.until("the visit is logged", lambda: "/sign-in/link" in (self.irish.home / "access.jsonl").read_text())
        for log in (node.home / name for node in self.fleet.nodes for name in ("node.log", "access.jsonl")):
            for secret in ("Developer Z", token, visitor.cookies[SESSION]):
                self.assertNotIn(secret, log.read_text())

        # Neither stands for the other.
        self.assertEqual(self.visitor(tenant).get(f"/sign-in/link?token={visitor.cookies[SESSION]}").status, 401)
        visitor.cookies[SESSION] = token
        self.assertEqual(visitor.get("/apis").status, 401)

    def test_link_is_refused_with_the_reason(self) -> None:
        tenant = self.sign_up(residency=EU_ONLY)
        status, problem = self.call("POST", f"{tenant}/portal-links", PERSON, self.american)
        self.assertEqual((status, problem["type"]), (409, "urn:graticule:admin:outside-regions"))
        self.assertIn("eu-central or eu-west", problem["detail"])
        status, problem = self.call("POST", f"{self.sign_up(plan='plain')}/portal-links", PERSON)
        self.assertEqual((status, problem["type"]), (409, "urn:graticule:admin:no-portal"))
        self.assertEqual(self.call("POST", "nobody/portal-links", PERSON)[0], 404)
        for change, pointer in [
            ({"subject": ""}, "/subject"),
            ({"name": "a\nb"}, "/name"),
            ({"teams": [f"team-{number}" for number in range(65)]}, "/teams"),
            ({"path": "//other.test"}, "/path"),
            ({"port": 0}, "/port"),
            ({"role": "root"}, "/role"),
            ({"subject": 17}, "/subject"),
            ({"team": ["red"]}, "/team"),
        ]:
            status, problem = self.call("POST", f"{tenant}/portal-links", PERSON | change)
            self.assertEqual((status, problem["pointer"]), (400, pointer), change)
        self.change("PATCH", tenant, {"suspended": True})
        eventually("links are refused", lambda: self.call("POST", f"{tenant}/portal-links", PERSON)[0] == 409)

    def test_users_without_teams_share_nothing(self) -> None:
        tenant = self.sign_up()
        application = create_application(self.sign_in(tenant, teams=[], subject="one"), "My own")
        self.assertEqual(self.sign_in(tenant, teams=[], subject="one", name="Developer B").get(application).status, 200)
        self.assertEqual(self.sign_in(tenant, teams=[], subject="other").get(application).status, 404)

    def test_signing_out_removes_the_cookie(self) -> None:
        visitor = self.sign_in(self.sign_up())
        page = visitor.submit(opened(visitor, "/apis").form("Sign out"))
        self.assertEqual((page.status, page.path, visitor.cookies), (200, "/signed-out", {}))
        self.assertEqual(visitor.get("/apis").status, 401)

    def test_ended_sessions_stay_ended_and_teams_keep_their_applications(self) -> None:
        tenant = self.sign_up()
        application = create_application(self.sign_in(tenant), "Shop")
        for _ in range(2):
            visitor = self.sign_in(tenant)
            self.assertEqual(self.change("DELETE", f"{tenant}/portal-sessions")["rollout"]["state"], "active")
            self.change("PUT", tenant, {"plan": "pro"})
            self.assertEqual(visitor.get(application).status, 401)
        self.assertEqual(self.sign_in(tenant).get(application).status, 200)
        self.assertEqual(self.call("DELETE", "nobody/portal-sessions")[0], 404)

    def test_missing_secret_is_explained_and_a_further_line_replaces_only_sessions(self) -> None:
        tenant = self.sign_up()
        visitor = self.sign_in(tenant)
        application = create_application(visitor, "Shop")
        file = self.secrets / "fleet/portal"
        first_line = file.read_text().strip()
        self.addCleanup(file.write_text, first_line)
        file.unlink()
        for _ in range(2):
            page = visitor.get("/apis")
            self.assertEqual(page.status, 503)
            self.assertIn("fleet/portal", page.text)
        status, problem = self.call("POST", f"{tenant}/portal-links", PERSON)
        self.assertEqual((status, problem["type"]), (503, "urn:graticule:admin:no-portal-secret"))
        self.german.until("it is logged once", lambda: self.german.log.read_text().count("cannot serve portals") == 1)
        self.assertEqual(self.german.metric(f'graticule_requests_total{{tenant="{tenant}"'), 0, "no backend has failed")
        checked = subprocess.run(["graticule", "check", self.german.home / "node.toml"], capture_output=True, text=True, check=False)
        self.assertIn("copy it from another node", checked.stderr)

        file.write_text(f"{first_line}\n{secrets.token_hex(32)}\n")
        self.assertEqual(visitor.get(application).status, 401)
        self.assertEqual(self.sign_in(tenant).get(application).status, 200)

    def test_plain_http_is_only_for_localhost(self) -> None:
        tenant = self.sign_up()
        redirect = Visitor(f"http://{tenant}.portal.test", self.german, None).get("/apis")
        self.assertEqual(redirect.headers["location"], f"https://{tenant}.portal.test/apis")
        local = self.sign_up(portal={"host": "local.portal.localhost"})
        visitor = Visitor("http://local.portal.localhost", self.german, None)
        self.assertEqual(visitor.get(self.link(local)).status, 200)
        create_application(visitor, "Shop")
        _, link = self.call("POST", f"{local}/portal-links", PERSON | {"port": 8080})
        self.assertTrue(link["url"].startswith("http://local.portal.localhost:8080/sign-in/link?"), link)

    def test_responses_forbid_caching_framing_and_other_origins(self) -> None:
        tenant = self.sign_up()
        visitor = self.sign_in(tenant)
        pages = [visitor.get(path, follow=False) for path in ("/", "/apis", "/apis/orders", "/usage.csv", "/domains", "/none")]
        for page in [*pages, self.visitor(tenant).get("/apis"), visitor.send("PUT", "/apis")]:
            self.assertEqual((page.headers["cache-control"], page.headers["referrer-policy"]), ("no-store", "same-origin"), page)
            policy = page.headers["content-security-policy"]
            self.assertIn("frame-ancestors 'none'", policy)
            self.assertNotIn(
                "unsafe", "".join(part for part in policy.split(";") if "script-src" in part or "default-src" in part)
            )
            origins = {word for word in policy.replace(";", " ").split() if "//" in word}
            self.assertEqual(origins, {f"https://{tenant}.api.test"} if page.path == "/apis/orders" else set(), page)

    def test_real_provider_signs_in_with_teams_and_roles_from_its_user_info(self) -> None:
        developer, page = self.through_real_provider("acme", "developer", "/applications")
        self.assertEqual((page.status, page.path, list(developer.cookies)), (200, "/applications", [SESSION]))
        self.assertIn("Developer A", page.by_id("user").text)
        self.assertEqual(page.form("Create application").choices("team"), ["blue", "red"])
        self.assertEqual(developer.get("/access").status, 403)
        self.assertEqual(self.through_real_provider("acme", "admin", "/access")[1].status, 200)

    def test_account_of_one_tenant_does_not_open_another(self) -> None:
        stranger, page = self.through_real_provider("acme", "stranger", "/apis")
        self.assertEqual((page.status, stranger.cookies), (403, {}))
        self.assertEqual(self.through_real_provider("beta", "stranger", "/apis")[1].status, 200)

    def test_provider_needs_a_trusted_certificate(self) -> None:
        tenant = self.sign_up(portal={"sign_in": {"issuer": ISSUER, "client_id": "portal"}})
        page = self.visitor(tenant).get("/sign-in/start")
        self.assertEqual(page.status, 502)
        self.assertIn("issuer_ca", page.text)

    def test_tokens_for_others_are_refused(self) -> None:
        tenant, provider = self.with_mock()
        for changes, expected in [
            ({"claims": {"iss": "https://other.test"}}, "another issuer"),
            ({"claims": {"aud": "other"}}, "another client"),
            ({"claims": {"aud": ["portal", "other"], "azp": "other"}}, "another client"),
            ({"claims": {"exp": time.time() - 3600}}, "has expired"),
            ({"claims": {"nonce": "other"}}, "another sign-in"),
            ({"header": {"alg": "none"}}, "not signed by"),
            ({"header": {"alg": "HS256"}}, "not signed by"),
            ({"signer": self.keys[1], "header": {"kid": "old"}}, "not signed by"),
            ({"user_info": {"sub": "user-2"}}, "another user"),
        ]:
            vars(provider).update({"signer": self.keys[0], "header": {}, "claims": {}, "user_info": {}} | changes)
            self.assert_fails(tenant, provider, 502, expected)

    def test_new_key_counts_at_once_and_a_withdrawn_one_no_longer(self) -> None:
        tenant, provider = self.with_mock()
        self.assertEqual(self.through_mock(tenant, provider)[1].status, 200)
        provider.published = [self.keys[1]]
        self.assert_fails(tenant, provider, 502, "not signed by")
        provider.signer = self.keys[1]
        self.assertEqual(self.through_mock(tenant, provider)[1].status, 200)

    def test_broken_responses_end_in_a_page_that_shows_them_as_text(self) -> None:
        tenant, provider = self.with_mock(teams_claim="groups")
        markup = "<script>alert(1)</script>"
        for endpoint, response, expected in [
            ("token", (400, json.dumps({"error": "invalid_client", "error_description": markup}).encode()), markup),
            ("token", (307, b""), "status 307"),
            ("token", (200, b"<html>"), "id_token"),
            ("token", (200, b" " * (1 << 20)), "256 KiB"),
            ("keys", (200, b"[" * 100_000), "Key Set"),
            ("user", (500, b""), "status 500"),
        ]:
            provider.responses = {endpoint: lambda response=response: response}
            self.assertNotIn(markup, self.assert_fails(tenant, provider, 502, expected).html)
        self.assertNotIn("elsewhere", [endpoint for endpoint, _, _ in provider.requests])
        # The user info is not needed if the token has everything.
        provider.claims = {"groups": ["red"]}
        self.assertEqual(self.through_mock(tenant, provider)[1].status, 200)
        provider.responses = {"token": self.mock.hang}
        self.assert_fails(tenant, provider, 504, "not responded in time")

    def test_callback_needs_the_browser_that_has_begun(self) -> None:
        tenant, provider = self.with_mock()
        visitor = self.visitor(tenant)
        url = visitor.get("/sign-in/start?next=//other.test").headers["location"]
        other = self.visitor(tenant)
        self.assertEqual(other.get(provider.authorize(url)).status, 400)
        other.get("/sign-in/start")
        self.assertEqual(other.get(provider.authorize(url)).status, 400)
        self.assertEqual(visitor.get(provider.authorize(url, iss="https://other.test")).status, 400)
        self.assertNotIn("Call us", visitor.get(provider.authorize(url, state="guess", error="Call us")).text)
        self.assertEqual({endpoint for endpoint, _, _ in provider.requests}, {"openid-configuration"})

        copy = self.visitor(tenant)
        copy.cookies = dict(visitor.cookies)
        self.assertIn("access_denied", copy.get(provider.authorize(url, error="access_denied")).text)
        self.assertEqual(visitor.get(provider.authorize(url), follow=False).headers["location"], "/")
        self.assertEqual(list(visitor.cookies), [SESSION])
        self.assertEqual(visitor.get(provider.authorize(url)).path, "/apis")

    def test_another_account_can_be_chosen_after_a_refusal_and_after_signing_out(self) -> None:
        tenant, provider = self.with_mock(claims={"org": "{id}"})
        visitor = self.visitor(tenant)
        self.assertNotIn("prompt=", visitor.click(visitor.get("/"), "Sign in").headers["location"])
        refusal = self.assert_fails(tenant, provider, 403, "no access")
        provider.claims = {"org": tenant}
        visitor, page = self.through_mock(tenant, provider)
        for shown in (refusal, visitor.submit(page.form("Sign out"))):
            self.assertIn("prompt=login", visitor.click(shown, "Sign in").headers["location"])

    def test_too_many_or_omitted_groups_stop_only_developers(self) -> None:
        tenant, provider = self.with_mock(teams_claim="groups", admins={"claims": {"roles": "admin"}})
        for claims, expected in [
            ({"groups": [f"group-{number}" for number in range(65)]}, "at most 64 teams"),
            ({"_claim_names": {"groups": "source"}}, "left out your groups"),
        ]:
            provider.claims = claims
            self.assert_fails(tenant, provider, 403, expected)
            provider.claims = claims | {"roles": ["admin"]}
            opened(self.through_mock(tenant, provider)[0], "/access")

    def test_secret_is_sent_as_the_provider_wishes(self) -> None:
        basic = "Basic " + base64.b64encode(b"portal:word").decode()
        for methods, expected in [(None, (basic, None)), (["client_secret_post"], (None, "word"))]:
            tenant, provider = self.with_mock(secret="client")
            provider.discovery = {"token_endpoint_auth_methods_supported": methods}
            self.assert_fails(tenant, provider, 503, "portal.sign_in.secret")
            write(self.secrets / f"tenants/{tenant}/client", "word\n")
            self.assertEqual(self.through_mock(tenant, provider)[1].status, 200)
            [(headers, form)] = [(headers, form) for endpoint, headers, form in provider.requests if endpoint == "token"]
            self.assertEqual((headers.get("authorization"), form.get("client_secret")), expected)

    def test_later_tenant_does_not_send_the_secret_of_an_earlier_one(self) -> None:
        tenant, provider = self.with_mock(secret="client")
        write(self.secrets / f"tenants/{tenant}/client", "word")
        self.change("DELETE", tenant)
        self.sign_up(tenant, portal={"sign_in": {"issuer": provider.issuer, "client_id": "portal", "secret": "client"}})
        self.assert_fails(tenant, provider, 503, "portal.sign_in.secret")
        self.assertNotIn("token", [endpoint for endpoint, _, _ in provider.requests])

    def test_discovery_cannot_name_another_issuer_or_the_node_itself(self) -> None:
        tenant, provider = self.with_mock()
        visitor = self.visitor(tenant)
        provider.discovery = {"issuer": "https://other.test"}
        page = visitor.get("/sign-in/start")
        self.assertEqual((page.status, visitor.cookies), (502, {}))
        self.assertIn("another issuer", page.text)

        provider.discovery = {"token_endpoint": f"http://{self.german.address}:9901/token"}
        eventually("the failure is forgotten", lambda: visitor.get("/sign-in/start").status == 303)
        self.assertNotIn("listener", self.assert_fails(tenant, provider, 502, "cannot be reached").text)
        # Not every failure is logged.
        self.german.until(
            "the cause is logged",
            lambda: self.through_mock(tenant, provider) and "a listener of this node" in self.german.log.read_text(),
        )

    def through_real_provider(self, tenant: str, account: str, path: str) -> tuple[Visitor, Page]:
        """Begins at one node, and returns to another."""
        visitor = self.visitor(tenant, self.german)
        demand = visitor.get(path)
        self.assertEqual(demand.status, 401)
        browser = Visitor(ISSUER, SimpleNamespace(address="127.0.0.1"), self.provider_tls)
        login = browser.get(visitor.click(demand, "Sign in").headers["location"])
        consent = browser.submit(login.forms[0], login=account, password="any")
        callback = browser.submit(consent.forms[0]).headers["location"]
        visitor.node = self.american
        return visitor, visitor.get(callback)

    def with_mock(self, **settings: Any) -> tuple[str, Provider]:
        provider = Provider(f"provider-{len(self.mock.providers)}", self.keys[0], [self.keys[0]])
        self.mock.providers[provider.name] = provider
        return self.sign_up(portal={"sign_in": {"issuer": provider.issuer, "client_id": "portal"} | settings}), provider

    def through_mock(self, tenant: str, provider: Provider) -> tuple[Visitor, Page]:
        visitor = self.visitor(tenant)
        start = visitor.get("/sign-in/start")
        self.assertEqual(start.status, 303, start)
        return visitor, visitor.get(provider.authorize(start.headers["location"]))

    def assert_fails(self, tenant: str, provider: Provider, status: int, text: str) -> Page:
        visitor, page = self.through_mock(tenant, provider)
        self.assertEqual((page.status, visitor.cookies), (status, {}), page)
        self.assertIn(text, page.text)
        return page
