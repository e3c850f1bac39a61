"""Handshakes at a node that may decrypt a host, while only other nodes have its key."""

import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness import Case, Fleet, Node, backend, eventually, new_signer, self_signed
from harness.clients import curl, serial
from harness.customers import call

PLAN = 'version = 1\npools = "app"\nprove_domains = false\nmatch = [{ host = "{id}.app.test" }]\n'


class DistantKeys(Case):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.enterClassContext(backend())
        root, signup = (new_signer(cls.directory / f"{name}.key") for name in ("root", "signup"))
        settings = f'history.root = ["{root}"]\nadmin.signing_key = "../signup.key"\ningress.certificates = "tls"\n'
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, settings))
        cls.german, cls.irish, cls.american = cls.fleet.nodes
        for node in cls.fleet:
            (node.home / "tls").mkdir()
        cls.irish_roots, _ = self_signed(cls.irish.home / "tls", "shop.test")
        cls.fleet.add_tenant("shop", 'residency.allow = ["set:EU"]')
        cls.fleet.write("plans/pro.toml", PLAN)
        with (cls.fleet.documents / "fleet.toml").open("a") as text:
            text.writelines(f'pools.app.{node.region}.backends = ["127.0.0.1:3000"]\n' for node in cls.fleet)
            text.write(f'signers.signup = {{ key = "{signup}", plans = ["pro"] }}\n')
        cls.fleet.start_history(all_vote=False)

    def change(self, method: str, path: str, body: object) -> Any:
        status, answer = call(self.german, method, path, body)
        self.assertIn(status, (200, 201), answer)
        return answer

    def test_node_without_the_key_forwards_to_a_permitted_region_that_has_it(self) -> None:
        for node in self.fleet:
            eventually("the host is served", lambda node=node: curl(node.address, "https://shop.test/", self.irish_roots)[0] == 200)

    def test_no_handshake_fails_while_a_tenant_moves_with_its_uploaded_key(self) -> None:
        host = "moving.app.test"
        self.change("PUT", "moving", {"plan": "pro", "residency": {"allow": ["country:DE"]}})
        roots, key = self_signed(self.directory, host)
        self.change("PUT", "moving/certificate", {"certificate": roots.read_text(), "key": key.read_text()})
        for node in self.fleet:
            eventually("the host is served", lambda node=node: serial(node.address, host, roots))
        has_ended = threading.Event()

        def shake_hands(node: Node) -> list[str]:
            failures = []
            while not has_ended.wait(0.03):
                try:
                    serial(node.address, host, roots)
                except (ssl.SSLError, ConnectionError) as error:
                    failures.append(f"{node.name}: {error}")
            return failures

        with ThreadPoolExecutor() as threads:
            results = threads.map(shake_hands, self.fleet.nodes)
            try:
                for country in 3 * ["US", "DE"]:
                    moved = self.change("PATCH", "moving?wait", {"residency": {"allow": [f"country:{country}"]}})
                    self.assertEqual((moved["rollout"]["state"], moved["rollout"]["warnings"]), ("active", []))
            finally:
                has_ended.set()
            self.assertEqual([failure for failures in results for failure in failures], [])
