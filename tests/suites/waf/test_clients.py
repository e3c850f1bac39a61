"""Ordinary traffic of real clients, through a tunnel. It passes by default, or with the exclusion that the guide names."""

import base64
import json
import random
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import urlopen

import anthropic
import grpc
import openai
import websockets.sync.client
import websockets.sync.server
from case import ATTACK, WafCase
from harness import TIMEOUT_S, Process, run
from messages import FORM, Request, multipart, post
from servers import IS_VERSION_3

PROSE = "Dear team, I'd like to order 2 chairs (oak, 50% off) and a table. Can you deliver by 5 pm?\n\nThanks & regards"
MARKDOWN = "# Chairs\n\n- **Oak**\n- _Pine_\n"
LINK = "See [the list](https://shop.example/chairs?page=2)."
GRAPHQL = "query Orders($first: Int) { orders(first: $first) { id total } }"
COMMAND = "Run `ls -l`, and then open ../notes/index.txt"
HTTP2 = 'pools.eu-central.protocol = "http2"'
TENANTS = "shop", "prompts", "text", "socket", "grpc", "grpc-default", "grpc-detect", "etcd"


class Clients(WafCase):
    @classmethod
    def prepare(cls):
        cls.add_tenant("prompts", 'waf.skip_fields = ["json:/messages", "json:/system", "json:/tools", "json:/input"]')
        cls.add_tenant("fields", 'waf.skip_fields = ["json:/text", "json:/query"]')
        cls.add_tenant("text", "waf.skip_rules = [920420]")
        cls.add_tenant("files", "waf.skip_rules = [911100, 920120]")
        cls.add_tenant("socket", "waf = true", backend="127.0.0.1:3001")
        for tenant, rules in ("grpc", "waf.body = false"), ("grpc-default", "waf = true"), ("grpc-detect", 'waf.mode = "detect"'):
            cls.add_tenant(tenant, rules, HTTP2, backend="127.0.0.1:3002")
        cls.add_tenant("etcd", "waf = true", HTTP2, backend="127.0.0.1:2379")
        # The mount ends with the namespace of the tests.
        hosts = cls.directory / "hosts"
        hosts.write_text("127.0.0.1 localhost\n" + "".join(f"{cls.edge.address} {tenant}.test\n" for tenant in TENANTS))
        run("mount", "--bind", hosts, "/etc/hosts")

    def test_prose_markdown_and_tokens(self):
        chance = random.Random(1)
        parts = b'{"alg":"RS256"}', b'{"sub":"user-7","scope":"orders:read"}', chance.randbytes(256)
        token = ".".join(base64.urlsafe_b64encode(part).decode().rstrip("=") for part in parts)
        session = "|1700000000|".join(base64.urlsafe_b64encode(chance.randbytes(size)).decode() for size in (400, 32))
        for request in (
            post({"text": PROSE}),
            post({"text": MARKDOWN}),
            post(urlencode({"text": PROSE}), FORM),
            Request(headers=[("authorization", f"Bearer {token}"), ("cookie", f"token={token}; _oauth2_proxy={session}")]),
            Request("/authorize?" + urlencode({"redirect_uri": "https://shop.test/oauth2/callback", "scope": "openid email"})),
        ):
            with self.subTest():
                self.expect(200, request)

    def test_code_and_links_need_their_field_skipped(self):
        for body, status in (
            ({"text": COMMAND}, 403),
            ({"text": LINK}, 403 if IS_VERSION_3 else 200),
            ({"query": GRAPHQL, "variables": {"first": 5}}, 403),
        ):
            self.expect(status, post(body))
            self.expect(200, post(body), "fields")

    def test_quotes_in_file_names_and_other_methods_need_a_rule_skipped(self):
        for request in multipart("hello", 'name="file"; filename="\'today\'.txt"'), Request(method="PROPFIND"):
            self.expect(403, request)
            self.expect(200, request, "files")

    def test_curl(self):
        for options in (
            [],
            ["--head"],
            ["--http1.0"],
            ["--http2"],
            ["--http2-prior-knowledge", "--compressed", "--user", "app:secret"],
            ["--range", "0-1"],
            ["--data-urlencode", f"text={PROSE}"],
            ["--json", json.dumps({"text": PROSE})],
            ["--form", f"file=@{__file__};filename=notes.txt"],
        ):
            run("curl", "--fail", "--silent", "--show-error", *options, "http://shop.test/orders")

    def test_chromium(self):
        self.backend.page = Path(__file__).with_name("page.html").read_bytes()
        run(
            *("chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking"),
            *("--virtual-time-budget=10000", "--dump-dom", "http://shop.test/page"),
            DBUS_SESSION_BUS_ADDRESS="disabled:",
            DBUS_SYSTEM_BUS_ADDRESS="disabled:",
        )
        self.assertLessEqual({"/upload", "/orders/7", "/orders/8", "/login"}, {each.target for each in self.backend.requests})

    def test_node_needs_an_exclusion_only_for_plain_text(self):
        script = """
            const form = new FormData();
            form.append("file", new Blob(["hello"]), "notes.txt");
            const json = new Blob(["{}"], { type: "application/json" });
            for (const [tenant, body] of [["shop", json], ["shop", form], ["shop", "hello"], ["text", "hello"]]) {
                console.log((await fetch(`http://${tenant}.test/`, { method: "POST", body })).status);
            }"""
        self.assertEqual(run("node", "--input-type=module", stdin=script).split(), ["200", "200", "403", "200"])

    def test_model_sdks_need_an_exclusion_for_prompts_about_code(self):
        def chat(tenant, messages):
            with openai.OpenAI(base_url=f"http://{tenant}.test/v1", api_key="key") as client:
                client.chat.completions.create(model="small", messages=messages)

        def message(tenant, messages):
            with anthropic.Anthropic(base_url=f"http://{tenant}.test", api_key="key") as client:
                client.messages.create(model="small", max_tokens=10, messages=messages)

        for sdk, call in (openai, chat), (anthropic, message):
            call("shop", [{"role": "user", "content": PROSE}])
            call("prompts", [{"role": "user", "content": COMMAND}])
            with self.assertRaises(sdk.PermissionDeniedError):
                call("shop", [{"role": "user", "content": COMMAND}])

    def test_each_event_arrives_before_the_next_is_sent(self):
        with urlopen("http://shop.test/events", timeout=TIMEOUT_S) as response:
            for event in b"data: first\n\n", b"data: <script>second</script>\n\n":
                self.backend.events.put(event)
                self.assertEqual(response.read(len(event)), event)
            self.backend.events.put(None)

    def test_websocket_handshake_is_inspected_but_no_message(self):
        with websockets.sync.server.serve(lambda peer: peer.send(peer.recv()), "127.0.0.1", 3001) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            for node in self.fleet.nodes:
                address = node.address, 80
                with websockets.sync.client.connect("ws://socket.test/", sock=socket.create_connection(address)) as client:
                    client.send(COMMAND)
                    self.assertEqual(client.recv(TIMEOUT_S), COMMAND)
                with self.assertRaisesRegex(websockets.InvalidStatus, "403"):
                    websockets.sync.client.connect(f"ws://socket.test{ATTACK.target}", sock=socket.create_connection(address))

    def test_grpcio_passes_by_default(self):
        def converse(tenant):
            answered = threading.Event()

            def messages():
                yield b"first"
                answered.wait(TIMEOUT_S)
                yield b"second"

            with grpc.insecure_channel(f"{tenant}.test:80") as channel:
                for reply in channel.stream_stream("/shop.Orders/Chat")(messages(), timeout=TIMEOUT_S / 2):
                    answered.set()
                    yield reply

        methods = {
            "Chat": grpc.stream_stream_rpc_method_handler(lambda messages, _: messages),
            "Greet": grpc.stream_stream_rpc_method_handler(lambda *_: iter([b"hello"])),
        }
        server = grpc.server(ThreadPoolExecutor(2), handlers=[grpc.method_handlers_generic_handler("shop.Orders", methods)])
        server.add_insecure_port("127.0.0.1:3002")
        server.start()
        self.addCleanup(server.stop, None)
        for tenant in "grpc", "grpc-default", "grpc-detect":
            self.assertEqual(list(converse(tenant)), [b"first", b"second"])
        with grpc.insecure_channel("grpc-default.test:80") as channel:
            call = channel.unary_unary("/shop.Orders/Chat")
            self.assertTrue(call(bytes(300_000), timeout=TIMEOUT_S) == bytes(300_000))
            self.assertEqual(list(channel.stream_stream("/shop.Orders/Chat")(iter([]), timeout=TIMEOUT_S)), [])
            # This client sends nothing until the server has.
            greeted = threading.Event()
            self.assertEqual(next(channel.stream_stream("/shop.Orders/Greet")(iter(greeted.wait, True), TIMEOUT_S)), b"hello")
            greeted.set()
            with self.assertRaises(grpc.RpcError) as refusal:
                call(b"first", metadata=[("x-note", "../../notes")], timeout=TIMEOUT_S)
        self.assertEqual(refusal.exception.code(), grpc.StatusCode.PERMISSION_DENIED)

        # The type alone exempts nothing: the pool must speak HTTP/2, and the body consist of messages.
        message = b"\0\0\0\0\1a"
        for tenant, body in ("shop", message), ("grpc-default", b'{"a":1}'), ("grpc-default", message + b"&a=1"):
            response = self.send(post(body, "application/grpc", "/shop.Orders/Chat"), tenant)
            self.assertIn("waf-", response.headers["proxy-status"])

    def test_etcdctl(self):
        with Process(self.directory / "etcd.log", "etcd", f"--data-dir={self.directory}/etcd") as etcd:
            etcd.until("etcd is ready", lambda: run("etcdctl", "--endpoints=127.0.0.1:2379", "put", "note", COMMAND))
            self.assertIn(COMMAND, run("etcdctl", "--endpoints=etcd.test:80", "--command-timeout=60s", "get", "note"))
