"""Real clients: aioquic, curl with ngtcp2 (curl-cffi), the example client of ngtcp2, and Chromium."""

import contextlib
import select
import socket
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import ClassVar

from aioquic.h3.connection import H3Connection
from aioquic.h3.events import DataReceived, HeadersReceived
from aioquic.quic.events import QuicEvent
from browser import Chromium, Tab
from case import MIB, Http3Case, host, log_lines, on_both_paths
from connections import Quic
from curl_cffi import CurlHttpVersion, CurlOpt, Session
from harness import RESTRICTED, Node, eventually, run
from origin import content

RELAY = "127.0.0.50"


class Clients(Http3Case):
    tenants: ClassVar = {"sealed": RESTRICTED, "moving": "", "neighbour": "", "small": "limits.body_bytes_max = 1000"}

    @on_both_paths
    def test_aioquic(self, node: Node) -> None:
        client = self.connect(node, protocol=Aioquic)
        bodies = [content(length) for length in range(0, 200_000, 9_999)]
        self.assertEqual(client.post_all("/echo", bodies), [(b"200", body) for body in bodies])

    @on_both_paths
    def test_curl(self, node: Node) -> None:
        url, options = f"https://{host('shop')}", {CurlOpt.RESOLVE: [f"{host('shop')}:443:{node.address}"]}
        with Session(http_version=CurlHttpVersion.V3ONLY, verify=str(self.roots), curl_options=options, timeout=90) as curl:
            for response in curl.get(f"{url}/bytes/{MIB}"), curl.post(f"{url}/echo", data=content(MIB)):
                self.assertEqual((response.status_code, response.http_version), (200, CurlHttpVersion.V3))
                self.assertTrue(response.content == content(MIB))
            self.assertEqual(curl.head(f"{url}/bytes/77").headers["content-length"], "77")

    @on_both_paths
    def test_ngtcp2_sends_more_requests_than_may_be_open_at_once(self, node: Node) -> None:
        path = f"/many/{node.name}"
        self.ngtcp2(node, path, "--nstreams=250")
        eventually("all are logged", lambda: len(log_lines(node, f'"{path}"')) == 250)
        outcomes = {(line["protocol"], line["status"], line["complete"]) for line in log_lines(node, f'"{path}"')}
        self.assertEqual(outcomes, {("HTTP/3", 200, True)})

    @on_both_paths
    def test_ngtcp2_uploads_and_updates_its_keys(self, node: Node) -> None:
        upload = self.directory / "upload"
        upload.write_bytes(content(2 * MIB))
        echoed = self.ngtcp2(node, "/echo", "--http-method=POST", f"--data={upload}", "--key-update=20ms")
        self.assertTrue(echoed == upload.read_bytes())

    @on_both_paths
    def test_ngtcp2_changes_its_address(self, node: Node) -> None:
        # A new address reaches another worker three times out of four.
        for options in [], ["--nat-rebinding"], ["--nat-rebinding"]:
            received = self.ngtcp2(node, f"/bytes/{MIB}", "--change-local-addr=100ms", "--delay-stream=300ms", *options)
            self.assertTrue(received == content(MIB), f"{len(received)} bytes with {options}")

    def ngtcp2(self, node: Node, path: str, *options: str) -> bytes:
        """Returns the body of the response. This client sends the server name localhost, and exits with 0 also after a failure."""
        with tempfile.TemporaryDirectory() as downloads:
            run(
                *("gtlsclient", "--quiet", "--exit-on-all-streams-close", f"--download={downloads}"),
                *(*options, node.address, "443", f"https://{host('shop')}{path}"),
            )
            return Path(downloads, Path(path).name).read_bytes()

    @on_both_paths
    def test_chromium(self, node: Node) -> None:
        forced = [f"{host('shop')}:443"]
        with Chromium(self.roots, {"*.test": node.address}, forced) as browser, browser.tab(page("shop")) as tab:
            sizes = "return Promise.all(lengths.map(async n => (await (await fetch(`/bytes/${n}`)).blob()).size))"
            lengths = list(range(0, 50_000, 1_000))
            self.assertEqual(tab.run(f"const lengths = {lengths}; {sizes}"), lengths)

            # Chromium sends a stream without content-length, and each cookie in a line of its own.
            echoed = tab.run("""
                document.cookie = 'a=1'; document.cookie = 'b=2';
                const body = new Blob(['0123456789'.repeat(50000)]).stream();
                return (await fetch('/echo?browser', {method: 'POST', body, duplex: 'half'})).text()""")
            self.assertTrue(echoed == "0123456789" * 50_000)
            self.assertEqual(self.origin.calls_to("/echo?browser")[-1].values("cookie"), ["a=1; b=2"])
            self.assertEqual(tab.protocols(), {"h3"})

    def test_chromium_gets_the_refusal_of_a_large_upload(self) -> None:
        with (
            Chromium(self.roots, {"*.test": self.inside.address}, [f"{host('small')}:443"]) as browser,
            browser.tab(page("small")) as tab,
        ):
            for options, status in (
                ("body: new Uint8Array(3e6)", 413),
                ("body: new Blob([new Uint8Array(3e6)]).stream(), duplex: 'half'", 413),
                ("body: new Uint8Array(3e6), headers: {large: 'x'.repeat(1e5)}", 431),
            ):
                self.assertEqual(tab.run(f"return (await fetch('/', {{method: 'POST', {options}}})).status"), status)
            self.assertEqual(tab.protocols(), {"h3"})

    def test_chromium_loses_no_request_when_it_coalesces_two_tenants(self) -> None:
        # Both have the same address and certificate, so Chromium tries to use one connection.
        private_hosts = [f"{host(tenant)}:1" for tenant in ("shop", "neighbour")]
        browser = self.enterContext(Chromium(self.roots, {"*.test": self.inside.address}, private_hosts))
        paths = []

        def is_misdirected() -> bool:
            paths.append(f"/coalesced/{len(paths)}")
            options = "{method: 'POST', body: 'order', mode: 'no-cors', credentials: 'include'}"
            tab.run(f"await fetch('https://{host('neighbour')}{paths[-1]}', {options})")
            return any(line["protocol"] == "HTTP/3" for line in log_lines(self.inside, '"misdirected"'))

        with browser.tab(page("shop")) as tab:
            until_http3(tab)
            eventually("Chromium has used the connection of the other tenant", is_misdirected)
        arrivals = [(call.path, *call.values("x-graticule-tenant")) for call in self.origin.calls_to("/coalesced")]
        self.assertEqual(arrivals, [(path, "neighbour") for path in paths])

    def test_chromium_follows_alt_svc_and_returns_to_tcp_when_the_tenant_moves(self) -> None:
        browser = self.enterContext(Chromium(self.roots, {"*.test": self.outside.address}, [f"{host('moving')}:1"]))
        with browser.tab(page("moving")) as tab:
            self.assertEqual(tab.protocols(), {"h2"})
            until_http3(tab)
            self.add_tenant("moving", RESTRICTED, version=2)
            eventually("the node refuses QUIC", lambda: not self.connect(self.outside, "moving").connects())
            self.assert_posts_use_tcp(tab, "/moved")

    def test_chromium_loses_no_request_if_quic_reaches_an_outside_node(self) -> None:
        # The client has learned Alt-Svc from a node inside, and the name now leads to another.
        with (
            split_relay(tcp=self.inside.address, udp=self.outside.address) as refusals,
            Chromium(self.roots, {"*.test": RELAY}, [f"{host('sealed')}:1"]) as browser,
            browser.tab(page("sealed")) as tab,
        ):
            self.assert_posts_use_tcp(tab, "/fallback")
            eventually("the outside node has answered Chromium", lambda: refusals)
            self.assert_posts_use_tcp(tab, "/afterwards")
        self.assertEqual(log_lines(self.outside, "sealed"), [])

    def assert_posts_use_tcp(self, tab: Tab, prefix: str) -> None:
        texts = tab.run(f"""
            performance.clearResourceTimings();
            const post = async n => (await fetch(`{prefix}/${{n}}`, {{method: 'POST', body: 'order'}})).text();
            return [await post(0), ...await Promise.all([1, 2, 3, 4, 5, 6, 7, 8].map(post)), await post(9)]""")
        self.assertEqual(texts, ["ok"] * 10)
        self.assertEqual(sorted(call.path for call in self.origin.calls_to(prefix)), [f"{prefix}/{n}" for n in range(10)])
        self.assertEqual(tab.protocols(), {"h2"})


