"""A report does not claim to know where requests were decrypted, whatever a proxy that has ended TLS sends."""

import json
import socket
import ssl
import struct

from auditor import Auditor, graticule
from harness import RESTRICTED, TIMEOUT_S, Case, Fleet, backend, self_signed

STRANGER, BALANCER, PROXY = "127.0.0.1", "127.0.0.8", "127.0.0.9"
SETTINGS = f"""evidence = {{}}
ingress.certificates = "certificates"
ingress.proxy_protocol = ["{BALANCER}/32"]
ingress.trusted = ["{PROXY}"]
"""
FORWARDED = "x-forwarded-for: 198.51.100.7\r\n"
# Extensions of the PROXY protocol.
ALPN = b"\x01\x00\x08http/1.1"
WITH_TLS = b"\x20\x00\x05\x01\x00\x00\x00\x00"
WITHOUT_TLS = b"\x20\x00\x05\x00\x00\x00\x00\x00"


def proxy_header(extensions: bytes, ipv6: bool = False) -> bytes:
    address = socket.inet_pton(socket.AF_INET6, "2001:db8::7") if ipv6 else socket.inet_aton("198.51.100.7")
    body = address * 2 + struct.pack("!HH", 4711, 443) + extensions
    return b"\r\n\r\n\0\r\nQUIT\n" + struct.pack("!BBH", 0x21, 0x21 if ipv6 else 0x11, len(body)) + body


class Proxies(Case):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.enterClassContext(backend())
        fleet = cls.enterClassContext(Fleet(cls.directory, SETTINGS, ("eu-central",)))
        (cls.node,) = fleet.nodes
        cls.roots = {}
        for tenant in "trusted", "announced", "direct", "silent":
            fleet.add_tenant(tenant, f"{RESTRICTED}\nredirect_http = false")
            cls.roots[tenant], _ = self_signed(cls.node.home / "certificates", f"{tenant}.test")
        fleet.start()
        cls.auditor = Auditor(fleet)

    def visit(self, tenant: str, source: str, preface: bytes = b"", headers: str = "", tls: bool = True) -> None:
        stream = socket.create_connection((self.node.address, 443 if tls else 80), TIMEOUT_S, (source, 0))
        stream.sendall(preface)
        if tls:
            stream = ssl.create_default_context(cafile=self.roots[tenant]).wrap_socket(stream, server_hostname=f"{tenant}.test")
        with stream, stream.makefile("rb") as response:
            stream.sendall(f"GET / HTTP/1.1\r\nhost: {tenant}.test\r\n{headers}connection: close\r\n\r\n".encode())
            self.assertEqual(response.read().split()[1], b"200")

    def expect(self, tenant: str, proxied: int) -> None:
        audit = self.auditor.audit(tenant)
        self.assertEqual((audit.json["proxied"], audit.findings), (proxied, {("proxy", self.node.name)} if proxied else set()))

    def test_trusted_proxy_counts_whatever_it_reports(self) -> None:
        for headers in "", FORWARDED, f"{FORWARDED}x-forwarded-proto: http\r\n":
            for tls in False, True:
                self.visit("trusted", PROXY, headers=headers, tls=tls)
        self.expect("trusted", 6)

    def test_proxy_header_reveals_a_second_encryption(self) -> None:
        for ipv6 in False, True:
            self.visit("announced", BALANCER, proxy_header(ALPN + WITH_TLS, ipv6))
        self.expect("announced", 2)

    def test_strangers_and_balancers_that_pass_tls_through_do_not_count(self) -> None:
        self.visit("direct", STRANGER, headers=f"x-forwarded-for: 198.51.100.7, {PROXY}\r\nx-forwarded-proto: https\r\n")
        self.visit("direct", BALANCER, b"PROXY TCP4 198.51.100.7 192.0.2.1 4711 443\r\n")
        for extensions in b"", ALPN + WITHOUT_TLS, ALPN[:5], WITH_TLS[:3]:
            self.visit("direct", BALANCER, proxy_header(extensions))
        self.expect("direct", 0)

    def test_summary_does_not_vouch_for_unencrypted_requests(self) -> None:
        self.visit("silent", STRANGER, tls=False)
        self.visit("silent", BALANCER, proxy_header(WITH_TLS), tls=False)
        report = self.auditor.write("report.json", json.dumps(self.auditor.report("silent")).encode())
        text = " ".join(graticule("evidence", "verify", report, "--ca", self.auditor.authority).stdout.split())
        self.assertIn("2 requests without encryption. The evidence does not show whether a proxy had removed it", text)
