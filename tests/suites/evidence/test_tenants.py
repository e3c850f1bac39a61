"""Tenants get their own evidence from the tenant API and the portal, and an erasure removes only theirs."""

import json
import sys
import time
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).parent.with_name("portal")))

from auditor import Auditor
from case import EU_ONLY, PortalCase
from harness import eventually
from harness.customers import data_files, erase, until_erased
from visits import call_admin

DECRYPTED_ANYWHERE = {**EU_ONLY, "receive": "any"}


class Tenants(PortalCase):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.auditor = Auditor(cls.fleet)

    def knock(self, tenant: str, requests: int) -> None:
        """Sends requests without a key to the American node."""
        self.assertEqual([self.request(tenant, "/other", node=self.american).status for _ in range(requests)], [401] * requests)

    def download(self, tenant: str) -> Any:
        def attempt() -> Any:
            status, report = self.call("GET", f"{tenant}/evidence", node=self.american)
            assert status == 200 and not report["missing"], report
            return report

        return eventually("all nodes have answered", attempt)

    def traces(self, tenant: str) -> set[str]:
        """Returns the nodes whose evidence names a tenant."""
        files = ((node, path, data) for node in self.fleet.nodes for path, data in data_files(node))
        return {node.name for node, path, data in files if "evidence" in path.parts and tenant.encode() in data}

    def test_tenant_api_answers_in_any_region_and_refuses_bad_months(self) -> None:
        tenant = self.sign_up(residency=DECRYPTED_ANYWHERE)
        self.knock(tenant, 2)
        audit = self.auditor.verify(self.download(tenant))
        self.assertEqual((audit.verdict, audit.counts(self.american)["decrypted"]), ("consistent", 2))
        for path, status in (f"{tenant}/evidence?month=1", 400), (f"{tenant}/evidence?month=9999-01", 400), ("nobody/evidence", 404):
            self.assertEqual(self.call("GET", path)[0], status, path)
        status, earlier = self.call("GET", f"{tenant}/evidence?month=2020-01")
        self.assertEqual((status, self.auditor.verify(earlier).verdict), (200, "incomplete"))

    def test_only_an_admin_downloads_it_in_the_portal_whose_pages_are_counted(self) -> None:
        tenant = self.sign_up(residency=DECRYPTED_ANYWHERE)
        admin = self.sign_in(tenant, role="admin", node=self.american)

        def attempt() -> Any:
            page = admin.get(time.strftime("/evidence.json?month=%Y-%m", time.gmtime()))
            assert page.status == 200 and not page.json()["missing"], page
            return page.json()

        audit = self.auditor.verify(eventually("all nodes have answered", attempt))
        self.assertEqual({kind for kind, _ in audit.findings} - {"uncovered"}, set(), "the month is older than the fleet")
        pages = sum(audit.counts(node).get("portal", 0) for node in (self.german, self.irish))
        self.assertTrue(pages >= audit.counts(self.american)["relayed"] > 0 and "portal" not in audit.counts(self.american))
        self.assertFalse(any("served" in audit.counts(node) for node in self.fleet))
        self.assertIn(self.sign_in(tenant).get(time.strftime("/evidence.json?month=%Y-%m", time.gmtime())).status, (403, 404))

    def test_successor_gets_nothing_of_its_predecessor_whose_report_remains(self) -> None:
        tenant = self.sign_up()
        self.knock(tenant, 3)
        self.change("DELETE", tenant)
        self.sign_up(tenant)
        self.knock(tenant, 1)
        self.assertEqual(self.auditor.verify(self.download(tenant)).counts(self.american)["decrypted"], 1)
        removed = self.auditor.verify(self.auditor.report(tenant, "--life", "first"))
        self.assertEqual((removed.verdict, removed.counts(self.american)["decrypted"]), ("consistent", 3))

    def test_erasure_removes_its_texts_and_leaves_chains_and_other_reports_valid(self) -> None:
        erased, kept = self.sign_up("erased-customer"), self.sign_up("kept-customer")
        for tenant in erased, kept:
            self.knock(tenant, 2)
        checkpoint = self.auditor.checkpoint()
        # These are not signed yet.
        for tenant in erased, kept:
            self.knock(tenant, 1)
        everywhere = {node.name for node in self.fleet.nodes}
        eventually("all nodes have its keys", lambda: self.traces(erased) == everywhere)
        erase(self.german, erased)
        until_erased(self.german, erased)
        self.assertEqual((self.traces(erased), self.traces(kept)), (set(), everywhere))

        status, problem = call_admin(self.german, f"/v1/evidence/report?tenant={erased}&life=first")
        self.assertEqual(status, 404)
        self.assertIn("was erased", json.loads(problem)["detail"])
        audit = self.auditor.verify(self.auditor.report(kept), [checkpoint])
        self.assertEqual((audit.verdict, audit.counts(self.american)["decrypted"]), ("consistent", 3))
        # The records do not claim that nothing has happened.
        audit = self.auditor.verify(self.auditor.report_of_stopped(erased, self.fleet.nodes), life="first")
        self.assertIn(("withheld", self.american.name), audit.findings)
        self.assertEqual(audit.counts(self.american), {})