class Aioquic(Quic):
    """The HTTP/3 layer of aioquic, which also has QPACK streams, and uses Huffman codes and the static table."""

    def post_all(self, path: str, bodies: list[bytes]) -> list[tuple[bytes, bytes]]:
        self.http = H3Connection(self.quic)
        self.statuses: dict[int, bytes] = {}
        self.bodies: dict[int, bytes] = {}
        self.ended = 0
        for body in bodies:
            stream = self.quic.get_next_available_stream_id()
            self.bodies[stream] = b""
            self.http.send_headers(stream, [(name.encode(), value.encode()) for name, value in self.head(path, "POST")])
            self.http.send_data(stream, body, end_stream=True)
        self.until("all responses have ended", lambda: self.ended == len(bodies) or self.closed is not None)
        return [(self.statuses.get(stream, b""), body) for stream, body in self.bodies.items()]

    def handle(self, event: QuicEvent) -> None:
        for part in self.http.handle_event(event):
            if isinstance(part, HeadersReceived):
                self.statuses[part.stream_id] = dict(part.headers)[b":status"]
            elif isinstance(part, DataReceived):
                self.bodies[part.stream_id] += part.data
            self.ended += part.stream_ended


def until_http3(tab: Tab) -> None:
    eventually("Chromium uses HTTP/3", lambda: tab.run("return (await fetch('/')).text()") and "h3" in tab.protocols())


