"""Signing in and out: by links, with oidc-provider, and with a provider that misbehaves."""

import base64
import json
import secrets
import ssl
import subprocess
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import parse_qs, urlsplit

import mock_provider
import real_provider
from case import EU_ONLY, PLAN, PortalCase, write
from harness import eventually, self_signed
from mock_provider import Key, Provider
from page import Page
from real_provider import CLIENT_SECRET, ISSUER, SIGN_IN
from steps import create_application, issue_key, opened
from visitor import Visitor

SESSION = "__Host-portal"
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
        certificate, _ = self_signed(cls.directory / "provider", "provider", "IP:127.0.0.1")
        cls.provider_tls = ssl.create_default_context(cafile=certificate)
        write(cls.fleet.documents / "provider.pem", certificate.read_text())
        write(cls.fleet.documents / "plans/oidc.toml", PLAN + SIGN_IN)
        write(cls.secrets / "fleet/portal-client", f"{CLIENT_SECRET}\n")
        callbacks = [f"https://{tenant}.portal.test/sign-in/callback" for tenant in ("acme", "beta")]
        cls.enterClassContext(real_provider.serving(cls.directory, certificate, callbacks, ACCOUNTS))
        cls.mock = cls.enterClassContext(mock_provider.serving())
        cls.keys = [Key(cls.directory, name) for name in ("old", "new")]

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

    def test_signing_out_ends_the_session_at_all_nodes_and_no_other(self) -> None:
        tenant = self.sign_up()
        visitor, other, copy = self.sign_in(tenant), self.sign_in(tenant), self.visitor(tenant)
        copy.cookies = dict(visitor.cookies)
        form = opened(visitor, "/applications").form("Create application")
        page = visitor.submit(opened(visitor, "/apis").form("Sign out"))
        self.assertEqual((page.status, page.path, visitor.cookies), (200, "/signed-out", {}))
        for node in self.fleet.nodes:
            copy.node = other.node = node
            self.assertEqual([copy.get("/apis").status, copy.submit(form, name="Shop").status], [401, 401])
            self.assertEqual(other.get("/apis").status, 200)

    def test_link_works_once_also_if_all_nodes_get_it_at_the_same_time(self) -> None:
        tenant = self.sign_up()
        link = self.link(tenant)
        visitors = [self.visitor(tenant, node) for node in self.fleet.nodes * 2]
        with ThreadPoolExecutor(len(visitors)) as pool:
            statuses = pool.map(lambda visitor: visitor.get(link, follow=False).status, visitors)
            self.assertEqual(sorted(statuses), [303] + [401] * 5)
        self.assertIn("has been used", self.visitor(tenant).get(link).text)

    def test_second_click_on_a_link_continues_the_session_of_the_first(self) -> None:
        tenant = self.sign_up()
        link, visitor, early = self.link(tenant), self.visitor(tenant), self.visitor(tenant)
        visitor.get(link)
        second = visitor.get(link, follow=False)
        self.assertEqual((second.status, second.headers["set-cookie"]), (303, None))
        self.assertEqual(self.sign_in(tenant, subject="other").get(link).status, 401)

        again = early.get(link).headers["refresh"].partition("url=")[2]
        refused = early.get(again)
        self.assertEqual((refused.status, refused.headers["refresh"], early.cookies), (401, None, {}))
        early.cookies = dict(visitor.cookies)
        self.assertEqual(early.get(again).status, 200)

    def test_opening_the_portal_again_keeps_the_forms_of_the_first_tab(self) -> None:
        tenant = self.sign_up()
        visitor, earlier = self.sign_in(tenant), self.visitor(tenant)
        earlier.cookies = dict(visitor.cookies)
        form = opened(visitor, "/applications").form("Create application")
        page = visitor.get(self.link(tenant))
        self.assertIn("is created", visitor.submit(form, name="Shop").text)
        visitor.submit(page.form("Sign out"))
        self.assertEqual(earlier.get("/apis").status, 401)

        visitor = self.sign_in(tenant)
        form = opened(visitor, "/applications").form("Create application")
        visitor.get(self.link(tenant, name="Developer B"))
        self.assertEqual(visitor.submit(form, name="For another user").status, 403)

    def test_admin_by_address_needs_a_verified_one(self) -> None:
        tenant, provider = self.with_mock(admins={"claims": {"email": "ann@example.com"}})
        for is_verified, status in [(False, 403), (True, 200)]:
            provider.claims = {"email": "ann@example.com", "email_verified": is_verified}
            self.assertEqual(self.through_mock(tenant, provider)[0].get("/access").status, status)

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

    def test_check_names_a_missing_client_secret(self) -> None:
        tenant, _ = self.with_mock(secret="misspelt")
        command = ["graticule", "check", self.german.home / "node.toml"]

        def warnings() -> str:
            return subprocess.run(command, capture_output=True, text=True, check=False).stderr

        eventually("the file is named", lambda: f"{tenant}/misspelt" in warnings())
        write(self.secrets / f"tenants/{tenant}/misspelt", "secret")
        self.assertNotIn("misspelt", warnings())

    def test_pattern_that_selects_no_group_is_logged(self) -> None:
        tenant, provider = self.with_mock(teams_claim="groups", teams=["^team-.*$"])
        provider.claims = {"groups": ["team-red"]}
        self.assertEqual(teams_of(self.through_mock(tenant, provider)[0]), [])
        self.until_logged(tenant, "selects none of the user's groups")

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
        self.assertEqual(teams_of(developer), ["blue", "red"])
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
        provider.responses = {"user": lambda: (503, b"")}
        self.assertEqual(self.through_mock(tenant, provider)[1].status, 200)
        self.until_logged(tenant, "has only the role that the ID token gives")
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

    def test_application_is_personal_unless_a_team_is_chosen(self) -> None:
        tenant = self.sign_up()
        other = self.sign_in(tenant, teams=["Everyone"], subject="other")
        for role in "developer", "admin":
            creator = self.sign_in(tenant, role, teams=["Everyone"])
            page = creator.submit(opened(creator, "/applications").form("Create application"), name="Mine")
            self.assertIn(f"{role.title()} A (personal)", page.text)
            self.assertEqual(other.get(page.path).status, 404)
            opened(self.sign_in(tenant, teams=["blue"], name=f"{role.title()} A"), page.path)
            issue_key(other, create_application(creator, "Ours", team="Everyone"))

    def test_user_with_300_groups_reaches_the_applications_of_all_of_them(self) -> None:
        tenant, provider = self.with_mock(teams_claim="groups")
        groups = sorted(str(uuid.uuid4()) for _ in range(300))
        application = create_application(self.sign_in(tenant, teams=groups[-1:]), "Shop")
        provider.claims = {"groups": groups}
        visitor, _ = self.through_mock(tenant, provider)
        issue_key(visitor, application)
        self.assertIn("teams may be missing", opened(visitor, "/applications").text)
        self.until_logged(tenant, "portal.sign_in.teams")

    def test_application_of_a_group_that_is_no_longer_a_team_stays_with_its_creator(self) -> None:
        tenant, provider = self.with_mock(teams_claim="groups", teams=["team-*"])
        own, foreign = (create_application(self.sign_in(tenant, teams=["Everyone"], subject=one), one) for one in ("user-1", "user-2"))
        provider.claims = {"groups": ["Everyone", "team-red"]}
        visitor, page = self.through_mock(tenant, provider)
        self.assertEqual(teams_of(visitor), ["team-red"])
        issue_key(visitor, own)
        token = page.form("Sign out").fields
        self.assertEqual([visitor.get(foreign).status, visitor.post(f"{foreign}/keys", token).status], [404, 404])
        self.assertEqual(visitor.post("/applications", token | {"name": "New", "team": "Everyone"}).status, 422)
        provider.claims = {"groups": ["team-red"]}
        self.assertEqual(self.through_mock(tenant, provider)[0].get(own).status, 404)

    def test_groups_that_entra_id_omits_are_read_from_its_graph(self) -> None:
        tenant, provider = self.with_mock(teams_claim="groups", teams=["group-7", "group-299", "role"])
        provider.discovery = {"msgraph_host": provider.issuer.removeprefix("http://")}
        provider.claims = {"_claim_names": {"groups": "src1"}}
        groups = [{"@odata.type": "#microsoft.graph.group", "id": f"group-{number}"} for number in range(300)]
        groups.append({"@odata.type": "#microsoft.graph.directoryRole", "id": "role"})
        first = {"value": groups[:100], "@odata.nextLink": f"{provider.issuer}/more"}
        provider.responses = {
            "transitiveMemberOf?$select=id&$top=999": lambda: (200, json.dumps(first).encode()),
            "more": lambda: (200, json.dumps({"value": groups[100:]}).encode()),
        }
        self.assertEqual(teams_of(self.through_mock(tenant, provider)[0]), ["group-299", "group-7"])
        self.assertEqual(provider.requests[-1][1]["authorization"], "Bearer access")

        _, other = self.with_mock()
        first["@odata.nextLink"] = f"{other.issuer}/user"
        visitor, _ = self.through_mock(tenant, provider)
        self.assertEqual((teams_of(visitor), other.requests), ([], []))
        self.assertIn("teams may be missing", opened(visitor, "/applications").text)
        self.until_logged(tenant, "User.Read")

    def test_key_that_entra_id_has_only_for_this_client_counts(self) -> None:
        tenant, provider = self.with_mock()
        provider.discovery = {"msgraph_host": provider.issuer.removeprefix("http://")}
        provider.signer = self.keys[1]
        own_keys = [self.keys[1].jwk]
        provider.responses = {"keys?appid=portal": lambda: (200, json.dumps({"keys": own_keys}).encode())}
        self.assertEqual(self.through_mock(tenant, provider)[1].status, 200)
        own_keys[0] = self.keys[0].jwk
        self.assert_fails(tenant, provider, 502, "not signed by")

    def test_spellings_and_parameters_of_providers_work(self) -> None:
        tenant, provider = self.with_mock(
            claims={"email_verified": True, "organization": "{id}"},
            teams_claim="custom:groups",
            scopes=["organization:{id}"],
            parameters={"organization": "{id}"},
        )
        asked = parse_qs(urlsplit(self.visitor(tenant).get("/sign-in/start").headers["location"]).query)
        self.assertEqual((asked["organization"], asked["scope"]), ([tenant], [f"openid profile email organization:{tenant}"]))
        provider.user_info = {"email_verified": "true", "organization": {tenant: {}}, "custom:groups": "[blue, red+team]"}
        self.assertEqual(teams_of(self.through_mock(tenant, provider)[0]), ["blue", "red team"])

    def test_page_and_log_name_the_cause_of_a_refusal_and_the_log_nobody(self) -> None:
        tenant, provider = self.with_mock(claims={"groups": "{id}"})
        for provider.claims, cause in [
            ({}, "`groups` is missing"),
            ({"groups": ["private"]}, "`groups` does not have a value"),
            ({"hasgroups": True}, "`groups` has too many values"),
        ]:
            self.assertNotIn("private", self.assert_fails(tenant, provider, 403, cause).text)
            self.until_logged(tenant, cause)
        provider.responses = {"token": lambda: (400, b'{"error": "invalid_grant", "error_description": "private"}')}
        self.assert_fails(tenant, provider, 502, "invalid_grant: private")
        self.assertNotIn("private", self.until_logged(tenant, "invalid_grant"))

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

    def test_client_that_is_registered_for_the_body_signs_in(self) -> None:
        for spends_codes, first_status in (False, 200), (True, 502):
            tenant, provider = self.with_mock(secret="client")
            provider.discovery = {"token_endpoint_auth_methods_supported": ["client_secret_basic", "client_secret_post"]}
            provider.secret_in_body, provider.spends_refused_codes = "word", spends_codes
            write(self.secrets / f"tenants/{tenant}/client", "word")
            self.assertEqual([self.through_mock(tenant, provider)[1].status for _ in range(2)], [first_status, 200])
            sent = [(headers, form) for endpoint, headers, form in provider.requests if endpoint == "token"]
            places = [("authorization" in headers, "client_secret" in form) for headers, form in sent]
            self.assertEqual(places, [(True, False), (False, True), (False, True)])
            provider.secret_in_body = "another"
            self.assert_fails(tenant, provider, 502, "invalid_client")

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
        callback = real_provider.authorize(visitor.click(demand, "Sign in").headers["location"], account, self.provider_tls)
        visitor.node = self.american
        return visitor, visitor.get(callback)

    def until_logged(self, tenant: str, text: str) -> str:
        """Returns all that is logged about the tenant."""

        def logged() -> str:
            return "\n".join(line for line in self.german.log.read_text().splitlines() if tenant in line)

        self.german.until(f"{text!r} is logged", lambda: text in logged())
        return logged()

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


def teams_of(developer: Visitor) -> list[str]:
    """Returns the teams that can be chosen besides the personal one."""
    return opened(developer, "/applications").form("Create application").choices("team")[1:]
