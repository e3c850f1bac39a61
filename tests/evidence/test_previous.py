"""Evidence in a fleet with a node of an earlier release."""

import json
import shutil
import unittest

from auditor import part_of
from harness import Node, run
from two_nodes import TwoNodes
from visits import visit

PREVIOUS = "graticule-previous"
VERSION = run(PREVIOUS, "--version").split()[1] if shutil.which(PREVIOUS) else None


# The program of release 0.3.0 calls itself 0.2.0.
@unittest.skipUnless(VERSION == "0.2.0", ".ci/upgrade 0.3.0 builds that release and runs these tests")
class ServingNodeIsOld(TwoNodes):
    def test_it_is_a_gap(self) -> None:
        settings = self.german.home / "node.toml"
        settings.write_text(settings.read_text().replace("evidence = {}", ""))
        self.german.command = (PREVIOUS, *self.german.command[1:])
        self.fleet.start()
        self.assertEqual(visit(self.american, "acme.test"), 200)

        def reason() -> str:
            return self.auditor.report("acme", missing=[self.german])["missing"][0]["reason"]

        self.german.until("the report says why", lambda: "before 0.4.0" in reason())
        audit = self.auditor.audit("acme", missing=[self.german])
        self.assertEqual((audit.verdict, audit.findings), ("incomplete", {("missing-node", self.german.name)}))
        self.assertEqual(audit.counts(self.american), {"cleartext": 1, "relayed": 1})


@unittest.skipUnless(VERSION == "0.4.0", ".ci/upgrade builds that release and runs these tests")
class RollingUpgrade(TwoNodes):
    def setUp(self) -> None:
        super().setUp()
        for node in self.fleet:
            node.command = (PREVIOUS, *node.command[1:])
        self.fleet.start()
        self.checkpoints = []
        self.serve_and_audit()

    def install(self, node: Node, program: str) -> None:
        node.stop()
        node.command = (program, *node.command[1:])
        node.start()
        node.until_ready()
        self.fleet.until_connected()

    def serve_and_audit(self) -> None:
        """Each node collects a report, which must have all requests so far."""
        self.serve(1)
        self.checkpoints.append(self.auditor.checkpoint())
        for node in self.fleet:
            audit = self.auditor.verify(self.auditor.report("acme", at=node), self.checkpoints)
            self.assertEqual((audit.findings, audit.counts(self.german)["served"]), (set(), len(self.checkpoints)))

    def test_either_release_collects_and_verifies_and_a_node_can_go_back(self) -> None:
        self.install(self.german, "graticule")
        self.serve_and_audit()
        report = self.auditor.write("mixed.json", json.dumps(self.auditor.report("acme", at=self.german)).encode())
        run(PREVIOUS, "evidence", "verify", report, "--ca", self.auditor.authority)
        self.install(self.german, PREVIOUS)
        self.serve_and_audit()

    def test_chains_go_on_in_version_2_when_all_nodes_are_upgraded(self) -> None:
        for node in self.fleet:
            self.install(node, "graticule")
            self.serve_and_audit()

        def has_version_2(node: Node) -> bool:
            return "timing" in part_of(self.auditor.report("acme"), node)["records"][-1]["record"]

        for node in self.fleet:
            node.until("it signs version 2", lambda node=node: has_version_2(node))
        self.serve_and_audit()
