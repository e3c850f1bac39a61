"""OpenID providers that misbehave on demand. Each is below a path of one server."""

import base64
import contextlib
import hashlib
import json
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

from harness import TIMEOUT_S, run

ADDRESS = ("127.0.0.1", 9000)
Response = tuple[int, bytes]


class Key:
    def __init__(self, directory: Path, name: str) -> None:
        self.name = name
        self.file = directory / f"{name}.key"
        run("openssl", "genrsa", "-out", self.file, "2048")
        modulus = run("openssl", "rsa", "-in", self.file, "-noout", "-modulus").strip().removeprefix("Modulus=")
        self.jwk = {"kty": "RSA", "kid": name, "e": "AQAB", "n": encoded(bytes.fromhex(modulus))}

    def sign(self, message: str) -> bytes:
        command = ("openssl", "dgst", "-sha256", "-sign", self.file)
        return subprocess.run(command, input=message.encode(), capture_output=True, check=True).stdout


@dataclass
class Provider:
    """`discovery`, `header` and `claims` change what a correct provider sends, and `responses` replace whole endpoints."""

    name: str
    signer: Key
    published: list[Key]
    discovery: dict[str, Any] = field(default_factory=dict)
    header: dict[str, Any] = field(default_factory=dict)
    claims: dict[str, Any] = field(default_factory=dict)
    user_info: dict[str, Any] = field(default_factory=dict)
    responses: dict[str, Callable[[], Response]] = field(default_factory=dict)
    # Refuses a token request without this `client_secret` in its body, and then maybe forgets its code.
    secret_in_body: str | None = None
    spends_refused_codes: bool = False
    # The endpoint, the headers and the form of each request.
    requests: list[tuple[str, dict[str, str], dict[str, str]]] = field(default_factory=list)
    authorizations: dict[str, dict[str, str]] = field(default_factory=dict)

    @property
    def issuer(self) -> str:
        return f"http://{ADDRESS[0]}:{ADDRESS[1]}/{self.name}"

    def authorize(self, url: str, **changes: str) -> str:
        """Returns the URL to which the browser would return from `url`."""
        assert url.startswith(f"{self.issuer}/authorize?"), url
        asked = dict(parse_qsl(urlsplit(url).query))
        code = f"code-{time.monotonic_ns()}"
        self.authorizations[code] = asked
        return f"{asked['redirect_uri']}?{urlencode({'code': code, 'state': asked['state']} | changes)}"

    def respond(self, endpoint: str, form: dict[str, str]) -> Response:
        if endpoint in self.responses:
            return self.responses[endpoint]()
        if endpoint == "token":
            return self.redeem(form)
        urls = {"authorization_endpoint": "authorize", "token_endpoint": "token", "jwks_uri": "keys", "userinfo_endpoint": "user"}
        documents = {
            "openid-configuration": {"issuer": self.issuer}
            | {name: f"{self.issuer}/{path}" for name, path in urls.items()}
            | self.discovery,
            "keys": {"keys": [key.jwk for key in self.published]},
            "user": {"sub": "user-1"} | self.user_info,
        }
        return 200, json.dumps(documents[endpoint]).encode()

    def redeem(self, form: dict[str, str]) -> Response:
        if self.secret_in_body not in (None, form.get("client_secret")):
            if self.spends_refused_codes:
                self.authorizations.pop(form["code"], None)
            return 401, b'{"error": "invalid_client"}'
        asked = self.authorizations.pop(form["code"], None)
        challenge = encoded(hashlib.sha256(form["code_verifier"].encode()).digest())
        if not asked or (asked["code_challenge"], asked["redirect_uri"]) != (challenge, form["redirect_uri"]):
            return 400, b'{"error": "invalid_grant"}'
        header = {"alg": "RS256", "kid": self.signer.name} | self.header
        claims = {
            "iss": self.issuer,
            "aud": asked["client_id"],
            "sub": "user-1",
            "exp": time.time() + 600,
            "nonce": asked["nonce"],
        }
        message = ".".join(encoded(json.dumps(part).encode()) for part in (header, claims | self.claims))
        signature = b"" if header["alg"] == "none" else self.signer.sign(message)
        return 200, json.dumps({"id_token": f"{message}.{encoded(signature)}", "access_token": "access"}).encode()


class Server(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(ADDRESS, Handler)
        self.providers: dict[str, Provider] = {}
        self.has_ended = threading.Event()

    def hang(self) -> Response:
        self.has_ended.wait(TIMEOUT_S)
        return 500, b""

    def handle_error(self, *_: object) -> None:
        """A node closes the connection of a response that is too long or too late."""


class Handler(BaseHTTPRequestHandler):
    server: Server

    def do_GET(self) -> None:
        _, name, *_, endpoint = self.path.split("/")
        form = dict(parse_qsl(self.rfile.read(int(self.headers.get("content-length", "0"))).decode()))
        provider = self.server.providers[name]
        provider.requests.append((endpoint, {key.lower(): value for key, value in self.headers.items()}, form))
        status, body = provider.respond(endpoint, form)
        self.send_response(status)
        if status == 307:
            self.send_header("location", f"{provider.issuer}/elsewhere")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        self.do_GET()

    def log_message(self, *_: object) -> None:
        pass


@contextlib.contextmanager
def serving() -> Iterator[Server]:
    with Server() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            server.has_ended.set()
            server.shutdown()


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()
