"""A backend and its clients, for restarts.

traffic.py serve ADDRESS PORT               /events never ends, and /slow takes 8 s
traffic.py call ADDRESS HOST CA COMMAND...  sends requests with HTTPS while the command runs, and prints the results as JSON
"""

import contextlib
import http.client
import json
import select
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Backend(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        time.sleep(8 if self.path == "/slow" else 0)
        self.send_response(200)
        if self.path != "/events":
            self.send_header("Content-Length", "0")
            self.end_headers()
            return
        self.send_header("Content-Type", "text/event-stream")
        self.send_header("Connection", "close")
        self.end_headers()
        with contextlib.suppress(OSError):
            while True:
                self.wfile.write(b"data: tick\n\n")
                time.sleep(0.5)

    def do_POST(self) -> None:
        self.do_GET()


class Clients:
    """No client repeats a request. Like any HTTP library, it does not use a connection that it has seen closed."""

    def __init__(self, address: str, host: str, ca: str) -> None:
        self.address = address
        self.host = host
        self.tls = ssl.create_default_context(cafile=ca)
        self.done = threading.Event()
        self.served: list[str] = []
        self.failures: list[str] = []
        self.waits: list[float] = []

    @contextlib.contextmanager
    def recording(self, connection: http.client.HTTPConnection) -> Iterator[None]:
        try:
            yield
        except (OSError, http.client.HTTPException) as error:
            self.failures.append(repr(error))
            connection.close()

    def send(self, connection: http.client.HTTPConnection, method: str, path: str) -> http.client.HTTPResponse:
        if connection.sock is None or select.select([connection.sock], [], [], 0)[0]:
            connection.close()
            connection.sock = self.tls.wrap_socket(socket.create_connection((self.address, 443), 40), server_hostname=self.host)
        connection.request(method, path)
        response = connection.getresponse()
        if response.status != 200:
            raise http.client.HTTPException(path, response.status, response.read())
        self.served.append(path)
        return response

    def repeat(self, method: str, keeps_connection: bool) -> None:
        connection = http.client.HTTPConnection(self.host)
        while not self.done.wait(0.1):
            began = time.monotonic()
            with self.recording(connection):
                self.send(connection, method, "/").read()
            self.waits.append(time.monotonic() - began)
            if not keeps_connection:
                connection.close()

    def read_whole(self, path: str) -> None:
        connection = http.client.HTTPConnection(self.host)
        with self.recording(connection):
            response = self.send(connection, "GET", path)
            if path != "/events":
                response.read()
                return
            with contextlib.suppress(OSError, http.client.IncompleteRead):
                response.read()
                self.failures.append("the aborted stream looks complete")

    def run_during(self, command: list[str]) -> dict[str, object]:
        with ThreadPoolExecutor(max_workers=6) as pool:
            clients = [pool.submit(self.repeat, method, keeps) for method in ("GET", "POST") for keeps in (False, True)]
            clients += [pool.submit(self.read_whole, path) for path in ("/events", "/slow")]
            time.sleep(1)
            status = subprocess.run(command, stdout=sys.stderr, check=False).returncode
            time.sleep(2)
            self.done.set()
            for client in clients:
                client.result()
        return {"status": status, "served": len(self.served), "failures": self.failures, "longest_wait_s": round(max(self.waits), 2)}


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        ThreadingHTTPServer((sys.argv[2], int(sys.argv[3])), Backend).serve_forever()
    else:
        print(json.dumps(Clients(*sys.argv[2:5]).run_during(sys.argv[5:])))
