"""Lists of models, and Vertex, Bedrock and Azure with credentials that expire, behind a forward proxy. All are mocks."""

import json
import ssl
import subprocess
import tomllib
from pathlib import Path
from urllib.parse import unquote, urlsplit

import anthropic
import openai
from case import HELLO, ScriptedCase, tenant, text
from clouds import (
    AWS_TOKEN_TYPE,
    AZURE_RESOURCE,
    REGION,
    Cloud,
    ForwardProxy,
    TokenService,
    exception,
    framed,
    frames,
    secret_of,
    stem,
)
from harness import TIMEOUT_S, eventually, run, self_signed
from provider import failure, message_events, text_block

REFERENCE = Path(__file__).parents[3] / "docs/reference/clouds.md"
PROJECT = "/v1/projects/p/locations/europe-west3"
# The harness has only two countries in this set.
EU = 'EU = ["BE", "DE", "ES", "FR", "IE", "IT", "SE"]'
CLAUDE = "eu.anthropic.claude-sonnet-4-5-20250929-v1:0"
PROFILE = "arn:aws:bedrock:eu-central-1:123456789012:application-inference-profile/a1b2"
BETA = {"anthropic-beta": "interleaved-thinking-2025-05-14"}
# No name below this domain resolves, so only the proxy reaches them.
DOMAIN = "cloud.test"
# What is special about each kind of provider.
CLOUDS = {
    "vertex": {"cloud": "vertex", "api": "anthropic", "path": PROJECT},
    "gemini": {"cloud": "vertex", "path": PROJECT},
    "bedrock": {"cloud": "bedrock", "api": "anthropic", "region": REGION},
    "bedrock-chat": {"cloud": "bedrock", "region": REGION},
    "azure": {"cloud": "azure"},
    "azure-dated": {"cloud": "azure", "api_version": "2024-10-21"},
    "foundry": {"cloud": "azure", "api": "anthropic"},
}
# The providers that differ only in their key files, and whom each file makes of the node.
IDENTITIES = {
    "federation": "federated-workload",
    "impersonation": "impersonated-by-federated-workload",
    "from-aws": "federated-aws-machine",
    "from-aws-impersonation": "impersonated-by-federated-aws-machine",
    "from-azure": "federated-azure-machine",
    "google-machine": "google-machine",
    "role": "models-of-user-external",
    "web-identity": "models-of-workload",
    "aws-machine": "aws-machine",
    "machine-role": "models-of-aws-machine",
    "container": "container-of-workload",
    "entra-workload": "app-of-workload",
    "azure-machine": "azure-machine",
    "azure-key": "plain-key",
    "bedrock-key": "plain-key",
}
LIST = """
[providers.listed.models.regional]
prices = { input = "1", output = "100" }
drop = ["top_p", "logit_bias", "response_format.note"]
set = { temperature = 0.5, routing = { regions = ["eu"] } }

[providers.listed.models.worldwide]
countries = ["any"]

[providers.listed.models.german]
countries = ["country:DE"]

[providers.listed-claude.models.strict]
drop = ["logit_bias"]
"""


def targets(**aliases: str) -> str:
    return "".join(f"models.{alias}.targets = {json.dumps(names.split())}\n" for alias, names in aliases.items())


def aws_user(name: str, **members: str) -> dict:
    return {"type": "aws_keys", "access_key_id": name, "secret_access_key": secret_of(name)} | members


def entra_app(name: str) -> dict:
    return {"type": "entra_secret", "tenant_id": "directory", "client_id": name, "client_secret": secret_of(name)}


def external_account(token_type: str, **source: object) -> dict:
    return {"type": "external_account", "audience": "//pool", "subject_token_type": token_type, "credential_source": source}


def vertex_from_aws(metadata_url: str) -> dict:
    sts = f"https://sts.{{region}}.{DOMAIN}:{urlsplit(metadata_url).port}"
    return external_account(
        AWS_TOKEN_TYPE,
        environment_id="aws1",
        imdsv2_session_token_url=f"{metadata_url}/latest/api/token",
        region_url=f"{metadata_url}/latest/meta-data/placement/availability-zone",
        url=f"{metadata_url}/latest/meta-data/iam/security-credentials",
        regional_cred_verification_url=f"{sts}?Action=GetCallerIdentity&Version=2011-06-15",
    )


