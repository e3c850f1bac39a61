"""The gateways of `incidents`: Graticule with a health check, and peers that are tuned for failover.

Each peer prefers the least busy backend, has the other regions as its backup, checks backends passively, and gives them 5 s to
respond. It repeats a GET after any failure, but a POST only if there was no connection. Envoy hedges slow GETs. HAProxy and
nginx know the capacity of the near region, and overflow beyond it. With sessions, no peer hedges or overflows. All tenants of an
app share one upstream, and each of its path prefixes has its own.

Each function returns the ports for the clients of each region.
"""

import json
import subprocess
from dataclasses import dataclass
from pathlib import Path

import envoys
import peers
from envoys import extension
from fleet import EDGE, FAR, REGIONS, Fleet, Work, local
from incident_app import HEALTH_PATH, App, Backend
from machine import tcp_port
from processes import Processes

RESPONSE_TIMEOUT = "5s"
RETRIES = 3
HEDGE_AFTER = "0.5s"
THIRD = "eu-south"
ALL_REGIONS = REGIONS | {THIRD: ("PT", 38.72, -9.14)}


@dataclass
class Upstream:
    """The backends of an app for one path prefix, which a peer judges apart from those for others."""

    name: str
    prefix: str
    app: App

    def requests_max(self) -> int | None:
        """Returns the requests at each near backend beyond which others overflow to the backups, if they may."""
        may_overflow = self.app.backups and not self.app.traffic.has_sessions
        return 2 * len(self.app.near[0].free_at) if may_overflow else None


def upstreams(app: App) -> list[Upstream]:
    return [Upstream(f"{app.name}-{number}", prefix, app) for number, prefix in enumerate(app.traffic.prefixes)]


class AppFleet(Fleet):
    """One node in each region, with the tenants of all apps."""

    def __init__(self, processes: Processes, binary: Path, core: int, apps: list[App]) -> None:
        self.apps = apps
        if len(apps[0].regions) > len(REGIONS):
            self.regions = ALL_REGIONS
        certificate = processes.directory / "front.pem"
        command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=front.test -keyout -"
        certificate.write_bytes(
            subprocess.run([*command.split(), "-addext", "subjectAltName=DNS:front.test"], capture_output=True, check=True).stdout
        )
        super().__init__(processes, binary, core, Work(0, certificate), logs=False)

    def settings(self, node: str) -> dict[str, str]:
        """Nodes stop only after the measurement."""
        return {"drain.delay": "0s"}

    def write_documents(self, backend_port: int) -> None:
        super().write_documents(backend_port)
        for unused in (self.home / "tenants").iterdir():
            unused.unlink()
        # The clients of other regions belong to the same tenants.
        for app in (app for app in self.apps if app.traffic.home == 0):
            if app.traffic.tenants > 1:
                with (self.home / "fleet.toml").open("a") as fleet:
                    fleet.write(pool_table(f"pools.{app.name}", app))
            for number in range(app.traffic.tenants):
                (self.home / "tenants" / f"{app.name}-{number}.toml").write_text(self.tenant(app, number))

    def tenant(self, app: App, number: int) -> str:
        hosts = ", ".join(f'{{ host = "{other.hosts[number]}" }}' for other in self.apps if other.regions is app.regions)
        text = f'version = 1\nid = "{app.name}-{number}"\nmatch = [{hosts}]\n'
        if THIRD in self.regions:
            # On loopback, all regions are equally near. Only a tier makes the small one the first choice.
            text += f'residency = {{ allow = ["{EDGE}", "{FAR}"], fallback = [["{THIRD}"]] }}\nspill = "fallback"\n'
        else:
            text += 'residency.allow = ["any"]\n' + ("spill = true\n" if app.traffic.is_interchangeable else "")
        # Every second tenant shares a pool, and the others name the same backends.
        return text + (f'pools = "{app.name}"\n' if number % 2 else pool_table("pools", app))


def pool_table(name: str, app: App) -> str:
    text, protocol = f"\n[{name}]\n", ', protocol = "http2"' if app.traffic.is_grpc else ""
    for region_name, region in zip(ALL_REGIONS, app.regions):
        addresses = json.dumps([local(backend.port) for backend in region.backends])
        text += f'{region_name} = {{ backends = {addresses}, check.path = "{HEALTH_PATH}"{protocol} }}\n'
    return text


