"""Every way in which a node handles a tenant's data is in the report, exactly as often as it has happened."""

import json
import socket
import threading
from http.server import BaseHTTPRequestHandler

from auditor import Auditor
from harness import RESTRICTED, TIMEOUT_S, Case, EchoServer, Fleet, backend, self_signed
from visits import send, visit

SETTINGS = """evidence = {}
ingress.certificates = "certificates"
ingress.tcp = ["{address}:5432"]
ingress.trusted = ["127.0.0.9"]
geo.overrides = { "198.51.100.0/24" = "IE" }
otlp = { endpoint = "http://127.0.0.1:3001", signals = ["traces", "logs"], country = "DE", traces_percent = 100 }
"""
# A node that starts before it knows its peers lists its keys again when it changes to version 2 of the format.
LISTINGS = 1, 2
GERMAN = 'residency.allow = ["country:DE"]'
ROUTES = """route = [
    { path_prefix = "/stored", cache = { default_ttl = "1h" } },
    { path_prefix = "/fixed", respond = { status = 204 } },
    { path_prefix = "/private", networks = { allow = ["192.0.2.0/24"] } },
]"""
BY_RULE = """residency = { allow = ["country:DE"], unknown = "home", home = "eu-central", client = [
    { when = ["country:IE"], allow = ["country:IE"] },
] }
route = [{ path_prefix = "/irish", residency = { allow = ["country:IE"], receive = "any" } }]"""
MODELS = f"""{GERMAN}
access = "anyone"
models.chat.targets = ["near/small"]
route = [{{ path_prefix = "/v1", model_api = true }}]"""
PROVIDER = 'providers.near = { api = "openai", url = "http://127.0.0.1:3001/v1", countries = ["country:DE"] }\n'


