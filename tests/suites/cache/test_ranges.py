"""Ranges, objects in slices, their versions, and signed requests."""

import contextlib
import gzip
import http.client
import json
import random
import threading

from case import ONLY_EU, CacheCase
from files import MIB, File, content_range, selected
from harness import TIMEOUT_S, eventually
from origin import Request, Resource

LARGE = random.Random(1).randbytes(9 * MIB + 123)
OTHER = LARGE[::-1]
MEDIUM = LARGE[: 2 * MIB + 7]
STALE = {"cache_control": "max-age=60", "age": 100}
EARLIER, LATER = (f"Wed, 01 Jan 2020 00:00:0{second} GMT" for second in (0, 1))
SIGNED = "AWS4-HMAC-SHA256 Credential=key, SignedHeaders={}, Signature=0"


class RangeCase(CacheCase):
    def add(self, content: bytes, **headers: object) -> tuple[Resource, File]:
        file = File(content, **headers)
        return self.origin.add(file), file

    def check(self, resource: Resource, content: bytes, wanted: str | None = None, **options: str) -> str:
        """Requests a range or all of `content`, and returns what the cache has done."""
        response = self.get(resource.path, **options, **({"range": f"bytes={wanted}"} if wanted else {}))
        span = selected(wanted or "0-", len(content))
        expected = (206, content_range(span, len(content))) if wanted else (200, None)
        self.assertEqual((response.status, response.headers["content-range"]), expected)
        self.assertTrue(response.body == content[span.start : span.stop], f"the body of {wanted} differs")
        return response.headers["cache-status"]

    def stored_bytes(self) -> float:
        return sum(node.metric(("graticule_cache_bytes ", "graticule_cache_bytes{")) for node in self.fleet.nodes)


