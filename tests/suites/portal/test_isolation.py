"""Every page and form shows and changes only what the session may see and change, and what people write stays text."""

import csv
import io
import json
import secrets
from dataclasses import dataclass
from datetime import UTC, datetime
from urllib.parse import urlencode

import shop
from case import PortalCase
from harness import eventually
from page import Fields, Page
from steps import create_application, decide, issue_key, opened, request_access, succeeded
from visitor import OWN, Visitor

PAGES = ("/apis", "/apis/orders", "/apis/orders/openapi.json", "/applications", "/keys", "/usage", "/usage.csv", "/calls")
ADMIN_PAGES = ("/access", "/domains", "/locations", f"/evidence.json?month={datetime.now(UTC):%Y-%m}")
DRAFT_PAGES = ("/apis/orders-next", "/apis/orders-next/openapi.json")
# It would leave any attribute, text area or element, and add an element and attributes with the name `x-mark`.
MARKUP = """' x-mark='" x-mark="></textarea></title><x-mark>&amp;"""


@dataclass
class Team:
    """The team "red" of a tenant, whose application has a granted scope, an open request, a key and a call."""

    tenant: str
    # Is part of all that its people have written.
    text: str
    developer: Visitor
    admin: Visitor
    application: str
    key_path: str

    @property
    def consumer(self) -> str:
        return self.application.rpartition("/")[2]

    def pages(self) -> list[str]:
        """Returns all paths, also with the parameters that could select this team's data."""
        query = urlencode({"consumer": self.consumer, "team": "red", "tenant": self.tenant, "role": "admin"})
        selecting = [f"{path}?{query}" for path in ("/applications", "/keys", "/usage", "/usage.csv", "/calls")]
        return [*PAGES, *ADMIN_PAGES, *DRAFT_PAGES, self.application, *selecting, "/calls?operation=getOrder"]

    def forms(self) -> dict[str, Fields]:
        """Returns valid fields for each action. An admin can submit them in this order."""
        return {
            "/applications": {"name": "Another", "team": "red"},
            f"{self.application}/rename": {"name": "Renamed"},
            f"{self.application}/request": {"scope": "preview", "reason": "Why not?"},
            f"{self.application}/keys": {"label": "another"},
            f"{self.key_path}/expire": {"days": "1"},
            f"{self.key_path}/revoke": {},
            f"{self.application}/withdraw": {"scope": "orders"},
            f"{self.application}/cancel": {"scope": "invoices"},
            f"{self.application}/reject": {"scope": "invoices"},
            f"{self.application}/approve": {"scope": "invoices"},
            f"{self.application}/delete": {"confirm": "on"},
        }


