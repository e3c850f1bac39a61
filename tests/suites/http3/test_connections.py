"""Alt-Svc, handshakes, and changes of addresses and of rules."""

import contextlib
import dataclasses
from http.client import HTTPConnection
from typing import ClassVar

from case import MIB, Http3Case, host, log_lines, on_both_paths, over_both_protocols
from connections import Client, Http2, Http3, Quic
from frames import Code
from harness import ANYWHERE, RESTRICTED, TIMEOUT_S, Node, eventually, self_signed
from harness.clients import connect
from origin import content

ADVERTISED = 'h3=":443"; ma=3600'
# QUIC closes a connection with this code plus the number of a TLS alert.
CRYPTO_ERROR = 0x100
NO_APPLICATION_PROTOCOL = 120
PARTNERS = 'access = "consumers"\nconsumers.partner.ca = "partner.pem"'


class Connections(Http3Case):
    tenants: ClassVar = {"sealed": RESTRICTED, "neighbour": "", "partners": PARTNERS, "passed": 'mode = "tls"', "changing": ""}
    version = 1

    @classmethod
    def prepare(cls) -> None:
        cls.partner = self_signed(cls.directory, "partner")
        (cls.fleet.documents / "partner.pem").write_text(cls.partner[0].read_text())
        cls.fleet.add_tenant("default", 'residency.allow = ["set:EU"]', 'host = "default.test"')

    @on_both_paths
    def test_alt_svc_is_sent_over_tls_and_replaces_that_of_the_backend(self, node: Node) -> None:
        client = self.connect(node, protocol=Http2)
        self.assertEqual(client.get().values("alt-svc"), [ADVERTISED])
        self.assertEqual(client.get(respond_alt_svc='h3="backend.test:3000"').values("alt-svc"), [ADVERTISED])
        self.assertEqual(self.connect(node).get(respond_alt_svc='h3=":3000"').values("alt-svc"), [ADVERTISED])
        self.assertEqual(client.get(host=host("neighbour")).values("alt-svc"), [ADVERTISED])
        with connect(node.address, host("shop"), self.roots) as http1:
            http1.request("GET", "/", headers={"respond-alt-svc": "clear"})
            self.assertEqual(http1.getresponse().headers.get_all("alt-svc"), [ADVERTISED])

    def test_alt_svc_is_not_added_in_cleartext(self) -> None:
        with contextlib.closing(HTTPConnection(self.inside.address, timeout=TIMEOUT_S)) as cleartext:
            cleartext.request("GET", "/", headers={"host": host("shop")})
            response = cleartext.getresponse()
            self.assertEqual((response.status, response.getheader("alt-svc")), (308, None))

    def test_alt_svc_is_cleared_on_a_forwarded_connection(self) -> None:
        self.assertEqual(self.connect(self.inside, "sealed", Http2).get().values("alt-svc"), [ADVERTISED])
        forwarded = self.connect(self.outside, "sealed", Http2).get(respond_alt_svc='h3=":443"').served()
        self.assertEqual(forwarded.values("alt-svc"), ["clear"])

    def test_outside_node_fails_the_handshake_although_it_has_the_key(self) -> None:
        self.connect(self.inside, "sealed").get().served()
        for name in host("sealed"), host("sealed").upper():
            self.assertFalse(self.connect(self.outside, server_name=name).connects())

    def test_outside_node_does_not_serve_the_tenant_on_a_connection_for_another(self) -> None:
        for tenant in "shop", "unknown":
            client = self.connect(self.outside, tenant)
            stream = client.get(host=host("sealed"))
            self.assertEqual(stream.status, 421, stream)
            self.assertEqual(self.origin.calls_of(stream.request_id), [])

    def test_outside_node_by_default_refuses_a_request_on_a_connection_for_an_unclaimed_name(self) -> None:
        for protocol in Http2, Http3:
            self.assertEqual(self.connect(self.outside, "unknown", protocol).get(host="default.test").refusal(), (421, "misdirected"))
            self.connect(self.inside, "unknown", protocol).get(host="default.test").served()

    def test_outside_node_does_not_serve_the_tenant_on_a_connection_without_a_name(self) -> None:
        client = self.connect(self.outside, server_name=None, verify_mode=0)
        client.get().served()
        self.assertEqual(client.get(host=host("sealed")).refusal(), (421, "receive-not-allowed"))

    @over_both_protocols()
    def test_connection_serves_all_hosts_of_its_tenant_and_no_others(self, client: Client) -> None:
        client.get(host=host("www-shop")).served()
        for tenant in "neighbour", "partners":
            self.assertEqual(client.get(host=host(tenant)).refusal(), (421, "misdirected"))
        client.get().served()

    def test_host_that_needs_tcp_is_not_served_on_a_connection_without_a_tenant(self) -> None:
        for tenant in "partners", "passed":
            self.assertEqual(self.connect(self.inside, "unknown").get(host=host(tenant)).refusal(), (421, "misdirected"))

    @on_both_paths
    def test_host_with_client_certificates_stays_on_tcp(self, node: Node) -> None:
        self.assertFalse(self.connect(node, "partners").connects())
        stream = self.connect(node, "partners", Http2, certificate=self.partner).get(respond_alt_svc='h3=":443"').served()
        self.assertEqual(stream.values("alt-svc"), ["clear"])

    @on_both_paths
    def test_handshake_fails_for_a_tls_service_a_name_without_certificate_and_another_protocol(self, node: Node) -> None:
        self.assertFalse(self.connect(node, "passed").connects())
        self.assertFalse(self.connect(node, server_name="elsewhere.test", verify_mode=0).connects())
        for protocol in "h2", "graticule/5", "graticule/6":
            client = self.connect(node, protocol=Quic, alpn_protocols=[protocol])
            self.assertEqual(client.until_closed(), CRYPTO_ERROR + NO_APPLICATION_PROTOCOL)

    def test_early_data_is_neither_offered_nor_accepted(self) -> None:
        ticket = self.ticket(self.inside, "shop")
        self.assertFalse(ticket.max_early_data_size)
        client = self.connect(self.inside, session_ticket=dataclasses.replace(ticket, max_early_data_size=0xFFFFFFFF))
        # This client knows the limits of the node, as if from its earlier connection.
        client.quic._remote_max_data = client.quic._remote_max_stream_data_bidi_remote = 4096
        client.quic._remote_max_streams_bidi = 1
        stream = client.start("/early", "POST").send(b"order")
        client.flush()
        self.assertGreater(client.sent_bytes(stream), 0)
        self.connect(self.inside).get().served()
        self.assertEqual(self.origin.calls_to("/early"), [])
        self.assertTrue(client.connects())
        self.assertFalse(client.handshake.early_data_accepted)

    def ticket(self, node: Node, tenant: str) -> object:
        client = self.connect(node, tenant)
        return client.until("a ticket arrives", lambda: client.tickets)[0]

    def test_node_under_load_sends_retry_and_still_serves(self) -> None:
        first = self.connect(self.inside)
        first.get().served()
        self.assertFalse(first.has_got_retry)
        # These clients never answer, as if their addresses were forged.
        with contextlib.ExitStack() as silent_clients:
            for _ in range(10):
                # On a busy machine, the first handshakes would time out before the last are prepared.
                for silent in [silent_clients.enter_context(Quic(self.inside.address, host("shop"), self.roots)) for _ in range(400)]:
                    silent.flush()
                client = self.connect(self.inside)
                client.get().served()
                if client.has_got_retry:
                    break
        self.assertTrue(client.has_got_retry)

    @on_both_paths
    def test_download_survives_nat_rebinding(self, node: Node) -> None:
        # With these windows, the node is never far ahead. Each port reaches another worker three times out of four.
        client = self.connect(node, max_stream_data=65_536)
        stream = client.start(f"/bytes/{2 * MIB}")
        for step in range(1, 9):
            client.until("more arrives", lambda step=step: len(stream.body) + len(stream.unparsed) > step * 200_000 or stream.is_over)
            client.rebind(f"127.0.0.{100 + step // 2}")
        self.assertTrue(stream.served().body == content(2 * MIB))
        self.assertEqual(self.call(client.get().served()).values("x-forwarded-for"), ["127.0.0.104"])

    @on_both_paths
    def test_closed_connection_cancels_its_backend_requests(self, node: Node) -> None:
        client = self.connect(node)
        calls = [self.call(client.start(path)) for path in ("/hold", "/pause")]
        client.quic.close(Code.NO_ERROR)
        client.until("both are cancelled", lambda: all(call.is_cancelled for call in calls))

    def test_tenant_moves_away_from_an_open_connection(self) -> None:
        self.change_tenant(ANYWHERE)
        ticket = self.ticket(self.outside, "changing")
        clients = [self.connect(self.outside, "changing", protocol) for protocol in (Http2, Http3)]
        downloads = [client.start("/pause").until_head() for client in clients]
        staying = self.connect(self.inside, "changing").start("/pause").until_head()
        self.change_tenant(RESTRICTED)
        for client, download in zip(clients, downloads, strict=True):
            with self.subTest(client.name):
                self.assertFalse(download.finish().is_complete)
                client.until("the backend's response is cancelled", lambda download=download: self.call(download).is_cancelled)
                self.assertEqual(log_lines(self.outside, download.request_id), [])
        later = clients[1].get()
        self.assertIn(later.status, (421, None), later)
        self.assertEqual(self.origin.calls_of(later.request_id), [])
        self.assertFalse(self.connect(self.outside, "changing", session_ticket=ticket).connects())
        self.call(staying).release.set()
        staying.served()

    def test_client_is_sent_away_as_soon_as_its_requests_are_refused(self) -> None:
        self.change_tenant(ANYWHERE)
        client = self.connect(self.outside, "changing")
        client.get().served()
        Connections.version += 1
        self.add_tenant("changing", RESTRICTED, self.version)
        refusals = 0
        while not client.goaways():
            status = client.get().status
            refusals += status != 200
            self.assertLess(refusals, 10, status)

    def test_tenant_begins_to_use_client_certificates_during_an_open_connection(self) -> None:
        self.change_tenant(ANYWHERE)
        ticket, client = self.ticket(self.inside, "changing"), self.connect(self.inside, "changing")
        client.get().served()
        self.change_tenant(PARTNERS)
        self.assertNotEqual(client.get().status, 200)
        self.assertFalse(self.connect(self.inside, "changing", session_ticket=ticket).connects())

    def test_tenant_is_removed_during_an_open_connection(self) -> None:
        self.change_tenant(ANYWHERE)
        clients = [self.connect(node, "changing", protocol) for node in self.fleet.nodes for protocol in (Http2, Http3)]
        streams = [(client.start("/pause").until_head(), client.start("/hold")) for client in clients]
        calls = [self.call(stream) for pair in streams for stream in pair]
        (self.fleet.documents / "tenants/changing.toml").unlink()
        for client, (download, waiting) in zip(clients, streams, strict=True):
            with self.subTest(client.name):
                self.assertFalse(download.finish().is_complete)
                self.assertEqual(waiting.refusal(), (404, "unknown-tenant"))
        eventually("the backend's requests are cancelled", lambda: all(call.is_cancelled for call in calls))
        for client in clients:
            client.until("the host is unknown", lambda client=client: client.get().status == 404)

    def change_tenant(self, rules: str) -> None:
        """Writes the tenant `changing`, and waits until both nodes use it."""
        Connections.version += 1
        version = str(self.version)
        self.add_tenant("changing", f'{rules}\nheaders.response.x-version = "{version}"', self.version)

        def has_it(node: Node) -> bool:
            with Http2(node.address, host("changing"), self.roots) as client:
                return client.get().values("x-version") == [version]

        for node in self.fleet.nodes:
            eventually(f"{node.name} has the document", lambda node=node: has_it(node))
