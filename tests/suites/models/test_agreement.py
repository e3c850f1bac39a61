"""The gateway accepts what the pinned SDKs send, charges what they report, and answers where they look."""

import gzip
import json
import typing
import zlib
from decimal import Decimal

import anthropic
import openai
import sdk_fields
import typing_extensions
from anthropic.types import MessageDeltaUsage, Usage
from anthropic.types.beta import BetaMessageDeltaUsage, BetaUsage
from case import HELLO, ScriptedCase, tenant, text
from harness import eventually
from openai.types import CompletionUsage, ImagesResponse, create_embedding_response
from openai.types.beta import BetaResponseUsage
from openai.types.responses import ResponseUsage
from openai.types.responses.response import ToolUsage
from provider import CUT, Reply, chunks, completion, message, response, stream, whole
from sdk_examples import Examples, counts, required_members

# A million tokens cost this, and so a thousand cost a thousandth of it.
PRICES = {"input": 2, "cached_input": 3, "cache_write": 5, "cache_write_long": 7, "audio_input": 11, "image_input": 13}
PRICES |= {"output": 17, "audio_output": 19, "image_output": 23, "web_search": 29}
# For each count of the SDKs: the price of a thousand, and the counts that include it.
MESSAGES = {
    "input_tokens": "input",
    "output_tokens": "output",
    "cache_read_input_tokens": "cached_input",
    "cache_creation_input_tokens": "cache_write",
    "cache_creation.ephemeral_5m_input_tokens": "cache_write cache_creation_input_tokens",
    "cache_creation.ephemeral_1h_input_tokens": "cache_write_long cache_creation_input_tokens",
}
MESSAGES |= {f"iterations.{path}": " iterations.".join(words.split()) for path, words in MESSAGES.items()}
MESSAGES |= {
    "output_tokens_details.thinking_tokens": "output output_tokens",
    "server_tool_use.web_search_requests": "web_search",
    "server_tool_use.web_fetch_requests": "free",
}
CHAT = {
    "prompt_tokens": "input",
    "completion_tokens": "output",
    "total_tokens": "input prompt_tokens",
    "prompt_tokens_details.text_tokens": "input prompt_tokens",
    "prompt_tokens_details.cached_tokens": "cached_input prompt_tokens",
    "prompt_tokens_details.cache_write_tokens": "cache_write prompt_tokens",
    "prompt_tokens_details.audio_tokens": "audio_input prompt_tokens",
    "prompt_tokens_details.image_tokens": "image_input prompt_tokens",
    "completion_tokens_details.audio_tokens": "audio_output completion_tokens",
    **{
        f"completion_tokens_details.{name}_tokens": "output completion_tokens"
        for name in ("text", "reasoning", "accepted_prediction", "rejected_prediction")
    },
}
WRITES = "input_tokens_details.cache_write_tokens"
RESPONSES = {
    "input_tokens": "input",
    "output_tokens": "output",
    "total_tokens": "input input_tokens",
    "input_tokens_details.cached_tokens": "cached_input input_tokens",
    WRITES: "cache_write input_tokens",
    f"{WRITES}_details.ttl_30m_tokens": f"cache_write input_tokens {WRITES}",
    f"{WRITES}_details.ttl_12h_tokens": f"cache_write_long input_tokens {WRITES}",
    "output_tokens_details.reasoning_tokens": "output output_tokens",
}
IMAGES = "image_gen.input_tokens_details.image_tokens"
TOOLS = {
    "web_search.num_requests": "web_search",
    "image_gen.input_tokens": "input",
    "image_gen.output_tokens": "image_output",
    "image_gen.total_tokens": "input image_gen.input_tokens",
    "image_gen.input_tokens_details.text_tokens": "input image_gen.input_tokens",
    IMAGES: "image_input image_gen.input_tokens",
    "image_gen.cached_tokens": "cached_input image_gen.input_tokens",
    "image_gen.cached_tokens_details.cached_text_tokens": "cached_input image_gen.input_tokens image_gen.cached_tokens",
    "image_gen.cached_tokens_details.cached_image_tokens": f"cached_input image_gen.input_tokens image_gen.cached_tokens {IMAGES}",
    "image_gen.output_tokens_details.image_tokens": "image_output image_gen.output_tokens",
    "image_gen.output_tokens_details.text_tokens": "output image_gen.output_tokens",
}
EMBEDDINGS = {"prompt_tokens": "input", "total_tokens": "input prompt_tokens"}
PICTURES = {
    "input_tokens": "input",
    "output_tokens": "output",
    "total_tokens": "input input_tokens",
    "input_tokens_details.text_tokens": "input input_tokens",
    "input_tokens_details.image_tokens": "image_input input_tokens",
    "output_tokens_details.text_tokens": "output output_tokens",
    "output_tokens_details.image_tokens": "image_output output_tokens",
}
DRAWINGS = {name: PICTURES[name] for name in ("input_tokens", "output_tokens", "total_tokens")}
DRAWINGS |= {"reasoning_tokens": "output output_tokens"}
# The gateway edits these.
EDITED = {"model", "store", "stream", "stream_options", "service_tier", "speed"}
# The gateway leaves these out.
CHAT_DEFAULTS = {"n": 1, "logprobs": False}
ANY_FORMAT = completion("", content=[], output=[], data=[], results=[], input_tokens=1, status="completed")


