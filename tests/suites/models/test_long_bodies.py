"""Long requests and responses arrive whole, are handled outside of workers, and cost other tenants nothing."""

from pathlib import Path

import openai
from case import ScriptedCase, tenant, text
from harness import eventually
from provider import CUT, Reply, chunks, completion, failure, message, message_events, stream, text_block, whole

LONG = "word " * 400_000
PROMPT_ROUTE = f'''[[route]]
path_prefix = "/repeat"
prompt = {{ model = "single", user = "{"{{text}}" * 64}" }}'''


class LongBodies(ScriptedCase):
    @classmethod
    def prepare(cls):
        super().prepare()
        for name in "large", "neighbour":
            cls.write_tenant(name, 'models.common.targets = ["first/common"]')

    def turns_of_json_threads(self):
        """Returns how often the serving node's threads for long JSON have gone to sleep."""
        statuses = [path.read_text() for path in Path(f"/proc/{self.serving.child.pid}/task").glob("*/status")]
        counts = [status.split("\nvoluntary_ctxt_switches:")[1].split()[0] for status in statuses if "model-json" in status]
        return sum(map(int, counts))

    def off_workers(self, action):
        """Returns the result of an action that must need those threads."""
        before = self.turns_of_json_threads()
        result = action()
        eventually("a thread for long JSON has worked", lambda: self.turns_of_json_threads() > before)
        return result

    def test_long_request_is_edited_and_translated(self):
        messages = [{"role": "user", "content": LONG}]
        self.off_workers(lambda: self.chat(messages=messages))
        self.assertTrue(self.first.requests[0].json["messages"] == messages)
        self.off_workers(lambda: self.chat("claude", messages))
        self.assertTrue(self.claude.requests[0].json["messages"][0]["content"][0]["text"] == LONG)

    @tenant(PROMPT_ROUTE)
    def test_short_variable_in_a_long_template(self):
        self.assertEqual(self.off_workers(lambda: self.post("/repeat", {"text": "a" * 20_000})), (200, {"output": "first"}))
        self.assertEqual(len(self.first.requests[0].json["messages"][0]["content"]), 64 * 20_000)

    def test_long_whole_response_is_translated_and_replayed(self):
        self.claude.script = [whole(message(LONG))]
        self.assertTrue(text(self.off_workers(lambda: self.chat("claude"))) == LONG)
        self.first.script = [whole(completion(LONG))]
        self.assertTrue(text(self.off_workers(self.streamed_chat)) == LONG)
        self.assert_usage(input_tokens=60, output_tokens=14)

    def test_long_events_keep_their_order_among_short_ones(self):
        texts = ["a", LONG, "b", LONG.upper(), "c"]
        self.first.script = [stream(*chunks(*texts))]
        self.assertTrue(text(self.off_workers(self.streamed_chat)) == "".join(texts))
        self.claude.script = [stream(b"".join(message_events(text_block(*texts))))]
        self.assertTrue(text(self.off_workers(lambda: self.streamed_chat("claude"))) == "".join(texts))
        self.assert_usage(input_tokens=60, output_tokens=14)

    def test_stream_that_breaks_after_a_long_event_ends_with_an_error_and_is_charged(self):
        self.first.script = [Reply([*chunks(LONG)[:-3], CUT])]
        self.assertRaises(openai.APIError, self.streamed_chat)
        self.assert_usage(output_tokens=len(LONG) // 4, estimated_requests=1)

    def test_rate_limit_that_one_tenant_meets_does_not_stop_another(self):
        self.first.script = [failure(429, retry_after="86400")]
        self.tenant = "large"
        self.connect_to(self.edge)
        self.assertRaises(openai.RateLimitError, self.chat, "common", [{"role": "user", "content": LONG}])
        self.tenant = "neighbour"
        self.connect_to(self.edge)
        self.assertEqual(text(self.chat("common")), "first")
