"""A backend that notes every request by its id, and whose paths behave in different ways."""

import base64
import contextlib
import hashlib
import random
import select
import socket
import socketserver
import threading
from dataclasses import dataclass, field

from frames import Fields

BLOCK_BYTES = 1 << 16


@dataclass
class Call:
    """A request as the backend has got it."""

    method: str
    path: str
    fields: Fields
    body: bytearray = field(default_factory=bytearray, repr=False)
    trailers: Fields = field(default_factory=list)
    is_complete: bool = False
    # Whether the node has closed the connection before the end of the exchange.
    is_cancelled: bool = False
    sent_bytes: int = 0
    # A request to /hold, /stall, /decline or /pause goes on when this is set.
    release: threading.Event = field(default_factory=threading.Event)

    def values(self, name: str) -> list[str]:
        return [value for found, value in self.fields if found == name]


class Origin(socketserver.ThreadingTCPServer):
    """A request header `respond-NAME` becomes the response header NAME. Paths that `Handler` does not know get "ok"."""

    allow_reuse_address = daemon_threads = True
    request_queue_size = 256

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 3000), Handler)
        self.calls: list[Call] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def calls_of(self, request_id: str) -> list[Call]:
        return [call for call in self.calls if call.values("x-request-id") == [request_id]]

    def calls_to(self, prefix: str) -> list[Call]:
        return [call for call in self.calls if call.path.startswith(prefix)]


class Handler(socketserver.StreamRequestHandler):
    disable_nagle_algorithm = True
    server: Origin
    call: Call

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            while line := self.rfile.readline():
                method, path, _ = line.decode().split()
                self.call = Call(method, path, self.read_fields())
                self.server.calls.append(self.call)
                try:
                    self.serve(*path.partition("?")[0].split("/")[1:])
                except OSError:
                    self.call.is_cancelled = True
                    return

    def serve(self, action: str, *arguments: str) -> None:
        if action == "stall":
            self.call.release.wait()
        if action == "decline":
            self.begin("403 Forbidden", "content-length: 2")
            self.call.release.wait()
            self.write(b"no")
        self.read_body()
        match action:
            case "bytes":
                self.respond(content(int(arguments[0])))
            case "echo":
                self.respond(bytes(self.call.body))
            case "text":
                self.respond(b"lorem ipsum " * 500)
            case "page":
                self.respond(b"<!doctype html><link rel=icon href=data:,>", "text/html")
            case "hold":
                self.until_released()
                self.respond(b"ok")
            case "hints":
                self.write(b"HTTP/1.1 103 Early Hints\r\nlink: </a.css>; rel=preload\r\n\r\n")
                self.respond(b"ok")
            case "trailers":
                self.begin("200 OK", "transfer-encoding: chunked", "trailer: x-sum")
                self.write(chunk(b"ok") + b"0\r\nx-sum: 42\r\n\r\n")
            case "pause":
                self.begin("200 OK", "transfer-encoding: chunked")
                self.write(chunk(b"first"))
                self.until_released()
                if arguments == ("break",):
                    self.connection.shutdown(socket.SHUT_RDWR)
                self.write(chunk(b"last") + chunk(b""))
            case "endless":
                self.begin("200 OK", "transfer-encoding: chunked")
                while not self.call.release.is_set():
                    self.write(chunk(bytes(BLOCK_BYTES)))
                    self.call.sent_bytes += BLOCK_BYTES
                self.write(chunk(b""))
            case "socket":
                self.begin("101 Switching Protocols", "connection: upgrade", "upgrade: websocket", self.websocket_accept())
                while data := self.rfile.read1():
                    self.write(data.upper())
                self.connection.shutdown(socket.SHUT_RDWR)
            case _:
                self.respond(b"ok")

    def websocket_accept(self) -> str:
        key = self.call.values("sec-websocket-key")[0] + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
        return f"sec-websocket-accept: {base64.b64encode(hashlib.sha1(key.encode()).digest()).decode()}"

    def read_fields(self) -> Fields:
        fields = []
        while line := self.read_line().decode("latin-1"):
            name, _, value = line.partition(":")
            fields.append((name.lower(), value.strip()))
        return fields

    def read_line(self) -> bytes:
        line = self.rfile.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionResetError
        return line[:-2]

    def read_body(self) -> None:
        if self.call.values("transfer-encoding"):
            while size := int(self.read_line(), 16):
                self.read_exactly(size)
                self.read_line()
            self.call.trailers = self.read_fields()
        for length in self.call.values("content-length"):
            self.read_exactly(int(length))
        self.call.is_complete = True

    def read_exactly(self, count: int) -> None:
        data = self.rfile.read(count)
        self.call.body += data
        if len(data) < count:
            raise ConnectionResetError

    def until_released(self) -> None:
        while not self.call.release.wait(0.02):
            if select.select([self.connection], [], [], 0)[0]:
                raise ConnectionResetError

    def respond(self, body: bytes, content_type: str = "text/plain") -> None:
        self.begin("200 OK", f"content-type: {content_type}", f"content-length: {len(body)}")
        if self.call.method != "HEAD":
            self.write(body)

    def begin(self, status: str, *lines: str) -> None:
        wanted = [f"{name.removeprefix('respond-')}: {value}" for name, value in self.call.fields if name.startswith("respond-")]
        self.write("\r\n".join([f"HTTP/1.1 {status}", *lines, *wanted, "", ""]).encode("latin-1"))

    def write(self, data: bytes) -> None:
        self.connection.sendall(data)


def content(length: int) -> bytes:
    """Returns bytes in which a lost, repeated or misplaced part shows."""
    return random.Random(length).randbytes(length)


def chunk(data: bytes) -> bytes:
    return b"%x\r\n%s\r\n" % (len(data), data)
