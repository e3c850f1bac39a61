"""Mocks of Vertex, Bedrock and Azure, of their token and metadata services, and of a forward proxy."""

import base64
import contextlib
import json
import select
import socket
import ssl
import struct
import threading
import time
import zlib
from collections import Counter, defaultdict
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness import TIMEOUT_S, EchoServer, run
from provider import Handler, Provider, Reply, Request, chunks, completion, message, message_events, stream, text_block, whole

REGION = "eu-central-1"
GOOGLE_SCOPE = "https://www.googleapis.com/auth/cloud-platform"
AZURE_RESOURCE = "https://cognitiveservices.azure.com"
AWS_TOKEN_TYPE = "urn:ietf:params:aws:token-type:aws4_request"
JWT_ASSERTION = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"


def secret_of(name: str) -> str:
    """Every identity in these mocks has a secret that follows from its name."""
    return f"secret+of/{name}"


def signer_of(request: Request, service: str) -> str | None:
    """Returns the id of the key whose signature botocore confirms."""
    authorization = request.headers.get("authorization", "")
    if not authorization.startswith("AWS4-HMAC-SHA256 "):
        return None
    parts = dict(part.split("=", 1) for part in authorization.split(" ", 1)[1].split(", "))
    key_id = parts["Credential"].split("/")[0]
    headers = {name: request.headers[name] for name in parts["SignedHeaders"].split(";")}
    signed = AWSRequest("POST", f"https://{headers['host']}{request.path}", headers, request.body)
    signed.context["timestamp"] = headers["x-amz-date"]
    signer = SigV4Auth(Credentials(key_id, secret_of(key_id)), service, REGION)
    signature = signer.signature(signer.string_to_sign(signed, signer.canonical_request(signed)), signed)
    token = f"session-{key_id}" if "#" in key_id else None
    return key_id if signature == parts["Signature"] and headers.get("x-amz-security-token") == token else None


def aws_caller(subject_token: str, audience: str) -> str | None:
    """Returns whom the call of `GetCallerIdentity` in a token proves to Google."""
    call = json.loads(unquote(subject_token))
    url = urlsplit(call["url"])
    headers = {header["key"].lower(): header["value"] for header in call["headers"]}
    # Google only recommends to sign the audience.
    if "x-goog-cloud-target-resource" not in headers["authorization"]:
        return None
    found = (call["method"], headers["host"], headers["x-goog-cloud-target-resource"])
    signer = signer_of(Request(f"{url.path}?{url.query}", headers, b"", 0), "sts")
    return stem(signer) if signer and found == ("POST", url.hostname, audience) and REGION in url.hostname else None


def frame(headers: dict[str, str], payload: dict) -> bytes:
    """Returns one message of AWS's event stream."""
    head = b"".join(
        struct.pack("B", len(name)) + name.encode() + struct.pack(">BH", 7, len(value)) + value.encode()
        for name, value in headers.items()
    )
    body = json.dumps(payload).encode()
    prelude = struct.pack(">II", 16 + len(head) + len(body), len(head))
    covered = prelude + struct.pack(">I", zlib.crc32(prelude)) + head + body
    return covered + struct.pack(">I", zlib.crc32(covered))


def framed(event: bytes) -> bytes:
    headers = {":event-type": "chunk", ":content-type": "application/json", ":message-type": "event"}
    return frame(headers, {"bytes": base64.b64encode(event.partition(b"data: ")[2].strip()).decode(), "p": "abcd"})


def exception(name: str) -> bytes:
    headers = {":exception-type": name, ":content-type": "application/json", ":message-type": "exception"}
    return frame(headers, {"message": "Too many requests, please wait."})


def frames(*parts: bytes) -> Reply:
    """Splits the frames into chunks that end anywhere."""
    body = b"".join(parts)
    pieces = [body[start : start + 97] for start in range(0, len(body), 97)]
    return Reply(pieces, 200, {"content-type": "application/vnd.amazon.eventstream"})