def graticule(binary: Path, processes: Processes, core: int, apps: list[App]) -> list[int]:
    return list(AppFleet(processes, binary, core, apps).http.values())


def envoy(binary: Path, processes: Processes, core: int, apps: list[App]) -> list[int]:
    """Follows the comments of Envoy's API v3: outlier_detection.proto, route_components.proto and those beside them."""
    port = tcp_port()
    manager = extension(
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix="front",
        route_config={"virtual_hosts": [envoy_host(app) for app in apps]},
        http_filters=[extension("filters.http.router.v3.Router")],
    )
    listener = {"address": envoys.address(port), "filter_chains": [{"filters": [manager]}]}
    clusters = [envoy_cluster(upstream) for app in apps for upstream in upstreams(app)]
    envoys.start(binary, processes, "envoy", core, listener, clusters)
    return [port] * len(ALL_REGIONS)


def envoy_host(app: App) -> dict:
    def route(upstream: Upstream, method: str, retry_on: str) -> dict:
        is_hedged = method == "GET" and not app.traffic.has_sessions
        policy = {
            "retry_on": retry_on,
            "num_retries": RETRIES,
            "per_try_timeout": HEDGE_AFTER if is_hedged else RESPONSE_TIMEOUT,
            "retry_host_predicate": [extension("retry.host.previous_hosts.v3.PreviousHostsPredicate")],
            "host_selection_retry_max_attempts": 10,
            "retry_priority": extension("retry.priority.previous_priorities.v3.PreviousPrioritiesConfig", update_frequency=1),
        }
        match = {"prefix": upstream.prefix, "headers": [{"name": ":method", "string_match": {"exact": method}}]}
        hedging = {"hedge_on_per_try_timeout": is_hedged}
        return {"match": match, "route": {"cluster": upstream.name, "retry_policy": policy, "hedge_policy": hedging}}

    retries = {"GET": "5xx", "POST": "connect-failure"}
    routes = [route(upstream, method, retry_on) for upstream in upstreams(app) for method, retry_on in retries.items()]
    return {"name": app.name, "domains": [f"*.{app.name}.test"], "routes": routes}


def envoy_cluster(upstream: Upstream) -> dict:
    """Outlier detection also reads `grpc-status`, if that is in the headers."""
    app = upstream.app
    endpoints = [
        {"priority": priority, "lb_endpoints": [{"endpoint": {"address": envoys.address(backend.port)}} for backend in backends]}
        for priority, backends in enumerate((app.near, app.backups))
        if backends
    ]
    check = {"interval": "2s", "no_traffic_interval": "2s", "timeout": "1s", "unhealthy_threshold": 3, "healthy_threshold": 2}
    request = {"path": HEALTH_PATH, "codec_client_type": "HTTP2" if app.traffic.is_grpc else "HTTP1"}
    # By default, only a tenth of the hosts is ejected, until their next check, and none for a share of errors.
    with_backup = {
        "max_ejection_percent": 100,
        "successful_active_health_check_uneject_host": False,
        "interval": "2s",
        "enforcing_failure_percentage": 100,
        "failure_percentage_threshold": 20,
        "failure_percentage_minimum_hosts": 1,
        "failure_percentage_request_volume": 10,
    }
    return (envoys.http2() if app.traffic.is_grpc else {}) | {
        "name": upstream.name,
        "connect_timeout": "1s",
        "lb_policy": "LEAST_REQUEST",
        "load_assignment": {"cluster_name": upstream.name, "endpoints": endpoints},
        "health_checks": [check | {"http_health_check": request}],
        "outlier_detection": with_backup if app.backups else {},
        "circuit_breakers": {"thresholds": [{"max_retries": 1024}]},
    }