class Counts(Case):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.enterClassContext(backend())
        server = cls.enterClassContext(EchoServer(("127.0.0.1", 3001), ProviderAndCollector))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cls.addClassCleanup(server.shutdown)
        fleet = cls.enterClassContext(Fleet(cls.directory, SETTINGS))
        cls.german, cls.irish, cls.american = fleet.nodes
        with (fleet.documents / "fleet.toml").open("a") as text:
            text.write(PROVIDER)
        for tenant in "relayed", "early":
            fleet.add_tenant(tenant, f'{GERMAN}\nresidency.receive = "any"')
        for tenant in "local", "default":
            fleet.add_tenant(tenant, GERMAN)
        for tenant in "sealed", "misdirected", "exposed":
            fleet.add_tenant(tenant, f"{RESTRICTED}\nredirect_http = false")
        fleet.add_tenant("routes", f"{GERMAN}\n{ROUTES}")
        fleet.add_tenant("rules", BY_RULE)
        fleet.add_tenant("models", MODELS)
        fleet.add_tenant("service", f'mode = "tcp"\n{GERMAN}', match="port = 5432")
        cls.sealed, _ = self_signed(cls.german.home / "certificates", "sealed.test")
        cls.relayed, _ = self_signed(cls.american.home / "certificates", "relayed.test")
        cls.early, _ = self_signed(cls.american.home / "certificates", "early.test")
        (cls.irish.home / "certificates").mkdir()
        fleet.start()
        cls.auditor = Auditor(fleet)

    def test_relayed_request_is_decrypted_at_the_edge_and_served_and_recorded_in_its_region(self) -> None:
        self.assertEqual([visit(self.american, "relayed.test", roots=self.relayed) for _ in range(3)], [200] * 3)
        audit = self.auditor.audit("relayed")
        self.assertEqual(audit.verdict, "consistent")
        self.assertIn(audit.counts(self.american), [{"decrypted": 3, "relayed": 3, "key": count} for count in LISTINGS])
        self.assertEqual(audit.counts(self.german), {"received": 3, "served": 3, "logged": 6, "traced": 3})
        self.assertCountEqual(audit.events(self.german, "logged"), [("node", 3), ({"country": "DE"}, 3)])
        self.assertEqual(audit.events(self.german, "traced"), [({"country": "DE"}, 3)])
        self.assertIn("As a stated exception", " ".join(audit.json["timeline"][0]["sentences"]))

    def test_outside_node_relays_cleartext_and_refuses_what_it_has_decrypted_on_another_connection(self) -> None:
        self.assertEqual(visit(self.american, "default.test"), 200)
        self.assertEqual(visit(self.american, "default.test", roots=self.relayed, server_name="relayed.test"), 421)
        audit = self.auditor.audit("default")
        self.assertEqual(audit.counts(self.american), {"cleartext": 1, "relayed": 1, "decrypted": 1, "refused": 1})
        self.assertEqual((audit.verdict, audit.refused), ("consistent", {self.american.name: 1}))

    def test_other_regions_prove_that_they_saw_nothing(self) -> None:
        self.assertEqual(visit(self.german, "local.test"), 200)
        audit = self.auditor.verify(self.auditor.report("local", at=self.american))
        untouched = [audit.region(node)["saw_nothing"] for node in (self.german, self.irish, self.american)]
        self.assertEqual((audit.verdict, untouched), ("consistent", [False, True, True]))

    def test_forwarded_connection_is_decrypted_only_where_the_key_is(self) -> None:
        self.assertEqual(visit(self.american, "sealed.test", roots=self.sealed), 200)
        self.assertEqual(visit(self.american, "sealed.test"), 421)
        audit = self.auditor.audit("sealed")
        self.assertEqual(audit.verdict, "consistent")
        self.assertEqual(audit.counts(self.american), {"connection_forwarded": 1, "cleartext": 1, "refused": 1})
        self.assertEqual([audit.counts(self.german)[event] for event in ("decrypted", "served")], [1, 1])
        held = {"change": "held", "host": "sealed.test", "shared": False}
        self.assertIn(audit.events(self.german, "key"), [[(held, count)] for count in LISTINGS])

    def test_request_that_is_decrypted_outside_and_then_refused_is_shown_separately(self) -> None:
        self.assertEqual(visit(self.american, "misdirected.test", roots=self.relayed, server_name="relayed.test"), 421)
        audit = self.auditor.audit("misdirected")
        self.assertEqual(audit.counts(self.american), {"decrypted": 1, "refused": 1})
        self.assertEqual((audit.verdict, audit.refused), ("consistent", {self.american.name: 1}))

    def test_key_in_a_forbidden_region_is_a_violation_also_after_it_is_deleted(self) -> None:
        def changes() -> set[str]:
            return {key["change"] for key, _ in self.auditor.audit("exposed").events(self.american, "key")}

        files = self_signed(self.american.home / "certificates", "exposed.test")
        self.american.until("the key has arrived", lambda: changes() == {"arrived"})
        for path in files:
            path.unlink()
        self.american.until("the key is deleted", lambda: changes() == {"arrived", "deleted"})
        audit = self.auditor.audit("exposed")
        self.assertEqual((audit.verdict, audit.findings), ("violated", {("violation", self.american.name)}))

    def test_unreadable_requests_count_for_the_tenant_of_their_connection(self) -> None:
        for request in b"no request\r\n\r\n", b"GET / HTTP/1.1\r\nconnection: close\r\n\r\n":
            self.assertEqual(send(self.american, request, self.early, "early.test"), 400)
        expected = [{"decrypted": 2, "refused": 2, "key": count} for count in LISTINGS]
        self.assertIn(self.auditor.audit("early").counts(self.american), expected)

    def test_hits_own_responses_and_refusals_are_told_apart(self) -> None:
        self.assertEqual([visit(self.german, "routes.test", "/stored") for _ in range(3)], [200] * 3)
        self.assertEqual([visit(self.american, "routes.test", path) for path in ("/fixed", "/private")], [204, 403])
        audit = self.auditor.audit("routes")
        self.assertEqual(audit.verdict, "consistent")
        self.assertEqual([audit.counts(self.german)[event] for event in ("cleartext", "served", "cache_hit")], [3, 3, 2])
        self.assertEqual(audit.counts(self.american), {"cleartext": 2, "answered": 1, "refused": 1})

    def test_each_request_is_judged_by_the_rule_of_its_path_and_client(self) -> None:
        from_ireland = b"GET / HTTP/1.1\r\nhost: rules.test\r\nx-forwarded-for: 198.51.100.7\r\nconnection: close\r\n\r\n"
        self.assertEqual(send(self.american, from_ireland, None, "", source="127.0.0.9"), 200)
        self.assertEqual([visit(self.american, "rules.test", path) for path in ("/", "/irish")], [200, 200])
        audit = self.auditor.audit("rules")
        served = [audit.counts(node)["served"] for node in (self.german, self.irish)]
        self.assertEqual((audit.verdict, served), ("consistent", [1, 2]))

    def test_provider_is_named_with_its_country(self) -> None:
        body = json.dumps({"model": "chat", "messages": [{"role": "user", "content": "hello"}]})
        head = f"POST /v1/chat/completions HTTP/1.1\r\nhost: models.test\r\nconnection: close\r\ncontent-length: {len(body)}"
        self.assertEqual(send(self.american, f"{head}\r\ncontent-type: application/json\r\n\r\n{body}".encode(), None, ""), 200)
        audit = self.auditor.audit("models")
        provider = {"name": "near", "model": "small", "countries": ["DE"], "labels": []}
        self.assertEqual((audit.verdict, audit.events(self.german, "provider")), ("consistent", [(provider, 1)]))

    def test_connection_is_counted_while_it_is_open_and_continues_in_later_records(self) -> None:
        with socket.create_connection((self.american.address, 5432), TIMEOUT_S) as connection:
            connection.sendall(b"GET / HTTP/1.1\r\nhost: service\r\n\r\n")
            self.assertTrue(connection.recv(1))
            audit = self.auditor.audit("service")
            self.assertEqual(audit.counts(self.american), {"connection_forwarded": 1} | continued(audit.counts(self.american)))
            self.assertEqual(audit.counts(self.german), {"connection_served": 1} | continued(audit.counts(self.german)))
            audit = self.auditor.audit("service")
            self.assertEqual((audit.verdict, bool(continued(audit.counts(self.german)))), ("consistent", True))


def continued(counts: dict[str, int]) -> dict[str, int]:
    """An hour can end during a test."""
    return {event: count for event, count in counts.items() if event == "continued"}


class ProviderAndCollector(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        choice = {"index": 0, "message": {"role": "assistant", "content": "hello"}, "finish_reason": "stop"}
        completion = {"id": "1", "object": "chat.completion", "model": "small", "choices": [choice]}
        body = json.dumps(completion).encode() if self.path.endswith("/completions") else b""
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass
