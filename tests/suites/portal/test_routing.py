"""Where requests for a portal are served, which rules of the tenant apply to them, and how its pages may call the API."""

import concurrent.futures
import json
import socket
import threading
from collections.abc import Mapping

from case import EU_ONLY, PLAN, PortalCase, write
from harness import TIMEOUT_S, Node, eventually
from page import Page
from visitor import Visitor

FLOODING_CLIENTS = 24
# All of them would change or refuse the pages of a portal.
POLICIES_OF_API = {
    "headers": {"response": {"x-from-rules": "yes", "content-security-policy": False}},
    "respond": {"status": 410},
    "limits": {"body_bytes_max": 1},
    "budgets": {"all": {"rate": "1/hour", "burst": 1}},
}


class Routing(PortalCase):
    @classmethod
    def prepare(cls) -> None:
        american = PLAN.replace('pools = "app"', 'pools.us-east.backends = ["127.0.0.1:3000"]')
        write(cls.fleet.documents / "plans/american.toml", american)
        write(cls.fleet.documents / "plans/proven.toml", PLAN.replace("prove_domains = false\n", ""))

    def start_page(self, tenant: str, node: Node, headers: Mapping[str, str] | None = None) -> Page:
        return self.visitor(tenant, node).get("/", follow=False, headers=headers)

    def served(self, tenant: str, node: Node) -> Page:
        """Returns the start page, which a node that looks dead for a moment may delay."""

        def attempt() -> Page:
            page = self.start_page(tenant, node)
            assert not page.reason and "content-security-policy" in page.headers, page
            return page

        return eventually(f"{node.name} gets the portal of {tenant}", attempt)

    def test_portal_is_served_where_all_rules_permit_even_without_a_pool(self) -> None:
        route = {"path_prefix": "/european", "residency": EU_ONLY | {"receive": "any"}}
        tenant = self.sign_up(plan="american", route=[route])
        self.assertEqual(self.served(tenant, self.irish).headers["x-graticule-region"], "eu-west")
        self.assertRegex(self.served(tenant, self.american).headers["x-graticule-region"], "^eu-")
        why = json.loads(self.american.get(f"/v1/why?tenant={tenant}.portal.test"))
        self.assertEqual([stage["stage"] for stage in why["stages"]], ["portal"])
        self.assertFalse(why["record_here"])

    def test_portal_without_a_common_region_is_served_nowhere(self) -> None:
        route = {"path_prefix": "/us", "residency": {"allow": ["country:US"], "receive": "any"}}
        tenant = self.sign_up(residency=EU_ONLY, route=[route])
        self.assertEqual({self.start_page(tenant, node).reason for node in self.fleet.nodes}, {"not-permitted"})

    def test_session_and_forms_pass_a_tunnel_and_no_log_has_the_link(self) -> None:
        tenant = self.sign_up(residency=EU_ONLY)
        self.served(tenant, self.american)
        link = self.link(tenant)
        visitor = self.visitor(tenant, self.american)
        self.assertEqual(visitor.get(link).status, 200)
        self.assertTrue(visitor.cookies)
        refused = visitor.post("/applications", {"name": "without the token of a form"})
        self.assertEqual((refused.status, refused.reason), (403, ""))
        self.assertEqual(visitor.post("/applications", {"name": "a" * 70_000}).reason, "body-too-large")
        head = visitor.send("HEAD", "/apis")
        self.assertEqual((head.status, head.body), (200, b""))

        def logs(node: Node) -> str:
            return "".join((node.home / name).read_text() for name in ("node.log", "access.jsonl"))

        eventually("the visit is logged", lambda: f"{tenant}.portal.test" in logs(self.german) + logs(self.irish))
        self.assertNotIn(f"{tenant}.portal.test", logs(self.american))
        self.assertNotIn(link.partition("?")[2][-24:], "".join(map(logs, self.fleet.nodes)))

    def test_connection_is_forwarded_if_the_edge_may_not_decrypt_it(self) -> None:
        tenant = self.sign_up(residency=EU_ONLY | {"receive": "allowed"})
        self.assertRegex(self.served(tenant, self.american).headers["x-graticule-region"], "^eu-")

    def test_policies_and_budgets_of_the_api_do_not_apply(self) -> None:
        tenant = self.sign_up(residency=EU_ONLY, **POLICIES_OF_API)
        for node in self.fleet.nodes * 2:
            self.assertNotIn("x-from-rules", self.served(tenant, node).headers)
            self.assertEqual(self.visitor(tenant, node).post("/applications", {"name": "long"}, follow=False).reason, "")
        reply = self.request(tenant, "/other")
        self.assertEqual((reply.status, reply.headers["x-from-rules"]), (410, "yes"))

    def test_networks_and_suspension_apply(self) -> None:
        tenant = self.sign_up(residency=EU_ONLY, networks={"deny": ["192.0.2.0/24"]})
        for node in self.german, self.american:
            self.served(tenant, node)
            self.assertEqual(self.start_page(tenant, node, {"x-forwarded-for": "192.0.2.1"}).reason, "network-not-permitted")
        self.change("PATCH", tenant, {"suspended": True})
        eventually("the portal is suspended", lambda: self.start_page(tenant, self.american).reason == "tenant-suspended")

    def test_cleartext_is_redirected_and_no_client_can_mark_a_request_as_one_for_the_portal(self) -> None:
        tenant = self.sign_up(residency=EU_ONLY, access="anyone")
        page = Visitor(f"http://{tenant}.portal.test", self.german, None).get("/usage", follow=False)
        self.assertEqual((page.status, page.headers["location"]), (308, f"https://{tenant}.portal.test/usage"))
        marked = {"x-graticule-tenant": "+portal"}
        eventually("the backend responds", lambda: self.request(tenant, "/other", node=self.american, headers=marked).status == 200)

    def test_host_is_exclusive_and_needs_a_proof(self) -> None:
        tenant = self.sign_up(plan="proven")
        match = [{"host": f"{tenant}.portal.test", "path_prefix": "/pages"}]
        for claimant in tenant, "neighbour":
            status, answer = self.call("PUT", claimant, {"plan": "pro", "match": match})
            self.assertIn(status, (409, 422), answer)
            self.assertIn("portal", json.dumps(answer).replace(".portal.test", ""))
        self.change("PATCH", tenant, {"portal": {"host": "own.portal.test"}})
        _, domain = self.call("GET", f"{tenant}/domains/own.portal.test?check=false")
        self.assertEqual(domain["status"], "unproven")
        eventually("the host is not served", lambda: self.start_page("own", self.german).reason == "unknown-tenant")
        status, answer = self.call("DELETE", f"{tenant}/domains/own.portal.test")
        self.assertEqual((status, answer["type"]), (409, "urn:graticule:admin:domain-of-portal"))

    def test_described_routes_permit_the_origin_of_their_own_portal(self) -> None:
        tenant = self.sign_up(residency=EU_ONLY, cors={"origins": ["https://app.test"]})
        portal = f"https://{tenant}.portal.test"
        asked = {"access-control-request-method": "POST", "access-control-request-headers": "x-api-key"}
        for node in self.german, self.american:
            preflight = self.request(tenant, "/v1/orders", node=node, method="OPTIONS", headers=asked | {"origin": portal})
            self.assertEqual(preflight.status, 204)
            self.assertEqual(preflight.headers.get_all("access-control-allow-origin"), [portal])
            self.assertEqual(preflight.headers["access-control-allow-headers"], "x-api-key")
            for path, origin, is_permitted in [
                ("/v1/orders", portal, True),
                ("/v1/orders", "https://app.test", True),
                ("/v1/orders", "https://neighbour.portal.test", False),
                ("/other", portal, False),
            ]:
                refusal = self.request(tenant, path, node=node, headers={"origin": origin})
                self.assertEqual(refusal.headers["access-control-allow-origin"], origin if is_permitted else None)

    def test_flood_and_stalled_forms_of_one_tenant_leave_the_portal_to_others(self) -> None:
        flooded, calm = self.sign_up(), self.sign_up()
        developer = self.sign_in(calm)
        for _ in range(40):
            connection = socket.create_connection((self.german.address, 443), TIMEOUT_S)
            stalled = self.enterContext(self.tls.wrap_socket(connection, server_hostname=f"{flooded}.portal.test"))
            stalled.sendall(f"POST /applications HTTP/1.1\r\nhost: {flooded}.portal.test\r\ncontent-length: 9\r\n\r\na".encode())
        has_begun, is_over = threading.Event(), threading.Event()

        def flood() -> None:
            while not is_over.is_set():
                self.assertIn(self.start_page(flooded, self.german).reason, ("", "overloaded"))
                has_begun.set()

        with concurrent.futures.ThreadPoolExecutor(FLOODING_CLIENTS) as threads:
            floods = [threads.submit(flood) for _ in range(FLOODING_CLIENTS)]
            try:
                self.assertTrue(has_begun.wait(TIMEOUT_S))
                statuses = [developer.get("/").status for _ in range(10)]
            finally:
                is_over.set()
        for finished in floods:
            finished.result()
        self.assertEqual(statuses, [200] * 10)
