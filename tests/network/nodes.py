"""A fleet whose nodes each have a host, with its documents and its backends."""

import contextlib
import hashlib
import http.client
import json
import re
import secrets
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Self

from backends import PORT, Backends
from harness import TIMEOUT_S, Process, eventually, run
from hosts import Network, Shape


class Region(NamedTuple):
    number: int
    country: str
    latitude: float
    longitude: float


REGIONS = {"eu": Region(1, "DE", 50.1, 8.7), "us": Region(2, "US", 39.0, -77.5), "ap": Region(3, "SG", 1.3, 103.8)}
BACKENDS = {name: f"192.168.{region.number}.1" for name, region in REGIONS.items()}
ROUND_TRIPS_MS = {frozenset({"eu", "us"}): 90, frozenset({"eu", "ap"}): 160, frozenset({"us", "ap"}): 200}
ROUND_TRIP_IN_REGION_MS = 2
THREE_REGIONS = ("eu-1", "us-1", "ap-1")
WORKERS = 2
MESH_PORT = 7400
ADMIN_PORT = 9901


class Fleet(contextlib.ExitStack):
    """Nodes that are named after their regions, such as eu-1. They start with `start`, and end with the context.

    Each region has a tenant that may be served only there: `only-eu` has the host only-eu.test. `settings` are lines of
    fleet.toml, and `programs` names the program of each node that does not run the `graticule` in PATH. With `has_ipv6`,
    the mesh uses IPv6.
    """

    def __init__(
        self,
        directory: Path,
        names: Sequence[str] = THREE_REGIONS,
        settings: str = "",
        programs: dict[str, str] | None = None,
        has_ipv6: bool = False,
    ) -> None:
        super().__init__()
        self.directory = directory
        self.documents = directory / "documents"
        (self.documents / "tenants").mkdir(parents=True)
        self.regions = list(dict.fromkeys(map(region_of, names)))
        self.version = 0
        self.configure(settings)
        for region in self.regions:
            self.add_tenant(f"only-{region}", [region])
        run("graticule", "ca", "init", directory / "authority", "--mesh", "network")
        self.root_key = directory / "root.key"
        self.root = re.findall(r"ed25519:[0-9a-f]{64}", run("graticule", "signer", "new", self.root_key))[0]
        self.token = secrets.token_hex(24)
        self.network = self.enter_context(Network(directory, {name: address_of(name) for name in names}, shape_between, has_ipv6))
        self.backends = self.enter_context(Backends({region: BACKENDS[region] for region in self.regions}))
        self.nodes = {name: Node(self, name, (programs or {}).get(name, "graticule")) for name in names}
        for node in self:
            self.callback(node.kill)

    def __getitem__(self, name: str) -> "Node":
        return self.nodes[name]

    def __iter__(self) -> Iterator["Node"]:
        return iter(self.nodes.values())

    def configure(self, settings: str) -> None:
        """Writes the next version of fleet.toml. Running nodes read it unless the fleet has a history."""
        self.version += 1
        text = f'version = {self.version}\nmesh = "network"\n'
        for name in self.regions:
            _, country, latitude, longitude = REGIONS[name]
            text += f'regions.{name} = {{ country = "{country}", latitude = {latitude}, longitude = {longitude} }}\n'
        self.write("fleet.toml", f"{text}{settings}\n")

    def add_tenant(self, tenant: str, regions: Iterable[str], fallback: Sequence[str] = (), rules: str = "") -> None:
        """Writes a tenant with the host TENANT.test, and a pool in each of its regions."""
        text = f'version = 1\nid = "{tenant}"\nmatch = [{{ host = "{tenant}.test" }}]\n{rules}\n'
        text += f"residency.allow = {json.dumps(countries(regions))}\n"
        if fallback:
            text += f"residency.fallback = {json.dumps([countries(fallback)])}\n"
        text += "".join(f'pools.{region}.backends = ["{BACKENDS[region]}:{PORT}"]\n' for region in [*regions, *fallback])
        self.write(f"tenants/{tenant}.toml", text)

    def write(self, path: str, text: str) -> None:
        draft = self.directory / "draft"
        draft.write_text(text)
        draft.rename(self.documents / path)

    def start(self, has_history: bool = False) -> Self:
        """Returns when each node has a direct tunnel to every other. With a history, the first node leads and all vote."""
        for node in self:
            node.configure(has_history)
            node.start()
        self.until_direct()
        if has_history:
            first, *others = self
            first.cli("history", "init", self.documents, "--key", self.root_key)
            for node in others:
                first.add_voter(node)
        for node in self:
            node.until_ready()
        return self

    def until_direct(self) -> None:
        for node in self:
            for peer in self:
                if peer is not node:
                    node.until_path(peer.name, via=None)

    def until_all_served(self) -> None:
        """Waits until each node serves the tenant of each region."""
        for node in self:
            for region in self.regions:
                node.until_outcome(f"only-{region}", region)


class Response(NamedTuple):
    status: int
    headers: dict
    body: bytes

    @property
    def outcome(self) -> str:
        """The region that has served the request, or the reason of its refusal."""
        return self.headers.get("x-region") or json.loads(self.body)["reason"]


