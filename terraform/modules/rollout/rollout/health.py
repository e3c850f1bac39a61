"""The health checks that a node must pass before a rollout continues."""

import http.client
import time
from collections.abc import Iterable, Sequence
from contextlib import closing, suppress
from urllib.parse import urlsplit

from commands import RolloutError, retry, run
from history import BOOTSTRAP
from inventory import Inventory
from node import AdminError, Node


class Unusable(RolloutError):
    """A node is ready, but cannot use some of the regions and pools that it is expected to."""

    def __init__(self, message: str, missing: set[str]) -> None:
        super().__init__(message)
        self.missing = missing


class Health:
    """The checks of one node. It must be able to use the regions and pools in `expected`, unless they have failed.

    What the `peers` can use tells a failure of the node from one of a backend or a region.
    """

    def __init__(self, node: Node, settings: Inventory, expected: Iterable[str] = (), peers: Sequence[Node] = ()) -> None:
        self.node = node
        self.settings = settings
        self.expected = set(expected)
        self.peers = peers

    def wait(self) -> int:
        """Like `check`, but gives the node time to start."""
        try:
            return self.check_within(self.settings["timeout_seconds"])
        except Unusable:
            raise
        except RolloutError as error:
            raise RolloutError(f"{error}\nlog of {self.node.name}:\n{self.node.host.log()}") from error

    def soak(self) -> None:
        """Waits until the node is healthy, and checks that it stays so while load balancers return traffic to it."""
        generation = self.wait()
        deadline = time.monotonic() + self.settings["soak_seconds"]
        while time.monotonic() < deadline:
            time.sleep(1)
            if self.check_within(TOLERATED_SECONDS) != generation:
                raise RolloutError(f"{self.node.name} has restarted unexpectedly")
        if command := self.settings["command"]:
            variables = dict(NODE=self.node.name, REGION=self.node.region, GRATICULE_ADMIN=self.node.host.admin_address())
            try:
                run("sh", "-ec", command, env={**self.node.environment(), **variables})
            except RolloutError as error:
                raise RolloutError(f"health.command has failed: {error}") from error

    def check_within(self, seconds: float) -> int:
        """Repeats `check` for this time, and then once more without what has failed for reasons outside of the node."""
        while True:
            try:
                return retry(self.check, seconds)
            except Unusable as error:
                if not all(self.has_failed_elsewhere(item) for item in error.missing):
                    raise
                self.excuse(error.missing)
                seconds = TOLERATED_SECONDS

    def check(self) -> int:
        """Returns the generation of the node if it is ready, apart from a cordon, and can use all that is expected."""
        try:
            self.node.get("/v1/ready?exclude=cordoned")
        except AdminError as error:
            # The rollout begins the history only after its first nodes have passed.
            if '"tenants-missing"' not in error.body or not self.node.host.exists(BOOTSTRAP):
                raise
            self.node.get("/v1/ready?exclude=tenants-missing")
        if missing := self.expected - usable(self.node):
            raise Unusable(f"{self.node.name} cannot use {', '.join(sorted(missing))}", missing)
        return next(int(member["generation"]) for member in self.node.get("/v1/nodes") if member["this"])

    def also_lacks(self, items: set[str]) -> bool:
        """Returns whether the previous revision, which has just started, does no better with them than the new one."""
        Health(self.node, self.settings).wait()
        # Backends count as healthy until their first checks fail, and regions are missing until the node has met them.
        time.sleep(self.settings["timeout_seconds"])
        return not items & usable(self.node)

    def excuse(self, items: set[str]) -> None:
        print(f"warning: {self.node.name} cannot use {', '.join(sorted(items))}, for reasons other than this rollout")
        self.expected -= items

    def has_failed_elsewhere(self, item: str) -> bool:
        """Returns whether no backend of a pool accepts connections, or the nearest peers cannot use the item either."""
        # A peer notices a failed backend without a health check only when it has requests for it.
        backends = [backend for pool in self.node.get("/v1/pools") if describe(pool) == item for backend in pool["backends"]]
        allowed = [backend["address"] for backend in backends if backend["condition"] != "refused"]
        if allowed and not any(map(self.node.host.can_connect, allowed)):
            return True
        opinions: dict[bool, list[bool]] = {True: [], False: []}
        for peer in self.peers:
            with suppress(RolloutError):
                if item != f"region {peer.region}" and item in (known := usability(peer)):
                    opinions[peer.region == self.node.region].append(known[item])
        nearest = opinions[True] or opinions[False]
        return bool(nearest) and not any(nearest)


def usable(node: Node) -> set[str]:
    """Returns descriptions of the regions and pools that a node can send requests to."""
    return {item for item, is_usable in usability(node).items() if is_usable}


def usability(node: Node) -> dict[str, bool]:
    regions = {f"region {region['name']}": bool(region["peers_usable"]) for region in node.get("/v1/regions")}
    pools = {describe(pool): any(backend["healthy"] for backend in pool["backends"]) for pool in node.get("/v1/pools")}
    return {**regions, **pools}


def describe(pool: Inventory) -> str:
    return f"pool {pool['tenant']}/{pool['name'] or 'default'}"


def wait_for_load_balancer(region: str, url: str, seconds: float) -> None:
    """Requests the readiness path the way that clients take, until it responds with 200."""
    parts = urlsplit(url)
    kind = http.client.HTTPSConnection if parts.scheme == "https" else http.client.HTTPConnection

    def attempt() -> None:
        try:
            with closing(kind(parts.netloc, timeout=10)) as connection:
                connection.request("GET", parts.path + (f"?{parts.query}" if parts.query else ""))
                status = connection.getresponse().status
        except (OSError, http.client.HTTPException) as error:
            raise RolloutError(str(error)) from error
        if status != 200:
            raise RolloutError(f"status {status}")

    try:
        retry(attempt, seconds)
    except RolloutError as error:
        raise RolloutError(
            f"clients cannot reach {region} through its load balancer: {url}: {error}; "
            "check its targets and health checks, the firewall, and ingress.proxy_protocol"
        ) from error


# Packet loss can make a peer suspect for a moment.
TOLERATED_SECONDS = 3
