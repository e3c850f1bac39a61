"""Fleets of Graticule, HAProxy and nginx with the same limits, all on one core and without access logs.

`limits` has the limit of each tenant, which is served at /ID. Pass the nodes of a new fleet to `settled` before you use them.
"""

import contextlib
import http.client
import json
import math
import re
import socket
import tempfile
import time
import urllib.request
from dataclasses import dataclass
from pathlib import Path

import machine
import peers
from fleet import local
from harness import Mesh, new_signer, node_command, own_authorization
from machine import Unable, cores, tcp_port, udp_block, until
from processes import Process

REGIONS = ("a", "b", "c")
PERIOD_SECONDS = {"s": 1, "m": 60, "h": 3_600}
KEY_HEADER, KEY_FORMAT = "x-api-key", "key-%012d"
ADMITTED, REJECTED = 200, 429
MONTHLY_QUOTA = "[budgets.monthly]\nquota = '10000000/month'\n"


@dataclass(frozen=True)
class Rate:
    """A number of requests in a period, for a whole tenant or for each value of `KEY_HEADER`."""

    requests: int
    period: str = "s"
    burst: int | None = None
    per_key: bool = False
    strict: bool = False


@dataclass(frozen=True)
class InFlight:
    """A number of concurrent requests."""

    requests: int


@dataclass
class Node:
    """One proxy with its ports."""

    process: Process
    port: int
    admin: int = 0

    def admits(self, path, key=0):
        """Sends a request over a new connection. Raises an error unless it is served, or rejected by a limit."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=10)) as connection:
            connection.request("GET", path, headers={KEY_HEADER: KEY_FORMAT % key})
            response = connection.getresponse()
            body = response.read()
        if response.status not in (ADMITTED, REJECTED):
            raise Unable(f"{self.process.name} responded to {path} with status {response.status}: {body!r}")
        return response.status == ADMITTED

    def get(self, path):
        request = urllib.request.Request(f"http://{local(self.admin)}{path}", headers=own_authorization(local(self.admin)))
        with urllib.request.urlopen(request, timeout=60) as response:
            return response.read().decode()

    def metrics(self, *names):
        """Returns the highest sample of each metric, and 0 for those that are missing."""
        lines = self.get("/metrics").splitlines()
        return [max((float(line.split()[-1]) for line in lines if line.startswith(name)), default=0) for name in names]

    def memory_mib(self, field="VmRSS"):
        """Returns the sum of a field of /proc/PID/status over its processes. The default includes nginx's shared zones."""
        statuses = (Path(f"/proc/{pid}/status").read_text() for pid in self.process.pids())
        return sum(int(re.search(rf"{field}:\s*(\d+)", status)[1]) for status in statuses) / 1024


def graticule(processes, backend, binary, limits, size=3, pools=3, has_history=True, has_plans=False, is_billed=False):
    """Starts a fleet whose first `pools` regions have the backend. A limit may be `None`.

    A history has three voters, or one in a smaller fleet. With plans, the tenants share a pool instead of having their own.
    Billed tenants also have a quota and usage records.
    """
    home = Path(tempfile.mkdtemp(prefix="fleet-", dir=processes.directory))
    # A node would wait 10 s for a region without nodes.
    regions = REGIONS[:size]
    write_documents(home, backend, limits, regions, regions[:pools], has_plans, MONTHLY_QUOTA if is_billed else "")
    mesh = Mesh(home, "bench", binary, machine.run)
    history = {"history.root": new_signer(home / "root.key", binary)} if has_history else {}
    usage = {"usage.period": "1h"} if is_billed else {}
    nodes, ports = [], [udp_block(2) for _ in range(size)]
    for number in range(size):
        name, port, admin = f"node-{number}", tcp_port(), tcp_port()
        settings = {"workers": 1, "ingress.http": local(port), "admin.listen": local(admin),
                    "mesh.listen": local(ports[number]), "mesh.advertise": local(ports[number]), "mesh.seeds": local(ports[0])}
        command = node_command(binary, mesh.init_node(REGIONS[number % 3], name), settings | history | usage)
        nodes.append(Node(processes.start(f"{home.name}-{name}", command, set(cores())), port, admin))
    until("all nodes run", lambda: processes.check() or all(node.get("/v1/health") for node in nodes))
    if has_history:
        machine.run(binary, "history", "init", home, "--key", home / "root.key", "--admin", local(nodes[0].admin))
        # A node cannot become a voter while it verifies thousands of documents.
        until("all nodes have the history", lambda: all(json.loads(node.get("/v1/history"))["voters"] for node in nodes))
    until("all nodes are ready", lambda: all(node.get("/v1/ready") for node in nodes))
    if has_history and size >= 3:
        for voter in ("node-1", "node-2"):
            machine.run(binary, "voter", "add", voter, "--admin", local(nodes[0].admin))
    for node in nodes:
        node.process.move({cores()[1]})
    return nodes


