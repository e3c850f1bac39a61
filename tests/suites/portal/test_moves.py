"""A change of residency moves a tenant with its totals and keys, or leaves it as it was."""

import socket
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from case import DECRYPTED_ANYWHERE, EU_ONLY, PortalCase, write
from harness import TIMEOUT_S, Node, eventually, self_signed
from page import Page

GERMANY = {"allow": ["country:DE"]}
USA = {"allow": ["country:US"]}
SEALED = {"receive": "allowed"}
PORTAL = 'match = [{ host = "{id}.api.test" }]\nportal.host = "{id}.portal.test"\n'
# More than the failures that a rollout takes for chance.
POLLS = 8
SILENT_PORT = 3001


class Moves(PortalCase):
    @classmethod
    def prepare(cls) -> None:
        # Nothing listens at the second port, and no health check says so.
        pools = pools_at({cls.german.region: 3000, cls.american.region: 3999})
        plans = cls.fleet.documents / "plans"
        write(plans / "open.toml", PORTAL + 'pools = "app"\n')
        write(plans / "sealed.toml", PORTAL + 'pools = "app"\nresidency = { allow = ["country:DE"], receive = "allowed" }\n')
        write(plans / "writer.toml", PORTAL + f'pools = "app"\nprimary.region = "{cls.german.region}"\n')
        write(plans / "broken.toml", PORTAL + pools)
        write(plans / "german.toml", PORTAL + pools + 'residency.allow = ["country:DE"]\n')

    def use(self, tenant: str) -> None:
        self.assertLess(self.request(tenant, "/", method="POST").status, 500)

    def get(self, path: str, node: Node) -> Any:
        status, answer = self.call("GET", path, node=node)
        self.assertEqual(status, 200, answer)
        return answer

    def until_total(self, tenant: str, count: int, node: Node) -> None:
        eventually(f"the total is {count}", lambda: self.get(f"{tenant}/usage", node)["daily"]["total"]["requests"] == count)

    def warnings(self, tenant: str, residency: object) -> str:
        return str(self.call("PATCH", f"{tenant}?dry_run", {"residency": residency})[1]["rollout"].get("warnings"))

    def upload(self, tenant: str) -> None:
        certificate, key = self_signed(self.directory / "uploads", f"{tenant}.api.test")
        self.change("PUT", f"{tenant}/certificate", {"certificate": certificate.read_text(), "key": key.read_text()})

    def fail_to_move(self, tenant: str, residency: object, cause: str) -> None:
        with self.assertRaisesRegex(RuntimeError, cause):
            self.change("PATCH", tenant, {"residency": residency})
        self.assertEqual(self.get(tenant, self.german)["failed_change"]["state"], "rolled-back")

    def test_totals_follow_the_tenant_there_and_back(self) -> None:
        tenant = self.sign_up(plan="open", residency=GERMANY)
        for count, residency, old, new in (1, USA, self.german, self.american), (2, GERMANY, self.american, self.german):
            self.use(tenant)
            self.change("PATCH", tenant, {"residency": residency})
            eventually("the old region has no file", lambda old=old: not list(old.home.glob(f"data/calls/{tenant}+*")))
            self.until_total(tenant, count, new)

    def test_move_to_a_region_that_is_down_needs_force_and_a_restriction_does_not(self) -> None:
        tenant = self.sign_up(plan="open", residency=GERMANY)
        restricted = self.sign_up(plan="open", residency={"allow": ["any"]})
        self.use(tenant)
        self.american.kill()
        try:
            eventually("the dry run warns", lambda: "no node responds" in self.warnings(tenant, USA))
            self.fail_to_move(tenant, USA, "no node responds")
            self.use(tenant)
            eventually("both calls are logged", lambda: len(self.get(f"{tenant}/calls", self.german)["calls"]) == 2)
            self.change("PATCH", restricted, {"residency": USA})
            self.upload(tenant)
            self.change("PATCH", f"{tenant}?force", {"residency": USA})
            eventually("the key is lost", lambda: self.get(f"{tenant}/certificate", self.german)["state"] == "key-lost")
            eventually("it is a problem", lambda: "uploaded-key-lost" in self.german.get("/v1/problems"))
        finally:
            self.american.start()
            self.fleet.until_ready()
            self.fleet.until_connected()
        self.until_total(tenant, 2, self.american)
        self.change("DELETE", f"{tenant}/certificate")

    def test_move_to_dead_backends_is_rolled_back_and_keeps_the_key(self) -> None:
        tenant = self.sign_up(plan="broken", residency=GERMANY | SEALED)
        self.upload(tenant)
        self.fail_to_move(tenant, USA, "no backend")
        self.assertTrue(self.get(f"{tenant}/certificate", self.german)["has_key"])
        eventually("the key counts as present", lambda: self.get(f"{tenant}/certificate", self.american)["state"] != "key-lost")

    def test_move_that_forbids_the_primary_is_rolled_back(self) -> None:
        tenant = self.sign_up(plan="writer", residency=GERMANY)
        self.fail_to_move(tenant, USA, "forbid the primary region .* `graticule tenant move`")
        for node in self.fleet:
            eventually("writes are served", lambda node=node: self.request(tenant, "/", node=node, method="POST").status == 200)

    def test_key_moves_with_its_tenant_in_one_step(self) -> None:
        tenant = self.sign_up(plan="open", residency=GERMANY | SEALED)
        self.upload(tenant)
        self.assertNotIn("certificates are deleted", self.warnings(tenant, USA))
        self.change("PATCH", tenant, {"residency": USA})
        self.assertTrue(self.get(f"{tenant}/certificate", self.american)["has_key"])
        eventually("the old region has no key", lambda: not self.get(f"{tenant}/certificate", self.german)["has_key"])

    def test_key_arrives_in_two_steps(self) -> None:
        tenant = self.sign_up(plan="open", residency=GERMANY | SEALED)
        self.upload(tenant)
        self.change("PATCH", tenant, {"residency": {"allow": ["country:DE", "country:US"]}})
        self.change("PATCH", f"{tenant}?now", {"residency": USA})
        self.assertTrue(self.get(f"{tenant}/certificate", self.american)["has_key"])

    def test_key_arrives_before_apply_removes_its_region(self) -> None:
        tenant = self.sign_up(plan="sealed")
        self.upload(tenant)
        plan = self.fleet.documents / "plans/sealed.toml"
        text = plan.read_text()
        for places, options in ('"country:DE", "country:US"', []), ('"country:US"', ["--now"]):
            write(plan, text.replace('"country:DE"', places))
            self.german.admin("apply", plan, "--key", self.root_key, *options)
        self.assertTrue(self.get(f"{tenant}/certificate", self.american)["has_key"])

    def test_plan_that_moves_its_tenants_is_checked(self) -> None:
        tenant = self.sign_up(plan="german")
        plan = self.fleet.documents / "plans/german.toml"
        write(plan, plan.read_text().replace("country:DE", "country:US"))
        with self.assertRaisesRegex(AssertionError, "was rolled back: .* no backend"):
            self.german.admin("apply", plan, "--key", self.root_key, "--note", "(forced)")
        self.use(tenant)
        self.german.admin("apply", plan, "--key", self.root_key, "--force")


