"""The nodes of tests/bench/work. They have default settings, apart from their addresses and their number of workers."""

import shutil
from contextlib import nullcontext
from dataclasses import dataclass

import machine
from fleet import EDGE, FAR, REGIONS, local
from harness import Mesh, node_command
from load import Chain
from machine import tcp_port, udp_block
from processes import Process
from work_lab import Lab
from work_network import Link
from work_table import OURS

TENANT = """version = 1
id = "{id}"
match = [{{ host = "{id}.test" }}]
redirect_http = false
residency.allow = ["any"]
"""


@dataclass
class Node:
    process: Process
    http: int
    https: int

    def chain(self, tenant: str, serving: "Node | None" = None, has_tls: bool = False) -> Chain:
        """Returns the chain that starts at this node."""
        processes = [self.process, serving.process] if serving else [self.process]
        return Chain(OURS, self.https if has_tls else self.http, processes, f"{tenant}.test")


def tenant(lab: Lab, policies: str = "", region: str = EDGE, pool: str = "") -> str:
    """Returns the part of a tenant's document that follows its id and host. `pool` has further keys of its only pool."""
    keys = ", ".join(filter(None, [f'backends = ["{local(lab.backend)}"]', pool]))
    return f"pools.{region} = {{ {keys} }}\n{policies}"


def one_node(lab: Lab, tenants: dict[str, str], workers: int = 1) -> Node:
    return Nodes(lab, tenants).start(EDGE, workers)


def two_nodes(lab: Lab, tenants: dict[str, str]) -> tuple[Node, Node]:
    """Returns the edge node and the serving node."""
    nodes = Nodes(lab, tenants, lab.link(OURS))
    return nodes.start(EDGE), nodes.start(FAR)


class Nodes:
    """A mesh, in which each tenant ID has the host ID.test."""

    def __init__(self, lab: Lab, tenants: dict[str, str], link: Link | None = None) -> None:
        self.lab, self.link = lab, link or Link()
        self.seeds: list[str] = []
        home = lab.processes.directory / "fleet"
        (home / "documents/tenants").mkdir(parents=True)
        regions = "".join(f'regions.{name} = {{ country = "{country}", latitude = {latitude}, longitude = {longitude} }}\n'
                          for name, (country, latitude, longitude) in REGIONS.items())
        (home / "documents/fleet.toml").write_text(f'version = 1\nmesh = "bench"\n{regions}')
        for name, text in tenants.items():
            (home / f"documents/tenants/{name}.toml").write_text(TENANT.format(id=name) + text)
        (home / "front").mkdir()
        for ending in ("pem", "key"):
            shutil.copy(lab.certificate, home / f"front/front.{ending}")
        self.mesh = Mesh(home, "bench", lab.bench.binary, machine.run)

    def start(self, region: str, workers: int = 1) -> Node:
        """Starts a node, whose seeds are those that have started before."""
        name, http, https = f"{region}-{len(self.seeds) + 1}", tcp_port(), tcp_port()
        listen = f"{self.link.edge if region == EDGE else self.link.serving}:{udp_block(1 + workers)}"
        config = self.mesh.write_node(region, name, listen, self.seeds, f"""
documents = "../documents"
workers = {workers}
drain.delay = "0s"
admin.listen = "{local(tcp_port())}"
ingress = {{ http = "{local(http)}", https = "{local(https)}", certificates = "../front" }}""")
        self.seeds.append(listen)
        command = node_command(self.lab.bench.binary, config)
        with nullcontext() if region == EDGE else self.lab.network.serving():
            return Node(self.lab.processes.start(name, command, {self.lab.proxy_core}), http, https)
