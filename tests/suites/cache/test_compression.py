"""Responses that are compressed before a tunnel, and the compressed copies in the cache."""

import gzip
import json
from compression import zstd
from concurrent.futures import ThreadPoolExecutor

from case import ONLY_EU, CacheCase
from harness import eventually

JSON = "application/json"
DECODERS = {None: bytes, "gzip": gzip.decompress, "zstd": zstd.decompress}


def document(version=1):
    rows = [{"id": row * 7919 % 100_003, "customer": f"customer-{row % 97}", "pin": row, "version": version} for row in range(4_000)]
    return json.dumps(rows).encode()


def content(response):
    return DECODERS[response.headers["content-encoding"]](response.body)


class AtEdge(CacheCase):
    settings = "usage = {}"

    @classmethod
    def prepare(cls):
        for tenant in "site", "billed":
            cls.add_tenant(tenant, "cache = true\ncompression = true")
        cls.add_tenant("masked", 'cache = true\ncompression = true\nfields.response = [{ at = "/*/pin", remove = true }]')
        cls.add_tenant("retyped", 'cache = true\ncompression = true\nheaders.response.content-type = "image/png"')
        cls.add_tenant("secret", 'compression = true\nheaders.response.cache-control = "no-transform"')

    def copy(self, path, tenant="site", encoding="gzip"):
        """Returns a response from a compressed copy, which is the only compressed one with a known length."""

        def hit():
            response = self.get(path, tenant, accept_encoding=encoding)
            return response.headers["content-length"] and response

        return eventually("a copy is made", hit)

    def sent_by_serving_node(self, path):
        """Returns the length of the body that has crossed the tunnel for the first request."""

        def logged():
            lines = (self.serving.home / "access.jsonl").read_text().split("\n")[:-1]
            return [json.loads(line)["bytes_down"] for line in lines if path in line]

        return eventually("the request is logged", logged)[0]

    def test_tunnel_carries_no_more_than_the_client_gets(self):
        for tenant, cache_control in ("site", "no-store"), ("site", "max-age=60"), ("masked", "max-age=60"):
            for encoding in "gzip", "br", "zstd":
                path = self.origin.add(body=document(), content_type=JSON, cache_control=cache_control).path
                received = len(self.get(path, tenant, accept_encoding=encoding).body)
                self.assertLess(received, len(document()) / 4, (tenant, cache_control, encoding))
                self.assertLess(self.sent_by_serving_node(path), received * 1.05, (tenant, cache_control, encoding))

    def test_rule_with_no_transform_also_keeps_the_tunnel_uncompressed(self):
        path = self.origin.add(body=document(), content_type=JSON).path
        self.assertEqual(self.get(path, "secret", accept_encoding="gzip").body, document())
        self.assertEqual(self.sent_by_serving_node(path), len(document()))

    def test_edge_restores_what_its_rules_exclude_from_compression(self):
        for cache_control in "no-store", "max-age=60":
            path = self.origin.add(body=document(), content_type=JSON, cache_control=cache_control, etag='"a"').path
            for encoding in "gzip", "br", "zstd":
                response = self.get(path, "retyped", accept_encoding=encoding)
                found = [response.headers[name] for name in ("content-encoding", "content-length", "etag")]
                self.assertEqual((found, response.body), ([None, str(len(document())), '"a"'], document()))

    def test_one_fetch_serves_all_encodings_ranges_and_conditions(self):
        resource = self.origin.add(body=document(), content_type=JSON, etag='"a"')
        self.assertEqual(content(self.get(resource.path, "site", accept_encoding="br;q=0.5, zstd")), document())
        encodings = ["gzip", "zstd", "identity"] * 8
        with ThreadPoolExecutor(8) as clients:
            responses = list(clients.map(lambda name: self.get(resource.path, "site", accept_encoding=name), encodings))
        for encoding, response in zip(encodings, responses, strict=True):
            self.assertEqual((response.headers.get("content-encoding", "identity"), content(response)), (encoding, document()))

        copy = self.copy(resource.path)
        self.assertEqual((content(copy), copy.headers["etag"], copy.headers["vary"]), (document(), '"a-graticule-gzip"', "Accept-Encoding"))
        options = {"tenant": "site", "accept_encoding": "gzip"}
        head = self.get(resource.path, method="HEAD", **options)
        self.assertEqual((head.headers["etag"], head.headers["content-encoding"], head.body), (copy.headers["etag"], "gzip", b""))
        unchanged = self.get(resource.path, if_none_match=copy.headers["etag"], **options)
        self.assertEqual((unchanged.status, unchanged.headers["etag"]), (304, copy.headers["etag"]))
        part = self.get(resource.path, range="bytes=10-19", **options)
        self.assertEqual((part.status, part.headers["content-encoding"], part.body), (206, None, document()[10:20]))
        self.assertEqual(self.get(resource.path, cache_control="no-transform", **options).body, document())
        self.assertEqual(len(resource.requests), 1)

    def test_popular_response_gets_a_shorter_copy(self):
        path = self.origin.add(body=document(), content_type=JSON).path
        first = self.get(path, "site", accept_encoding="zstd")
        for _ in range(17):
            self.get(path, "site", accept_encoding="zstd")
        eventually("the copy shrinks", lambda: len(self.copy(path, encoding="zstd").body) < len(first.body) * 0.95)
        self.assertEqual(content(self.copy(path, encoding="zstd")), document())

    def test_purge_removes_the_copies(self):
        path = self.origin.add(lambda request: request.reply(document(request.number), content_type=JSON)).path
        self.assertEqual(content(self.copy(path)), document(1))
        self.edge.admin("purge", "site", "--url", f"http://site.test{path}")
        self.assertEqual(content(self.get(path, "site", accept_encoding="gzip")), document(2))
        self.assertEqual(content(self.copy(path)), document(2))

    def test_no_hit_shows_a_removed_field(self):
        resource = self.origin.add(body=document(), content_type=JSON)
        for _ in range(20):
            response = self.get(resource.path, "masked", accept_encoding="gzip")
            self.assertEqual(response.headers["content-encoding"], "gzip")
            self.assertEqual(set(json.loads(content(response))[-1]), {"id", "customer", "version"})
        self.assertEqual(len(resource.requests), 1)

    def test_usage_has_the_uncompressed_bytes_of_every_hit(self):
        def usage():
            report = json.loads(self.edge.admin("usage", "--json", "--admin", f"{self.serving.address}:9901"))
            return [(total["requests"], total["bytes_down"]) for total in report["totals"] if total["tenant"] == "billed"]

        path = self.origin.add(body=document(), content_type=JSON).path
        responses = []

        def has_copy():
            responses.append(self.get(path, "billed", accept_encoding="gzip"))
            return responses[-1].headers["content-length"]

        eventually("a copy is made", has_copy)
        eventually("all bytes are counted", lambda: usage() == [(len(responses), len(responses) * len(document()))])


class AtServingNode(AtEdge):
    residency = ONLY_EU
