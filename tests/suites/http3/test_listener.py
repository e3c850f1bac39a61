"""The UDP listener: whom it admits, its address, and what clients notice when the node stops."""

import json
import signal
import socket
from typing import ClassVar

from case import Http3Case, host
from connections import Http2
from frames import Code
from harness import RESTRICTED, TIMEOUT_S, eventually

BALANCER = "127.0.0.99"
REJECTED = "graticule_client_connections_rejected_total"
HANDSHAKES = "graticule_client_handshakes_total"


class Listener(Http3Case):
    tenants: ClassVar = {"sealed": RESTRICTED}
    settings = f"""
        ingress.proxy_protocol = ["{BALANCER}/32"]
        ingress.http2.resets_per_second_max = 5
        drain.deadline = "1s"
    """

    @classmethod
    def prepare(cls) -> None:
        cls.fleet.add_tenant("keyless", RESTRICTED, 'host = "keyless.test"')

    def test_load_balancer_with_proxy_protocol_is_refused(self) -> None:
        client = self.connect(self.inside)
        client.rebind(BALANCER)
        self.assertFalse(client.connects())
        eventually("it is counted", lambda: self.inside.metric(REJECTED + '{reason="proxy-header-missing"}'))

    def test_operator_sees_the_listener_and_its_use(self) -> None:
        def handshakes() -> list[float]:
            return [self.outside.metric(f'{HANDSHAKES}{{transport="{transport}"}}') for transport in ("quic", "tcp")]

        [this] = (node for node in json.loads(self.outside.get("/v1/nodes")) if node["this"])
        self.assertEqual(this["http3"], f"{self.outside.address}:443")
        self.assertRegex(self.outside.log.read_text(), r"started.*http3")
        for _ in range(2):
            self.connect(self.outside).get().served()
        self.connect(self.outside, protocol=Http2).get().served()
        eventually("they are counted", lambda: handshakes() == [2, 1])

    def test_outside_node_counts_that_a_host_needs_tcp_with_or_without_its_key(self) -> None:
        def count(reason: str) -> float:
            return float(self.outside.metric(f'{REJECTED}{{reason="{reason}"}}'))

        def reject(name: str, reason: str) -> None:
            before = count(reason)
            self.assertFalse(self.connect(self.outside, server_name=name).connects())
            eventually(f"{name} is counted", lambda: count(reason) > before)

        reject("keyless.test", "needs-tcp")
        reject(host("sealed"), "needs-tcp")
        self.assertEqual(count("unknown-server-name"), 0)
        reject("unknown.test", "unknown-server-name")

    def test_flood_of_cancellations_closes_the_connection(self) -> None:
        client = self.connect(self.inside)
        streams = [client.start("/hold") for _ in range(12)]
        self.call(streams[-1])
        for stream in streams:
            client.cancel(stream)
        self.assertEqual(client.until_closed(), Code.EXCESSIVE_LOAD)
        eventually("it is counted", lambda: self.inside.metric('graticule_client_floods_total{limit="resets_per_second_max"}'))

    def test_full_worker_refuses_handshakes_and_keeps_a_place_for_tcp(self) -> None:
        self.restart(WORKERS="1", INGRESS__LIMITS__CONNECTIONS_MAX="3")
        admitted = [self.connect(self.inside) for _ in range(2)]
        for client in admitted:
            client.get().served()
        self.assertFalse(self.connect(self.inside).connects())
        self.connect(self.inside, protocol=Http2).get().served()

    def test_last_place_beside_long_requests_is_used_again_and_again(self) -> None:
        self.restart(INGRESS__HTTP2__STREAMS_MAX="16")
        client = self.connect(self.inside)
        for stream in [client.start("/hold") for _ in range(15)]:
            self.call(stream)
        for _ in range(4):
            client.get().served()
        self.call(client.start("/hold"))
        waiting = client.start("/hold")
        self.assertEqual(client.until_steady(lambda: len(self.origin.calls_of(waiting.request_id))), 0)

    def test_wildcard_listener_responds_from_the_address_that_was_asked(self) -> None:
        self.restart(INGRESS__HTTPS="0.0.0.0:444")
        client = self.connect(self.inside, port=444)
        client.socket.connect(client.peer)
        self.assertEqual(client.get().served().values("alt-svc"), ['h3=":444"; ma=3600'])

    def test_end_of_a_drain_closes_the_connections_that_remain(self) -> None:
        self.addCleanup(self.restart)
        client = self.connect(self.inside)
        self.call(client.start("/hold"))
        self.inside.child.send_signal(signal.SIGTERM)
        self.assertEqual(client.until_closed(), Code.NO_ERROR)

    def test_restarted_node_resets_the_connections_that_it_had(self) -> None:
        client = self.connect(self.inside)
        client.get().served()
        self.restart()
        client.start()
        client.flush()
        # aioquic does not recognise a stateless reset.
        client.socket.settimeout(TIMEOUT_S)
        while not client.socket.recv(2048).endswith(client.quic._peer_cid.stateless_reset_token):
            pass

    def test_node_does_not_start_if_the_udp_port_is_taken(self) -> None:
        self.addCleanup(self.restart)
        self.inside.kill()
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            udp.bind((self.inside.address, 443))
            self.inside.start()
            self.assertNotEqual(self.inside.child.wait(TIMEOUT_S), 0)
        self.assertRegex(self.inside.log.read_text(), r"cannot bind UDP [\d.]+:443 for HTTP/3: .*`ingress.http3 = false`")

    def restart(self, **settings: str) -> None:
        """Restarts the node with the backend. Further settings last until the end of the test."""
        usual = dict(self.inside.environment)
        if settings:
            self.addCleanup(self.restart)
        self.inside.kill()
        self.inside.environment.update({f"GRATICULE_{key}": value for key, value in settings.items()})
        self.inside.start()
        self.inside.environment = usual
        self.inside.until_ready()
