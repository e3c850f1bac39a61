"""The health checks that a node must pass before a rollout continues."""

import os
import time

from commands import RolloutError, retry, run


def usable(node):
    """Returns descriptions of the regions and pools that a node can send requests to."""
    regions = {f"region {region['name']}" for region in node.get("/v1/regions") if region["peers_usable"]}
    pools = (pool for pool in node.get("/v1/pools") if any(backend["healthy"] for backend in pool["backends"]))
    return regions | {f"pool {pool['tenant']}/{pool['name'] or 'default'}" for pool in pools}


def check(node, expected):
    """Returns the generation of a node if it is ready and can use everything in `expected`."""
    node.get("/v1/ready")
    if missing := expected - usable(node):
        raise RolloutError(f"{node.name} cannot use {', '.join(sorted(missing))}")
    return next(member["generation"] for member in node.get("/v1/nodes") if member["this"])


def wait(node, expected, settings):
    """Like `check`, but gives the node time to start."""
    try:
        return retry(lambda: check(node, expected), settings["timeout_seconds"])
    except RolloutError as error:
        raise RolloutError(f"{error}\nlog of {node.name}:\n{node.host.log()}") from error


def soak(node, expected, settings):
    """Waits until a node is healthy, and checks that it stays so while load balancers return traffic to it."""
    generation = wait(node, expected, settings)
    deadline = time.monotonic() + settings["soak_seconds"]
    while time.monotonic() < deadline:
        time.sleep(1)
        if retry(lambda: check(node, expected), TOLERATED_SECONDS) != generation:
            raise RolloutError(f"{node.name} has restarted unexpectedly")
    if settings["command"]:
        variables = dict(NODE=node.name, REGION=node.region, GRATICULE_ADMIN=node.host.admin_address())
        run("sh", "-ec", settings["command"], env={**os.environ, **variables})


# Packet loss can make a peer suspect for a moment.
TOLERATED_SECONDS = 3
