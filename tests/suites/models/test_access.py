"""Keys, headers, budgets and refusals, and where keys and prompts must not appear."""

import contextlib
import json
import secrets
import threading

import anthropic
import openai
from case import CONSUMER_KEY, HELLO, ScriptedCase, key_of, tenant, text
from harness import eventually, residue
from provider import chunks, completion, data, failure, stream, whole

EXPENSIVE = whole(completion("long", usage={"prompt_tokens": 1000, "completion_tokens": 500_000}))


class Access(ScriptedCase):
    settings = 'log.level = "debug"'

    @classmethod
    def prepare(cls):
        super().prepare()
        cls.start_provider("rotating")
        cls.start_provider("shared")
        cls.start_provider("keyless", key="absent")
        cls.start_provider("azure", key_header="api-key")
        cls.start_provider("usa", countries=["country:US"])
        for name in "owner", "neighbour":
            cls.write_tenant(name, 'models.common.targets = ["shared/common", "second/common"]')
        cls.write("secrets/tenants/owner/shared", "sk-of-the-owner")

    def key_at(self, provider, model="chat"):
        self.assertEqual(text(self.chat(model)), provider.name)
        return provider.requests[-1].headers["authorization"].removeprefix("Bearer ")

    def become(self, name):
        self.tenant = name
        self.connect_to(self.edge)

    @tenant(chat="rotating second")
    def test_key_files_apply_without_restart(self):
        self.assertEqual(self.key_at(self.rotating), key_of("rotating"))
        self.write("secrets/providers/rotating", "sk-rotated\n")
        eventually("the new key is used", lambda: self.key_at(self.rotating) == "sk-rotated")
        self.write(f"secrets/tenants/{self.tenant}/rotating", "\ufeffsk-own\r\n")
        eventually("the tenant's key is used", lambda: self.key_at(self.rotating) == "sk-own")
        self.assertEqual(self.second.requests, [])
        for file in list(self.directory.glob("secrets/**/rotating")):
            file.unlink()
        eventually("the target is skipped", lambda: text(self.chat()) == "second")

    @tenant(chat="keyless second")
    def test_target_is_skipped_until_its_key_is_mounted(self):
        self.assertEqual(text(self.chat()), "second")
        self.assertEqual(self.calls(), {"second": 1})
        # Kubernetes updates a mounted Secret by replacing the link `..data`.
        mount = self.directory / "secrets/providers"
        (mount / "absent").symlink_to("..data/absent")
        for key in "sk-one", "sk-two":
            self.write(mount / f"..{key}/absent", key)
            (mount / "..new").symlink_to(f"..{key}")
            (mount / "..new").rename(mount / "..data")
            eventually("the key is used", lambda key=key: self.key_at(self.keyless) == key)

    def test_own_key_is_used_and_rests_for_its_tenant_only(self):
        self.become("owner")
        self.assertEqual(self.key_at(self.shared, "common"), "sk-of-the-owner")
        self.shared.script = [failure(429, retry_after="300")]
        self.assertEqual(text(self.chat("common")), "second")
        self.become("neighbour")
        self.assertEqual(self.key_at(self.shared, "common"), key_of("shared"))

    @tenant(chat="azure")
    def test_key_header(self):
        self.chat()
        headers = self.azure.requests[0].headers
        self.assertEqual((headers["api-key"], headers.get("authorization")), (key_of("azure"), None))

    def test_providers_get_only_listed_headers(self):
        private = dict.fromkeys(
            ["cookie", "openai-organization", "openai-project", "x-custom", "user-agent", "baggage"], "private"
        )
        for _ in self.nodes():
            self.chat(extra_headers=private, extra_query={"q": "private"})
            self.message(extra_headers=private)
        listed = {"host", "content-type", "content-length", "accept", "accept-encoding", "user-agent", "x-graticule-gateway"}
        for provider, own in (self.first, {"authorization"}), (self.claude, {"x-api-key", "anthropic-version"}):
            for request in provider.requests:
                self.assertEqual(set(request.headers) - listed, own)
                self.assertEqual(request.headers["host"], f"127.0.0.1:{provider.server_port}")
                self.assertNotRegex(f"{request.path} {request.headers}", f"private|gzip|{CONSUMER_KEY}")

    def test_clients_get_no_account_headers(self):
        account = dict.fromkeys(["set-cookie", "openai-organization", "x-ratelimit-limit-tokens", "x-custom"], "account")
        self.first.script = [whole(completion("hi"), **account), stream(*chunks("hi"), **account), failure(400, **account)]
        for is_streamed, status in (False, 200), (True, 200), (False, 400):
            reply = self.send("/v1/chat/completions", {"model": "chat", "messages": HELLO, "stream": is_streamed}).getresponse()
            self.assertEqual(reply.status, status)
            self.assertNotIn("account", reply.headers.values())

    def test_rejected_key_is_bad_gateway(self):
        self.first.script = [failure(401, f"Incorrect API key: {key_of('first')[:12]}***")]
        with self.assertRaises(openai.InternalServerError) as raised:
            self.chat("single")
        self.assertEqual(raised.exception.status_code, 502)
        self.assertNotIn("sk-", raised.exception.response.text)

    def test_quoted_key_does_not_reach_client(self):
        quote = f"invalid request with {key_of('first')}"
        error = data(error={"message": quote})
        for reply in failure(400, quote), failure(500, quote), stream(error), stream(*chunks("half")[:-3], error):
            with self.subTest(status=reply.status, parts=len(reply.parts)):
                self.first.script = [reply]
                with self.assertRaises(openai.APIError) as raised:
                    self.streamed_chat("single")
                self.assertNotIn(key_of("first"), str(raised.exception.body))

    def test_keys_and_prompts_are_not_recorded(self):
        marker = secrets.token_hex(16)
        key = key_of("second")
        messages = [{"role": "user", "content": marker}]
        self.first.script = [failure(500, marker)] * 9
        self.second.script = [whole(completion(marker)), whole(marker), failure(400, marker), failure(401, f"{key} {marker}")]
        self.assertEqual(text(self.chat(messages=messages)), marker)
        for model in "chat", "chat", "chat", marker:
            self.assertRaises(openai.APIStatusError, self.chat, model, messages)
        self.assertRaises(openai.BadRequestError, self.chat, "claude", marker)
        log = self.serving.home / "access.jsonl"
        eventually("all is recorded", lambda: log.read_text().count(f'"{self.tenant}"') >= 6 and self.usage()["output_tokens"])
        paths = ["/metrics", f"/v1/why?tenant={self.tenant}&model=chat", f"/v1/document?tenant={self.tenant}"]
        paths += [f"/v1/{name}" for name in ("tenants", "problems", "pools", "reloads", "survey", "usage", "budgets")]
        needles = {"key": [key.encode()], "prompt": [marker.encode()], "tenant": [f'"{self.tenant}"'.encode()]}
        for node in self.fleet.nodes:
            self.assertEqual(
                residue.search(needles, residue.files(node), [node.get(path).encode() for path in paths]), {"tenant"}
            )

    def test_nothing_is_kept_at_providers(self):
        self.chat(store=True)
        self.openai.responses.create(model="chat", input="Hello")
        self.assertEqual([request.json["store"] for request in self.first.requests], [False, False])
        for options in (
            {"previous_response_id": "resp_1"},
            {"conversation": "conv_1"},
            {"background": True},
            {"prompt": {"id": "pmpt_1"}},
            {"input": [{"type": "item_reference", "id": "msg_1"}]},
            {"input": [{"id": "msg_1"}]},
            {"input": [{"role": "user", "content": [{"type": "input_file", "file_id": "file_1"}]}]},
            {"tools": [{"type": "file_search", "vector_store_ids": ["vs_1"]}]},
        ):
            with self.subTest(options):
                self.assertRaises(
                    openai.BadRequestError, self.openai.responses.create, **{"model": "chat", "input": "Hi"} | options
                )
        file = {"type": "file", "file": {"file_id": "file_1"}}
        self.assertRaises(openai.BadRequestError, self.chat, messages=[{"role": "user", "content": [file]}])
        document = {"type": "document", "source": {"type": "file", "file_id": "file_1"}}
        self.assertRaises(anthropic.BadRequestError, self.message, messages=[{"role": "user", "content": [document]}])
        self.assertEqual(self.calls(), {"first": 2})

    def test_tool_may_have_parameter_named_file_id(self):
        tool = {"name": "read", "input_schema": {"type": "object", "properties": {"file_id": {"type": "string"}}}}
        use = {"role": "assistant", "content": [{"type": "tool_use", "id": "a", "name": "read", "input": {"file_id": "7"}}]}
        self.assertEqual(self.message(messages=[*HELLO, use], tools=[tool]).content[0].text, "claude")

    def test_invalid_bodies_are_refused(self):
        valid = json.dumps({"model": "chat", "messages": HELLO}).encode()
        duplicates = [valid[:-1] + b', "%s": "single"}' % name for name in (b"model", rb"mod\u0065l")]
        for body in *duplicates, b"", b"[]", b"{}", valid[:-1], valid + b"{}", valid.replace(b"H", b"\xff"), b'{"a":' * 100_000:
            with self.subTest(body[:100]):
                status, reply = self.post("/v1/chat/completions", body)
                self.assertEqual((status, reply["error"]["type"]), (400, "invalid_request_error"))
        self.assertEqual(self.calls(), {})

    def assert_refused(self, exception, kind, **options):
        """Both SDKs raise the exception of this name at both nodes. `kind` is the type of the error in Anthropic's format."""
        for _ in self.nodes():
            with self.assertRaises(getattr(openai, exception)) as raised:
                self.chat(**options)
            self.assertLessEqual({"message", "type", "code"}, set(raised.exception.body), raised.exception.body)
            with self.assertRaises(getattr(anthropic, exception)) as raised:
                self.message(**options)
            self.assertEqual((raised.exception.body["type"], raised.exception.body["error"]["type"]), ("error", kind))
        return raised.exception

    def test_unknown_consumer(self):
        self.openai = self.openai.with_options(api_key="wrong")
        self.anthropic = self.anthropic.with_options(api_key="wrong")
        self.assert_refused("AuthenticationError", "authentication_error")

    @tenant('networks.deny = ["127.0.0.0/8"]')
    def test_denied_network(self):
        self.assert_refused("PermissionDeniedError", "permission_error")

    @tenant(abroad="usa")
    def test_no_permitted_target(self):
        self.assertRaises(openai.PermissionDeniedError, self.chat, "abroad")
        self.assertEqual(self.calls(), {})

    def test_unknown_alias_and_path(self):
        self.assert_refused("NotFoundError", "not_found_error", model=f"first/{self.tenant}")
        self.assertRaises(openai.NotFoundError, self.openai.files.list)
        self.assertRaises(openai.NotFoundError, self.openai.responses.retrieve, "resp_1")

    @tenant("limits.body_bytes_max = 1000")
    def test_body_beyond_limit_of_tenant(self):
        error = self.assert_refused("APIStatusError", "request_too_large", messages=HELLO * 100)
        self.assertEqual(error.status_code, 413)

    def test_body_beyond_default_limit(self):
        with self.assertRaises(openai.APIStatusError) as raised:
            self.chat(messages=[{"role": "user", "content": "x" * (16 << 20)}])
        self.assertEqual((raised.exception.status_code, self.calls()), (413, {}))

    def assert_exhausted_by_one_response(self):
        self.first.script = [EXPENSIVE]
        self.assertEqual(text(self.chat()), "long")
        self.assert_usage(output_tokens=500_000)
        error = self.assert_refused("RateLimitError", "rate_limit_error")
        self.assertGreater(int(error.response.headers["retry-after"]), 0)
        self.assertEqual(self.calls(), {"first": 1})

    @tenant('budgets.tokens = { unit = "tokens", rate = "6000/m" }')
    def test_token_budget(self):
        self.assert_exhausted_by_one_response()

    @tenant('budgets.tokens = { unit = "tokens", quota = "100000/month", per = "consumer" }')
    def test_token_quota(self):
        self.assert_exhausted_by_one_response()

    @tenant('budgets.spend = { unit = "cost", quota = "2/month" }')
    def test_cost_quota(self):
        self.assert_exhausted_by_one_response()

    @tenant('budgets.tokens = { unit = "tokens", rate = "600/h", burst = 5000 }')
    def test_open_streams_reserve_tokens_until_they_end(self):
        end = threading.Event()
        events = chunks("hi")
        self.first.script = [stream(*events[:-3], end, *events[-3:])] * 20
        streams = []
        with contextlib.suppress(openai.RateLimitError):
            while len(streams) < 20:
                streams.append(self.chat(stream=True, max_tokens=1000))
        end.set()
        self.assertIn(len(streams), range(1, 7))
        for opened in streams:
            list(opened)
        self.assert_usage(output_tokens=7 * len(streams))
        self.assertEqual(text(self.chat("claude")), "claude")
