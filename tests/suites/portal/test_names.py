"""The names of applications: on two nodes of permitted regions, after the loss of a node, a move, a removal and an erasure."""

import secrets
import shutil

from case import EU_ONLY, PortalCase, write
from harness import Node, eventually
from harness.replacement import add_archives, archived, replace, restore
from steps import create_application, decide, issue_key, opened, request_access

US_ONLY = {"allow": ["country:US"]}
WORDS = ("name", "description", "team", "developer", "admin", "reason", "note", "label")


class NamesCase(PortalCase):
    def fill(self, tenant: str) -> str:
        """Writes each of the `WORDS` into the portal, and returns the path of the application."""
        text = {word: marker(tenant, word) for word in WORDS}
        developer = self.sign_in(tenant, teams=[text["team"]], name=text["developer"])
        application = create_application(developer, text["name"], description=text["description"])
        request_access(developer, application, "orders", text["reason"])
        decide(self.sign_in(tenant, "admin", name=text["admin"]), text["name"], reason=text["note"])
        issue_key(developer, application, label=text["label"])
        return application

    def until_shown(self, tenant: str, application: str, node: Node) -> None:
        member = self.sign_in(tenant, teams=[marker(tenant, "team")], node=node)

        def shows_all() -> bool:
            page = opened(member, application)
            assert all(marker(tenant, word) in page.html for word in WORDS), page
            return True

        eventually(f"{node.name} shows all names", shows_all)

    def holders(self, tenant: str) -> list[Node]:
        """Returns the nodes that have any of the words in any file, including their logs and databases."""
        return [node for node in self.fleet.nodes if has_text(node, marker(tenant, ""))]

    def until_held_by(self, tenant: str, nodes: list[Node]) -> None:
        eventually(f"only {[node.name for node in nodes]} have the names", lambda: self.holders(tenant) == nodes)

    def restart(self, node: Node) -> None:
        node.start()
        for other in self.fleet.nodes:
            other.until_ready()
            other.until("the nodes meet", lambda other=other: other.usable_peers() == 2)


class Names(NamesCase):
    def test_names_survive_the_loss_of_a_node_and_return_to_its_empty_disk(self) -> None:
        tenant = self.sign_up(residency=EU_ONLY)
        application = self.fill(tenant)
        self.until_held_by(tenant, [self.german, self.irish])
        self.irish.kill()
        try:
            shutil.rmtree(self.irish.home / "data/portal-names")
            self.until_shown(tenant, application, self.german)
            developer = self.sign_in(tenant, teams=[marker(tenant, "team")])
            self.assertIn(self.irish.name, opened(developer, application).text)
            create_application(developer, "Made meanwhile")
        finally:
            self.restart(self.irish)
        eventually("the copy is restored", lambda: has_text(self.irish, "Made meanwhile"))
        self.assertEqual(self.holders(tenant), [self.german, self.irish])

    def test_names_move_to_regions_that_have_nothing_in_common_with_the_old_ones(self) -> None:
        tenant = self.sign_up(residency=EU_ONLY)
        application = self.fill(tenant)
        self.change("PATCH", tenant, {"residency": US_ONLY})
        self.until_held_by(tenant, [self.american])
        self.until_shown(tenant, application, self.american)
        self.change("PATCH", tenant, {"residency": EU_ONLY})
        self.until_held_by(tenant, [self.german, self.irish])
        self.until_shown(tenant, application, self.irish)

    def test_node_that_has_missed_a_move_hands_over_when_it_returns(self) -> None:
        tenant = self.sign_up(residency={"allow": ["country:IE"]})
        application = self.fill(tenant)
        self.irish.kill()
        try:
            # Nothing shows that the node is not merely cut off, and still accepts writes.
            self.change("PATCH", f"{tenant}?force", {"residency": US_ONLY})
            self.assertEqual(self.holders(tenant), [self.irish])
        finally:
            self.restart(self.irish)
        self.until_held_by(tenant, [self.american])
        self.until_shown(tenant, application, self.american)

    def test_successor_inherits_no_name_and_erasure_deletes_all(self) -> None:
        tenant = self.sign_up()
        neighbour = self.sign_up()
        kept = self.fill(neighbour)
        application = self.fill(tenant)
        consumers = self.call("GET", tenant)[1]["document"]["consumers"]
        self.change("DELETE", tenant)
        # Even a consumer with the same name and the same hash has nothing of its predecessor.
        self.sign_up(tenant, consumers={name: {"team": one["team"], "keys": []} for name, one in consumers.items()})
        self.assertNotIn(marker(tenant, ""), opened(self.sign_in(tenant, "admin"), application).html)
        self.assertEqual(self.sign_in(tenant, teams=[marker(tenant, "team")]).get(application).status, 404)
        self.assertGreaterEqual(len(self.holders(tenant)), 2)

        self.change("DELETE", tenant)
        eventually("the erasure is accepted", lambda: self.call("DELETE", f"{tenant}/texts")[0] in (200, 202))
        eventually("all nodes have erased", lambda: self.call("GET", f"{tenant}/erasure")[1]["complete"])
        self.assertEqual(self.holders(tenant), [])
        self.until_shown(neighbour, kept, self.american)

    def test_team_keeps_its_applications_when_the_secret_changes(self) -> None:
        tenant = self.sign_up()
        application = self.fill(tenant)
        visitors = [self.sign_in(tenant, node=node) for node in self.fleet.nodes]
        write(self.secrets / "fleet/portal", secrets.token_hex(32))
        eventually(
            "all nodes have the secret", lambda: all(one.get("/applications", follow=False).status != 200 for one in visitors)
        )
        self.until_shown(tenant, application, self.irish)
        self.assertEqual(self.sign_in(tenant, teams=["blue"]).get(application).status, 404)


class ArchivedNames(NamesCase):
    @classmethod
    def prepare(cls) -> None:
        add_archives(cls.fleet)

    def until_archived(self, tenant: str, counts: list[int]) -> None:
        eventually(f"the archives have {counts}", lambda: [len(archived(node, tenant, "portal")) for node in self.fleet] == counts)

    def test_names_outlast_their_only_node_and_all_disks_but_not_their_tenant(self) -> None:
        moved, reused, erased = (self.sign_up(residency=EU_ONLY) for _ in range(3))
        applications = {tenant: self.fill(tenant) for tenant in (moved, reused, erased)}
        for tenant in applications:
            self.until_archived(tenant, [1, 1, 0])
        self.change("PATCH", moved, {"residency": US_ONLY})
        for tenant in reused, erased:
            self.change("DELETE", tenant)
        self.sign_up(reused)
        eventually("the erasure is accepted", lambda: self.call("DELETE", f"{erased}/texts")[0] in (200, 202))
        self.until_archived(erased, [0, 0, 0])
        self.until_archived(moved, [0, 0, 1])
        self.until_held_by(moved, [self.american])

        self.restart(replace(self.fleet, self.american))
        self.until_shown(moved, applications[moved], self.fleet.nodes[2])

        restore(self.fleet)
        self.until_shown(moved, applications[moved], self.fleet.nodes[2])
        self.assertEqual([self.holders(tenant) for tenant in applications], [self.fleet.nodes[2:], [], []])


def marker(tenant: str, word: str) -> str:
    return f"private-{tenant}-{word}"


def has_text(node: Node, text: str) -> bool:
    return any(text.encode() in path.read_bytes() for path in node.home.rglob("*") if path.is_file())
