"""Applications, their access and their keys: what a key opens, what every node shows, the limits, and concurrent changes."""

import json
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

from case import EU_ONLY, PortalCase, write
from harness import TIMEOUT_S, eventually
from page import Form, Page
from steps import create_application, decide, issue_key, opened, request_access, succeeded
from visitor import Visitor

REFUSED = "consumer-not-permitted"
ATTEMPTS_MAX = 10
FROM_FILE = 'version = 1\nid = "from-file"\nplan = "pro"\n'


class Access(PortalCase):
    @classmethod
    def prepare(cls) -> None:
        write(cls.fleet.documents / "tenants/from-file.toml", FROM_FILE)

    def outcomes(self, tenant: str, path: str, key: str) -> set[int | str]:
        """Returns the statuses or refusals of a call at all nodes."""
        replies = [self.request(tenant, path, key, node) for node in self.fleet.nodes]
        return {reply.reason or reply.status for reply in replies}

    def consumers(self, tenant: str) -> dict[str, dict]:
        return self.call("GET", tenant)[1]["document"].get("consumers", {})

    def consumer(self, tenant: str, application: str) -> dict:
        return self.consumers(tenant)[name_of(application)]

    def test_approval_shows_at_every_node_and_opens_only_its_api(self) -> None:
        tenant = self.sign_up()
        developer = self.sign_in(tenant, node=self.irish)
        application = create_application(developer, "Shop")
        key = issue_key(developer, application)
        request_access(developer, application, "orders", "For the checkout")
        self.assertEqual(self.outcomes(tenant, "/v1/orders", key), {REFUSED})

        decide(self.sign_in(tenant, "admin", name="Admin B", node=self.american), "For the checkout", reason="Welcome")
        for developer.node in self.fleet.nodes:
            entry = entry_of(opened(developer, application), "orders")
            for text in ("Granted", "For the checkout", "Admin B", "Welcome"):
                self.assertIn(text, entry)
        self.assertEqual(self.outcomes(tenant, "/v1/orders", key), {200})
        for path in ("/other", "/billing/invoices", "/v2/orders"):
            self.assertEqual(self.outcomes(tenant, path, key), {REFUSED}, path)

        request_access(developer, application, "invoices")
        self.assertEqual(self.outcomes(tenant, "/v1/orders", key), {200}, "an open request interrupts nothing")

    def test_withdrawal_stops_keys_with_any_expiry_also_through_a_tunnel(self) -> None:
        tenant = self.sign_up(plan="auto", residency={"allow": ["country:DE"]})
        developer = self.sign_in(tenant)
        application = create_application(developer, "Shop")
        request_access(developer, application, ["orders", "invoices"])
        keys = [issue_key(developer, application, days=days) for days in ("", "365")]
        for key in keys:
            self.assertEqual(self.outcomes(tenant, "/v1/orders", key), {200})
        decide(self.sign_in(tenant, "admin"), "orders", "Withdraw access", reason="Unpaid")
        for key in keys:
            self.assertEqual(self.outcomes(tenant, "/v1/orders", key), {REFUSED})
            self.assertEqual(self.outcomes(tenant, "/billing/invoices", key), {200})
        self.assertIn("Unpaid", entry_of(opened(developer, application), "orders"))

    def test_withdrawal_ends_a_request_in_flight(self) -> None:
        tenant = self.sign_up(plan="auto", residency={"allow": ["country:DE"]})
        developer = self.sign_in(tenant)
        application = create_application(developer, "Shop")
        request_access(developer, application, "invoices")
        key = issue_key(developer, application)
        host = f"{tenant}.api.test"
        head = f"POST /billing/invoices HTTP/1.1\r\nhost: {host}\r\nx-api-key: {key}\r\n"
        connection = socket.create_connection((self.irish.address, 443), TIMEOUT_S)
        with self.tls.wrap_socket(connection, server_hostname=host) as upload, upload.makefile("rb") as lines:
            upload.sendall(f"{head}content-length: 100\r\nexpect: 100-continue\r\n\r\n".encode())
            self.assertEqual([lines.readline().split()[1], lines.readline()], [b"100", b"\r\n"])
            decide(self.sign_in(tenant, "admin"), "invoices", "Withdraw access")
            self.assertEqual(lines.readline().split()[1], b"403")
        revoked = 'graticule_requests_revoked_total{cause="scope-withdrawn"}'
        eventually("it is counted", lambda: self.irish.metric(revoked) + self.german.metric(revoked))

    def test_keys_expire_and_are_revoked_one_by_one(self) -> None:
        tenant = self.sign_up(plan="auto")
        developer = self.sign_in(tenant)
        application = create_application(developer, "Shop")
        request_access(developer, application, "orders")
        keys = {label: issue_key(developer, application, label=label, days="7") for label in ("Laptop", "Leaked", "Server")}
        page = opened(developer, application)
        self.assertEqual(developer.submit(page.form("Set expiry", within="Server"), days="30").status, 422)
        succeeded(developer.submit(page.form("Set expiry", within="Laptop"), days="0"))
        succeeded(developer.submit(page.form("Revoke key", within="Leaked")))
        found = {label: self.outcomes(tenant, "/v1/orders", key) for label, key in keys.items()}
        self.assertEqual(found, {"Laptop": {"consumer-expired"}, "Leaked": {"consumer-unknown"}, "Server": {200}})
        succeeded(developer.submit(page.form("Delete application"), confirm="on"))
        self.assertEqual(self.outcomes(tenant, "/v1/orders", keys["Server"]), {"consumer-unknown"})

    def test_editing_an_application_keeps_its_team(self) -> None:
        tenant = self.sign_up(plan="auto")
        developer = self.sign_in(tenant)
        application = create_application(developer, "Shop")
        request_access(developer, application, "orders")
        key = issue_key(developer, application)
        before = self.consumer(tenant, application)
        admin = self.sign_in(tenant, "admin", teams=["blue"])
        succeeded(admin.submit(opened(admin, application).form("Save"), name="Store", team="blue"))
        self.change("PUT", f"{tenant}/consumers/{name_of(application)}", {"pending": False})
        self.change("PUT", tenant, {"plan": "auto", "consumers": {"backoffice": {"keys": []}}})
        self.assertEqual(self.consumer(tenant, application), before | {"pending": False})
        self.assertIn("Store", opened(developer, "/applications").text)
        self.assertEqual(self.sign_in(tenant, teams=["blue"]).get(application).status, 404)
        self.assertEqual(self.outcomes(tenant, "/other", key), {REFUSED})

    def test_only_described_scopes_are_granted_and_drafts_need_an_admin(self) -> None:
        tenant = self.sign_up(plan="auto", consumers={"backoffice": {"keys": []}})
        developer = self.sign_in(tenant)
        admin = self.sign_in(tenant, "admin")
        application = create_application(developer, "Shop")
        key = issue_key(developer, application)
        form = opened(developer, application).form("Request access")
        self.assertEqual(developer.submit(form, scope=["orders", "root"], reason="Please").status, 422)
        request_access(developer, application, ["orders", "preview"])
        consumer = self.consumer(tenant, application)
        self.assertEqual((consumer["scopes"], consumer["requested"]), (["orders"], ["preview"]))
        self.assertEqual(self.outcomes(tenant, "/v2/orders", key), {REFUSED})

        approval = opened(admin, "/access").form("Approve")
        self.assertEqual(developer.submit(approval, token=form.fields["token"]).status, 403)
        for verb in ("approve", "keys", "delete"):
            page = admin.post(f"/applications/backoffice/{verb}", approval.fields | {"confirm": "on"})
            self.assertEqual(page.status, 404, verb)
        self.assertEqual(self.consumers(tenant)["backoffice"], {"keys": []})
        succeeded(admin.submit(approval))
        self.assertEqual(self.outcomes(tenant, "/v2/orders", key), {200})

    def test_concurrent_changes_at_all_nodes_lose_nothing_and_keep_the_limits(self) -> None:
        tenant = self.sign_up()
        developers = [self.sign_in(tenant, node=node) for node in self.fleet.nodes]
        forms = [(developer, opened(developer, "/applications").form("Create application")) for developer in developers]
        pages = at_once([(*forms[number % 3], {"name": f"Robot {number:02}"}) for number in range(23)])
        self.assertEqual(sorted(page.status for page in pages), [200] * 20 + [409] * 3)
        self.assertEqual(len(self.consumers(tenant)), 20)
        for developer in developers:
            listed = opened(developer, "/applications").text
            self.assertEqual([f"Robot {number:02}" in listed for number in range(23)], [page.status == 200 for page in pages])
        create_application(self.sign_in(tenant, teams=["blue"]), "Of another team")

        application = next(page.path.partition("?")[0] for page in pages if page.status == 200)
        forms = [(developer, opened(developer, application).form("Issue key"), {}) for developer in developers * 4]
        pages = at_once(forms)
        self.assertEqual(sorted(page.status for page in pages), [200] * 10 + [409] * 2)
        for key in [page.by_id("key").text for page in pages if page.status == 200]:
            self.assertEqual(self.request(tenant, "/v1/orders", key).reason, REFUSED, "the key is known")

    def test_only_one_of_two_concurrent_decisions_counts(self) -> None:
        tenant = self.sign_up()
        developer = self.sign_in(tenant)
        application = create_application(developer, "Shop")
        request_access(developer, application, "orders")
        first = self.sign_in(tenant, "admin", name="Admin A", node=self.irish)
        second = self.sign_in(tenant, "admin", name="Admin B", node=self.american)
        approval, rejection = at_once(
            [(first, opened(first, "/access").form("Approve"), {}), (second, opened(second, "/access").form("Reject"), {})]
        )
        self.assertEqual(sorted([approval.status, rejection.status]), [200, 409])
        entry = entry_of(opened(developer, application), "orders")
        is_approved = approval.status == 200
        self.assertEqual("scopes" in self.consumer(tenant, application), is_approved)
        self.assertEqual(["Admin A" in entry, "Admin B" in entry], [is_approved, not is_approved])

    def test_only_a_form_of_the_session_can_report_a_success(self) -> None:
        tenant = self.sign_up()
        developer, admin = self.sign_in(tenant), self.sign_in(tenant, "admin")
        created = developer.submit(opened(developer, "/applications").form("Create application"), name="Shop")
        self.assertIn("is created", created.text)
        self.assertNotIn("is created", opened(admin, created.path).text)
        self.assertNotIn("is revoked", opened(developer, "/keys?done=revoked").text)

    def test_dry_run_warns_of_what_a_change_takes_away(self) -> None:
        def warnings(tenant: str, patch: object) -> list[str]:
            status, answer = self.call("PATCH", f"{tenant}?dry_run", patch)
            self.assertLess(status, 300, answer)
            return [warning["detail"] for warning in answer["rollout"].get("warnings", [])]

        tenant = self.sign_up(plan="auto")
        developer = self.sign_in(tenant)
        application = create_application(developer, "Shop")
        request_access(developer, application, "orders")
        self.assertEqual(warnings(tenant, {"plan": "pro"}), [])
        self.assertEqual(
            warnings(tenant, {"residency": EU_ONLY}),
            [f"the call log in `{self.american.region}` is deleted, and so are the daily totals of former nodes there"],
        )
        self.assertEqual(
            warnings(tenant, {"plan": "bare"}),
            [
                f"no API has the scope `orders` any more, which locks out `{name_of(application)}`",
                "without a portal, the call log and the daily totals are deleted",
            ],
        )
        consumers = {"backoffice": {"keys": []}, "ready": {"keys": [], "scopes": ["orders"]}}
        locked_out = warnings(self.sign_up(plan="bare", consumers=consumers), {"plan": "pro"})
        self.assertIn("`/v1` now needs the scope `orders`, which locks out `backoffice`", locked_out)

    def test_plan_warns_of_what_a_change_takes_away(self) -> None:
        def warnings(document: str) -> str:
            changed = self.directory / "changed/tenants/from-file.toml"
            write(changed, document)
            command = ["graticule", "plan", str(changed), "--admin", f"{self.german.address}:9901"]
            done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=True)
            return done.stderr

        deleted = "warning: tenant from-file: without a portal, the call log and the daily totals are deleted; to keep the totals,"
        self.assertIn(deleted, warnings(FROM_FILE.replace('"pro"', '"plain"')))
        self.assertNotIn("deleted", warnings(FROM_FILE.replace('"pro"', '"auto"')))

    def test_history_names_nobody(self) -> None:
        tenant = self.sign_up()
        developer = self.sign_in(tenant, teams=["secret-team"], name="Secret Person")
        application = create_application(developer, "Secret name", description="Secret plans")
        request_access(developer, application, "orders", "Secret reason")
        decide(self.sign_in(tenant, "admin", name="Secret Admin"), "Secret name")
        issue_key(developer, application, label="Secret label")
        texts = self.call("GET", f"{tenant}/texts")[1]
        self.assertNotIn("secret", json.dumps(texts).lower())
        self.assertEqual([text["note"] for text in texts["texts"]].count("tenant API, portal"), 4)

    def test_tenant_from_a_file_is_read_only(self) -> None:
        developer = self.sign_in("from-file")
        page = opened(developer, "/applications")
        self.assertEqual([form.buttons for form in page.forms], [["Sign out"]])
        refused = developer.post("/applications", page.form("Sign out").fields | {"name": "Shop", "team": "red"})
        self.assertEqual(refused.status, 409)
        self.assertEqual(self.consumers("from-file"), {})


def name_of(application: str) -> str:
    return application.rpartition("/")[2]


def entry_of(page: Page, scope: str) -> str:
    entries = [item.text for item in page.root.find("li") if item.text.startswith(f"{scope} ")]
    assert entries, page
    return entries[0]


def at_once(submissions: list[tuple[Visitor, Form, dict[str, str]]]) -> list[Page]:
    with ThreadPoolExecutor(6) as pool:
        return list(pool.map(lambda one: submit(*one), submissions))


def submit(visitor: Visitor, form: Form, values: dict[str, str]) -> Page:
    """Tries again if the page says so, which it does when other nodes have come first for too long."""
    for _ in range(ATTEMPTS_MAX):
        page = visitor.submit(form, **values)
        if "nothing has changed" not in page.text:
            break
    assert page.status != 503, page
    return page
