"""The regions, and the loopback addresses and ports of everything in them."""

from typing import NamedTuple


class Region(NamedTuple):
    country: str
    latitude: float
    longitude: float
    node: str
    servers: str


REGIONS = {
    "eu": Region("DE", 50.1, 8.7, node="127.0.0.11", servers="127.0.0.21"),
    "us": Region("US", 39.0, -77.5, node="127.0.0.12", servers="127.0.0.22"),
    "ap": Region("JP", 35.7, 139.7, node="127.0.0.13", servers="127.0.0.23"),
}
SERVERS = "backend", "service", "authorizer", "provider", "engine", "collector", "receiver"
SERVER_PORTS = {kind: 3000 + number for number, kind in enumerate(SERVERS)}
# Each id of a tenant has a port for the lives in which it is a TCP service.
SERVICE_PORTS = {f"shop{number}": 5000 + number for number in range(16)}
# The ports of each node's default listener, and of its named one.
PUBLIC_PORTS = {"http": 80, "https": 443}
OFFICE_PORTS = {"http": 8081, "https": 8444}
# The id and the plan of a tenant that claims the domains of all others.
STRANGER = "stranger"
# Every node has a file with a certificate for all hosts below these.
WILDCARD_DOMAINS = "app.test", "own.test", "portal.test"
# Where a node keeps the call logs, and the names that people write in portals.
CALLS = "data/calls/"
NAMES = "data/portal-names/"
# A place in a region's archive begins with this, and with the class of residency.
BUCKET = "bucket/"


def bucket_of(region: str) -> str:
    return f"archive-{region}"


def own_host(tenant: str) -> str:
    return f"{tenant}.own.test"


def portal_host(tenant: str) -> str:
    return f"{tenant}.portal.test"


def upload_host(tenant: str) -> str:
    """Only the customer has a certificate for this host."""
    return f"{tenant}.upload.test"


def acme_host(tenant):
    """No file has a certificate for this host."""
    return f"{tenant}.acme.test"


def server(kind, region):
    return f"{REGIONS[region].servers}:{SERVER_PORTS[kind]}"
