"""What targets accept, by their settings and by their errors, and what tenants share of that and of the prompt cache."""

import json

import openai
from case import HELLO, ScriptedCase, tenant, text
from provider import failure, message_events, stream, tool_block

NEIGHBOUR = {"host": "neighbour.test"}
SHARED = 'models.shared.targets = ["claude/shared"]\nmodels.native.targets = ["first/shared"]'


class Targets(ScriptedCase):
    @classmethod
    def prepare(cls):
        super().prepare()
        accepts = {"output_tokens_max": 2000, "attachment_urls": False, "cache_breakpoints": False, "cache_label": False}
        cls.start_provider("small", api="anthropic", **{f"accepts.{key}": value for key, value in accepts.items()})
        cls.write_tenant("neighbour", SHARED)

    @tenant(SHARED)
    def test_repair_is_remembered_for_its_tenant_alone(self):
        self.claude.script.append(failure(400, "`temperature` is deprecated for this model."))
        self.chat("shared", temperature=0.1)
        self.chat("shared", temperature=0.2)
        self.chat("shared", temperature=0.3, extra_headers=NEIGHBOUR)
        self.assertEqual([request.json.get("temperature") for request in self.claude.requests], [0.1, None, None, 0.3])

    def test_repair_that_has_not_helped_is_forgotten(self):
        self.first.script += [failure(400, "Unsupported parameter: 'seed'.")] * 2
        with self.assertRaises(openai.BadRequestError):
            self.chat("single", seed=1)
        self.chat("single", seed=1)
        self.assertEqual(self.first.requests[-1].json["seed"], 1)

    def test_missing_format_is_remembered(self):
        self.first.script.append(failure(404, "Not Found"))
        for _ in range(2):
            self.assertEqual(self.openai.responses.create(model="single", input="Hi").output_text, "first")
        paths = [request.path.rpartition("/")[2] for request in self.first.requests]
        self.assertEqual(paths, ["responses", "completions", "completions"])

    @tenant(SHARED)
    def test_tenants_with_one_key_have_different_cached_prefixes(self):
        messages = [{"role": "system", "content": "A rule. " * 1000}, *HELLO]
        for headers in [{}, {}, NEIGHBOUR]:
            self.chat("shared", messages, extra_headers=headers)
        first, again, other = (json.loads(request.body)["system"] for request in self.claude.requests)
        self.assertIn("cache_control", first[-1])
        self.assertEqual(first, again)
        self.assertNotEqual(first[0], other[0])

    @tenant(SHARED)
    def test_tenants_with_one_key_have_different_prefixes_in_native_formats(self):
        for headers in [{}, {}, NEIGHBOUR]:
            self.chat("native", extra_headers=headers)
            self.openai.responses.create(model="native", input="Hi", extra_headers=headers)
            self.anthropic.messages.create(model="shared", messages=HELLO, max_tokens=9, extra_headers=headers)
        for requests, key in (
            (self.first.requests[::2], "messages"),
            (self.first.requests[1::2], "instructions"),
            (self.claude.requests, "system"),
        ):
            first, again, other = (json.loads(request.body)[key] for request in requests)
            self.assertEqual(first, again)
            self.assertNotEqual(first, other)

    @tenant(chat="small claude")
    def test_target_gets_only_what_it_accepts(self):
        self.assertEqual(text(self.chat(max_tokens=64000, prompt_cache_key="a")), "small")
        self.assertEqual(self.small.requests[0].json["max_tokens"], 2000)
        self.assertNotIn(b"cache", self.small.requests[0].body)
        for url, expected in [("https://images.example/a.png", "claude"), ("data:image/png;base64,AAAA", "small")]:
            image = {"type": "image_url", "image_url": {"url": url}}
            self.assertEqual(text(self.chat(messages=[{"role": "user", "content": [image]}])), expected)

    def test_json_mode_is_streamed_as_text(self):
        call = tool_block("respond_with_json_object", "", '{"a":', " 1}")
        self.claude.script.append(stream(*message_events(call, stop_reason="tool_use")))
        completion = self.streamed_chat("claude", response_format={"type": "json_object"})
        self.assertEqual((json.loads(text(completion)), completion.choices[0].finish_reason), ({"a": 1}, "stop"))
