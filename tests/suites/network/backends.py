"""The backends of all regions, which note every request that they get."""

import contextlib
import itertools
import threading
import time
from http.server import BaseHTTPRequestHandler
from socket import SO_REUSEADDR, SOL_SOCKET
from typing import NamedTuple

from harness import EchoServer
from messages import BLOCK_BYTES, PAUSE_S, TEXT_BYTES, message, text_frame

PORT = 3000
# A payment takes this long, so that a fault finds some that are executed and not yet answered.
PAYMENT_S = 0.03
ENDLESS_BYTES = 1 << 40


class Arrival(NamedTuple):
    path: str
    # The address of the serving node.
    caller: str


class Backends(contextlib.ExitStack):
    """One server for each region in `addresses`."""

    def __init__(self, addresses: dict[str, str]) -> None:
        super().__init__()
        self.payments: list[Arrival] = []
        # The text of /cached.
        self.edition = "first"
        for region, address in addresses.items():
            server = self.enter_context(Server((address, PORT), Handler))
            server.region, server.backends = region, self
            threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
            self.callback(server.shutdown)


class Server(EchoServer):
    request_queue_size = 1024
    region: str
    backends: Backends

    def server_bind(self) -> None:
        """The base class would look up the name of its address."""
        self.socket.setsockopt(SOL_SOCKET, SO_REUSEADDR, 1)
        self.socket.bind(self.server_address)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Server

    def do_GET(self) -> None:
        match self.path:
            case "/socket":
                self.echo_frames()
            case "/download":
                self.send_blocks()
            case "/bulk":
                self.send_head(ENDLESS_BYTES)
                while True:
                    self.wfile.write(bytes(1 << 16))
            case "/cached":
                self.respond(self.server.backends.edition.encode(), "cache-control: max-age=3600\r\n")
            case _:
                self.respond(b"")

    def do_POST(self) -> None:
        """A request counts as executed as soon as its head has arrived. The response repeats its body."""
        self.server.backends.payments.append(Arrival(self.path, self.client_address[0]))
        body = self.rfile.read(int(self.headers["content-length"]))
        time.sleep(PAYMENT_S)
        self.respond(body)

    def respond(self, body: bytes, headers: str = "") -> None:
        self.send_head(len(body), headers)
        self.wfile.write(body)

    def send_head(self, length: int, headers: str = "") -> None:
        self.wfile.write(
            f"HTTP/1.1 200 OK\r\nx-region: {self.server.region}\r\ncontent-length: {length}\r\n{headers}\r\n".encode()
        )

    def send_blocks(self) -> None:
        self.send_head(ENDLESS_BYTES)
        for number in itertools.count():
            self.wfile.write(message(number, BLOCK_BYTES))
            time.sleep(PAUSE_S)

    def echo_frames(self) -> None:
        self.close_connection = True
        upgrade = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n"
        self.wfile.write(f"HTTP/1.1 101 Switching Protocols\r\nx-region: {self.server.region}\r\n{upgrade}\r\n".encode())
        while frame := self.rfile.read(len(text_frame(bytes(TEXT_BYTES), is_masked=True))):
            self.wfile.write(text_frame(frame[-TEXT_BYTES:], is_masked=False))

    def log_message(self, *_: object) -> None:
        pass
