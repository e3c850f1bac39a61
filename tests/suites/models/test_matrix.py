"""Each client format reaches each format of a provider, with the SDKs and through a tunnel."""

import asyncio
import email
import itertools
import threading
from decimal import Decimal
from http.client import IncompleteRead

import agents
import anthropic
import openai
import pydantic
from case import CONSUMER_KEY, HELLO, ScriptedCase, tenant
from conversation import AccumulatedResponses, Chat, Messages
from harness import TIMEOUT_S
from provider import CUT, Reply, completion, data, failure, message, message_events, stream, tool_block, whole
from speakers import THOUGHT, ChatSpeaker, MessagesSpeaker, ResponsesSpeaker

CLIENTS = [Chat, AccumulatedResponses, Messages]
TARGETS = ["vllm", "gpt", "claude"]
TOOLS = {"weather": {"type": "object", "properties": {"city": {"type": "string"}}}}
USAGE = {"input_tokens": 30, "output_tokens": 7, "total_tokens": 37}


class Report(pydantic.BaseModel):
    text: str = pydantic.Field(max_length=99)


class Matrix(ScriptedCase):
    """Only `gpt` states its formats. `vllm` has the default of its API, and responds with 404 to Responses."""

    @classmethod
    def prepare(cls):
        cls.aliases = {name: name for name in TARGETS}
        cls.providers = [ChatSpeaker("vllm"), ResponsesSpeaker("gpt"), MessagesSpeaker("claude"), ChatSpeaker("usa")]
        cls.vllm, cls.gpt, cls.claude, cls.usa = cls.providers
        cls.add_provider("vllm", cls.vllm.url)
        cls.add_provider("gpt", cls.gpt.url, formats=["responses"])
        cls.add_provider("claude", cls.claude.url, api="anthropic")
        cls.add_provider("usa", cls.usa.url, countries=["country:US"], formats=["chat", "responses", "messages"])

    def cells(self, tools=None):
        """Repeats the body of a loop for each client, target, and with and without a stream."""
        for client, target, is_streamed in itertools.product(CLIENTS, TARGETS, [False, True]):
            yield client(self, target, is_streamed, tools), getattr(self, target), (client.__name__, target, is_streamed)

    def test_text_images_and_usage(self):
        for conversation, _, cell in self.cells():
            with self.subTest(cell):
                turn = conversation.say("Hello").answer()
                self.assertEqual((turn.text, turn.is_complete, turn.tokens), ('Grüße "🌍"\n', True, (30, 7)))
                self.assertEqual(conversation.show("AA/A").answer().text, "data:image/png;base64,AA/A")
        self.assert_usage(model_requests=36, input_tokens=36 * 30, output_tokens=36 * 7)

    def test_loop_with_parallel_calls_and_reasoning(self):
        for conversation, target, cell in self.cells(TOOLS):
            with self.subTest(cell):
                turn = conversation.say("Weather?").answer(must_think=True)
                self.assertEqual(
                    [call[1:] for call in turn.calls], [("weather", {"city": "Rome"}), ("weather", {"city": "Bonn"})]
                )
                self.assertEqual((turn.reasoning, turn.is_complete), (THOUGHT, True))
                conversation.report({turn.calls[0][0]: "sun", turn.calls[1][0]: "rain"})
                self.assertEqual(conversation.answer(must_think=True).text, "Rome: sun. Bonn: rain.")
                # A chat completion has no place for a signature.
                has_proof = not isinstance(conversation, Chat) or target is self.vllm
                self.assertEqual(target.heard.thoughts, [THOUGHT] if has_proof else [])

    def test_loop_goes_on_at_a_target_of_another_format(self):
        for client, first, second in (
            (AccumulatedResponses, "claude", "gpt"),
            (Messages, "vllm", "claude"),
            (Messages, "gpt", "vllm"),
        ):
            conversation = client(self, first, False, TOOLS).say("Weather?")
            conversation.report({call[0]: "sun" for call in conversation.answer(must_think=True).calls})
            conversation.options["model"] = second
            self.assertEqual(conversation.answer(must_think=True).text, "Rome: sun. Bonn: sun.")
            self.assertEqual(getattr(self, second).heard.thoughts, [])

    def test_structured_output(self):
        for target in TARGETS:
            results = [
                self.openai.chat.completions.parse(model=target, messages=HELLO, response_format=Report)
                .choices[0]
                .message.parsed,
                self.anthropic.messages.parse(model=target, messages=HELLO, max_tokens=9, output_format=Report).parsed_output,
                self.openai.responses.parse(model=target, input=HELLO, text_format=Report).output_parsed,
            ]
            self.assertEqual(results, [Report(text="")] * 3)
        field = self.claude.heard.schema["properties"]["text"]
        self.assertEqual((field.get("maxLength"), field["description"]), (None, '{"maxLength":99}'))

    def test_agents_sdk_runs_its_tools(self):
        @agents.function_tool
        def weather(city: str) -> str:
            return f"{len(city)} degrees"

        async def run(target):
            options = {"api_key": CONSUMER_KEY, "default_headers": {"host": f"{self.tenant}.test"}, "timeout": TIMEOUT_S}
            async with openai.AsyncOpenAI(base_url=self.openai.base_url, **options) as client:
                model = agents.OpenAIResponsesModel(target, client)
                agent = agents.Agent("forecaster", instructions="Be brief.", model=model, tools=[weather], output_type=Report)
                streamed = agents.Runner.run_streamed(agent, "Weather?")
                async for _ in streamed.stream_events():
                    pass
                return streamed.final_output, (await agents.Runner.run(agent, "Weather?")).final_output

        agents.set_tracing_disabled(True)
        for target in "claude", "vllm":
            self.assertEqual(asyncio.run(run(target)), (Report(text="Rome: 4 degrees. Bonn: 4 degrees."),) * 2)

    @tenant(both="claude vllm")
    def test_output_that_must_be_discarded_never_ends_well(self):
        call = tool_block("weather", '{"city": 1}')
        invalid = whole(message(content=[call[0]], stop_reason="schema_enforcement_failed"))
        for client in Chat, AccumulatedResponses:
            self.claude.script = [invalid, stream(*message_events(call, stop_reason="schema_enforcement_failed"))]
            for is_streamed in False, True:
                self.assertRaisesRegex(openai.APIError, "Discard", client(self, "claude", is_streamed).say("Hi").answer)
        self.claude.script = [invalid]
        self.assertEqual(Chat(self, "both", False).show("AAAA").answer().text, "data:image/png;base64,AAAA")
        self.assert_usage(input_tokens=6 * 30, output_tokens=6 * 7)

    def test_refused_parameters_are_adapted_at_the_same_target(self):
        self.claude.script = [failure(400, "`temperature` is deprecated for this model.")]
        self.chat("claude", temperature=0)
        self.assertEqual([request.json.get("temperature") for request in self.claude.requests], [0, None])
        self.vllm.script = [failure(400, "Unknown name: store"), failure(400, "'max_tokens' is not supported with this model.")]
        self.chat("vllm", max_tokens=9)
        self.assertEqual(self.vllm.requests[-1].json, {"model": self.tenant, "messages": HELLO, "max_completion_tokens": 9})
        self.assert_usage(model_requests=2, input_tokens=60)

    @tenant(residency='{ allow = ["any"] }', both="claude vllm", hosted="claude vllm gpt")
    def test_target_that_takes_the_whole_request_is_preferred(self):
        self.chat("both", seed=1)
        self.assertEqual(self.calls(), {"vllm": 1})
        self.vllm.script = [failure(500)]
        self.chat("both", seed=1)
        self.assertNotIn("seed", self.claude.requests[0].json)
        self.openai.responses.create(model="hosted", input=HELLO, tools=[{"type": "web_search"}])
        self.assertEqual(self.gpt.requests[0].json["tools"], [{"type": "web_search"}])
        with self.assertRaises(openai.BadRequestError) as raised:
            self.openai.responses.create(model="both", input=HELLO, tools=[{"type": "web_search"}])
        self.assertEqual(raised.exception.param, "tools")

    def test_tokens_are_counted_by_the_provider_or_else_estimated(self):
        self.claude.script = [whole({"input_tokens": 11})]
        self.gpt.script = [whole({"object": "response.input_tokens", "input_tokens": 12})]
        prompt = [{"role": "user", "content": "word" * 100}]
        counts = [self.anthropic.messages.count_tokens(model=target, messages=prompt) for target in ("claude", "vllm")]
        counts += [self.openai.responses.input_tokens.count(model=target, input=prompt) for target in ("gpt", "vllm")]
        found = [(count.input_tokens, getattr(count, "estimated", False)) for count in counts]
        self.assertEqual(found, [(11, False), (100, True), (12, False), (100, True)])
        self.assertEqual(self.claude.requests[0].json, {"model": self.tenant, "messages": prompt})
        self.assert_usage(model_requests=2, input_tokens=0)

    def test_forms_arrive_with_the_model_of_the_target_and_usage_is_charged(self):
        sound = bytes(range(256)) * 300 + b"\r\n--"
        self.vllm.script = [
            whole({"text": "Hello", "usage": USAGE | {"type": "tokens"}}),
            stream(
                data(type="transcript.text.delta", delta="Hello"), data(type="transcript.text.done", text="Hello", usage=USAGE)
            ),
            whole({"created": 1, "data": [{"b64_json": "AAAA"}], "usage": USAGE}),
            whole({"created": 1, "data": [{"b64_json": "BBBB"}], "usage": USAGE}),
        ]
        audio = {"model": "vllm", "file": ("a.wav", sound), "prompt": "Grüße"}
        self.assertEqual(self.openai.audio.transcriptions.create(**audio).text, "Hello")
        self.assertEqual(list(self.openai.audio.transcriptions.create(**audio, stream=True))[-1].text, "Hello")
        image = {"model": "vllm", "prompt": "Blue", "background": "opaque"}
        self.assertEqual(self.openai.images.edit(image=[("a.png", b"A"), ("b.png", b"B")], **image).data[0].b64_json, "AAAA")
        self.assertEqual(self.openai.images.generate(**image).data[0].b64_json, "BBBB")
        model = ("model", None, self.tenant.encode())
        self.assertCountEqual(form(self.vllm.requests[0]), [model, ("prompt", None, "Grüße".encode()), ("file", "a.wav", sound)])
        self.assertLess({model, ("image[]", "a.png", b"A"), ("image[]", "b.png", b"B")}, set(form(self.vllm.requests[2])))
        self.assert_usage(input_tokens=120, output_tokens=28, cost=4 * (30 * Decimal("2.50") + 7 * 10) / 10**6)
        self.vllm.script = [Reply([b"WEBVTT\n"], headers={"content-type": "text/vtt"})]
        self.assertEqual(self.openai.audio.translations.create(**audio, response_format="vtt"), "WEBVTT\n")

    @tenant(voice="claude gpt vllm")
    def test_speech_arrives_as_it_is_spoken_and_is_aborted_if_it_breaks_off(self):
        has_heard = threading.Event()
        self.vllm.script = [Reply([b"{\xff", has_heard, CUT], headers={"content-type": "audio/pcm"})]
        response = self.send("/v1/audio/speech", {"model": "voice", "input": "Hello", "voice": "ash"}).getresponse()
        self.assertEqual((response.headers["content-type"], response.read(2)), ("audio/pcm", b"{\xff"))
        has_heard.set()
        self.assertRaises((IncompleteRead, ConnectionError), response.read)
        self.vllm.script = [Reply([b"ID3", b"\x00"], headers={"content-type": "audio/mpeg"})]
        self.assertEqual(self.openai.audio.speech.create(model="voice", input="Hello", voice="ash").content, b"ID3\x00")

    def test_completions_moderations_and_compaction_pass(self):
        self.vllm.script = [whole(completion("", choices=[{"text": "Hi"}])), whole({"results": [{"flagged": True}]})]
        self.gpt.script = [whole({"id": "c", "object": "response.compaction", "output": [], "usage": USAGE})]
        self.assertEqual(self.openai.completions.create(model="vllm", prompt="Hello").choices[0].text, "Hi")
        self.assertTrue(self.openai.moderations.create(model="vllm", input="12345678").results[0].flagged)
        self.assertEqual(self.openai.responses.compact(model="gpt", input=HELLO).id, "c")
        self.assert_usage(input_tokens=62, output_tokens=14, estimated_requests=1)

    @tenant(abroad="usa")
    def test_no_endpoint_reaches_a_forbidden_provider(self):
        for call in (
            lambda: self.anthropic.messages.count_tokens(model="abroad", messages=HELLO),
            lambda: self.openai.responses.input_tokens.count(model="abroad", input="Hello"),
            lambda: self.openai.audio.speech.create(model="abroad", input="Hello", voice="ash"),
            lambda: self.openai.audio.transcriptions.create(model="abroad", file=b"RIFF"),
            lambda: self.openai.images.generate(model="abroad", prompt="Blue"),
            lambda: self.openai.images.create_variation(model="abroad", image=b"PNG"),
        ):
            self.assertRaises((openai.PermissionDeniedError, anthropic.PermissionDeniedError), call)
        self.assertEqual(self.calls(), {})


def form(request):
    """Returns the name, file name and content of each field."""
    parts = email.message_from_bytes(
        f"content-type: {request.headers['content-type']}\r\n\r\n".encode() + request.body
    ).get_payload()
    return [
        (part.get_param("name", header="content-disposition"), part.get_filename(), part.get_payload(decode=True))
        for part in parts
    ]