class Node(Process):
    """Everything that the node writes, including its logs, is below `home`."""

    def __init__(self, fleet: Fleet, name: str, program: str) -> None:
        self.fleet = fleet
        self.name = name
        self.region = region_of(name)
        self.host = fleet.network.hosts[name]
        self.address = self.host.address
        self.mesh_address = f"[{self.host.ipv6_address}]" if fleet.network.has_ipv6 else self.address
        self.home = fleet.directory / name
        command = *self.host.prefix, program, "node", "--config", self.home / "node.toml"
        super().__init__(self.home / "node.log", *command, TMPDIR=self.home)
        identity = "--region", self.region, "--node", name
        run("graticule", "ca", "issue", "--ca", fleet.directory / "authority", *identity, "--out", self.home)

    def configure(self, has_history: bool) -> None:
        history = f'history.root = ["{self.fleet.root}"]\nadmin.signing_key = "../root.key"' if has_history else ""
        (self.home / "node.toml").write_text(f"""name = "{self.name}"
data = "data"
documents = "../documents"
workers = {WORKERS}
drain.delay = "0s"
access_log.path = "access.jsonl"
ingress.http = "{self.address}:80"
admin.listen = "{self.address}:{ADMIN_PORT}"
{history}
[[admin.tokens]]
name = "test"
role = "operator"
sha256 = "{hashlib.sha256(self.fleet.token.encode()).hexdigest()}"
[mesh]
listen = "{self.mesh_address}:{MESH_PORT}"
seeds = {json.dumps([f"{peer.mesh_address}:{MESH_PORT}" for peer in self.fleet if peer is not self])}
certificate = "{self.name}.pem"
key = "{self.name}.key"
authorities = "ca.pem"
""")

    def request(self, tenant: str, path: str = "/", body: bytes | None = None, timeout_s: float = TIMEOUT_S) -> Response:
        """Sends a GET, or with a body a POST, on a new connection."""
        return exchange((self.address, 80), "POST" if body else "GET", path, {"host": f"{tenant}.test"}, body, timeout_s)

    def until_outcome(self, tenant: str, expected: str) -> None:
        """Waits until a request is served in the region, or refused for the reason, that `expected` names."""

        def has_outcome() -> bool:
            outcome = self.request(tenant).outcome
            assert outcome == expected, outcome
            return True

        self.until(f"{tenant} gets {expected} at {self.name}", has_outcome)

    def cli(self, *arguments: str | Path) -> str:
        return run("graticule", *arguments, "--admin", f"{self.address}:{ADMIN_PORT}", GRATICULE_TOKEN=self.fleet.token)

    def call(self, method: str, path: str, document: object = None) -> Response:
        headers = {"authorization": f"Bearer {self.fleet.token}", "content-type": "application/json"}
        body = None if document is None else json.dumps(document)
        return exchange((self.address, ADMIN_PORT), method, path, headers, body, TIMEOUT_S)

    def get(self, path: str) -> Any:
        response = self.call("GET", path)
        assert response.status == 200, f"{path} at {self.name}: {response.status} {response.body!r}"
        return json.loads(response.body)

    def metric(self, name: str, label: str = "") -> float:
        """Returns the sum of the series with this name whose labels contain `label`."""
        lines = self.call("GET", "/metrics").body.decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if re.match(rf"{name}\b", line) and label in line)

    def forwarded_bytes(self) -> float:
        return self.metric("graticule_detour_forwarded_bytes_total")

    def problems(self) -> set[str]:
        return {problem["kind"] for problem in self.get("/v1/problems")}

    def tunnel(self, peer: str) -> dict[str, Any]:
        return next((tunnel for tunnel in self.get("/v1/tunnels") if tunnel["node"] == peer), {})

    def has_path(self, peer: str, via: str | None) -> bool:
        tunnel = self.tunnel(peer)
        assert (tunnel.get("condition"), tunnel.get("via")) == ("usable", via), tunnel
        return True

    def until_path(self, peer: str, via: str | None) -> None:
        """Waits for a usable tunnel through the node `via`, or with None for a direct one."""
        self.until(f"{self.name} reaches {peer} {f'via {via}' if via else 'directly'}", lambda: self.has_path(peer, via))

    def until_ready(self) -> None:
        self.until(f"{self.name} is ready", lambda: self.get("/v1/ready"))

    def add_voter(self, node: "Node") -> None:
        def votes() -> bool:
            if node.name not in self.get("/v1/history")["voters"]:
                self.cli("voter", "add", node.name)
            return True

        eventually(f"{node.name} votes", votes)


def exchange(
    address: tuple[str, int], method: str, path: str, headers: dict[str, str], body: bytes | str | None, timeout_s: float
) -> Response:
    with contextlib.closing(http.client.HTTPConnection(*address, timeout=timeout_s)) as connection:
        connection.request(method, path, body, headers)
        return read_response(connection)


def read_response(connection: http.client.HTTPConnection) -> Response:
    try:
        response = connection.getresponse()
        return Response(response.status, {name.lower(): value for name, value in response.getheaders()}, response.read())
    except http.client.HTTPException as error:
        raise ConnectionError(repr(error)) from error


def region_of(name: str) -> str:
    return name.partition("-")[0]


def address_of(name: str) -> str:
    region, _, number = name.partition("-")
    return f"10.{REGIONS[region].number}.0.{number}"


def shape_between(first: str, second: str) -> Shape:
    return Shape(ROUND_TRIPS_MS.get(frozenset({region_of(first), region_of(second)}), ROUND_TRIP_IN_REGION_MS))


def countries(regions: Iterable[str]) -> list[str]:
    return [f"country:{REGIONS[region].country}" for region in regions]
