"""Nodes on ports 80 and 443 of their own loopback addresses, their documents, and a backend."""

import contextlib
import json
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

from harness import TIMEOUT_S, Process, run

# The address of the node, the country and the coordinates of each region.
REGIONS = {
    "eu-central": ("127.0.0.11", "DE", 50.1, 8.7),
    "eu-west": ("127.0.0.12", "IE", 53.3, -6.3),
    "us-east": ("127.0.0.13", "US", 39.0, -77.5),
    "ap-northeast": ("127.0.0.14", "JP", 35.7, 139.7),
}
ANYWHERE = 'residency.allow = ["any"]'
RESTRICTED = 'residency = { allow = ["set:EU"], receive = "allowed" }'


class Fleet(contextlib.AbstractContextManager):
    """One node in each region. `settings` are lines of node.toml, in which {address} stands for the node's address."""

    def __init__(self, directory, settings, regions=("eu-central", "eu-west", "us-east")):
        self.documents = directory / "documents"
        (self.documents / "tenants").mkdir(parents=True)
        text = 'version = 1\nmesh = "edge"\nsets.EU = ["DE", "IE"]\n'
        for region in regions:
            _, country, latitude, longitude = REGIONS[region]
            text += f'regions.{region} = {{ country = "{country}", latitude = {latitude}, longitude = {longitude} }}\n'
        (self.documents / "fleet.toml").write_text(text)
        run("graticule", "ca", "init", directory / "authority", "--mesh", "edge")
        self.nodes = [Node(directory, region, [other for other in regions if other != region], settings) for region in regions]

    def __exit__(self, *_):
        for node in self.nodes:
            node.kill()

    def start(self):
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            node.until_ready()
            node.until("all tunnels are usable", lambda node=node: node.usable_peers() == len(self.nodes) - 1)

    def add_tenant(self, tenant, rules=ANYWHERE, match=None, backend="127.0.0.1:3000", version=1):
        """Writes a tenant with backends in the EU, by default for the host TENANT.test."""
        match = match or f'host = "{tenant}.test"'
        text = f'version = {version}\nid = "{tenant}"\nmatch = [{{ {match} }}]\n{rules}\n'
        text += "".join(f'pools.{node.region}.backends = ["{backend}"]\n' for node in self.nodes if node.region.startswith("eu-"))
        draft = self.documents.with_name("draft")
        draft.write_text(text)
        draft.rename(self.documents / f"tenants/{tenant}.toml")
        run("graticule", "check", self.documents)


class Node(Process):
    """Everything that the node writes, including its logs, is below `home`."""

    def __init__(self, directory, region, peers, settings):
        self.name = f"{region}-1"
        self.region = region
        self.address = REGIONS[region][0]
        self.home = directory / self.name
        super().__init__(self.home / "node.log", "graticule", "node", "--config", self.home / "node.toml", TMPDIR=self.home)
        run(
            "graticule",
            "ca",
            "issue",
            "--ca",
            directory / "authority",
            "--region",
            region,
            "--node",
            self.name,
            "--out",
            self.home,
        )
        (self.home / "node.toml").write_text(f"""name = "{self.name}"
data = "data"
documents = "../documents"
workers = 2
drain.delay = "0s"
access_log.path = "access.jsonl"
admin.listen = "{self.address}:9901"
ingress.http = "{self.address}:80"
ingress.https = "{self.address}:443"
{settings.replace("{address}", self.address)}
[mesh]
listen = "{self.address}:7400"
seeds = {json.dumps([f"{REGIONS[peer][0]}:7400" for peer in peers])}
certificate = "{self.name}.pem"
key = "{self.name}.key"
authorities = "ca.pem"
""")

    def until_ready(self):
        self.until(f"{self.name} is ready", lambda: self.get("/v1/ready"))

    def usable_peers(self):
        return len(re.findall(r"alive +usable", self.admin("status")))

    def admin(self, *arguments):
        return run("graticule", *arguments, "--admin", f"{self.address}:9901")

    def get(self, path):
        with urlopen(f"http://{self.address}:9901{path}", timeout=TIMEOUT_S) as response:
            return response.read().decode()

    def metric(self, series):
        return sum(float(line.split()[-1]) for line in self.get("/metrics").splitlines() if line.startswith(series))


@contextlib.contextmanager
def backend(port=3000, tls=None):
    """Serves on 127.0.0.1, and responds with 200 and the path and headers of each request as JSON."""
    with EchoServer(("127.0.0.1", port), Echo) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


class EchoServer(ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, *_):
        """A killed node resets its connections."""


class Echo(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        body = json.dumps({"path": self.path} | {name.lower(): value for name, value in self.headers.items()}).encode()
        self.send_response(200)
        self.send_header("content-type", "text/plain")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass
