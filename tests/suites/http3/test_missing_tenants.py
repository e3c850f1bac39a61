"""A node that may lack tenants does not use a wildcard's key for a name that it does not know."""

import shutil
import ssl

from connections import Http2, Http3
from harness import Case, Fleet, Node, backend, eventually, new_signer, self_signed

RESTRICTED = "shop.app.test"
OPEN = "open.app.test"
UNKNOWN = "nobody.app.test"
HEALTH = "health.test"


class MissingTenants(Case):
    def test_from_files_to_a_history_and_its_restore(self) -> None:
        self.enterContext(backend())
        pairs = [self_signed(self.directory / "tls", "wide", "DNS:*.app.test"), self_signed(self.directory / "tls", HEALTH)]
        self.roots = self.directory / "roots.pem"
        self.roots.write_text("".join(certificate.read_text() for certificate, _ in pairs))
        settings = f'history.root = ["{new_signer(self.directory / "root.key")}"]\n'
        settings += 'ingress.certificates = "../tls"\ningress.http3 = true\n'
        fleet = self.enterContext(Fleet(self.directory, settings, ["eu-central", "us-east"]))
        inside, outside = fleet.nodes
        fleet.add_tenant("shop", 'residency.allow = ["set:EU"]', f'host = "{RESTRICTED}"')
        fleet.add_tenant("open", match=f'host = "{OPEN}"')

        fleet.start()
        with self.subTest("an empty disk, and files with tenants"):
            self.assertEqual([self.status(outside, host) for host in (OPEN, RESTRICTED, HEALTH)], [200, 200, 404])
            self.assertIsNone(self.status(outside, UNKNOWN))

        inside.admin("history", "init", fleet.documents, "--key", fleet.root_key)
        eventually("the node has all tenants", lambda: self.status(outside, UNKNOWN) == 404)
        file = self.directory / "fleet.snapshot"
        inside.admin("snapshot", "save", file)

        inside.kill()
        outside.kill()
        outside.start()
        outside.until("it decides by its stored documents without a majority", lambda: self.status(outside, UNKNOWN) == 404)

        outside.kill()
        for document in fleet.documents.glob("tenants/*"):
            document.unlink()
        for node in fleet:
            shutil.rmtree(node.home / "data")
        fleet.start()
        with self.subTest("before the restore, over TCP"):
            self.assertIsNone(self.status(outside, RESTRICTED))
        with self.subTest("before the restore, over QUIC"):
            self.assertFalse(self.connects(outside, RESTRICTED))

        inside.admin("snapshot", "restore", file, "--key", fleet.root_key)
        eventually("the connection is forwarded", lambda: self.status(outside, RESTRICTED) == 200)
        self.assertFalse(self.connects(outside, RESTRICTED))
        eventually("the node has all tenants again", lambda: self.status(outside, UNKNOWN) == 404)

    def status(self, node: Node, host: str) -> int | None:
        """Returns None if the node refuses the handshake over TCP."""
        try:
            with Http2(node.address, host, self.roots) as client:
                return client.get().status
        except ssl.SSLError:
            return None

    def connects(self, node: Node, host: str) -> bool:
        with Http3(node.address, host, self.roots) as client:
            return client.connects()
