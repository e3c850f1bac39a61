"""Rules that only some nodes have yet, and what was stored or opened before them."""

import socket

from case import GERMAN, RULES, FieldsCase, Order
from harness import TIMEOUT_S, eventually
from messages import Request, head

PUBLIC = {"cache-control": "public, max-age=600"}
WEAKER = 'fields.response = [{ at = "/items/*/card", mask = { keep_last = 4 } }]'


class Changes(FieldsCase):
    @classmethod
    def prepare(cls) -> None:
        for tenant in "stored", "behind", "streams":
            cls.add_tenant(tenant, "cache = true")
        cls.add_tenant("plain")
        cls.add_tenant("weaker", WEAKER)
        cls.add_tenant("sets", RULES)
        # Only the Irish edge knows that Germany has left the set.
        fleet = (cls.fleet.documents / "fleet.toml").read_text()
        cls.write_file("fleet.toml", fleet.replace("version = 1", "version = 2").replace('["DE", "IE"]', '["IE"]'), [cls.irish])

    def test_serving_node_refuses_while_only_the_edge_has_a_rule(self) -> None:
        order = Order()
        resource = self.backend.fixed(order.original)
        for tenant in "plain", "weaker":
            resource.requests.clear()
            self.change_tenant(tenant, RULES, version=2, nodes=[self.american])
            self.assert_not_served(tenant, resource.path, self.american)
            self.assertEqual(resource.requests, [])
            self.change_tenant(tenant, RULES, version=2, nodes=[self.serving])
            self.assertEqual(self.send(tenant, resource.path, self.american).body, order.outside)

    def test_edge_without_the_rules_gets_edited_responses_and_stores_none(self) -> None:
        order = Order()
        path = self.backend.fixed(order.original, PUBLIC).path
        self.change_tenant("behind", "cache = true", WEAKER, version=2, nodes=[self.serving])
        for _ in range(2):
            response = self.send("behind", path, self.american)
            self.assertEqual(response.body, order.inside)
            self.assertNotRegex(response.headers["cache-status"], "hit|stored")

    def test_entries_from_before_a_rule_are_not_served_and_do_not_return(self) -> None:
        order = Order()
        resource = self.backend.fixed(order.original, PUBLIC)
        nodes = self.serving, self.american
        for node in nodes:
            eventually(
                "it is stored", lambda node=node: "hit" in self.send("stored", resource.path, node).headers["cache-status"]
            )
        self.change_tenant("stored", "cache = true", RULES, version=2, nodes=nodes)
        self.assertEqual([self.send("stored", resource.path, node).body for node in nodes], [order.outside] * 2)
        self.change_tenant("stored", "cache = true", version=3, nodes=nodes)
        resource.respond = lambda call: call.reply(b"new")
        self.assertEqual(self.send("stored", resource.path, self.american).body, b"new")

    def test_stream_from_before_a_rule_ends(self) -> None:
        headers = {"content-type": "text/event-stream", "transfer-encoding": "chunked", "cache-control": "no-store"}
        path = self.backend.add(lambda call: (call.begin(headers), call.hold())).path
        with socket.create_connection((self.serving.address, 80), TIMEOUT_S) as stream:
            stream.sendall(head("streams.test", Request(path), []))
            self.assertIn(b"200 OK", stream.recv(4096))
            self.change_tenant("streams", RULES, version=2, nodes=[self.serving])
            eventually("it has ended", lambda: self.serving.metric('graticule_requests_revoked_total{cause="fields"') == 1)

    def test_country_must_be_in_the_sets_of_both_nodes(self) -> None:
        order = Order()
        path = self.backend.fixed(order.original).path
        bodies = [self.send("sets", path, node, GERMAN).body for node in (self.serving, self.irish)]
        self.assertEqual(bodies, [order.inside, order.outside])
