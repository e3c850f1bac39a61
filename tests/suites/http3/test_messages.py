"""Messages, policies, limits and logs. Every case runs over HTTP/2 and HTTP/3, directly and through a tunnel."""

import gzip
import hashlib
import uuid
from typing import ClassVar

from case import MIB, ONLY_EU, Http3Case, log_lines, on_both_paths, over_both_protocols
from connections import Client
from frames import Code
from harness import Node, eventually
from harness.clients import CLIENT
from origin import content

KEY = "gk_" + "5e" * 24
POLICIES = f"""
consumers.app.keys = ["{hashlib.sha256(KEY.encode()).hexdigest()}"]
access = "anyone"
record.address = "full"
cors.origins = ["https://page.test"]
headers = {{ request.x-environment = "test", response.x-frame-options = "deny" }}
budgets.two = {{ rate = "1/h", burst = 2, per = "address", local = true, path_prefix = "/HTTP/2" }}
budgets.three = {{ rate = "1/h", burst = 2, per = "address", local = true, path_prefix = "/HTTP/3" }}
route = [
    {{ path_prefix = "/private", access = "consumers" }},
    {{ path_prefix = "/denied", networks.deny = ["{CLIENT}"] }},
    {{ path_prefix = "/old", rewrite = "/new" }},
    {{ path_prefix = "/closed", respond = {{ status = 503, body = "later" }} }},
    {{ path_prefix = "/text", compression = true }},
    {{ path_prefix = "/cached", cache = true }},
    {{ path_prefix = "/small", limits.body_bytes_max = 1000 }},
    {{ path_prefix = "/hold", limits.request_timeout = "200ms" }},
]
"""


