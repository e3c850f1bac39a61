"""Rollbacks, stale files and changes of plan take back no payment, revocation or erasure."""

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

from harness import Case, backend, eventually
from harness.clients import exchange
from saas import REGIONS, Node, Saas

CREDITS = {"free": "10/lifetime", "pro": "0/lifetime", "monthly": "2/month"}
FILE = 'version = 1\nid = "{}"\nplan = "pro"\nresidency.allow = ["any"]\nmetadata.name = "{}"\n'


class Undo(Case):
    saas: Saas
    node: Node

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        for _, _, port in REGIONS.values():
            cls.enterClassContext(backend(port))
        cls.saas = cls.enterClassContext(Saas(cls.directory, ""))
        fleet = (cls.saas.documents / "fleet.toml").read_text()
        cls.saas.write("fleet.toml", fleet.replace('"pro"]', '"pro", "monthly"]'))
        common = (cls.saas.documents / "plans/pro.toml").read_text() + "adjustable.budgets.credits.top_up_max = 100\n"
        for plan, quota in CREDITS.items():
            cls.saas.write(f"plans/{plan}.toml", f'{common}budgets.credits = {{ quota = "{quota}", path_prefix = "/paid" }}\n')
        cls.saas.start_history()
        cls.node = next(iter(cls.saas))

    def test_rollback_reaches_a_version_and_keeps_payments_and_revocations(self) -> None:
        leaked = self.sign_up("back", "pro")
        good = str(self.api("GET", "back")["version"])
        self.api("PATCH", "back?wait", {"metadata": {"mistake": "yes"}})
        rotated = self.api("POST", "back/consumers/app/keys", {"name": "second"})["key"]
        self.api("DELETE", "back/consumers/app/keys/first")
        self.buy("back", 5)
        self.assertIn("kept: the top-up `payment`", self.signed(2, "history", "rollback", "back"))
        self.api("PATCH", "back", {"suspended": True})
        self.assertIn(f"version {good}, ", self.node.admin("history", "show", "back", "--versions"))
        self.assertIn("--versions", self.signed(2, "history", "rollback", "back", "--to", "999"))
        for flags in ["--dry-run"], []:
            self.assertIn("metadata", self.api("GET", "back")["document"])
            said = self.signed(0, "history", "rollback", "back", "--to", good, *flags)
            self.assertRegex(said, "kept: the top-up `payment`\nkept: the suspension\nkept: the present credentials of `app`")
        self.assertNotIn("metadata", self.api("GET", "back")["document"])
        self.assertEqual(get(self.node, "back.app.test", "/", rotated), 403)
        self.api("PATCH", "back", {"suspended": None})
        self.assertEqual(self.spend("back", rotated, 2), 2)

        self.api("DELETE", "back")
        self.signed(0, "history", "rollback", "back", "--to", good)
        self.assertEqual([self.spend("back", key) for key in (leaked, rotated)], [0, 3])

    def test_trial_uses_up_no_credits(self) -> None:
        for tenant, used, buys_first in ("spent", 10, False), ("partly", 4, False), ("early", 10, True):
            key = self.sign_up(tenant, "free")
            self.assertEqual(self.spend(tenant, key, used), used)
            if buys_first:
                self.buy(tenant, 6)
            self.api("PATCH", f"{tenant}?wait", {"plan": "pro"})
            self.buy(tenant, 6)
            eventually("the credits are shown", lambda tenant=tenant: self.quota(tenant, "credits")["remaining"] == 6)
            self.assertEqual(self.spend(tenant, key), 6, tenant)

    def test_top_up_counts_once_when_the_period_changes(self) -> None:
        key = self.sign_up("once", "monthly")
        self.buy("once", 6)
        self.assertEqual(self.spend("once", key, 5), 5)
        moved = self.api("PATCH", "once?wait", {"plan": "pro"})
        self.assertIn("requests/month", str(moved["rollout"]["warnings"]))
        self.buy("once", 6)
        self.api("PUT", "once/top-ups/second", {"budget": "credits", "amount": 4})
        self.assertEqual(self.spend("once", key), 4)
        self.assertIn("requests/lifetime", self.signed(0, "history", "rollback", "once", "--to", "1"))
        self.assertEqual(self.spend("once", key), 3)

    def test_no_apply_brings_an_erased_tenant_back(self) -> None:
        self.sign_up("gone", "pro")
        self.api("DELETE", "gone")
        self.sign_up("gone", "pro")
        written = self.file("filed", "former")
        self.signed(0, "apply", written)
        export = self.directory / "export"
        self.node.admin("history", "export", export)
        for tenant in "gone", "filed":
            self.node.admin("tenant", "remove", tenant, "--erase", "--adopt")
            self.assertIn("erased", self.signed(2, "history", "rollback", tenant, "--to", "1"))
        self.signed(0, "apply", export)
        managed, filed = export / "tenants/gone.toml", export / "tenants/filed.toml"
        attempts = [[written], [filed, "--overwrite"], [managed, "--overwrite"], [managed, "--restore"]]
        attempts += [[path, "--adopt", "--overwrite"] for path in (managed, export)]

        def assert_refused() -> None:
            for arguments in attempts:
                said = self.signed(2, "apply", *arguments)
                self.assertRegex(said, "erased: .*; delete the")
                self.assertNotIn("--adopt", said)

        assert_refused()
        self.assertEqual([get(self.node, f"{tenant}.app.test", "/") for tenant in ("gone", "filed")], [404, 404])
        key = self.sign_up("gone", "pro")
        self.signed(0, "apply", self.file("filed", "newcomer", "# life: 2\n"))
        assert_refused()
        shutil.rmtree(export / ".graticule")
        assert_refused()
        self.assertEqual(get(self.node, "gone.app.test", "/", key), 200)
        self.assertEqual(self.api("GET", "filed")["document"]["metadata"], {"name": "newcomer"})

    def test_predecessor_is_erased_beside_its_successor(self) -> None:
        former = self.sign_up("reused", "free", "marked-leaver")
        self.assertEqual([get(node, "reused.app.test", "/each", former) for node in self.saas], [200] * 3)
        self.assertEqual(self.saas.call(self.node, "DELETE", "/v1/tenants/reused/predecessors")[0], 409)
        self.api("DELETE", "reused")
        key = self.sign_up("reused", "free")
        self.buy("reused", 2)
        self.assertEqual(self.spend("reused", key, 7), 7)
        self.assertIn("earlier tenant", self.signed(2, "history", "rollback", "reused", "--to", "1"))
        self.assertIn("reused/predecessors", self.saas.call(self.node, "GET", "/v1/tenants/reused/erasure")[1]["detail"])
        before = self.api("GET", "reused")
        self.node.admin("tenant", "erase-predecessors", "reused", "--dry-run")
        self.assertTrue(all(node.files_with(b"marked-leaver") for node in self.saas))

        self.node.admin("tenant", "erase-predecessors", "reused", "--require-all")
        self.assertEqual([node.files_with(b"marked-leaver") for node in self.saas], [[]] * 3)
        self.assertIn("is complete; the id was used again", self.node.admin("tenant", "erasure", "reused"))
        self.assertFalse(self.api("DELETE", "reused/predecessors")["existed"])
        after = self.api("GET", "reused")
        self.assertEqual((after["life"], after["document"]), (before["life"], before["document"]))
        texts = json.loads(self.node.admin("history", "show", "reused", "--versions", "--json"))["texts"]
        self.assertEqual([text["version"] for text in texts], [13, 11, 9, 7])
        self.assertEqual(self.spend("reused", key), 5)

    def test_predecessor_of_a_tenant_from_a_file_is_erased(self) -> None:
        self.signed(0, "apply", self.file("replaced", "marked-file"))
        self.signed(2, "history", "erase", "replaced", "--predecessors")
        self.signed(0, "apply", self.file("replaced", "newcomer", "# life: 2\n"))
        self.assertIn("--predecessors", self.signed(2, "history", "erase", "replaced"))
        self.signed(0, "history", "erase", "replaced", "--predecessors")
        self.assertEqual([node.files_with(b"marked-file") for node in self.saas], [[]] * 3)
        self.assertEqual(self.api("GET", "replaced")["life"], "2")

    def api(self, method: str, path: str, body: object = None) -> Any:
        return self.saas.api(self.node, method, path, body)

    def sign_up(self, tenant: str, plan: str, consumer: str = "app") -> str:
        self.api("PUT", tenant, {"plan": plan, "residency": {"allow": ["any"]}})
        return self.api("POST", f"{tenant}/consumers/{consumer}/keys", {"name": "first"})["key"]

    def buy(self, tenant: str, amount: int) -> None:
        self.api("PUT", f"{tenant}/top-ups/payment", {"budget": "credits", "amount": amount})

    def spend(self, tenant: str, key: str, requests: int = 15) -> int:
        """Sends requests to the nodes in turn, and returns how many were served."""
        nodes = list(self.saas)
        return sum(get(nodes[number % 3], f"{tenant}.app.test", "/paid", key) == 200 for number in range(requests))

    def quota(self, tenant: str, budget: str) -> Any:
        return next(count for count in self.api("GET", f"{tenant}/quotas") if count["budget"] == budget)

    def file(self, tenant: str, name: str, comment: str = "") -> Path:
        path = self.directory / name / f"tenants/{tenant}.toml"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(comment + FILE.format(tenant, name))
        return path

    def signed(self, status: int, *arguments: str | Path) -> str:
        """Runs a command with the root key, checks its exit status, and returns its messages."""
        command = ["graticule", *arguments, "--key", self.saas.root_key, "--admin", self.node.admin_address]
        environment = os.environ | {"GRATICULE_TOKEN": self.node.token}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
        self.assertEqual(done.returncode, status, f"{arguments}: {done.stdout}{done.stderr}")
        return done.stderr


def get(node: Node, host: str, path: str, key: str = "") -> int:
    return exchange(node.http_address, "GET", path, {"host": host, "x-api-key": key}).status
