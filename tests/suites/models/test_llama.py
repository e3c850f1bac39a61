"""Compares what the SDKs get through one and two nodes with what they get directly from llama.cpp."""

import itertools
import json
import unittest
from collections import Counter
from pathlib import Path
from urllib.request import urlopen

import anthropic
import openai
import pydantic
from case import ModelCase, key_of, tenant, text
from conversation import Chat, Messages, Responses
from harness import TIMEOUT_S, Process
from single_use import single_use_connections

MODEL = Path.home() / "model.gguf"
CHAT_PORT = 8001
EMBEDDINGS_PORT = 8002
CHAT_SERVER_PORT = 8003
QUESTION = "What is the capital of France?"
# Its answer is longer than the lowest limit, however the prompt begins.
LONG_QUESTION = "Describe the city of Paris in five sentences."
MESSAGES = [{"role": "user", "content": QUESTION}]
CITY = {"type": "object", "properties": {"city": {"type": "string", "enum": ["Rome", "Paris"]}}, "required": ["city"]}
FORMATS = ["chat", "responses", "messages"]
# The lowest limit of output tokens that all formats accept.
LIMIT_MIN = 16
# These providers are compared with direct calls, so they must get the same prompts.
VERBATIM = {"accepts.cache_label": False}
WITH_USAGE = {"stream_options": {"include_usage": True}}


class Answer(pydantic.BaseModel):
    correct: bool


