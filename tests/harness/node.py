"""A node as a process, and its admin API."""

import json
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple
from urllib.request import ProxyHandler, Request, build_opener

from .clients import Response, exchange
from .mesh import Mesh, node_command
from .processes import TIMEOUT_S, Process, eventually, run

ADMIN_PORT = 9901
MESH_PORT = 7400
WITHOUT_PROXY = build_opener(ProxyHandler({}))


class Ports(NamedTuple):
    http: int = 80
    admin: int = ADMIN_PORT
    mesh: int = MESH_PORT


class Node(Process):
    """Everything that the node writes, including its logs, is below `home`. It can start after `configure`."""

    command_timeout_s: float | None = TIMEOUT_S
    # The operator's token, if the node's settings have tokens.
    token: str | None = None

    def __init__(
        self, mesh: Mesh, region: str, address: str, name: str = "", ports: Ports | None = None, program: str = "graticule"
    ) -> None:
        self.mesh = mesh
        self.name = name or f"{region}-1"
        self.region = region
        self.address = address
        self.http_address, self.admin_address, self.mesh_address = (f"{address}:{port}" for port in ports or Ports())
        self.home = mesh.directory / self.name
        super().__init__(self.home / "node.log", *node_command(program, self.home / "node.toml"), TMPDIR=self.home)

    def configure(self, peers: Iterable["Node"], settings: str, has_documents: bool = True) -> None:
        """Writes the node's files. `settings` are lines of node.toml, in which {address} stands for the node's address."""
        text = 'documents = "../documents"\n' if has_documents else ""
        text += f'admin.listen = "{self.admin_address}"\ningress.http = "{self.http_address}"\n'
        text += settings.replace("{address}", self.address)
        seeds = [peer.mesh_address for peer in peers if peer is not self]
        self.mesh.write_node(self.region, self.name, self.mesh_address, seeds, text)

    def until_ready(self) -> None:
        """Waits until it is ready for requests, or for the beginning of a history."""
        self.until(f"{self.name} is ready", lambda: self.get_json("/v1/ready?exclude=tenants-missing"))

    def usable_peers(self) -> int:
        return len(re.findall(r"alive +usable", self.admin("status")))

    def add_voter(self, node: "Node") -> None:
        """Chooses a voter. The leader then selects no others."""

        def votes() -> bool:
            history = self.get_json("/v1/history")
            if node.name not in history["voters"] or history.get("automatic_voters"):
                self.admin("voter", "add", node.name)
            return True

        eventually(f"{node.name} votes", votes, self.timeout_s)

    def admin(self, *arguments: str | Path) -> str:
        """Returns the output of a command for this node, which must succeed."""
        environment = {"GRATICULE_TOKEN": self.token} if self.token else {}
        return run("graticule", *arguments, "--admin", self.admin_address, timeout_s=self.command_timeout_s, **environment)

    def own_token(self) -> str | None:
        """Returns the token that the node has made at its start, if it has."""
        try:
            return (self.home / "data/admin.token").read_text()
        except OSError:
            return None

    def authorization(self) -> dict[str, str]:
        """Returns the header with which an operator calls the admin API."""
        return bearer(self.token or self.own_token())

    def call(self, method: str, path: str, document: object = None, token: str | None = None) -> Response:
        """Calls the admin API, by default with the operator's token."""
        headers = {"content-type": "application/json"} | (bearer(token) or self.authorization())
        return exchange(self.admin_address, method, path, headers, None if document is None else json.dumps(document))

    def get(self, path: str) -> str:
        """Returns a page of the admin API, or raises `HTTPError`."""
        request = Request(f"http://{self.admin_address}{path}", headers=self.authorization())
        with WITHOUT_PROXY.open(request, timeout=TIMEOUT_S) as response:
            return response.read().decode()

    def get_json(self, path: str) -> Any:
        response = self.call("GET", path)
        assert response.status == 200, f"{path} at {self.name}: {response.status} {response.body!r}"
        return json.loads(response.body)

    def metric(self, series: str, label: str = "") -> float:
        """Returns the sum of the samples that begin with `series` and contain `label`."""
        lines = self.get("/metrics").splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(series) and label in line)


def bearer(token: str | None) -> dict[str, str]:
    return {"authorization": f"Bearer {token}"} if token else {}


def own_authorization(address: str) -> dict[str, str]:
    """Returns the header with the token that the node at HOST:PORT has made, for callers that know only its address."""
    file = exchange(address, "GET", "/v1/health", {}).headers.get("x-graticule-token-file")
    return bearer(file and Path(file).read_text())
