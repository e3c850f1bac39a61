"""Forms at a node without a signing key, which passes them to a node that has one."""

import json
import signal

from case import EU_ONLY, PortalCase, write
from harness import eventually
from page import Page
from steps import create_application, decide, issue_key, opened, request_access
from visitor import Visitor


class Relay(PortalCase):
    @classmethod
    def prepare(cls) -> None:
        settings = cls.irish.home / "node.toml"
        settings.write_text(settings.read_text().replace('admin.signing_key = "../signup.key"\n', ""))
        write(cls.fleet.documents / "tenants/filed.toml", 'version = 1\nid = "filed"\nplan = "pro"\n')

    def test_developer_gets_a_key_through_another_node(self) -> None:
        tenant = self.sign_up(residency=EU_ONLY)
        developer = self.sign_in(tenant, node=self.irish)
        application = create_application(developer, "Shop", description="\N{GRINNING FACE}" * 500)
        request_access(developer, application, "orders")
        decide(self.sign_in(tenant, "admin", node=self.irish), "Shop")
        self.assertEqual(self.request(tenant, "/v1/orders", issue_key(developer, application), self.irish).status, 200)

    def test_signer_decides_what_the_session_may_do(self) -> None:
        tenant = self.sign_up()
        developer = self.sign_in(tenant, node=self.irish)
        application = create_application(developer, "Shop")
        page = developer.submit(opened(developer, application).form("Request access"), scope="root", reason="What I typed")
        self.assertEqual(page.status, 422, page)
        self.assertIn("What I typed", page.text)
        other = self.sign_in(tenant, teams=["blue"], node=self.irish)
        token = opened(other, "/apis").form("Sign out").fields["token"]
        self.assertEqual(other.post(f"{application}/keys", {"token": token}).status, 404)

    def test_slow_change_is_made_once(self) -> None:
        tenant = self.sign_up(residency=EU_ONLY)
        developer = self.sign_in(tenant, node=self.irish)
        form = opened(developer, "/applications").form("Create application")
        # The signer waits for this node to confirm, so the call is repeated meanwhile.
        self.american.child.send_signal(signal.SIGSTOP)
        try:
            page = developer.submit(form, name="Shop")
        finally:
            self.american.child.send_signal(signal.SIGCONT)
            self.until_all_meet()
        self.assertEqual(page.status, 200, page)
        self.assertEqual(len(self.consumers(tenant)), 1)

    def test_signer_outside_the_regions_is_not_used(self) -> None:
        european, anywhere = self.sign_up(residency=EU_ONLY), self.sign_up()
        developers = [self.sign_in(tenant, node=self.irish) for tenant in (european, anywhere)]
        self.german.stop()
        try:
            refused = self.create(developers[0])
            eventually("the operator is told", lambda: self.failing_portals() == [[european]])
            # The others first have to elect a leader.
            eventually("the American node signs", lambda: self.create(developers[1]).status == 200)
        finally:
            self.german.start()
            self.until_all_meet()
        self.assertEqual(refused.status, 503, refused)
        self.assertIn("admin.signing_key", refused.text)
        self.assertEqual(refused.form("Create application").fields["name"], "Shop")
        self.assertEqual(self.consumers(european), [])
        eventually("the restarted node signs", lambda: self.create(developers[0]).status == 200)
        eventually("the problem has ended", lambda: self.failing_portals() == [])

    def test_tenant_from_a_file_is_read_only_at_every_node(self) -> None:
        for node in (self.german, self.irish):
            developer = self.sign_in("filed", node=node)
            page = opened(developer, "/applications")
            self.assertEqual([form.buttons for form in page.forms], [["Sign out"]])
            fields = {"token": page.form("Sign out").fields["token"], "name": "Shop", "team": "red"}
            self.assertEqual(developer.post("/applications", fields).status, 409)
        self.assertEqual(self.consumers("filed"), [])

    def create(self, developer: Visitor) -> Page:
        return developer.submit(opened(developer, "/applications").form("Create application"), name="Shop")

    def failing_portals(self) -> list[list[str]]:
        problems = json.loads(self.irish.get("/v1/problems"))
        return [problem["tenants"] for problem in problems if problem["kind"] == "portal-failing"]

    def consumers(self, tenant: str) -> list[object]:
        return self.call("GET", f"{tenant}/consumers")[1]["items"]

    def until_all_meet(self) -> None:
        for node in self.fleet.nodes:
            node.until("the nodes meet", lambda node=node: node.usable_peers() == 2)
            node.until_ready()
