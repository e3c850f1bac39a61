"""Every request field of the pinned SDKs is classified, and the gateway treats it as its class says."""

import unittest

import anthropic
import openai
import sdk_fields
from case import HELLO, ScriptedCase, tenant
from provider import completion, whole
from sdk_fields import REFUSED, TABLE, beta_entry, classify

CLASSES = sdk_fields.read_table()
# One field for each endpoint, parent and name.
FIELDS = list({(field.endpoint, *field.keys[-2:]): field for field in reversed(list(sdk_fields.fields()))}.values())
# What an item with an id needs, so that it is no reference.
COMPLETE_ITEM = {"type": "message", "content": "Hi"}


class Table(unittest.TestCase):
    def test_every_field_of_the_sdks_is_classified(self):
        self.assertLessEqual({"/messages thread.previous_message_id", "/responses input.id"}, set(map(str, FIELDS)))
        fields = [*FIELDS, *sdk_fields.fields(sdk_fields.OTHER_REQUESTS)]
        missing = sorted(str(field) for field in fields if not classify(CLASSES, field.keys))
        self.assertEqual(missing, [], f"read what these fields do, and add them to {TABLE}")

    def test_every_beta_feature_of_the_sdk_is_classified(self):
        self.assertIn("message-threads-2026-08-12", sdk_fields.betas())
        missing = [beta for beta in sdk_fields.betas() if beta_entry(beta) not in CLASSES]
        self.assertEqual(missing, [], f"read what these features do, and add them to {TABLE}")

    def test_new_field_is_not_classified_by_a_namesake_in_another_place(self):
        for keys in ["memory"], ["tools", "memory"], ["name"], ["tools", "id"], ["tools", "token"]:
            self.assertIsNone(classify(CLASSES, keys), keys)


class Gateway(ScriptedCase):
    def relay(self, field, value):
        """Returns the members of a request that has the field, and what the provider gets of them, if anything."""
        members = field.nest(value)
        if field.keys == ["input", "id"]:
            members["input"][0] |= COMPLETE_ITEM
        provider, model = (self.claude, "claude") if field.endpoint == "/messages" else (self.first, "single")
        provider.requests.clear()
        provider.script = [whole(completion("", content=[], output=[], data=[]))]
        connection = self.send(f"/v1{field.endpoint}", {"model": model} | members)
        response = connection.getresponse()
        body = response.read()
        connection.close()
        self.assertEqual(response.status, 200 if provider.requests else 400, body)
        return members, {name: provider.requests[0].json.get(name) for name in members} if provider.requests else None

    def assert_passes(self, field, value):
        sent, received = self.relay(field, value)
        self.assertEqual(received, sent)

    def assert_refused(self, field, value):
        self.assertIsNone(self.relay(field, value)[1])

    @tenant(residency='{ allow = ["any"] }')
    def test_fields_are_treated_as_classified(self):
        self.connect_to(self.serving)
        for field in FIELDS:
            classes = [classify(CLASSES, field.keys[: end + 1]) for end in range(len(field.keys))]
            # The outermost field decides that does more than pass.
            deciding = next((name for name in classes if name in {*REFUSED, "application"}), classes[-1])
            with self.subTest(str(field), treated_as=deciding):
                if deciding in REFUSED:
                    self.assert_refused(field, "a")
                elif deciding == "application":
                    self.assert_passes(field, {"file_id": "a"})
                elif deciding == "reference":
                    self.assert_refused(field, "a")
                    self.assert_passes(field, {"type": "auto"})
                elif deciding == "url":
                    self.assert_passes(field, "https://a.example/a")
                    self.assert_refused(field, "gs://bucket/a")
                elif deciding == "passed":
                    self.assert_passes(field, "a")
                    self.assert_refused(field, {"file_id": "a"})

    def test_betas_are_treated_as_classified(self):
        self.anthropic.beta.messages.create(model="claude", messages=HELLO, max_tokens=8, betas=sdk_fields.betas())
        passed = [beta for beta in sdk_fields.betas() if CLASSES[beta_entry(beta)] == "passed"]
        self.assertEqual(self.claude.requests[0].headers["anthropic-beta"].split(","), passed)
        self.assertNotIn("message-threads-2026-08-12", passed)

    def test_sdks_cannot_name_what_providers_keep(self):
        for options in (
            {"thread": {"type": "create"}},
            {"thread": {"type": "continue", "previous_message_id": "msg_1"}},
            {"diagnostics": {"previous_message_id": "msg_1"}},
            {"resumption": {"type": "enabled", "token": "a"}},
            {"fallback_credit_token": "a"},
            {"container": {"skills": [{"type": "custom", "skill_id": "skill_1"}]}},
        ):
            with self.subTest(options), self.assertRaises(anthropic.BadRequestError):
                self.anthropic.beta.messages.create(model="claude", messages=HELLO, max_tokens=8, **options)
        for options in (
            {"prompt_cache_options": {"comparison_response_id": "resp_1"}},
            {"tools": [{"type": "mcp", "server_label": "a", "tunnel_id": "tunnel_1"}]},
            {"tools": [{"type": "shell", "environment": {"type": "container_reference", "container_id": "cntr_1"}}]},
        ):
            with self.subTest(options), self.assertRaises(openai.BadRequestError):
                self.openai.responses.create(model="chat", input="Hi", **options)
        self.assertRaises(openai.BadRequestError, self.chat, audio={"format": "wav", "voice": {"id": "voice_1"}})
        self.assertEqual(self.calls(), {})

    def test_account_of_the_provider_cannot_be_selected_by_headers(self):
        self.message(workspace_id="wrkspc_1", user_profile_id="uprof_1")
        self.assertNotRegex(f"{self.claude.requests[0].headers} {self.claude.requests[0].body}", "wrkspc_1|uprof_1")
