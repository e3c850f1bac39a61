"""Failover that serves what can be served: rests and their probes, timeouts, failures of the account, and weights."""

import json
import time
from collections import Counter

import openai
from case import HELLO, ScriptedCase, tenant, text
from harness import eventually
from provider import (
    CUT,
    STALL,
    Reply,
    chunk,
    chunks,
    data,
    event,
    failure,
    message_events,
    response,
    stream,
    text_block,
    whole,
)

HANG = Reply([STALL], status=None)
OVERLOADED = event("error", error={"type": "overloaded_error", "message": "Overloaded"})
PROBE_INTERVAL_S = 5
IMPATIENT = ', first_token_timeout = "1s"'


def error(status: int, code: str | None, message: str) -> Reply:
    return whole({"error": {"message": message, "type": "invalid_request_error", "code": code}}, status)


TOO_LONG = error(400, "context_length_exceeded", "This model's maximum context length is 8192 tokens.")
OF_ACCOUNT = {
    "no-credit": error(400, None, "Your credit balance is too low. Please go to Plans & Billing. SECRET"),
    "no-quota": error(429, "insufficient_quota", "Check your plan and billing details. SECRET"),
    "unpaid": error(402, None, "SECRET"),
    "expired": error(400, None, "API key expired. Please renew the API key. SECRET"),
    "no-deployment": error(404, "DeploymentNotFound", "SECRET"),
    "retired": error(410, "ModelDeprecated", "SECRET"),
    "decommissioned": error(400, "model_decommissioned", "SECRET"),
    "in-stream": stream(chunks()[0], data(error={"code": "insufficient_quota", "message": "SECRET"})),
}
OUTAGES = {
    "hangs": HANG,
    "limited": failure(429, retry_after="3600"),
    "no-credit": OF_ACCOUNT["no-credit"],
}


def alias(name: str, providers: str = "first second", keys: str = "") -> str:
    """Returns an alias whose targets have a model of its name, and so rests of their own."""
    return f"models.{name} = {{ targets = {json.dumps([f'{provider}/{name}' for provider in providers.split()])}{keys} }}\n"


def weighted(first: int, second: int) -> str:
    targets = f'{{ target = "first/w", weight = {first} }}, {{ target = "second/w", weight = {second} }}'
    return f'models.weighted.targets = [{{ target = "usa/w", weight = 1000 }}, {targets}, "claude/w"]'


