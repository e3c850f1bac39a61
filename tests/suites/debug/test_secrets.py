"""Plants secrets and requests, and searches the archive for them."""

import base64
import hashlib
import json

from case import Reporting, add_settings
from harness import backend, eventually
from harness.clients import exchange

API_KEY = "planted-api-key"
CLIENT = "203.0.113.77"
WEBHOOK_SECRET = base64.b64encode(b"planted-webhook-secret-of-32-b..").decode()
ARCHIVE_SECRET = "5ec2e7" * 11
FILES = {
    "webhook": f"whsec_{WEBHOOK_SECRET}",
    "archive-secret": ARCHIVE_SECRET,
    "planted-in-place-of-a-path": "planted-registry-token",
    "secrets/tenants/shop/backend": "planted-backend-key",
}
SETTINGS = """history.stage_time = "1s"
ingress.trusted = ["127.0.0.0/8"]
backends.secrets = "../secrets"
archive = { url = "archive", secret_file = "../archive-secret" }
discovery.consul = { url = "http://127.0.0.1:3000/planted-registry", token_file = "../planted-in-place-of-a-path" }
webhooks.destinations = [{ name = "chat", url = "http://127.0.0.1:3000/planted-hook?key=planted", secret_file = "../webhook" }]
usage = {}
calls = {}
"""
ENVIRONMENT = {
    "GRATICULE_OTLP__ENDPOINT": "http://127.0.0.1:3000/planted-collector",
    "GRATICULE_METRICS__TENANTS_MAX": "77",
    "OTEL_EXPORTER_OTLP_HEADERS": "authorization=planted-collector-key",
    "AWS_SECRET_ACCESS_KEY": "planted-cloud-key",
}
FEED = 'feeds.threats = { url = "http://127.0.0.1:3000/planted-feed?key=planted", refresh = "1s" }\n'
SHOP = """version = {version}
id = "shop"
match = [{{ host = "shop.test" }}]
residency.allow = ["any"]
access = "consumers"
consumers.planted-consumer.keys = ["{digest}"]
headers.request.x-shared-secret = "planted-in-version-{version}"
pools.eu-west = {{ backends = ["127.0.0.1:3000"], secret_headers.x-backend-key = "backend" }}
"""


class Secrets(Reporting):
    def plant_files(self) -> None:
        fleet = self.fleet
        for path, text in FILES.items():
            (fleet.directory / path).parent.mkdir(parents=True, exist_ok=True)
            (fleet.directory / path).write_text(text)
        settings = SETTINGS + fleet.create_root_key("root.key") + fleet.create_tokens("viewer")
        for node in fleet:
            (node.home / "archive").mkdir()
            add_settings(node, settings)
            node.environment |= ENVIRONMENT
        fleet.write("fleet.toml", (fleet.documents / "fleet.toml").read_text() + FEED)
        fleet.write("tenants/shop.toml", SHOP.format(version=1, digest=digest(API_KEY)))
        # The feed never has a list, so `apply` would fail for a tenant that uses it.
        fleet.add_tenant("listed", 'residency.allow = ["any"]\nnetworks.allow = ["feed:threats"]')

    def plant_requests(self) -> None:
        headers = {"host": "shop.test", "x-api-key": API_KEY, "x-forwarded-for": CLIENT}
        headers |= {"cookie": "session=planted", "user-agent": "planted-agent", "x-request-id": "planted-id"}
        for node in self.fleet:

            def send(method="GET", changes=None, body=None, node=node):
                return exchange(node.http_address, method, "/planted-path?planted-query", headers | (changes or {}), body)

            eventually("the backend gets its secret", lambda send=send: b"planted-backend-key" in send().body)
            self.assertEqual(send(changes={"x-api-key": "planted-wrong-key"}).status, 401)
            self.assertGreaterEqual(send(changes={"host": "planted-host.test"}).status, 400)
            self.assertGreaterEqual(send("POST", body="planted-body").status, 500)

    def test_archive_has_no_secret_and_no_request(self) -> None:
        fleet = self.fleet
        first, _, last = fleet
        self.enterContext(backend())
        self.plant_files()
        fleet.start_history(all_vote=False)
        fleet.write("tenants/shop.toml", SHOP.format(version=2, digest=digest(API_KEY)))
        first.admin("apply", fleet.documents, "--key", fleet.root_key, "--note", "planted-note")
        self.plant_requests()
        add_settings(last, '[log]\nlevel = "planted-by-mistake"\n')
        # The pages from which the archive is made do have these.
        for path, text in {"/v1/problems": "by-mistake", "/v1/history": "note", "/metrics": "consumer"}.items():
            eventually(f"{path} has it", lambda path=path, text=text: f"planted-{text}" in first.get(path))

        files = self.report(first, missing={})

        credentials = [API_KEY, *fleet.tokens.values()]
        keys = [fleet.root_key, *(node.home / f"{node.name}.key" for node in fleet)]
        secrets = ["planted", CLIENT.rpartition(".")[0], WEBHOOK_SECRET, ARCHIVE_SECRET, *credentials, *map(digest, credentials)]
        secrets += [line for key in keys for line in key.read_text().splitlines() if len(line) > 16]
        lines = [f"{path}: {line}" for path, text in files.items() for line in text.splitlines()]
        self.assertEqual([line for line in lines if any(secret in line for secret in secrets)], [])

        causes = {problem["kind"]: problem["cause"] for problem in json.loads(files["problems.json"])}
        self.assertEqual(causes["files-refused"], "(withheld)")
        self.assertEqual(json.loads(files["history.json"])["voters"], [first.name])
        for node in fleet:
            described = json.loads(files[f"nodes/{node.name}/node.json"])
            self.assertEqual(described["software"], node.get_json("/v1/health")["software"])
            expected = {"name": node.name, "metrics.tenants_max": "77", "webhooks.destinations[0].url": "(withheld)"}
            self.assertEqual({name: described["settings"][name] for name in expected}, expected)
        self.assertIn('graticule_requests_total{tenant="shop"', files[f"nodes/{first.name}/metrics.txt"])


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
