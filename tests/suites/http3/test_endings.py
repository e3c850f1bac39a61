"""How a node ends connections: by its limits and timeouts, and in a drain."""

import signal
import socket

import frames
from case import MIB, Http3Case, host
from connections import Http2
from frames import Code
from harness import TIMEOUT_S, Node
from origin import content


class Limits(Http3Case):
    settings = """
        ingress.limits = { header_timeout = "1s", body_timeout = "1s", idle_timeout = "2s" }
        ingress.http2.streams_max = 5
    """

    def test_streams_max_limits_the_open_requests(self) -> None:
        client = self.connect(self.inside)
        *first, last = [client.start("/hold") for _ in range(6)]
        calls = [self.call(stream) for stream in first]
        self.assertEqual(client.until_steady(lambda: len(self.origin.calls_of(last.request_id))), 0)
        calls[0].release.set()
        self.call(last).release.set()
        last.served()

    def test_refused_upload_is_stopped_after_the_body_timeout(self) -> None:
        client = self.connect(self.inside)
        stream = client.start("/%zz", "POST", content_length=MIB).send(b"a", end=False)
        self.assertEqual(stream.refusal(), (400, "bad-request"))
        client.until("the node stops the stream", lambda: stream.stopped is not None)
        self.assertEqual(stream.stopped, Code.NO_ERROR)

    def test_oversized_head_is_stopped_after_the_body_timeout_without_an_error(self) -> None:
        # After an error, Firefox would discard the response.
        client = self.connect(self.inside)
        stream = client.write(client.new_stream(), frames.numbers(frames.HEADERS, 1 << 40)).finish()
        client.until("the node stops the stream", lambda: stream.stopped is not None)
        self.assertEqual((stream.status, stream.stopped), (431, Code.NO_ERROR))

    def test_idle_connection_gets_goaway_and_is_closed(self) -> None:
        client = self.connect(self.inside)
        stream = client.get().served()
        self.assertEqual(client.until_closed(), Code.NO_ERROR)
        self.assertEqual(client.goaways()[-1], stream.id + 4)

    def test_slow_head_body_and_reader_time_out(self) -> None:
        client = self.connect(self.inside, max_stream_data=65_536)
        client.quic.is_reading = False
        head = client.write(client.new_stream(), frames.headers(client.head())[:-1])
        body, download = client.start("/", "POST").send(b"part", end=False), client.start("/endless")
        self.assertEqual(head.finish().reset, Code.REQUEST_INCOMPLETE)
        self.assertEqual(body.refusal(), (408, "request-timeout"))
        self.assertEqual(download.finish().reset, Code.REQUEST_CANCELLED)
        client.until("both are cancelled", lambda: self.call(body).is_cancelled and self.call(download).is_cancelled)


class Restarts(Http3Case):
    settings = "ingress.redirect_port = 8443"

    def test_alt_svc_names_the_redirect_port(self) -> None:
        self.assertEqual(self.connect(self.inside, protocol=Http2).get().values("alt-svc"), ['h3=":8443"; ma=3600'])

    def test_drain_sends_goaway_and_loses_nothing(self) -> None:
        for node in self.outside, self.inside:
            with self.subTest(node.name):
                self.drain(node)
            self.restart(node)

    def drain(self, node: Node) -> None:
        client, idle = self.connect(node), self.connect(node)
        idle.get().served()
        waiting, download = client.start("/hold"), client.start(f"/bytes/{MIB}")
        upload = client.start("/echo", "POST").send(b"first", end=False)
        calls = [self.call(stream) for stream in (waiting, download, upload)]
        node.child.send_signal(signal.SIGTERM)

        # Like a real client, this one sends requests until it reads GOAWAY.
        racing = []
        while not client.goaways() and client.closed is None:
            racing.append(client.start("/", "POST").send(b"order").finish())
        client.until("GOAWAY names a stream", lambda: min(client.goaways(), default=0) < 1 << 32)
        self.assertGreater(min(client.goaways()), upload.id)
        racing.append(client.start("/", "POST").send(b"order").finish())
        for stream in racing:
            if stream.id < min(client.goaways()):
                self.call(stream.served())
            else:
                self.assertEqual((stream.reset, self.origin.calls_of(stream.request_id)), (Code.REQUEST_REJECTED, []))
        self.assertEqual(idle.until_closed(), Code.NO_ERROR)
        self.assertFalse(self.connect(node).connects())

        calls[0].release.set()
        self.assertEqual(upload.send(b"last").served().body, b"firstlast")
        self.assertTrue(waiting.served() and download.served().body == content(MIB))
        self.assertEqual(client.until_closed(), Code.NO_ERROR)
        self.assertEqual(node.child.wait(TIMEOUT_S), 0)

    def test_node_without_http3_advertises_nothing_and_leaves_the_port_free(self) -> None:
        self.addCleanup(self.restart, self.outside)
        self.restart(self.outside, has_http3=False)
        self.assertEqual(self.connect(self.outside, protocol=Http2).get().served().values("alt-svc"), [])
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.bind((self.outside.address, 443))

    def restart(self, node: Node, has_http3: bool = True) -> None:
        node.kill()
        node.environment["GRATICULE_INGRESS__HTTP3"] = str(has_http3).lower()
        node.start()
        node.until_ready()

        def is_served() -> bool:
            with Http2(self.outside.address, host("shop"), self.roots) as client:
                return client.get().status == 200

        node.until("the tunnel is usable", is_served)
