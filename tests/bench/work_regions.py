"""The groups of tests/bench/work whose two proxies are in two network namespaces, joined by a veth pair without delay.

The bytes between the regions are whole Ethernet frames in both directions, including the nodes' probes and gossip. They are
counted in rounds of their own, because counting every packet's headers costs the kernel CPU time.
"""

from collections.abc import Iterator
from dataclasses import replace

from fleet import FAR
from load import Chain
from work_lab import Bench, Lab, Load, Sample
from work_network import Veths
from work_nodes import tenant, two_nodes
from work_peers import Haproxy, Nginx, two_haproxies, two_nginx
from work_site import COMPRESSED_BYTES_MIN, DOWNLOAD, FILES, LIST_JSON, PAGE, Request, browser_head, browser_request
from work_table import OURS, Row, figures

# The directives that nginx's manual gives for compression, a cache, TLS sessions and idle connections. All others, such as gzip's
# level of 1 and the sizes of buffers, keep their defaults.
GZIP = f"""gzip on; gzip_types text/css text/javascript application/json; gzip_min_length {COMPRESSED_BYTES_MIN};
    gzip_proxied any; gzip_vary on;"""
CACHE = "proxy_cache_path cache levels=1:2 keys_zone=all:10m use_temp_path=off;"
SESSIONS = "ssl_session_cache shared:sessions:10m;"
MANUAL_SERVING = Nginx(http=SESSIONS, upstream="keepalive 32;")
MANUAL_EDGE = Nginx("location / { proxy_cache all; proxy_pass NEXT; }", f"{SESSIONS} {CACHE} {GZIP}", MANUAL_SERVING.upstream)
# A tuned nginx keeps all connections open, holds whole responses in memory, and reads and writes in large pieces.
TUNING = """proxy_buffer_size 64k; proxy_buffers 16 64k; proxy_busy_buffers_size 256k; proxy_max_temp_file_size 0;
    output_buffers 2 256k; gzip_buffers 8 32k; http2_chunk_size 16k; open_file_cache max=1000;"""


def nodes(lab: Lab, policies: str, has_tls: bool) -> Chain:
    edge, serving = two_nodes(lab, {"far": tenant(lab, policies, FAR)})
    return edge.chain("far", serving, has_tls)


def manual_pairs(lab: Lab) -> list[Chain]:
    """The edge caches. The manual does not say which of two proxies should compress, so there is a pair for each reading."""
    compressing = replace(MANUAL_SERVING, http=f"{SESSIONS} {GZIP}")
    return [two_nginx(lab, MANUAL_EDGE, MANUAL_SERVING, "gzip at the edge", has_tls=True),
            two_nginx(lab, MANUAL_EDGE, compressing, "gzip at both", has_tls=True)]


def tuned_pairs(lab: Lab) -> list[Chain]:
    """Only the serving proxy compresses, and only assets use the cache. They get gzip's level 9.

    For other responses, one pair saves CPU time with level 1, and the other saves bytes with level 6.
    """
    edge = Nginx("location / { proxy_pass NEXT; } location /assets/ { proxy_cache all; proxy_pass NEXT; }", f"{TUNING} {CACHE}")
    locations = "location / { proxy_pass NEXT; } location /assets/ { gzip_comp_level 9; proxy_pass NEXT; }"
    serving = {level: Nginx(locations, f"{TUNING} {GZIP} gzip_comp_level {level};") for level in (1, 6)}
    return [two_nginx(lab, edge, config, f"gzip level {level}", has_tls=True) for level, config in serving.items()]


def link_kb(sample: Sample) -> float:
    return sample.link_bytes / sample.units / 1e3


def json(bench: Bench) -> Iterator[Row]:
    """The bytes between the regions for uncacheable JSON, beside the two nginx that follow the manual."""
    network = Veths()
    with bench.lab(network) as lab:
        chains = [nodes(lab, "compression = true", has_tls=True), *manual_pairs(lab)]
        network.segment_packets()
        request = replace(browser_request(LIST_JSON), headers=browser_head(1_000))
        samples = lab.compare(chains, Load("http2", [request], connections=4, has_tls=True))
    work = f"{FILES[LIST_JSON] // 1_000} KB of JSON through two regions"
    yield Row(work, "KB between the regions", figures(samples, link_kb))
    yield Row(work, "bytes between the regions for each byte of the body that the client gets",
              figures(samples, lambda sample: sample.link_bytes / sample.body_bytes))


def page(bench: Bench) -> Iterator[Row]:
    """A page load of a SaaS through two regions, beside two nginx that follow the manual and two that are tuned.

    Each visitor has its own cookies, an empty cache, and a new connection with TLS and HTTP/2. The edge's cache is warm.
    Graticule has the two lines that its guides suggest.
    """
    network = Veths()
    with bench.lab(network) as lab:
        ours = nodes(lab, "cache = true\ncompression = true", has_tls=True)
        pairs = {"as its manual suggests": manual_pairs(lab), "tuned": tuned_pairs(lab)}
        chains = [ours, *(chain for variants in pairs.values() for chain in variants)]
        load = Load("page", [browser_request(path) for path in PAGE], connections=4, has_tls=True)
        for chain in chains:
            lab.fill_cache(chain, load)
        with lab.only_cache_hits():
            millis = figures(lab.compare(chains, load), lambda sample: sample.micros() / 1e3)
            network.segment_packets()
            # Bytes vary little, so short rounds suffice.
            samples = lab.take_turns(chains, load, bench.seconds / 3)
    units = {"ms of CPU time": millis, "KB between the regions": figures(samples, link_kb),
             "KB of bodies to the browser": figures(samples, lambda sample: sample.body_bytes / sample.units / 1e3)}
    for setting, variants in pairs.items():
        names = [OURS, *(chain.name for chain in variants)]
        work = f"page of {len(PAGE)} requests and {sum(PAGE.values()) / 1e6:.1f} MB through two regions; nginx {setting}"
        for unit, measured in units.items():
            yield Row(work, unit, {name: measured[name] for name in names})


def tunnel(bench: Bench) -> Iterator[Row]:
    """Downloads of 8 MiB over the veth pair, four at once.

    The HAProxies with HTTP/1.1 between them have buffers of 128 KiB, and those with HTTP/2 have the defaults.
    """
    with bench.lab(Veths()) as lab:
        chains = [nodes(lab, "", has_tls=False), two_haproxies(lab, "h2"),
                  two_haproxies(lab, "http/1.1", Haproxy(tuning="tune.bufsize 131072"))]
        samples = lab.compare(chains, Load(requests=[Request(DOWNLOAD)], connections=4))
    work = "downloads over a veth, with both proxies on one core"
    yield Row(work, "seconds of CPU time per GB", figures(samples, lambda sample: sample.cpu_seconds / sample.body_bytes * 1e9))
    yield Row(work, "MB/s", figures(samples, lambda sample: sample.body_bytes / sample.seconds / 1e6), is_more_better=True)
