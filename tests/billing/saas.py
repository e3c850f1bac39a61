"""A SaaS on three nodes: plans, a history, a token for the sign-up service, usage records and webhooks."""

import base64
import http.client
import json
import os
import re
import subprocess
from pathlib import Path
from typing import Any, Self

from harness import TIMEOUT_S, Process, eventually, run

# The address of the node, the country and the port of the backend.
REGIONS = {
    "eu-central": ("127.0.0.11", "DE", 3001),
    "eu-west": ("127.0.0.12", "IE", 3002),
    "us-east": ("127.0.0.13", "US", 3003),
}
QUOTAS = {"free": 10, "pro": 50}


class Node(Process):
    def __init__(self, directory: Path, region: str) -> None:
        self.name = f"{region}-1"
        self.region = region
        self.address = REGIONS[region][0]
        self.admin = f"{self.address}:9901"
        self.home = directory / self.name
        super().__init__(self.home / "node.log", "graticule", "node", "--config", self.home / "node.toml")

    def send(self, host: str, path: str, key: str = "", body: str = "an order") -> int:
        """Sends a client's request, and returns the status."""
        return exchange(f"{self.address}:80", "POST", path, {"host": host, "x-api-key": key}, body)[0]

    def files_with(self, marker: bytes) -> list[str]:
        return [str(path) for path in (self.home / "data").rglob("*") if path.is_file() and marker in path.read_bytes()]


class Saas:
    """`settings` are lines of each node.toml."""

    def __init__(self, directory: Path, settings: str) -> None:
        self.directory = directory
        self.nodes = [Node(directory, region) for region in REGIONS]
        self.tokens: dict[str, str] = {}
        self.write_documents()
        self.write_nodes(settings)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes:
            node.kill()

    def start(self) -> None:
        for node in self.nodes:
            node.start()
        self.until_connected()
        first, *others = self.nodes
        self.cli(first, "history", "init", self.directory / "documents", "--key", self.directory / "root.key")
        for node in others:
            eventually(f"{node.name} votes", lambda node=node: self.add_voter(node))

    def restart(self, node: Node) -> None:
        node.start()
        self.until_connected()

    def until_connected(self) -> None:
        live = [node for node in self.nodes if node.child.poll() is None]
        for node in live:
            node.until("all tunnels are usable", lambda node=node: self.usable_peers(node) == len(live) - 1)
            node.until("it is ready", lambda node=node: self.call(node, "GET", "/v1/ready")[0] == 200)

    def usable_peers(self, node: Node) -> int:
        return len(re.findall(r"alive +usable", self.cli(node, "status")))

    def add_voter(self, node: Node) -> bool:
        if node.name not in self.get(self.nodes[0], "/v1/history")["voters"]:
            self.cli(self.nodes[0], "voter", "add", node.name)
        return True

    def leader(self) -> Node:
        name = eventually("there is a leader", lambda: self.get(self.nodes[0], "/v1/history")["leader"])
        return next(node for node in self.nodes if node.name == name)

    def cli(self, node: Node, *arguments: object) -> str:
        return run("graticule", *arguments, "--admin", node.admin, "--token", self.tokens["operator"])

    def call(self, node: Node, method: str, path: str, body: object = None, role: str = "operator") -> tuple[int, Any]:
        headers = {"authorization": f"Bearer {self.tokens[role]}", "content-type": "application/json"}
        status, text = exchange(node.admin, method, path, headers, None if body is None else json.dumps(body))
        return status, text if path == "/metrics" else json.loads(text)

    def get(self, node: Node, path: str) -> Any:
        status, answer = self.call(node, "GET", path)
        assert status == 200, f"{path}: {answer}"
        return answer

    def api(self, node: Node, method: str, path: str, body: object = None) -> Any:
        """Makes a call of the sign-up service, which must succeed."""
        status, answer = self.call(node, method, f"/v1/tenants/{path}", body, role="tenants")
        assert status < 300, f"{method} {path}: {answer}"
        return answer

    def write_documents(self) -> None:
        documents = self.directory / "documents"
        (documents / "tenants").mkdir(parents=True)
        (documents / "plans").mkdir()
        text = 'version = 1\nmesh = "saas"\n'
        text += (
            f'signers.signup = {{ key = "{new_signer(self.directory / "signup.key")}", plans = {json.dumps(list(QUOTAS))} }}\n'
        )
        for number, (region, (_, country, port)) in enumerate(REGIONS.items()):
            text += f'regions.{region} = {{ country = "{country}", latitude = 50, longitude = {10 - 20 * number} }}\n'
            text += f'pools.app.{region}.backends = ["127.0.0.1:{port}"]\n'
        (documents / "fleet.toml").write_text(text)
        for plan, quota in QUOTAS.items():
            (documents / f"plans/{plan}.toml").write_text(f"""version = 1
pools = "app"
access = "consumers"
prove_domains = true
match = [{{ host = "{{id}}.app.test" }}]
budgets.monthly.quota = "{quota}/month"
budgets.each = {{ quota = "5/month", per = "consumer", path_prefix = "/each" }}
adjustable.budgets.monthly = {{ min = 1, max = 1000, top_up_max = 1000 }}
""")

    def write_nodes(self, settings: str) -> None:
        authority = self.directory / "authority"
        run("graticule", "ca", "init", authority, "--mesh", "saas")
        root = new_signer(self.directory / "root.key")
        tables = ""
        for role in "operator", "tenants":
            command = "graticule", "token", "--name", role, "--role", role
            created = subprocess.run(command, capture_output=True, text=True, check=True)
            self.tokens[role] = created.stderr.split()[-1]
            tables += created.stdout
        for node in self.nodes:
            run("graticule", "ca", "issue", "--ca", authority, "--region", node.region, "--node", node.name, "--out", node.home)
            (node.home / "node.toml").write_text(f"""name = "{node.name}"
data = "data"
documents = "../documents"
workers = 1
drain.delay = "0s"
ingress.http = "{node.address}:80"
history = {{ root = ["{root}"], stage_time = "2s" }}
usage = {{}}
{settings}
[mesh]
listen = "{node.address}:7400"
seeds = {json.dumps([f"{other.address}:7400" for other in self.nodes if other is not node])}
certificate = "{node.name}.pem"
key = "{node.name}.key"
authorities = "ca.pem"
[admin]
listen = "{node.admin}"
signing_key = "../signup.key"
{tables}""")


def exchange(address: str, method: str, path: str, headers: dict[str, str], body: str | None) -> tuple[int, str]:
    connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
    try:
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def new_signer(file: Path) -> str:
    return run("graticule", "signer", "new", file).strip()


def new_secret() -> str:
    return f"whsec_{base64.b64encode(os.urandom(32)).decode()}"
