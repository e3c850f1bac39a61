"""A slow load balancer in front of portals, which gives each request to the next node."""

import contextlib
import itertools
import queue
import ssl
import threading
import time
from collections.abc import Iterator, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness import TIMEOUT_S, Node
from page import Page
from visitor import Visitor

ADDRESS = "127.0.0.100"
DELAY_S = 0.2


class Balancer(ThreadingHTTPServer):
    """Reports each form when it arrives and when a node has answered it. Its response waits for `may_respond`."""

    def __init__(self, nodes: Sequence[Node], certificate: Path) -> None:
        super().__init__((ADDRESS, 443), Handler)
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(certificate, certificate.with_suffix(".key"))
        self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.client_tls = ssl.create_default_context(cafile=certificate)
        self.turns = {"GET": itertools.cycle(nodes), "POST": itertools.cycle(nodes)}
        self.arrived: queue.Queue[Node] = queue.Queue()
        self.answered: queue.Queue[Page] = queue.Queue()
        self.may_respond = threading.Event()

    def handle_error(self, *_: object) -> None:
        """A browser closes the connection of a form when it sends that again."""


class Handler(BaseHTTPRequestHandler):
    server: Balancer

    def do_GET(self) -> None:
        self.respond(self.forward(next(self.server.turns["GET"]), None))

    def do_POST(self) -> None:
        node = next(self.server.turns["POST"])
        body = self.rfile.read(int(self.headers["content-length"]))
        self.server.arrived.put(node)
        time.sleep(DELAY_S)
        page = self.forward(node, body)
        self.server.answered.put(page)
        self.server.may_respond.wait(TIMEOUT_S)
        self.respond(page)

    def forward(self, node: Node, body: bytes | None) -> Page:
        client = Visitor(f"https://{self.headers['host']}", node, self.server.client_tls)
        headers = {name: value for name in ("cookie", "origin", "content-type") if (value := self.headers[name])}
        return client.send(self.command, self.path, body, headers)

    def respond(self, page: Page) -> None:
        self.send_response_only(page.status)
        for name, value in page.headers.items():
            if name.lower() != "transfer-encoding":
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(page.body)

    def log_message(self, *_: object) -> None:
        pass


@contextlib.contextmanager
def serving(nodes: Sequence[Node], certificate: Path) -> Iterator[Balancer]:
    with Balancer(nodes, certificate) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            server.may_respond.set()
            server.shutdown()
