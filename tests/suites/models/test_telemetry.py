"""What a collector in the USA gets: spans with routes, models and tokens, and metrics as deltas."""

import json
import secrets

from case import ScriptedCase, tenant
from harness import eventually
from provider import Provider, Reply, Request, failure, whole

# Requests are served in the EU. The collector's country is permitted, but the edge there only relays, and records nothing.
BOTH = '{ allow = ["set:EU"], fallback = [["country:US"]] }'
PROMPT = [{"role": "user", "content": "a confidential prompt"}]
PET = {"parameters": [{"name": "id", "in": "path", "required": True, "schema": {}}], "get": {"responses": {}}}
DESCRIPTION = {"openapi": "3.1.0", "info": {"title": "Pets", "version": "1"}, "paths": {"/pets/{id}": PET}}
ROUTES = """
[[route]]
path_prefix = "/api"
openapi.file = "pets.json"

[[route]]
path_prefix = "/public"
access = "anyone"
"""
DELTA = 1


def attributes(item: dict) -> dict:
    return {pair["key"]: next(iter(pair["value"].values())) for pair in item["attributes"]}


class Collector(Provider):
    def __init__(self) -> None:
        super().__init__("collector")
        self.accepted: list[dict] = []
        self.refused: list[bytes] = []
        self.is_refusing = False

    def reply_to(self, request: Request) -> Reply:
        if self.is_refusing:
            self.refused.append(request.body)
            return whole({"message": "the trial has ended"}, 403)
        self.accepted.append(request.json)
        return whole({})

    def received(self, signal: str) -> list[dict]:
        resources = [resource for body in self.accepted for resource in body.get(f"resource{signal}", [])]
        return [item for resource in resources for scope in resource[f"scope{signal}"] for item in scope[signal.lower()]]


class Telemetry(ScriptedCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.collector = Collector()
        keys = 'country = "US", traces_percent = 0, metrics_interval = "1s", metrics_temporality = "delta"'
        cls.settings = f'otlp = {{ endpoint = "{cls.collector.url}", {keys} }}'
        super().setUpClass()

    @classmethod
    def prepare(cls) -> None:
        super().prepare()
        cls.write("documents/pets.json", json.dumps(DESCRIPTION))

    def begin_trace(self) -> dict[str, str]:
        self.trace = secrets.token_hex(16)
        return {"traceparent": f"00-{self.trace}-{secrets.token_hex(8)}-01"}

    def spans(self, count: int) -> list[dict]:
        """Waits for the spans of the trace, and returns their attributes, those of the edge first."""

        def received() -> list[dict]:
            spans = [attributes(span) for span in self.collector.received("Spans") if span["traceId"] == self.trace]
            assert len(spans) == count, spans
            return sorted(spans, key=lambda span: span["graticule.role"])

        return eventually("the spans arrive", received)

    def total(self, name: str, **labels: str) -> float:
        sums = [metric["sum"] for metric in self.collector.received("Metrics") if metric["name"] == name]
        self.assertLessEqual({one["aggregationTemporality"] for one in sums}, {DELTA})
        return sum(point["asDouble"] for one in sums for point in one["dataPoints"] if labels.items() <= attributes(point).items())

    @tenant(residency=BOTH)
    def test_one_span_of_a_trace_has_the_model_and_tokens_and_none_the_prompt(self) -> None:
        self.first.script.append(failure(500))
        for call, alias, route, provider, target in [
            (self.chat, "chat", "/v1/chat/completions", "openai", "second"),
            (self.streamed_chat, "claude", "/v1/chat/completions", "anthropic", "claude"),
            (self.streamed_message, "claude", "/v1/messages", "anthropic", "claude"),
        ]:
            call(alias, PROMPT, extra_headers=self.begin_trace())
            (serving,) = self.spans(1)
            expected = {
                "http.route": route,
                "gen_ai.operation.name": "chat",
                "gen_ai.provider.name": provider,
                "gen_ai.request.model": alias,
                "gen_ai.response.model": self.tenant,
                "gen_ai.usage.input_tokens": "30",
                "gen_ai.usage.output_tokens": "7",
                "graticule.model.target": f"{target}/{self.tenant}",
            }
            self.assertEqual({key: serving.get(key) for key in expected}, expected)
        self.assertNotIn("confidential", json.dumps(self.collector.accepted))

    @tenant(residency=BOTH)
    def test_span_without_an_answer_has_no_tokens_and_no_text_of_the_client(self) -> None:
        self.connect_to(self.serving)
        self.first.script.append(failure(400, "confidential"))
        for alias, exported in [("single", "single"), ("confidential", None)]:
            self.post("/v1/chat/completions", {"model": alias, "messages": PROMPT}, **self.begin_trace())
            (span,) = self.spans(1)
            self.assertEqual(span.get("gen_ai.request.model"), exported)
            self.assertNotRegex(json.dumps(span), "confidential|gen_ai.usage|gen_ai.response")

    @tenant(ROUTES, BOTH)
    def test_route_is_a_template_or_a_prefix_and_never_the_path(self) -> None:
        self.connect_to(self.serving)
        for path, route in [
            ("/api/pets/7", "/api/pets/{id}"),
            ("/api/other", "/api"),
            ("/public/a", "/public"),
            ("/v1/models/chat", "/v1/models/{model}"),
            ("/elsewhere", None),
        ]:
            self.send(path, None, "GET", **self.begin_trace()).getresponse().read()
            self.assertEqual(self.spans(1)[0].get("http.route"), route)

    def test_collector_outside_the_residency_gets_no_span(self) -> None:
        self.chat(extra_headers=self.begin_trace())
        eventually("the span is withheld", lambda: self.total("graticule_spans_total", result="withheld"))
        self.assertNotIn(self.trace, json.dumps(self.collector.accepted))

    def test_deltas_add_up_although_the_collector_refuses_some(self) -> None:
        def requests() -> float:
            return self.total("graticule_model_requests_total", tenant=self.tenant)

        self.chat()
        eventually("the first request is exported", requests)
        self.collector.is_refusing = True
        self.chat()
        eventually("the second is refused", lambda: b"graticule_model_requests_total" in b"".join(self.collector.refused))
        self.collector.is_refusing = False
        self.chat()
        eventually("all are exported", lambda: requests() >= 3)
        self.assertEqual(requests(), 3)
        self.assertIn("the trial has ended", (self.serving.home / "node.log").read_text())
