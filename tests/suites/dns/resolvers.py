"""A small DNS of its own: gdnsd has the root zone with the delegation and customers' records, and Unbound resolves."""

import re
from dataclasses import dataclass

from harness import Fleet, Process, run

RESOLVER = "127.0.0.1"
ROOT = "127.0.0.2"
ZONE = "edge.operator.test"


class Root(Process):
    """The name server of everything outside ZONE, which it delegates to the first two nodes."""

    def __init__(self, directory, nodes):
        self.home = directory / "gdnsd"
        super().__init__(self.home / "gdnsd.txt", "gdnsd", "-c", self.home, "start")
        (self.home / "zones").mkdir(parents=True)
        (self.home / "config").write_text(
            f"options => {{ listen => {ROOT}, min_ttl => 1, run_dir => {self.home}/run, state_dir => {self.home}/state }}\n"
        )
        self.write("$TTL 1", "@ SOA root.test. ops.test. 1 60 60 60 1", "@ 3600 NS root.test.", f"root.test. 3600 A {ROOT}")
        for number, node in enumerate(nodes[:2], 1):
            self.write(f"{ZONE}. 3600 NS ns{number}.operator.test.", f"ns{number}.operator.test. 3600 A {node.address}")

    def start(self):
        super().start()
        self.until("gdnsd has the root zone", lambda: dig(".", "SOA", server=ROOT).values)

    def add(self, *records):
        self.write(*records)
        run("gdnsdctl", "-c", self.home, "reload-zones")

    def replace(self, old: str, new: str) -> None:
        zone = self.home / "zones/ROOT_ZONE"
        zone.write_text(zone.read_text().replace(f"{old}\n", ""))
        self.add(new)

    def write(self, *records):
        with (self.home / "zones/ROOT_ZONE").open("a") as zone:
            zone.writelines(f"{record}\n" for record in records)


class Unbound(Process):
    """The resolver of clients, nodes and Pebble. It sends client subnets, mixes the case, and trusts every NXDOMAIN."""

    def __init__(self, directory):
        super().__init__(directory / "unbound.log", "unbound", "-d", "-p", "-c", directory / "unbound.conf")
        (directory / "unbound.conf").write_text(f"""server:
    interface: {RESOLVER}
    username: ""
    chroot: ""
    directory: "{directory}"
    use-syslog: no
    log-servfail: yes
    # Pebble opens three connections for each challenge. Near the default of 10, Unbound closes idle ones early.
    incoming-num-tcp: 200
    local-zone: "test." nodefault
    do-not-query-localhost: no
    use-caps-for-id: yes
    qname-minimisation-strict: yes
    module-config: "subnetcache iterator"
    send-client-subnet: 127.0.0.0/8
stub-zone:
    name: "."
    stub-addr: {ROOT}
""")

    def start(self):
        super().start()
        self.until("Unbound reaches the root", lambda: dig("root.test").values)


def delegated_fleet(case, regions, settings=""):
    """Starts the root and the resolver for a class of tests. Returns a fleet that has not started yet, and the root."""
    fleet = case.enterClassContext(Fleet(case.directory, f'ingress.public = ["{{address}}"]\n{settings}', regions))
    with (fleet.documents / "fleet.toml").open("a") as document:
        document.write(f'[dns]\nzone = "{ZONE}"\nname_servers = ["ns1.operator.test", "ns2.operator.test"]\n')
    for node in fleet.nodes[:2]:
        node.command += ("--set", f"ingress.dns={node.address}:53")
    root = case.enterClassContext(Root(case.directory, fleet.nodes))
    case.enterClassContext(Unbound(case.directory))
    return fleet, root


@dataclass
class Response:
    status: str
    values: list[str]
    text: str


def dig(name, kind="A", *options, server=RESOLVER):
    """Sends a query. The values of the response are those of the requested type, in sorted order."""
    text = run("dig", f"@{server}", "-q", name, "-t", kind, "+noauthority", "+noadditional", *options)
    values = re.findall(rf"(?m)^[^;\s]+\s+\d+\s+IN\s+{kind}\s+(.*)", text)
    return Response(re.search(r"status: (\w+)", text)[1], sorted(values), text)
