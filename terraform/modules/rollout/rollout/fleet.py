"""The order in which a fleet is changed. Every step can be repeated after an interruption."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import archive
import arrival
import contacts
import health
import history
import ingress
import placement
import shipment
import ssh_keys
from certificates import Certificates
from commands import RolloutError, retry
from documents import Documents
from health import Health
from inventory import Inventory, read_planned
from node import STOPPED_BY_ROLLOUT, Node, Revision
from placement import Placement
from publication import Publication


class Fleet:
    """The nodes of an inventory, in the order of their regions."""

    def __init__(self, inventory: Inventory, nodes: list[Node], directory: Path, scratch: Path) -> None:
        self.inventory = inventory
        self.nodes = nodes
        self.directory = directory
        self.health = inventory["health"]
        self.certificates = Certificates(inventory, scratch)
        self.documents = Documents(inventory, scratch)
        self.shipment = shipment.Shipment(inventory)
        self.package = read_planned(inventory["package"], inventory["package_sha256"])
        self.desired = {node: Revision(inventory["package_sha256"], inventory["files"][node.name]) for node in nodes}
        self.archived = {node.region for node in nodes if archive.location(self.desired[node].node_toml())}
        # Nodes that the inputs take out of the rollout, and out of service.
        self.left_out = [node for node in nodes if node.name in inventory["unreachable_nodes"]]
        self.parked = [node for node in nodes if node.region in inventory["drained_regions"] and node not in self.left_out]
        # Nodes that the rollout finds so.
        self.unreachable: list[Node] = []
        self.drained: list[Node] = []
        # The regions in which a node has started, which a load balancer takes a while to notice.
        self.started: set[str] = set()
        # What has not been done. It does not stop the other steps, but fails the rollout at its end.
        self.problems: list[str] = []

    def converge(self) -> None:
        reachable = self.connect()
        try:
            self.roll_out(reachable)
        except RolloutError as error:
            self.problems.append(str(error))
        finally:
            for node in reachable:
                with suppress(RolloutError):
                    shipment.discard_stage(node)
        if self.problems:
            raise RolloutError("\n".join(self.problems))

    def connect(self) -> list[Node]:
        """Returns the nodes whose machines respond."""
        for node in self.left_out:
            print(f"warning: {node.name} is in unreachable_nodes, and gets no certificate, package, settings, files or SSH keys")
        wanted = [node for node in self.nodes if node not in self.left_out]
        for node, reason in arrival.connect(wanted, self.directory, self.health["timeout_seconds"]).items():
            print(f"warning: continuing without {node.name}: {reason}")
            self.unreachable.append(node)
            self.problems.append(
                f"{node.name} is unreachable and was left out; apply again when it is back, or add it to unreachable_nodes: {reason}"
            )
        return [node for node in wanted if node not in self.unreachable]

    def roll_out(self, reachable: list[Node]) -> None:
        members = [node for node in reachable if node.last_good()]
        for node in members:
            node.use_installed_admin()
            node.check_token()
        self.find_drained(members, reachable)
        newcomers = [node for node in self.in_service(reachable) if node not in members]
        is_placed = self.place_files(members)
        self.prepare(members, newcomers)
        if self.inventory["ssh_keys"]:
            for node in reachable:
                with self.postponing_errors():
                    ssh_keys.update(node, self.inventory["ssh_keys"])
        if members:
            if os.environ.get(history.RESTORE):
                print(f"warning: {history.RESTORE} has no effect, because {members[0].name} still belongs to the fleet")
            self.update_members(members)
            joining = newcomers
        else:
            founders = self.select_founders(newcomers)
            self.found(founders)
            joining = [node for node in newcomers if node not in founders]
        serving = self.in_service(members) + newcomers
        # Peers refuse a node until its region is in the fleet document.
        self.publish(next(node for node in serving if node not in joining), members + newcomers)
        self.join(joining, serving)
        self.settle_files(members + newcomers, is_placed)
        history.settle_voters(serving, self.unreachable + self.drained, {node.name for node in self.nodes})
        self.verify(serving)
        if self.archived:
            retry(partial(archive.check_working, serving[0]), self.health["timeout_seconds"])

    def find_drained(self, members: list[Node], reachable: list[Node]) -> None:
        """Finds the nodes that an operator has drained. New nodes of a region that is drained wait with it."""
        for node in self.in_service(members):
            if node.host.is_running():
                node.host.remove(STOPPED_BY_ROLLOUT)
            if node.is_drained():
                self.drained.append(node)
        regions = {node.region for node in self.drained} - {node.region for node in self.in_service(members)}
        self.drained += [node for node in reachable if node.region in regions and node not in members]
        for node in self.drained:
            print(
                f"warning: {node.name} stays drained, without a new package or settings; to resume, start it on its machine, "
                f"or add {node.region} to drained_regions for one apply"
            )

    def in_service(self, nodes: list[Node]) -> list[Node]:
        return [node for node in nodes if node not in self.parked and node not in self.drained]

    def place_files(self, members: list[Node]) -> bool:
        """Confines files and pairs to the regions of their tenants. Returns False, and holds them back, if these are unknown."""
        if not placement.is_needed(self.inventory):
            return True
        self.shipment.permitted = {path: [] for path in placement.automatic_paths(self.inventory)}
        if members:
            try:
                publication = Publication(self.inventory, self.documents, contacts.select(members, []), members)
                placed = Placement.of_fleet(publication, publication.plan().paths)
            except RolloutError as error:
                # This apply may be what repairs the fleet.
                print(f"warning: holding back the files and pairs of tenants until the fleet's documents are known: {error}")
                return False
        elif self.unreachable or self.left_out or os.environ.get(history.RESTORE):
            return False
        else:
            placed = Placement.of_directory(self.inventory, self.documents.directory, self.documents.tenants)
        placed.check()
        self.shipment.permitted = placed.regions()
        return True

    def settle_files(self, nodes: list[Node], is_placed: bool) -> None:
        """Delivers what was held back, and deletes what belongs to other regions. The documents must be published."""
        if not is_placed:
            if not self.place_files(nodes):
                raise RolloutError("the files and pairs of tenants were not delivered, because their regions are unknown; apply again")
            for node in nodes:
                self.shipment.stage(node, self.desired[node])
                self.shipment.deliver(node)
        for node in nodes:
            self.shipment.withdraw(node)

    def prepare(self, members: list[Node], newcomers: list[Node]) -> None:
        """Renews certificates, and lets the package check its settings and files on every machine. Stops no node."""
        for node in members + newcomers:
            self.certificates.check_rotation(node)
        # All nodes must trust an authority before the first one presents its certificate.
        may_rotate = not self.unreachable
        if [node for node in members if self.certificates.update_trust(node, may_rotate)]:
            time.sleep(RELOAD_SECONDS)
        if [node for node in members if self.certificates.update(node, may_rotate)]:
            time.sleep(RELOAD_SECONDS)
        for node in members:
            archive.check_secret(node, self.desired[node].node_toml(), self.shipment.files_for(node))
        # `graticule` on this machine has checked the documents, but the package can be of another release.
        unchecked = self.documents.files
        for node in members + newcomers:
            desired = self.desired[node]
            node.upload(desired, self.package)
            if self.shipment.stage(node, desired) or node.last_good() != desired:
                self.shipment.check(node, desired, node in members, unchecked)
                unchecked = {}

    def update_members(self, members: list[Node]) -> None:
        for node in members:
            self.shipment.deliver(node)
        serving = self.in_service(members)
        if not serving:
            raise RolloutError("every node that the rollout reaches is drained, so nothing can be published; resume a region")
        # Stopped nodes come first, because an unconfirmed node may be the only one that serves its region.
        for node in sorted(serving, key=lambda member: member.host.is_running()):
            if node.is_unconfirmed() or not node.host.is_running():
                self.replace_revision(Health(node, self.health))
        if not history.is_left_to_fleet(serving):
            history.remove_lost_voters(serving[0], members + self.unreachable + self.left_out)
        self.forget_removed(serving[0])
        self.park([node for node in members if node in self.parked], serving)
        for node in serving:
            self.update(node, [peer for peer in serving if peer is not node])

    def forget_removed(self, contact: Node) -> None:
        """Forgets the nodes that were removed, which the others would consider lost or expect back."""
        names = {node.name for node in self.nodes}
        for member in contact.get("/v1/nodes"):
            if member.get("state") in ("dead", "left") and member["name"] not in names:
                try:
                    contact.command("forget", member["name"])
                    print(f"{member['name']}: forgotten, because it is down and not part of the fleet")
                except RolloutError as error:
                    print(f"warning: {member['name']} is not forgotten: {error}")

    def park(self, nodes: list[Node], serving: list[Node]) -> None:
        """Drains the nodes of drained_regions. If the leader does not move their votes, others get them first."""
        if not history.is_left_to_fleet(serving) and history.voters(serving[0]) & {node.name for node in nodes}:
            with self.postponing_errors():
                history.update_voters(serving, absent=self.unreachable + self.drained)
        for region in sorted({node.region for node in nodes if node.host.is_running()}):
            # The region is drained even if the consequences are unknown.
            with suppress(RolloutError):
                for consequence in serving[0].command("drain", region, "--dry-run").splitlines():
                    print(f"{region}: {consequence}")
        for node in nodes:
            print(f"{node.name}: {'draining' if node.host.is_running() else 'stays drained'}, as drained_regions says")
            node.park()

    def update(self, node: Node, peers: list[Node]) -> None:
        current = node.last_good()
        desired = self.desired[node]
        if current is None or current.restart_key() != desired.restart_key():
            if not self.may_restart(node, peers):
                return
            for peer in peers:
                Health(peer, self.health).wait()
            self.replace_revision(Health(node, self.health, health.usable(node), peers), self.working_load_balancer(node))
        elif current != desired:
            node.configure(desired)
            node.confirm(desired)
        self.shipment.prune(node, desired)

    def may_restart(self, node: Node, peers: list[Node]) -> bool:
        """Returns whether a restart does not make an incident worse."""
        # An operator can drain a node while a rollout runs.
        for candidate in [node, *peers]:
            if candidate.is_drained():
                raise RolloutError(f"{candidate.name} was drained during the rollout; apply again to continue without it")
        if neighbours := [peer for peer in peers if peer.region == node.region]:
            if all(peer.is_cordoned() for peer in neighbours) and not node.is_cordoned():
                print(f"warning: the other nodes of {node.region} are cordoned, so none is ready while {node.name} restarts")
            return True
        absent = [other.name for other in self.unreachable + self.drained if other.region == node.region or not peers]
        if absent:
            self.problems.append(
                f"{node.name} was not restarted, because no other node would serve {node.region} without {', '.join(absent)}; "
                "apply again when they are back, or name them in unreachable_nodes or drained_regions"
            )
        elif peers:
            print(f"warning: {node.region} has no other node, and is unavailable while {node.name} restarts")
        return not absent

    def working_load_balancer(self, node: Node) -> str | None:
        """Returns the URL for the region of a node if it works now, so that a restart can be blamed if it stops to."""
        url: str | None = self.inventory["load_balancers"].get(node.region)
        try:
            if url:
                health.wait_for_load_balancer(node.region, url, health.TOLERATED_SECONDS)
        except RolloutError:
            return None
        return url

    def replace_revision(self, checks: Health, load_balancer: str | None = None) -> None:
        node = checks.node
        print(f"{node.name}: {'draining and restarting' if node.host.is_running() else 'starting'}")
        self.started.add(node.region)
        previous = node.last_good() or self.desired[node]
        is_alone = len(self.nodes) == 1
        try:
            node.replace(self.desired[node], is_alone)
            checks.soak()
            if load_balancer and not node.is_cordoned():
                health.wait_for_load_balancer(node.region, load_balancer, self.health["timeout_seconds"] * arrival.NEW_FACTOR)
        except RolloutError as error:
            print(f"{node.name}: rolling back: {error}")
            node.replace(previous, is_alone)
            if isinstance(error, health.Unusable) and checks.also_lacks(error.missing):
                checks.excuse(error.missing)
                self.replace_revision(checks, load_balancer)
                return
            checks.wait()
            node.confirm(previous)
            raise RolloutError(f"{node.name} failed its health check and was rolled back") from error
        node.confirm(self.desired[node])

    def select_founder(self, nodes: list[Node]) -> Node:
        if unknown := [node.name for node in self.unreachable + self.left_out]:
            raise RolloutError(
                f"no machine that responds has the fleet's history, and a new one would conflict with that of {', '.join(unknown)}; "
                "wait for these nodes, or remove them"
            )
        # An interrupted rollout may have founded the history on a node that is no longer the first.
        return next((node for node in nodes if node.is_unconfirmed()), nodes[0])

    def select_founders(self, nodes: list[Node]) -> list[Node]:
        """Returns the nodes that start without a history. Any archive may have the newest one, and only its region reads it."""
        first = self.select_founder(nodes)
        if (unread := self.archived - {node.region for node in nodes}) and not os.environ.get(history.RESTORE):
            raise RolloutError(f"nobody reads the archive of {', '.join(sorted(unread))} while it is drained. {history.RESTORE_ADVICE}")
        readers = [self.select_founder([node for node in nodes if node.region == region]) for region in sorted(self.archived - unread)]
        return readers if first in readers else [*readers, first]

    def found(self, nodes: list[Node]) -> None:
        for node in nodes:
            history.bootstrap(node, self.documents)
            self.provision(node)
        self.wait_for_regions(nodes)
        if not any(node.get("/v1/history")["index"] for node in nodes):
            if regions := self.archived & {node.region for node in nodes}:
                retry(partial(archive.check_readable, nodes[0], regions), self.health["timeout_seconds"])
            history.begin(nodes, self.documents, self.inventory["signing_key"])
        for node in nodes:
            retry(partial(history.check_copied, node), self.health["timeout_seconds"])
            node.host.remove(history.BOOTSTRAP)
        # After an interruption, the next rollout would take an unconfirmed voter for lost.
        voters = history.voters(nodes[0])
        for node in sorted(nodes, key=lambda founder: founder.name not in voters):
            node.confirm(self.desired[node])

    def publish(self, contact: Node, machines: list[Node]) -> None:
        absent = {node.name for node in self.unreachable + self.left_out + self.drained + self.parked}
        # Nodes that have just restarted, or whose certificates had expired, first have to find a leader.
        with suppress(RolloutError):
            retry(lambda: contact.get("/v1/history?confirmed=true"), self.health["timeout_seconds"])
        try:
            history.wait_until_idle(contact)
            self.problems += Publication(self.inventory, self.documents, contact, machines).publish(machines)
        except RolloutError as error:
            voters = history.voters(contact) if absent else set()
            if absent & voters and 2 * len(voters - absent) <= len(voters):
                raise RolloutError(
                    f"{error}\ndocuments need a majority of the voters; start {', '.join(sorted(absent & voters))}, "
                    "or recover the history if they are lost"
                ) from error
            raise

    def join(self, nodes: list[Node], serving: list[Node]) -> None:
        for node in nodes:
            self.provision(node)
        self.wait_for_regions(serving)
        for node in nodes:
            node.confirm(self.desired[node])

    def wait_for_regions(self, nodes: list[Node]) -> None:
        for node in nodes:
            Health(node, self.health, {f"region {peer.region}" for peer in nodes if peer.region != node.region}).wait()

    def provision(self, node: Node) -> None:
        print(f"{node.name}: installing")
        self.started.add(node.region)
        node.install(self.desired[node])
        self.certificates.update_trust(node)
        self.certificates.update(node)
        self.shipment.deliver(node)
        node.start()

    def verify(self, serving: list[Node]) -> None:
        """Checks the ways that clients take."""
        seconds = self.health["timeout_seconds"]
        if self.shipment.pairs:
            print("verifying that all nodes present ingress_certificates")
            for node in serving:
                with self.postponing_errors():
                    ingress.verify(node, self.shipment.pairs_for(node), seconds)
        for region, url in self.inventory["load_balancers"].items():
            if any(node.region == region and not node.is_cordoned() for node in serving):
                print(f"{region}: requesting {url}")
                with self.postponing_errors():
                    health.wait_for_load_balancer(region, url, seconds * (arrival.NEW_FACTOR if region in self.started else 1))

    @contextmanager
    def postponing_errors(self) -> Iterator[None]:
        try:
            yield
        except RolloutError as error:
            self.problems.append(str(error))


# A node loads changed files within two seconds.
RELOAD_SECONDS = 3
