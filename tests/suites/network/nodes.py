"""A fleet whose nodes each have a host, with its documents and its backends."""

import contextlib
import http.client
import json
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Self

import harness
from backends import PORT, Backends
from harness import MESH_PORT, TIMEOUT_S, BaseFleet, clients, region_line
from hosts import Host, Network, Shape
from sites import Nat, Site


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
SETTINGS = f'workers = {WORKERS}\ndrain.delay = "0s"\naccess_log.path = "access.jsonl"\n'


class Fleet(BaseFleet["Node"]):
    """Nodes that are named after their regions, such as eu-1. They start with `start`, and end with the context.

    Each region has a tenant that may be served only there: `only-eu` has the host only-eu.test. `settings` are lines of
    fleet.toml, and `programs` names the program of each node that does not run the `graticule` in PATH. With `has_ipv6`,
    the mesh uses IPv6. The nodes of a region in `nats` share a router, which has the links and is named like eu-100.
    """

    def __init__(
        self,
        directory: Path,
        names: Sequence[str] = THREE_REGIONS,
        settings: str = "",
        programs: dict[str, str] | None = None,
        has_ipv6: bool = False,
        nats: dict[str, Nat] | None = None,
    ) -> None:
        super().__init__(directory, "network")
        self.regions = list(dict.fromkeys(map(region_of, names)))
        self.version = 0
        self.configure(settings)
        for region in self.regions:
            self.add_tenant(f"only-{region}", [region])
        nats = nats or {}
        public = [name for name in names if region_of(name) not in nats] + [router_of(region) for region in nats]
        self.network = self.enter_context(
            Network(directory, {name: address_of(name) for name in public}, shape_between, has_ipv6)
        )
        self.sites = {
            region: self.enter_context(Site(self.network, self.network.hosts[router_of(region)], nat))
            for region, nat in nats.items()
        }
        self.backends = self.enter_context(Backends({region: BACKENDS[region] for region in self.regions}))
        for name in names:
            self.add(Node(self, name, (programs or {}).get(name, "graticule")))

    def configure(self, settings: str) -> None:
        """Writes the next version of fleet.toml. Running nodes read it unless the fleet has a history."""
        self.version += 1
        text = f'version = {self.version}\nmesh = "network"\n'
        for name in self.regions:
            _, country, latitude, longitude = REGIONS[name]
            text += region_line(name, country, latitude, longitude)
        self.write("fleet.toml", f"{text}{settings}\n")

    def add_tenant(self, tenant: str, regions: Iterable[str], fallback: Sequence[str] = (), rules: str = "") -> None:
        """Writes a tenant with the host TENANT.test, and a pool in each of its regions."""
        text = f'version = 1\nid = "{tenant}"\nmatch = [{{ host = "{tenant}.test" }}]\n{rules}\n'
        text += f"residency.allow = {json.dumps(countries(regions))}\n"
        if fallback:
            text += f"residency.fallback = {json.dumps([countries(fallback)])}\n"
        text += "".join(f'pools.{region}.backends = ["{BACKENDS[region]}:{PORT}"]\n' for region in [*regions, *fallback])
        self.write(f"tenants/{tenant}.toml", text)

    def start(self, has_history: bool = False) -> Self:
        """Returns when each node has a direct tunnel to every other.

        With a history, the first node leads and all vote. In a fleet with sites, the leader selects the voters.
        """
        settings = SETTINGS + (self.create_root_key(signing_key=self.root_key.name) if has_history else "") + self.create_tokens()
        for node in self:
            node.configure([peer for peer in self if not peer.site], settings)
        if has_history and self.sites:
            self.launch()
            self.nodes[0].admin("history", "init", self.documents, "--key", self.root_key)
        elif has_history:
            self.start_history()
        else:
            self.launch()
        self.until_ready()
        return self

    def until_connected(self) -> None:
        """A detour is not enough."""
        self.until_direct()

    def until_direct(self) -> None:
        for node in self:
            for peer in self:
                if peer is not node and not (node.site and peer.site):
                    node.until_path(peer.name, via=None)

    def until_all_served(self) -> None:
        """Waits until each node serves the tenant of each region."""
        for node in self:
            for region in self.regions:
                node.until_outcome(f"only-{region}", region)


class Response(clients.Response):
    @property
    def outcome(self) -> str:
        """The region that has served the request, or the reason of its refusal."""
        return self.headers.get("x-region") or json.loads(self.body)["reason"]


class Node(harness.Node):
    def __init__(self, fleet: Fleet, name: str, program: str) -> None:
        self.site = fleet.sites.get(region_of(name))
        self.host: Host = self.site.add_host(name, address_of(name)) if self.site else fleet.network.hosts[name]
        super().__init__(fleet.mesh, region_of(name), self.host.address, name, program=program)
        self.command = *self.host.prefix, *self.command
        if fleet.network.has_ipv6:
            self.mesh_address = f"[{self.host.ipv6_address}]:{MESH_PORT}"
        if self.site:
            self.mesh_address = f"{self.site.private_addresses[name]}:{MESH_PORT}"

    def request(self, tenant: str, path: str = "/", body: bytes | None = None, timeout_s: float = TIMEOUT_S) -> Response:
        """Sends a GET, or with a body a POST, on a new connection."""
        with contextlib.closing(http.client.HTTPConnection(self.http_address, timeout=timeout_s)) as connection:
            connection.request("POST" if body else "GET", path, body, {"host": f"{tenant}.test"})
            return read_response(connection)

    def until_outcome(self, tenant: str, expected: str) -> None:
        """Waits until a request is served in the region, or refused for the reason, that `expected` names."""

        def has_outcome() -> bool:
            outcome = self.request(tenant).outcome
            assert outcome == expected, outcome
            return True

        self.until(f"{tenant} gets {expected} at {self.name}", has_outcome)

    def forwarded_bytes(self) -> float:
        return self.metric("graticule_detour_forwarded_bytes_total")

    def problems(self) -> set[str]:
        return {problem["kind"] for problem in self.get_json("/v1/problems")}

    def tunnel(self, peer: str) -> dict[str, Any]:
        return next((tunnel for tunnel in self.get_json("/v1/tunnels") if tunnel["node"] == peer), {})

    def has_path(self, peer: str, via: str | None) -> bool:
        tunnel = self.tunnel(peer)
        assert (tunnel.get("condition"), tunnel.get("via")) == ("usable", via), tunnel
        return True

    def until_path(self, peer: str, via: str | None) -> None:
        """Waits for a usable tunnel through the node `via`, or with None for a direct one."""
        self.until(f"{self.name} reaches {peer} {f'via {via}' if via else 'directly'}", lambda: self.has_path(peer, via))


def read_response(connection: http.client.HTTPConnection) -> Response:
    try:
        return Response.read(connection)
    except http.client.HTTPException as error:
        raise ConnectionError(repr(error)) from error


def region_of(name: str) -> str:
    return name.partition("-")[0]


def router_of(region: str) -> str:
    return f"{region}-100"


def address_of(name: str) -> str:
    region, _, number = name.partition("-")
    return f"10.{REGIONS[region].number}.0.{number}"


def shape_between(first: str, second: str) -> Shape:
    return Shape(ROUND_TRIPS_MS.get(frozenset({region_of(first), region_of(second)}), ROUND_TRIP_IN_REGION_MS))


def countries(regions: Iterable[str]) -> list[str]:
    return [f"country:{REGIONS[region].country}" for region in regions]