class Messages(Http3Case):
    tenants: ClassVar = {"ruled": POLICIES, "hinting": "informational = true", "european": ONLY_EU, "suspended": "suspended = true"}

    @over_both_protocols()
    def test_backend_gets_the_request_and_the_true_identity(self, client: Client) -> None:
        forged = {"x_forwarded_for": "203.0.113.9", "x_forwarded_proto": "http", "x_graticule_tenant": "other"}
        forged |= {"x_graticule_consumer": "other"}
        stream = client.start("/a%20b?c=d", "DELETE", accept="*/*", **forged).send().served()
        call = self.call(stream)
        self.assertEqual((call.method, call.path), ("DELETE", "/a%20b?c=d"))
        expected = {"host": client.host, "accept": "*/*", "x-forwarded-for": CLIENT, "x-forwarded-proto": "https"}
        for name, value in (expected | {"x-graticule-tenant": "shop"}).items():
            self.assertEqual(call.values(name), [value])
        self.assertEqual(call.values("x-graticule-consumer"), [])
        self.assertRegex(call.values("via")[0], rf"^{client.name[-1]}(\.0)? {self.node.name}")
        self.assertEqual(stream.values("x-graticule-region"), ["eu-central"])

    @over_both_protocols()
    def test_get_has_no_body(self, client: Client) -> None:
        # In HTTP/3, the end of a request is not part of its head.
        call = self.call(client.get().served())
        self.assertEqual(call.values("transfer-encoding") + call.values("content-length"), [])

    @over_both_protocols()
    def test_response_keeps_repeated_headers_and_loses_those_of_the_connection(self, client: Client) -> None:
        wanted = [("respond-set-cookie", "a=1"), ("respond-set-cookie", "b=2"), ("respond-keep-alive", "timeout=5")]
        stream = client.open([*client.head("/trailers"), *wanted]).served()
        self.assertEqual(stream.values("set-cookie"), ["a=1", "b=2"])
        self.assertEqual(stream.values("keep-alive") + stream.values("transfer-encoding") + stream.values("connection"), [])

    @over_both_protocols()
    def test_head_has_a_length_and_no_body(self, client: Client) -> None:
        stream = client.start("/bytes/500", "HEAD").served()
        self.assertEqual((stream.values("content-length"), stream.body), (["500"], b""))

    @over_both_protocols()
    def test_upload_arrives_intact_with_and_without_a_length(self, client: Client) -> None:
        for body in b"", b"x", content(MIB // 2):
            for length in {}, {"content_length": len(body)}:
                stream = client.start("/", "POST", **length).send(body[:1000], end=False).send(body[1000:]).served()
                self.assertTrue(self.call(stream).body == body, f"{len(body)} bytes with {length}")

    @over_both_protocols()
    def test_upload_with_a_wrong_length_fails(self, client: Client) -> None:
        for declared in 1_500, 2_001:
            stream = client.start("/", "POST", content_length=declared).send(bytes(1_000), end=False)
            call = self.call(stream)
            self.assertIn(stream.send(bytes(1_000)).finish().status, (None, 400), stream)
            client.until("the backend's request is cancelled", lambda call=call: call.is_cancelled)
            self.assertFalse(call.is_complete)
        client.get().served()

    @over_both_protocols()
    def test_split_cookies_are_joined_and_count_as_one_header(self, client: Client) -> None:
        cookies = [f"c{number}={number}" for number in range(150)]
        stream = client.open(client.head() + [("cookie", cookie) for cookie in cookies]).served()
        self.assertEqual(self.call(stream).values("cookie"), ["; ".join(cookies)])

    @over_both_protocols()
    def test_trailers_pass_in_both_directions(self, client: Client) -> None:
        stream = client.start("/trailers", "POST", te="trailers", trailer="x-sum").send(b"body", end=False)
        client.send_fields(stream, [("x-sum", "7"), ("authorization", "late")])
        self.assertEqual(stream.served().trailers, [("x-sum", "42")])
        self.assertEqual((self.call(stream).body, self.call(stream).trailers), (b"body", [("x-sum", "7")]))

    @over_both_protocols()
    def test_expect_is_answered_by_the_edge(self, client: Client) -> None:
        stream = client.start("/echo", "POST", expect="100-continue", content_length=4)
        client.until("the client may continue", lambda: stream.informational or stream.is_over)
        self.assertEqual(stream.send(b"body").served().body, b"body")
        self.assertEqual([fields[0] for fields in stream.informational], [(":status", "100")])
        self.assertEqual(self.call(stream).values("expect"), [])

    @over_both_protocols("ruled")
    def test_refused_request_is_not_asked_for_its_body(self, client: Client) -> None:
        stream = client.start("/private", "POST", expect="100-continue", content_length=4)
        self.assertEqual((stream.refusal(), stream.informational), ((401, "consumer-unknown"), []))

    @over_both_protocols("hinting")
    def test_early_hints_are_forwarded(self, client: Client) -> None:
        [hints] = client.get("/hints").served().informational
        self.assertLessEqual({(":status", "103"), ("link", "</a.css>; rel=preload")}, set(hints))

    @over_both_protocols()
    def test_response_is_streamed_and_does_not_delay_others(self, client: Client) -> None:
        stream = client.start("/pause")
        client.until("the first part arrives", lambda: stream.body == b"first")
        client.get().served()
        self.call(stream).release.set()
        self.assertEqual(stream.served().body, b"firstlast")

    @over_both_protocols()
    def test_downloads_share_their_connection(self, client: Client) -> None:
        streams = [client.start("/endless") for _ in range(5)]
        client.until("each has a part", lambda: all(len(stream.body) > 100_000 for stream in streams))
        for stream in streams:
            client.cancel(stream)

    @over_both_protocols()
    def test_broken_response_does_not_look_complete(self, client: Client) -> None:
        stream = client.start("/pause/break").until_head()
        self.call(stream).release.set()
        self.assertFalse(stream.finish().is_complete)
        self.assertFalse(self.logged(self.node, stream.request_id)["complete"])
        client.get().served()

    @over_both_protocols()
    def test_cancelled_stream_cancels_its_backend_request(self, client: Client) -> None:
        waiting, receiving = client.start("/hold"), client.start("/pause").until_head()
        sending = client.start("/", "POST").send(b"part", end=False)
        for stream in waiting, receiving, sending:
            call = self.call(stream)
            client.cancel(stream)
            client.until(f"{call.method} {call.path} is cancelled", lambda call=call: call.is_cancelled)
        self.assertFalse(self.call(sending).is_complete)
        line = self.logged(self.node, waiting.request_id)
        self.assertEqual((line["status"], line["complete"]), (None, False))
        client.get().served()

    @over_both_protocols()
    def test_websocket_is_an_extended_connect(self, client: Client) -> None:
        client.get().served()
        head = [*client.head("/socket", "CONNECT"), (":protocol", "websocket"), ("sec-websocket-version", "13")]
        stream = client.open(head, end=False).until_head()
        self.assertEqual(stream.status, 200, stream)
        stream.send(b"hello", end=False)
        client.until("the backend answers", lambda: stream.body == b"HELLO")
        stream.send().finish()
        self.assertEqual(self.logged(self.node, stream.request_id)["status"], 101)

    @over_both_protocols()
    def test_plain_connect_is_refused(self, client: Client) -> None:
        stream = client.open([(":method", "CONNECT"), (":authority", f"{client.host}:443")], end=False)
        self.assertEqual(stream.refusal(), (501, "not-supported"))

    @over_both_protocols()
    def test_heads_have_limits(self, client: Client) -> None:
        self.assertEqual(client.get(**{f"x{number}": "1" for number in range(101)}).status, 431)
        self.assertEqual(client.get(large="x" * 33_000).status, 431)
        self.assertEqual(client.get("/" + "x" * 17_000).status, 414)
        self.assertEqual(client.get("/%zz").refusal(), (400, "bad-request"))
        client.get(large="x" * 30_000).served()

    @on_both_paths
    def test_refused_upload_may_be_finished(self, node: Node) -> None:
        client = self.connect(node, "ruled")
        for headers, status in ({"content_length": 3 * MIB}, 401), ({}, 401), ({"large": "x" * 33_000}, 431):
            stream = client.start("/private", "POST", **headers).finish()
            self.assertEqual(stream.status, status)
            stream.send(bytes(3 * MIB), end=False)
            client.until("more than a window is sent", lambda stream=stream: stream.stopped or client.sent_bytes(stream) > 3 * MIB)
            self.assertIsNone(stream.stopped)

    def test_refused_call_is_stopped(self) -> None:
        client = self.connect(self.inside, "ruled")
        stream = client.start("/private", "POST", content_type="application/grpc").finish()
        client.get().served()
        self.assertEqual(stream.stopped, Code.NO_ERROR)

    @on_both_paths
    def test_upload_may_end_short_after_the_head_of_an_error(self, node: Node) -> None:
        client = self.connect(node)
        stream = client.start("/decline", "POST", content_length=MIB).send(b"a", end=False).until_head().send()
        client.get().served()
        self.call(stream).release.set()
        self.assertEqual((stream.finish().status, stream.body, stream.is_complete), (403, b"no", True))
        self.assertFalse(self.call(stream).is_complete)

    @over_both_protocols("ruled")
    def test_body_and_time_have_limits(self, client: Client) -> None:
        client.start("/small", "POST").send(bytes(1_000)).served()
        self.assertEqual(client.start("/small", "POST", content_length=1_001).refusal(), (413, "body-too-large"))
        self.assertEqual(client.start("/small", "POST").send(bytes(1_001)).refusal(), (413, "body-too-large"))
        self.assertEqual(client.get("/hold").refusal(), (504, "deadline-exceeded"))

    @over_both_protocols("ruled")
    def test_keys_and_networks_keep_clients_out(self, client: Client) -> None:
        self.assertEqual(client.get("/private", x_api_key="wrong").refusal(), (401, "consumer-unknown"))
        self.assertEqual(client.get("/denied").refusal(), (403, "network-not-permitted"))
        call = self.call(client.get("/private", x_api_key=KEY).served())
        self.assertEqual((call.values("x-graticule-consumer"), call.values("x-api-key")), (["app"], []))

    @over_both_protocols("ruled")
    def test_rate_limit_refuses_the_excess(self, client: Client) -> None:
        self.assertEqual([client.get(f"/{client.name}").status for _ in range(3)], [200, 200, 429])

    @over_both_protocols("ruled")
    def test_policies_change_requests_and_responses(self, client: Client) -> None:
        stream = client.get("/old/a", origin="https://page.test").served()
        self.assertEqual((self.call(stream).path, self.call(stream).values("x-environment")), ("/new/a", ["test"]))
        self.assertEqual(stream.values("x-frame-options") + stream.values("access-control-allow-origin"), ["deny", "https://page.test"])
        self.assertEqual(gzip.decompress(client.get("/text", accept_encoding="gzip").served().body), b"lorem ipsum " * 500)

    @over_both_protocols("ruled")
    def test_edge_responds_itself(self, client: Client) -> None:
        preflight = client.start("/", "OPTIONS", origin="https://page.test", access_control_request_method="PUT").send().finish()
        self.assertEqual((preflight.status, preflight.is_complete), (204, True))
        closed = client.get("/closed")
        self.assertEqual((closed.status, closed.body), (503, b"later"))

    @over_both_protocols("ruled")
    def test_cache_responds(self, client: Client) -> None:
        path = f"/cached/{uuid.uuid4().hex}"
        for _ in range(3):
            self.assertEqual(client.get(path, respond_cache_control="max-age=600").served().body, b"ok")
        self.assertEqual(len(self.origin.calls_to(path)), 1)

    @over_both_protocols("suspended")
    def test_suspended_tenant_is_refused_also_for_grpc(self, client: Client) -> None:
        self.assertEqual(client.get().refusal(), (403, "tenant-suspended"))
        call = client.start("/a.B/C", "POST", content_type="application/grpc", te="trailers").send(bytes(5)).finish()
        self.assertEqual((call.status, dict(call.fields + call.trailers)["grpc-status"]), (200, "7"))

    @over_both_protocols("ruled")
    def test_request_is_logged_and_counted(self, client: Client) -> None:
        stream = client.start("/private/a?secret", "POST", x_api_key=KEY).send(b"12345").served()
        expected = {
            "role": "edge",
            "protocol": client.name,
            "tenant": "ruled",
            "consumer": "app",
            "decision": "local" if self.node is self.inside else "relay",
            "client": CLIENT,
            "method": "POST",
            "host": client.host,
            "path": "/private/a",
            "status": 200,
            "bytes_up": 5,
            "bytes_down": 2,
            "complete": True,
        }
        line = self.logged(self.node, stream.request_id)
        self.assertEqual({key: line.get(key) for key in expected}, expected)
        series = 'graticule_requests_total{tenant="ruled",role="edge"'
        before = self.node.metric(series)
        client.get().served()
        eventually("the request is counted", lambda: self.node.metric(series) == before + 1)

    @over_both_protocols("european")
    def test_request_is_logged_only_in_permitted_regions(self, client: Client) -> None:
        self.logged(self.inside, client.get().served().request_id)
        self.logged(self.outside, self.connect(self.outside).get().request_id)
        self.assertEqual(log_lines(self.outside, "european"), [])