def write_documents(home, backend, limits, regions, pool_regions, has_plans, quota):
    pools = lambda table: "".join(f"{table}.{name}.backends = ['{local(backend)}']\n" for name in pool_regions)
    match = lambda tenant: f"match = [{{ path_prefix = '/{tenant}' }}]\nresidency.allow = ['any']\n"
    places = "".join(f"regions.{name} = {{ country = 'DE', latitude = 50, longitude = 8 }}\n" for name in regions)
    (home / "fleet.toml").write_text(f"version = 1\nmesh = 'bench'\n{places}{pools('pools.app') if has_plans else ''}")
    plans = name_limits(limits)
    if has_plans:
        (home / "plans").mkdir()
        for limit, plan in plans.items():
            (home / "plans" / f"{plan}.toml").write_text(match("{id}") + "pools = 'app'\n" + budget(limit) + quota)
    (home / "tenants").mkdir()
    for tenant, limit in limits.items():
        body = f"plan = '{plans[limit]}'\n" if has_plans else match(tenant) + pools("pools") + budget(limit) + quota
        (home / "tenants" / f"{tenant}.toml").write_text(f"version = 1\nid = '{tenant}'\n{body}")


def budget(limit):
    """Returns the table for a limit in a tenant's document or a plan. It leaves out the keys that have their defaults."""
    if limit is None:
        return ""
    if isinstance(limit, InFlight):
        keys = {"in_flight_max": limit.requests}
    else:
        keys = {"rate": f"{limit.requests}/{limit.period}", "burst": limit.burst, "strict": limit.strict,
                "per": f"header:{KEY_HEADER}" if limit.per_key else None}
    return "[budgets.all]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items() if value)


def haproxy(processes, backend, limits, size=3, forwards=True):
    """Starts HAProxies that replicate stick tables as peers. Unless they forward, they respond themselves.

    A peer's update overwrites an entry instead of adding to it. So each peer counts in a table of its own, and compares
    the sum of all tables with the limit.
    """
    ports = {f"haproxy-{port}": port for port in (tcp_port() for _ in range(size))}
    members = "\n".join(f"peer {name} {local(tcp_port())}" for name in ports)
    sections = name_limits(limits)
    tables = "\n".join(f"table {section}-{name} {haproxy_table(limit)}" for limit, section in sections.items() for name in ports)
    tenants = processes.directory / f"{next(iter(ports))}.map"
    tenants.write_text("".join(f"/{tenant} {sections[limit]}\n" for tenant, limit in limits.items()))
    nodes = []
    for name, port in ports.items():
        backends = "".join(f"""
    backend {section}
        {haproxy_rules(limit, f"fleet/{section}-{name}", [f"fleet/{section}-{peer}" for peer in ports if peer != name])}
        {"http-reuse always" if forwards else f"http-request return status {ADMITTED}"}
        server backend {local(backend)}""" for limit, section in sections.items())
        nodes.append(Node(peers.start_haproxy(processes, name, cores()[1], f"""
    global
        localpeer {name}
    peers fleet
        {members}
        {tables}
    frontend hop
        bind {local(port)}
        use_backend %[path,map_str({tenants})]
    {backends}"""), port))
    return nodes


