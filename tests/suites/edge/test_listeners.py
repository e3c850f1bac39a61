"""Tenants at a named listener, which no client of the default one reaches."""

import json
import shutil
import ssl

from harness import ANYWHERE, RESTRICTED, Case, Fleet, Node, backend, eventually, self_signed
from harness.clients import Response, connect, exchange

SETTINGS = """ingress.certificates = "../tls"
ingress.http3 = true
ingress.listeners.office = { http = "{address}:8080", https = "{address}:8443" }
"""
OFFICE = 'listener = "office"\n'
CACHED = f'{ANYWHERE}\ncache.default_ttl = "1h"'


def get(node: Node, port: int, host: str, path: str = "/") -> Response:
    """The request has the header by which edges name the listener, which must not count."""
    return exchange(f"{node.address}:{port}", "GET", path, {"host": host, "x-graticule-tenant": "+listener office"})


def tenant_of(response: Response) -> str | int:
    return json.loads(response.body).get("x-graticule-tenant", "unread") if response.status == 200 else response.status


class Listeners(Case):
    """The node in the USA has no backends, and its own copy of the documents, which never changes."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        pairs = [self_signed(cls.directory / "tls", f"{name}.test") for name in ("shop", "wiki", "vault", "moved-vault")]
        own = self_signed(cls.directory, "backend", "DNS:database.test,DNS:moved-database.test")
        cls.roots = cls.directory / "roots.pem"
        cls.roots.write_text("".join(certificate.read_text() for certificate, _ in [*pairs, own]))
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(*own)
        cls.enterClassContext(backend())
        cls.enterClassContext(backend(3443, tls))
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, SETTINGS, ["eu-central", "us-east"]))
        cls.fleet.add_tenant("shop", f"redirect_http = false\n{CACHED}")
        cls.fleet.add_tenant("shop-admin", f"redirect_http = false\n{OFFICE}{CACHED}", 'host = "shop.test"')
        cls.fleet.add_tenant("secure", f"{OFFICE}{ANYWHERE}\nredirect_http = true")
        cls.add_tenants("", OFFICE)
        cls.add_tenants("moved-", "")
        cls.inside, cls.outside = cls.fleet
        cls.outside.environment["GRATICULE_DOCUMENTS"] = str(shutil.copytree(cls.fleet.documents, cls.directory / "earlier"))
        cls.fleet.start()

    @classmethod
    def add_tenants(cls, prefix: str, keys: str, version: int = 1) -> None:
        """Tunnels carry the requests of the first, the HTTPS connections of the second, and the TLS service."""
        cls.fleet.add_tenant(f"{prefix}wiki", keys + ANYWHERE, version=version)
        cls.fleet.add_tenant(f"{prefix}vault", keys + RESTRICTED, version=version)
        cls.fleet.add_tenant(f"{prefix}database", f'{keys}{ANYWHERE}\nmode = "tls"', backend="127.0.0.1:3443", version=version)

    def secured(self, node: Node, port: int, server_name: str, host: str = "") -> Response:
        with connect(node.address, server_name, self.roots, port) as connection:
            connection.request("GET", "/", headers={"host": host or server_name})
            return Response.read(connection)

    def alert(self, node: Node, server_name: str) -> str:
        with self.assertRaises(ssl.SSLError) as failure:
            self.secured(node, 443, server_name)
        return failure.exception.reason

    def test_host_has_another_tenant_and_cache_at_each_listener(self) -> None:
        for node in self.fleet:
            found = [tenant_of(get(node, port, "shop.test", f"/{node.name}")) for port in (8080, 80) * 2]
            self.assertEqual(found, ["shop-admin", "shop"] * 2)

    def test_internal_host_is_unknown_at_the_default_listener(self) -> None:
        for node in self.fleet:
            for name, tenant in ("wiki", "wiki"), ("vault", "vault"), ("database", "unread"):
                with self.subTest(node=node.name, tenant=name):
                    host = f"{name}.test"
                    self.assertEqual(tenant_of(self.secured(node, 8443, host)), tenant)
                    self.assertEqual(get(node, 80, f"{host}:8080").status, 404)
                    self.assertEqual(self.secured(node, 443, "shop.test", host).status, 404)
                    self.assertEqual(self.alert(node, host), self.alert(node, "nobody.test"))

    def test_client_is_not_sent_to_the_default_listener(self) -> None:
        self.assertEqual(get(self.inside, 8080, "secure.test").headers["location"], "https://secure.test:8443/")
        self.assertEqual(self.secured(self.inside, 8443, "shop.test").headers["alt-svc"], "clear")
        self.assertIn("h3", self.secured(self.inside, 443, "shop.test").headers["alt-svc"])

    def test_edge_with_earlier_documents_does_not_reach_a_tenant_that_has_moved(self) -> None:
        hosts = "moved-vault.test", "moved-database.test"
        self.assertEqual([get(self.outside, port, "moved-wiki.test").status for port in (80, 8080)], [200, 404])
        self.assertEqual([self.secured(self.outside, 443, host).status for host in hosts], [200, 200])
        self.add_tenants("moved-", OFFICE, version=2)
        eventually("it has moved", lambda: get(self.inside, 8080, "moved-wiki.test").status == 200)
        self.assertEqual(get(self.outside, 80, "moved-wiki.test").status, 503)
        for host in hosts:
            eventually(f"{host} has moved", lambda host=host: self.secured(self.inside, 8443, host).status == 200)
            self.assertRaises(OSError, self.secured, self.outside, 443, host)

    def test_why_names_the_listener(self) -> None:
        for request, listener in ("wiki.test", "office"), ("shop.test", "default"), ("shop-admin", "office"):
            self.assertIn(f"listener `{listener}`", self.inside.admin("why", request))
