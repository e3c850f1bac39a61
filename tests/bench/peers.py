"""The backend, and the proxies for comparison: nginx, HAProxy, and two HAProxies connected with mutual TLS."""

import os
import re
import socket

from load import Chain
from machine import Unable, find, tcp_port

BODY_BYTES = 128
LARGE_PATH, LARGE_BODY_BYTES = "/large", 100 * 1024
# The same fields as in Graticule's access log, as far as the proxies provide them.
LINE_OF_NGINX = (
    '{"time":"$time_iso8601","node":"$hostname","protocol":"$server_protocol","status":$status,"bytes_up":$content_length,'
    '"bytes_down":$body_bytes_sent,"complete":"$request_completion","duration":$request_time,'
    '"first_byte":"$upstream_header_time","backend":"$upstream_addr","client":"$remote_addr","method":"$request_method",'
    '"host":"$host","path":"$uri","request_id":"$request_id"}'
)
LINE_OF_HAPROXY = (
    '{"time":"%T","node":"%H","protocol":"%HV","status":%ST,"bytes_up":%U,"bytes_down":%B,"complete":"%ts","duration":%Ta,'
    '"first_byte":%Tr,"backend":"%s","client":"%ci","method":"%HM","host":"%[capture.req.hdr(0)]","path":"%HPO"}'
)
IDLE_CONNECTIONS = 256


def backend(processes, core):
    """Starts a static server with responses of 128 bytes, or 100 KiB at one path, and keep-alive. Returns its port."""
    port, large = tcp_port(), processes.directory / "large"
    large.write_bytes(b"x" * LARGE_BODY_BYTES)
    serve(processes, "backend", core, f"""
        server {{
            listen 127.0.0.1:{port} backlog=1024;
            location / {{ return 200 "{'x' * BODY_BYTES}"; }}
            location = {LARGE_PATH} {{ alias {large}; }}
        }}""")
    return port


def nginx(processes, core, backend_port, logs=False):
    """Starts nginx with one worker."""
    port = tcp_port()
    return Chain("nginx", port, [serve(processes, "nginx", core, nginx_proxy(port, backend_port), logs)])


def nginx_proxy(port, backend_port):
    """Returns the configuration with which nginx forwards requests to the backend."""
    return f"""
        upstream backend {{
            server 127.0.0.1:{backend_port};
            keepalive {IDLE_CONNECTIONS};
            keepalive_requests 1000000000;
        }}
        server {{
            listen 127.0.0.1:{port} backlog=1024;
            location / {{
                proxy_pass http://backend;
                proxy_http_version 1.1;
                proxy_set_header Connection "";
            }}
        }}"""


def serve(processes, name, core, servers, logs=False, workers=1):
    """Starts an nginx with the given part of its `http` block; `logs` enables its access log."""
    home = processes.directory / name
    home.mkdir()
    user = "user root;" if os.geteuid() == 0 else ""
    (home / "nginx.conf").write_text(f"""
    {user}
    daemon off;
    worker_processes {workers};
    worker_rlimit_nofile 65536;
    pid {home}/pid;
    error_log {home}/error.log warn;
    events {{ worker_connections 4096; }}
    http {{
        log_format line escape=json '{LINE_OF_NGINX}';
        access_log {f"{home}/access.log line buffer=128k flush=250ms" if logs else "off"};
        tcp_nodelay on;
        keepalive_timeout 1h;
        keepalive_requests 1000000000;
        {temporary_paths(home)}
        {servers}
    }}
    """)
    return processes.start(name, [find("nginx"), "-p", home, "-c", home / "nginx.conf", "-e", home / "error.log"], {core})


