"""The models that a consumer may use, and the record of its calls."""

import base64
import hashlib
import json
import shutil
from decimal import Decimal

import anthropic
import openai
from case import CONSUMER_KEY, HELLO, ScriptedCase, key_of, tenant, text
from harness import eventually
from provider import STALL, chunks, completion, failure, stream, whole

PROMPT_ROUTES = """
[[route]]
path_prefix = "/cheap"
prompt = { model = "single", user = "{{text}}" }
[[route]]
path_prefix = "/dear"
prompt = { model = "chat", user = "{{text}}" }"""
ONLY_SINGLE = 'consumers.app.models = ["single"]'
PASSWORD_HASH = base64.b64encode(hashlib.sha1(b"secret").digest()).decode()


class Consumers(ScriptedCase):
    """The serving node has a directory of its own, so that either node can have the newer document."""

    @classmethod
    def prepare(cls) -> None:
        super().prepare()
        plan = 'residency.allow = ["set:EU"]\naccess = "consumers"\nconsumers.app = { keys = [], models = ["small"] }\n'
        plan += 'models.small.targets = ["first/small"]\nmodels.large.targets = ["first/large"]\n'
        cls.write("documents/plans/free.toml", plan + 'route = [{ path_prefix = "/v1", model_api = true }]\n')
        digest = hashlib.sha256(CONSUMER_KEY.encode()).hexdigest()
        for name, own in ("inheriting", ""), ("replacing", 'consumers.app.models = ["large"]'):
            head = f'version = 1\nid = "{name}"\nplan = "free"\nmatch = [{{ host = "{name}.test" }}]\n'
            cls.write(f"documents/tenants/{name}.toml", f'{head}consumers.app.keys = ["{digest}"]\n{own}\n')

    @classmethod
    def start_nodes(cls) -> None:
        shutil.copytree(cls.fleet.documents, cls.serving.home / "documents")
        settings = cls.serving.home / "node.toml"
        cls.write(settings, settings.read_text().replace("../documents", "documents"))
        super().start_nodes()

    def listed(self) -> list[str]:
        return [model.id for model in self.openai.models.list()]

    def why(self, query: str) -> str | None:
        return json.loads(self.node.get(f"/v1/why?tenant={self.tenant}&consumer=app&{query}")).get("reason")

    def lines(self, node: object, count: int = 1) -> list[dict]:
        def logged() -> list[dict]:
            lines = map(json.loads, (node.home / "access.jsonl").read_text().split("\n")[:-1])
            own = [line for line in lines if line["tenant"] == self.tenant]
            return own if len(own) >= count else []

        return eventually("the requests are logged", logged)

    @tenant(ONLY_SINGLE + PROMPT_ROUTES)
    def test_list_requests_prompts_and_why_agree(self) -> None:
        for _ in self.nodes():
            self.assertEqual(self.listed(), ["single"])
            self.assertEqual(self.openai.models.retrieve("single").id, "single")
            self.assertRaises(openai.NotFoundError, self.openai.models.retrieve, "chat")
            self.assertEqual(text(self.chat("single")), "first")
            self.assertEqual(self.post("/cheap", {"text": "a"}), (200, {"output": "first"}))
            self.assertEqual([self.why("model=single"), self.why("path=/cheap&method=POST")], [None, None])

            for path in "/v1/chat/completions", "/v1/responses", "/v1/embeddings", "/v1/messages", "/dear":
                status, body = self.post(path, {"model": "chat", "messages": HELLO, "text": "a"})
                self.assertEqual((status, body["error"]["code"]), (403, "consumer-not-permitted"), path)
            self.assertRaisesRegex(anthropic.PermissionDeniedError, "may not use the model `claude`", self.message)
            self.assertEqual({self.why("model=chat"), self.why("path=/dear&method=POST")}, {"consumer-not-permitted"})
        self.assertEqual(self.calls(), {"first": 4})

    @tenant(f'consumers.staff = {{ users = ["ann:{{SHA}}{PASSWORD_HASH}"], models = [] }}')
    def test_list_belongs_to_one_consumer_of_any_kind(self) -> None:
        login = {"Authorization": "Basic " + base64.b64encode(b"ann:secret").decode()}
        for _ in self.nodes():
            self.assertEqual(self.listed(), ["chat", "claude", "single"])
            self.assertEqual(self.openai.models.list(extra_headers=login).data, [])
            self.assertRaises(openai.PermissionDeniedError, self.chat, extra_headers=login)

    def test_consumer_keeps_the_list_of_its_plan_unless_it_has_its_own(self) -> None:
        for name, expected in ("inheriting", ["small"]), ("replacing", ["large"]):
            self.tenant = name
            for _ in self.nodes():
                self.assertEqual(self.listed(), expected)

    def test_newer_document_of_either_node_decides(self) -> None:
        self.write_tenant(self.tenant, ONLY_SINGLE, version=2)
        eventually("the edge restricts", lambda: self.listed() == ["single"])
        self.assertRaises(openai.PermissionDeniedError, self.chat)

        file = f"documents/tenants/{self.tenant}.toml"
        restricted = (self.directory / file).read_text()
        self.write(self.serving.home / file, restricted.replace("version = 2", "version = 3").replace('["single"]', '["chat"]'))
        eventually("the serving node decides", lambda: self.listed() == ["chat"])
        self.assertRaises(openai.PermissionDeniedError, self.chat, "single")

        self.write_tenant(self.tenant, version=4)
        eventually("the edge permits all", lambda: self.listed() == ["chat", "claude", "single"])
        self.assertEqual(text(self.chat("single")), "first")

    def test_each_call_is_recorded_without_its_texts_where_the_rules_allow(self) -> None:
        self.first.script = [failure(500, "private error", x_request_id="req_1")]
        self.second.script = [whole(completion("private output"), x_request_id="req_2")]
        answer = self.chat(messages=[{"role": "user", "content": "private prompt"}])
        [line] = self.lines(self.serving)
        self.assertEqual([line["request_id"], line["consumer"], line["model"]], [answer._request_id, "app", "chat"])
        keys = "target", "result", "status", "provider_request_id", "input_tokens", "output_tokens", "cost"
        self.assertEqual(
            [[call[key] for key in keys] for call in line["model_calls"]],
            [
                [f"first/{self.tenant}", "failed", 500, "req_1", 0, 0, "0"],
                [f"second/{self.tenant}", "complete", 200, "req_2", 30, 7, "0.000145"],
            ],
        )
        self.assertNotIn("private", json.dumps(line))
        self.assertNotRegex((self.edge.home / "access.jsonl").read_text(), f'req_|"{self.tenant}"')

    def test_cancelled_stream_is_recorded_with_what_it_is_charged(self) -> None:
        self.first.script = [stream(*chunks("a" * 40)[:-3], STALL, x_request_id=key_of("first"))]
        with self.chat(stream=True) as events:
            next(event for event in events if event.choices[0].delta.content)
        [call] = self.lines(self.serving)[0]["model_calls"]
        self.assertEqual([call["result"], call["estimated"], call["provider_request_id"]], ["incomplete", True, None])
        self.assert_usage(estimated_requests=1, output_tokens=call["output_tokens"], cost=Decimal(call["cost"]))
