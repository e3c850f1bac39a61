"""Founds the document history, publishes documents, and maintains the voters."""

from collections import Counter

from commands import RolloutError, retry, run


class Documents:
    """The documents of the inventory, as a checked directory."""

    def __init__(self, inventory, scratch):
        self.directory, self.key = scratch / "documents", inventory["signing_key"]
        self.manages_tenants = inventory["documents"] is not None
        self.files = {**(inventory["documents"] or {}), "fleet.toml": inventory["fleet_document"]}
        if run("graticule", "signer", "show", self.key).strip() not in inventory["root_keys"]:
            raise RolloutError(f"the public part of {self.key} is not in signing.root_keys")
        self.write(self.directory)

    def write(self, directory):
        (directory / "tenants").mkdir(parents=True, exist_ok=True)
        for path, text in self.files.items():
            (directory / path).parent.mkdir(parents=True, exist_ok=True)
            (directory / path).write_text(text)
        run("graticule", "check", directory)

    def bootstrap(self, node):
        """Lets a node start before the fleet has a history."""
        node.host.write(f"{BOOTSTRAP}/fleet.toml", self.files["fleet.toml"].encode())
        node.host.write(f"{BOOTSTRAP}/tenants/.keep", b"")

    def found(self, node):
        print(f"{node.name}: {node.command('history', 'found', self.directory, '--key', self.key).strip()}")

    def publish(self, node):
        # The fleet continues the staged change of an interrupted rollout, and refuses another until that has ended.
        retry(lambda: check_idle(node), CHANGE_SECONDS_MAX)
        directory, options = self.directory, ["--sign-again"]
        if not self.manages_tenants:
            directory, options = self.directory.with_name("exported"), []
            node.command("history", "export", directory)
            self.write(directory)
        print("publishing documents")
        print(node.command("apply", directory, "--key", self.key, "--note", "terraform", *options).strip())


def check_idle(node):
    if any(change["state"] == "rolling" for change in node.get("/v1/history")["changes"]):
        raise RolloutError("a change of documents is still being rolled out; wait, or run graticule history halt")


def select_voters(regions, current):
    """Returns 1, 3 or 5 of the nodes in `regions`, which maps them to their region. Prefers `current` voters."""
    count = 5 if len(set(regions.values())) >= 5 else 3 if len(regions) >= 3 else 1
    selected = set()
    while len(selected) < count:
        used = Counter(regions[name] for name in selected)
        selected.add(min(regions.keys() - selected, key=lambda name: (used[regions[name]], name not in current, name)))
    return selected


def update_voters(nodes):
    contact, regions = nodes[0], {node.name: node.region for node in nodes}
    current = voters(contact)
    selected = select_voters(regions, current)
    for name in sorted(selected - current):
        set_voter(contact, "add", name)
    for name in sorted(current - selected):
        set_voter(contact, "remove", name)


def remove_lost_voters(nodes):
    """Removes all voters except `nodes`. A replaced machine has lost its log, and must not count as its predecessor."""
    for name in sorted(voters(nodes[0]) - {node.name for node in nodes}):
        set_voter(nodes[0], "remove", name)


def resign(node):
    """Ends the role of a node as a voter, so that the others keep their majority without it."""
    # The admin port of a stopped local node may belong to another fleet.
    if not node.host.is_running():
        raise RolloutError(f"{node.name} is not running, and cannot hand over a vote")
    current = voters(node)
    peers = {tunnel["node"] for tunnel in node.get("/v1/tunnels") if tunnel["condition"] == "usable"}
    if node.name in current and peers:
        if peers - current:
            set_voter(node, "add", min(peers - current))
        set_voter(node, "remove", node.name)


def voters(contact):
    return set(contact.get("/v1/history")["voters"])


def set_voter(contact, action, name):
    def attempt():
        # An attempt that has timed out may have taken effect.
        if (name in voters(contact)) != (action == "add"):
            contact.command("voter", action, name)

    print(f"voters: {action} {name}")
    retry(attempt, VOTER_SECONDS_MAX)


BOOTSTRAP = "/etc/graticule/documents"
CHANGE_SECONDS_MAX = 120
VOTER_SECONDS_MAX = 30
