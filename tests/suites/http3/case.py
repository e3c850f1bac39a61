"""The base class of the tests: a node in the EU with the backend, and a node in the USA, which reaches it through a tunnel."""

import functools
import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any, ClassVar

from connections import Client, Http2, Http3, Stream
from harness import ANYWHERE, Case, Fleet, Node, eventually, self_signed
from origin import Call, Origin

ONLY_EU = 'residency = { allow = ["set:EU"], receive = "any" }'
# Some nodes may not decrypt these tenants, and would refuse HTTP/3 for all hosts that share a certificate with them.
APART = "sealed", "moving", "changing"
WORKERS = 4
MIB = 1 << 20


class Http3Case(Case):
    """Both nodes have the certificates of all hosts, so nothing but the rules keeps them from a handshake."""

    # The rules of each tenant, whose host is TENANT.gateway.test, or TENANT.TENANT.test for those in APART.
    tenants: ClassVar[dict[str, str]] = {}
    settings = ""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.origin = cls.enterClassContext(Origin())
        default, key = self_signed(cls.directory / "tls", "default", "DNS:*.gateway.test,DNS:localhost")
        # Chromium trusts one key.
        others = [self_signed(cls.directory / "tls", tenant, f"DNS:*.{tenant}.test", key)[0] for tenant in APART]
        cls.roots = cls.directory / "roots.pem"
        cls.roots.write_text("".join(file.read_text() for file in (default, *others)))
        settings = f'ingress.certificates = "../tls"\ningress.http3 = true\n{cls.settings}'
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, settings, ["eu-central", "us-east"]))
        cls.inside, cls.outside = cls.fleet.nodes
        for node in cls.fleet.nodes:
            node.environment["GRATICULE_WORKERS"] = str(WORKERS)
        cls.prepare()
        for tenant, rules in ({"shop": ""} | cls.tenants).items():
            cls.add_tenant(tenant, rules)
        cls.fleet.start()

    @classmethod
    def prepare(cls) -> None:
        """Writes further files before the nodes start."""

    @classmethod
    def add_tenant(cls, tenant: str, rules: str, version: int = 1) -> None:
        rules = rules if "residency" in rules else f"{ANYWHERE}\n{rules}"
        cls.fleet.add_tenant(tenant, rules, f'hosts = ["{host(tenant)}", "{host("www-" + tenant)}"]', version=version)

    def tearDown(self) -> None:
        for node in self.fleet.nodes:
            self.assertNotIn("panicked", node.log.read_text())

    def connect(self, node: Node, tenant: str = "shop", protocol: type = Http3, **options: Any) -> Any:
        return self.enterContext(protocol(node.address, host(tenant), self.roots, **options))

    def call(self, stream: Stream) -> Call:
        """Waits until the backend has the head of a request, which it must get only once."""
        calls = stream.client.until("the backend has the request", lambda: self.origin.calls_of(stream.request_id))
        self.assertEqual(len(calls), 1)
        return calls[0]

    def logged(self, node: Node, request_id: str) -> dict[str, Any]:
        [line] = eventually("the request is logged", lambda: log_lines(node, request_id))
        return line


def on_both_paths(test: Callable[[Any, Node], None]) -> Callable[[Any], None]:
    """Runs a test with the node that has the backend, and with the one that needs a tunnel."""

    @functools.wraps(test)
    def run(self: Http3Case) -> None:
        for node in self.fleet.nodes:
            with self.subTest(node=node.name):
                test(self, node)

    return run


def over_both_protocols(tenant: str = "shop") -> Callable[[Callable[[Any, Client], None]], Callable[[Any], None]]:
    """Runs a test with a client of HTTP/2 and one of HTTP/3, at each node. That is `self.node` meanwhile."""

    def decorate(test: Callable[[Any, Client], None]) -> Callable[[Any], None]:
        @functools.wraps(test)
        def run(self: Http3Case) -> None:
            for protocol in Http2, Http3:
                for node in self.fleet.nodes:
                    self.node = node
                    with self.subTest(protocol=protocol.name, node=node.name):
                        test(self, self.connect(node, tenant, protocol))

        return run

    return decorate


def host(tenant: str) -> str:
    domain = tenant.removeprefix("www-")
    return f"{tenant}.{domain if domain in APART else 'gateway'}.test"


def log_lines(node: Node, text: str) -> list[dict[str, Any]]:
    complete_lines = (node.home / "access.jsonl").read_text().split("\n")[:-1]
    return [json.loads(line) for line in complete_lines if text in line]


def memory_bytes(node: Node) -> int:
    """Returns the resident memory without the pages of the program, which are loaded when they are first used."""
    return 1024 * int(re.search(r"RssAnon:\s*(\d+) kB", Path(f"/proc/{node.child.pid}/status").read_text())[1])
