"""The base classes of the tests: an edge in the USA, a serving node in the EU, and a tenant for each test."""

import hashlib
import http.client
import json
import ssl
import unittest
from collections import Counter
from decimal import Decimal

import anthropic
import openai
from harness import TIMEOUT_S, Case, Fleet, eventually, run, self_signed
from provider import Provider

CONSUMER_KEY = "gk_consumer-credential"
HELLO = [{"role": "user", "content": "Hello"}]
COUNTS = ["input_tokens", "cached_input_tokens", "cache_write_tokens", "output_tokens", "estimated_requests", "cost"]


def tenant(rules="", residency='{ allow = ["set:EU"] }', **aliases):
    """Adds to the document of a test's tenant. Each alias has the names of its providers, separated by spaces."""

    def decorate(test):
        test.document = {"rules": rules, "residency": residency, "aliases": aliases}
        return test

    return decorate


def key_of(provider):
    return f"sk-{hashlib.sha256(provider.encode()).hexdigest()[:40]}"


class ModelCase(Case):
    """Clients connect to the edge. Models are named like the tenant, so a target that rests affects no other test."""

    settings = ""
    regions = ("eu-central", "us-east")

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        settings = f'backends.secrets = "../secrets"\nusage = {{}}\n{cls.settings}'
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, settings, cls.regions))
        cls.serving, *_, cls.edge = cls.fleet.nodes
        cls.tenants = {test: f"t{index}" for index, test in enumerate(unittest.defaultTestLoader.getTestCaseNames(cls))}
        cls.prepare()
        for test, name in cls.tenants.items():
            cls.write_tenant(name, **getattr(getattr(cls, test), "document", {}))
        run("graticule", "check", cls.fleet.documents)
        cls.start_nodes()
        options = {"api_key": CONSUMER_KEY, "max_retries": 0, "timeout": TIMEOUT_S}
        cls.openai = cls.enterClassContext(openai.OpenAI(base_url=f"http://{cls.edge.address}/v1", **options))
        cls.anthropic = cls.enterClassContext(anthropic.Anthropic(base_url=f"http://{cls.edge.address}", **options))

    @classmethod
    def prepare(cls):
        """Adds providers, and sets the `aliases` that all tenants have."""
        raise NotImplementedError

    @classmethod
    def start_nodes(cls):
        # Peers give up on a node that gets no CPU time for a second. Linux schedules each session as a group of its own.
        for node in cls.fleet.nodes:
            node.command = ("setsid", *node.command)
        cls.fleet.start()

    @classmethod
    def add_provider(cls, name, url, **keys):
        keys = {"api": "openai", "url": url, "countries": ["set:EU"], "key": name} | keys
        lines = [f"[providers.{name}]", *(f"{key} = {json.dumps(value)}" for key, value in keys.items())]
        lines += [
            f'prices.{model} = {{ input = "2.50", cached_input = "0.25", output = "10" }}' for model in cls.tenants.values()
        ]
        with (cls.fleet.documents / "fleet.toml").open("a") as fleet:
            print(*lines, sep="\n", file=fleet)
        cls.write(f"secrets/providers/{name}", f"{key_of(name)}\n")

    @classmethod
    def write_tenant(cls, name, rules="", residency='{ allow = ["set:EU"] }', aliases=None, version=1):
        text = f'version = {version}\nid = "{name}"\nmatch = [{{ host = "{name}.test" }}]\nresidency = {residency}\n'
        text += f'access = "consumers"\nconsumers.app.keys = ["{hashlib.sha256(CONSUMER_KEY.encode()).hexdigest()}"]\n'
        for alias, providers in (cls.aliases | (aliases or {})).items():
            text += f"models.{alias}.targets = {json.dumps([f'{provider}/{name}' for provider in providers.split()])}\n"
        cls.write(f"documents/tenants/{name}.toml", f'{text}{rules}\n[[route]]\npath_prefix = "/v1"\nmodel_api = true\n')

    @classmethod
    def write(cls, path, text):
        file = cls.directory / path
        file.parent.mkdir(parents=True, exist_ok=True)
        draft = cls.directory / "draft"
        draft.write_text(text)
        draft.rename(file)

    def setUp(self):
        self.tenant = self.tenants[self._testMethodName]
        self.connect_to(self.edge)

    def connect_to(self, node):
        self.node = node
        host = {"host": f"{self.tenant}.test"}
        self.openai = self.openai.with_options(base_url=f"http://{node.address}/v1", default_headers=host)
        self.anthropic = self.anthropic.with_options(base_url=f"http://{node.address}", default_headers=host)

    def nodes(self):
        """Repeats the body of a loop with one node, and through a tunnel."""
        for node in self.fleet.nodes:
            self.connect_to(node)
            yield node

    def chat(self, model="chat", messages=HELLO, **options):
        return self.openai.chat.completions.create(model=model, messages=messages, **options)

    def streamed_chat(self, model="chat", messages=HELLO, **options):
        """Returns the completion that the SDK has accumulated."""
        with self.openai.chat.completions.stream(model=model, messages=messages, **options) as stream:
            return stream.until_done().current_completion_snapshot

    def message(self, model="claude", messages=HELLO, max_tokens=8, **options):
        return self.anthropic.messages.create(model=model, messages=messages, max_tokens=max_tokens, **options)

    def streamed_message(self, model="claude", messages=HELLO, max_tokens=8, **options):
        with self.anthropic.messages.stream(model=model, messages=messages, max_tokens=max_tokens, **options) as stream:
            return stream.get_final_message()

    def send(self, path, body, method="POST", **headers):
        """Sends a request without an SDK, and returns its connection."""
        connection = http.client.HTTPConnection(self.node.address, timeout=TIMEOUT_S)
        self.addCleanup(connection.close)
        headers |= {"host": f"{self.tenant}.test", "authorization": f"Bearer {CONSUMER_KEY}", "content-type": "application/json"}
        connection.request(method, path, json.dumps(body) if isinstance(body, dict) else body, headers)
        return connection

    def post(self, path, body, **options):
        response = self.send(path, body, **options).getresponse()
        return response.status, json.load(response)

    def totals(self, node=None):
        return json.loads((node or self.serving).get(f"/v1/usage?tenant={self.tenant}")).get("models", [])

    def usage(self):
        sums = Counter()
        for total in self.totals():
            sums.update({name: Decimal(total.get(name) or 0) for name in ["model_requests", *COUNTS]})
        return sums

    def assert_usage(self, **expected):
        """Waits until the serving node has recorded these sums for the tenant, and returns all sums."""
        expected = {"estimated_requests": 0} | expected

        def recorded():
            usage = self.usage()
            assert any(usage[name] > count for name, count in expected.items()) or usage >= Counter(expected), (usage, expected)
            return usage

        usage = eventually("usage is recorded", recorded)
        self.assertEqual({name: usage[name] for name in expected}, expected)
        return usage


class ScriptedCase(ModelCase):
    """Each provider is an attribute."""

    @classmethod
    def prepare(cls):
        cls.aliases = {"chat": "first second", "single": "first", "claude": "claude"}
        cls.providers = []
        cls.start_provider("first")
        cls.start_provider("second")
        cls.start_provider("claude", api="anthropic")

    @classmethod
    def start_provider(cls, name, certificate=None, **keys):
        """With `certificate`, a DNS name, the provider uses TLS with the file NAME.pem among the documents."""
        tls = None
        if certificate:
            chain, key = self_signed(cls.directory / "certificates", name, f"DNS:{certificate}")
            cls.write(f"documents/{name}.pem", chain.read_text())
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(chain, key)
        provider = Provider(name, tls)
        setattr(cls, name, provider)
        cls.providers.append(provider)
        cls.add_provider(name, provider.url, **keys)

    def setUp(self):
        super().setUp()
        for provider in self.providers:
            provider.script.clear()
            provider.requests.clear()

    def calls(self):
        return {provider.name: len(provider.requests) for provider in self.providers if provider.requests}


def text(completion):
    return completion.choices[0].message.content
