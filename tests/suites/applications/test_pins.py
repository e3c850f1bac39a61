"""Hand-backs in each protocol, tokens with a pin, and refusals. Germany and the USA have backends, and Japan only an edge."""

import itertools
import queue
import random
import secrets
import socket
import time
from collections.abc import Callable

import grpc
import regional
import websockets.sync.client
from harness import TIMEOUT_S, Case, Fleet, Node, eventually, run
from messages import Request, Response, chunked, http1, http2
from regional import OTHER, PIN, PORTS, REPLAY, Directory, receipt
from tokens import ISSUER, Issuer

TENANT = """version = 1
id = "{id}"
match = [{{ host = "{id}.test" }}]
residency.allow = ["any"]
pins = {{ de = ["country:DE"], us = ["country:US"] }}
pools.eu-central = {{ backends = ["{de}"], protocol = "{protocol}" }}
pools.us-east = {{ backends = ["{us}"], protocol = "{protocol}" }}
"""
PAYROLL = 'route = [{ path_prefix = "/payroll", residency = { allow = ["country:DE"], receive = "any" } }]'
TOKENS = f"""access = "consumers"
consumers.web = {{ issuer = "{ISSUER}", audience = ["shop"], jwks = "file:keys.json", cookie = "token", pin_claim = "region" }}
"""


