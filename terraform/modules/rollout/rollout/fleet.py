"""The order in which a fleet is changed. Every step can be repeated after an interruption."""

import hashlib
import time
from pathlib import Path

import health
import history
from certificates import Certificates
from commands import RolloutError, retry
from node import Revision


class Fleet:
    """The nodes of an inventory, in the order of their regions."""

    def __init__(self, inventory, nodes, scratch):
        self.nodes, self.health = nodes, inventory["health"]
        self.certificates = Certificates(inventory, scratch)
        self.documents = history.Documents(inventory, scratch)
        self.package = Path(inventory["package"]).read_bytes()
        digest = hashlib.sha256(self.package).hexdigest()
        if digest != inventory["package_sha256"]:
            raise RolloutError(f"{inventory['package']} has changed since the plan; plan again")
        self.desired = {node: Revision(digest, inventory["files"][node.name]) for node in nodes}

    def converge(self):
        for node in self.nodes:
            print(f"{node.name}: connecting")
            node.host.wait_for_boot()
            self.certificates.check_rotation(node)
            node.upload(self.desired[node], self.package)
        members = [node for node in self.nodes if node.last_good()]
        if members:
            self.update_members(members)
        else:
            # An interrupted rollout may have founded the history on a node that is no longer the first.
            founder = next((node for node in self.nodes if node.is_unconfirmed()), self.nodes[0])
            self.found(founder)
            members = [founder]
        # Peers refuse a node until its region is in the fleet document.
        self.documents.publish(members[0])
        self.join([node for node in self.nodes if node not in members])
        history.update_voters(self.nodes)

    def found(self, node):
        self.documents.bootstrap(node)
        self.provision(node)
        try:
            index = retry(lambda: node.get("/v1/history"), self.health["timeout_seconds"])["index"]
        except RolloutError as error:
            raise RolloutError(f"{error}\nlog of {node.name}:\n{node.host.log()}") from error
        if index == 0:
            self.documents.found(node)
        node.host.remove(history.BOOTSTRAP)
        node.confirm(self.desired[node])

    def join(self, nodes):
        for node in nodes:
            self.provision(node)
        for node in self.nodes:
            health.wait(node, {f"region {peer.region}" for peer in self.nodes if peer.region != node.region}, self.health)
        for node in nodes:
            node.confirm(self.desired[node])

    def provision(self, node):
        print(f"{node.name}: installing")
        node.install(self.desired[node])
        self.certificates.update_trust(node)
        self.certificates.update(node)
        node.host.start()

    def update_members(self, members):
        # All nodes must trust an authority before the first one presents its certificate.
        changed = [node for node in members if self.certificates.update_trust(node)]
        if changed:
            time.sleep(RELOAD_SECONDS)
        for node in members:
            self.certificates.update(node)
        # Stopped nodes come first, because an unconfirmed node may be the only one that serves its region.
        for node in sorted(members, key=lambda member: member.host.is_running()):
            if node.is_unconfirmed() or not node.host.is_running():
                self.replace_revision(node, expected=set())
        history.remove_lost_voters(members)
        for node in members:
            self.update(node, [peer for peer in members if peer is not node])

    def update(self, node, peers):
        current, desired = node.last_good(), self.desired[node]
        if current.restart_key() != desired.restart_key():
            for peer in peers:
                health.wait(peer, set(), self.health)
            if all(peer.region != node.region for peer in peers):
                print(f"warning: {node.region} has no other node, and is unavailable while {node.name} restarts")
            self.replace_revision(node, health.usable(node))
        elif current != desired:
            node.configure(desired)
            node.confirm(desired)

    def replace_revision(self, node, expected):
        print(f"{node.name}: draining and restarting")
        previous = node.last_good()
        try:
            node.install(self.desired[node])
            node.host.start()
            health.soak(node, expected, self.health)
        except RolloutError as error:
            print(f"{node.name}: rolling back: {error}")
            node.install(previous)
            node.host.start()
            health.wait(node, expected, self.health)
            node.confirm(previous)
            raise RolloutError(f"{node.name} failed its health check and was rolled back") from error
        node.confirm(self.desired[node])


def retire(node):
    """Drains a node before its machine is destroyed. Failures are warnings, so that a lost machine can be removed."""
    print(f"{node.name}: draining")
    for step in (lambda: history.resign(node), node.decommission):
        try:
            step()
        except RolloutError as error:
            print(f"warning: {error}")


# A node loads changed files within two seconds.
RELOAD_SECONDS = 3