def haproxy_table(limit):
    entries = f"type string len {len(KEY_FORMAT % 0)} size 2m"
    if isinstance(limit, InFlight):
        return f"{entries} expire 1h store gpc0,gpc1"
    # The sliding window includes a part of the previous period.
    seconds = PERIOD_SECONDS[limit.period]
    return f"{entries} expire {2 * seconds}s store gpc0_rate({seconds}s)"


def haproxy_rules(limit, own_table, other_tables):
    """Returns the rules of one peer. `gpc0` counts admitted requests.

    Peers ignore each other's `conn_cur`, so the requests in flight are `gpc0` less the responses, which `gpc1` counts.
    """
    is_rate = isinstance(limit, Rate)
    key = f"req.hdr({KEY_HEADER})" if is_rate and limit.per_key else "path"
    rules = [f"http-request track-sc0 {key} table {own_table}"]
    if is_rate:
        rules += ["http-request set-var(req.used) sc_gpc0_rate(0)"]
        rules += [f"http-request set-var(req.used) {key},table_gpc0_rate({table}),add(req.used)" for table in other_tables]
    else:
        rules += ["http-request set-var(req.used) int(0)"]
        for table in (own_table, *other_tables):
            rules += [f"http-request set-var(req.ended) {key},table_gpc1({table})",
                      f"http-request set-var(req.used) {key},table_gpc0({table}),sub(req.ended),add(req.used)"]
    rules += [f"http-request return status {REJECTED} if {{ var(req.used) -m int ge {limit.requests} }}",
              "http-request sc-inc-gpc0(0)"]
    return "\n".join(rules if is_rate else [*rules, "http-response sc-inc-gpc1(0)"])


def nginx(processes, backend, limits, size=3, is_divided=False, forwards=True):
    """Starts nginx servers, which share nothing. Each has the whole of a limit, or an equal share that is rounded up."""
    directives = {limit: nginx_limit(limit, zone, size if is_divided else 1) for limit, zone in name_limits(limits).items()}
    zones = "\n".join(zone for zone, _ in directives.values())
    # `return` would respond before the limit applies.
    content = "proxy_pass http://backend;" if forwards else "empty_gif;"
    locations = "\n".join(f"location = /{tenant} {{ {directives[limit][1]} {content} }}" for tenant, limit in limits.items())
    return [Node(peers.serve(processes, f"nginx-{port}", cores()[1], f"""
        {zones}
        limit_req_status {REJECTED};
        limit_conn_status {REJECTED};
        limit_req_log_level info;
        limit_conn_log_level info;
        upstream backend {{
            server {local(backend)};
            keepalive {peers.IDLE_CONNECTIONS};
            keepalive_requests 1000000000;
        }}
        server {{
            listen {local(port)} backlog=1024;
            proxy_http_version 1.1;
            proxy_set_header Connection "";
            {locations}
        }}"""), port) for port in [tcp_port() for _ in range(size)]]


def nginx_limit(limit, zone, shares):
    """Returns the directive that declares the zone of a limit, and the one that applies it."""
    if isinstance(limit, InFlight):
        return f"limit_conn_zone $uri zone={zone}:1m;", f"limit_conn {zone} {math.ceil(limit.requests / shares)};"
    key, megabytes = (f"$http_{KEY_HEADER.replace('-', '_')}", 256) if limit.per_key else ("$uri", 1)
    # nginx has no period longer than a minute, and admits one request more than its `burst`.
    per_minute = math.ceil(limit.requests * 60 / PERIOD_SECONDS[limit.period] / shares)
    burst = math.ceil((limit.burst or limit.requests) / shares) - 1
    return (f"limit_req_zone {key} zone={zone}:{megabytes}m rate={per_minute}r/m;",
            f"limit_req zone={zone} {f'burst={burst} ' if burst else ''}nodelay;")


def name_limits(limits):
    """Returns a name for each distinct limit."""
    return {limit: f"limit-{number}" for number, limit in enumerate(dict.fromkeys(limits.values()))}


def settled(nodes):
    """Waits until all nodes listen, and have had time to find each other."""
    until("all nodes listen", lambda: [socket.create_connection(("127.0.0.1", node.port)).close() for node in nodes])
    time.sleep(3)
    return nodes
