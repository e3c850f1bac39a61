"""The SaaS example with HTTPS and defaults: no node outside a customer's regions reads its requests, or has its keys."""

import contextlib
import json
import secrets
import shutil
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

from browser import Chromium
from connections import Http2, Http3
from harness import Case, EchoServer, Fleet, Node, backend, eventually, new_signer, self_signed
from harness.clients import connect, exchange, serial
from harness.customers import call
from harness.pebble import NameServer, Pebble, acme_settings, certificate_file
from harness.residue import encodings, files, memory, search

EXAMPLE = Path(__file__).parents[3] / "terraform/examples/saas/documents"
COLLECTOR_PORT = 4318
SHARED_PLAN = """version = 1
pools = "app"
access = "consumers"
match = [{ host = "api.test", api_key = true }]
residency.allow = ["set:EU"]
"""
# The host of each kind of restricted customer, with its tenant.
HOSTS = {
    "classed.eu.app.test": "classed",
    "mixed.app.test": "mixed",
    "www.shop.test": "classed",
    "api.test": "sharing",
    "bank.test": "bank",
}


class Residency(Case):
    """The wildcards and the bank's certificate are files. The other hosts get theirs from Pebble."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.enterClassContext(backend())
        cls.exported = cls.enterClassContext(collector())
        cls.names = cls.enterClassContext(NameServer(cls.directory))
        cls.pebble = cls.enterClassContext(Pebble(cls.directory))
        root, signup = (new_signer(cls.directory / f"{name}.key") for name in ("root", "signup"))
        settings = f'history.root = ["{root}"]\nadmin.signing_key = "../signup.key"\n{acme_settings(cls.pebble.authority())}\n'
        settings += 'ingress.http3 = true\ningress.certificates = "tls"\n'
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, settings))
        *cls.inside, cls.outside = cls.fleet.nodes
        with (cls.outside.home / "node.toml").open("a") as config:
            config.write(f'\n[otlp]\nendpoint = "http://127.0.0.1:{COLLECTOR_PORT}"\nprotocol = "http/json"\n')
            config.write('signals = ["traces", "logs"]\nregion = "us-east"\n')
        cls.write_documents(signup)
        cls.write_certificates()
        for host in "www.shop.test", "api.test":
            cls.names.add(host, cls.outside.address)
        cls.fleet.start_history(all_vote=False)
        cls.sign_up_customers()

    @classmethod
    def write_documents(cls, signup_key: str) -> None:
        documents = cls.fleet.documents
        shutil.copytree(EXAMPLE, documents, dirs_exist_ok=True)
        for file in documents.glob("*/*.toml"):
            file.write_text(file.read_text().replace(".localhost", ".test"))
        cls.fleet.write("plans/shared.toml", SHARED_PLAN)
        with (documents / "fleet.toml").open("a") as text:
            text.writelines(f'pools.app.{node.region}.backends = ["127.0.0.1:3000"]\n' for node in cls.fleet)
            text.write(f'signers.signup = {{ key = "{signup_key}", plans = ["pro", "eu", "shared"] }}\n')
        cls.fleet.add_tenant("bank", 'residency.allow = ["set:EU"]')

    @classmethod
    def write_certificates(cls) -> None:
        pairs = cls.directory / "pairs"
        cls.wide = self_signed(pairs, "wide", "DNS:*.app.test,DNS:*.portal.test,DNS:www.test")
        cls.restricted = [self_signed(pairs, "eu", "DNS:*.eu.app.test,DNS:*.eu.portal.test"), self_signed(pairs, "bank.test")]
        for node in cls.fleet:
            (node.home / "tls").mkdir()
            for pair in [cls.wide, *(cls.restricted if node in cls.inside else [])]:
                for file in pair:
                    shutil.copy(file, node.home / "tls")
        cls.roots = cls.directory / "roots.pem"
        cls.roots.write_text("".join(file.read_text() for file in (*pairs.glob("*.pem"), cls.pebble.roots)))

    @classmethod
    def sign_up_customers(cls) -> None:
        def change(method: str, path: str, body: object = None) -> Any:
            status, answer = call(cls.inside[0], method, path, body)
            assert status in (200, 201), answer
            return answer

        cls.keys = {"bank": "none"}
        for tenant, document in {
            "open": {"plan": "pro", "residency": {"allow": ["any"]}},
            "mixed": {"plan": "pro", "residency": {"allow": ["set:EU"]}},
            "classed": {"plan": "eu"},
            "sharing": {"plan": "shared"},
            "neighbour": {"plan": "shared"},
        }.items():
            eventually(f"{tenant} has signed up", lambda tenant=tenant, document=document: change("PUT", tenant, document))
            cls.keys[tenant] = change("POST", f"{tenant}/consumers/app/keys", {"name": "first"})["key"]
        records = change("PUT", "classed/domains/www.shop.test")["records"]
        [proof] = (record for record in records if record["type"] == "TXT")
        cls.names.replace_text(proof["name"], proof["value"])
        eventually("the domain is proven", lambda: change("POST", "classed/domains/www.shop.test/check")["status"] != "unproven")
        for host in "www.shop.test", "api.test":
            cls.pebble.until_served(cls.fleet.nodes, host)

    def test_every_node_serves_every_customer_and_none_outside_has_a_trace(self) -> None:
        marker, control = secrets.token_hex(16), secrets.token_hex(16)
        for host, tenant in HOSTS.items():
            for node in self.fleet:
                with self.subTest(host=host, node=node.name):
                    for request in self.over_each_protocol(node, host, f"/{marker}", self.keys[tenant]):
                        self.assertEqual(request["x-graticule-tenant"], tenant)
                        self.assertRegex(request["via"], r"^[\d.]+ eu-")
        for portal in "classed.eu.portal.test", "mixed.portal.test":
            self.assertEqual(self.enterContext(Http2(self.outside.address, portal, self.roots)).get(f"/logo?{marker}").status, 200)
        # The same searches must find a customer that may be served there.
        self.over_tcp(self.outside, "open.app.test", f"/{control}", self.keys["open"])
        self.assert_outside_has_only(control, marker)

        keys = [key for _, key in self.restricted] + [certificate_file(self.inside[0], host) for host in ("www.shop.test", "api.test")]
        needles = {str(key): encodings(key) for key in keys}
        self.assertEqual(search(needles, files(self.inside[0])), set(needles))
        self.assertEqual(search(needles, files(self.outside), memory(self.outside)), set())
        self.assertEqual(self.pebble.orders(), 2, "no sign-up below a wildcard has an order")
        self.assertNotIn("key-outside-regions", self.outside.get("/v1/problems"))

    def test_chromium_does_not_reuse_the_connection_of_a_wider_customer(self) -> None:
        marker, control = secrets.token_hex(16), secrets.token_hex(16)
        options = "{mode: 'no-cors', credentials: 'include'}"
        browser = self.enterContext(Chromium(self.wide[0], {"*.test": self.outside.address}, ["open.app.test:1", "mixed.app.test:1"]))
        with browser.tab("https://www.test/") as tab:
            for _ in range(5):
                for host, text in ("open.app.test", control), ("mixed.app.test", marker):
                    tab.run(f"await fetch('https://{host}/{text}', {options})")
            self.assertEqual(tab.run("return performance.getEntriesByType('navigation')[0].nextHopProtocol"), "http/1.1")
            self.assert_outside_has_only(control, marker)

    def test_request_on_a_reused_connection_is_refused(self) -> None:
        # This client offers only HTTP/2.
        client = self.enterContext(Http2(self.outside.address, "open.app.test", self.roots))
        self.assertEqual(client.get(host="mixed.app.test", x_api_key=self.keys["mixed"]).refusal(), (421, "misdirected"))

    def test_node_without_the_key_redirects_cleartext(self) -> None:
        def status(host: str) -> int:
            return exchange(self.outside.http_address, "GET", "/", {"host": host}).status

        for host in HOSTS:
            eventually(f"{host} is redirected", lambda host=host: status(host) == 308)

    def test_sign_up_cannot_narrow_a_shared_host(self) -> None:
        status, problem = call(self.inside[0], "PUT", "german", {"plan": "shared", "residency": {"allow": ["country:DE"]}})
        self.assertEqual(status, 409, problem)
        self.assertIn("share the host `api.test`", json.dumps(problem))
        self.assertEqual(len({serial(node.address, "api.test", self.roots) for node in self.fleet}), 1)

    def over_each_protocol(self, node: Node, host: str, path: str, key: str) -> Iterator[dict[str, str]]:
        """Yields the backend's description of each request. Only the nodes inside accept HTTP/3."""
        yield self.over_tcp(node, host, path, key)
        http2, http3 = (self.enterContext(protocol(node.address, host, self.roots)) for protocol in (Http2, Http3))
        self.assertEqual(http3.connects(), node in self.inside)
        for client in (http2, http3) if node in self.inside else (http2,):
            yield json.loads(client.get(path, x_api_key=key).served().body)

    def over_tcp(self, node: Node, host: str, path: str, key: str) -> dict[str, str]:
        # The connection stays open, so that the node does not reuse its buffers.
        connection = self.enterContext(connect(node.address, host, self.roots))
        connection.request("GET", path, headers={"x-api-key": key})
        response = connection.getresponse()
        body = response.read()
        self.assertEqual(response.status, 200, body)
        return json.loads(body)

    def assert_outside_has_only(self, control: str, marker: str) -> None:
        """Checks that the memory, the disk and the collector of the node outside have `control`, and never `marker`."""
        needles = {"control": [control.encode()], "marker": [marker.encode()]}
        eventually("a node inside has logged the marker", lambda: "marker" in search(needles, *map(files, self.inside)))
        eventually("the collector has the control", lambda: "control" in search(needles, self.exported))
        eventually("the disk has the control", lambda: "control" in search(needles, files(self.outside)))
        self.assertEqual(search(needles, self.exported, files(self.outside), memory(self.outside)), {"control"})


@contextlib.contextmanager
def collector() -> Iterator[list[bytes]]:
    """Yields the bodies of all exports."""
    bodies: list[bytes] = []

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            bodies.append(self.rfile.read(int(self.headers["content-length"])))
            self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{}")

    with EchoServer(("127.0.0.1", COLLECTOR_PORT), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield bodies
        finally:
            server.shutdown()
