"""Concurrent requests, slow clients, and bodies that break off or never end."""

import http.client
import queue
import random
import signal
import threading
import time

from case import ONLY_EU, CacheCase, settle
from harness import TIMEOUT_S, eventually


class AtEdge(CacheCase):
    caching_nodes = 2

    def test_1000_misses_cause_one_backend_request_for_each_caching_node(self):
        resource = self.origin.add(body="page")
        clients = [self.connect(node) for node in self.fleet.nodes * 500]
        with resource.held():
            for client in clients:
                client.start(resource.path)
            resource.until_requested(self.caching_nodes)
            settle()
        self.assertEqual({client.text() for client in clients}, {"page"})
        self.assertEqual(len(resource.requests), self.caching_nodes)

    def test_personal_responses_are_fetched_for_each_client_in_parallel(self):
        users = "abcdefgh"
        all_fetching = threading.Barrier(len(users))

        def respond(request, **headers):
            request.head(content_length=1, **headers)
            all_fetching.wait(TIMEOUT_S)
            request.wfile.write(request.headers["x-user"].encode())

        for headers in {"cache_control": "private, max-age=3600"}, {"set_cookie": "session=1"}, {"vary": "*"}:
            with self.subTest(headers):
                clients = self.start_together(self.origin.add(respond, **headers), [{"x_user": user} for user in users])
                self.assertEqual("".join(client.text() for client in clients), users)

    def test_waiters_do_not_get_a_response_that_needs_validation(self):
        resource = self.origin.add(lambda request: request.reply(cache_control="no-cache", etag=f'"{request.number}"'))
        clients = self.start_together(resource, [{}] * 6)
        self.assertCountEqual([client.text() for client in clients], "123456")

    def test_waiters_get_their_own_variant(self):
        resource = self.origin.add(lambda request: request.reply(request.headers["accept-language"], vary="Accept-Language"))
        languages = ["de", "en", "fr"] * 4
        clients = self.start_together(resource, [{"accept_language": language} for language in languages])
        self.assertEqual([client.text() for client in clients], languages)
        fetched = len(resource.requests)
        self.assertEqual([self.text(resource.path, accept_language=language) for language in languages], languages)
        self.assertEqual(len(resource.requests), fetched)

    def test_first_client_that_does_not_read_delays_nobody(self):
        # This is more than the buffers of a TCP connection hold.
        body = random.Random(1).randbytes(6 << 20)
        resource = self.origin.add(body=body)
        slow = self.start(resource.path).getresponse()
        self.assertTrue(self.get(resource.path).body == body)
        self.assertEqual(len(resource.requests), 1)
        self.assertTrue(slow.read() == body)

    def test_fetch_outlives_its_client(self):
        resource = self.origin.add()
        with resource.held():
            first = self.start(resource.path)
            resource.until_requested()
            others = [self.start(resource.path) for _ in range(6)]
            first.close()
            settle()
        self.assertEqual({client.text() for client in others}, {"1"})

    def test_broken_body_is_an_error_and_is_not_stored(self):
        def respond(request, head_received, **framing):
            if request.number > 1:
                return request.reply("whole")
            request.head(**framing)
            request.chunk(b"part")
            head_received.wait()
            return request.hang_up()

        for framing in {"content_length": 100}, {"transfer_encoding": "chunked"}:
            with self.subTest(framing):
                head_received = threading.Event()
                resource = self.origin.add(respond, head_received=head_received, **framing)
                first, waiter = self.start_together(resource, [{}, {}])
                response = first.getresponse()
                head_received.set()
                self.assertRaises((http.client.IncompleteRead, ConnectionError), response.read)
                self.assertEqual([waiter.text(), self.text(resource.path)], ["whole", "whole"])

    def test_each_event_of_an_endless_stream_arrives_before_the_next_is_sent(self):
        streams = [queue.Queue(), queue.Queue()]

        def respond(request):
            request.head(content_type="text/event-stream", transfer_encoding="chunked")
            while True:
                request.chunk(streams[request.number - 1].get())

        resource = self.origin.add(respond)
        responses = [self.start(resource.path).getresponse() for _ in streams]
        for event in b"data: 1\n\n", b"data: 2\n\n":
            for stream, response in zip(streams, responses, strict=True):
                stream.put(event)
                self.assertEqual(response.read(len(event)), event)

    def test_head_conditional_and_range_requests_leave_no_partial_entry(self):
        def respond(request):
            if "range" in request.headers:
                request.reply("wh", 206, content_range="bytes 0-1/5")
            else:
                request.reply("whole", 304 if "if-none-match" in request.headers else 200, etag='"a"')

        for options, status in ({"method": "HEAD"}, 200), ({"if_none_match": '"a"'}, 304), ({"range": "bytes=0-1"}, 206):
            with self.subTest(options):
                resource = self.origin.add(respond)
                first, waiter = self.start_together(resource, [options, {}])
                self.assertEqual(first.finish().status, status)
                self.assertEqual([waiter.text(), self.text(resource.path)], ["whole", "whole"])

    def test_background_revalidation_outlives_its_request_and_runs_once(self):
        resource = self.origin.add(cache_control="max-age=60, stale-while-revalidate=3600", age=100)
        self.text(resource.path)
        resource.respond = lambda request: request.reply()
        with resource.held():
            self.assertEqual({self.text(resource.path) for _ in range(8)}, {"1"})
            resource.until_requested(2)
        eventually("the entry is replaced", lambda: self.text(resource.path) != "1")
        self.assertEqual(self.text(resource.path), "2")
        self.assertEqual(len(resource.requests), 2)


class AtServingNode(AtEdge):
    residency = ONLY_EU
    caching_nodes = 1


class StalledPeer(CacheCase):
    def test_misses_that_wait_for_a_suspected_node_still_use_the_cache(self):
        def responses_after_stall():
            path = self.origin.add().path
            self.text(f"{path}/before")
            self.serving.child.send_signal(signal.SIGSTOP)
            # This request gets no acknowledgement, so the edge suspects its peer.
            self.start(f"{path}/during")
            time.sleep(0.5)
            clients = [self.start(path) for _ in range(10)]
            self.serving.child.send_signal(signal.SIGCONT)
            responses = [client.finish() for client in clients]
            return all(response.status == 200 for response in responses) and responses

        responses = eventually("the stall is too short for a refusal", responses_after_stall)
        self.assertEqual(len({response.body for response in responses}), 1)