class Pins(Case):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        settings = 'otlp = { endpoint = "http://{address}:4318", signals = ["traces", "logs"] }'
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, settings, ["eu-central", "us-east", "ap-northeast"]))
        cls.german, cls.american, cls.japanese = cls.fleet.nodes
        cls.nodes = {"de": cls.german, "us": cls.american}
        cls.users, cls.issuer = Directory(), Issuer(cls.directory)
        cls.exports = {node: [] for node in cls.fleet}
        for node, exports in cls.exports.items():
            cls.enterClassContext(regional.collector(node.address, exports))
        for pin, node in cls.nodes.items():
            for backend in regional.http_backend, regional.websocket_backend, regional.grpc_backend:
                cls.enterClassContext(backend(node.address, pin, cls.users))
        cls.fleet.write("keys.json", cls.issuer.key_set())
        cls.add_tenant("web", "http", PAYROLL)
        cls.add_tenant("api", "http", TOKENS)
        cls.add_tenant("socket", "websocket")
        cls.add_tenant("grpc", "grpc")
        run("graticule", "check", cls.fleet.documents)
        cls.fleet.start()

    @classmethod
    def add_tenant(cls, tenant: str, kind: str, keys: str = "") -> None:
        backends = {pin: f"{node.address}:{PORTS[kind]}" for pin, node in cls.nodes.items()}
        text = TENANT.format(id=tenant, protocol="http2" if kind == "grpc" else "http1", **backends)
        cls.fleet.write(f"tenants/{tenant}.toml", text + keys)

    def setUp(self) -> None:
        self.fleet.until_connected()

    def check_hand_backs(self, call: Callable[[Node, str], str]) -> None:
        """`call` makes a user's request at an edge, and returns the pin of the server that has answered."""

        def events(edge: Node, user: str) -> list[str]:
            self.assertEqual(call(edge, user), self.users.homes[user])
            return self.users.take_events(user)

        with self.subTest("by the edge's own backend"):
            self.assertEqual(events(self.german, user := new_user()), ["de hands back", "us acts"])
            self.assertEqual(events(self.german, user), ["us acts"])
        with self.subTest("through a tunnel to the edge's own backend, after a move"):
            self.users.homes[user] = "de"
            self.assertEqual(events(self.german, user), ["us hands back", "de acts"])
            self.assertEqual(events(self.german, user), ["de acts"])
        with self.subTest("from one tunnel to another"):
            seen, home = events(self.japanese, user := new_user()), self.users.homes[user]
            self.assertEqual(seen, [f"{OTHER[home]} hands back", f"{home} acts"])

    def post(self, edge: Node, user: str, path="/", body=b"hello", headers=(), tenant="web", protocol=http1) -> Response:
        return protocol((edge.address, 80), f"{tenant}.test", Request(path, [("x-user", user), *headers], body, "POST"))

    def served_by(self, response: Response, body: bytes = b"hello") -> str:
        pin = response.body.decode().partition(" ")[0]
        self.assertEqual((response.status, response.body.decode()), (200, receipt(pin, body)))
        self.assertFalse(response.headers.keys() & {PIN, REPLAY})
        return pin

    def assert_refused(self, response: Response, status: int, reason: str, user: str, events: list[str]) -> None:
        self.assertEqual(response.status, status, response.body)
        self.assertIn(f'details="{reason}"', response.headers["proxy-status"])
        self.assertFalse(response.headers.keys() & {PIN, REPLAY})
        self.assertEqual(self.users.take_events(user), events)

    def test_post_in_each_version_of_http(self) -> None:
        body = random.randbytes(300_000)
        for protocol in http1, chunked, http2:
            with self.subTest(protocol.__name__):
                self.check_hand_backs(
                    lambda edge, user, protocol=protocol: self.served_by(self.post(edge, user, body=body, protocol=protocol), body)
                )

    def test_http2_client_brings_its_pin_to_other_edges(self) -> None:
        session = f"session={(user := new_user())}"
        first = self.post(self.german, user, headers=[("cookie", session)], protocol=http2)
        self.assertEqual(self.users.take_events(user), ["de hands back", "us acts"])
        self.users.homes[user] = "de"
        cookies = [("cookie", f"{session}; {first.headers['set-cookie'].partition(';')[0]}")]
        second = self.post(self.japanese, user, headers=cookies, protocol=http2)
        self.assertEqual(self.users.take_events(user), ["us hands back", "de acts"])
        cookies = [("cookie", f"{session}; {second.headers['set-cookie'].partition(';')[0]}")]
        self.assertEqual(self.served_by(self.post(self.american, user, headers=cookies, protocol=http2)), "de")
        self.assertEqual(self.users.take_events(user), ["de acts"])

    def test_websocket(self) -> None:
        def call(edge: Node, user: str) -> str:
            stream = socket.create_connection((edge.address, 80))
            with websockets.sync.client.connect("ws://socket.test/", sock=stream, additional_headers={"x-user": user}) as client:
                self.assertNotIn(PIN, client.response.headers)
                return self.converse(client.send, lambda: client.recv(TIMEOUT_S))

        self.check_hand_backs(call)

    def test_unary_grpc_call(self) -> None:
        def call(edge: Node, user: str) -> str:
            with channel_to(edge) as channel:
                answer, details = channel.unary_unary("/test/Ask").with_call(b"hello", TIMEOUT_S, [("x-user", user)])
                self.assertNotIn(PIN, dict(details.initial_metadata()))
                return answer.decode().removesuffix(" hello")

        self.check_hand_backs(call)

    def test_streaming_grpc_call(self) -> None:
        def call(edge: Node, user: str) -> str:
            messages = queue.Queue()
            with channel_to(edge) as channel:
                answers = channel.stream_stream("/test/Chat")(iter(messages.get, None), TIMEOUT_S, [("x-user", user)])
                pin = self.converse(lambda text: messages.put(text.encode()), lambda: next(answers).decode())
                messages.put(None)
                self.assertEqual((list(answers), answers.code()), ([], grpc.StatusCode.OK))
                return pin

        self.check_hand_backs(call)

    def converse(self, send: Callable[[str], None], receive: Callable[[], str]) -> str:
        """Sends each message only after the answer to the one before, and returns the pin of the server."""
        answers = []
        for text in "one", "two", "three":
            send(text)
            answers.append(receive())
        pin = answers[0].partition(" ")[0]
        self.assertEqual(answers, [f"{pin} one", f"{pin} two", f"{pin} three"])
        return pin

    def test_upload_of_50_mb_that_is_handed_back_unread(self) -> None:
        file, body = self.directory / "upload", random.randbytes(50_000_000)
        file.write_bytes(body)
        for version in "--http1.1", "--http2-prior-knowledge":

            def call(edge: Node, user: str, version: str = version) -> str:
                headers = "-H", "host: web.test", "-H", f"x-user: {user}"
                text = run("curl", "-sS", version, *headers, "--data-binary", f"@{file}", f"http://{edge.address}/")
                return self.served_by(Response(200, {}, text.encode()), body)

            with self.subTest(version):
                self.check_hand_backs(call)

    def test_token_names_the_pin_of_its_first_request(self) -> None:
        for pin in self.nodes:
            for edge in self.fleet:
                for name, prefix in ("cookie", "theme=dark; token="), ("authorization", "Bearer "):
                    with self.subTest(pin=pin, edge=edge.name, header=name):
                        self.users.homes[user := new_user()] = pin
                        headers = [(name, prefix + self.issuer.token("", sub=user, region=pin))]
                        self.assertEqual(self.served_by(self.post(edge, user, headers=headers, tenant="api")), pin)
                        self.assertEqual(self.users.take_events(user), [f"{pin} acts"])

    def test_records_stay_within_the_pin(self) -> None:
        homes, exported = {}, {}
        for edge, pin in itertools.product(self.fleet, self.nodes):
            self.users.homes[with_token := new_user()] = pin
            valid, expired = (self.issuer.token("", region=pin, exp=int(time.time()) + life) for life in (3600, -3600))
            requests = [(user := new_user(), "web", "", 200), (user, "web", "", 200)]
            for user, tenant, token, status in *requests, (with_token, "api", valid, 200), (with_token, "api", expired, 401):
                trace = secrets.token_hex(16)
                headers = [("traceparent", f"00-{trace}-0000000000000001-01"), ("cookie", f"token={token}")]
                self.assertEqual(self.post(edge, user, f"/{trace}", headers=headers, tenant=tenant).status, status)
                home = self.nodes[self.users.homes[user]]
                homes[trace] = [home.name]
                # Another region's edge refuses the expired token itself, and forwards its record only for the access log.
                exported[trace] = homes[trace] if status == 200 or edge is home else []

        def places(read: Callable[[Node], bytes]) -> dict[str, list[str]]:
            return {trace: [node.name for node in self.fleet if trace.encode() in read(node)] for trace in homes}

        def spans(node: Node) -> bytes:
            return b"".join(export for export in self.exports[node] if b"resourceSpans" in export)

        def access_log(node: Node) -> bytes:
            return (node.home / "access.jsonl").read_bytes()

        eventually("the spans have arrived", lambda: all(found or not exported[trace] for trace, found in places(spans).items()))
        eventually("the refusals have arrived", lambda: all(places(access_log).values()))
        # A node that stops sends all that it still has.
        for node in self.fleet:
            node.stop()
        self.fleet.start()
        self.assertEqual(places(lambda node: b"".join(self.exports[node])), exported)
        self.assertEqual(places(access_log), homes)

    def test_loop_is_refused(self) -> None:
        events = ["de hands back", "us hands back", "de hands back"]
        self.assert_refused(self.post(self.german, "nomad"), 508, "replay-loop", "nomad", events)

    def test_unknown_pin_is_refused(self) -> None:
        for home in "mars", "DE", "us; until=never":
            self.users.homes[user := new_user()] = home
            self.assert_refused(self.post(self.german, user), 502, "pin-invalid", user, ["de hands back"])
        headers = [("cookie", f"token={self.issuer.token('', region='mars')}")]
        self.assert_refused(self.post(self.german, user, headers=headers, tenant="api"), 502, "pin-invalid", user, [])

    def test_forbidden_pin_is_refused(self) -> None:
        headers = [("cookie", f"token={self.issuer.token('', region='de')}")]
        for edge in self.fleet:
            with self.subTest("by the tenant's rules", edge=edge.name):
                self.assert_refused(self.post(edge, user := new_user(), "/payroll"), 403, "pin-forbidden", user, ["de hands back"])
                self.assert_refused(self.post(edge, user, "/payroll"), 403, "pin-forbidden", user, [])
            with self.subTest("by the token", edge=edge.name):
                response = self.post(edge, user := new_user(), headers=headers, tenant="api")
                self.assert_refused(response, 403, "pin-forbidden", user, ["de hands back"])

    def test_forged_header_is_refused(self) -> None:
        for name in REPLAY, PIN:
            for protocol in http1, http2:
                response = self.post(self.german, user := new_user(), headers=[(name, "us")], protocol=protocol)
                self.assert_refused(response, 400, "pin-forged", user, [])

    def test_body_that_was_read_beyond_what_is_kept_is_refused(self) -> None:
        """After a move, 16 MiB are kept."""
        body = random.randbytes(20_000_000)
        self.users.homes[user := new_user()] = "de"
        self.post(self.german, user)
        self.users.homes[user] = "us"
        response = self.post(self.german, user, "/read-first", body)
        self.assert_refused(response, 503, "replay-too-large", user, ["de acts", "de hands back"])
        self.assertIn("retry-after", response.headers)
        self.assertEqual(self.served_by(self.post(self.german, user, "/read-first", body), body), "us")
        self.assertEqual(self.users.take_events(user), ["us acts"])


def new_user() -> str:
    return secrets.token_hex(8)


def channel_to(edge: Node) -> grpc.Channel:
    return grpc.insecure_channel(edge.http_address, [("grpc.default_authority", "grpc.test"), ("grpc.enable_retries", 0)])
