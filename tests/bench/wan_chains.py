"""The pairs of gateways that carry requests over the long-distance link: Graticule, nginx and HAProxy."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import certificates
import machine
import peers
from harness import Mesh, node_command
from machine import find
from wan_network import BACKEND_PORT, EDGE, FRONT_PORT, ORIGIN

TENANTS = ["a", "b"]
MESH_PORT, TLS_PORT = 7400, 8443

FLEET = """
version = 1
mesh = "bench"
regions.eu = { country = "DE", latitude = 50.1, longitude = 8.7 }
regions.us = { country = "US", latitude = 39.0, longitude = -77.5 }
"""

TENANT = """
version = 1
id = "{id}"
match = [{{ host = "{id}.test" }}]
residency.allow = ["country:DE"]
pools.eu.backends = ["127.0.0.1:{backend}"]
"""


@dataclass
class Setup:
    """What all chains are configured with. Only Graticule needs the binaries."""

    directory: Path
    workers: int
    edge_binary: Path | None
    origin_binary: Path | None


@dataclass
class Chain:
    """`configure` takes a `Setup`, writes the files of both gateways, and returns the commands of the edge and the origin."""

    configure: Callable
    tcp_congestion_control: str | None = None


def graticule(setup, congestion_control=None):
    """Two nodes, whose tenants may be served only at the origin."""
    home = setup.directory
    (home / "documents/tenants").mkdir(parents=True)
    (home / "documents/fleet.toml").write_text(FLEET)
    for tenant in TENANTS:
        (home / f"documents/tenants/{tenant}.toml").write_text(TENANT.format(id=tenant, backend=BACKEND_PORT))
    mesh = Mesh(home, "bench", setup.edge_binary, machine.run)
    settings = f'documents = "../documents"\nworkers = {setup.workers}\ndrain.delay = "0s"\n'
    settings += f'ingress.http = "127.0.0.1:{FRONT_PORT}"'
    overrides = {"mesh.congestion_control": congestion_control} if congestion_control else {}
    commands = []
    for region, binary, address, seed in (("us", setup.edge_binary, EDGE, ORIGIN), ("eu", setup.origin_binary, ORIGIN, EDGE)):
        config = mesh.write_node(region, region, f"{address}:{MESH_PORT}", [f"{seed}:{MESH_PORT}"], settings)
        commands.append(node_command(binary, config, overrides))
    return commands


def nginx(setup):
    """HTTP/1.1 over TLS between the two, with a pool of idle connections and without buffering."""
    home = setup.directory
    certificate = certificates.make(home)
    commands = []
    for name, listen, scheme, target in (("edge", f"127.0.0.1:{FRONT_PORT}", "https", f"{ORIGIN}:{TLS_PORT}"),
                                         ("origin", f"{ORIGIN}:{TLS_PORT} ssl", "http", f"127.0.0.1:{BACKEND_PORT}")):
        (home / f"{name}.conf").write_text(f"""
        user root;
        daemon off;
        worker_processes {setup.workers};
        worker_rlimit_nofile 16384;
        pid {home}/{name}.pid;
        error_log stderr;
        events {{ worker_connections 8192; }}
        http {{
            access_log off;
            {peers.temporary_paths(home)}
            client_max_body_size 0;
            keepalive_requests 1000000;
            ssl_certificate {certificate};
            ssl_certificate_key {certificate};
            ssl_protocols TLSv1.3;
            upstream next {{
                server {target};
                keepalive 256;
                keepalive_requests 1000000;
            }}
            server {{
                listen {listen} backlog=2048;
                location / {{
                    proxy_pass {scheme}://next;
                    proxy_http_version 1.1;
                    proxy_set_header Connection "";
                    proxy_ssl_protocols TLSv1.3;
                    proxy_buffering off;
                    proxy_request_buffering off;
                    proxy_buffer_size 64k;
                    proxy_buffers 4 64k;
                }}
            }}
        }}
        """)
        commands.append([find("nginx"), "-p", home, "-c", home / f"{name}.conf", "-e", "stderr"])
    return commands


def haproxy(setup):
    """HTTP/2 over TLS between the two, with a stream window of 16 MiB."""
    home = setup.directory
    certificate = certificates.make(home)
    commands = []
    for name, bind, server in (("edge", f"127.0.0.1:{FRONT_PORT}", f"{ORIGIN}:{TLS_PORT} ssl verify none alpn h2"),
                               ("origin", f"{ORIGIN}:{TLS_PORT} ssl crt {certificate} alpn h2", f"127.0.0.1:{BACKEND_PORT}")):
        (home / f"{name}.cfg").write_text(f"""
        global
            nbthread {setup.workers}
            maxconn 4000
            tune.h2.initial-window-size 16777216
        defaults
            mode http
            http-reuse always
            timeout connect 5s
            timeout client 1m
            timeout server 1m
        listen hop
            bind {bind}
            server next {server}\n""")
        commands.append([find("haproxy"), "-db", "-f", home / f"{name}.cfg"])
    return commands


CHAINS = {
    "graticule": Chain(graticule),
    "graticule-cubic": Chain(partial(graticule, congestion_control="cubic")),
    "nginx-cubic": Chain(nginx, "cubic"),
    "nginx-bbr": Chain(nginx, "bbr"),
    "haproxy-cubic": Chain(haproxy, "cubic"),
    "haproxy-bbr": Chain(haproxy, "bbr"),
}
