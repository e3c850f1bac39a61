"""Purges for a node that was frozen or cut off."""

import contextlib
import os
import signal
from collections.abc import Iterator
from unittest import mock

from case import CacheCase
from harness import Node, eventually, new_token, run
from origin import Request, Resource
from test_purging import graticule


class AbsenceCase(CacheCase):
    """The node with the backend is away, and the edge is called."""

    @classmethod
    def prepare(cls) -> None:
        cls.token, table = new_token("operator")
        cls.enterClassContext(mock.patch.dict(os.environ, GRATICULE_TOKEN=cls.token))
        for node in cls.fleet.nodes:
            with (node.home / "node.toml").open("a") as settings:
                settings.write(table)

    def setUp(self) -> None:
        for node in self.fleet.nodes:
            node.until("all tunnels are usable", lambda node=node: node.usable_peers() == len(self.fleet.nodes) - 1)
        self.changed, self.kept = (self.stored() for _ in range(2))
        # So only the cache can serve it.
        self.kept.respond = Request.hang_up

    def stored(self) -> Resource:
        resource = self.origin.add(lambda request: request.reply("old"))
        eventually(
            "it is stored", lambda: "hit" in self.get(f"{resource.path}?q=%C3%B6", node=self.serving).headers["cache-status"]
        )
        return resource

    def read(self, resource: Resource) -> str:
        return self.text(f"{resource.path}?q=%C3%B6", node=self.serving)

    def change_and_purge(self, query: str = "q=ö") -> None:
        self.changed.respond = lambda request: request.reply("new")
        done = graticule(
            "purge", "shop", "--url", f"http://shop.test{self.changed.path}?{query}", "--admin", f"{self.edge.address}:9901"
        )
        self.assertEqual(done.returncode, 1, done.stdout + done.stderr)
        self.assertIn(f"{self.serving.name} has not confirmed", done.stderr)

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        self.serving.child.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.serving.child.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def cut_off(self) -> Iterator[None]:
        """Drops all datagrams from and to the node. The rule for local addresses has to come later for that."""
        rules = [("ipproto", "udp", side, self.serving.address, "blackhole", "priority", "1") for side in ("from", "to")]
        if run("ip", "rule").startswith("0:"):
            run("ip", "rule", "add", "table", "local", "priority", "2")
            run("ip", "rule", "delete", "priority", "0")
        for rule in rules:
            run("ip", "rule", "add", *rule)
        try:
            yield
        finally:
            for rule in rules:
                run("ip", "rule", "delete", *rule)


def restart(node: Node) -> None:
    node.kill()
    node.start()
    node.until_listening(node.address, 9901)


class CalledNodeRestarts(AbsenceCase):
    def test_frozen_node_serves_no_purged_response_and_keeps_the_others(self) -> None:
        with self.frozen():
            self.change_and_purge()
            restart(self.edge)
            self.assertNotIn(self.token, (self.edge.home / "data/purges").read_text())
            waiting = self.start(f"{self.changed.path}?q=%C3%B6", node=self.serving)
        self.assertEqual([waiting.text(), self.read(self.kept)], ["new", "old"])
        eventually("nothing is pending", lambda: "shop" not in (self.edge.home / "data/purges").read_text())

    def test_node_serves_its_cache_while_it_is_cut_off_and_catches_up_when_it_is_back(self) -> None:
        with self.cut_off():
            self.change_and_purge()
            restart(self.edge)
            self.assertEqual([self.read(self.changed), self.read(self.kept)], ["old", "old"])
        self.serving.until("it has reached its peer", lambda: self.serving.usable_peers() == 1)
        self.assertEqual([self.read(self.changed), self.read(self.kept)], ["new", "old"])


class CalledNodeIsGone(AbsenceCase):
    regions = ("eu-central", "us-east", "ap-northeast")

    def test_another_node_has_the_purge(self) -> None:
        with self.cut_off():
            self.change_and_purge()
            self.edge.kill()
        self.serving.until("it has reached the other node", lambda: self.serving.usable_peers() == 1)
        self.assertEqual([self.read(self.changed), self.read(self.kept)], ["new", "old"])
