"""Sends single requests to nodes."""

import socket
import ssl
from http.client import HTTPConnection
from pathlib import Path

from harness import TIMEOUT_S, Node


def visit(node: Node, host: str, path: str = "/", roots: Path | None = None, server_name: str | None = None) -> int:
    """Returns the status of a GET, which has TLS if there are `roots`."""
    head = f"GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n"
    return send(node, head.encode(), roots, server_name or host)


def send(node: Node, request: bytes, roots: Path | None, server_name: str, source: str = "127.0.0.1") -> int:
    """Returns the status when the node has closed the connection, and so has ended the request."""
    stream = socket.create_connection((node.address, 443 if roots else 80), TIMEOUT_S, (source, 0))
    if roots:
        stream = ssl.create_default_context(cafile=roots).wrap_socket(stream, server_hostname=server_name)
    with stream, stream.makefile("rb") as response:
        stream.sendall(request)
        return int(response.read().split()[1])


def call_admin(node: Node, path: str, token: str | None = None) -> tuple[int, bytes]:
    connection = HTTPConnection(node.address, 9901, timeout=TIMEOUT_S)
    try:
        connection.request("GET", path, headers={"authorization": f"Bearer {token}"} if token else node.authorization())
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()
