"""Backends that name themselves, clients, and what a node knows about a pool."""

import collections
import contextlib
import json
import socket
import threading
from http.client import HTTPConnection, HTTPException

from harness import TIMEOUT_S, Echo, EchoServer, eventually, run


def route_apps():
    """Makes 10.245.0.0/16 and fd00::1 local, because EndpointSlices cannot contain loopback addresses."""
    assert not run("ip", "route"), "this needs the empty network that .ci/suite discovery provides"
    run("ip", "address", "add", "10.245.0.1/16", "dev", "lo")
    run("ip", "address", "add", "fd00::1", "dev", "lo")


class App(EchoServer):
    """Responds with its ADDRESS:PORT and the body of the request. When it is closed, it breaks all connections."""

    request_queue_size = 1024

    def __init__(self, address, port=8080):
        self.address_family = socket.AF_INET6 if ":" in address else socket.AF_INET
        self.name = f"[{address}]:{port}" if ":" in address else f"{address}:{port}"
        self.connections = []
        super().__init__((address, port), Identify)
        threading.Thread(target=self.serve_forever, args=(0.1,), daemon=True).start()

    def server_bind(self):
        """Omits the reverse lookup of the base class."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.socket.bind(self.server_address)

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.shutdown()
        self.server_close()
        for connection in self.connections:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


class Identify(Echo):
    def setup(self):
        super().setup()
        self.server.connections.append(self.connection)

    def do_GET(self):
        body = self.server.name.encode() + self.rfile.read(int(self.headers.get("content-length", 0)))
        self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body))

    do_POST = do_GET


def send(address, host, body=""):
    """Sends a POST, which nodes do not repeat once a backend may have seen it. Returns the connection."""
    connection = HTTPConnection(address, timeout=TIMEOUT_S)
    connection.request("POST", "/", body, {"host": host})
    return connection


def receive(connection):
    """Returns the body of the response, which must have status 200."""
    with contextlib.closing(connection):
        response = connection.getresponse()
        body = response.read().decode()
    assert response.status == 200, f"{response.status} {body}"
    return body


def post(address, host):
    return receive(send(address, host))


class Load(contextlib.AbstractContextManager):
    """Four clients that send requests to each of `addresses()`. The context fails if one request does."""

    def __init__(self, addresses, host):
        self.served = []
        self.failed = []
        self.stopped = threading.Event()
        self.clients = [threading.Thread(target=self.run, args=(addresses, host)) for _ in range(4)]
        for client in self.clients:
            client.start()

    def run(self, addresses, host):
        while not self.stopped.wait(0.03):
            targets = addresses()
            if not targets:
                self.failed.append("no node is ready")
            for address in targets:
                try:
                    self.served.append(post(address, host))
                except (OSError, HTTPException, AssertionError) as error:
                    self.failed.append(f"{address}: {error}")

    def until_served_by(self, names):
        start = len(self.served)
        eventually(f"{names} serve", lambda: set(self.served[start:]) >= set(names))

    def __exit__(self, *_):
        self.stopped.set()
        for client in self.clients:
            client.join()
        print(f"{len(self.served)} requests served, {len(self.failed)} lost", end=" ")
        assert self.served and not self.failed, collections.Counter(self.failed)


def pool(node, tenant):
    return next(pool for pool in json.loads(node.get("/v1/pools")) if pool["tenant"] == tenant)


def source(node, tenant):
    return pool(node, tenant)["sources"][0]


def demand(node, tenant):
    return json.loads(node.get(f"/v1/demand?tenant={tenant}"))


def until_backends(node, tenant, expected):
    """Waits until a pool has exactly these addresses, each once."""

    def matches():
        state = pool(node, tenant)
        assert sorted(backend["address"] for backend in state["backends"]) == sorted(expected), state
        return True

    eventually(f"the backends of {tenant} are {expected}", matches)


def until_served(node, tenant, apps):
    """Waits until each of the apps has served a request, and fails if another does."""
    expected = {app.name for app in apps}
    seen = set()

    def all_seen():
        seen.update(post(node.address, f"{tenant}.test") for _ in expected)
        return seen >= expected

    eventually(f"{expected} serve", all_seen)
    assert seen == expected, seen
