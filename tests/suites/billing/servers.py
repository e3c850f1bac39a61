"""What the nodes connect to: backends, receivers of webhooks and a resolver."""

import json
import socket
import socketserver
import ssl
import struct
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Self

from harness import eventually
from standardwebhooks import Webhook, WebhookVerificationError

Response = tuple[int, dict[str, str], bytes]
ACCEPTED: Response = (204, {}, b"")


class Server:
    """An HTTP server on 127.0.0.1 that can be stopped and started. It closes each connection, so a stop leaves none."""

    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.port = port
        self.tls = tls
        self.listener: Listener | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> None:
        self.listener = Listener(("127.0.0.1", self.port), Handler)
        self.listener.owner = self
        if self.tls:
            self.listener.socket = self.tls.wrap_socket(self.listener.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.listener.serve_forever, args=(0.05,), daemon=True).start()

    def stop(self) -> None:
        if self.listener:
            self.listener.shutdown()
            self.listener.server_close()
            self.listener = None

    def respond(self, path: str, headers: Message, body: bytes) -> Response:
        raise NotImplementedError


class Listener(ThreadingHTTPServer):
    request_queue_size = 128
    block_on_close = False
    owner: Server

    def handle_error(self, *_: object) -> None:
        """A killed node resets its connections."""


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Listener

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        status, headers, body = self.server.owner.respond(self.path, self.headers, body)
        self.send_response(status)
        for name, value in (headers | {"content-length": str(len(body)), "connection": "close"}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        self.do_POST()

    def log_message(self, *_: object) -> None:
        pass


class Backend(Server):
    """Counts requests and the bytes of their bodies by tenant and path."""

    def __init__(self, port: int) -> None:
        super().__init__(port)
        self.lock = threading.Lock()
        self.requests: Counter[tuple[str, str]] = Counter()
        self.bytes: Counter[tuple[str, str]] = Counter()

    def respond(self, path: str, headers: Message, body: bytes) -> Response:
        answer = b"thank you for " + body
        with self.lock:
            self.requests[headers["x-graticule-tenant"], path] += 1
            self.bytes[headers["x-graticule-tenant"], path] += len(body) + len(answer)
        return 200, {}, answer


@dataclass
class Attempt:
    id: str
    type: str
    data: dict
    path: str
    time: float
    status: int


class Receiver(Server):
    """Verifies webhooks with the reference library. `behaviour` chooses the response to those that are authentic."""

    def __init__(self, port: int, secret: str, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(port, tls)
        self.secret = secret
        self.behaviour: Callable[[dict], Response] = lambda _: ACCEPTED
        self.attempts: list[Attempt] = []

    def respond(self, path: str, headers: Message, body: bytes) -> Response:
        arrived = time.monotonic()
        try:
            event = Webhook(self.secret).verify(body, dict(headers))
            response = self.behaviour(event)
        except WebhookVerificationError:
            event = json.loads(body)
            response = 401, {}, b""
        self.attempts.append(Attempt(headers["webhook-id"], event["type"], event["data"], path, arrived, response[0]))
        return response

    def matching(self, kind: str, **data: object) -> list[Attempt]:
        return [attempt for attempt in self.attempts if attempt.type == kind and data.items() <= attempt.data.items()]

    def events(self, kind: str, **data: object) -> list[dict]:
        """Returns the data of the accepted events, each id once."""
        return list({attempt.id: attempt.data for attempt in self.matching(kind, **data) if attempt.status < 300}.values())

    def until(self, kind: str, count: int = 1, **data: object) -> dict:
        eventually(f"{kind} arrives with {data}", lambda: len(self.events(kind, **data)) >= count)
        return self.events(kind, **data)[count - 1]


class Resolver(socketserver.UDPServer):
    """Has the address 127.0.0.11 for all names below app.test, another for all others, and the CNAME records in `aliases`."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 53), Query)
        self.aliases: dict[str, str] = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def records(self, name: str, kind: int) -> list[bytes]:
        if target := self.aliases.get(name):
            return [record(name, CNAME, encoded(target)), *(self.records(target, kind) if kind != CNAME else [])]
        address = "127.0.0.11" if name.endswith(".app.test") else "127.0.0.99"
        return [record(name, A, socket.inet_aton(address))] if kind == A else []


class Query(socketserver.BaseRequestHandler):
    server: Resolver

    def handle(self) -> None:
        query, connection = self.request
        labels = []
        end = 12
        while length := query[end]:
            labels.append(query[end + 1 : end + 1 + length].decode().lower())
            end += 1 + length
        records = self.server.records(".".join(labels), int.from_bytes(query[end + 1 : end + 3]))
        head = query[:2] + struct.pack("!5H", 0x8180, 1, len(records), 0, 0)
        connection.sendto(head + query[12 : end + 5] + b"".join(records), self.client_address)


def record(name: str, kind: int, data: bytes) -> bytes:
    return encoded(name) + struct.pack("!HHIH", kind, 1, 0, len(data)) + data


def encoded(name: str) -> bytes:
    return b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0"


A = 1
CNAME = 5
