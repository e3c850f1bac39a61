"""The group of tests/bench/work that times requests among many rules. The peers use their indexes: prefix locations and maps."""

from collections.abc import Iterator
from dataclasses import replace
from http import HTTPStatus
from pathlib import Path

from fleet import EDGE
from load import Chain
from machine import Unable
from work_lab import Bench, Lab, Load
from work_nodes import one_node, tenant
from work_peers import Haproxy, Nginx, haproxy, nginx
from work_requests import timed
from work_site import Request, browser_head
from work_table import Row

PREFIXES = [f"/api/v2/resource-{number}" for number in range(256)]
COOKIE_RULES = 100
HEAD_BYTES = 2_000
# The cookie rules choose this address of the backend.
OTHER_BACKEND = "127.0.0.2"


def rules(bench: Bench) -> Iterator[Row]:
    """Many routes, rate limits and rules by cookie. Each request has a browser's head of 2 KB, and matches a random rule."""
    for measure in (routes, limits, cookies):
        with bench.lab() as lab:
            yield measure(lab)


def routes(lab: Lab) -> Row:
    """Each route adds its number to the response."""
    numbered = list(enumerate(PREFIXES))
    policies = "".join(f'[[route]]\npath_prefix = "{prefix}"\nheaders.response.x-route = "{n}"\n' for n, prefix in numbered)
    locations = "".join(f"location {prefix}/ {{ add_header x-route {n}; proxy_pass NEXT; }}\n" for n, prefix in numbered)
    index = write_map(lab, {f"{prefix}/": n for n, prefix in numbered})
    chains = [node(lab, policies), nginx(lab, Nginx(locations)), haproxy(lab, Haproxy(rules=f"""
        http-request set-var(txn.route) path,map_beg({index})
        http-response set-header x-route %[var(txn.route)]"""))]
    requests = [request_below(prefix, {"x-route": str(n)}) for n, prefix in numbered]
    return timed(lab, f"request among {len(PREFIXES)} routes below one prefix", chains, Load(requests=requests))


def limits(lab: Lab) -> Row:
    """Each prefix has its own rate limit. The last is low, and gets no load: it shows that the limits are in force."""
    *loaded, probed = PREFIXES
    rates = dict.fromkeys(loaded, 1_000_000) | {probed: 1}
    numbered = list(enumerate(rates.items()))
    policies = "".join(f'budgets.b{n} = {{ path_prefix = "{prefix}", rate = "{rate}/s" }}\n' for n, (prefix, rate) in numbered)
    zones = "".join(f"limit_req_zone $host zone=z{n}:32k rate={rate}r/s;\n" for n, (_, rate) in numbered)
    locations = "".join(f"location {prefix}/ {{ limit_req zone=z{n} burst={rate} nodelay; proxy_pass NEXT; }}\n"
                        for n, (prefix, rate) in numbered)
    index = write_map(lab, {f"{prefix}/": f"{n}:{rate}" for n, (prefix, rate) in numbered})
    chains = [node(lab, policies), nginx(lab, Nginx(locations, f"limit_req_status 429; {zones}")), haproxy(lab, Haproxy(rules=f"""
        stick-table type string size 1k expire 1m store http_req_rate(1s)
        http-request set-var(txn.limit) path,map_beg({index})
        http-request set-var(txn.rate) var(txn.limit),field(2,:)
        http-request track-sc0 var(txn.limit)
        http-request return status 429 if {{ sc_http_req_rate(0),sub(txn.rate) gt 0 }}"""))]
    load = Load(requests=[request_below(prefix, {}) for prefix in loaded])
    row = timed(lab, f"request among {len(rates)} rate limits", chains, load)
    for chain in chains:
        statuses = {replace(chain, path=f"{probed}/1").get()[0] for _ in range(20)}
        if statuses != {HTTPStatus.OK, HTTPStatus.TOO_MANY_REQUESTS}:
            raise Unable(f"{chain.name} must admit and then refuse requests beyond a limit, but has sent {statuses}")
    return row


def cookies(lab: Lab) -> Row:
    """Each rule sends one value of the last cookie to a second pool."""
    groups, other = [f"g{number}" for number in range(COOKIE_RULES)], f"{OTHER_BACKEND}:{lab.backend}"
    policies = f'named_pools.other.{EDGE}.backends = ["{other}"]\n' + "".join(
        f'[[content]]\ncookie = {{ name = "group", value = "{group}" }}\npool = "other"\n' for group in groups)
    index = write_map(lab, dict.fromkeys(groups, "other"))
    by_map = Nginx("location / { proxy_pass http://$pool; }", f"""
        upstream other {{ server {other}; {Nginx.upstream} }}
        map $cookie_group $pool {{ default next; {"".join(f"{group} other; " for group in groups)} }}""")
    by_file = Haproxy(rules=f"use_backend %[req.cook(group),map({index})]", sections=f"backend other\nserver other {other}")
    chains = [node(lab, policies), nginx(lab, by_map), haproxy(lab, by_file)]
    requests = [Request("/", browser_head(HEAD_BYTES, f"group={group}"), {"x-backend": OTHER_BACKEND}) for group in groups]
    return timed(lab, f"request among {COOKIE_RULES} rules by cookie", chains, Load(requests=requests))


def node(lab: Lab, policies: str) -> Chain:
    return one_node(lab, {"near": tenant(lab, policies)}).chain("near")


def request_below(prefix: str, answer: dict[str, str]) -> Request:
    return Request(f"{prefix}/12345/items?expand=all", browser_head(HEAD_BYTES), answer)


def write_map(lab: Lab, entries: dict[str, object]) -> Path:
    """Writes a map for HAProxy."""
    path = Path(lab.processes.directory, "rules.map")
    path.write_text("".join(f"{key} {value}\n" for key, value in entries.items()))
    return path