class Failover(ScriptedCase):
    @classmethod
    def prepare(cls) -> None:
        super().prepare()
        cls.start_provider("usa", countries=["country:US"])
        cls.write_tenant("neighbour", alias("common"))

    def why(self, model: str) -> str:
        return self.serving.get(f"/v1/why?tenant={self.tenant}&consumer=app&model={model}")

    def answer_to_neighbour(self) -> str:
        return text(self.chat("common", extra_headers={"host": "neighbour.test"}))

    @tenant("".join(alias(name, "usa first second", IMPATIENT if reply is HANG else "") for name, reply in OUTAGES.items()))
    def test_every_request_is_served_while_one_of_two_targets_is_out(self) -> None:
        for name, reply in OUTAGES.items():
            with self.subTest(name):
                self.setUp()
                self.first.script = [reply] * 20
                began = time.monotonic()
                for _ in self.nodes():
                    self.assertEqual([text(self.chat(name)) for _ in range(5)], ["second"] * 5)
                self.assertEqual(set(self.calls()), {"first", "second"})
                self.assertLessEqual(self.calls()["first"], 1 + (time.monotonic() - began) / PROBE_INTERVAL_S)
                self.assertRegex(self.why(name), f'first/{name}: [^"]*it rests')
        self.assert_usage(model_requests=30, input_tokens=30 * 30, output_tokens=30 * 7)
        self.assertGreater(self.serving.metric(f'graticule_model_avoided_total{{tenant="{self.tenant}"'), 0)

    @tenant(alias("common"))
    def test_rate_limit_concerns_one_tenant_and_ends_with_a_probe(self) -> None:
        self.first.script = [failure(429, retry_after="86400")]
        self.assertEqual(text(self.chat("common")), "second")
        self.assertEqual(self.answer_to_neighbour(), "first")
        self.assertIn("it rests as its Retry-After asks", self.why("common"))
        eventually("a probe finds the target", lambda: text(self.chat("common")) == "first")
        self.assertEqual(text(self.chat("common")), "first")

    def test_rate_limit_of_a_long_prompt_does_not_stop_a_short_one(self) -> None:
        self.first.script = [failure(429, retry_after="86400")]
        self.assertRaises(openai.RateLimitError, self.chat, "single", [{"role": "user", "content": "word " * 2000}])
        self.assertEqual(text(self.chat("single")), "first")

    @tenant(alias("common"))
    def test_client_that_gives_up_changes_the_order_for_its_tenant_only(self) -> None:
        self.first.script = [HANG]
        connection = self.send("/v1/chat/completions", {"model": "common", "messages": HELLO})
        eventually("the provider has the request", lambda: self.first.requests)
        time.sleep(2)
        connection.close()
        eventually("the node has noticed", lambda: "clients have given up" in self.why("common"))
        self.first.script = [HANG]
        self.assertEqual(text(self.chat("common")), "second")
        self.first.script.clear()
        self.assertEqual(self.answer_to_neighbour(), "first")
        self.assertNotIn("it rests", self.serving.get("/v1/why?tenant=neighbour&consumer=app&model=common"))

    @tenant(alias("timed", "first", IMPATIENT))
    def test_first_token_timeout_ends_a_last_stream_for_free(self) -> None:
        self.first.script = [stream(chunks()[0], STALL)]
        status, body = self.post("/v1/chat/completions", {"model": "timed", "messages": HELLO, "stream": True})
        self.assertEqual((status, body["error"]["code"]), (504, "backend-timeout"))
        self.chat("timed")
        self.assert_usage(input_tokens=30, output_tokens=7)

    @tenant("".join(alias(name) + alias(f"{name}-only", "first") for name in OF_ACCOUNT))
    def test_failures_of_the_account_fail_over_and_are_not_quoted(self) -> None:
        for name, reply in OF_ACCOUNT.items():
            with self.subTest(name):
                self.first.script = [reply] * 2
                self.assertEqual(text(self.streamed_chat(name)), "second")
                status, body = self.post("/v1/chat/completions", {"model": f"{name}-only", "messages": HELLO, "stream": True})
                self.assertEqual(status, 502)
                self.assertNotRegex(json.dumps(body), "(?i)secret|credit|billing|quota")

    @tenant('models.twice.targets = ["claude/busy", "claude/idle"]')
    def test_error_after_the_opening_event_fails_over_and_is_free(self) -> None:
        self.first.script = [stream(chunk(prompt_filter_results=[]), chunks()[0], data(error={"message": "Busy"}))]
        self.assertEqual(text(self.streamed_chat()), "second")

        self.claude.script = [stream(*message_events(text_block())[:3], OVERLOADED)]
        kinds = [one.type for one in self.message("twice", stream=True)]
        self.assertEqual((kinds.count("message_start"), kinds.count("content_block_start"), kinds[-1]), (1, 1, "message_stop"))

        opening = event("response.created", response=response("in_progress", None))
        failed = response("failed", None) | {"error": {"code": "rate_limit_exceeded", "message": "Slow down."}}
        self.first.script = [stream(opening, event("response.failed", response=failed))]
        self.second.script = [stream(opening, event("response.completed", response=response("completed")))]
        events = self.openai.responses.create(model="chat", input="Hello", stream=True)
        self.assertEqual([one.type for one in events], ["response.created", "response.completed"])
        self.assert_usage(model_requests=3, input_tokens=90, output_tokens=21)

    def test_target_whose_streams_break_is_avoided(self) -> None:
        self.first.script = [stream(*chunks("half")[:-3], CUT)] * 3
        for _ in range(3):
            self.assertRaises(openai.APIError, self.streamed_chat)
        self.assertIn("it rests after broken streams", self.why("chat"))

    @tenant(alias("roomy", keys=", context_failover = true"))
    def test_long_context_fails_over_only_if_asked_to(self) -> None:
        self.first.script = [TOO_LONG] * 6
        self.assertRaisesRegex(openai.BadRequestError, "maximum context length", self.chat)
        self.assertEqual([text(self.chat("roomy")) for _ in range(4)], ["second"] * 4)
        self.second.script = [TOO_LONG]
        self.assertRaisesRegex(openai.BadRequestError, "maximum context length", self.chat, "roomy")
        self.assertEqual(self.calls(), {"first": 6, "second": 5})

    @tenant(chat="first claude second")
    def test_what_a_stand_in_rejects_goes_on_unless_it_is_filtered(self) -> None:
        self.first.script = [failure(503)] * 2
        self.claude.script = [failure(400, "roles must alternate"), error(400, "content_filter", "Rejected.")]
        self.assertEqual(text(self.chat()), "second")
        self.assertRaisesRegex(openai.BadRequestError, "Rejected", self.chat)

    @tenant(weighted(3, 1))
    def test_weights_share_conversations_and_each_stays_on_its_target(self) -> None:
        openings = [[{"role": "user", "content": f"Question {number}"}] for number in range(60)]
        targets = [text(self.chat("weighted", opening)) for opening in openings]
        self.assertEqual(set(targets), {"first", "second"})
        self.assertIn(Counter(targets)["first"], range(35, 56))
        self.connect_to(self.serving)
        for opening, target in zip(openings[:20], targets, strict=False):
            later = [*opening, {"role": "assistant", "content": target}, *HELLO]
            self.assertEqual(text(self.chat("weighted", later)), target)
        self.assertIn("weight 3", self.why("weighted"))
