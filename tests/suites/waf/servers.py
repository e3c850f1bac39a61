"""The engine, and a backend that records what it gets."""

import queue
import threading
from http.server import BaseHTTPRequestHandler
from pathlib import Path

from harness import TIMEOUT_S, EchoServer, Process, run
from messages import Request

RULES = Path.home() / "crs"
IS_VERSION_3 = 'SecComponentSignature "OWASP_CRS/3.' in (RULES / "rules/REQUEST-901-INITIALIZATION.conf").read_text()


class Engine(Process):
    """Runs as one process, because the tests' namespace has no second user."""

    def __init__(self, home, *options, port=8480, rules=RULES):
        self.home = home
        self.address = "127.0.0.1", port
        run("graticule", "waf", "config", f"--rules={rules}", f"--out={home}", f"--listen=127.0.0.1:{port}", *options)
        nginx = "env", "LD_PRELOAD=libjemalloc.so.2", "nginx"
        super().__init__(home / "engine.log", *nginx, "-c", home / "nginx.conf", "-g", "user root; master_process off;")

    def start(self):
        super().start()
        self.until_listening(*self.address)


class Server(EchoServer):
    """`requests` has each request from the moment that its head arrives."""

    def __init__(self, port, handler):
        super().__init__(("127.0.0.1", port), handler)
        self.requests = []
        self.events = queue.Queue()
        self.page = b""
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class Recorder(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        headers = [(name.lower(), value.encode("latin1").decode()) for name, value in self.headers.items()]
        request = Request(self.requestline.split()[1], headers, method=self.command)
        self.server.requests.append(request)
        request.body = self.read_body(request.trailers)
        self.respond(request)

    do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = do_OPTIONS = do_PROPFIND = do_GET

    def read_body(self, trailers):
        if "transfer-encoding" not in self.headers:
            return self.rfile.read(int(self.headers.get("content-length", 0)))
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size + 2)[:-2]
        while line := self.rfile.readline().strip():
            trailers.append(line)
        return body

    def reply(self, status, headers, body=b""):
        self.send_response(status)
        for name, value in (headers | {"content-length": len(body)}).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, *_):
        pass


class Backend(Recorder):
    def respond(self, request):
        if request.target == "/events":
            self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n")
            while event := self.server.events.get(timeout=TIMEOUT_S):
                self.wfile.write(event)
            self.close_connection = True
        elif request.target == "/page":
            self.reply(200, {"content-type": "text/html; charset=utf-8"}, self.server.page)
        elif request.target == "/login":
            self.reply(200, {"content-type": "text/html"}, b"Welcome")
        else:
            headers = {"content-type": "application/json", "cache-control": "max-age=600"}
            self.reply(200, headers | {"x-request-id": self.headers["x-request-id"]}, b"{}")
