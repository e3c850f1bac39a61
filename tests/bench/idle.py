"""Measures the memory that a proxy needs for each idle connection, without the socket buffers of the kernel."""

import re
import resource
import socket
import ssl
import struct
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import certificates
import load
import machine
import peers
from fleet import Fleet, Work
from load import Chain
from processes import Processes

PROXIES = ["nginx", "HAProxy", "Graticule"]
# The node's memory grows in huge pages of 2 MiB, which only many small connections average out.
NODE_CONNECTIONS, PEER_CONNECTIONS = 12_000, 4_000
FILES_MIN = NODE_CONNECTIONS + 4_000
# Connections with TLS are at least this many times as large, so fewer suffice.
TLS_FACTOR = 8
WARM_UP_CONNECTIONS = 50
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, SETTINGS = 0, 1, 4
END_STREAM, ACK, END_HEADERS = 1, 1, 4


def get_http1(chain: Chain, connection: socket.socket) -> None:
    connection.sendall(f"GET / HTTP/1.1\r\nHost: {chain.host}\r\nX-Forwarded-For: {load.ADDRESSES[0]}\r\n\r\n".encode())
    if not connection.recv(65_536).startswith(b"HTTP/1.1 200"):
        raise machine.Unable(f"{chain.name} does not respond beside idle connections")


def get_http2(chain: Chain, connection: socket.socket) -> None:
    def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
        return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload

    def string(text: str) -> bytes:
        return bytes([len(text)]) + text.encode()

    # `GET`, `https` and `/` are in the static table of HPACK, and so is the name `:authority`.
    head = b"\x82\x87\x84\x01" + string(chain.host) + b"\0" + string("x-forwarded-for") + string(load.ADDRESSES[0])
    connection.sendall(PREFACE + frame(SETTINGS, 0, 0) + frame(HEADERS, END_STREAM | END_HEADERS, 1, head))
    body = b""
    with connection.makefile("rb") as frames:
        while len(body) < peers.BODY_BYTES and (header := frames.read(9)):
            payload = frames.read(int.from_bytes(header[:3]))
            body += payload if header[3] == DATA else b""
    if len(body) != peers.BODY_BYTES:
        raise machine.Unable(f"{chain.name} does not respond over HTTP/2 beside idle connections")
    connection.sendall(frame(SETTINGS, ACK, 0))


@dataclass
class Kind:
    """What a connection does before it is idle."""

    request: Callable[[Chain, socket.socket], None] | None
    alpn: str | None = None


KINDS = {
    "after a response": Kind(get_http1),
    "nothing sent": Kind(None),
    "TLS": Kind(get_http1, "http/1.1"),
    "TLS and HTTP/2": Kind(get_http2, "h2"),
}


class PatientFleet(Fleet):
    def settings(self, node: str) -> dict[str, object]:
        limits = {"connections_max": NODE_CONNECTIONS + 1_000, "sniff_timeout": "1h", "idle_timeout": "1h"}
        # The node reserves a file for each request that may be in flight, and would admit fewer connections for that.
        others = {"ingress.http2.ping_interval": "1h", "limits.requests_in_flight_max": 100}
        return super().settings(node) | others | {f"ingress.limits.{key}": value for key, value in limits.items()}


def table(binary: Path, proxies: list[str]) -> str:
    """Returns a Markdown table. Each figure is from a new process, which has no freed memory to reuse."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    if files_max < FILES_MIN:
        raise machine.Unable(f"idle connections need {FILES_MIN} open files, but the hard limit is {files_max}; raise it with ulimit -n")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    lines = [f"| KiB per idle connection | {' | '.join(KINDS)} |", "|---|" + "--:|" * len(KINDS)]
    for proxy in proxies:
        cells = ["" if proxy == "nginx" and kind.alpn else f"{measure(binary, proxy, kind) / 1_024:.2f}" for kind in KINDS.values()]
        lines.append(f"| {proxy} | {' | '.join(cells)} |")
    return "\n".join(lines)


def measure(binary: Path, proxy: str, kind: Kind) -> float:
    """Returns the bytes per connection."""
    count = (NODE_CONNECTIONS if proxy == "Graticule" else PEER_CONNECTIONS) // (TLS_FACTOR if kind.alpn else 1)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols([kind.alpn or "http/1.1"])
    with tempfile.TemporaryDirectory(prefix="graticule-idle-") as directory, Processes(directory) as processes, ExitStack() as idle:
        chain = start(processes, binary, proxy, kind)

        def connect(number: int) -> int:
            """Opens idle connections, and returns the memory of the proxy."""
            for opened in range(number):
                connection = socket.create_connection(("127.0.0.1", chain.port), timeout=30)
                if kind.alpn:
                    connection = context.wrap_socket(connection, server_hostname=chain.host)
                idle.enter_context(connection)
                if kind.request:
                    kind.request(chain, connection)
                elif opened % 500 == 0:
                    # The response shows that the earlier connections have left the listener's queue.
                    chain.get()
            time.sleep(1)
            return memory(chain)

        before = connect(WARM_UP_CONNECTIONS)
        return (connect(count) - before) / count


def start(processes: Processes, binary: Path, proxy: str, kind: Kind) -> Chain:
    client, core = machine.cores()
    work = Work(peers.backend(processes, client), certificates.make(processes.directory))
    if proxy == "Graticule":
        fleet = PatientFleet(processes, binary, core, work)
        chain = fleet.behind_tls if kind.alpn else fleet.one_hop
        fleet.one_hop.wait(processes, peers.BODY_BYTES)
    elif kind.alpn:
        chain = peers.haproxy_behind_tls(processes, core, work.backend, work.certificate, True)
        wait_for_port(chain)
    else:
        chain = (peers.nginx if proxy == "nginx" else peers.haproxy)(processes, core, work.backend, True)
        chain.wait(processes, peers.BODY_BYTES)
    return chain


def wait_for_port(chain: Chain) -> None:
    for _ in range(10 * load.READY_SECONDS_MAX):
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", chain.port)) == 0:
                return
        time.sleep(0.1)
    raise machine.Unable(f"{chain.name} does not listen")


def memory(chain: Chain) -> int:
    """Returns the memory of the first process of a chain and its descendants in bytes."""
    rollups = "".join(Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in chain.processes[0].pids())
    return sum(int(kib) * 1_024 for kib in re.findall(r"^Pss_Anon: +(\d+) kB$", rollups, re.MULTILINE))