@unittest.skipUnless(MODEL.exists(), "llama.cpp or its model is not installed")
class Llama(ModelCase):
    @classmethod
    def prepare(cls):
        cls.aliases = {"chat": "llama", "claude": "messages", "embed": "embeddings"}
        cls.start_llama(CHAT_SERVER_PORT, "--temp", "0", "--chat-template-file", Path(__file__).with_name("tools.jinja"))
        # After a stream, llama.cpp closes the connection without having said so. A call that follows at once can be lost.
        cls.enterClassContext(single_use_connections(CHAT_PORT, CHAT_SERVER_PORT))
        cls.start_llama(EMBEDDINGS_PORT, "--embeddings", "--pooling", "mean")
        cls.add_provider("llama", f"http://127.0.0.1:{CHAT_PORT}/v1", **VERBATIM)
        cls.add_provider("messages", f"http://127.0.0.1:{CHAT_PORT}/v1", api="anthropic", key="llama", **VERBATIM)
        for name in FORMATS:
            cls.aliases[f"only-{name}"] = f"only-{name}"
            cls.add_provider(f"only-{name}", f"http://127.0.0.1:{CHAT_PORT}/v1", formats=[name], key="llama")
        cls.add_provider("embeddings", f"http://127.0.0.1:{EMBEDDINGS_PORT}/v1", key="llama")

    @classmethod
    def start_llama(cls, port, *options):
        command = [Path.home() / "llama-server", "-m", MODEL, "--host", "127.0.0.1", "--port", str(port), *options]
        command += ["-t", "1", "-c", "512", "-np", "1", "--offline", "--no-webui", "--api-key", key_of("llama")]
        server = cls.enterClassContext(Process(cls.directory / f"llama-{port}.log", *command, OMP_NUM_THREADS="1"))
        server.until("the model is loaded", lambda: urlopen(f"http://127.0.0.1:{port}/health", timeout=TIMEOUT_S)).close()

    def compare(self, call, summarise, port=CHAT_PORT):
        """Calls llama.cpp directly, then through the nodes. `summarise` returns the output and the tokens of a result."""
        clients = self.openai, self.anthropic
        self.openai = self.openai.with_options(base_url=f"http://127.0.0.1:{port}/v1", api_key=key_of("llama"))
        self.anthropic = self.anthropic.with_options(base_url=f"http://127.0.0.1:{port}", api_key=key_of("llama"))
        # After this call, the prompt is cached for all others.
        call()
        output, tokens = summarise(call())
        self.openai, self.anthropic = clients
        self.assertGreater(tokens["input_tokens"], 0)
        for node in self.nodes():
            self.assertEqual(summarise(call()), (output, tokens), node.name)
        self.assert_usage(model_requests=2, **Counter(tokens) + Counter(tokens))
        return output

    def test_chat(self):
        self.assertIn("Paris", self.compare(lambda: self.chat("chat", MESSAGES, max_tokens=8), of_chat)[0])

    def test_chat_streamed(self):
        self.assertIn("Paris", self.compare(lambda: self.streamed_chat("chat", MESSAGES, max_tokens=8, **WITH_USAGE), of_chat)[0])

    def test_chat_translated(self):
        self.assertIn("Paris", self.compare(lambda: self.chat("claude", MESSAGES, max_tokens=8), of_chat)[0])

    def test_chat_translated_and_streamed(self):
        output = self.compare(lambda: self.streamed_chat("claude", MESSAGES, max_tokens=8, **WITH_USAGE), of_chat)
        self.assertIn("Paris", output[0])

    def test_messages(self):
        self.assertIn("Paris", self.compare(lambda: self.message(messages=MESSAGES), of_message))

    def test_messages_streamed(self):
        self.assertIn("Paris", self.compare(lambda: self.streamed_message(messages=MESSAGES), of_message))

    def test_responses(self):
        output = self.compare(
            lambda: self.openai.responses.create(model="chat", input=QUESTION, max_output_tokens=8), of_response
        )
        self.assertIn("Paris", output)

    def test_responses_streamed(self):
        def call():
            return list(self.openai.responses.create(model="chat", input=QUESTION, max_output_tokens=8, stream=True))[-1].response

        self.assertIn("Paris", self.compare(call, of_response))

    def test_embeddings(self):
        vectors = self.compare(
            lambda: self.openai.embeddings.create(model="embed", input=["one", "two words"]),
            lambda result: ([item.embedding for item in result.data], {"input_tokens": result.usage.prompt_tokens}),
            EMBEDDINGS_PORT,
        )
        self.assertEqual([len(vector) for vector in vectors], [576, 576])

    def test_tools(self):
        # A model of this size needs an example.
        example = {"id": "call_1", "type": "function", "function": {"name": "weather", "arguments": '{"city": "Rome"}'}}
        messages = [
            {"role": "user", "content": "Weather in Rome?"},
            {"role": "assistant", "content": None, "tool_calls": [example]},
            {"role": "tool", "tool_call_id": "call_1", "content": "sunny"},
            {"role": "user", "content": "Weather in Paris?"},
        ]
        tools = [{"type": "function", "function": {"name": "weather", "description": "Weather", "parameters": CITY}}]
        for model, call in [("chat", self.streamed_chat), ("claude", self.chat), ("claude", self.streamed_chat)]:
            with self.subTest(model=model, call=call.__name__):
                [choice] = call(model, messages, tools=tools, tool_choice="required", max_tokens=60).choices
                self.assertEqual(choice.finish_reason, "tool_calls", choice)
                function = choice.message.tool_calls[0].function
                self.assertEqual((function.name, list(json.loads(function.arguments))), ("weather", ["city"]))

    def test_text_of_each_client_in_each_format(self):
        for client, name, is_streamed in itertools.product([Chat, Responses, Messages], FORMATS, [False, True]):
            with self.subTest(client=client.__name__, format=name, is_streamed=is_streamed):
                turn = client(self, f"only-{name}", is_streamed, limit=LIMIT_MIN).say(LONG_QUESTION).answer()
                self.assertIn("Paris", turn.text)
                self.assertEqual(turn.tokens[1], LIMIT_MIN)

    def test_tool_loop_of_each_client_in_each_format(self):
        for client, name in itertools.product([Chat, Responses, Messages], FORMATS):
            with self.subTest(client=client.__name__, format=name):
                conversation = client(self, f"only-{name}", True, {"weather": CITY}).say("Weather in Rome?")
                conversation.recall("call_1", "weather", {"city": "Rome"})
                conversation.report({"call_1": "sunny"})
                first = conversation.say("Weather in Paris?").answer(must_call=True)
                self.assertEqual([(called, list(arguments)) for _, called, arguments in first.calls], [("weather", ["city"])])
                conversation.report({first.calls[0][0]: "rainy"})
                conversation.is_streamed = False
                # The server has read the call and its result.
                self.assertGreater(conversation.answer().tokens[0], sum(first.tokens))

    def test_json_schema(self):
        completion = self.openai.chat.completions.parse(model="chat", messages=MESSAGES, response_format=Answer, max_tokens=60)
        self.assertIsInstance(completion.choices[0].message.parsed, Answer)

    def test_prompt_beyond_context_is_bad_request(self):
        messages = [{"role": "user", "content": "word " * 1000}]
        for model in "chat", "claude":
            self.assertRaisesRegex(openai.BadRequestError, "context", self.chat, model, messages)
        self.assertRaisesRegex(anthropic.BadRequestError, "context", self.message, messages=messages)

    @tenant("""models.chat.output_tokens_max = 8
        [[route]]
        path_prefix = "/capital"
        prompt = { model = "chat", user = "What is the capital of {{country}}?" }""")
    def test_prompt_template_with_output_limit(self):
        status, body = self.post("/capital", {"country": "France"})
        self.assertEqual(status, 200, body)
        self.assertIn("Paris", body["output"])
        self.assertEqual(self.chat(messages=[{"role": "user", "content": "Tell a long story."}]).usage.completion_tokens, 8)


def counts(all_input, cached_input, output):
    return {"input_tokens": all_input, "cached_input_tokens": cached_input, "output_tokens": output}


def of_chat(completion):
    usage = completion.usage
    tokens = counts(usage.prompt_tokens, usage.prompt_tokens_details.cached_tokens, usage.completion_tokens)
    return (text(completion), completion.choices[0].finish_reason), tokens


def of_message(message):
    usage = message.usage
    cached = usage.cache_read_input_tokens
    return message.content[0].text, counts(usage.input_tokens + cached, cached, usage.output_tokens)


def of_response(response):
    usage = response.usage
    return response.output_text, counts(usage.input_tokens, usage.input_tokens_details.cached_tokens, usage.output_tokens)
