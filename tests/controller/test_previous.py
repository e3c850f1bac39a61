"""Upgrades an installation of 0.4.0 under load. `.ci/upgrade` builds its programs."""

import contextlib
import json
import os
import shutil
import time
import tomllib
from pathlib import Path
from unittest import mock

from controlled import CONTROLLER_NAME, ControllerCase, rule
from harness import ANYWHERE, Case, Fleet, Node, backend, eventually
from harness.clients import request
from traffic import Load

PREVIOUS = Path(os.environ["PREVIOUS_RELEASE"])
# The resources that isolation stops, with their hosts.
STOPPED = {"shop/dashboard": "dashboard.test", "shop/wiki": "wiki.test", "blog/guest": "guest.shop.test"}


class Upgrade(ControllerCase):
    """Each process runs 0.4.0 until it is restarted."""

    @classmethod
    def setUpClass(cls) -> None:
        with mock.patch.dict(os.environ, PATH=f"{PREVIOUS.parent}:{os.environ['PATH']}"):
            assert shutil.which("graticule-controller") == f"{PREVIOUS}-controller"
            super().setUpClass()
            first = cls.site.node
            written = tomllib.loads((first.home / "node.toml").read_text())
            settings = {"workers": 2, "drain.delay": "0s", "history.root": written["history"]["root"]}
            settings |= {f"discovery.kubernetes.{key}": value for key, value in written["discovery"]["kubernetes"].items()}
            second = Node(first.mesh, first.region, "127.0.0.22", "eu-central-2")
            second.configure([first], "".join(f"{key} = {json.dumps(value)}\n" for key, value in settings.items()), False)
            cls.nodes = first, cls.enterClassContext(second)

    def setUp(self) -> None:
        site = self.site
        site.install_gateway_api()
        site.patch("Namespace", "shop", metadata={"annotations": {"graticule.example/hosts": "*.shop.test"}})
        site.create("Namespace", "blog")
        self.web, blog = (site.service(f"{namespace}/web").name for namespace in ("shop", "blog"))
        site.create("IngressClass", "internal", spec={"controller": CONTROLLER_NAME})
        site.gateway("shop/internal")
        site.route("shop/dashboard", "dashboard.test", rule("web"), gateway="internal")
        site.plain_ingress("shop/wiki", "wiki.test", "web", "internal")
        site.plain_ingress("shop/web", "www.shop.test", "web")
        site.plain_ingress("blog/guest", "guest.shop.test", "web")
        self.answers = {"www.shop.test": self.web, "dashboard.test": self.web, "wiki.test": self.web, "guest.shop.test": blog}
        self.balanced = []
        for node in self.nodes:
            self.add_to_balancer(node)

    def add_to_balancer(self, node: Node) -> None:
        node.until_ready()
        for host, answer in self.answers.items():
            self.site.until_answer(answer, host, address=node.address)
        self.balanced = [*self.balanced, node.address]

    def restart_controller(self, step: str, *flags: str) -> None:
        """It then publishes every host again, and a new one."""
        controller = self.site.controller
        controller.stop()
        controller.command = *controller.command, *flags
        controller.start()
        self.site.plain_ingress(f"shop/{step}", f"{step}.test", "web")
        self.site.until_answer(self.web, f"{step}.test")

    def test_no_request_fails_and_isolation_waits_for_its_setting(self) -> None:
        site = self.site
        with Load(lambda: self.balanced, "www.shop.test"):
            with contextlib.ExitStack() as loads:
                for host in STOPPED.values():
                    loads.enter_context(Load(lambda: self.balanced, host))
                self.restart_controller("controller")
                for name in STOPPED:
                    eventually(f"{name} is warned", lambda name=name: "--isolation enforce" in str(site.events(name)))
                for node in self.nodes:
                    self.balanced = [address for address in self.balanced if address != node.address]
                    # Clients that have read the list are still connecting.
                    time.sleep(2)
                    node.stop()
                    node.start()
                    self.add_to_balancer(node)
                    self.restart_controller(node.name)
            self.restart_controller("enforced", "--isolation=enforce")
            for host in STOPPED.values():
                site.until_answer(404, host)


class PreviousEdge(Case):
    def test_edge_that_keeps_the_public_document_does_not_reach_the_tenant(self) -> None:
        with backend(), Fleet(self.directory, "", ["eu-central", "us-east"]) as fleet:
            new, old = fleet
            old.command = PREVIOUS, *old.command[1:]
            fleet.add_tenant("wiki")
            fleet.start()

            def status(node: Node) -> int:
                return request(node.address, 80, "GET", "/", host="wiki.test", **{"x-graticule-tenant": "+listener office"})[0]

            eventually("it is public", lambda: status(old) == 200)
            fleet.add_tenant("wiki", f'{ANYWHERE}\nlistener = "office"', version=2)
            eventually("it has moved", lambda: status(new) == 404)
            self.assertEqual(status(old), 503)
