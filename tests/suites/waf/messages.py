"""Requests, and clients that send them unchanged in each version and framing of HTTP."""

import http.client
import json
import socket
from dataclasses import dataclass, field

import h2.config
import h2.connection
import h2.events
from harness import TIMEOUT_S

FORM = "application/x-www-form-urlencoded"
JSON = "application/json"


@dataclass
class Request:
    target: str = "/"
    headers: list = field(default_factory=list)
    body: bytes | None = None
    method: str = "GET"
    trailers: list = field(default_factory=list)

    def all_headers(self):
        defaults = [("user-agent", "shop/1.0"), ("accept", "*/*")]
        return [header for header in defaults if header[0] not in dict(self.headers)] + self.headers

    def pieces(self):
        """Splits a short body within every phrase."""
        body = self.body or b""
        size = min(max(5, len(body) // 20), 16384)
        return [body[start : start + size] for start in range(0, len(body), size)]


@dataclass
class Response:
    status: int
    headers: dict
    body: bytes


def post(body, content_type=JSON, target="/", method="POST", headers=()):
    """`body` is bytes, text, or a value for JSON."""
    if not isinstance(body, bytes):
        body = (body if isinstance(body, str) else json.dumps(body)).encode()
    return Request(target, [("content-type", content_type), *headers], body, method)


def multipart(value, parameters='name="note"', target="/"):
    body = f"--part\r\nContent-Disposition: form-data; {parameters}\r\n\r\n{value}\r\n--part--\r\n"
    return post(body, "multipart/form-data; boundary=part", target)


def http1(address, host, request):
    length = [] if request.body is None else [("content-length", len(request.body))]
    return exchange(address, request, head(host, request, length) + (request.body or b""))


def chunked(address, host, request):
    if request.body is None:
        return http1(address, host, request)
    body = b"".join(b"%x\r\n%s\r\n" % (len(piece), piece) for piece in request.pieces()) + b"0\r\n" + lines(request.trailers)
    return exchange(address, request, head(host, request, [("transfer-encoding", "chunked")]) + body)


def head(host, request, framing):
    return f"{request.method} {request.target} HTTP/1.1\r\n".encode() + lines([("host", host), *request.all_headers(), *framing])


def lines(headers):
    return "".join(f"{name}: {value}\r\n" for name, value in headers).encode() + b"\r\n"


def exchange(address, request, data):
    with socket.create_connection(address, TIMEOUT_S) as stream:
        stream.sendall(data)
        return receive(stream, request.method)


def receive(stream, method="POST"):
    with http.client.HTTPResponse(stream, method=method) as response:
        response.begin()
        return Response(response.status, {name.lower(): value for name, value in response.getheaders()}, response.read())


def http2(address, host, request):
    """Sends neither `Host` nor `Content-Length`, and each cookie in a header of its own, as browsers do."""
    headers = [(":method", request.method), (":scheme", "http"), (":authority", host), (":path", request.target)]
    for name, value in request.all_headers():
        headers += [(name, part) for part in (value.split("; ", 1) if name == "cookie" else [value])]
    connection = h2.connection.H2Connection(h2.config.H2Configuration(header_encoding="utf-8"))
    connection.initiate_connection()
    connection.send_headers(1, headers, end_stream=request.body is None)
    pieces = request.pieces()
    is_sent = request.body is None
    response = Response(0, {}, b"")
    with socket.create_connection(address, TIMEOUT_S) as stream:
        while True:
            while pieces and len(pieces[0]) <= connection.local_flow_control_window(1):
                connection.send_data(1, pieces.pop(0))
            if not pieces and not is_sent:
                is_sent = True
                if request.trailers:
                    connection.send_headers(1, request.trailers, end_stream=True)
                else:
                    connection.end_stream(1)
            stream.sendall(connection.data_to_send())
            data = stream.recv(65536)
            assert data, "the connection was closed"
            for event in connection.receive_data(data):
                match event:
                    case h2.events.ResponseReceived():
                        response.headers = dict(event.headers)
                        response.status = int(response.headers[":status"])
                    case h2.events.DataReceived():
                        response.body += event.data
                    case h2.events.StreamEnded():
                        return response
                    case h2.events.StreamReset():
                        raise AssertionError(f"{event} for {request}")
