"""A backend and a client of WebSockets and event streams for tests/bench/train, which nginx and h2load cannot stand in for."""

import socket
import socketserver
import threading
from contextlib import suppress

from load import ADDRESSES
from machine import Unable

UPGRADE = "connection: upgrade\r\nupgrade: websocket\r\n"
MESSAGE = b"\x81\x78" + b"m" * 120
EVENT = b"data: " + b"e" * 120 + b"\n\n"
TIMEOUT_SECONDS = 60


class Backend(socketserver.ThreadingTCPServer):
    """Passes health checks, and echoes WebSocket messages. An event stream gets its next event whenever `wanted` is released."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Connection)
        self.port = self.server_address[1]
        self.wanted = threading.Semaphore(0)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def exchange(self, port: int, host: str, count: int) -> None:
        """Passes `count` messages of each kind through the node at `port`, one at a time."""
        with open_stream(port, host, "/socket", UPGRADE, b" 101 ") as client:
            for _ in range(count):
                client.sendall(MESSAGE)
                receive(client, MESSAGE)
        with open_stream(port, host, f"/events/{count}", "", b" 200 ") as client:
            for _ in range(count):
                self.wanted.release()
                receive(client, EVENT)


class Connection(socketserver.BaseRequestHandler):
    server: Backend

    def handle(self) -> None:
        self.request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with suppress(OSError, Unable):
            path = receive(self.request, b"\r\n\r\n").split()[1]
            if path == b"/socket":
                self.echo()
            elif path.startswith(b"/events/"):
                self.send_events(int(path.removeprefix(b"/events/")))
            else:
                self.request.sendall(b"HTTP/1.1 204 No Content\r\n\r\n")

    def echo(self) -> None:
        self.request.sendall(f"HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}\r\n".encode())
        while message := self.request.recv(len(MESSAGE)):
            self.request.sendall(message)

    def send_events(self, count: int) -> None:
        self.request.sendall(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n")
        for _ in range(count):
            self.server.wanted.acquire()
            self.request.sendall(b"%x\r\n%s\r\n" % (len(EVENT), EVENT))
        self.request.recv(1)


def open_stream(port: int, host: str, path: str, headers: str, status: bytes) -> socket.socket:
    client = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
    client.sendall(f"GET {path} HTTP/1.1\r\nhost: {host}\r\nx-forwarded-for: {ADDRESSES[0]}\r\n{headers}\r\n".encode())
    if status not in (head := receive(client, b"\r\n\r\n")):
        raise Unable(f"{host}{path} has not opened a stream: {head!r}")
    return client


def receive(connection: socket.socket, expected: bytes) -> bytes:
    """Reads until `expected` has arrived."""
    received = b""
    while expected not in received:
        if not (more := connection.recv(4_096)):
            raise Unable(f"a stream has ended after {received!r}")
        received += more
    return received
