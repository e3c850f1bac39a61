"""The base class of the tests that replace machines, with a directory as each region's archive."""

import secrets
import shutil
from pathlib import Path
from typing import Any

from harness import Node, eventually
from two_nodes import TwoNodes


class Archived(TwoNodes):
    def archive(self, node: Node) -> Path:
        return self.home / f"archive-{node.region}"

    def add_archive(self, *nodes: Node) -> None:
        for node in nodes:
            archive = self.archive(node)
            secret = archive.with_suffix(".secret")
            if not secret.exists():
                archive.mkdir()
                secret.touch(0o600)
                secret.write_text(secrets.token_hex(32))
            settings = node.home / "node.toml"
            settings.write_text(f'archive = {{ url = "{archive}", secret_file = "{secret}", save_interval = "1s" }}\n{settings.read_text()}')

    def successor(self, node: Node) -> Node:
        """Returns a node with the same settings and a new name, which has not started."""
        new = Node(self.fleet.mesh, node.region, f"{node.address}0", f"{node.region}-2")
        self.fleet.mesh.issue(new.region, new.name, new.home)
        settings = (node.home / "node.toml").read_text()
        (new.home / "node.toml").write_text(settings.replace(node.name, new.name).replace(node.address, new.address))
        new.environment = node.environment | new.environment
        self.fleet.add(new)
        return new

    def discard(self, node: Node) -> None:
        node.kill()
        self.fleet.nodes.remove(node)
        shutil.rmtree(node.home / "data")

    def replace(self, node: Node) -> Node:
        new = self.successor(node)
        self.discard(node)
        new.start()
        new.until_ready()
        self.fleet.until_connected()
        return new

    def forget(self, node: Node) -> None:
        eventually(f"{node.name} is forgotten", lambda: self.fleet.nodes[0].admin("forget", node.name))

    def until_archived(self, node: Node) -> Path:
        """Returns the folder of the node's chain, once that has a record up to now and all before it."""
        head: Any = next(head["record"] for head in self.auditor.checkpoint()["heads"] if head["record"]["node"] == node.name)
        folder = self.archive(node) / "evidence" / head["chain"]
        names = [path.name for path in (node.home / "data/evidence/records").iterdir()]
        node.until("its records are archived", lambda: all((folder / "records" / name).exists() for name in names))
        return folder
