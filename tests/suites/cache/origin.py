"""A backend whose responses each test defines."""

import contextlib
import secrets
import threading
from http.server import BaseHTTPRequestHandler

from harness import TIMEOUT_S, EchoServer

FRESH = "max-age=3600"


class Resource:
    """A path and everything below it. `respond` is called with each `Request`."""

    def __init__(self, respond):
        self.path = f"/{secrets.token_hex(8)}"
        self.respond = respond
        self.requests = []
        self.arrival = threading.Condition()
        self.released = threading.Event()
        self.released.set()

    def handle(self, request):
        with self.arrival:
            self.requests.append(request.headers)
            request.number = len(self.requests)
            self.arrival.notify_all()
        self.released.wait()
        self.respond(request)

    @contextlib.contextmanager
    def held(self):
        """Delays all responses until the end of the context."""
        self.released.clear()
        try:
            yield
        finally:
            self.released.set()

    def until_requested(self, times=1):
        with self.arrival:
            arrived = self.arrival.wait_for(lambda: len(self.requests) >= times, TIMEOUT_S)
        assert arrived, f"the backend got {len(self.requests)} of {times} requests"


class Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        self.server.resources["/" + self.path.partition("?")[0].split("/")[1]].handle(self)

    do_HEAD = do_POST = do_GET

    def reply(self, body=None, status=200, **headers):
        """Sends a response. By default, it is fresh, and its body is the number of the request, from 1."""
        body = body if isinstance(body, bytes) else str(self.number if body is None else body).encode()
        self.head(status, content_length=None if status == 304 else len(body), **headers)
        if self.command != "HEAD" and status != 304:
            self.wfile.write(body)

    def head(self, status=200, **headers):
        self.send_response(status)
        for name, value in ({"cache_control": FRESH} | headers).items():
            if value is not None:
                self.send_header(name.replace("_", "-"), value)
        self.end_headers()

    def chunk(self, data):
        self.wfile.write(b"%x\r\n%s\r\n" % (len(data), data))

    def hang_up(self):
        self.close_connection = True

    def log_message(self, *_):
        pass


class Origin(EchoServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 3000), Request)
        self.resources = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def add(self, respond=Request.reply, **arguments):
        """Returns a new resource, which calls `respond` with a request and `arguments`."""
        resource = Resource(lambda request: respond(request, **arguments))
        self.resources[resource.path] = resource
        return resource
