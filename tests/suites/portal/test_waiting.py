"""Nobody waits unseen: admins learn of requests for access, and developers find each call and why it was refused."""

import base64
import json
import secrets
import threading
from typing import Any, ClassVar

from case import DECRYPTED_ANYWHERE, EU_ONLY, PLAN, PortalCase, write
from harness import Echo, EchoServer, eventually
from page import Page
from steps import create_application, decide, issue_key, opened, request_access, succeeded
from visitor import Visitor

RECEIVER_PORT = 3100
CACHED = PLAN.replace('scope = "invoices" }', 'scope = "invoices" }\ncache = { default_ttl = "1h" }')


class Receiver(Echo):
    """Keeps the data of each event by its id."""

    events: ClassVar[dict[str, Any]] = {}

    def do_POST(self) -> None:
        event = json.loads(self.rfile.read(int(self.headers["content-length"])))
        if event["type"] == "access.requested":
            self.events[self.headers["webhook-id"]] = event["data"]
        self.send_response(204)
        self.end_headers()


class Waiting(PortalCase):
    settings = f'webhooks.destinations = [{{ name = "app", url = "http://127.0.0.1:{RECEIVER_PORT}", secret_file = "../hook" }}]'

    @classmethod
    def prepare(cls) -> None:
        write(cls.directory / "hook", "whsec_" + base64.b64encode(secrets.token_bytes(32)).decode())
        write(cls.fleet.documents / "plans/cached.toml", CACHED)
        write(cls.fleet.documents / "plans/tiny.toml", PLAN.replace("10000/month", "1/lifetime"))
        server = cls.enterClassContext(EchoServer(("127.0.0.1", RECEIVER_PORT), Receiver))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cls.addClassCleanup(server.shutdown)

    def approved(self, tenant: str, scope: str) -> tuple[Visitor, str, str]:
        """Returns a developer, an application with the scope, and its key."""
        developer = self.sign_in(tenant)
        application = create_application(developer, "Shop")
        request_access(developer, application, scope)
        decide(self.sign_in(tenant, "admin"), "Shop")
        return developer, application, issue_key(developer, application)

    def test_only_admins_see_open_requests_on_any_first_page(self) -> None:
        tenant = self.sign_up()
        developer = self.sign_in(tenant)
        request_access(developer, create_application(developer, "Shop"), ["orders", "invoices"])
        admin = self.visitor(tenant, self.irish)
        first = succeeded(admin.get(self.link(tenant, "admin")))
        self.assertRegex(first.by_id("open-requests").text, "2 requests .* Shop for invoices.* Shop for orders")
        self.assertNotIn("waiting", succeeded(developer.get("/")).text)
        decide(admin, "orders")
        self.assertIn("1 request for access is waiting", opened(admin, "/usage").text)
        decide(admin, "invoices", "Reject")
        self.assertNotIn("waiting", succeeded(admin.get("/")).text)

    def test_each_open_request_has_one_event_that_names_no_person(self) -> None:
        automatic, european, anywhere = self.sign_up(plan="auto"), self.sign_up(residency=EU_ONLY), self.sign_up()
        for tenant in (automatic, european, anywhere):
            developer = self.sign_in(tenant)
            application = create_application(developer, "Shop")
            request_access(developer, application, "orders")
        for tenant, consumer in ((european, None), (anywhere, application.rpartition("/")[2])):
            data = {
                "tenant": tenant,
                "life": None,
                "consumer": consumer,
                "scope": "orders",
                "portal_host": f"{tenant}.portal.test",
            }
            self.assertEqual(events(tenant, 1), [data])

        decide(self.sign_in(anywhere, "admin"), "orders", "Reject")
        # Its event shows that the sender has seen the rejection.
        request_access(developer, application, "invoices")
        events(anywhere, 2)
        request_access(developer, application, "orders")
        self.assertEqual([data["scope"] for data in events(anywhere, 3)], ["orders", "invoices", "orders"])
        self.assertEqual([len(events(tenant, 0)) for tenant in (automatic, european)], [0, 1])

    def test_served_relayed_and_cached_responses_have_the_id_of_their_call(self) -> None:
        tenant = self.sign_up(plan="cached", residency={"allow": ["country:DE"]} | DECRYPTED_ANYWHERE)
        developer, _, key = self.approved(tenant, "invoices")
        replies = [self.request(tenant, "/billing/invoices?public=1", key, node) for node in [self.german, *self.fleet.nodes]]
        self.assertEqual(len({reply.headers["x-request-id"] for reply in replies}), len(replies))
        rows = [row_of(developer, reply) for reply in replies]
        self.assertEqual(["from the cache" in row for row in rows[:2]], [False, True])
        self.assertIn("received in us-east", rows[-1])
        failed = self.request(tenant, "/billing/invoices?status=403", key, self.american)
        self.assertIn("from the API itself", row_of(developer, failed))

    def test_refused_call_shows_why_whichever_edge_has_received_it(self) -> None:
        for edge in (self.german, self.american):
            tenant = self.sign_up(plan="tiny", residency=EU_ONLY | DECRYPTED_ANYWHERE)
            developer, application, key = self.approved(tenant, "orders")
            request_access(developer, application, "invoices")
            refusals = {
                why: self.request(tenant, path, sent, edge)
                for why, path, sent in [
                    ("No key, token or certificate of a known consumer was sent", "/v1/orders", None),
                    ("The key is unknown or revoked", "/v1/orders", "gk_wrong"),
                    ('The scope "invoices" awaits approval', "/billing/invoices", key),
                    ('The scope "preview" is not granted', "/v2/orders", key),
                    ("/query/limit", "/v1/orders?limit=confidential", key),
                    ('The budget is "monthly"', "/v1/orders", key),
                ]
            }
            for why, reply in refusals.items():
                row = row_of(developer, reply)
                self.assertIn(why, row)
                self.assertIn(reply.reason, row)
                self.assertNotIn("confidential", row)
            self.assertEqual(list(self.american.home.glob(f"data/calls/{tenant}+*")), [])
            stranger = self.sign_in(tenant, teams=["blue"], name="Developer B")
            self.assertIn("No calls yet", opened(stranger, "/calls").text)
            self.assertIn("No calls match", opened(stranger, f"/calls?request_id={reply.headers['x-request-id']}").text)

    def test_edge_that_may_not_receive_a_request_passes_nothing_on(self) -> None:
        sealed = self.sign_up(residency=EU_ONLY | {"receive": "allowed"}, redirect_http=False)
        european = self.sign_up(residency=EU_ONLY | DECRYPTED_ANYWHERE)
        refused = Visitor(f"http://{sealed}.api.test", self.american, None).send("GET", "/v1/orders")
        self.assertEqual(refused.reason, "receive-not-allowed")
        # These follow it through the same queue.
        for _ in range(2):
            row_of(self.sign_in(european), self.request(european, "/v1/orders", node=self.american))
        self.assertEqual(self.call("GET", f"{sealed}/calls")[1]["calls"], [])


def events(tenant: str, count: int) -> list[Any]:
    """Returns the data of a tenant's events, when there are at least so many."""

    def arrived() -> list[Any]:
        return [data for data in list(Receiver.events.values()) if data["tenant"] == tenant]

    eventually(f"{tenant} has {count} events", lambda: len(arrived()) >= count)
    return arrived()


def row_of(visitor: Visitor, reply: Page) -> str:
    """Returns the only row that the call log finds by the only id of a response."""
    (request_id,) = reply.headers.get_all("x-request-id")

    def rows() -> list[str]:
        return [row.text for row in opened(visitor, f"/calls?request_id={request_id}").root.find("tr") if request_id in row.text]

    (row,) = eventually(f"the call with status {reply.status} is in the log", rows)
    return row
