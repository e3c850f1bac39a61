"""The keys of `waf`, the firewall beside other policies, and the commands for tuning."""

import gzip
import json
import re
import secrets
import shutil
import socket
import subprocess
from dataclasses import replace

from case import ATTACK, SUSPECT, SUSPECT_RULES, WafCase
from harness import ANYWHERE, TIMEOUT_S, Case, Fleet, eventually, new_signer, run
from messages import FORM, Request, chunked, head, http2, multipart, post, receive
from servers import Backend, Server

FILE = 'name="file"; filename="a.txt"'
ORIGIN = "https://app.test"
COMPRESSED = post(gzip.compress(b"{}"), headers=[("content-encoding", "gzip")])


class Policies(WafCase):
    settings = WafCase.settings + '\ningress.trusted = ["127.0.0.1/32"]'

    @classmethod
    def prepare(cls):
        cls.authorizer = cls.enterClassContext(Server(3001, Backend))
        for tenant, rules in {
            "detect": 'waf = { mode = "detect", timeout = "30s" }',
            "tuned": 'waf.mode = "detect"',
            "ten": "waf.threshold = 10",
            "eleven": "waf.threshold = 11",
            "rules": f"waf.skip_rules = {SUSPECT_RULES}",
            "fields": 'waf.skip_fields = ["query:a", "form:a", "cookie:a", "header:x-a", "json:/a", "json:/list/*/a"]',
            "heads": "waf.body = false",
            "large": 'waf = { body_bytes_max = 1048576, timeout = "30s" }',
            "limited": "waf.body_bytes_max = 131072",
            "routes": 'waf = true\nroute = [{ path_prefix = "/hooks", waf = false }]',
            "admin": 'route = [{ path_prefix = "/admin", waf = true }]',
            "cached": "waf = true\ncache = true",
            "cors": f'waf = true\ncors.origins = ["{ORIGIN}"]',
            "rewritten": 'waf = true\nheaders.request.x-root = "/../"\nroute = [{ path_prefix = "/a", rewrite = "/a.sql" }]',
            "asking": 'waf = true\nask = { pool = "auth", path = "/" }\n'
            'named_pools.auth.eu-central.backends = ["127.0.0.1:3001"]',
        }.items():
            cls.add_tenant(tenant, rules)

    def test_threshold_is_the_lowest_score_that_blocks(self):
        self.expect(403, ATTACK, "ten")
        self.expect(200, ATTACK, "eleven")

    def test_skipped_rules_affect_no_other_rule_or_tenant(self):
        self.expect(200, ATTACK, "rules")
        self.expect(403, post({"a": "<script>order(7)</script>"}), "rules")
        self.expect(403, ATTACK)

    def test_http2_request_without_host_has_no_score(self):
        for request in Request(), post({}), Request(method="POST"):
            self.assertEqual(self.logged(self.send(request, node=self.edge, client=http2))["waf_score"], 0)

    def test_client_cannot_instruct_the_engine(self):
        for prefix in "x-graticule-waf-", "X-Graticule-WAF-", "x_graticule_waf_", "x.graticule.waf.":
            self.expect(403, replace(ATTACK, headers=[(f"{prefix}skip", "930120 932160"), (f"{prefix}paranoia", "0")]))
            self.assertEqual(self.send(Request("/?q=a+b!", [(f"{prefix}paranoia", "4")])).status, 200)
        self.assertEqual(self.send(replace(ATTACK, headers=[("connection", "x-graticule-waf-skip")]), "rules").status, 200)

    def test_text_among_forwarded_addresses_is_inspected(self):
        for text, status in ("192.0.2.1", 200), ("../../notes", 403):
            self.assertEqual(self.send(Request(headers=[("x-forwarded-for", f"{text}, 192.0.2.2")])).status, status)

    def test_client_cannot_exempt_its_body(self):
        for headers in [("connection", "upgrade"), ("upgrade", "h2c")], [("accept", "text/event-stream")], [("te", "trailers")]:
            self.assertEqual(self.send(post({"file": SUSPECT}, headers=headers)).status, 403, headers)
        self.assertIn("waf-blocked", self.send(post({"file": SUSPECT}, "application/grpc")).headers["proxy-status"])

    def test_skipped_field_leaves_its_neighbours_inspected(self):
        def members(pairs):
            return "{" + ",".join(f'"{name}":"{value}"' for name, value in pairs) + "}"

        bad = "../../notes" + SUSPECT
        for build in (
            lambda pairs: Request("/?" + "&".join(map("=".join, pairs))),
            lambda pairs: post("&".join(map("=".join, pairs)), FORM),
            lambda pairs: Request(headers=[("cookie", "; ".join(map("=".join, pairs)))]),
            lambda pairs: Request(headers=[(f"x-{name}", value) for name, value in pairs]),
            lambda pairs: post(members(pairs)),
            lambda pairs: post(f'{{"list":[1,{members(pairs)}]}}'),
        ):
            with self.subTest(build([("a", "1")])):
                self.expect(200, build([("a", bad), ("b", "1"), ("a", bad)]), "fields")
                self.expect(403, build([("a", "1"), ("ab", bad)]), "fields")
                self.expect(403, build([("b", bad), ("a", "1"), ("b", "1")]), "fields")
                self.expect(403, build([("b", "1"), ("a", "1"), ("b", bad)]), "fields")
        self.expect(403, post({"b": {"a": bad}}), "fields")
        self.expect(403, post({"a": "\\", "b": bad}), "fields")
        self.expect(403, post({"b": f"&a={bad}"}), "fields")
        self.expect(400, post('{"a": "1", "b":'), "fields", "waf-unreadable")

    def test_arguments_beyond_the_limit_are_refused(self):
        form = "a=1&" * 1000 + f"file={SUSPECT}"
        for request in Request(f"/?{form}"), post(form, FORM):
            self.expect(400, request, reason="waf-unreadable")
        self.expect(403, post([1] * 1000 + [SUSPECT]))

    def test_similar_path_does_not_escape_the_firewall(self):
        self.expect(200, Request(f"/hooks?file={SUSPECT}"), "routes")
        self.expect(200, ATTACK, "admin")
        for tenant, path in ("routes", "/Hooks"), ("routes", "/hooks2"), ("admin", "/Admin"), ("admin", "/%61dmin"):
            self.expect(403, Request(f"{path}?file={SUSPECT}"), tenant)

    def test_body_is_inspected_to_its_limit_and_refused_beyond(self):
        room = (128 << 10) - len(multipart("", FILE).body)
        self.expect(200, multipart("a" * room, FILE), "limited")
        self.expect(413, multipart("a" * (room + 1), FILE), "limited", "body-too-large")
        self.expect(413, post(["a" * (128 << 10)]), reason="body-too-large")
        upload = multipart("a b\n" * 250_000, FILE)
        self.expect(200, upload, "large")
        self.expect(403, replace(upload, body=upload.body.removesuffix(b"--part--\r\n") + multipart(SUSPECT).body), "large")

    def test_compressed_body_is_refused(self):
        self.expect(415, COMPRESSED, reason="waf-body-encoded")

    def test_any_body_passes_where_only_heads_are_inspected(self):
        part = post(bytes(range(256)) * 8192, "image/png", method="PUT", headers=[("content-range", "bytes 0-2097151/4000000")])
        for request in COMPRESSED, post("{"), part:
            self.expect(200, request, "heads")
        self.expect(403, post({}, target=ATTACK.target), "heads")

    def test_trailers_hide_nothing(self):
        self.expect(403, replace(post({"file": SUSPECT}), trailers=[("x-sum", "1")]))
        request = replace(post({}, headers=[("trailer", "x-note")]), trailers=[("x-note", "../../notes")])
        for client in chunked, http2:
            self.assertEqual(self.send(request, node=self.edge, client=client).status, 200)
            self.assertEqual(self.backend.requests[-1].trailers, [])

    def test_detection_refuses_nothing(self):
        for request in ATTACK, COMPRESSED, post("{"), post([1] * 1001), multipart(secrets.token_hex(1 << 20), FILE):
            self.expect(200, request, "detect")
        line = self.logged(self.send(post({"file": SUSPECT}), "detect", self.edge))
        self.assertEqual((line["waf"], line["waf_score"], line["waf_rules"]), ("detected", 10, SUSPECT_RULES))

    def test_client_that_expects_100_continue_gets_it(self):
        for node in self.fleet.nodes:
            for tenant, text, status in ("shop", "a", 200), ("shop", SUSPECT, 403), ("detect", "a", 200), ("heads", "a", 200):
                request = post([text], headers=[("expect", "100-continue")])
                with socket.create_connection((node.address, 80), TIMEOUT_S) as stream:
                    stream.sendall(head(f"{tenant}.test", request, [("content-length", len(request.body))]))
                    self.assertRegex(stream.recv(100, socket.MSG_PEEK), b"^HTTP/1.1 100 ")
                    stream.sendall(request.body)
                    self.assertEqual(receive(stream).status, status)

    def test_connection_survives_a_blocked_request(self):
        with socket.create_connection((self.serving.address, 80), TIMEOUT_S) as stream:
            for request, status in (post([SUSPECT]), 403), (post(["a"]), 200), (post([SUSPECT]), 403):
                stream.sendall(head("shop.test", request, [("content-length", len(request.body))]) + request.body)
                self.assertEqual(receive(stream).status, status)

    def test_cached_response_is_not_served_to_a_blocked_request(self):
        eventually("there is a hit", lambda: "hit" in self.send(Request(), "cached", self.edge).headers["cache-status"])
        self.expect(403, Request(headers=[("x-note", "../../notes")]), "cached")

    def test_browser_can_read_a_refusal(self):
        for request, status in (ATTACK, 403), (post(["a" * 140_000]), 413):
            for node in self.fleet.nodes:
                response = self.send(replace(request, headers=[*request.headers, ("origin", ORIGIN)]), "cors", node)
                self.assertEqual((response.status, response.headers.get("access-control-allow-origin")), (status, ORIGIN))

    def test_what_the_tenant_adds_is_not_inspected(self):
        for node in self.fleet.nodes:
            self.assertEqual(self.send(Request("/a"), "rewritten", node).status, 200)
            self.assertEqual(self.backend.requests[-1].target, "/a.sql")

    def test_body_survives_an_authorizer(self):
        self.expect(200, post({"a": 1}, method="PATCH"), "asking")
        self.expect(403, post({"a": SUSPECT}), "asking")
        self.assertEqual(len(self.authorizer.requests), 12)

    def test_rules_are_logged_and_counted_but_no_data(self):
        series = 'graticule_waf_rule_matches_total{tenant="ten",rule="941100"}'
        marker = secrets.token_hex(8)
        response = self.send(post({"note": f"<script>{marker}</script>"}, target=f"/?q={marker}"), "ten", self.edge)
        self.assertIn(941100, self.logged(response)["waf_rules"])
        eventually("the match is counted once", lambda: self.serving.metric(series) == 1)
        self.assertNotRegex(str(response), rf"{marker}|\b941100\b")
        self.assertEqual(subprocess.run(["grep", "-rs", marker, self.directory], capture_output=True, check=False).stdout, b"")

    def test_command_predicts_the_decision(self):
        request = post({"a": SUSPECT, "b": "chair"})
        for tenant, status, rules in ("shop", 1, SUSPECT_RULES), ("eleven", 0, SUSPECT_RULES), ("fields", 0, []):
            command = ["graticule", "waf", "test", "--json", f"--tenant={tenant}", f"--documents={self.fleet.documents}", "-"]
            text = head(f"{tenant}.test", request, []) + request.body
            done = subprocess.run(command, input=text, stdout=subprocess.PIPE, check=False)
            self.assertEqual((done.returncode, json.loads(done.stdout)["rules"]), (status, rules))
            self.expect(403 if status else 200, request, tenant)

    def test_suggested_exclusions_let_the_detected_requests_pass(self):
        request = post({"text": SUSPECT}, target="/articles")
        for response in [self.send(request, "tuned") for _ in range(3)]:
            self.logged(response)
        routes = run("graticule", "waf", "suggest", "--tenant=tuned", self.serving.home / "access.jsonl")
        document = self.fleet.documents / "tenants/tuned.toml"
        text = document.read_text().replace("version = 1", "version = 2") + routes
        document.write_text(text.replace('"detect"', '"block"'))
        eventually("the tenant blocks", lambda: self.send(ATTACK, "tuned").status == 403)
        self.assertEqual(self.send(request, "tuned").status, 200)
        self.assertEqual(self.send(post(["<script>order(7)</script>"], target="/articles"), "tuned").status, 403)


class Plan(Case):
    def test_plan_tells_which_changes_permit_more(self):
        key = self.directory / "root.key"
        root = new_signer(key)
        fleet = self.enterContext(Fleet(self.directory, f'history.root = ["{root}"]', ["eu-west"]))
        fleet.add_tenant("shop", f"{ANYWHERE}\nwaf = true")
        fleet.start()
        (node,) = fleet.nodes
        node.admin("history", "init", fleet.documents, "--key", key)
        draft = shutil.copytree(fleet.documents, self.directory / "planned") / "tenants/shop.toml"
        text = draft.read_text().replace("version = 1", "version = 2")
        weaker = ['.mode = "detect"', ".threshold = 6", ".skip_rules = [930120]", '.skip_fields = ["query:a"]', " = false"]
        for change in [*weaker, ".threshold = 4", ".paranoia = 2"]:
            draft.write_text(text.replace("waf = true", f"waf{change}"))
            command = ["graticule", "plan", "--json", f"--admin={node.address}:9901", draft]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            effects = set(re.findall(r'"effect": *"(widens|narrows)"', done.stdout))
            self.assertEqual(effects, {"widens" if change in weaker else "narrows"}, done)