class AtEdge(RangeCase):
    @classmethod
    def prepare(cls) -> None:
        cls.add_tenant("short", "cache.body_bytes_max = 1500000")
        cls.add_tenant("cookies", 'cache.remove_set_cookie = ["visit"]')
        cls.add_tenant("tracked", 'cache.ignore_query = ["utm"]')

    def test_open_range_fills_the_cache(self) -> None:
        for content, headers in (b"small", {"etag": None}), (LARGE, {}), (LARGE, {"etag": 'W/"1"', "last_modified": EARLIER}):
            resource, _ = self.add(content, **headers)
            self.assertIn("stored", self.check(resource, content, "0-"))
            for wanted in "0-", None, "1-3", "-2":
                self.assertIn("hit", self.check(resource, content, wanted))
            self.assertEqual(self.get(resource.path, method="HEAD").headers["content-length"], str(len(content)))
            self.assertEqual(self.get(resource.path, range=f"bytes={len(content)}-").status, 416)
            self.assertEqual(len(resource.requests), 1)

    def test_fetch_of_a_whole_object_outlives_its_client_and_serves_others(self) -> None:
        has_left = threading.Event()

        def respond(request: Request) -> None:
            request.head(206, content_length=len(LARGE), content_range=f"bytes 0-{len(LARGE) - 1}/{len(LARGE)}", etag='"1"')
            request.wfile.write(LARGE[:100])
            has_left.wait(TIMEOUT_S)
            request.wfile.write(LARGE[100:])

        resource = self.origin.add(respond)
        with contextlib.closing(self.start(resource.path, range="bytes=0-")) as client, client.getresponse() as response:
            self.assertEqual(response.read(100), LARGE[:100])
        has_left.set()
        self.check(resource, LARGE)
        self.check(resource, LARGE, f"{5 * MIB}-")
        self.assertEqual(len(resource.requests), 1)

    def test_only_missing_slices_are_fetched(self) -> None:
        resource, _ = self.add(MEDIUM)
        for wanted in "10-20", "30-40", f"{2 * MIB + 1}-", "-3", None, "5-":
            self.check(resource, MEDIUM, wanted)
        expected = [f"bytes=0-{MIB - 1}", f"bytes={2 * MIB}-{len(MEDIUM) - 1}", f"bytes={MIB}-{2 * MIB - 1}"]
        self.assertEqual([request["range"] for request in resource.requests], expected)

    def test_range_that_is_compressed_after_its_selection_is_only_passed_on(self) -> None:
        def respond(request: Request, content: bytes) -> None:
            span = selected(request.headers.get("range", "0-"), len(content))
            status, described = (206, content_range(span, len(content))) if "range" in request.headers else (200, None)
            request.head(status, content_range=described, content_encoding="gzip", transfer_encoding="chunked")
            request.chunk(gzip.compress(content[span.start : span.stop]))
            request.chunk(b"")

        # The first shrinks, and the second grows.
        for content in b"text " * 1000, LARGE[:5000]:
            resource = self.origin.add(respond, content=content)
            for options in {"range": "bytes=0-524287"}, {"range": "bytes=0-"}, {}:
                self.assertEqual(gzip.decompress(self.get(resource.path, accept_encoding="gzip", **options).body), content)

    def test_error_about_a_range_reaches_only_the_client_that_has_sent_it(self) -> None:
        def respond(request: Request, status: int) -> None:
            if request.headers["range"] not in (None, "bytes=1-3"):
                return request.reply("", status)
            return File(b"small")(request)

        for status in 400, 500:
            resource = self.origin.add(respond, status=status)
            self.assertEqual(self.get(resource.path, range="bytes=x").status, status)
            for wanted in "1-3", None:
                self.check(resource, b"small", wanted)

    def test_concurrent_ranges_share_a_fetch(self) -> None:
        resource, _ = self.add(MEDIUM)
        for fetches, start in enumerate((0, MIB), 1):
            starts = range(start, start + 6)
            clients = self.start_together(resource, [{"range": f"bytes={at}-{at + 9}"} for at in starts])
            self.assertEqual([client.finish().body for client in clients], [MEDIUM[at : at + 10] for at in starts])
            self.assertEqual(len(resource.requests), fetches)

    def test_new_version_replaces_all_slices(self) -> None:
        for new in OTHER[: len(MEDIUM)], b"shorter":
            resource, file = self.add(MEDIUM)
            self.check(resource, MEDIUM, "0-9")
            file.content, file.headers["etag"] = new, '"2"'
            for wanted in None, "0-3":
                self.check(resource, new, wanted)

    def test_body_is_continued_only_with_its_own_version(self) -> None:
        def respond(request: Request, later: File, has_head: threading.Event) -> None:
            if request.number > 1:
                return later(request)
            request.head(content_length=len(LARGE), etag='"1"')
            request.wfile.write(LARGE[: MIB + 5])
            has_head.wait(TIMEOUT_S)
            return request.hang_up()

        for later in File(LARGE), File(LARGE, cache_control="no-store"), File(OTHER, etag='"2"'):
            has_head = threading.Event()
            resource = self.origin.add(respond, later=later, has_head=has_head)
            response = self.start(resource.path).getresponse()
            has_head.set()
            if later.content is LARGE:
                self.assertTrue(response.read() == LARGE)
            else:
                self.assertRaises((http.client.IncompleteRead, ConnectionError), response.read)
            self.check(resource, later.content)

    def test_range_stays_a_range_after_revalidation(self) -> None:
        for old, new, headers in (
            (b"0123456789", b"abcdefghijkl", {}),
            (b"0123456789", b"abcdefghijkl", {"cache_control": "no-store"}),
            (b"0123456789", LARGE, {}),
            (MEDIUM, OTHER[: len(MEDIUM)], {}),
        ):
            resource, file = self.add(old, **STALE)
            # With the last byte of a slice, that is stored.
            self.check(resource, old, f"2-{MIB - 1}")
            self.assertIn("fwd-status=304", self.check(resource, old, "3-5"))
            file.content, file.headers = new, file.headers | headers | {"etag": '"2"'}
            self.check(resource, new, "3-5")

    def test_range_is_cut_from_a_new_version_of_unknown_length(self) -> None:
        def respond(request: Request) -> None:
            request.head(transfer_encoding="chunked", etag='"2"')
            request.chunk(b"abcdef")
            request.chunk(b"")

        resource, _ = self.add(b"0123", **STALE)
        self.check(resource, b"0123")
        resource.respond = respond
        self.check(resource, b"abcdef", "-2")

    def test_ranges_of_objects_that_are_not_stored_are_exact(self) -> None:
        for tenant, headers, reason in (
            ("shop", {"cache_control": "private"}, "private"),
            ("shop", {"etag": None}, "range"),
            ("shop", {"etag": 'W/"1"'}, "range"),
            ("short", {}, "too-large"),
        ):
            for wanted in f"{MIB + 1}-{MIB + 5}", "-5":
                resource, _ = self.add(MEDIUM, **headers)
                for _ in range(2):
                    self.assertIn(f"detail={reason}", self.check(resource, MEDIUM, wanted, tenant=tenant))
        resource, _ = self.add(b"short", cache_control="private")
        self.assertEqual(self.get(resource.path, range="bytes=7-8").status, 416)

    def test_outdated_if_range_gets_the_whole_object(self) -> None:
        resource, _ = self.add(MEDIUM)
        self.assertTrue(self.get(resource.path, range=f"bytes={MIB}-", if_range='"0"').body == MEDIUM)
        self.assertIn("hit", self.check(resource, MEDIUM, "1-2", if_range='"1"'))

    def test_backend_that_ignores_ranges_fills_the_cache(self) -> None:
        resource, _ = self.add(b"0123456789", accept_ranges=None)
        for wanted in "2-4", "5-":
            self.check(resource, b"0123456789", wanted)
        self.assertEqual(len(resource.requests), 1)

    def test_purge_and_write_remove_the_slices(self) -> None:
        for remove in (
            lambda path: self.edge.admin("purge", "shop", "--url", f"http://shop.test{path}"),
            lambda _: self.edge.admin("purge", "shop", "--tag", "film"),
            lambda path: self.get(path, method="POST"),
        ):
            resource, file = self.add(MEDIUM, cache_tag="film")
            self.check(resource, MEDIUM, f"{MIB}-")
            # Not even the entity tag shows the change.
            file.content = OTHER[: len(MEDIUM)]
            remove(resource.path)
            for wanted in "0-9", f"{MIB}-":
                self.check(resource, file.content, wanted)

    def test_304_for_another_version_does_not_renew_the_entry(self) -> None:
        def respond(request: Request, old: dict[str, str], new: dict[str, str], failing: int) -> None:
            if request.number == 1:
                request.reply("old", **STALE, **old)
            elif "if-none-match" in request.headers or "if-modified-since" in request.headers:
                request.reply(status=304, **new)
            elif request.number == failing:
                request.reply("", 503, cache_control=None)
            else:
                request.reply("new", **new)

        for old, new, failing in (
            ({"etag": '"1"'}, {"etag": '"2"'}, 0),
            ({"etag": '"1"', "last_modified": LATER}, {"etag": '"2"', "last_modified": LATER}, 3),
            ({"last_modified": LATER}, {"last_modified": EARLIER}, 0),
        ):
            path = self.origin.add(respond, old=old, new=new, failing=failing).path
            self.assertEqual([self.get(path).body for _ in range(3)], [b"old", b"" if failing else b"new", b"new"])

    def test_signed_range_and_conditions_reach_the_backend(self) -> None:
        names = "host;range;if-none-match"
        for query, signature in (
            ("", {"authorization": SIGNED.format(names)}),
            ("", {"authorization": "SharedKey account:c2ln"}),
            (f"?X-Amz-SignedHeaders={names.replace(';', '%3B')}", {}),
        ):
            resource, _ = self.add(b"0123456789", cache_control="public, max-age=60", age=100)
            sent = [{"if-none-match": '"1"'}, {}, {"range": "bytes=2-4"}, {}]
            statuses = [self.get(resource.path + query, **signature, **headers).status for headers in sent]
            self.assertEqual(statuses, [304, 200, 206, 200])
            received = [
                {name: request[name] for name in names.split(";")[1:] if name in request} for request in resource.requests
            ]
            self.assertEqual(received, sent)

    def test_signed_ranges_use_and_fill_slices(self) -> None:
        resource, _ = self.add(MEDIUM, cache_control="public, max-age=3600")
        for wanted in f"5-{2 * MIB + 2}", f"{MIB}-{MIB + 9}", "0-9":
            self.check(resource, MEDIUM, wanted, authorization=SIGNED.format("host;range"))
        self.assertEqual([request["range"] for request in resource.requests], [f"bytes=5-{2 * MIB + 2}", "bytes=0-9"])

    def test_signed_request_keeps_what_the_key_leaves_out_and_is_not_stored(self) -> None:
        def respond(request: Request) -> None:
            request.reply(f"{request.path.partition('?')[2]} {request.headers['accept-encoding']}", cache_control="s-maxage=3600")

        path = self.origin.add(respond).path
        signed = {"authorization": SIGNED.format("accept-encoding;host")}
        self.assertEqual(self.text(f"{path}?utm=1", "tracked", **signed), "utm=1 identity")
        self.assertEqual(self.text(path, "tracked", accept_encoding="deflate", **signed), " deflate")
        self.assertEqual(self.text(f"{path}?utm=2", "tracked"), " identity")

    def test_only_the_fetching_client_gets_the_cookie_of_slices(self) -> None:
        resource, _ = self.add(MEDIUM, set_cookie="visit=1")
        cookies = [self.get(resource.path, "cookies", range="bytes=0-9").headers["set-cookie"] for _ in range(2)]
        self.assertEqual(cookies, ["visit=1", None])

    def test_range_has_no_checksum_of_the_whole(self) -> None:
        resource, _ = self.add(b"0123456789", x_amz_checksum_crc32="poTHxg==")
        self.assertIn("x-amz-checksum-crc32", self.get(resource.path).headers)
        self.assertNotIn("x-amz-checksum-crc32", self.get(resource.path, range="bytes=1-2").headers)


