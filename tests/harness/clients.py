"""HTTP clients. Those for HTTPS verify the certificate and its name against the file `roots`."""

import contextlib
import functools
import http.client
import json
import re
import socket
import ssl
import tempfile
from pathlib import Path
from typing import NamedTuple, Self

from .processes import TIMEOUT_S, run

CLIENT = "127.0.0.77"


class Response(NamedTuple):
    status: int
    # The names are in lower case.
    headers: dict[str, str]
    body: bytes

    @classmethod
    def read(cls, connection: http.client.HTTPConnection) -> Self:
        response = connection.getresponse()
        return cls(response.status, {name.lower(): value for name, value in response.getheaders()}, response.read())


def exchange(
    address: str, method: str, path: str, headers: dict[str, str], body: bytes | str | None = None, timeout_s: float = TIMEOUT_S
) -> Response:
    """Sends a request to HOST:PORT on a new connection without TLS."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=timeout_s)) as connection:
        connection.request(method, path, body, headers)
        return Response.read(connection)


def request(address: str, port: int, method: str, path: str, body: object = None, **headers: str) -> tuple[int, bytes]:
    """Sends `body` as JSON, and returns the status and the body of the response."""
    response = exchange(f"{address}:{port}", method, path, headers, None if body is None else json.dumps(body))
    return response.status, response.body


def curl(address, url, roots, *options):
    """Requests `url` at `address` from CLIENT, and returns the status and the body."""
    output = run(
        *("curl", "--silent", "--show-error", "--interface", CLIENT, "--connect-to", f"::{address}:", "--cacert", roots),
        *("--write-out", "%{http_code}", *options, url),
    )
    return int(output[-3:]), output[:-3]


def chromium(address, url, roots):
    """Opens `url` at `address` with a new profile, and returns the backend's description of the request."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home:
        database = Path(home, ".pki/nssdb")
        database.mkdir(parents=True)
        run("certutil", "-d", f"sql:{database}", "-N", "--empty-password")
        run("certutil", "-d", f"sql:{database}", "-A", "-n", "roots", "-t", "CP,,", "-i", roots)
        page = run(
            *("chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking"),
            *(f"--host-resolver-rules=MAP *.test {address}, MAP * ~NOTFOUND", "--dump-dom", url),
            HOME=home,
            DBUS_SESSION_BUS_ADDRESS="disabled:",
            DBUS_SYSTEM_BUS_ADDRESS="disabled:",
        )
    body = re.search(r'\{"path".*?\}', page)
    assert body, f"Chromium shows {set(re.findall(r'ERR_[A-Z_0-9]+', page)) or page[:500]}"
    return json.loads(body[0])


@contextlib.contextmanager
def connect(address, host, roots, port=443):
    """Yields an HTTP/1.1 connection from CLIENT, after a full handshake."""
    with (
        socket.create_connection((address, port), TIMEOUT_S, (CLIENT, 0)) as plain,
        trusting(roots.read_text()).wrap_socket(plain, server_hostname=host) as stream,
    ):
        connection = http.client.HTTPConnection(host)
        connection.sock = stream
        yield connection


def serial(address, host, roots, port=443):
    """Returns the serial number of the certificate that `address` presents."""
    with connect(address, host, roots, port) as connection:
        return connection.sock.getpeercert()["serialNumber"]


@functools.cache
def trusting(pem):
    return ssl.create_default_context(cadata=pem)