def with_thousands(usage: dict, paths: list[str]) -> dict:
    usage = dict(usage)
    for path in paths:
        *parents, name = path.split(".")
        table = usage
        for parent in parents:
            table = table.setdefault(parent, {})
        table[name] = table.get(name, 0) + 1000
    if "iterations" in usage:
        usage["iterations"] = [{"type": "compaction"} | usage["iterations"]]
    return usage


def brotli_stored(body: bytes) -> bytes:
    """RFC 7932, section 9.2: an uncompressed meta-block, and an empty last one."""
    return ((len(body) - 1) << 4 | 1 << 20).to_bytes(3, "little") + body + b"\x03"


def zstd_stored(body: bytes) -> bytes:
    """RFC 8878, section 3.1.1: a frame with one raw block."""
    return b"\x28\xb5\x2f\xfd\x00\x58" + (len(body) << 3 | 1).to_bytes(3, "little") + body


def batch(vectors: int) -> list[bytes]:
    """Returns the parts of a response with a megabyte for each vector."""
    numbers = ",".join(["-0.012345678"] * 80_000)
    data = [f'{"," * bool(index)}{{"index":{index},"embedding":[{numbers}]}}'.encode() for index in range(vectors)]
    return [b'{"object":"list","data":[', *data, b'],"model":"m","usage":{"prompt_tokens":4321,"total_tokens":4321}}']


