"""When the rollout leaves a node running until its package restarts it. Run with ../rollout in PYTHONPATH."""

import contextlib
import io
import unittest
from unittest.mock import Mock

from hosts import SshHost
from node import UNIT, WANTS_WAF, Node, Revision


def steps(is_alone=True, is_running=True, can_upgrade=True, unit=""):
    node = Mock()
    node.host.read = lambda _: ""
    node.host.is_running = lambda: is_running
    node.host.can_upgrade_running = lambda _: can_upgrade
    with contextlib.redirect_stdout(io.StringIO()):
        Node.replace(node, Revision("package", {UNIT: unit}), is_alone)
    return [name for name, _, _ in node.mock_calls if name not in ("host.write", "use_installed_admin")]


class Restart(unittest.TestCase):
    def test_only_node_is_configured_before_its_package_restarts_it(self):
        self.assertEqual(steps(), ["configure", "host.upgrade_running", "start"])

    def test_any_other_is_stopped_first(self):
        for case in ({"is_alone": False}, {"is_running": False}, {"can_upgrade": False}, {"unit": WANTS_WAF}):
            self.assertEqual(steps(**case), ["install", "start"], case)

    def test_node_restarts_once_whether_or_not_the_package_may_restart_it(self):
        for after, restarts in (("first", True), ("second", False)):
            host = Mock(shell=Mock(side_effect=["first", after, ""]))
            SshHost.upgrade_running(host, "package")
            self.assertEqual(host.shell.call_args.args == ("systemctl restart graticule",), restarts)
