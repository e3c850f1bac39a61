"""The base class of tests in which each has its own fleet and CAs that misbehave."""

from collections.abc import Sequence
from typing import Any

from faulty_ca import FaultyCa
from harness import ANYWHERE, Case, Fleet, Node
from harness.pebble import NameServer, acme_settings

HOST = "shop.test"


class FaultyCase(Case):
    def setUp(self) -> None:
        self.directory /= self._testMethodName
        self.directory.mkdir()
        self.names = self.enterContext(NameServer(self.directory))

    def ca(self, port: int = 14000, **settings: Any) -> FaultyCa:
        return self.enterContext(FaultyCa(self.directory, port, **settings))

    def prepare(self, *authorities: str, regions: Sequence[str] = ("eu-central",)) -> list[Node]:
        """Returns the nodes of `self.fleet`, which has not started yet."""
        self.fleet = self.enterContext(Fleet(self.directory, acme_settings(*authorities), regions))
        return self.fleet.nodes

    def start(self, *authorities: str) -> Node:
        """Starts one node with a tenant for HOST."""
        (node,) = self.prepare(*authorities)
        self.add("shop", HOST)
        self.fleet.start()
        return node

    def add(self, tenant: str, *hosts: str, rules: str = ANYWHERE) -> None:
        for host in hosts:
            self.names.add(host, self.fleet.nodes[0].address)
        self.fleet.add_tenant(tenant, rules, match=f"hosts = {list(hosts)}")


def reconfigure(node: Node, old: str, new: str) -> None:
    settings = node.home / "node.toml"
    assert old in settings.read_text()
    settings.write_text(settings.read_text().replace(old, new))


def restart(node: Node) -> None:
    node.stop()
    node.start()
    node.until_ready()
