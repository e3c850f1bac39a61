"""Rollouts while regions are drained, backends are down, or machines are unreachable."""

import os
import signal

from harness import Scenario


class Incidents(Scenario):
    def test_drained_node_stays_drained_and_crashed_one_starts(self):
        self.create("eu-1", "ap-1", "us-1")
        self.apply()
        self.admin("eu-1", "drain", "us", "--wait")
        self.eventually(lambda: self.status("us-1") == 0)
        os.kill(self.pid("ap-1"), signal.SIGKILL)
        self.rollout["package"] = self.package("second")
        self.assertIn("us-1 stays drained", self.apply())
        self.assertEqual([self.status(name) for name in self.nodes], [200, 200, 0])

        self.rollout["drained_regions"] = ["us"]
        self.apply()
        self.rollout["drained_regions"] = ["ap"]
        self.assertIn("ap: no node of ap is left", self.apply())
        self.assertEqual([self.status(name) for name in self.nodes], [200, 0, 200])
        self.assertIn("second", self.file("us-1", "graticule").read_text())
        self.assertIn("(leader)", self.admin("eu-1", "voter", "list"))

    def test_cordoned_region_is_upgraded_and_stays_cordoned(self):
        self.create("eu-1", "us-1")
        self.rollout["load_balancers"] = {"eu": f"http://127.0.0.1:{self.ports['eu-1']}/.graticule/ready"}
        self.apply()
        self.admin("us-1", "cordon", "eu")
        self.rollout["package"] = self.package("second")
        self.apply()
        self.assertIn("second", self.file("eu-1", "graticule").read_text())
        self.assertIn("this node is cordoned", self.admin("eu-1", "why", "--tenant", "shop"))
        self.assertEqual(self.status("us-1"), 200)

    def test_unreachable_machine_does_not_stop_the_others(self):
        self.create("eu-1", "eu-2", "us-1")
        self.apply()
        pids = {name: self.pid(name) for name in self.nodes}
        self.make_unreachable("eu-2")
        self.rollout["documents"].update(self.tenant("blog"))
        self.rollout["package"] = self.package("second")
        self.assertIn("eu-1 was not restarted", self.apply("eu-2 is unreachable"))
        self.assertEqual(self.status("us-1", "blog"), 200)
        self.assertEqual([name for name in self.nodes if self.pid(name) != pids[name]], ["us-1"])

        self.nodes["eu-2"].clear()
        self.apply()
        for name in self.nodes:
            self.assertIn("second", self.file(name, "graticule").read_text())

    def prepare_upgrade(self, *names, previous=""):
        """Deploys a package that runs the script `previous`. The backend fails from the start of the next one on."""
        self.create(*names)
        failure = self.work / "failure"
        self.backend = self.serve(lambda: 500 if failure.exists() else 200)
        self.rollout["documents"] = self.tenant("shop", 'check = { interval = "200ms", timeout = "200ms" }')
        self.rollout["package"] = self.package("first", f'failure="{failure}"; {previous}')
        self.apply()
        self.eventually(lambda: all(self.status(name) == 200 for name in names))
        self.rollout["health"] = {"timeout_seconds": 5, "soak_seconds": 2}
        self.rollout["package"] = self.package("second", f'[ "$1" != node ] || : >"{failure}"')

    def test_backend_that_fails_for_peers_too_causes_no_rollback(self):
        self.prepare_upgrade("eu-1", "eu-2")
        self.assertNotIn("rolling back", self.apply())
        self.assertIn("second", self.file("eu-2", "graticule").read_text())

    def test_backend_that_fails_for_the_previous_package_too_does_not_stop_an_upgrade(self):
        self.prepare_upgrade("eu-1")
        self.assertIn("cannot use pool shop/default, for reasons other than this rollout", self.apply())
        self.assertIn("second", self.file("eu-1", "graticule").read_text())

    def test_package_that_alone_loses_a_backend_is_rolled_back(self):
        self.prepare_upgrade("eu-1", previous='rm -f "$failure"')
        self.apply("eu-1 failed its health check and was rolled back")
        self.assertEqual(self.status("eu-1"), 200)
