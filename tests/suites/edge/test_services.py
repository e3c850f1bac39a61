"""TLS services with old clients, and their port 80, at the node of their backends and through a tunnel."""

import http.client
import json
import socket
import ssl
import warnings

from harness import ANYWHERE, RESTRICTED, TIMEOUT_S, Case, Fleet, backend, eventually, self_signed
from harness.clients import CLIENT, curl

CHALLENGE = "/.well-known/acme-challenge/token"
FORWARDING = 'forward_http = "web"\nnamed_pools.web.eu-central.backends = ["127.0.0.1:3000"]'


class TlsServices(Case):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        warnings.filterwarnings("ignore", "ssl.TLSVersion", DeprecationWarning)
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, 'ingress.certificates = "../tls"', ["eu-central", "us-east"]))
        cls.inside, cls.outside = cls.fleet.nodes
        self_signed(cls.directory / "tls", "shop.test")
        cls.roots, key = self_signed(cls.directory, "services", "DNS:plain.test,DNS:both.test")
        tls = permissive(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(cls.roots, key)
        cls.enterClassContext(backend())
        cls.enterClassContext(backend(3443, tls))
        cls.fleet.add_tenant("shop", f"{ANYWHERE}\nredirect_http = false")
        for tenant, rules in {
            "plain": ANYWHERE,
            "moved": f"{RESTRICTED}\nredirect_http = true",
            "forwarded": f"{ANYWHERE}\n{FORWARDING}",
            "both": f"{ANYWHERE}\n{FORWARDING}\nredirect_http = true",
            "sealed": f"{RESTRICTED}\n{FORWARDING}",
            "closed": f'{ANYWHERE}\n{FORWARDING}\nnetworks.deny = ["{CLIENT}/32"]',
            "scarce": f'{ANYWHERE}\n{FORWARDING}\nbudgets.each = {{ rate = "1/h", burst = 1, per = "address" }}',
            "admin": f"{ANYWHERE}\n{FORWARDING}".replace("127.0.0.1:3000", f"{cls.outside.address}:9901"),
        }.items():
            cls.fleet.add_tenant(tenant, f'mode = "tls"\n{rules}', backend="127.0.0.1:3443")
        cls.fleet.start()
        eventually("connections are forwarded", lambda: curl(cls.outside.address, "https://plain.test/", cls.roots)[0] == 200)

    def test_every_version_reaches_the_backend_also_in_small_records(self) -> None:
        for node in self.fleet.nodes:
            for version in "TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3":
                for record_bytes in 1, 16_384:
                    self.assertEqual(self.handshake(node.address, "Plain.test", version, record_bytes), version)

    def test_node_that_decrypts_still_refuses_old_versions(self) -> None:
        for host in "shop.test", "nobody.test":
            with self.assertRaisesRegex(ssl.SSLError, "ALERT"):
                self.handshake(self.inside.address, host, "TLSv1", 16_384)

    def test_cleartext_is_refused_redirected_or_forwarded(self) -> None:
        for node in self.fleet.nodes:
            for tenant, expected in ("plain", [421, 421]), ("moved", [308, 308]), ("forwarded", [200, 200]), ("both", [308, 200]):
                statuses = [get(self.connect(node), f"{tenant}.test", path)[0] for path in ("/", CHALLENGE)]
                self.assertEqual(statuses, expected, f"{tenant} at {node.name}")
            self.assertEqual(get(self.connect(node), "moved.test", "/a?b")[1]["location"], "https://moved.test/a?b")
            self.assertEqual(curl(node.address, "https://both.test/", self.roots)[0], 200)

    def test_each_request_of_a_connection_goes_to_the_tenant_of_its_host(self) -> None:
        for node in self.fleet.nodes:
            connection = self.connect(node)
            for tenant in "forwarded", "shop", "forwarded":
                seen = json.loads(get(connection, f"{tenant}.test")[2])
                self.assertEqual((seen["x-graticule-tenant"], seen["x-forwarded-for"]), (tenant, CLIENT))
            self.assertEqual(get(connection, "plain.test")[0], 421)

    def test_cleartext_is_received_only_inside(self) -> None:
        self.assertEqual([get(self.connect(node), "sealed.test", CHALLENGE)[0] for node in self.fleet.nodes], [200, 421])

    def test_networks_budgets_and_the_guard_of_the_admin_api_apply(self) -> None:
        connection = self.connect(self.inside)
        self.assertEqual(get(connection, "closed.test", CHALLENGE)[0], 403)
        self.assertEqual([get(connection, "scarce.test")[0] for _ in range(2)], [200, 429])
        self.assertEqual(get(connection, "admin.test", "/v1/tenants")[0], 403)

    def connect(self, node) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection(node.address, timeout=TIMEOUT_S, source_address=(CLIENT, 0))
        self.addCleanup(connection.close)
        return connection

    def handshake(self, address: str, host: str, version: str, record_bytes: int) -> str:
        """Offers only `version`, in a ClientHello that is split into records. Returns the version that is agreed."""
        context = permissive(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = context.maximum_version = ssl.TLSVersion[version.replace(".", "_")]
        context.load_verify_locations(self.roots)
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        tls = context.wrap_bio(incoming, outgoing, server_hostname=host)
        with self.assertRaises(ssl.SSLWantReadError):
            tls.do_handshake()
        header, hello = outgoing.read(5), outgoing.read()
        with socket.create_connection((address, 443), TIMEOUT_S) as stream:
            stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for start in range(0, len(hello), record_bytes):
                fragment = hello[start : start + record_bytes]
                stream.sendall(header[:3] + len(fragment).to_bytes(2) + fragment)
            while data := stream.recv(65_536):
                incoming.write(data)
                try:
                    tls.do_handshake()
                except ssl.SSLWantReadError:
                    stream.sendall(outgoing.read())
                else:
                    return tls.version()
        raise AssertionError(f"{address} has closed the connection for {host} with {version}")


def permissive(protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    context.minimum_version = ssl.TLSVersion.TLSv1
    return context


def get(connection: http.client.HTTPConnection, host: str, path: str = "/") -> tuple[int, http.client.HTTPMessage, bytes]:
    connection.request("GET", path, headers={"host": host, "x-graticule-tenant": "forged"})
    response = connection.getresponse()
    return response.status, response.headers, response.read()