class Isolation(PortalCase):
    # Tests leave it as it is.
    team: Team

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.team = cls.new_team(cls.sign_up())

    @classmethod
    def new_team(cls, tenant: str, text: str | None = None) -> Team:
        text = text or secrets.token_hex(8)
        developer = cls.sign_in(tenant, name=f"Developer {text}")
        admin = cls.sign_in(tenant, "admin", teams=[], name=f"Admin {text}", node=cls.irish)
        application = create_application(developer, f"Name {text}", description=f"Description {text}")
        request_access(developer, application, ["orders", "invoices"], f"Reason {text}")
        approval = eventually("the admin sees it", lambda: opened(admin, application).form("Approve"))
        succeeded(admin.submit(approval, scope="orders", reason=f"Note {text}"))
        key = issue_key(developer, application, label=f"Label {text}")
        eventually("the key works", lambda: cls.request(tenant, "/v1/orders/1", key).status == 200)
        eventually("the call is logged", lambda: "getOrder" in str(developer.get("/calls").rows))
        eventually("the call is counted", lambda: "getOrder" in developer.get("/usage.csv").html)
        key_path = opened(developer, application).form("Revoke key").action.removesuffix("/revoke")
        return Team(tenant, text, developer, admin, application, key_path)

    def version(self, team: Team) -> int:
        return max(self.call("GET", team.tenant, node=node)[1]["version"] for node in self.fleet.nodes)

    def assert_shows_nothing(self, page: Page, team: Team) -> None:
        self.assertNotIn(team.text, page.html, page.path)
        self.assertNotIn("getOrder", page.html if ".csv" in page.path else str(page.rows), page.path)
        if team.consumer not in page.path:
            self.assertNotIn(team.consumer, page.html, page.path)

    def assert_changes_nothing(
        self, team: Team, visitor: Visitor, token: str | None, statuses: set[int], origin: str | None = OWN, but: str = ""
    ) -> None:
        """Submits every form except the one with the action `but`."""
        version = self.version(team)
        for action, fields in team.forms().items():
            if action != but:
                page = visitor.post(action, fields | {"token": token}, origin, follow=False)
                self.assertIn(page.status, statuses, page)
                if visitor is not team.admin:
                    self.assert_shows_nothing(page, team)
        self.assertEqual(self.version(team), version)
        eventually("it has its name", lambda: f"Name {team.text}" in opened(team.developer, team.application).text)

    def assert_has_no_session(self, team: Team, cookies: dict[str, str], token: str) -> None:
        visitor = self.visitor(team.tenant)
        for path in team.pages():
            visitor.cookies = dict(cookies)
            page = visitor.get(path)
            self.assertTrue(is_signed_out(page), page)
            self.assert_shows_nothing(page, team)
        visitor.cookies = dict(cookies)
        self.assert_changes_nothing(team, visitor, token, {401})

    def test_lists_of_pages_and_forms_are_complete_and_work_for_an_admin(self) -> None:
        team = self.new_team(self.sign_up())
        pages = {path: opened(team.admin, path) for path in team.pages()}
        # Only the team can cancel its request.
        pages["own"] = opened(team.developer, team.application)
        linked = {href.partition("#")[0].partition("?")[0] for page in pages.values() for _, href in page.links}
        linked |= {form.action.partition("?")[0] for page in pages.values() for form in page.forms if form.method == "GET"}
        listed = {"/", *(path.partition("?")[0] for path in pages)}
        self.assertEqual({path for path in linked if not path.startswith(("/apis/", "https://"))} - listed, set())
        actions = {form.action.partition("#")[0] for page in pages.values() for form in page.forms if form.method == "POST"}
        self.assertEqual(actions, {"/sign-out", *team.forms()})

        token = token_of(team.admin)
        for action, fields in team.forms().items():
            if action.endswith(("/reject", "/approve")):
                request_access(team.developer, team.application, "invoices")
            succeeded(team.admin.post(action, fields | {"token": token}))

    def test_nobody_gets_anything_without_a_valid_cookie(self) -> None:
        team = self.team
        ((name, value),) = team.admin.cookies.items()
        middle = len(value) // 2
        altered = value[:middle] + ("B" if value[middle] == "A" else "A") + value[middle + 1 :]
        link_token = self.link(team.tenant, "admin").partition("token=")[2]
        for cookies in {}, {name: altered}, {name: link_token}:
            self.assert_has_no_session(team, cookies, token_of(team.admin))

    def test_another_team_gets_nothing(self) -> None:
        team = self.team
        for teams in ["blue", "Red"], []:
            # Even the same person gets nothing after leaving the team.
            other = self.sign_in(team.tenant, teams=teams, subject=f"subject of Developer {team.text}", node=self.american)
            for path in team.pages():
                page = other.get(path, follow=False)
                hidden = path in (team.application, *DRAFT_PAGES)
                self.assertIn(page.status, {403} if path in ADMIN_PAGES else {404} if hidden else {200, 404}, page)
                self.assert_shows_nothing(page, team)
            self.assert_changes_nothing(team, other, token_of(other), {403, 404, 422})

    def test_another_tenant_gets_nothing(self) -> None:
        team, tenant = self.team, self.sign_up()
        other = self.sign_in(tenant, "admin", teams=["red"])
        self.assert_has_no_session(team, other.cookies, token_of(other))
        visitor = self.visitor(team.tenant)
        page = visitor.get(self.link(tenant, "admin").removeprefix(other.origin))
        self.assertEqual((is_signed_out(page), visitor.cookies), (True, {}))

        for path in team.pages():
            page = other.get(path, follow=False)
            self.assertIn(page.status, {404} if path == team.application else {200, 404}, page)
            self.assert_shows_nothing(page, team)
        self.assert_changes_nothing(team, other, token_of(other), {404}, but="/applications")

    def test_tenants_with_the_same_id_get_nothing_of_each_other(self) -> None:
        earlier = self.new_team(self.sign_up())
        token, link = token_of(earlier.admin), self.link(earlier.tenant, "admin")
        self.change("DELETE", earlier.tenant)
        self.sign_up(earlier.tenant)

        successor = self.sign_in(earlier.tenant, "admin", teams=["red"])
        for path in earlier.pages():
            self.assert_shows_nothing(successor.get(path), earlier)
        later = self.new_team(earlier.tenant)
        self.assert_has_no_session(later, earlier.admin.cookies, token)
        visitor = self.visitor(earlier.tenant)
        self.assertEqual((is_signed_out(visitor.get(link)), visitor.cookies), (True, {}))

    def test_developer_cannot_do_what_admins_do(self) -> None:
        team, version = self.team, self.version(self.team)
        offered = {href for path in PAGES for _, href in opened(team.developer, path).links}
        for path, status in dict.fromkeys(ADMIN_PAGES, 403).items() | dict.fromkeys(DRAFT_PAGES, 404).items():
            self.assertEqual(team.developer.get(path).status, status, path)
            self.assertNotIn(path, offered)
        self.assertNotIn("Next orders", opened(team.developer, "/apis?q=orders").text)
        fields = {"token": token_of(team.developer), "scope": "invoices", "role": "admin"}
        for verb in "approve", "reject":
            self.assertEqual(team.developer.post(f"{team.application}/{verb}", fields).status, 403)
        self.assertEqual(self.version(team), version)

    def test_forms_need_the_token_of_their_session_and_the_origin_of_the_portal(self) -> None:
        team, own = self.team, self.team.admin.origin
        for token in None, "", token_of(team.developer):
            self.assert_changes_nothing(team, team.admin, token, {403})
        api, plain = own.replace(".portal.", ".api."), own.replace("https:", "http:")
        for origin in None, "null", api, plain, f"{own}:8443", f"{own}.other.test", "https://other.portal.test":
            self.assert_changes_nothing(team, team.admin, token_of(team.admin), {403}, origin)

        version = self.version(team)
        for action, fields in team.forms().items():
            page = team.admin.get(f"{action}?{urlencode(fields | {'token': token_of(team.admin)})}")
            self.assertEqual(page.status, 200 if action == "/applications" else 405, page)
        self.assertEqual(team.admin.post("/sign-out", {}).status, 403)
        self.assertEqual(team.admin.post("/sign-out", {"token": token_of(team.admin)}, origin=api).status, 403)
        opened(team.admin, "/applications")
        self.assertEqual(self.version(team), version)

    def test_markup_stays_text_in_every_page(self) -> None:
        tenant = self.sign_up(portal={"title": MARKUP})
        operations = {f"/{MARKUP.replace('/', '')}": {"get": shop.operation("marked", MARKUP)}}
        described = json.dumps(shop.description(MARKUP, MARKUP, MARKUP, operations)).encode()
        self.change("PUT", f"{tenant}/apis/marked?prefix=/marked&scope=orders", described)
        team = self.new_team(tenant, MARKUP)
        marked_team = self.sign_in(tenant, teams=[MARKUP])
        create_application(marked_team, "Of a team with markup")
        decide(team.admin, "invoices", "Reject", reason=f"Rejection {MARKUP}")

        query = urlencode(dict.fromkeys(("q", "consumer", "api", "operation", "status", "request_id", "days", "done"), MARKUP))
        paths = [path for path in (*PAGES, *ADMIN_PAGES, team.application, "/apis/marked") if "." not in path]
        pages = [visitor.get(path) for visitor in (team.admin, marked_team) for path in paths]
        pages += [team.admin.get(f"{path}?{query}") for path in (*paths, "/sign-in", "/sign-in/callback", "/sign-in/link")]
        pages += [team.admin.get(f"/calls?{urlencode({name: MARKUP})}") for name in ("operation", "request_id", "cursor")]
        pages.append(team.admin.submit(opened(team.admin, team.application).form("Issue key"), label=MARKUP))
        for page in pages:
            marked = [one for one in page.root.find() if "x-mark" in (one.tag, *one.attributes)]
            self.assertEqual(marked, [], page)

        shown = opened(team.admin, team.application).text
        for kind in "Name", "Description", "Reason", "Label", "Rejection", "Developer", "Admin":
            self.assertIn(f"{kind} {MARKUP}", shown)
        for path in "/applications", "/keys", "/access", "/usage", "/calls":
            self.assertIn(f"Name {MARKUP}", opened(team.admin, path).text, path)

    def test_spreadsheet_finds_no_formula_in_the_csv_file(self) -> None:
        team = self.new_team(self.sign_up())
        for name in '=HYPERLINK("https://other.test")', "+1+1", "-1+1", "@SUM(A1)", 'a",=1+1,"b', MARKUP:
            succeeded(team.developer.submit(opened(team.developer, team.application).form("Save"), name=name))
            page = opened(team.developer, "/usage.csv")
            self.assertEqual((page.headers.get_content_type(), page.headers["x-content-type-options"]), ("text/csv", "nosniff"))
            heading, row = csv.reader(io.StringIO(page.body.decode("utf-8-sig"), newline=""), strict=True)
            self.assertEqual(len(row), len(heading))
            self.assertIn(row[heading.index("application")], (name, f"'{name}"))
            self.assertEqual([cell for cell in row if cell.startswith(("=", "+", "-", "@"))], [])

    def test_form_with_a_mistake_keeps_what_was_typed(self) -> None:
        team, version = self.team, self.version(self.team)
        long = MARKUP + "x" * 500
        for path, button, typed, advice in [
            ("/applications", "Create application", {"name": " ", "team": "red", "description": MARKUP}, "name"),
            ("/applications", "Create application", {"name": MARKUP, "team": long, "description": "Two\nlines"}, "team"),
            (team.application, "Save", {"name": MARKUP, "description": long}, "at most 500"),
            (team.application, "Request access", {"scope": "preview", "reason": long}, "at most 500"),
            (team.application, "Request access", {"reason": MARKUP}, "scope"),
            (team.application, "Issue key", {"label": long, "days": "30"}, "at most 80"),
            (team.application, "Withdraw access", {"reason": long}, "at most 500"),
            ("/access", "Reject", {"reason": long}, "at most 500"),
        ]:
            with self.subTest(path=path, button=button, advice=advice):
                page = team.admin.submit(opened(team.admin, path).form(button), **typed)
                self.assertEqual(page.status, 422, page)
                self.assertIn(advice, " ".join(one.text for one in page.root.find() if one.attributes.get("role") == "alert"))
                self.assertEqual({name: page.form(button).fields.get(name) for name in typed}, typed)
        self.assertEqual(self.version(team), version)

    def test_sessions_and_links_end_on_all_nodes(self) -> None:
        team = self.new_team(self.sign_up())
        cookies, token, link = dict(team.admin.cookies), token_of(team.admin), self.link(team.tenant)
        self.change("DELETE", f"{team.tenant}/portal-sessions")
        for node in self.fleet.nodes:
            visitor = self.visitor(team.tenant, node)
            visitor.cookies = dict(cookies)
            eventually(f"it has ended at {node.name}", lambda visitor=visitor: is_signed_out(visitor.get("/applications")))
            self.assertTrue(is_signed_out(visitor.get(link)))
        team.developer = self.sign_in(team.tenant)
        self.assert_has_no_session(team, cookies, token)
        opened(self.team.developer, self.team.application)


def token_of(visitor: Visitor) -> str:
    return str(opened(visitor, "/apis").form("Sign out").fields["token"])


def is_signed_out(page: Page) -> bool:
    return page.status == 401 and "Sign out" not in page.text
