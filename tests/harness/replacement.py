"""Gives a `Fleet` archives in directories, and replaces its nodes by new ones with other names and empty disks."""

import itertools
import secrets
from pathlib import Path

from .fleet import Fleet
from .node import Node

NUMBERS = itertools.count(2)


def add_archives(fleet: Fleet) -> None:
    for node in fleet:
        archive = archive_of(node)
        archive.mkdir()
        secret = archive.with_suffix(".secret")
        secret.write_text(secrets.token_hex(32))
        with (node.home / "node.toml").open("a") as config:
            config.write(f'[archive]\nurl = "{archive}"\nsecret_file = "{secret}"\nsave_interval = "2s"\n')


def archive_of(node: Node) -> Path:
    return node.mesh.directory / f"archive-{node.region}"


def archived(node: Node, tenant: str, folder: str) -> list[Path]:
    """Returns the versions of a tenant's mirrored files in the archive of the node's region."""
    return [path for path in archive_of(node).glob(f"tenants/{tenant}+*/*/{folder}/*/*") if "#" not in path.name]


def replace(fleet: Fleet, old: Node) -> Node:
    """Kills a node, and returns its successor, which has the same address and settings and has not started."""
    old.kill()
    new = Node(fleet.mesh, old.region, old.address, f"{old.region}-{next(NUMBERS)}")
    new.command += old.command[len(new.command) :]
    fleet.mesh.issue(new.region, new.name, new.home)
    (new.home / "node.toml").write_text((old.home / "node.toml").read_text().replace(old.name, new.name))
    fleet.nodes[fleet.nodes.index(old)] = new
    fleet.callback(new.kill)
    return new


def replace_all(fleet: Fleet) -> None:
    """Loses all disks at once, and starts new nodes."""
    for node in fleet:
        replace(fleet, node)
    fleet.launch()


def replace_in_turn(fleet: Fleet) -> None:
    """Stops each node as soon as the successor of the previous one is ready."""
    for node in fleet:
        node.stop()
        replace(fleet, node).start()
        fleet.until_ready()
        fleet.until_connected()


def restore(fleet: Fleet) -> None:
    """Loses all disks of a fleet with a history, and restores it from its archives."""
    replace_all(fleet)
    nodes = ",".join(node.admin_address for node in fleet)
    fleet.mesh.run("graticule", "snapshot", "restore", "--key", fleet.root_key, "--admin", nodes)
    fleet.until_ready()
