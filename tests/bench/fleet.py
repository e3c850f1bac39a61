"""Two nodes in two regions with all features enabled, which form chains with one hop and with two."""

import hashlib
import shutil
from dataclasses import dataclass, replace
from pathlib import Path

import machine
from harness import Mesh, node_command
from load import Chain
from machine import Unable, tcp_port, udp_block

REGIONS = {"eu-central": ("DE", 50.11, 8.68), "eu-west": ("IE", 53.35, -6.26)}
EDGE, FAR = REGIONS
# A client in the US, whose requests the documents below refuse.
FOREIGNER = "12.0.0.1"
FORBIDDEN = 403

TENANT = """
version = 1
id = "{id}"
expose_region = true
redirect_http = false

[[match]]
host = "{id}.test"

[residency]
allow = ["any"]
home = "{home}"
unknown = "refuse"

[[residency.client]]
when = ["set:EU"]
allow = ["set:EU"]

[[residency.client]]
when = ["country:US"]
allow = []

[pools.{home}]
backends = ["127.0.0.1:{backend}"]
check = {{ path = "/healthz" }}
"""

KEY = "gk_" + "5e" * 24
ORIGIN = "https://app.example"
# Request policies, which must precede `TENANT` in a document.
POLICIES = f"""access = "consumers"
consumers.app.keys = ["{hashlib.sha256(KEY.encode()).hexdigest()}"]
cors = {{ origins = ["{ORIGIN}"], credentials = true }}
headers.request.x-environment = "production"
headers.response.x-content-type-options = "nosniff"
"""


@dataclass
class Work:
    """Settings of all proxies: the backend's port, and the file with the certificate for clients and its key."""

    backend: int
    certificate: Path


class Fleet:
    """Two nodes in one mesh. All chains start at the first one."""

    regions = REGIONS

    def __init__(self, processes, binary, core, work, workers=1, label="", logs=True):
        self.binary, self.workers, self.logs = binary, workers, logs
        self.home = processes.directory / f"fleet-{workers}{label}"
        self.admin, self.http, https = ({region: tcp_port() for region in self.regions} for _ in range(3))
        ports = {region: udp_block(1 + workers) for region in self.regions}
        self.write_documents(work.backend)
        (self.home / "front").mkdir()
        for ending in ("pem", "key"):
            shutil.copy(work.certificate, self.home / "front" / f"front.{ending}")
        mesh = Mesh(self.home, "bench", binary, machine.run)
        nodes = []
        for region in self.regions:
            name = f"{region}-1"
            configuration = mesh.init_node(region, name)
            # With HTTP/3, responses would have a header that those of the peers lack.
            configuration.write_text(configuration.read_text().replace("\nhttp3 = true\n", "\n"))
            settings = {
                "workers": workers, "ingress.http": local(self.http[region]), "ingress.https": local(https[region]),
                "ingress.certificates": "front", "ingress.trusted": "127.0.0.0/8", "admin.listen": local(self.admin[region]),
                "mesh.listen": local(ports[region]), "mesh.advertise": local(ports[region]),
                "mesh.seeds": ",".join(local(port) for other, port in ports.items() if other != region),
            } | self.settings(name)
            nodes.append(processes.start(f"{name}-{workers}{label}", self.command(configuration, settings), {core}))
        name = f"Graticule{label}" + (f", {workers} workers" if workers > 1 else "")
        self.one_hop = Chain(name, self.http[EDGE], nodes, "near.test", {"x-graticule-region": EDGE})
        self.behind_tls = replace(self.one_hop, port=https[EDGE])
        self.two_hops = Chain(f"{name}, tunnel", self.http[EDGE], nodes, "far.test", {"x-graticule-region": FAR})

    def check_rules(self):
        """Raises an error if requests from the US are not refused, which means that clients are not located."""
        for chain in (self.one_hop, self.two_hops):
            status = chain.get(client=FOREIGNER)[0]
            if status != FORBIDDEN:
                raise Unable(f"{chain.name}: {FOREIGNER} got status {status} instead of {FORBIDDEN}")

    def write_documents(self, backend_port):
        (self.home / "tenants").mkdir(parents=True)
        regions = "".join(f'\n[regions.{name}]\ncountry = "{country}"\nlatitude = {latitude}\nlongitude = {longitude}\n'
                          for name, (country, latitude, longitude) in self.regions.items())
        sets = '\n[sets]\nEU = ["AT", "BE", "DE", "FR", "IE", "IT", "NL", "PL"]\n'
        (self.home / "fleet.toml").write_text(f'version = 1\nmesh = "bench"\n{regions}{sets}')
        for tenant, home in (("near", EDGE), ("far", FAR)):
            text = TENANT.format(id=tenant, home=home, backend=backend_port)
            (self.home / "tenants" / f"{tenant}.toml").write_text(text)

    def command(self, configuration, settings):
        """Returns the command that starts a node."""
        return node_command(self.binary, configuration, settings)

    def settings(self, node):
        """Returns additional settings of a node."""
        return {"access_log.path": f"{node}-access.log"} if self.logs else {}


def local(port):
    """Returns an address on loopback."""
    return f"127.0.0.1:{port}"