class Cloud(Provider):
    """Serves the paths of all three clouds. The model's output is the identity of its caller."""

    def reply_to(self, request: Request) -> Reply:
        with contextlib.suppress(IndexError):
            return self.script.pop(0)
        keys = (request.headers.get(name, "").removeprefix("Bearer ") for name in ("authorization", "api-key", "x-api-key"))
        key = next(filter(None, keys), None)
        caller = signer_of(request, "bedrock") if key and key.startswith("AWS4") else key
        if not caller:
            return whole({"message": "The request signature we calculated does not match."}, 403)
        path = urlsplit(request.path).path
        events = message_events(text_block(caller))
        if path.endswith("/invoke-with-response-stream"):
            return frames(*map(framed, events))
        if path.endswith("count-tokens:rawPredict"):
            return whole({"input_tokens": 30})
        if path.endswith(("/invoke", "Predict", "/messages")):
            return stream(*events) if request.json.get("stream") else whole(message(caller))
        return stream(*chunks(caller)) if request.json.get("stream") else whole(completion(caller))


class TokenHandler(Handler):
    def do_GET(self) -> None:
        if "content-length" not in self.headers:
            self.headers["content-length"] = "0"
        self.headers["x-method"] = self.command
        self.do_POST()

    do_PUT = do_GET


class TokenService(Provider):
    """Issues `IDENTITY#NUMBER` to whoever proves that identity. `directory` has the public keys of service accounts."""

    def __init__(self, directory: Path, tls: ssl.SSLContext | None = None) -> None:
        super().__init__("tokens", tls)
        self.RequestHandlerClass = TokenHandler
        self.directory = directory
        self.lifetimes_s: dict[str, int] = defaultdict(lambda: 3600)
        # The identities for which the service is down, and how often they have asked in vain.
        self.down: set[str] = set()
        self.failures: Counter[str] = Counter()
        # Why the service refuses these identities.
        self.reasons: dict[str, str] = {}
        self.issued: Counter[str] = Counter()

    def reply_to(self, request: Request) -> Reply:
        if request.path == "/latest/api/token" and request.headers.get("x-method") == "PUT":
            return Reply([b"metadata-session"])
        if request.path.startswith("/latest/") and request.headers.get("x-aws-ec2-metadata-token") != "metadata-session":
            return Reply([], 401)
        if request.path.endswith("/availability-zone"):
            return Reply([f"{REGION}b".encode()])
        if request.path.rstrip("/").endswith("/security-credentials"):
            return Reply([b"machine"])
        identity, respond = self.identify(request)
        if not identity:
            return whole({"error": "invalid_grant", "error_description": request.body.decode()}, 400)
        if identity in self.reasons:
            self.failures[identity] += 1
            description = f"{self.reasons[identity]} {request.body.decode()}\r\nTrace ID: {self.failures[identity]}"
            return whole({"error": "invalid_grant", "error_description": description}, 400)
        if identity in self.down:
            self.failures[identity] += 1
            return whole({}, 503)
        self.issued[identity] += 1
        return respond(f"{identity}#{self.issued[identity]}", self.lifetimes_s[identity])

    def identify(self, request: Request) -> tuple[str | None, Callable[[str, int], Reply]]:
        headers = request.headers
        url = urlsplit(request.path)
        form = dict(parse_qsl(request.body.decode()) + parse_qsl(url.query))
        grant = form.get("grant_type", "").rpartition(":")[2]
        if grant == "jwt-bearer":
            return self.service_account(form["assertion"]), oauth
        if grant == "token-exchange" and form["scope"] == GOOGLE_SCOPE:
            if form["subject_token_type"] == AWS_TOKEN_TYPE:
                caller = aws_caller(form["subject_token"], form["audience"])
                return caller and f"federated-{caller}", oauth
            return f"federated-{stem(form['subject_token'])}", oauth
        if url.path.endswith(":generateAccessToken"):
            return f"impersonated-by-{stem(headers['authorization'].removeprefix('Bearer '))}", impersonation
        if url.path.startswith("/computeMetadata/") and headers.get("metadata-flavor") == "Google":
            return "google-machine", oauth
        if form.get("Action") == "AssumeRole" and (signer := signer_of(request, "sts")):
            return "-".join(filter(None, [form["RoleArn"], "of", stem(signer), form.get("ExternalId")])), sts
        if form.get("Action") == "AssumeRoleWithWebIdentity":
            return f"{form['RoleArn']}-of-{form['WebIdentityToken']}", sts
        if url.path.endswith("/security-credentials/machine"):
            return "aws-machine", aws_metadata
        if url.path == "/v1/credentials":
            return f"container-of-{headers['authorization']}", aws_metadata
        if url.path == "/directory/oauth2/v2.0/token" and form["scope"] == f"{AZURE_RESOURCE}/.default":
            if form.get("client_assertion_type") == JWT_ASSERTION:
                return f"{form['client_id']}-of-{form['client_assertion']}", oauth
            return form["client_id"] if form["client_secret"] == secret_of(form["client_id"]) else None, oauth
        if url.path == "/metadata/identity/oauth2/token" and headers.get("metadata") and form["resource"] == AZURE_RESOURCE:
            return "azure-machine", lambda token, lifetime_s: whole({"access_token": token, "expires_in": str(lifetime_s)})
        return None, oauth

    def service_account(self, assertion: str) -> str | None:
        signed, _, signature = assertion.rpartition(".")
        header, claims = (json.loads(unpadded(part)) for part in signed.split("."))
        file = self.directory / f"signature-{threading.get_ident()}"
        file.write_bytes(unpadded(signature))
        run("openssl", "dgst", "-sha256", "-prverify", self.directory / "account.key", "-signature", file, stdin=signed)
        is_valid = header["alg"] == "RS256" and claims["scope"] == GOOGLE_SCOPE and claims["iat"] <= time.time() < claims["exp"]
        return claims["iss"] if is_valid else None


