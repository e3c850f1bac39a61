"""Providers and clients that fail: failover, residency, broken streams, and what is charged."""

import http.client
import threading
import time

import anthropic
import openai
from case import HELLO, ScriptedCase, key_of, tenant, text
from harness import TIMEOUT_S, eventually
from provider import CUT, DONE, STALL, Reply, chunk, chunks, data, event, failure, message_events, response, stream, text_block

OVERLOADED = event("error", error={"type": "overloaded_error", "message": "Overloaded"})
ERROR = data(error={"message": "Overloaded", "type": "server_error"})
CAUSES = {f"status-{status}": failure(status) for status in (401, 403, 408, 429, 500, 502, 503, 529)} | {
    "closed": Reply([CUT], status=None),
    "html": Reply([b"<h1>Bad gateway</h1>"], 502, {"content-type": "text/html"}),
    "error-event": stream(ERROR),
    "error-after-comment": stream(b": processing\n\n", ERROR, DONE),
    "empty-stream": stream(),
    "cut-in-first-event": stream(b'data: {"id', CUT),
}


class Faults(ScriptedCase):
    @classmethod
    def prepare(cls):
        super().prepare()
        cls.start_provider("usa", countries=["country:US"])
        cls.start_provider("both", countries=["country:DE", "country:US"])
        cls.start_provider("anywhere", countries=["any"])
        cls.start_provider("impatient", response_timeout="2s")
        cls.start_provider("trusted", certificate="localhost", ca="trusted.pem")
        cls.start_provider("untrusted", certificate="localhost")
        cls.start_provider("misnamed", certificate="other.test", ca="misnamed.pem")
        cls.add_provider("down", "http://127.0.0.1:3999/v1")

    @tenant("\n".join(f'models.{cause}.targets = ["first/{cause}", "second/{cause}"]' for cause in CAUSES))
    def test_each_cause_leads_to_next_target(self):
        for cause, reply in CAUSES.items():
            with self.subTest(cause):
                self.setUp()
                # A node may repeat a request if an idle connection was closed.
                self.first.script = [reply] * 9
                self.assertEqual(text(self.streamed_chat(cause)), "second")
                self.assertEqual(set(self.calls()), {"first", "second"})

    @tenant(chat="first second")
    def test_revoked_key_is_reported_although_next_target_answers(self):
        self.first.script = [failure(401)] * 3
        self.connect_to(self.serving)
        for _ in range(3):
            self.assertEqual(text(self.chat()), "second")
        self.assertRegex(self.serving.admin("why", "--tenant", self.tenant, "--model", "chat"), "first/.*status 401")
        eventually("status lists the provider", lambda: "provider first fail" in self.serving.admin("status"))

    @tenant(chat="down untrusted misnamed trusted")
    def test_failed_connections_lead_to_next_target(self):
        for _ in self.nodes():
            self.assertEqual(text(self.chat()), "trusted")
        self.assertEqual(self.calls(), {"trusted": 2})
        self.assert_usage(model_requests=2, input_tokens=60, output_tokens=14)

    @tenant(chat="claude second")
    def test_second_target_gets_own_key_and_original_request(self):
        self.claude.script = [stream(OVERLOADED)]
        messages = [{"role": "system", "content": "Be brief."}, *HELLO]
        self.assertEqual(text(self.streamed_chat(messages=messages, stop=["END"])), "second")
        [translated], [original] = self.claude.requests, self.second.requests
        self.assertEqual((translated.headers["x-api-key"], translated.json["stop_sequences"]), (key_of("claude"), ["END"]))
        self.assertEqual(original.headers["authorization"], f"Bearer {key_of('second')}")
        self.assertFalse({"x-api-key", "anthropic-version"} & set(original.headers))
        self.assertEqual((original.json["messages"], original.json["stop"]), (messages, ["END"]))

    def test_invalid_request_is_not_repeated(self):
        self.first.script = [failure(400, "too many tokens")]
        self.assertRaisesRegex(openai.BadRequestError, "too many tokens", self.chat)
        self.assertEqual(self.calls(), {"first": 1})

    def test_redirect_is_not_followed_by_node_or_client(self):
        self.first.script = [failure(307, location=f"{self.usa.url}/chat/completions")]
        self.assertRaises(openai.InternalServerError, self.chat, "single")
        self.assertEqual(self.calls(), {"first": 1})

    def test_target_rests_for_retry_after(self):
        self.first.script = [failure(429, retry_after="300")] * 16
        began = time.monotonic()
        for _ in self.nodes():
            for _ in range(8):
                self.assertEqual(self.post("/v1/chat/completions", {"model": "chat", "messages": HELLO})[0], 200)
        self.assertEqual(self.calls()["second"], 16)
        # It is probed every 5 s.
        self.assertLessEqual(self.calls()["first"], 1 + (time.monotonic() - began) / 5)

    def test_target_returns_after_retry_after(self):
        self.first.script = [failure(429, retry_after="1")]
        self.assertEqual(text(self.chat()), "second")
        eventually("the first target is used again", lambda: text(self.chat()) == "first")

    def test_rate_limit_of_last_target_reaches_client(self):
        self.first.script = [failure(429, retry_after="50")] * 2
        for _ in self.nodes():
            with self.assertRaises(openai.RateLimitError) as raised:
                self.chat("single")
            self.assertIn(int(raised.exception.response.headers["retry-after"]), range(1, 51))

    def test_failures_do_not_lock_out_only_target(self):
        self.first.script = [failure(500)] * 12
        for _ in range(12):
            self.assertRaises(openai.InternalServerError, self.chat, "single")
        self.assertEqual(text(self.chat("single")), "first")

    @tenant(chat="usa first both anywhere second")
    def test_failover_stays_within_residency(self):
        self.first.script = [failure(500)] * 9
        self.assertEqual(text(self.chat()), "second")
        self.second.script = [failure(500)] * 9
        for _ in self.nodes():
            self.assertRaises(openai.InternalServerError, self.chat)
        self.assertEqual(set(self.calls()), {"first", "second"})

    @tenant(chat="usa first")
    def test_why_lists_each_target(self):
        for node in self.fleet.nodes:
            output = node.admin("why", "--tenant", self.tenant, "--consumer", "app", "--model", "chat")
            self.assertRegex(output, "permitted.*first/.*\n.*forbidden.*usa/")

    @tenant(residency='{ allow = ["any"] }', chat="first usa second")
    def test_rules_that_change_during_attempt_apply_to_next(self):
        changed = threading.Event()
        self.first.script = [stream(changed, ERROR)]
        self.connect_to(self.serving)
        connection = self.send("/v1/chat/completions", {"model": "chat", "messages": HELLO, "stream": True})
        eventually("the provider has the request", lambda: self.first.requests)
        self.write_tenant(self.tenant, aliases={"chat": "first usa second", "new": "first"}, version=2)
        eventually("the node has the document", lambda: self.post("/v1/models/new", None, method="GET")[0] == 200)
        changed.set()
        self.assertIn(b"second", connection.getresponse().read())
        self.assertEqual(self.calls(), {"first": 1, "second": 1})

    @tenant(residency='{ allow = ["any"] }', chat="anywhere usa both first")
    def test_changed_residency_applies(self):
        self.assertEqual(text(self.chat()), "anywhere")
        residency = '{ allow = ["any"], deny = ["country:US"] }'
        self.write_tenant(self.tenant, residency=residency, aliases={"chat": "anywhere usa both first"}, version=2)
        eventually("the rule applies", lambda: text(self.chat()) == "first")
        self.assertEqual(set(self.calls()), {"anywhere", "first"})

    @tenant(
        '[[route]]\npath_prefix = "/eu/v1"\nmodel_api = true\nresidency = { allow = ["set:EU"], receive = "any" }',
        '{ allow = ["any"] }',
        chat="usa first",
    )
    def test_residency_of_route_applies(self):
        for node in self.nodes():
            self.assertEqual(text(self.chat()), "usa")
            self.openai = self.openai.with_options(base_url=f"http://{node.address}/eu/v1")
            self.assertEqual(text(self.chat()), "first")

    @tenant(chat="first")
    def test_failed_chat_stream_raises(self):
        ends = {"cut": [CUT], "early end": [], "partial event": [b'data: {"id'], "error": [ERROR, DONE]}
        ends["oversized event"] = [b"data: " + b"x" * (20 << 20), STALL]
        for node in self.nodes():
            for name, end in ends.items():
                with self.subTest(name, node=node.name):
                    received = threading.Event()
                    self.first.script = [stream(*chunks("half")[:-3], received, *end)]
                    self.assert_fails_later(self.chat(stream=True), received, openai.APIError)
        self.assertEqual(self.calls(), {"first": 10})
        self.assertGreater(self.assert_usage(estimated_requests=10)["output_tokens"], 0)

    def test_failed_message_stream_raises(self):
        for name, end in {"cut": [CUT], "early end": [], "error": [OVERLOADED]}.items():
            for call, error in (self.chat, openai.APIError), (self.message, anthropic.APIError):
                with self.subTest(name, call=call.__name__):
                    received = threading.Event()
                    self.claude.script = [stream(*message_events(text_block("half"))[:-3], received, *end)]
                    self.assert_fails_later(call("claude", stream=True), received, error)

    def test_failed_response_stream_raises(self):
        received = threading.Event()
        opening = event("response.created", response=response("in_progress", None))
        self.first.script = [stream(opening, event("response.output_text.delta", delta="half"), received)]
        self.assert_fails_later(self.openai.responses.create(model="chat", input="Hello", stream=True), received, openai.APIError)

    def assert_fails_later(self, events, received, error):
        next(events)
        received.set()
        with self.assertRaises(error) as raised:
            list(events)
        self.assertNotIsInstance(raised.exception, (openai.APITimeoutError, anthropic.APITimeoutError))

    def test_failed_stream_has_no_end_marker(self):
        received = threading.Event()
        self.first.script = [stream(*chunks("half")[:-3], received, ERROR, DONE)]
        reply = self.send("/v1/chat/completions", {"model": "chat", "messages": HELLO, "stream": True}).getresponse()
        received.set()
        try:
            body = reply.read()
        except http.client.IncompleteRead as error:
            body = error.partial
        self.assertIn(b"half", body)
        self.assertNotIn(b"[DONE]", body)

    @tenant(chat="impatient")
    def test_stalled_provider_times_out(self):
        for reply in Reply([STALL], status=None), stream(STALL), stream(*chunks("half")[:-3], STALL):
            self.impatient.script = [reply]
            with self.assertRaises(openai.APIError) as raised:
                self.streamed_chat()
            self.assertNotIsInstance(raised.exception, openai.APITimeoutError)
            self.assertTrue(self.impatient.requests[-1].cancelled.wait(TIMEOUT_S))

    def test_invalid_response_is_server_error(self):
        for parts in [b'{"choices": [', CUT], [b'{"choices": ['], [b"<html>"], [b'{"error": {"message": "Overloaded"}}']:
            with self.subTest(parts):
                self.first.script = [Reply(parts, 200, {"content-type": "application/json"})]
                self.assertRaises(openai.InternalServerError, self.chat, "single")

    def test_disconnect_cancels_stream_and_is_charged(self):
        for _ in self.nodes():
            self.first.script = [stream(chunk({"content": "word" * 100}), STALL)]
            with self.chat(stream=True) as events:
                next(events)
            self.assertTrue(self.first.requests[-1].cancelled.wait(TIMEOUT_S))
        self.assertGreaterEqual(self.assert_usage(estimated_requests=2)["output_tokens"], 200)

    @tenant(chat="first")
    def test_disconnect_before_response_cancels_and_is_charged(self):
        for _ in self.nodes():
            self.first.script = [Reply([STALL], status=None)]
            connection = self.send("/v1/chat/completions", {"model": "chat", "messages": HELLO})
            eventually("the provider has the request", lambda: not self.first.script)
            connection.close()
            self.assertTrue(self.first.requests[-1].cancelled.wait(TIMEOUT_S))
        self.assertGreater(self.assert_usage(estimated_requests=2)["input_tokens"], 0)
        self.assertEqual(self.calls(), {"first": 2})

    @tenant(chat="first claude")
    def test_large_image_passes_tunnel_and_failover(self):
        image = "QUJD" * (3 << 20)
        messages = [{"role": "user", "content": [{"type": "image_url", "image_url": {"url": f"data:image/png;base64,{image}"}}]}]
        self.first.script = [failure(503)]
        self.assertEqual(text(self.chat(messages=messages)), "claude")
        self.assertTrue(self.first.requests[0].json["messages"] == messages)
        [block] = self.claude.requests[0].json["messages"][0]["content"]
        self.assertEqual(block.pop("cache_control"), {"type": "ephemeral"})
        self.assertTrue(block == {"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": image}})