class LongPolls(PortalCase):
    @classmethod
    def prepare(cls) -> None:
        plans = cls.fleet.documents / "plans"
        write(plans / "polls.toml", PORTAL + pools_at({cls.german.region: SILENT_PORT, cls.american.region: 3000}))
        write(plans / "irish.toml", PORTAL + pools_at({cls.irish.region: SILENT_PORT}))

    def open_polls(self, tenant: str, requests: Sequence[tuple[Node, str]]) -> list[Future[Page]]:
        """Sends a request with each method to its node, and returns when a backend that never responds has them all."""
        clients = self.enterContext(ThreadPoolExecutor(len(requests)))
        silent_backend = self.enterContext(socket.create_server(("127.0.0.1", SILENT_PORT)))
        silent_backend.settimeout(TIMEOUT_S)
        polls = [clients.submit(self.request, tenant, "/", node=node, method=method) for node, method in requests]
        for _ in polls:
            self.enterContext(silent_backend.accept()[0])
        return polls

    def test_requests_that_a_move_ends_do_not_halt_it(self) -> None:
        # The node that tries the move is their edge, and ends them itself.
        tenant = self.sign_up(plan="polls", residency=GERMANY | DECRYPTED_ANYWHERE)
        polls = self.open_polls(tenant, [(self.american, "POST")] * POLLS)
        self.change("PATCH", tenant, {"residency": USA})
        self.assertEqual([poll.result().reason for poll in polls], ["rules-changed"] * POLLS)
        eventually("the new region serves", lambda: self.request(tenant, "/").status == 200)

    def test_move_ends_forwarded_requests_like_those_of_the_old_region(self) -> None:
        tenant = self.sign_up(plan="polls", residency=GERMANY)
        polls = self.open_polls(tenant, [(node, method) for node in self.fleet for method in ("GET", "POST")])
        self.change("PATCH", tenant, {"residency": USA})
        # The hold ends the writes, and the switch ends the reads.
        self.assertEqual([poll.result().reason for poll in polls], ["rules-changed", "primary-changed"] * len(self.fleet.nodes))
        eventually("the new region serves", lambda: self.request(tenant, "/").status == 200)

    def test_node_that_may_no_longer_decrypt_refuses_what_it_has_relayed(self) -> None:
        tenant = self.sign_up(plan="irish", residency=EU_ONLY)
        (poll,) = self.open_polls(tenant, [(self.german, "POST")])
        self.change("PATCH", f"{tenant}?now", {"residency": {"allow": ["country:IE"]}})
        self.assertEqual(poll.result().reason, "rules-changed")


def pools_at(ports: dict[str, int]) -> str:
    return "".join(f'pools.{region}.backends = ["127.0.0.1:{port}"]\n' for region, port in ports.items())
