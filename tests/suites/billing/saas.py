"""A SaaS on three nodes: plans, a history, a token for the sign-up service, usage records and webhooks."""

import base64
import json
import os
from pathlib import Path
from typing import Any

import harness
from harness import BaseFleet, new_signer, region_line
from harness.clients import exchange

# The address of the node, the country and the port of the backend.
REGIONS = {
    "eu-central": ("127.0.0.11", "DE", 3001),
    "eu-west": ("127.0.0.12", "IE", 3002),
    "us-east": ("127.0.0.13", "US", 3003),
}
QUOTAS = {"free": 10, "pro": 50}
SETTINGS = 'workers = 1\ndrain.delay = "0s"\nhistory.stage_time = "2s"\nusage = {}\n'


class Node(harness.Node):
    def send(self, host: str, path: str, key: str = "", body: str = "an order") -> int:
        """Sends a client's request, and returns the status."""
        return exchange(self.http_address, "POST", path, {"host": host, "x-api-key": key}, body).status

    def files_with(self, marker: bytes) -> list[str]:
        return [str(path) for path in (self.home / "data").rglob("*") if path.is_file() and marker in path.read_bytes()]


class Saas(BaseFleet[Node]):
    """`settings` are lines of each node.toml."""

    def __init__(self, directory: Path, settings: str) -> None:
        super().__init__(directory, "saas")
        for region, (address, _, _) in REGIONS.items():
            self.add(Node(self.mesh, region, address))
        self.write_documents()
        settings = f"{SETTINGS}{self.create_root_key()}{settings}\n{self.create_tokens('tenants')}"
        for node in self:
            node.configure(self, settings)

    def restart(self, node: Node) -> None:
        node.start()
        self.until_connected()
        self.until_ready()

    def call(self, node: Node, method: str, path: str, body: object = None) -> tuple[int, Any]:
        """Makes a call of the sign-up service."""
        response = node.call(method, path, body, self.tokens["tenants"])
        return response.status, json.loads(response.body)

    def api(self, node: Node, method: str, path: str, body: object = None) -> Any:
        """Makes a call of the tenant API, which must succeed."""
        status, answer = self.call(node, method, f"/v1/tenants/{path}", body)
        assert status < 300, f"{method} {path}: {answer}"
        return answer

    def write_documents(self) -> None:
        text = 'version = 1\nmesh = "saas"\n'
        text += (
            f'signers.signup = {{ key = "{new_signer(self.directory / "signup.key")}", plans = {json.dumps(list(QUOTAS))} }}\n'
        )
        for number, (region, (_, country, port)) in enumerate(REGIONS.items()):
            text += region_line(region, country, 50, 10 - 20 * number)
            text += f'pools.app.{region}.backends = ["127.0.0.1:{port}"]\n'
        self.write("fleet.toml", text)
        for plan, quota in QUOTAS.items():
            self.write(f"plans/{plan}.toml", f"""version = 1
pools = "app"
access = "consumers"
match = [{{ host = "{{id}}.app.test" }}]
budgets.monthly.quota = "{quota}/month"
budgets.each = {{ quota = "5/month", per = "consumer", path_prefix = "/each" }}
adjustable.budgets.monthly = {{ min = 1, max = 1000, top_up_max = 1000 }}
""")


def new_secret() -> str:
    return f"whsec_{base64.b64encode(os.urandom(32)).decode()}"