def stem(token: str) -> str:
    return token.partition("#")[0]


def unpadded(text: str) -> bytes:
    return base64.urlsafe_b64decode(text + "==")


def timestamp(lifetime_s: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + lifetime_s))


def oauth(token: str, lifetime_s: int) -> Reply:
    return whole({"access_token": token, "token_type": "Bearer", "expires_in": lifetime_s})


def impersonation(token: str, lifetime_s: int) -> Reply:
    return whole({"accessToken": token, "expireTime": timestamp(lifetime_s)})


def aws_keys(key_id: str, lifetime_s: int) -> dict[str, str]:
    return {"AccessKeyId": key_id, "SecretAccessKey": secret_of(key_id), "Expiration": timestamp(lifetime_s)}


def aws_metadata(key_id: str, lifetime_s: int) -> Reply:
    return whole(aws_keys(key_id, lifetime_s) | {"Code": "Success", "Token": f"session-{key_id}"})


def sts(key_id: str, lifetime_s: int) -> Reply:
    keys = aws_keys(key_id, lifetime_s) | {"SessionToken": f"session-{key_id}"}
    elements = "".join(f"<{name}>{value}</{name}>" for name, value in keys.items())
    return Reply([f"<Response><Result><Credentials>{elements}</Credentials></Result></Response>".encode()])


class ForwardProxy(EchoServer):
    """Connects every name to 127.0.0.1, for the one user that it knows."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), ProxyHandler)
        self.url = f"http://node:p%40ssword@127.0.0.1:{self.server_port}"
        self.tunnels: list[str] = []
        threading.Thread(target=self.serve_forever, args=[None], daemon=True).start()


class ProxyHandler(BaseHTTPRequestHandler):
    def do_CONNECT(self) -> None:
        host, _, port = self.path.rpartition(":")
        is_known = self.headers["proxy-authorization"] == f"Basic {base64.b64encode(b'node:p@ssword').decode()}"
        if not is_known or host.startswith("blocked."):
            self.send_error(403 if is_known else 407)
            return
        self.server.tunnels.append(host)
        with socket.create_connection(("127.0.0.1", int(port))) as server:
            self.send_response(200)
            self.end_headers()
            peers = {server: self.connection, self.connection: server}
            while ready := select.select(list(peers), [], [], 2 * TIMEOUT_S)[0]:
                if not (received := ready[0].recv(65536)):
                    return
                peers[ready[0]].sendall(received)

    def log_message(self, *_: object) -> None:
        pass
