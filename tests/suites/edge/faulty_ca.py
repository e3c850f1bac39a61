"""A CA that misbehaves on request: a proxy in front of Pebble, which still checks signatures and challenges."""

import base64
import contextlib
import http.client
import json
import math
import ssl
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any, Self

from harness import TIMEOUT_S, EchoServer
from harness.clients import trusting
from harness.pebble import Pebble

# The first segment of each of Pebble's paths.
STEPS = {
    "dir": "directory",
    "nonce-plz": "nonce",
    "sign-me-up": "new-account",
    "my-account": "account",
    "order-plz": "new-order",
    "authZ": "authorization",
    "chalZ": "challenge",
    "my-order": "order",
    "finalize-order": "finalize",
    "certZ": "certificate",
    "revoke-cert": "revoke",
}


@dataclass
class Request:
    step: str
    account: str | None
    payload: dict[str, Any]
    arrived: float = field(default_factory=time.monotonic)


@dataclass
class Response:
    status: int
    body: bytes
    headers: dict[str, str]


# A fault gets a request, and a function that asks Pebble. It returns `None` to leave the request to the next one.
Fault = Callable[[Request, Callable[[], Response]], Response | None]


def problem(status: int, kind: str, retry_after_s: int | None = None) -> Response:
    document = {"type": f"urn:ietf:params:acme:error:{kind}", "detail": "injected", "status": status}
    return Response(status, json.dumps(document).encode(), {"retry-after": str(retry_after_s)} if retry_after_s else {})


def failed_challenge(kind: str) -> Response:
    challenge = {"type": "http-01", "url": "", "token": "t", "status": "invalid", "error": json.loads(problem(400, kind).body)}
    return Response(200, json.dumps(challenge).encode(), {})


def web_page(status: int) -> Response:
    return Response(status, b"<html>maintenance</html>", {"content-type": "text/html"})


class FaultyCa(Pebble):
    """Nodes reach it at `url`. `faults.clear()` mends it."""

    def __init__(self, directory: Path, port: int = 14000, **settings: Any) -> None:
        super().__init__(directory, port, **settings)
        self.environment["PEBBLE_WFE_NONCEREJECT"] = "0"
        self.url = f"https://127.0.0.1:{port + 2000}/dir"
        self.faults: list[Fault] = []
        self.requests: list[Request] = []
        self.accounts: list[str] = []
        self.lock = threading.Lock()

    def __enter__(self) -> Self:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.api_certificate, self.api_certificate.with_suffix(".key"))
        self.proxy = EchoServer(("127.0.0.1", self.port + 2000), Proxy)
        self.proxy.ca = self
        self.proxy.socket = tls.wrap_socket(self.proxy.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.proxy.serve_forever, daemon=True).start()
        return super().__enter__()

    def __exit__(self, *_: object) -> None:
        self.proxy.shutdown()
        self.proxy.server_close()
        self.kill()

    def times(self, step: str) -> list[float]:
        """Returns when the requests of a step have arrived."""
        return [request.arrived for request in self.requests if request.step == step]

    def refuse(self, step: str, response: Response, count: float = math.inf, is_processed: bool = False) -> None:
        """Gives this response to the next requests of a step. With `is_processed`, they take effect nevertheless."""

        def fault(request: Request, forward: Callable[[], Response]) -> Response | None:
            nonlocal count
            if request.step != step or count == 0:
                return None
            count -= 1
            if is_processed:
                forward()
            return response

        self.faults.append(fault)

    def amend(self, step: str, **fields: object) -> None:
        """Sets these fields in Pebble's responses to a step."""

        def fault(request: Request, forward: Callable[[], Response]) -> Response | None:
            if request.step != step:
                return None
            response = forward()
            response.body = json.dumps(json.loads(response.body) | fields).encode()
            return response

        self.faults.append(fault)

    def delay_issuance(self, retry_after_s: int = 1) -> None:
        """Shows finalized orders as `processing`."""

        def fault(request: Request, forward: Callable[[], Response]) -> Response | None:
            if request.step not in ("order", "finalize"):
                return None
            response = forward()
            order = json.loads(response.body)
            if order["status"] in ("processing", "valid"):
                response.body = json.dumps(order | {"status": "processing", "certificate": None}).encode()
                response.headers["retry-after"] = str(retry_after_s)
            return response

        self.faults.append(fault)

    def ignore_challenges(self) -> None:
        """Leaves challenges pending, and asks for a pause of a day."""
        challenge = json.dumps({"type": "http-01", "url": self.url, "token": "t", "status": "pending"})
        self.refuse("challenge", Response(200, challenge.encode(), {"retry-after": "86400"}))

    def accept_bindings_once(self) -> None:
        """Refuses an external account that it has bound before."""
        used = set()

        def fault(request: Request, _: Callable[[], Response]) -> Response | None:
            if "externalAccountBinding" not in request.payload:
                return None
            key_id = decoded(request.payload["externalAccountBinding"]["protected"])["kid"]
            if key_id in used:
                return problem(403, "unauthorized")
            used.add(key_id)
            return None

        self.faults.append(fault)

    def deactivate_accounts(self) -> None:
        """Refuses all requests of the accounts that exist now (RFC 8555, section 7.3.6)."""
        deactivated = set(self.accounts)
        self.faults.append(lambda request, _: problem(403, "unauthorized") if request.account in deactivated else None)


class Proxy(BaseHTTPRequestHandler):
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        ca = self.server.ca
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        signed = json.loads(body or "{}")
        step = STEPS.get(self.path.split("/")[1], "renewal-info")
        request = Request(step, decoded(signed.get("protected", "")).get("kid"), decoded(signed.get("payload", "")))
        with ca.lock:
            ca.requests.append(request)
            responses = (fault(request, lambda: self.forward(body)) for fault in list(ca.faults))
            response = next(filter(None, responses), None)
        response = response or self.forward(body)
        if step == "new-account" and response.status == 201:
            ca.accounts.append(response.headers["location"])
        self.send_response_only(response.status)
        for name, value in (response.headers | {"content-length": str(len(response.body))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else response.body)

    do_HEAD = do_POST = do_GET

    def forward(self, body: bytes) -> Response:
        """Pebble takes its URLs from the header `Host`, so they lead back to the proxy."""
        ca = self.server.ca
        context = trusting(ca.api_certificate.read_text())
        with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", ca.port, timeout=TIMEOUT_S, context=context)) as pebble:
            pebble.request(self.command, self.path, body or None, dict(self.headers))
            response = pebble.getresponse()
            headers = {name.lower(): value for name, value in response.getheaders() if name.lower() != "transfer-encoding"}
            return Response(response.status, response.read(), headers)

    def log_message(self, *_: object) -> None:
        pass


def decoded(part: str) -> dict[str, Any]:
    return json.loads(base64.urlsafe_b64decode(f"{part}==") or "{}")
