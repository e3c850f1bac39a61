"""When the rollout starts and stops the firewall's engine. Run with ../rollout in PYTHONPATH."""

import unittest
from unittest.mock import Mock

from node import UNIT, Node, Revision

WITH_ENGINE = "[Unit]\nWants=graticule-waf.service\n"
WITHOUT_ENGINE = "[Unit]\n"


def steps(installed, desired):
    node = Mock()
    node.host.read = {UNIT: installed}.get
    Node.install(node, Revision("package", {UNIT: desired}))
    return [name for name, _, _ in node.mock_calls if name not in ("host.write", "use_installed_admin")]


class Engine(unittest.TestCase):
    def test_engine_starts_once_a_rollback_would_know_of_it(self):
        self.assertEqual(steps(WITHOUT_ENGINE, WITH_ENGINE), ["stop", "host.install", "configure", "host.start_waf"])

    def test_engine_stops_after_the_drain(self):
        self.assertEqual(steps(WITH_ENGINE, WITHOUT_ENGINE), ["stop", "host.stop_waf", "host.install", "configure"])

    def test_engine_of_the_operator_is_left_alone(self):
        self.assertEqual(steps(WITHOUT_ENGINE, WITHOUT_ENGINE), ["stop", "host.install", "configure"])
