"""Envoy with one worker, on the same paths as the proxies of `peers`. It always writes an access log."""

import json
from pathlib import Path

import releases
from fleet import Work
from load import Chain
from machine import tcp_port
from processes import Process, Processes

# The same fields as in Graticule's access log, as far as Envoy provides them.
LINE = {
    "time": "%START_TIME%", "node": "%HOSTNAME%", "protocol": "%PROTOCOL%", "status": "%RESPONSE_CODE%",
    "bytes_up": "%BYTES_RECEIVED%", "bytes_down": "%BYTES_SENT%", "complete": "%RESPONSE_FLAGS%", "duration": "%DURATION%",
    "first_byte": "%RESPONSE_DURATION%", "backend": "%UPSTREAM_HOST%", "client": "%DOWNSTREAM_REMOTE_ADDRESS%",
    "method": "%REQ(:METHOD)%", "host": "%REQ(:AUTHORITY)%", "path": "%REQ(:PATH)%", "request_id": "%REQ(X-REQUEST-ID)%",
}  # fmt: skip


def one_hop(processes: Processes, core: int, work: Work) -> Chain:
    port = tcp_port()
    return Chain("Envoy", port, [hop(processes, "envoy", core, port, {}, cluster(work.backend))])


def behind_tls(processes: Processes, core: int, work: Work) -> Chain:
    """Accepts HTTP/2 over TLS 1.3."""
    port, front = tcp_port(), tls("Downstream", work.certificate)
    return Chain("Envoy", port, [hop(processes, "envoy-tls", core, port, front, cluster(work.backend))], "near.test")


def two_hops(processes: Processes, core: int, work: Work) -> Chain:
    """The two are connected with HTTP/2 over mutual TLS 1.3."""
    port, inner = tcp_port(), tcp_port()
    peer = cluster(inner) | tls("Upstream", work.certificate) | http2()
    front = tls("Downstream", work.certificate, require_client_certificate=True)
    serving = hop(processes, "envoy-serving", core, inner, front, cluster(work.backend))
    return Chain("Envoy, Envoy", port, [hop(processes, "envoy-edge", core, port, {}, peer), serving])


def hop(processes: Processes, name: str, core: int, port: int, front: dict, next_hop: dict) -> Process:
    """Starts one that sends all requests to the cluster `next_hop`. `front` has the TLS of its listener, if any."""
    route = {"match": {"prefix": "/"}, "route": {"cluster": next_hop["name"]}}
    log = extension("access_loggers.file.v3.FileAccessLog", path=f"{name}-access.log", log_format={"json_format": LINE})
    manager = extension(
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix="front",
        route_config={"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": [route]}]},
        http_filters=[extension("filters.http.router.v3.Router")],
        access_log=[log],
    )
    listener = {"address": address(port), "filter_chains": [{"filters": [manager]} | front]}
    return start(releases.envoy(), processes, name, core, listener, [next_hop])


def start(binary: Path, processes: Processes, name: str, core: int, listener: dict, clusters: list[dict]) -> Process:
    path = processes.directory / f"{name}.json"
    path.write_text(json.dumps({"static_resources": {"listeners": [listener], "clusters": clusters}}))
    return processes.start(name, [binary, "--config-path", path, "--concurrency", 1, "--disable-hot-restart"], {core})


def cluster(port: int) -> dict:
    endpoints = [{"lb_endpoints": [{"endpoint": {"address": address(port)}}]}]
    return {"name": "next", "load_assignment": {"cluster_name": "next", "endpoints": endpoints}}


def http2() -> dict:
    """Returns the keys of a cluster whose backends speak HTTP/2."""
    kind = "upstreams.http.v3.HttpProtocolOptions"
    options = extension(kind, explicit_http_config={"http2_protocol_options": {}})["typed_config"]
    return {"typed_extension_protocol_options": {f"envoy.extensions.{kind}": options}}


def tls(side: str, certificate: Path, **settings: object) -> dict:
    """Returns the keys for TLS of a listener (`Downstream`) or a cluster (`Upstream`). The certificate is its own authority."""
    file = {"filename": str(certificate)}
    context = {
        "tls_params": {"tls_minimum_protocol_version": "TLSv1_3", "tls_maximum_protocol_version": "TLSv1_3"},
        "tls_certificates": [{"certificate_chain": file, "private_key": file}],
        "alpn_protocols": ["h2"],
    }
    if side == "Upstream" or settings:
        context["validation_context"] = {"trusted_ca": file}
    return {"transport_socket": extension(f"transport_sockets.tls.v3.{side}TlsContext", common_tls_context=context, **settings)}


def extension(kind: str, **settings: object) -> dict:
    return {"name": kind, "typed_config": {"@type": f"type.googleapis.com/envoy.extensions.{kind}", **settings}}


def address(port: int) -> dict:
    return {"socket_address": {"address": "127.0.0.1", "port_value": port}}
