"""Hits together with encodings, ranges, revalidation and the other policies of a tenant."""

import gzip
import socket

from case import ONLY_EU, CacheCase
from harness import TIMEOUT_S


class AtEdge(CacheCase):
    @classmethod
    def prepare(cls):
        cls.add_tenant("site", 'cache = true\ncompression = true\ncors.origins = ["https://a.test", "https://b.test"]')

    def test_compression_and_cors_apply_to_each_hit(self):
        page = b"paragraph " * 1000
        resource = self.origin.add(body=page, content_type="text/html", etag='"a"')
        for origin in "https://a.test", "https://b.test":
            response = self.get(resource.path, "site", origin=origin, accept_encoding="gzip")
            self.assertEqual((gzip.decompress(response.body), response.headers["access-control-allow-origin"]), (page, origin))
        self.assertEqual(self.get(resource.path, "site").body, page)
        self.assertEqual(self.get(resource.path, "site", if_none_match=response.headers["etag"]).status, 304)
        self.assertEqual(len(resource.requests), 1)

    def test_client_gets_only_an_encoding_that_it_accepts(self):
        def respond(request):
            accepted = ",".join(request.headers.get_all("accept-encoding", [])).replace(" ", "").split(",")
            request.reply(next((name for name in ("br", "gzip") if name in accepted), "none"), vary="Accept-Encoding")

        path = self.origin.add(respond).path
        # The two spellings of the name make two lines.
        self.assertEqual(self.text(path, accept_encoding="gzip", Accept_Encoding="br"), "br")
        for accepted, expected in ("one, br, two, gzip", "br"), ("gzip", "gzip"), ("gzip, br;q=0", "gzip"), ("identity", "none"):
            self.assertEqual(self.text(path, accept_encoding=accepted), expected)

    def test_range_of_a_stale_entry_is_answered_after_revalidation(self):
        def respond(request):
            if "if-none-match" in request.headers:
                request.reply(status=304, etag='"a"')
            elif "range" in request.headers:
                request.reply("234", 206, content_range="bytes 2-4/10", etag='"a"')
            else:
                request.reply("0123456789", age=4000, etag='"a"')

        resource = self.origin.add(respond)
        self.text(resource.path)
        for _ in range(2):
            response = self.get(resource.path, range="bytes=2-4")
            self.assertEqual((response.status, response.body), (206, b"234"))
        self.assertLess(int(response.headers["age"]), 4000)
        self.assertEqual(self.text(resource.path, range="bytes=2-4", if_range='"b"'), "0123456789")
        self.assertEqual(self.get(resource.path, range="bytes=10-").status, 416)
        self.assertEqual(len(resource.requests), 2)

    def test_head_of_a_chunked_entry_has_no_body(self):
        def respond(request):
            request.head(transfer_encoding="chunked")
            request.chunk(b"page")
            request.chunk(b"")

        resource = self.origin.add(respond)
        self.text(resource.path)
        with socket.create_connection((self.edge.address, 80), TIMEOUT_S) as client, client.makefile("rb") as stream:
            client.sendall(f"HEAD {resource.path} HTTP/1.1\r\nhost: shop.test\r\nconnection: close\r\n\r\n".encode())
            head, _, body = stream.read().partition(b"\r\n\r\n")
        self.assertEqual((head.split()[1], body, len(resource.requests)), (b"200", b"", 1))

    def test_empty_body_is_stored(self):
        for status in 200, 204, 301:
            resource = self.origin.add(body="", status=status)
            self.assertEqual([self.get(resource.path).status for _ in range(2)], [status] * 2)
            self.assertEqual(len(resource.requests), 1)

    def test_directives_of_a_client_neither_force_nor_prevent_a_fetch(self):
        path = self.origin.add().path
        self.assertEqual([self.text(path, cache_control="no-cache") for _ in range(2)], ["1", "1"])
        for headers in {"set_cookie": "session=1"}, {"cache_control": "max-age=0, proxy-revalidate", "etag": '"a"'}:
            path = self.origin.add(**headers).path
            self.assertEqual([self.text(path, cache_control="max-stale=5000") for _ in range(2)], ["1", "2"])


class AtServingNode(AtEdge):
    residency = ONLY_EU