def temporary_paths(home):
    """Returns directives for nginx's `http` block. The default paths depend on the build, and need not exist."""
    return "\n".join(f"{kind}_temp_path {home}/{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))


def haproxy(processes, core, backend_port, logs=False):
    """Starts HAProxy with one thread and a health check."""
    port = tcp_port()
    process = start_haproxy(processes, "haproxy", core, f"""
    listen hop
        bind 127.0.0.1:{port} backlog 1024
        http-reuse always
        server backend 127.0.0.1:{backend_port} check inter 2s
    """, logs)
    return Chain("HAProxy", port, [process])


def haproxy_behind_tls(processes, core, backend_port, certificate, logs=False):
    """Starts HAProxy, which accepts HTTP/2 over TLS 1.3."""
    port = tcp_port()
    process = start_haproxy(processes, "haproxy-tls", core, f"""
    listen hop
        bind 127.0.0.1:{port} backlog 1024 ssl crt {certificate} alpn h2
        http-reuse always
        server backend 127.0.0.1:{backend_port} check inter 2s
    """, logs)
    return Chain("HAProxy", port, [process], "near.test")


def two_haproxies(processes, core, backend_port, logs=False):
    """Starts two HAProxies, connected with HTTP/2 over mutual TLS 1.3."""
    port = tcp_port()
    hops = two_haproxies_with(processes, "haproxy", core, backend_port, f"bind 127.0.0.1:{port} backlog 1024", logs)
    return Chain("HAProxy, HAProxy", port, hops)


def two_haproxies_for_downloads(processes, core, backend_port):
    """Starts two HAProxies with HTTP/1.1 between them and large buffers, which more than doubles their throughput."""
    port = tcp_port()
    front = f"bind 127.0.0.1:{port} backlog 1024"
    hops = two_haproxies_with(processes, "haproxy-bulk", core, backend_port, front, False, "http/1.1", "tune.bufsize 131072")
    return Chain("HAProxy, HAProxy, tuned", port, hops)


def two_haproxies_with(processes, name, core, backend_port, front, logs, protocol="h2", tuning=""):
    """Starts the processes NAME-edge and NAME-serving of `two_haproxies`. `front` has the listener and the rules of the first."""
    inner = tcp_port()
    edge = start_haproxy(processes, f"{name}-edge", core, f"""
    listen edge
        {front}
        http-reuse always
        server serving 127.0.0.1:{inner} check inter 2s ssl verify required ca-file tls.pem crt tls.pem verifyhost serving.bench.test alpn {protocol}
    """, logs, tuning)
    serving = start_haproxy(processes, f"{name}-serving", core, f"""
    listen serving
        bind 127.0.0.1:{inner} backlog 1024 ssl crt tls.pem ca-file tls.pem verify required alpn {protocol}
        http-reuse always
        server backend 127.0.0.1:{backend_port} check inter 2s
    """, logs, tuning)
    return [edge, serving]


def start_haproxy(processes, name, core, proxies, logs=False, tuning="", threads=1):
    """Starts a HAProxy with the given proxies; `logs` enables its access log."""
    path = processes.directory / f"{name}.cfg"
    log = f"log stdout format raw local0\n        log-format '{LINE_OF_HAPROXY}'" if logs else ""
    if logs:
        proxies = re.sub(r"(?m)^( *bind .*)$", r"\1\n        http-request capture req.hdr(host) len 64", proxies)
    path.write_text(f"""
    global
        nbthread {threads}
        maxconn 4096
        {tuning}
        stats socket {processes.directory}/{name}.socket mode 600 level operator
        ssl-default-bind-options ssl-min-ver TLSv1.3
        ssl-default-server-options ssl-min-ver TLSv1.3
        ssl-default-bind-ciphersuites TLS_AES_128_GCM_SHA256
        ssl-default-server-ciphersuites TLS_AES_128_GCM_SHA256
    defaults
        mode http
        timeout connect 5s
        timeout client 1h
        timeout server 1h
        timeout http-keep-alive 1h
        {log}
    {proxies}
""")
    return processes.start(name, [find("haproxy"), "-db", "-C", processes.directory, "-f", path], {core})


def assert_http2(processes, requests):
    """Raises an error unless the connection between the two HAProxies used HTTP/2."""
    streams = http2_requests(processes, "haproxy-serving")
    if streams < requests:
        raise Unable(f"the two HAProxies used HTTP/2 for {streams} of {requests} requests")


def http2_requests(processes, name):
    """Returns the number of requests that a HAProxy has received over HTTP/2."""
    lines = [line.split(",") for line in ask_haproxy(processes, name, "show stat").strip().splitlines()]
    frontend = dict(zip(lines[0], next(line for line in lines[1:] if line[1] == "FRONTEND")))
    return int(frontend.get("h2_headers_rcvd") or 0)


def ask_haproxy(processes, name, command):
    """Returns the response of a HAProxy to a command on its socket."""
    with socket.socket(socket.AF_UNIX) as stats:
        stats.connect(str(processes.directory / f"{name}.socket"))
        stats.sendall(f"{command}\n".encode())
        return b"".join(iter(lambda: stats.recv(65536), b"")).decode()