class Agreement(ScriptedCase):
    @classmethod
    def prepare(cls) -> None:
        super().prepare()
        prices = ", ".join(f"{name} = {price}" for name, price in PRICES.items())
        with (cls.fleet.documents / "fleet.toml").open("a") as fleet:
            for name, provider, api in ("dear", cls.first, "openai"), ("dear-claude", cls.claude, "anthropic"):
                print(f'[providers.{name}]\napi = "{api}"\nurl = "{provider.url}"\ncountries = ["set:EU"]', file=fleet)
                for model in cls.tenants.values():
                    print(f"prices.{model} = {{ {prices}, tiers.priority = 2.5 }}", file=fleet)

    def calls_logged(self, count: int) -> list[dict]:
        def logged() -> list[dict]:
            lines = map(json.loads, (self.serving.home / "access.jsonl").read_text().split("\n")[:-1])
            calls = [call for line in lines if line["tenant"] == self.tenant for call in line.get("model_calls", [])]
            return calls if len(calls) >= count else []

        return eventually("the calls are logged", logged)

    def relay(self, endpoint: str, members: dict) -> tuple[dict | None, bytes]:
        """Returns what the provider gets of a request, and the body of the response."""
        provider, model = (self.claude, "claude") if endpoint.startswith("/messages") else (self.first, "single")
        provider.requests.clear()
        provider.script = [whole(ANY_FORMAT)]
        connection = self.send(f"/v1{endpoint}", members | {"model": model})
        body = connection.getresponse().read()
        connection.close()
        return provider.requests[0].json if provider.requests else None, body

    @tenant(residency='{ allow = ["any"] }')
    def test_every_request_that_names_nothing_is_accepted(self) -> None:
        self.connect_to(self.serving)
        sent = ""
        for endpoint, request in sdk_fields.REQUESTS + sdk_fields.OTHER_REQUESTS:
            for members in Examples().of(request):
                received, body = self.relay(endpoint, members)
                self.assertIsNotNone(received, body)
                if endpoint == "/chat/completions":
                    received = CHAT_DEFAULTS | received
                self.assertEqual([name for name in members.keys() - EDITED if received.get(name) != members[name]], [])
                sent += json.dumps(members)
        for part in '"ultrafast"', '"container": {', '"connector_gmail"', '"compaction_trigger"', '"bill_to": "self"', '"tabs"':
            self.assertIn(part, sent)

    @tenant(residency='{ allow = ["any"] }')
    def test_item_with_an_id_and_its_required_members_is_no_reference(self) -> None:
        self.connect_to(self.serving)
        refused = set()
        for endpoint, request in sdk_fields.REQUESTS:
            inputs = typing_extensions.get_type_hints(typing.get_args(request)[0]) if endpoint == "/responses" else {}
            for kind in variants(inputs.get("input")):
                if "id" in typing_extensions.get_type_hints(kind) and "type" in required_members(kind):
                    for item in Examples().of(kind, ("input",), is_minimal=True):
                        if not self.relay(endpoint, {"input": [item | {"id": "a"}]})[0]:
                            refused.add(item["type"])
        # Without its encrypted content, the provider looks it up.
        self.assertEqual(refused, {"reasoning"})

    def test_every_count_of_the_sdks_has_a_price(self) -> None:
        for expected, kinds in (
            (MESSAGES, [Usage, MessageDeltaUsage, BetaUsage, BetaMessageDeltaUsage]),
            (CHAT, [CompletionUsage]),
            (RESPONSES, [ResponseUsage, BetaResponseUsage]),
            (TOOLS, [ToolUsage]),
            (EMBEDDINGS, [create_embedding_response.Usage]),
            (PICTURES, [ImagesResponse.model_fields["usage"].annotation]),
            (DRAWINGS, [ImagesResponse.model_fields["svg_usage"].annotation]),
        ):
            self.assertEqual({path for kind in kinds for path in counts(kind)}, set(expected))

    @tenant(single="dear", claude="dear-claude")
    def test_every_count_is_charged_at_its_price(self) -> None:
        self.connect_to(self.serving)
        expected = {}
        for endpoint, key, table in (
            ("/messages", "usage", MESSAGES),
            ("/chat/completions", "usage", CHAT),
            ("/responses", "usage", RESPONSES),
            ("/responses", "tool_usage", TOOLS),
            ("/embeddings", "usage", EMBEDDINGS),
            ("/images/generations", "usage", PICTURES),
            ("/images/generations", "svg_usage", DRAWINGS),
        ):
            provider, model = (self.claude, "claude") if endpoint == "/messages" else (self.first, "single")
            # One token of input, so that nothing is estimated.
            base = {"prompt_tokens": 1, "completion_tokens": 0} if "prompt_tokens" in table else {"input_tokens": 1, "output_tokens": 0}
            for path, words in table.items():
                price, *totals = words.split()
                reported = {"usage": base} | {key: with_thousands(base if key == "usage" else {}, [path, *totals])}
                name = f"{endpoint}:{key}.{path}"
                provider.script = [whole(ANY_FORMAT | reported, request_id=name)]
                self.assertEqual(self.post(f"/v1{endpoint}", {"model": model, "messages": HELLO})[0], 200)
                thousand = Decimal(PRICES.get(price, 0)) / (1 if price == "web_search" else 1000)
                expected[name] = thousand + Decimal(PRICES["input"]) / 1_000_000
        calls = self.calls_logged(len(expected))
        self.assertEqual({call["provider_request_id"]: Decimal(call["cost"]) for call in calls}, expected)
        self.assert_usage(cost=sum(expected.values()))

    @tenant(dear="dear")
    def test_priority_is_bought_only_where_it_has_a_price(self) -> None:
        self.chat("single", service_tier="priority")
        self.chat("dear", service_tier="priority")
        self.assertEqual([request.json.get("service_tier") for request in self.first.requests], [None, "priority"])
        self.assert_usage(cost=(30 * Decimal("2.5") + 7 * 10 + Decimal("2.5") * (30 * 2 + 7 * 17)) / 1_000_000)

    def test_beta_of_responses_reaches_the_provider(self) -> None:
        self.first.script = [whole(response("completed"))]
        self.openai.beta.responses.create(model="single", input="Hi", betas=["responses_multi_agent=v1", "assistants=v2"])
        self.assertEqual(self.first.requests[0].headers["openai-beta"], "responses_multi_agent=v1")

    @tenant("models.claude.output_tokens_max = 2000")
    def test_thinking_budget_is_lowered_with_the_limit(self) -> None:
        self.message(max_tokens=9000, thinking={"type": "enabled", "budget_tokens": 8000})
        sent = self.claude.requests[0].json
        self.assertEqual((sent["max_tokens"], sent["thinking"]), (2000, {"type": "enabled", "budget_tokens": 1500}))

    def test_details_of_errors_reach_the_exceptions(self) -> None:
        details = {"error_code": "prompt_too_odd", "position": 7}
        error = {"type": "invalid_request_error", "message": "Odd", "details": details}
        self.claude.script = [whole({"type": "error", "error": error, "request_id": "req_theirs"}, 400)]
        with self.assertRaises(anthropic.BadRequestError) as raised:
            self.message()
        self.assertEqual(raised.exception.error_code, "prompt_too_odd")
        self.assertEqual(raised.exception.body["error"]["details"], details)
        self.assertEqual(raised.exception.body["request_id"], raised.exception.request_id)

        error = {"type": "odd_error", "code": "odd", "message": "Odd", "param": "messages", "innererror": {"code": "Policy"}}
        self.first.script = [whole({"error": error}, 400)]
        with self.assertRaises(openai.BadRequestError) as raised:
            self.chat("single")
        self.assertEqual(raised.exception.body, error)

    def test_every_response_has_the_request_id_where_its_sdk_looks(self) -> None:
        for _ in self.nodes():
            own = {"extra_headers": {"x-request-id": "mine"}}
            self.claude.script = [whole(message("a"), request_id="req_theirs")]
            self.assertEqual([self.chat(**own)._request_id, self.message(**own)._request_id], ["mine", "mine"])
            self.assertEqual(self.anthropic.models.retrieve("claude", **own)._request_id, "mine")
            with self.anthropic.messages.stream(model="claude", messages=HELLO, max_tokens=8, **own) as events:
                self.assertEqual(events.request_id, "mine")
                events.until_done()
            for client, model in (self.anthropic, "unknown"), (self.anthropic.with_options(api_key="wrong"), "claude"):
                with self.assertRaises(anthropic.APIStatusError) as raised:
                    client.messages.create(model=model, messages=HELLO, max_tokens=8, **own)
                self.assertEqual([raised.exception.request_id, raised.exception.body["request_id"]], ["mine", "mine"])

    def test_compressed_responses_are_read(self) -> None:
        long = "word " * 10_000
        codings = [("gzip", gzip.compress), ("deflate", zlib.compress), ("deflate", lambda body: zlib.compress(body, wbits=-15))]
        for coding, compress in *codings, ("br", brotli_stored), ("zstd", zstd_stored):
            with self.subTest(coding):
                body = compress(json.dumps(completion(long)).encode())
                headers = {"content-encoding": coding}
                error = compress(json.dumps({"error": {"message": "Odd"}}).encode())
                self.first.script = [
                    Reply([body[:1], body[1:20], body[20:]], 200, headers),
                    stream(*map(compress, chunks("a", long, "b")), content_encoding=coding),
                    Reply([error], 400, headers),
                    Reply([body[: len(body) // 2]], 200, headers),
                ]
                self.assertTrue(text(self.chat("single")) == long)
                self.assertTrue(text(self.streamed_chat("single")) == f"a{long}b")
                self.assertRaisesRegex(openai.BadRequestError, "Odd", self.chat, "single")
                self.assertRaises(openai.InternalServerError, self.chat, "single")

    def test_compressed_response_cannot_exceed_the_limit(self) -> None:
        self.first.script = [Reply([gzip.compress(b'{"a":"'), gzip.compress(b"a" * 2**20) * 100], 200, {"content-encoding": "gzip"})]
        self.assertRaises(openai.InternalServerError, self.chat, "single")

    def test_long_batch_of_embeddings_is_delivered_and_charged(self) -> None:
        parts = batch(12)
        self.first.script = [Reply(parts)]
        answer = self.send("/v1/embeddings", {"model": "chat", "input": ["a"]}).getresponse()
        self.assertTrue(answer.read() == b"".join(parts))
        self.assertEqual(self.calls(), {"first": 1})
        self.assert_usage(input_tokens=4321)

    def test_long_batch_that_breaks_off_is_no_response_and_is_not_bought_again(self) -> None:
        self.connect_to(self.serving)
        for end in [], [CUT]:
            self.first.script = [Reply([*batch(12)[:-1], *end])]
            with self.assertRaises(openai.APIConnectionError):
                self.openai.embeddings.create(model="chat", input=["a"], encoding_format="float")
        self.assertEqual(self.calls(), {"first": 2})
        self.assert_usage(estimated_requests=2)


def variants(kind: object) -> list:
    """Returns the types of objects in a union, or in lists of one."""
    if typing_extensions.is_typeddict(kind):
        return [kind]
    return [variant for argument in typing.get_args(kind) for variant in variants(argument)]
