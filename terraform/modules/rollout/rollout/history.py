"""Founds or restores the document history, and selects the voters of a fleet whose leader cannot."""

import os
from collections import Counter
from collections.abc import Collection

import settings
from commands import RolloutError, retry
from documents import FLEET, Documents
from node import STATE, Node


def bootstrap(node: Node, documents: Documents) -> None:
    """Lets a node start before the fleet has a history."""
    node.host.write(f"{BOOTSTRAP}/{FLEET}", documents.files[FLEET])
    node.host.write(f"{BOOTSTRAP}/tenants/.keep", b"")


def begin(nodes: list[Node], documents: Documents, key_file: str) -> None:
    """Gives a history to nodes that have none. `history init` refuses if the archive of one has snapshots."""
    source = os.environ.get(RESTORE)
    if source and source != "none":
        file = [] if source == "archive" else [os.path.abspath(source)]
        restore(nodes, *file, "--key", key_file)
        return
    options = ["--ignore-snapshots"] if source else []
    try:
        print(f"{nodes[0].name}: {nodes[0].command('history', 'init', documents.directory, '--key', key_file, *options).strip()}")
    except RolloutError as error:
        raise RolloutError(f"{error}\n{RESTORE_ADVICE}") from error


def restore(nodes: list[Node], *arguments: str) -> None:
    """Restores through a node whose region has the newest state. Each node may have another token, so they take turns."""
    for node in nodes:
        try:
            print(node.command("snapshot", "restore", *arguments).strip())
            return
        except RolloutError as error:
            if "has the newest state" not in str(error) or node is nodes[-1]:
                raise


def check_copied(node: Node) -> None:
    if not node.get("/v1/history")["leader"]:
        raise RolloutError(f"{node.name} does not follow the history yet; see graticule status")


def wait_until_idle(node: Node) -> None:
    """The fleet continues the staged change of an interrupted rollout, and refuses another until that has ended."""
    retry(lambda: check_idle(node), CHANGE_SECONDS_MAX)


def check_idle(node: Node) -> None:
    if any(change["state"] == "rolling" for change in node.get("/v1/history")["changes"]):
        raise RolloutError("a change of documents is still being rolled out; wait, or run graticule history halt")


def settle_voters(nodes: list[Node], absent: Collection[Node], names: set[str]) -> None:
    """Leaves the voters to the leader if it can select them, and waits for it. `names` has all nodes of the fleet."""
    if not all(can_select_voters(node) for node in nodes):
        for node in nodes:
            node.host.remove(LEFT_TO_FLEET)
        update_voters(nodes, absent)
        return
    contact = nodes[0]
    # Until now, rollouts have chosen the voters. A later choice is an operator's, and stays.
    if not is_left_to_fleet(nodes) and not contact.get("/v1/history")["automatic_voters"]:
        print("voters: the leader selects them from now on")
        retry(lambda: contact.command("voter", "auto"), VOTER_SECONDS_MAX)
    for node in nodes:
        node.host.write(LEFT_TO_FLEET, b"")
    retry(lambda: check_selected(nodes, names), SELECTION_SECONDS_MAX)


def can_select_voters(node: Node) -> bool:
    """A node of release 0.5.0 cannot, nor one with `replace_voters = false`."""
    is_off = settings.value(node.host.read(settings.NODE_TOML), "history", "replace_voters") is False
    return not is_off and "automatic_voters" in node.get("/v1/history")


def is_left_to_fleet(nodes: list[Node]) -> bool:
    return any(node.host.exists(LEFT_TO_FLEET) for node in nodes)


def check_selected(nodes: list[Node], names: set[str]) -> None:
    state = nodes[0].get("/v1/history")
    current = set(state["voters"])
    if not state["automatic_voters"]:
        print(f"warning: an operator has chosen the voters {', '.join(sorted(current))}; to end that, run graticule voter auto")
        return
    members = nodes[0].get("/v1/nodes")
    running = {member["name"] for member in members if member["alive"]}
    dial_only = {member["name"] for member in members if member["dial_only"]}
    candidates = [node for node in nodes if node.name not in dial_only]
    # The leader has no reason to take the vote of a running node, such as one that has joined without Terraform.
    strangers = current - names
    if strangers - running or len(current) < 3 <= len(candidates) or any(node.name in state["silent_voters"] for node in nodes):
        raise RolloutError(f"the leader has not finished selecting voters ({', '.join(sorted(current))}); see graticule status")
    for name in sorted(strangers):
        print(f"warning: {name} runs and has a vote, but is not among the nodes; if you have removed it, stop or revoke it")