def haproxy(processes: Processes, core: int, apps: list[App]) -> list[int]:
    """Follows configuration.txt of HAProxy 2.6, which switches to another backend by `nbsrv` if too few servers are left."""
    port = tcp_port()
    rules, backends = "", ""
    for upstream in (upstream for app in apps for upstream in upstreams(app)):
        name, app = upstream.name, upstream.app
        is_own = f"{{ req.hdr(host) -m end .{app.name}.test }} {{ path_beg {upstream.prefix} }}"
        if app.backups:
            rules += "".join(f"use_backend {name}-far if {is_own} {{ {sign} }}\n" for sign in haproxy_signs(upstream))
            backends += haproxy_backend(f"{name}-far", app, app.backups, rise=2)
        rules += f"use_backend {name} if {is_own}\n"
        # A server that fails requests still passes its checks. With a backup, it can stay away for 30 s, as in Envoy.
        backends += haproxy_backend(name, app, app.near, rise=15 if app.backups else 2)
        backends += HAPROXY_GRPC_BREAKER if app.traffic.is_grpc else ""
    peers.start_haproxy(processes, "haproxy", core, f"frontend front\nbind {local(port)}\n{rules}{backends}")
    return [port] * len(ALL_REGIONS)


def haproxy_signs(upstream: Upstream) -> list[str]:
    """Returns the conditions under which requests go to the backups."""
    name, count = upstream.name, len(upstream.app.near)
    signs = [f"nbsrv({name}) le {count // 2}"]
    if requests_max := upstream.requests_max():
        signs.append(f"be_conn({name}) ge {requests_max * count}")
    if upstream.app.traffic.is_grpc:
        signs.append(f"int(1),table_gpc1({name}) gt 0")
    return signs


# `observe` knows only the HTTP status. This circuit breaker opens for 30 s after five failed calls in 2 s.
HAPROXY_GRPC_BREAKER = """
        stick-table type integer size 1 expire 30s store gpc0,gpc0_rate(2s),gpc1
        http-request track-sc0 int(1)
        http-response sc-inc-gpc0(0) if { res.hdr(grpc-status) -m str 2 4 13 14 15 }
        http-response sc-inc-gpc1(0) if { sc_gpc0_rate(0) ge 5 }
"""


def haproxy_backend(name: str, app: App, backends: list[Backend], rise: int) -> str:
    protocol = "proto h2 check-proto h2" if app.traffic.is_grpc else ""
    return f"""
    backend {name}
        balance leastconn
        http-reuse always
        timeout connect 1s
        timeout server {RESPONSE_TIMEOUT}
        option httpchk GET {HEALTH_PATH}
        retries {RETRIES}
        option redispatch 1
        retry-on all-retryable-errors
        http-request disable-l7-retry if METH_POST
        default-server check inter 2s fall 3 rise {rise} observe layer7 error-limit 3 on-error mark-down
    """ + "".join(f"server s{backend.port} {local(backend.port)} {protocol}\n" for backend in backends)


def nginx(processes: Processes, core: int, apps: list[App]) -> list[int]:
    """Follows the manuals of its modules upstream, proxy and grpc. It has no active checks, and ignores `grpc-status`."""
    port = tcp_port()
    peers.serve(processes, "nginx", core, "".join(nginx_server(app, port) for app in apps))
    return [port] * len(ALL_REGIONS)


def nginx_server(app: App, port: int) -> str:
    return f"""
        {"".join(map(nginx_upstream, upstreams(app)))}
        server {{
            listen {local(port)} {"http2" if app.traffic.is_grpc else ""};
            server_name *.{app.name}.test;
            proxy_http_version 1.1;
            proxy_set_header Connection "";
            {"".join(map(nginx_location, upstreams(app)))}
        }}"""


def nginx_upstream(upstream: Upstream) -> str:
    app = upstream.app
    options = f"fail_timeout={30 if app.backups else 2}s max_conns={upstream.requests_max() or 0}"
    near = "".join(f"server {local(backend.port)} {options};" for backend in app.near)
    backups = "".join(f"server {local(backend.port)} backup;" for backend in app.backups)
    return f"upstream {upstream.name} {{ least_conn; {near} {backups} keepalive {peers.IDLE_CONNECTIONS}; }}\n"


def nginx_location(upstream: Upstream) -> str:
    module, scheme = ("grpc", "grpc") if upstream.app.traffic.is_grpc else ("proxy", "http")
    return f"""
            location {upstream.prefix} {{
                {module}_pass {scheme}://{upstream.name};
                {module}_connect_timeout 1s;
                {module}_read_timeout {RESPONSE_TIMEOUT};
                {module}_next_upstream error timeout http_500 http_502 http_503 http_504;
            }}"""
