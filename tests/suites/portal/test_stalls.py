"""Signing in through an edge node while the serving node stalls."""

import signal
import time

import mock_provider
from case import EU_ONLY, PortalCase
from harness import Node
from mock_provider import Key, Provider, Response

# Long enough for the edge node to suspect its peer.
STALL_S = 2


class StallingProvider(Provider):
    """Stops a node while it redeems the next code."""

    victim: Node | None = None

    def redeem(self, form: dict[str, str]) -> Response:
        response = super().redeem(form)
        node, self.victim = self.victim, None
        if node:
            node.child.send_signal(signal.SIGSTOP)
            time.sleep(STALL_S)
            node.child.send_signal(signal.SIGCONT)
        return response


class Stalls(PortalCase):
    def test_code_is_redeemed_once_although_another_node_could_serve(self) -> None:
        key = Key(self.directory, "key")
        provider = StallingProvider("provider", key, [key])
        self.enterContext(mock_provider.serving()).providers[provider.name] = provider
        tenant = self.sign_up(residency=EU_ONLY, portal={"sign_in": {"issuer": provider.issuer, "client_id": "portal"}})
        # Either may be the serving node.
        for provider.victim in self.irish, self.german:
            self.american.until("the nodes meet", lambda: self.american.usable_peers() == 2)
            provider.requests.clear()
            visitor = self.visitor(tenant, self.american)
            page = visitor.get(provider.authorize(visitor.get("/sign-in/start").headers["location"]))
            self.assertEqual(page.status, 200, page)
            self.assertEqual([endpoint for endpoint, _, _ in provider.requests].count("token"), 1)
