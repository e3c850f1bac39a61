"""The groups of tests/bench/work that time one kind of request or message on loopback."""

from collections.abc import Iterator
from dataclasses import replace

from fleet import EDGE, FAR, local
from load import Chain
from machine import tcp_port
from work_lab import Bench, Lab, Load, Sample
from work_nodes import one_node, tenant, two_nodes
from work_peers import NGINX_HEADERS, Haproxy, Nginx, haproxy, nginx, two_haproxies, two_nginx
from work_site import CACHED_JSON, Request, browser_head
from work_table import OURS, Row, figures

CPU_TIME = "µs of CPU time"


def timed(lab: Lab, work: str, chains: list[Chain], load: Load) -> Row:
    return Row(work, CPU_TIME, figures(lab.compare(chains, load), Sample.micros))


def cache(bench: Bench) -> Iterator[Row]:
    """Compressed cache hits.

    The peers would compress each hit anew, so they cache what a second listener of theirs has compressed. They have only gzip.
    """
    def accepting(chain: Chain, encoding: str) -> Chain:
        return replace(chain, headers={"accept-encoding": encoding}, answer={"content-encoding": encoding})

    with bench.lab() as lab:
        node = one_node(lab, {"near": tenant(lab, "cache = true\ncompression = true")})
        compressor = local(tcp_port())
        others = [nginx(lab, Nginx(f"location / {{ proxy_cache all; proxy_pass http://{compressor}; }}", f"""
            sendfile on; tcp_nopush on; open_file_cache max=100; proxy_cache_path cache keys_zone=all:1m;
            server {{
                listen {compressor};
                gzip on; gzip_types application/json; gzip_comp_level 9; gzip_vary on;
                location / {{ proxy_pass http://next; }}
            }}"""))]
        compressor = local(tcp_port())
        others.append(haproxy(lab, Haproxy(rules="use_backend cached", tuning="tune.bufsize 131072", sections=f"""
            cache all
                total-max-size 16
                max-object-size 1000000
                max-age 3600
                process-vary on
            backend cached
                http-request cache-use all
                http-response cache-store all
                server compressor {compressor}
            listen compressor
                bind {compressor}
                compression algo gzip
                server backend {local(lab.backend)}""")))
        ours = [accepting(replace(node.chain("near"), name=encoding), encoding) for encoding in ("gzip", "br", "zstd")]
        chains = ours + [accepting(chain, "gzip") for chain in others]
        load = Load(requests=[Request(CACHED_JSON)], connections=8)
        for chain in chains:
            lab.fill_cache(chain, load)
        with lab.only_cache_hits():
            micros = figures(lab.take_turns(chains, load, bench.seconds), Sample.micros)
    for chain in ours:
        work = f"cache hit of 300 KB of JSON, in {chain.name}" + ("" if chain.name == "gzip" else "; the peers send gzip")
        yield Row(work, CPU_TIME, {OURS: micros[chain.name]} | {other.name: micros[other.name] for other in others})


def requests(bench: Bench) -> Iterator[Row]:
    """A large head, forward authentication and new connections."""
    with bench.lab() as lab:
        node = one_node(lab, {"near": tenant(lab), "ask": tenant(lab, f"""
ask = {{ pool = "auth", path = "/auth", headers = ["x-user"] }}
named_pools.auth.{EDGE}.backends = ["{local(lab.backend)}"]""")})
        chains = [node.chain("near"), nginx(lab, Nginx(http="large_client_header_buffers 4 16k;")), haproxy(lab)]
        yield timed(lab, "request with a head of 10 KB", chains, Load(requests=[Request(headers=browser_head(10_000))]))
        asking = nginx(lab, Nginx(f"""
            location / {{
                auth_request /auth; auth_request_set $user $upstream_http_x_user;
                {NGINX_HEADERS} proxy_set_header X-User $user;
                proxy_pass NEXT;
            }}
            location = /auth {{
                internal; proxy_pass_request_body off;
                {NGINX_HEADERS} proxy_set_header X-Original-URI $request_uri;
                proxy_pass NEXT;
            }}"""))
        load = Load(requests=[Request(answer={"x-user": "ann"})])
        yield timed(lab, "request with forward authentication", [node.chain("ask"), asking], load)
        yield timed(lab, "request on a new connection", chains, Load("connection", connections=8))


def quiet(bench: Bench) -> Iterator[Row]:
    """Small requests at 500 a second."""
    yield from through_one_and_two(bench, "request at 500 a second", Load(rate=500), Nginx())


def events(bench: Bench) -> Iterator[Row]:
    """Server-sent events."""
    load = Load("events", [Request("/events", {"accept": "text/event-stream"})], connections=100)
    config = Nginx("location / { proxy_buffering off; proxy_pass NEXT; }")
    yield from through_one_and_two(bench, "event of 100 streams with 30 a second each", load, config)


def websocket(bench: Bench) -> Iterator[Row]:
    """WebSocket messages and their echoes, at 1,000 a second."""
    # The key and its answer are the example of RFC 6455.
    upgrade = Request("/socket", {"connection": "upgrade", "upgrade": "websocket", "sec-websocket-version": "13",
                                  "sec-websocket-key": "dGhlIHNhbXBsZSBub25jZQ=="},
                      {"sec-websocket-accept": "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="})
    config = Nginx(f"""location / {{
        {NGINX_HEADERS} proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;
        proxy_pass NEXT;
    }}""")
    load = Load("websocket", [upgrade], connections=100, rate=1_000)
    yield from through_one_and_two(bench, "WebSocket message and its echo at 1,000 a second", load, config)


def grpc(bench: Bench) -> Iterator[Row]:
    """Unary gRPC calls, with HTTP/2 on every hop."""
    call = Request("/bench.Echo/Call", {"content-type": "application/grpc", "te": "trailers"})
    load = Load("grpc", [call], connections=4, streams=8)
    yield from through_one_and_two(bench, "gRPC call", load, Nginx("http2 on; location / { grpc_pass GRPC_NEXT; }"))


def through_one_and_two(bench: Bench, work: str, load: Load, config: Nginx) -> Iterator[Row]:
    """Times the work through one proxy, and through two. The single node has no peer, whose probes would count as its work."""
    is_grpc = load.kind == "grpc"
    pool = 'protocol = "http2"' if is_grpc else ""
    options = Haproxy(bind="proto h2", server="proto h2") if is_grpc else Haproxy()
    with bench.lab() as lab:
        node = one_node(lab, {"near": tenant(lab, pool=pool)})
        yield timed(lab, f"{work}, one proxy", [node.chain("near"), nginx(lab, config), haproxy(lab, options)], load)
    with bench.lab() as lab:
        edge, serving = two_nodes(lab, {"far": tenant(lab, region=FAR, pool=pool)})
        haproxies = [two_haproxies(lab, protocol, options) for protocol in (["h2"] if is_grpc else ["h2", "http/1.1"])]
        yield timed(lab, f"{work}, two proxies", [edge.chain("far", serving), two_nginx(lab, config, config), *haproxies], load)
