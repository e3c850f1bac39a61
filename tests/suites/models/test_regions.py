"""Nodes that differ in their documents, keys and backends, and the example of the guide."""

import json
import re
import shutil
import tomllib
from pathlib import Path

from case import CONSUMER_KEY, HELLO, ScriptedCase, tenant, text
from harness import backend, eventually, run

GUIDE = (Path(__file__).parents[3] / "docs/guides/models.md").read_text()
ONLY_GERMANY = '{ allow = ["country:DE"] }'
BY_CLIENT = '{ allow = ["any"], home = "eu-central", unknown = "home", client = [{ when = ["set:EU"], allow = ["set:EU"] }] }'
LARGE = [{"role": "user", "content": "word " * 100_000}]


class Regions(ScriptedCase):
    """Only the node in Germany has keys, and it never gets changed documents."""

    regions = ("eu-central", "eu-west", "us-east")
    settings = 'ingress.trusted = ["127.0.0.0/8"]\ngeo.overrides = { "192.0.2.0/24" = "DE", "198.51.100.0/24" = "US" }'

    @classmethod
    def prepare(cls):
        super().prepare()
        cls.start_provider("german", countries=["country:DE"])
        cls.start_provider("moving", countries=["country:DE"])
        cls.start_provider("listing", countries=["country:DE"])
        cls.start_provider("usa", countries=["country:US"])
        cls.start_provider("exclusive", tenants=["acme"])
        cls.enterClassContext(backend())
        cls.add_example()

    @classmethod
    def add_example(cls):
        """Uses the documents of the guide, with a scripted provider for each URL."""
        providers, _, *parts = re.findall(r"```toml\n(?!# ~/)(.*?)```", GUIDE, re.DOTALL)
        for provider, scripted in zip(
            tomllib.loads(providers)["providers"].values(), [cls.first, cls.claude, cls.second], strict=True
        ):
            providers = providers.replace(provider["url"], scripted.url)
            cls.write(f"secrets/providers/{provider['key']}", "sk-example")
        cls.write("documents/fleet.toml", (cls.fleet.documents / "fleet.toml").read_text() + providers)
        consumer = f'[consumers.app]\nkeys = ["{run("sha256sum", stdin=CONSUMER_KEY)[:64]}"]\n'
        cls.write("documents/tenants/acme.toml", "".join(parts).replace("ai.acme.example", "acme.test") + consumer)

    @classmethod
    def start_nodes(cls):
        shutil.copytree(cls.fleet.documents, cls.serving.home / "documents")
        for node in cls.fleet.nodes:
            own = "documents" if node is cls.serving else "secrets"
            (node.home / own).mkdir(exist_ok=True)
            cls.write(node.home / "node.toml", (node.home / "node.toml").read_text().replace(f"../{own}", own))
        super().start_nodes()

    def until_edge_forbids(self, provider):
        path = f"/v1/why?tenant={self.tenant}&consumer=app&model=chat"
        eventually("the edge has the document", lambda: f"{provider}/{self.tenant}: the residency" in self.edge.get(path))

    def test_example_of_guide(self):
        self.tenant = "acme"
        self.connect_to(self.serving)
        self.assertEqual(text(self.chat()), "first")
        self.assertEqual(self.message("chat").content[0].text, "first")
        self.assertEqual(self.post("/summarise", {"text": "A long text."}), (200, {"output": "first"}))
        self.assert_usage(model_requests=3, input_tokens=90, output_tokens=21)

    @tenant(residency=BY_CLIENT, chat="usa exclusive first german")
    def test_country_of_client_selects_providers(self):
        for _ in self.nodes():
            for address, provider in {"198.51.100.1": "usa", "192.0.2.1": "first", "203.0.113.1": "german"}.items():
                self.assertEqual(text(self.chat(extra_headers={"x-forwarded-for": address})), provider)

    @tenant(chat="first german")
    def test_stricter_tenant_at_edge_binds_serving_node(self):
        self.assertEqual(text(self.chat()), "first")
        self.write_tenant(self.tenant, residency=ONLY_GERMANY, aliases={"chat": "first german"}, version=2)
        self.until_edge_forbids("first")
        self.assertEqual(text(self.chat()), "german")
        self.assertEqual(self.calls(), {"first": 1, "german": 1})

    @tenant(residency=ONLY_GERMANY, chat="moving german")
    def test_stricter_fleet_at_edge_binds_serving_node(self):
        self.assertEqual(text(self.chat()), "moving")
        fleet = (self.fleet.documents / "fleet.toml").read_text().replace("version = 1", "version = 2")
        self.write("documents/fleet.toml", fleet.replace('DE"]\nkey = "moving"', 'US"]\nkey = "moving"'))
        self.until_edge_forbids("moving")
        self.assertEqual(text(self.chat()), "german")
        self.assertEqual(self.calls(), {"moving": 1, "german": 1})

    @tenant(residency=ONLY_GERMANY, chat="listing german")
    def test_stricter_list_of_models_at_edge_binds_serving_node(self) -> None:
        self.assertEqual(text(self.chat()), "listing")
        countries = dict.fromkeys(self.tenants.values(), "country:DE") | {self.tenant: "any"}
        listed = "".join(f'models.{model}.countries = ["{place}"]\n' for model, place in countries.items())
        fleet = re.sub(r"version = \d", "version = 3", (self.fleet.documents / "fleet.toml").read_text())
        self.write("documents/fleet.toml", fleet.replace('key = "listing"\n', f'key = "listing"\n{listed}'))
        self.until_edge_forbids("listing")
        self.assertEqual(text(self.chat()), "german")
        self.assertEqual(self.calls(), {"listing": 1, "german": 1})

    @tenant(residency='{ allow = ["country:IE"], fallback = [["country:DE"]] }')
    def test_region_with_key_serves_for_those_without(self):
        for node in self.nodes():
            for messages in HELLO, LARGE:
                with self.subTest(node=node.name, is_large=messages is LARGE):
                    self.assertEqual(text(self.chat(messages=messages)), "first")
                    self.assertTrue(self.first.requests[-1].json["messages"] == messages)

    @tenant('pools.eu-central = { backends = ["127.0.0.1:3999"], check = { kind = "tcp", fall = 1 } }')
    def test_dead_backends_do_not_affect_models(self):
        eventually("the edge knows", lambda: b"no-compliant-region" in self.send("/", None, "GET").getresponse().read())
        for _ in self.nodes():
            self.assertEqual(text(self.chat()), "first")

    @tenant('ask = { pool = "auth", path = "/" }\nnamed_pools.auth.eu-central.backends = ["127.0.0.1:3000"]')
    def test_authorizer_admits(self):
        for _ in self.nodes():
            self.assertEqual(text(self.chat()), "first")

    @tenant('ask = { pool = "auth", path = "/" }\nnamed_pools.auth.eu-central.backends = ["127.0.0.1:3999"]')
    def test_prompt_is_not_sent_without_authorizer(self):
        for _ in self.nodes():
            self.assertEqual(self.post("/v1/chat/completions", {"model": "chat", "messages": HELLO})[0], 503)
        self.assertEqual(self.calls(), {})

    @tenant(residency=ONLY_GERMANY, chat="german")
    def test_other_ways_to_send_a_body(self):
        for node in self.serving, self.edge:
            command = ["curl", "--silent", "--show-error", "--data-binary", "@-", f"http://{node.address}/v1/chat/completions"]
            command += [f"-Hhost: {self.tenant}.test", f"-Hx-api-key: {CONSUMER_KEY}"]
            for option in "--http2", "--http2-prior-knowledge", "-Htransfer-encoding: chunked", "-Hexpect: 100-continue":
                for messages in HELLO, LARGE:
                    with self.subTest(option, node=node.name, is_large=messages is LARGE):
                        body = json.dumps({"model": "chat", "messages": messages, "stream": True})
                        self.assertIn("data: [DONE]", run(*command, option, stdin=body))
