"""Which node stores a response, and how tenants share its memory."""

import random

from case import ONLY_EU, CacheCase
from harness import ANYWHERE, eventually

GERMAN = "192.0.2.1"
AMERICAN = "198.51.100.1"
BY_CLIENT = 'residency = { allow = ["any"], unknown = "refuse", client = [{ when = ["set:EU"], allow = ["set:EU"] }] }'
US_POOL = 'pools.us-east.backends = ["127.0.0.1:3000"]'


class Residency(CacheCase):
    settings = f'ingress.trusted = ["127.0.0.0/8"]\ngeo.overrides = {{ "{GERMAN}/32" = "DE", "{AMERICAN}/32" = "US" }}'

    @classmethod
    def prepare(cls):
        cls.add_tenant("split", f"cache = true\n{US_POOL}", BY_CLIENT)
        cls.add_tenant("moving")

    def test_serving_node_does_not_store_what_the_edge_stores(self):
        path = self.origin.add().path
        self.assertEqual("".join(self.text(path, node=node) for node in [self.edge, self.serving] * 2), "1212")

    def test_entry_is_used_only_for_clients_that_may_use_its_region(self):
        path = self.origin.add().path
        responses = [self.get(path, "split", x_forwarded_for=client) for client in [AMERICAN, GERMAN] * 2]
        sources = [(response.body, response.headers["x-graticule-region"]) for response in responses]
        self.assertEqual(sources, [(b"1", "us-east"), (b"2", "eu-central")] * 2)

    def test_change_of_residency_frees_the_entries(self):
        path = self.origin.add().path
        self.assertEqual([self.text(path, "moving") for _ in range(2)], ["1", "1"])
        before = stored_bytes(self.edge)
        self.change_tenant("moving", residency=ONLY_EU)
        self.assertEqual([self.text(path, "moving") for _ in range(2)], ["2", "2"])
        eventually("the edge has freed the entry", lambda: stored_bytes(self.edge) < before)


class Failover(CacheCase):
    settings = Residency.settings

    @classmethod
    def prepare(cls):
        cls.health = cls.origin.add()
        check = f'pools.us-east.check = {{ path = "{cls.health.path}", interval = "1s", fall = 2 }}'
        residency = (
            'residency = { allow = ["any"], unknown = "refuse", client = [{ when = ["country:US"], allow = ["country:US"] }] }'
        )
        cls.add_tenant("split", f"cache = true\n{US_POOL}\n{check}", residency)

    def test_revalidation_in_another_region_does_not_reach_restricted_clients(self):
        def region(path, client):
            return self.get(path, "split", x_forwarded_for=client).headers["x-graticule-region"]

        resource = self.origin.add(cache_control="no-cache", etag='"a"')
        uncached = self.origin.add(cache_control="no-store").path
        eventually("the USA respond", lambda: region(resource.path, AMERICAN) == "us-east")
        self.health.respond = lambda request: request.hang_up()
        eventually("the EU takes over", lambda: region(uncached, GERMAN) == "eu-central")
        resource.respond = lambda request: request.reply(status=304 if "if-none-match" in request.headers else 200, etag='"a"')
        self.text(resource.path, "split", x_forwarded_for=GERMAN)
        self.assertEqual(self.get(resource.path, "split", x_forwarded_for=AMERICAN).status, 503)


class LostRegion(CacheCase):
    residency = ONLY_EU

    @classmethod
    def prepare(cls):
        cls.add_tenant("global", residency=ANYWHERE)

    def test_only_a_permitted_edge_has_a_copy(self):
        path = self.origin.add().path
        self.assertEqual([self.text(path), self.text(path)], ["1", "1"])
        self.assertGreater(stored_bytes(self.serving), 0)
        self.assertEqual(stored_bytes(self.edge), 0)
        self.assertEqual(self.text(path, "global"), "2")
        self.serving.stop()
        self.assertEqual(self.get(path).status, 503)
        self.assertEqual(self.text(path, "global"), "2")


class Memory(CacheCase):
    bytes_max = 2 << 20
    settings = f"cache.bytes_max = {bytes_max}"

    @classmethod
    def prepare(cls):
        cls.add_tenant("flood")
        cls.add_tenant("short", "cache.body_bytes_max = 50000")

    def test_unique_urls_do_not_evict_a_smaller_tenant(self):
        def read(resource, tenant, urls):
            for number in range(urls):
                self.text(f"{resource.path}/{number}", tenant)

        small, large = (self.origin.add(body="x" * (self.bytes_max // 40)) for _ in range(2))
        read(large, "flood", 50)
        read(small, "shop", 10)
        read(large, "flood", 160)
        read(small, "shop", 10)
        self.assertEqual(len(small.requests), 10)
        self.assertGreater(stored_bytes(self.edge), self.bytes_max / 2)
        self.assertLessEqual(stored_bytes(self.edge), self.bytes_max)

    def test_body_that_outgrows_a_limit_arrives_whole_and_is_not_stored(self):
        def respond(request, body):
            request.head(transfer_encoding="chunked")
            request.chunk(body)
            request.chunk(b"")

        for tenant, length in ("short", 200_000), ("flood", self.bytes_max + 1):
            body = random.Random(1).randbytes(length)
            resource = self.origin.add(respond, body=body)
            for _ in range(2):
                self.assertTrue(self.get(resource.path, tenant).body == body)
            self.assertEqual(len(resource.requests), 2)


def stored_bytes(node):
    return node.metric(("graticule_cache_bytes ", "graticule_cache_bytes{"))
