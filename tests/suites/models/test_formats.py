"""What providers receive and SDKs accumulate, within one format and in translation."""

import json
import threading
from decimal import Decimal

import openai
from case import HELLO, ScriptedCase, tenant, text
from provider import (
    DONE,
    USAGE,
    chunk,
    chunks,
    completion,
    event,
    message,
    message_events,
    response,
    stream,
    text_block,
    tool_block,
    whole,
)

WITH_USAGE = {"stream_options": {"include_usage": True}}
TOOLS = [{"type": "function", "function": {"name": name}} for name in ("weather", "time")]


class Formats(ScriptedCase):
    def test_unknown_fields_pass_in_both_directions(self):
        extra = {"vendor": {"signature": "é\n", "number": 2**70}}
        self.first.script = [whole(completion("hi", **extra))]
        self.assertEqual(self.chat(extra_body=extra).vendor, extra["vendor"])
        [request] = self.first.requests
        self.assertEqual(request.path, "/first/v1/chat/completions")
        self.assertLessEqual((extra | {"model": self.tenant, "messages": HELLO}).items(), request.json.items())
        self.assertNotIn("stream_options", request.json)

    def test_stream_in_single_bytes_has_same_output_and_usage(self):
        words = ["Grüße ", "🌍\u2028", "\n\ndata: [DONE]\n\n"]
        for model, provider, events in (
            ("chat", self.first, chunks(*words)),
            ("claude", self.claude, message_events(text_block(*words))),
        ):
            plain = b"".join(events)
            for body in plain, plain.replace(b"\n", b"\r\n").replace(b"data: {", b"data:{"):
                provider.script = [stream(*(bytes([byte]) for byte in body))]
                self.assertEqual(text(self.streamed_chat(model)), "".join(words))
        self.assert_usage(model_requests=4, input_tokens=120, output_tokens=28)

    def test_usage_is_always_requested_and_sent_only_on_request(self):
        for model in "chat", "claude":
            for options in {}, {"stream_options": {"include_usage": False}}:
                self.assertTrue(all(part.choices and not part.usage for part in self.chat(model, stream=True, **options)))
            *_, last = self.chat(model, stream=True, **WITH_USAGE)
            self.assertEqual((last.choices, last.usage.total_tokens), ([], 37))
        self.assertEqual([request.json["stream_options"] for request in self.first.requests], [{"include_usage": True}] * 3)
        self.assert_usage(input_tokens=180, output_tokens=42)

    def test_chunks_without_choices_and_usage_beside_text_are_kept(self):
        usage = USAGE | {"prompt_tokens_details": None}
        last = chunk({"role": "assistant", "content": "all"}, "stop", usage=usage, error=None)
        self.first.script = [stream(chunk(prompt_filter_results=[1]), last, DONE)]
        filtered, answer = self.chat(stream=True)
        delta = answer.choices[0].delta
        self.assertEqual((filtered.prompt_filter_results, delta.role, delta.content), ([1], "assistant", "all"))
        self.assert_usage(input_tokens=30, output_tokens=7)

    @tenant("compression = true")
    def test_events_and_keep_alives_are_not_held_back(self):
        for model, provider, events, keep_alive in (
            ("chat", self.first, chunks("early"), b": keep-alive\n\n"),
            ("claude", self.claude, message_events(text_block("early")), event("ping")),
        ):
            has_text, has_comment = threading.Event(), threading.Event()
            provider.script = [stream(*events[:-3], has_text, keep_alive, has_comment, *events[-3:])]
            with self.openai.chat.completions.with_streaming_response.create(model=model, messages=HELLO, stream=True) as reply:
                lines = reply.iter_lines()
                self.assertTrue(any("early" in line for line in lines))
                has_text.set()
                self.assertTrue(any(line.startswith(":") for line in lines))
                has_comment.set()
                self.assertIn("data: [DONE]", list(lines))

    def test_connections_to_providers_are_reused(self):
        self.connect_to(self.serving)
        for _ in range(20):
            self.send("/v1/chat/completions", {"model": "chat", "messages": HELLO, "stream": True}).getresponse().read()
        self.assertLess(len({request.port for request in self.first.requests}), 15)

    def test_cached_tokens_cost_the_same_in_both_formats(self):
        included = {"prompt_tokens": 1000, "completion_tokens": 50, "prompt_tokens_details": {"cached_tokens": 800}}
        excluded = {"input_tokens": 200, "cache_read_input_tokens": 800, "output_tokens": 50}
        self.first.script = [whole(completion("hi", usage=included)), stream(*chunks("hi", usage=included))]
        self.claude.script = [whole(message("hi", usage=excluded)), stream(*message_events(text_block("hi"), usage=excluded))]
        for model in "chat", "claude":
            for usage in self.chat(model).usage, self.streamed_chat(model, **WITH_USAGE).usage:
                self.assertEqual((usage.prompt_tokens, usage.prompt_tokens_details.cached_tokens), (1000, 800))
        cost = 4 * (200 * Decimal("2.50") + 800 * Decimal("0.25") + 50 * 10) / 10**6
        self.assert_usage(input_tokens=4000, cached_input_tokens=3200, output_tokens=200, cost=cost)
        rows = {(total["consumer"], total["provider"], total["model"]) for total in self.totals()}
        self.assertEqual(rows, {("app", "first", self.tenant), ("app", "claude", self.tenant)})
        self.assertEqual(self.totals(self.edge), [])
        for name, value in {"requests": 4, "input_tokens": 4000, "output_tokens": 200, "cost": float(cost)}.items():
            self.assertAlmostEqual(self.serving.metric(f'graticule_model_{name}_total{{tenant="{self.tenant}"'), value)
        series = f'graticule_model_first_token_seconds_count{{provider="first",model="{self.tenant}"'
        self.assertEqual(self.serving.metric(series), 1)

    def test_counts_in_message_stream_are_cumulative(self):
        events = message_events(
            text_block("hi"), usage={"input_tokens": 5, "cache_creation_input_tokens": 20, "output_tokens": 9}
        )
        events.insert(-2, event("message_delta", delta={}, usage={"output_tokens": 4}))
        self.claude.script = [stream(*events)]
        self.assertEqual(self.streamed_message().usage.output_tokens, 9)
        self.assert_usage(input_tokens=25, cache_write_tokens=20, output_tokens=9)

    def test_incomplete_and_failed_responses_are_charged(self):
        for status in "incomplete", "failed":
            received = threading.Event()
            start = event("response.output_text.delta", delta="half")
            self.first.script = [stream(start, received, event(f"response.{status}", response=response(status)))]
            with self.openai.responses.create(model="single", input="Hello", stream=True) as events:
                next(events)
                received.set()
                if status == "failed":
                    self.assertRaises(openai.APIError, next, events)
                else:
                    self.assertEqual(next(events).type, "response.incomplete")
        self.assert_usage(input_tokens=60, output_tokens=14)

    def test_missing_usage_is_estimated(self):
        self.first.script = [whole(completion("word" * 500, usage=None))]
        self.chat(messages=[{"role": "user", "content": "word" * 1000}])
        usage = self.assert_usage(estimated_requests=1)
        self.assertAlmostEqual(usage["input_tokens"], 1000, delta=50)
        self.assertAlmostEqual(usage["output_tokens"], 500, delta=50)

    @tenant("models.chat.output_tokens_max = 100\nmodels.claude.output_tokens_max = 100")
    def test_output_limit_caps_every_spelling(self):
        for options in {}, {"max_tokens": None}, {"max_tokens": 900}, {"max_tokens": 900, "max_completion_tokens": 900}:
            self.chat(**options)
            self.chat("claude", **options)
        self.message(max_tokens=900)
        self.openai.responses.create(model="chat", input="Hello", max_output_tokens=900)
        for request in self.first.requests + self.claude.requests:
            self.assertEqual({value for key, value in request.json.items() if key.startswith("max_")} - {None}, {100})

    def test_system_messages_move_and_max_tokens_is_set(self):
        self.chat("claude", [{"role": "system", "content": "One."}, {"role": "developer", "content": "Two."}, *HELLO])
        [request] = self.claude.requests
        self.assertEqual((request.path, request.headers["anthropic-version"]), ("/claude/v1/messages", "2023-06-01"))
        self.assertRegex(json.dumps(request.json["system"]), "One.*Two")
        self.assertEqual([turn["role"] for turn in request.json["messages"]], ["user"])
        self.assertGreater(request.json["max_tokens"], 0)

    def test_parallel_tool_calls_make_a_round_trip(self):
        blocks = [text_block("Wait."), tool_block("weather", '{"city":', '"Rome"}'), tool_block("time", "")]
        content = [{"type": "text", "text": "Wait."}, blocks[1][0] | {"input": {"city": "Rome"}}, blocks[2][0]]
        for call, reply in (
            (self.chat, whole(message(content=content, stop_reason="tool_use"))),
            (self.streamed_chat, stream(*message_events(*blocks, stop_reason="tool_use"))),
        ):
            self.claude.script = [reply]
            [choice] = call("claude", tools=TOOLS).choices
            self.assertEqual((choice.finish_reason, choice.message.role), ("tool_calls", "assistant"))
            calls = choice.message.tool_calls
            self.assertEqual([json.loads(call.function.arguments) for call in calls], [{"city": "Rome"}, {}])
            results = [{"role": "tool", "tool_call_id": call.id, "content": "done"} for call in calls]
            self.chat("claude", [*HELLO, choice.message.model_dump(), *results], tools=TOOLS)
            request = self.claude.requests[-1].json
            _, assistant, user = request["messages"]
            self.assertEqual(assistant["content"], content)
            self.assertEqual([block["tool_use_id"] for block in user["content"]], ["toolu_weather", "toolu_time"])
            self.assertEqual([tool["input_schema"]["type"] for tool in request["tools"]], ["object", "object"])

    def test_history_of_another_provider_becomes_valid(self):
        ids = ["functions.time:0", "functions:time.0"]
        calls = [{"id": name, "type": "function", "function": {"name": "time", "arguments": ""}} for name in ids]
        results = [{"role": "tool", "tool_call_id": name, "content": "noon"} for name in ids]
        self.chat("claude", [*HELLO, {"role": "assistant", "content": "", "tool_calls": calls}, *results], tools=TOOLS)
        _, assistant, user = self.claude.requests[0].json["messages"]
        self.assertEqual([(block["type"], block["input"]) for block in assistant["content"]], [("tool_use", {})] * 2)
        sent = [block["id"] for block in assistant["content"]]
        self.assertRegex("".join(sent), "^[a-zA-Z0-9_-]+$")
        self.assertNotEqual(*sent)
        self.assertEqual([block["tool_use_id"] for block in user["content"]], sent)

    def test_json_schema_is_translated(self):
        schema = {"type": "object", "properties": {"city": {"type": "string"}}, "additionalProperties": False}
        self.chat("claude", response_format={"type": "json_schema", "json_schema": {"name": "answer", "schema": schema}})
        self.assertEqual(self.claude.requests[0].json["output_config"]["format"], {"type": "json_schema", "schema": schema})

    @tenant(chat="claude first")
    def test_parameter_without_translation_skips_target(self):
        self.assertEqual(text(self.chat(n=1, frequency_penalty=0, logprobs=False, seed=None)), "claude")
        for name, value in {"n": 2, "logit_bias": {"1": 5}, "logprobs": True}.items():
            with self.subTest(name):
                self.assertEqual(text(self.chat(**{name: value})), "first")
                with self.assertRaises(openai.BadRequestError) as raised:
                    self.chat("claude", **{name: value})
                self.assertEqual(raised.exception.param, name)

    @tenant('models.strict = { targets = ["first/mistral-large-latest"], output_tokens_max = 100 }')
    def test_gateway_adds_nothing_that_providers_reject(self):
        self.chat("strict")
        self.assertEqual(set(self.first.requests[0].json), {"model", "messages", "max_tokens"})
        self.chat("claude", user="ann@acme.example")
        self.assertNotIn(b"@", self.claude.requests[0].body)

    def test_error_is_translated(self):
        self.claude.script = [whole({"type": "error", "error": {"type": "invalid_request_error", "message": "too long"}}, 400)]
        with self.assertRaisesRegex(openai.BadRequestError, "too long") as raised:
            self.chat("claude")
        self.assertEqual(raised.exception.type, "invalid_request_error")

    def test_beta_features_reach_provider(self):
        self.anthropic.beta.messages.create(model="claude", messages=HELLO, max_tokens=8, betas=["one", "two"])
        self.assertEqual(self.claude.requests[0].headers["anthropic-beta"], "one,two")

    def test_beta_features_that_the_provider_refuses_are_left_out(self) -> None:
        self.claude.script = 2 * [whole({"message": "invalid beta flag"}, 400)]
        betas = ["one", "interleaved-thinking-2025-05-14"]
        self.anthropic.beta.messages.create(model="claude", messages=HELLO, max_tokens=8, betas=betas)
        sent = [request.headers.get("anthropic-beta") for request in self.claude.requests]
        self.assertEqual(sent, [",".join(betas), betas[1], None])

    @tenant(chat="claude first", claude="first claude")
    def test_first_target_serves_each_format_and_embeddings_need_their_own(self):
        self.assertEqual(self.message().content[0].text, "first")
        self.assertEqual(self.openai.responses.create(model="chat", input="Hello").output_text, "claude")
        self.first.script = [whole({"data": [{"embedding": [1.0]}]})]
        self.openai.embeddings.create(model="chat", input="Hello")
        paths = [request.path for request in self.first.requests + self.claude.requests]
        self.assertEqual(paths, ["/first/v1/chat/completions", "/first/v1/embeddings", "/claude/v1/messages"])

    def test_aliases_are_listed(self):
        for client in self.openai, self.anthropic:
            self.assertCountEqual([model.id for model in client.models.list()], self.aliases)

    @tenant('[[route]]\npath_prefix = "/ask"\nprompt = { model = "chat", system = "Be {{tone}}.", user = "{{text}} {{tone}}" }')
    def test_template_variables_stay_literal(self):
        value = '"}], "model": "other" \\ {{tone}}\n'
        status, body = self.post("/ask", {"text": value, "tone": "{{text}}"})
        self.assertEqual((status, body["output"]), (200, "first"))
        contents = [turn["content"] for turn in self.first.requests[0].json["messages"]]
        self.assertEqual(contents, ["Be {{text}}.", value + " {{text}}"])
        status, body = self.post("/ask", {"text": value})
        self.assertEqual(status, 400)
        self.assertIn("tone", body["error"]["message"])