def vertex_from_azure(metadata_url: str) -> dict:
    return external_account(
        "urn:jwt",
        url=f"{metadata_url}/metadata/identity/oauth2/token?api-version=2018-02-01&resource={AZURE_RESOURCE}",
        headers={"Metadata": "True"},
        format={"type": "json", "subject_token_field_name": "access_token"},
    )


class Clouds(ScriptedCase):
    @classmethod
    def prepare(cls) -> None:
        cls.aliases = {"spare": "spare"}
        cls.providers = []
        cls.start_provider("spare")
        run("openssl", "genpkey", "-algorithm", "RSA", "-out", cls.directory / "account.key")
        chain, key = self_signed(cls.directory / "certificates", "cloud", f"DNS:*.{DOMAIN},DNS:localhost")
        cls.write("documents/cloud.pem", chain.read_text())
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(chain, key)
        cls.proxy = ForwardProxy()
        cls.cloud = Cloud("cloud", tls)
        cls.cleartext = Cloud("cleartext")
        cls.tokens = TokenService(cls.directory, tls)
        cls.metadata = TokenService(cls.directory)
        cls.providers += [cls.cloud, cls.cleartext]
        cls.write("workload", "workload\n")
        for name, (kind, file) in cls.key_files().items():
            cls.add_cloud(name, kind, file)
        cls.add_cloud("blocked", "azure", "plain-key", host=f"blocked.{DOMAIN}")
        cls.add_cloud("direct", "azure", "plain-key", host="localhost")
        url = f"http://127.0.0.1:{cls.cleartext.server_port}"
        cls.add_table("listed", "plain-key", api="openai", url=url)
        cls.add_table("listed-claude", "plain-key", api="anthropic", url=url)
        cls.write("documents/fleet.toml", (cls.fleet.documents / "fleet.toml").read_text() + LIST)

    @classmethod
    def key_files(cls) -> dict[str, tuple[str, dict | str]]:
        """Returns the kind of each provider, and its key file."""
        machine = {"metadata_url": f"http://127.0.0.1:{cls.metadata.server_port}"}
        workload = {"token_file": str(cls.directory / "workload")}
        federation = external_account("urn:jwt", file=workload["token_file"])
        impersonation = f"https://iam.{DOMAIN}:{cls.tokens.server_port}/v1/serviceAccounts/a:generateAccessToken"
        briefly = {"service_account_impersonation": {"token_lifetime_seconds": 600}}
        impersonating = {"service_account_impersonation_url": impersonation}
        files = {"vertex": cls.service_account("platform"), "bedrock": aws_user("platform"), "azure": entra_app("platform")}
        return {name: (name, files[keys["cloud"]]) for name, keys in CLOUDS.items()} | {
            "federation": ("vertex", federation),
            "impersonation": ("vertex", federation | impersonating),
            "from-aws": ("vertex", vertex_from_aws(**machine)),
            "from-aws-impersonation": ("vertex", vertex_from_aws(**machine) | impersonating | briefly),
            "from-azure": ("vertex", vertex_from_azure(**machine)),
            "google-machine": ("vertex", {"type": "google_machine"} | machine),
            "role": ("bedrock", aws_user("user", role_arn="models", external_id="external")),
            "web-identity": ("bedrock", {"type": "aws_web_identity", "role_arn": "models"} | workload),
            "aws-machine": ("bedrock", {"type": "aws_machine"} | machine),
            "machine-role": ("bedrock", {"type": "aws_machine", "role_arn": "models"} | machine),
            "container": (
                "bedrock",
                {"type": "aws_container", "metadata_url": f"{machine['metadata_url']}/v1/credentials"} | workload,
            ),
            "entra-workload": ("azure", {"type": "entra_workload", "tenant_id": "directory", "client_id": "app"} | workload),
            "azure-machine": ("azure", {"type": "entra_machine"} | machine),
            "azure-key": ("azure", "plain-key"),
            "bedrock-key": ("bedrock", "plain-key"),
            "bridged": ("azure", entra_app("bridged")),
            "refused": ("vertex", "plain-key"),
            "brief": ("azure", "plain-key"),
        }

    @classmethod
    def service_account(cls, name: str) -> dict:
        key = (cls.directory / "account.key").read_text()
        return {"type": "service_account", "client_email": name, "private_key_id": "1", "private_key": key}

    @classmethod
    def add_cloud(cls, name: str, kind: str, file: dict | str, host: str = f"models.{DOMAIN}") -> None:
        keys = {"api": "openai", "ca": "cloud.pem", "token_url": f"https://login.{DOMAIN}:{cls.tokens.server_port}"} | CLOUDS[kind]
        url = f"https://{host}:{cls.cloud.server_port}{keys.pop('path', '')}"
        cls.add_table(name, file, url=url, **keys)

    @classmethod
    def add_table(cls, name: str, file: dict | str, **keys: object) -> None:
        keys |= {"countries": ["set:EU"], "key": name}
        with (cls.fleet.documents / "fleet.toml").open("a") as fleet:
            print(f"[providers.{name}]", *(f"{key} = {json.dumps(value)}" for key, value in keys.items()), sep="\n", file=fleet)
        cls.write_key(f"providers/{name}", file)

    @classmethod
    def write_key(cls, path: str, file: dict | str) -> None:
        cls.write(f"secrets/{path}", file if isinstance(file, str) else json.dumps(file, indent=2))

    @classmethod
    def start_nodes(cls) -> None:
        cls.serving.command = ("env", f"HTTPS_PROXY={cls.proxy.url}", "NO_PROXY=localhost", *cls.serving.command)
        # Only the serving node obtains tokens, so that their numbers are its own.
        cls.write(cls.edge.home / "node.toml", (cls.edge.home / "node.toml").read_text().replace("../secrets", "secrets"))
        super().start_nodes()

    def why(self, alias: str) -> str:
        return self.serving.admin("why", "--tenant", self.tenant, "--consumer", "app", "--model", alias)

    def verdicts(self, alias: str) -> str:
        """Unlike the command, the admin API also succeeds if the request would be refused."""
        return self.serving.get(f"/v1/why?tenant={self.tenant}&consumer=app&model={alias}")

    def until_usable(self, *aliases: str) -> None:
        eventually("the tokens are there", lambda: all("skipped" not in self.verdicts(alias) for alias in aliases))

    def assert_same_call_as_sdk(self, version: str) -> None:
        """The node asks for the version of the API that it implements, and the SDK for the newest."""
        own, sdks = self.cloud.requests[-1], self.cleartext.requests[-1]
        self.assertEqual((own.path, own.json), (sdks.path, sdks.json | {"anthropic_version": version}))

    @tenant(targets(**{name: f"{name}/m" for name in CLOUDS}))
    def test_both_sdks_reach_every_cloud(self) -> None:
        self.until_usable(*CLOUDS)
        for name in CLOUDS:
            with self.subTest(name):
                answers = [text(self.chat(name)), text(self.streamed_chat(name))]
                answers += [self.message(name).content[0].text, self.streamed_message(name).content[0].text]
                self.assertEqual([stem(answer) for answer in answers], 4 * ["platform"])
        calls = 4 * len(CLOUDS)
        self.assert_usage(model_requests=calls, input_tokens=30 * calls, output_tokens=7 * calls)

    @tenant(targets(claude=f"bedrock/{CLAUDE}", profile=f"bedrock/{PROFILE}", vertex="vertex/claude-sonnet-4-5@20250929"), residency='{ allow = ["any"] }')
    def test_requests_for_claude_are_those_of_anthropics_own_clients(self) -> None:
        self.until_usable("vertex")
        url = f"http://127.0.0.1:{self.cleartext.server_port}"
        keys = {"aws_access_key": "platform", "aws_secret_key": secret_of("platform"), "aws_region": REGION}
        bedrock = self.enterContext(anthropic.AnthropicBedrock(base_url=url, **keys))
        vertex = self.enterContext(
            anthropic.AnthropicVertex(base_url=f"{url}/v1", project_id="p", region="europe-west3", access_token="platform")
        )
        options = {"messages": HELLO, "max_tokens": 8, "extra_headers": BETA}
        for alias, model, client, version in [
            ("claude", CLAUDE, bedrock, "bedrock-2023-05-31"),
            ("profile", PROFILE, bedrock, "bedrock-2023-05-31"),
            ("vertex", "claude-sonnet-4-5@20250929", vertex, "vertex-2023-10-16"),
        ]:
            with self.subTest(alias):
                self.assertEqual(client.messages.create(model=model, **options).content[0].text, "platform")
                self.message(alias, **options)
                self.assert_same_call_as_sdk(version)
                with client.messages.stream(model=model, **options) as stream:
                    self.assertEqual(stream.get_final_text(), "platform")
                self.streamed_message(alias, **options)
                self.assert_same_call_as_sdk(version)
        self.assertEqual(self.cloud.requests[-1].headers["anthropic-beta"], BETA["anthropic-beta"])
        vertex.messages.count_tokens(model="claude-sonnet-4-5@20250929", messages=HELLO)
        self.assertEqual(self.anthropic.messages.count_tokens(model="vertex", messages=HELLO).input_tokens, 30)
        self.assert_same_call_as_sdk("vertex-2023-10-16")

    @tenant(targets(gemini="gemini/gemini-2.5-pro", oss="bedrock-chat/oss", v1="azure/d", dated="azure-dated/gpt-4.1"))
    def test_paths_of_chat_completions(self) -> None:
        self.until_usable("gemini", "v1", "dated")
        url = f"http://127.0.0.1:{self.cleartext.server_port}"
        azure = self.enterContext(openai.AzureOpenAI(azure_endpoint=url, api_version="2024-10-21", api_key="key"))
        azure.chat.completions.create(model="gpt-4.1", messages=HELLO)
        for alias, path, model in [
            ("gemini", f"{PROJECT}/endpoints/openapi/chat/completions", "google/gemini-2.5-pro"),
            ("oss", "/openai/v1/chat/completions", "oss"),
            ("v1", "/openai/v1/chat/completions", "d"),
            ("dated", self.cleartext.requests[-1].path, "gpt-4.1"),
        ]:
            self.chat(alias)
            self.assertEqual((self.cloud.requests[-1].path, self.cloud.requests[-1].json["model"]), (path, model))

    @tenant(targets(chat="bedrock/a spare/m", alone="bedrock/b", damaged="bedrock/c"))
    def test_exception_in_bedrocks_stream(self) -> None:
        events = [framed(event) for event in message_events(text_block("one", "two"))]
        self.cloud.script += [frames(events[0], exception("throttlingException"))]
        self.assertEqual(text(self.streamed_chat()), "spare")
        for alias, end in [("alone", exception("modelStreamErrorException")), ("damaged", events[4][:-5] + b"?????")]:
            self.cloud.script += [frames(*events[:4], end, *events[5:])]
            with self.subTest(alias), self.assertRaises(anthropic.APIStatusError):
                self.streamed_message(alias)

    @tenant(targets(chat="bedrock/../guardrails spare/m", odd="bedrock/a/b?c#d"))
    def test_name_of_a_model_stays_in_its_segment(self) -> None:
        self.assertEqual((text(self.chat()), self.calls()), ("spare", {"spare": 1}))
        self.assertEqual(text(self.chat("odd")), "platform")
        self.assertEqual([unquote(part) for part in self.cloud.requests[-1].path.split("/")], ["", "model", "a/b?c#d", "invoke"])

    @tenant(targets(**{name: f"{name}/m" for name in IDENTITIES}))
    def test_every_kind_of_key_file(self) -> None:
        self.until_usable(*IDENTITIES)
        self.assertEqual({name: stem(text(self.chat(name))) for name in IDENTITIES}, IDENTITIES)
        self.assertEqual([("api-key" in call.headers) for call in self.cloud.requests[-3:]], [False, True, False])
        lifetimes = {call.json["lifetime"] for call in self.tokens.requests if call.path.endswith(":generateAccessToken")}
        self.assertEqual(lifetimes, {"600s", "3600s"})

    @tenant(targets(chat="bridged/m spare/m"))
    def test_token_bridges_an_outage_of_its_service_and_is_replaced_after_a_refusal(self) -> None:
        self.until_usable("chat")
        self.assertEqual([text(self.chat()) for _ in range(3)], 3 * ["bridged#1"])
        self.tokens.down.add("bridged")
        self.cloud.script.append(failure(401))
        self.assertEqual(text(self.chat()), "spare")
        eventually("the renewal fails", lambda: self.tokens.failures["bridged"])
        eventually("the token is still used", lambda: text(self.chat()) == "bridged#1")
        eventually("it is a problem", lambda: "the token service responds with status 503" in self.serving.get("/v1/problems"))
        self.tokens.down.remove("bridged")
        eventually("the token is replaced", lambda: text(self.chat()) == "bridged#2")

    @tenant(targets(chat="brief/m spare/m"))
    def test_token_is_renewed_without_requests_and_not_used_after_it_has_expired(self) -> None:
        self.tokens.lifetimes_s["brief"] = 2
        self.write_key("providers/brief", entra_app("brief"))
        eventually("the token is renewed", lambda: self.tokens.issued["brief"] >= 3)
        self.tokens.down.add("brief")
        expired = "no valid token: the token service responds with status 503"
        eventually("the token has expired", lambda: expired in self.verdicts("chat"))
        self.assertEqual((text(self.chat()), self.calls()), ("spare", {"spare": 1}))
        self.tokens.lifetimes_s["brief"] = 3600
        self.tokens.down.remove("brief")
        eventually("there is a token again", lambda: stem(text(self.chat())) == "brief")

    @tenant(targets(vertex="vertex/m spare/m", bedrock="bedrock/m spare/m", azure="azure/m spare/m"))
    def test_own_credentials_of_a_tenant_never_give_way_to_the_platforms(self) -> None:
        own = {"vertex": self.service_account("own"), "bedrock": aws_user("own"), "azure": entra_app("own")}
        for name, file in own.items():
            self.write_key(f"tenants/{self.tenant}/{name}", file)
        eventually("the tenant's own are used", lambda: {stem(text(self.chat(name))) for name in own} == {"own"})
        self.write_key(f"tenants/{self.tenant}/azure", entra_app("own") | {"client_secret": "hunter2"})
        eventually("the secret is rejected", lambda: "status 400 (invalid_grant)" in self.verdicts("azure"))
        self.assertEqual(text(self.chat("azure")), "spare")
        summary = f"the key of {self.tenant} for the provider azure fails"
        eventually("it is a problem", lambda: summary in self.serving.admin("status"))
        self.assertNotIn("hunter2", self.verdicts("azure") + (self.serving.home / "node.log").read_text())

    @tenant(targets(chat="refused/m spare/m"))
    def test_only_the_log_has_the_issuers_reason_once_and_without_the_assertion(self) -> None:
        log = self.serving.home / "node.log"
        self.tokens.reasons["refused"] = "The account is disabled."
        self.write_key("providers/refused", self.service_account("refused"))
        eventually("the node has tried again", lambda: self.tokens.failures["refused"] >= 2)
        self.tokens.reasons["refused"] = "The account is deleted."
        eventually("the new reason is logged", lambda: "The account is deleted. [redacted] Trace ID" in log.read_text())
        self.assertEqual(log.read_text().count("The account is disabled."), 1)
        self.assertNotIn("The account", self.verdicts("chat") + self.serving.get("/v1/problems"))
        del self.tokens.reasons["refused"]

    @tenant(targets(**{name: f"{name}/m spare/m" for name in ("vertex", "gemini", "role", "azure", "from-aws", "from-azure")}))
    def test_key_file_of_a_tenant_names_no_address_file_or_machine(self) -> None:
        unwanted = TokenService(self.directory)
        url = f"http://127.0.0.1:{unwanted.server_port}"
        files = {
            "vertex": self.service_account("intruder") | {"token_uri": url},
            "gemini": {"type": "google_machine", "metadata_url": url},
            "role": {"type": "aws_web_identity", "role_arn": "intruder", "token_file": str(self.directory / "workload")},
            "azure": {"type": "entra_machine", "metadata_url": url},
            "from-aws": vertex_from_aws(url),
            "from-azure": vertex_from_azure(url),
        }
        for name, file in files.items():
            self.write_key(f"tenants/{self.tenant}/{name}", file)
        eventually("the files are refused", lambda: all(f"`tenants/{self.tenant}/{name}`" in self.verdicts(name) for name in files))
        self.assertEqual([text(self.chat(name)) for name in files], len(files) * ["spare"])
        self.assertEqual((unwanted.requests, [name for name in self.tokens.issued if "intruder" in name]), ([], []))
        for name in files:
            (self.directory / f"secrets/tenants/{self.tenant}/{name}").unlink()

    @tenant(targets(chat="blocked/m direct/m", proxied="azure/m"))
    def test_proxy_is_asked_by_name_except_for_no_proxy_and_metadata(self) -> None:
        self.until_usable("proxied")
        self.assertEqual(stem(text(self.chat("proxied"))), "platform")
        self.assertEqual((text(self.chat()), self.cloud.requests[-1].headers["host"].split(":")[0]), ("plain-key", "localhost"))
        self.assertEqual(set(self.proxy.tunnels) - {f"iam.{DOMAIN}"}, {f"models.{DOMAIN}", f"login.{DOMAIN}"})
        self.assertFalse(any("proxy-authorization" in call.headers for call in self.cloud.requests + self.tokens.requests))
        eventually("it is logged", lambda: "CONNECT has status 403" in (self.serving.home / "node.log").read_text())
        self.assertNotIn("ssword", (self.serving.home / "node.log").read_text())

    @tenant(targets(chat="listed/worldwide listed/regional"))
    def test_listed_model_has_its_own_countries_prices_and_parameters(self) -> None:
        for _ in self.nodes():
            self.chat(top_p=0.9, temperature=1, seed=7, response_format={"type": "text", "note": "a"})
            sent = {"model": "regional", "messages": HELLO, "seed": 7, "response_format": {"type": "text"}, "store": False}
            self.assertEqual(self.cleartext.requests[-1].json, sent | {"temperature": 0.5, "routing": {"regions": ["eu"]}})
        self.assertEqual(self.calls(), {"cleartext": 2})
        self.assertEqual(str(self.assert_usage(model_requests=2)["cost"]), "0.00146")
        self.assertRegex(self.why("chat"), r"listed/worldwide: the residency rules do not permit it; processes prompts anywhere")

    @tenant(targets(chat="listed-claude/strict"))
    def test_dropped_parameter_does_not_prevent_a_translation(self) -> None:
        self.assertEqual(text(self.chat(logit_bias={"7": 1})), "plain-key")

    @tenant(targets(chat="listed/regional listed/german"), residency='{ allow = ["country:DE"] }')
    def test_listed_model_can_be_permitted_although_its_provider_is_not(self) -> None:
        for _ in self.nodes():
            self.chat()
        self.assertEqual([call.json["model"] for call in self.cleartext.requests], 2 * ["german"])
        self.assertIn("listed/german: choice 1, processes prompts in DE", self.why("chat"))

    def check(self, providers: str, rules: str) -> tuple[int, str]:
        """Checks the fleet with further providers, and this test's tenant with further rules."""
        self.write("checked/fleet.toml", (self.fleet.documents / "fleet.toml").read_text().replace('EU = ["DE", "IE"]', EU) + providers)
        self.write("checked/cloud.pem", (self.fleet.documents / "cloud.pem").read_text())
        document = (self.fleet.documents / f"tenants/{self.tenant}.toml").read_text()
        self.write("checked/tenants/checked.toml", rules + document)
        command = ["graticule", "check", self.directory / "checked"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        return done.returncode, done.stdout + done.stderr

    def test_check_refuses_unlisted_names_and_warns_about_global_ones(self) -> None:
        status, output = self.check("", targets(chat="listed/regionl"))
        self.assertTrue(status and "does not list the model `regionl`" in output and "did you mean `regional`" in output, output)
        status, output = self.check("", targets(chat="bedrock/global.anthropic.claude"))
        self.assertTrue(status == 0 and "outside of the provider's `countries`" in output, output)

    def test_examples_of_the_reference_are_valid(self) -> None:
        examples = "".join(part.partition("```")[0] for part in REFERENCE.read_text().split("```toml\n")[1:])
        self.assertEqual(len(tomllib.loads(examples)["providers"]), 3)
        status, output = self.check(examples, "")
        self.assertTrue(status == 0 and "warning" not in output, output)
