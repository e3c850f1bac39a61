"""Starts a node on loopback, and asks it for the descriptions that it serves."""

import socket
import tempfile
from pathlib import Path
from typing import Any, NamedTuple

from harness import BaseFleet, Node, Ports, region_line

ADDRESS = "127.0.0.1"
REGION = "eu-central"
# Each feature adds metrics whose labels can be checked.
SETTINGS = "workers = 1\n[usage]\n[calls]\n[evidence]\n"


class Descriptions(NamedTuple):
    openapi: dict[str, Any]
    metrics: str


def ask() -> Descriptions:
    with tempfile.TemporaryDirectory() as directory, BaseFleet[Node](Path(directory), "manual") as fleet:
        fleet.write("fleet.toml", 'version = 1\nmesh = "manual"\n' + region_line(REGION, "DE", 50.1, 8.7))
        node = Node(fleet.mesh, REGION, ADDRESS, ports=free_ports())
        fleet.add(node)
        node.configure([], SETTINGS)
        fleet.launch()
        return Descriptions(node.get_json("/openapi.json"), node.get("/metrics"))


def free_ports() -> Ports:
    with socket.socket() as http, socket.socket() as admin, socket.socket(type=socket.SOCK_DGRAM) as mesh:
        for listener in http, admin, mesh:
            listener.bind((ADDRESS, 0))
        return Ports(http.getsockname()[1], admin.getsockname()[1], mesh.getsockname()[1])