def select_voters(regions: dict[str, str], current: Collection[str]) -> set[str]:
    """Returns 1, 3 or 5 of the nodes in `regions`, which maps them to their region. Prefers `current` voters."""
    count = 5 if len(set(regions.values())) >= 5 else 3 if len(regions) >= 3 else 1
    selected: set[str] = set()
    while len(selected) < count:
        used = Counter(regions[name] for name in selected)
        selected.add(min(regions.keys() - selected, key=lambda name: (used[regions[name]], name not in current, name)))
    return selected


def update_voters(nodes: list[Node], absent: Collection[Node] = ()) -> None:
    """Selects the voters among `nodes`. Those that are `absent` for a while can keep a vote, but get none."""
    # The leader replaces voters too, so each step starts from those that there are now.
    for _ in range(VOTER_STEPS_MAX):
        step = next_voter_step(voters(nodes[0]), nodes, absent)
        if step is None:
            return
        set_voter(nodes[0], *step)
    raise RolloutError("the voters keep changing; look for failing nodes with graticule status, and apply again")


def next_voter_step(current: set[str], nodes: list[Node], absent: Collection[Node]) -> tuple[str, str] | None:
    """Returns "add" or "remove" with the name of a node, or None if the `current` voters are as good as any."""
    present = {node.name: node.region for node in nodes}
    selected = select_voters({**present, **{node.name: node.region for node in absent if node.name in current}}, current)
    if 2 * len(selected & present.keys()) <= len(selected):
        selected = select_voters(present, current)
    if selected - current:
        return "add", min(selected - current)
    if current - selected:
        # The voters that remain must have a majority that responds.
        return "remove", min(current - selected, key=lambda voter: (voter in present, voter))
    return None


def remove_lost_voters(contact: Node, nodes: list[Node]) -> None:
    """Removes all voters except `nodes`. A replaced machine has lost its log, and must not count as its predecessor."""
    for name in sorted(voters(contact) - {node.name for node in nodes}):
        set_voter(contact, "remove", name)


def resign(node: Node) -> None:
    """Ends the role of a node as a voter, so that the others keep their majority without it."""
    # The admin port of a stopped local node may belong to another fleet.
    if not node.host.is_running():
        raise RolloutError(f"{node.name} is not running, and cannot hand over a vote")
    current = voters(node)
    peers = {tunnel["node"] for tunnel in node.get("/v1/tunnels") if tunnel["condition"] == "usable"}
    # The leader then moves the vote when the node stops.
    if is_left_to_fleet([node]) and (node.get("/v1/history").get("automatic_voters") or 2 * len(current & peers) > len(current)):
        return
    if node.name in current and peers:
        if peers - current:
            set_voter(node, "add", min(peers - current))
        set_voter(node, "remove", node.name)


def voters(contact: Node) -> set[str]:
    return set(contact.get("/v1/history")["voters"])


def set_voter(contact: Node, action: str, name: str) -> None:
    def attempt() -> None:
        # An attempt that has timed out may have taken effect.
        if (name in voters(contact)) != (action == "add"):
            contact.command("voter", action, name)

    print(f"voters: {action} {name}")
    retry(attempt, VOTER_SECONDS_MAX)


BOOTSTRAP = "/etc/graticule/documents"
CHANGE_SECONDS_MAX = 120
LEFT_TO_FLEET = f"{STATE}/voters-left-to-fleet"
RESTORE = "GRATICULE_RESTORE"
RESTORE_ADVICE = f"If an archive has an earlier fleet, apply with {RESTORE}=archive to restore it, or with {RESTORE}=none to give it up."
SELECTION_SECONDS_MAX = 90
VOTER_SECONDS_MAX = 30
VOTER_STEPS_MAX = 32
