"""Hosted tools reach a provider only if the rules permit every country, or the alias lists them."""

import json

from case import HELLO, ScriptedCase, tenant
from provider import completion, whole

OWN = {"type": "function", "name": "run"}
SEARCH = {"type": "web_search", "external_web_access": True}
MCP = {"type": "mcp", "server_label": "a", "server_url": "https://a.example"}
REQUESTS: dict[str, tuple[str, dict]] = {
    "search": ("/responses", {"model": "single", "input": "Hi", "tools": [SEARCH]}),
    "mcp": ("/responses", {"model": "single", "input": "Hi", "tools": [OWN, MCP]}),
    "option": ("/chat/completions", {"model": "single", "messages": HELLO, "web_search_options": {}}),
    "claude": ("/messages", {"model": "claude", "messages": HELLO, "tools": [{"type": "web_search_20250305"}]}),
}


class HostedTools(ScriptedCase):
    def relay(self, endpoint: str, body: dict) -> dict | None:
        """Returns what the provider gets, or None if the request is refused for its tools."""
        provider = self.claude if endpoint == "/messages" else self.first
        provider.requests.clear()
        provider.script = [whole(completion("", content=[], output=[], data=[]))]
        status, answer = self.post(f"/v1{endpoint}", body)
        if provider.requests:
            self.assertEqual(status, 200, answer)
            return provider.requests[0].json
        self.assertTrue(status == 400 and "hosted_tools" in json.dumps(answer), answer)
        return None

    def assert_passing(self, *expected: str) -> None:
        for _ in self.nodes():
            self.assertEqual([name for name, request in REQUESTS.items() if self.relay(*request)], list(expected))

    def test_none_passes_for_a_restricted_tenant(self) -> None:
        self.assert_passing()

    @tenant('models.single.hosted_tools = ["web_search"]')
    def test_listed_tool_passes_only_with_its_alias(self) -> None:
        self.assert_passing("search", "option")

    @tenant(residency='{ allow = ["any"] }')
    def test_all_pass_for_an_unrestricted_tenant(self) -> None:
        self.assert_passing(*REQUESTS)

    def test_members_that_the_gateway_handles_let_no_tool_pass(self) -> None:
        endpoint, body = REQUESTS["claude"]
        more = {"stop_sequences": ["END"], "safeguards": [{"type": "dangerous_tool_use"}]}
        self.assertIsNone(self.relay(endpoint, body | more))
        endpoint, body = REQUESTS["option"]
        self.assertIsNone(self.relay(endpoint, body | {"stop": "END", "n": 1}))

    def test_search_that_is_only_offered_is_left_out(self) -> None:
        sent = self.relay("/responses", {"model": "single", "input": "Hi", "tools": [OWN, SEARCH]})
        self.assertEqual(sent and sent["tools"], [OWN])