def page(tenant: str) -> str:
    return f"https://{host(tenant)}/page"


@contextlib.contextmanager
def split_relay(tcp: str, udp: str) -> Iterator[list[bytes]]:
    """Forwards TCP and UDP from port 443 of RELAY to different nodes. Yields the datagrams that have come back."""
    returned: list[bytes] = []
    stop = threading.Event()

    def forward(listener: socket.socket, datagrams: socket.socket) -> None:
        partners: dict[socket.socket, socket.socket] = {}
        client = None
        while not stop.is_set():
            for ready in select.select([listener, datagrams, *partners], [], [], 0.05)[0]:
                if ready is listener:
                    near, far = listener.accept()[0], socket.create_connection((tcp, 443))
                    partners |= {near: far, far: near}
                elif ready is datagrams:
                    data, sender = datagrams.recvfrom(65536)
                    if sender[0] == udp:
                        returned.append(data)
                    else:
                        client = sender
                    datagrams.sendto(data, client if sender[0] == udp else (udp, 443))
                elif ready in partners and not copy(ready, partners[ready]):
                    with ready, partners.pop(ready) as partner:
                        del partners[partner]
        for connection in partners:
            connection.close()

    def copy(source: socket.socket, target: socket.socket) -> bool:
        with contextlib.suppress(OSError):
            target.sendall(data := source.recv(65536))
            return bool(data)
        return False

    with socket.create_server((RELAY, 443)) as listener, socket.socket(type=socket.SOCK_DGRAM) as datagrams:
        datagrams.bind((RELAY, 443))
        thread = threading.Thread(target=forward, args=(listener, datagrams))
        thread.start()
        try:
            yield returned
        finally:
            stop.set()
            thread.join()
