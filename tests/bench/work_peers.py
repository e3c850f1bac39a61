"""The nginx and HAProxy of tests/bench/work.

Both keep their connections to the next hop open, send it `Host` and `X-Forwarded-For`, and check no health. Two of them are
connected with mutual TLS 1.3, like two nodes. All use the cipher TLS_AES_128_GCM_SHA256.
"""

from dataclasses import dataclass

import peers
from fleet import local
from h2load import CIPHER
from load import Chain
from machine import tcp_port
from processes import Process
from work_lab import Lab

SERVING_NAME = "serving.bench.test"
NGINX_HEADERS = "proxy_set_header Host $host; proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;"


@dataclass
class Nginx:
    """The parts of an nginx's configuration that vary.

    `server` is the content of its server, in which `NEXT` stands for the URL of the next hop, and `GRPC_NEXT` for that of gRPC.
    """

    server: str = "location / { proxy_pass NEXT; }"
    http: str = ""
    upstream: str = f"keepalive {peers.IDLE_CONNECTIONS}; keepalive_requests 1000000000;"
    workers: int = 1


@dataclass
class Haproxy:
    """The parts of a HAProxy's configuration that vary: options of `bind` and `server`, rules, further sections, global keys."""

    bind: str = ""
    server: str = ""
    rules: str = ""
    sections: str = ""
    tuning: str = ""
    threads: int = 1


def nginx(lab: Lab, config: Nginx | None = None, has_tls: bool = False) -> Chain:
    port = tcp_port()
    process = start_nginx(lab, config or Nginx(), nginx_front(port, has_tls), local(lab.backend))
    return Chain("nginx", port, [process], "near.test")


def two_nginx(lab: Lab, edge: Nginx, serving: Nginx, variant: str = "", has_tls: bool = False) -> Chain:
    name, port = f"nginx, {variant}" if variant else "nginx", tcp_port()
    inner = f"{lab.link(name).serving}:{tcp_port()}"
    with lab.network.serving():
        listen = f"listen {inner} ssl backlog=1024; ssl_verify_client on; ssl_client_certificate {lab.certificate};"
        second = start_nginx(lab, serving, listen, local(lab.backend))
    first = start_nginx(lab, edge, nginx_front(port, has_tls), inner, is_next_tls=True)
    return Chain(name, port, [first, second], "far.test")


def nginx_front(port: int, has_tls: bool) -> str:
    return f"listen {local(port)} backlog=1024 ssl; http2 on;" if has_tls else f"listen {local(port)} backlog=1024;"


def start_nginx(lab: Lab, config: Nginx, listen: str, next_hop: str, is_next_tls: bool = False) -> Process:
    pem, suffix = lab.certificate, "s" if is_next_tls else ""
    client_tls = "".join(f"""
        {module}_ssl_certificate {pem}; {module}_ssl_certificate_key {pem}; {module}_ssl_trusted_certificate {pem};
        {module}_ssl_verify on; {module}_ssl_name {SERVING_NAME}; {module}_ssl_conf_command Ciphersuites {CIPHER};
        """ for module in ("proxy", "grpc") if is_next_tls)
    server = config.server.replace("GRPC_NEXT", f"grpc{suffix}://next").replace("NEXT", f"http{suffix}://next")
    process: Process = peers.serve(lab.processes, f"nginx-{len(lab.processes.running)}", lab.proxy_core, f"""
        ssl_certificate {pem}; ssl_certificate_key {pem}; ssl_protocols TLSv1.3; ssl_conf_command Ciphersuites {CIPHER};
        {client_tls}
        proxy_http_version 1.1;
        {NGINX_HEADERS}
        upstream next {{ server {next_hop}; {config.upstream} }}
        {config.http}
        server {{ {listen} {server} }}""", workers=config.workers)
    return process


def haproxy(lab: Lab, config: Haproxy | None = None, has_tls: bool = False) -> Chain:
    port = tcp_port()
    bind = f"{local(port)} ssl crt {lab.certificate} alpn h2,http/1.1" if has_tls else local(port)
    return Chain("HAProxy", port, [start_haproxy(lab, config or Haproxy(), bind, local(lab.backend))], "near.test")


def two_haproxies(lab: Lab, protocol: str, config: Haproxy | None = None) -> Chain:
    """`protocol` is `h2` or `http/1.1`, between the two. The first gets `config.bind`, and the second `config.server`."""
    config = config or Haproxy()
    name, port = f"HAProxy, {'HTTP/2' if protocol == 'h2' else 'HTTP/1.1'}", tcp_port()
    inner = f"{lab.link(name).serving}:{tcp_port()}"
    tls = f"{inner} ssl crt {lab.certificate} ca-file {lab.certificate} verify required alpn {protocol}"
    with lab.network.serving():
        second = start_haproxy(lab, Haproxy(server=config.server, tuning=config.tuning), tls, local(lab.backend))
    first = start_haproxy(lab, Haproxy(bind=config.bind, tuning=config.tuning), local(port), f"{tls} verifyhost {SERVING_NAME}")
    return Chain(name, port, [first, second], "far.test")


def start_haproxy(lab: Lab, config: Haproxy, bind: str, next_hop: str) -> Process:
    # The first lines continue the section `defaults`.
    process: Process = peers.start_haproxy(lab.processes, f"haproxy-{len(lab.processes.running)}", lab.proxy_core, f"""
        option forwardfor
        http-reuse always
    listen hop
        bind {bind} backlog 1024 {config.bind}
        {config.rules}
        server next {next_hop} {config.server}
    {config.sections}""", tuning=config.tuning, threads=config.threads)
    return process