class AtServingNode(AtEdge):
    residency = ONLY_EU

    def test_edge_keeps_no_slice(self) -> None:
        self.check(self.add(MEDIUM)[0], MEDIUM, "1-")
        self.assertEqual(self.edge.metric("graticule_cache_entries"), 0)


class SmallCache(RangeCase):
    bytes_max = 4 * MIB
    settings = f"cache.bytes_max = {bytes_max}\nusage = {{}}"

    @classmethod
    def prepare(cls) -> None:
        cls.add_tenant("neighbour")
        cls.add_tenant("billed")

    def test_object_that_exceeds_the_cache_arrives_whole_and_spares_a_neighbour(self) -> None:
        page = self.origin.add()
        self.text(page.path, "neighbour")
        resource, _ = self.add(LARGE)
        for wanted in "0-", None, f"{3 * MIB - 1}-":
            self.check(resource, LARGE, wanted)
            self.assertLessEqual(self.stored_bytes(), self.bytes_max)
        self.assertEqual(self.text(page.path, "neighbour"), "1")

    def test_usage_has_the_bytes_that_clients_get(self) -> None:
        def usage() -> list[int]:
            report = self.edge.admin("usage", "--json", "--admin", f"{self.serving.address}:9901")
            rows = [row for row in json.loads(report)["totals"] if row["tenant"] == "billed"]
            return [sum(row[key] for row in rows) for key in ("requests", "bytes_down")]

        resource, _ = self.add(MEDIUM)
        for wanted in "0-9", "20-29", f"{MIB}-{MIB + 9}":
            self.check(resource, MEDIUM, wanted, tenant="billed")
        eventually("three ranges of ten bytes are counted", lambda: usage() == [3, 30])
