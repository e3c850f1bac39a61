"""Ingresses with the annotations of ingress-nginx, and `graticule-controller check`."""

import base64
import json
import os
import ssl
import subprocess
import tempfile
import unittest
from http.client import HTTPResponse
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from controlled import CONTROLLER_NAME, ControllerCase, secret_data
from harness import TIMEOUT_S, eventually, self_signed

PREFIX = "nginx.ingress.kubernetes.io/"
# Both have the password `secret`.
USERS = "ann:$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW\nbob:$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0\n"
CHALLENGE = "/.well-known/acme-challenge/token"


def backend(service: str, port: int | str = 80) -> dict:
    return {"service": {"name": service, "port": {"name" if isinstance(port, str) else "number": port}}}


def path(text: str, service: str, kind: str = "Prefix", port: int | str = 80) -> dict:
    return {"path": text, "pathType": kind, "backend": backend(service, port)}


def pattern(text: str, service: str) -> dict:
    return path(text, service, "ImplementationSpecific")


def annotated(annotations: dict) -> dict:
    return {"annotations": {name if "/" in name else PREFIX + name: value for name, value in annotations.items()}}


def login(text: str) -> dict:
    return {"authorization": f"Basic {base64.b64encode(text.encode()).decode()}"}


def check(*arguments: object, stdin: str = "", **environment: str) -> subprocess.CompletedProcess:
    command = ["graticule-controller", "check", "--nginx-defaults", *map(str, arguments)]
    return subprocess.run(command, input=stdin, env=os.environ | environment, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)


def verdicts(done: subprocess.CompletedProcess) -> dict:
    return {f"{one['namespace']}/{one['name']}": one["verdict"] for one in json.loads(done.stdout)["ingresses"]}


class Ingresses(ControllerCase):
    web: str
    other: str

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.web, cls.other = (cls.site.service(f"shop/{name}").name for name in ("web", "other"))
        cls.site.service("shop/echo", echo=True)
        cls.site.create("Namespace", "blog")

    def ingress(self, name: str, host: str, *paths: dict, annotations: dict | None = None, **spec: object) -> None:
        rules = [{"host": host, "http": {"paths": paths}}]
        name = name if "/" in name else f"shop/{name}"
        self.site.create("Ingress", name, annotated(annotations or {}), spec={"ingressClassName": "graticule", "rules": rules} | spec)

    def until_status(self, status: int, host: str, target: str = "/", **options: Any) -> HTTPResponse:
        def matches() -> HTTPResponse:
            response = self.site.request(host, target, **options)
            assert response.status == status, (response.status, response.text)
            return response

        return eventually(f"{host}{target} gets {status}", matches)

    def echo(self, host: str, target: str = "/", **options: Any) -> dict:
        self.until_status(200, host, target, **options)
        return json.loads(self.site.answer(host, target, **options))

    def until_event(self, name: str, text: str) -> None:
        eventually(f"{name} has an Event with {text}", lambda: any(text in event for event in self.site.events(name)))

    def secured(self, host: str) -> tuple[list, Path]:
        """Returns `tls` for a new Secret, and its certificate."""
        certificate, key = self_signed(self.directory, host)
        self.site.create("Secret", f"shop/{host}", type="kubernetes.io/tls", data=secret_data(certificate, key))
        return [{"hosts": [host], "secretName": host}], certificate

    def tls_service(self, name: str, host: str) -> tuple[str, Path]:
        """Creates a Service whose pod has a certificate for `host`. Returns the pod's name and the certificate."""
        certificate, key = self_signed(self.directory / name, host)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate, key)
        app = self.site.service(f"shop/{name}")
        accept = app.get_request

        def accept_tls() -> tuple:
            connection, address = accept()
            return context.wrap_socket(connection, server_side=True, do_handshake_on_connect=False), address

        app.get_request = accept_tls
        return app.name, certificate

    def test_classes(self) -> None:
        self.ingress("foreign", "foreign.test", path("/", "web"), ingressClassName="nginx")
        self.ingress("classless", "classless.test", path("/", "web"), ingressClassName=None)
        legacy = {"kubernetes.io/ingress.class": "graticule"}
        self.ingress("legacy", "legacy.test", path("/", "web"), annotations=legacy, ingressClassName=None)
        self.site.until_answer(self.web, "legacy.test")
        self.assertEqual([self.site.answer(f"{name}.test") for name in ("foreign", "classless")], [404, 404])
        default = annotated({"ingressclass.kubernetes.io/is-default-class": "true"})
        self.site.create("IngressClass", "default", default, spec={"controller": CONTROLLER_NAME})
        self.site.until_answer(self.web, "classless.test")
        self.site.delete("IngressClass", "default")
        self.site.until_answer(404, "classless.test")

    def test_paths_of_several_namespaces_and_a_wildcard(self) -> None:
        blog = self.site.service("blog/web").name
        paths = path("/a", "web", port="http"), path("/a/b", "other", "Exact"), path("/gone", "missing")
        self.ingress("paths", "paths.test", *paths, defaultBackend=backend("other"))
        self.site.until_answer(self.web, "paths.test", "/a")
        self.ingress("blog/paths", "paths.test", pattern("/blog", "web"))
        self.until_event("blog/paths", "NoConsent")
        self.assertEqual(self.site.answer("paths.test", "/blog/1"), self.other)
        self.site.patch("Ingress", "shop/paths", metadata=annotated({"graticule.example/guests": "blog"}))
        self.ingress("wild", "*.wild.test", path("/", "web"))
        expected = {"/blog/1": blog, "/a": self.web, "/a/b": self.other, "/a/b/": self.web, "/ab": self.other, "/gone/x": 503}
        for target, answer in expected.items():
            self.site.until_answer(answer, "paths.test", target)
        self.site.until_answer(self.web, "one.wild.test")
        self.assertEqual([self.site.answer(host) for host in ("wild.test", "two.one.wild.test")], [404, 404])
        self.ingress("twin", "paths.test", path("/a", "other"))
        self.until_event("shop/twin", "the older Ingress shop/paths")
        self.assertEqual(self.site.answer("paths.test", "/a"), self.web)

    def test_rewrite_around_a_restriction_is_closed_until_it_is_stated(self) -> None:
        self.ingress("guarded", "around.test", path("/", "web"), annotations={"whitelist-source-range": "192.0.2.0/24"})
        self.ingress("neighbour", "around.test", path("/other", "other"))
        self.site.until_answer(self.other, "around.test", "/other")
        self.ingress("way-around", "around.test", pattern("/open(/|$)(.*)", "web"), annotations={"rewrite-target": "/$2"})
        self.until_event("shop/way-around", "reaches the same backend path")
        self.assertEqual([self.site.answer("around.test", target) for target in ("/", "/open", "/other")], [403, 503, self.other])
        self.site.patch("Ingress", "shop/way-around", metadata=annotated({"graticule.example/lifts": "networks"}))
        self.site.until_answer(self.web, "around.test", "/open")

    def test_rewrites_and_headers(self) -> None:
        annotations = {"rewrite-target": "/v2/$2", "upstream-vhost": "inner.test", "proxy-body-size": "1k", "proxy-read-timeout": "600"}
        self.ingress("rewrite", "rewrite.test", pattern("/api(/|$)(.*)", "echo"), annotations=annotations | {"app-root": "/api"})
        seen = self.echo("rewrite.test", "/api/x?y=1", headers={"x-forwarded-host": "forged", "x-real-ip": "192.0.2.1"})
        self.assertEqual((seen["path"], seen["host"], seen["x-forwarded-host"]), ("/v2/x?y=1", "inner.test", "rewrite.test"))
        self.assertEqual(seen["x-real-ip"], seen["x-forwarded-for"])
        self.assertEqual(self.echo("rewrite.test", "/api")["path"], "/v2/")
        self.assertEqual(self.site.answer("rewrite.test", "/api", headers={"content-length": "1025"}), 413)
        self.assertEqual(self.until_status(302, "rewrite.test").headers["location"], "http://rewrite.test/api")
        self.assertEqual(self.site.events("shop/rewrite"), [])

    def test_redirects(self) -> None:
        for name, url, location in [
            ("fixed", "https://new.test/home", "https://new.test/home"),
            ("kept", "https://new.test$request_uri", "https://new.test/a/b"),
        ]:
            self.ingress(name, f"{name}.test", path("/", "missing"), annotations={"permanent-redirect": url})
            self.assertEqual(self.until_status(301, f"{name}.test", "/a/b").headers["location"], location)

    def test_password_and_redirect_let_challenges_pass_before_the_secret_exists(self) -> None:
        host = "staff.test"
        solver = self.site.service("shop/cm-acme-http-solver-a").name
        annotations = {"auth-type": "basic", "auth-secret": "users", "auth-realm": "Staff"}
        self.ingress("staff", host, path("/", "echo"), annotations=annotations, tls=[{"hosts": [host], "secretName": host}])
        self.site.until_answer(503, host)
        self.site.create("Secret", "shop/users", stringData={"auth": USERS})
        self.assertEqual(self.until_status(308, host, "/a?b").headers["location"], f"https://{host}/a?b")
        everybody = {"whitelist-source-range": "0.0.0.0/0,::/0"}
        self.ingress("solver", host, pattern(CHALLENGE, "cm-acme-http-solver-a"), annotations=everybody)
        self.site.until_answer(solver, host, CHALLENGE)
        _, ca = self.secured(host)
        self.assertIn('Basic realm="Staff"', self.until_status(401, host, ca=ca).headers["www-authenticate"])
        self.assertNotIn("authorization", self.echo(host, headers=login("ann:secret"), ca=ca))
        self.assertEqual(self.site.answer(host, headers=login("bob:wrong"), ca=ca), 401)
        self.site.patch("Secret", "shop/users", stringData={"auth": USERS.replace("ann", "eve")})
        self.until_status(401, host, headers=login("ann:secret"), ca=ca)
        self.until_status(200, host, headers=login("eve:secret"), ca=ca)
        self.site.patch("Secret", "shop/users", stringData={"auth": USERS})
        self.until_status(200, host, headers=login("ann:secret"), ca=ca)
        self.site.patch("Ingress", "shop/staff", metadata=annotated({"auth-type": None}))
        self.until_status(200, host, ca=ca)

    def test_unknown_restriction_closes_only_its_own_paths(self) -> None:
        self.ingress("open", "mixed.test", path("/", "web"), annotations={"custom-http-errors": "404"})
        self.ingress("snippet", "mixed.test", path("/admin", "web"), annotations={"configuration-snippet": "auth_basic on;"})
        self.ingress("office", "mixed.test", path("/office", "web"), annotations={"whitelist-source-range": "192.0.2.7/24, ::1"})
        for target, answer in {"/admin/x": 503, "/Admin": 503, "/office": 403, "/": self.web}.items():
            self.site.until_answer(answer, "mixed.test", target)
        self.until_event("shop/snippet", "PathsClosed: all paths get 503 because of `configuration-snippet`")
        self.until_event("shop/open", "IgnoredAnnotation: `custom-http-errors`")
        done = check("--json", "-n", "shop", KUBECONFIG=str(self.site.cluster.home / "kubeconfig"))
        found = verdicts(done)
        self.assertEqual([found[f"shop/{name}"] for name in ("office", "open", "snippet")], ["same", "loses", "fails"])
        self.assertEqual(done.returncode, 1)

    def test_cors_and_rate_limit(self) -> None:
        annotations = {"enable-cors": "true", "cors-allow-origin": "https://app.test", "limit-rpm": "1", "limit-burst-multiplier": "2"}
        self.ingress("unlimited", "api.test", path("/", "web"), annotations={"enable-cors": "true"})
        self.ingress("api", "api.test", path("/api", "other"), annotations=annotations)
        self.site.until_answer(self.other, "api.test", "/api")
        responses = [self.site.request("api.test", "/api", {"origin": "https://app.test"}) for _ in range(6)]
        self.assertEqual((responses[0].status, responses[-1].status), (200, 429))
        self.assertEqual(responses[0].headers["access-control-allow-origin"], "https://app.test")
        self.assertEqual(responses[0].headers["access-control-allow-credentials"], "true")
        unlimited = self.until_status(200, "api.test", headers={"origin": "https://any.test"})
        self.assertEqual(unlimited.headers["access-control-allow-origin"], "*")

    def test_affinity_cookie(self) -> None:
        annotations = {"affinity": "cookie", "session-cookie-name": "route", "session-cookie-max-age": "172800"}
        self.ingress("sticky", "sticky.test", path("/app", "web"), annotations=annotations)
        pair, _, attributes = self.until_status(200, "sticky.test", "/app").headers["set-cookie"].partition("; ")
        self.assertEqual((pair.partition("=")[0], attributes), ("route", "Path=/app; Max-Age=172800; HttpOnly"))
        self.assertIsNone(self.site.request("sticky.test", "/app", {"cookie": pair}).headers["set-cookie"])

    def test_canary(self) -> None:
        host = "canary.test"
        tls, ca = self.secured(host)
        self.ingress("stable", host, path("/", "web"), tls=tls)
        annotations = {"canary": "true", "canary-by-header": "X-New", "canary-by-cookie": "new", "canary-weight": "50"}
        self.ingress("canary", host, path("/", "other"), annotations=annotations)
        self.site.until_answer(self.other, host, headers={"x-new": "always"}, ca=ca)
        eventually("the canary has an address", lambda: self.site.get("Ingress", "shop/canary")["status"]["loadBalancer"])
        for headers, answers in [
            ({"x-new": "never", "cookie": "new=always"}, {self.web}),
            ({"x-new": "maybe", "cookie": "new=always"}, {self.other}),
            ({}, {self.web, self.other}),
        ]:
            self.assertEqual({self.site.answer(host, headers=headers, ca=ca) for _ in range(30)}, answers, headers)
        self.assertEqual(self.site.answer(host, headers={"x-new": "always"}), 308)

    def test_authorizer(self) -> None:
        guard = self.site.service("shop/guard")

        class Guard(guard.RequestHandlerClass):
            def do_GET(self) -> None:
                is_known = self.path == "/oauth2/auth" and self.headers["cookie"] == "session=1"
                self.wfile.write(b"HTTP/1.1 %d -\r\nx-user: ann\r\ncontent-length: 0\r\n\r\n" % (200 if is_known else 401))

        guard.RequestHandlerClass = Guard
        self.ingress("guard", "own.test", path("/oauth2", "guard"))
        annotations = {"auth-signin": "https://$host/oauth2/start?rd=$escaped_request_uri", "auth-response-headers": "X-User"}
        for name, url in [("own", "https://$host"), ("inner", "http://guard.shop.svc.cluster.local")]:
            host = f"{name}.test"
            self.ingress(name, host, path("/", "echo"), annotations=annotations | {"auth-url": f"{url}/oauth2/auth"})
            self.assertEqual(self.echo(host, headers={"cookie": "session=1", "x-user": "forged"})["x-user"], "ann")
            self.assertEqual(self.site.answer(host), 401)
            self.assertEqual(self.site.request(host, "/a", {"accept": "text/html"}).headers["location"], "/oauth2/start?rd=%2Fa")

    def test_authorizer_for_nginx(self) -> None:
        outpost = self.site.service("shop/outpost")

        class Outpost(outpost.RequestHandlerClass):
            def do_GET(self) -> None:
                seen = f"{self.headers['x-original-url']} {self.headers['x-forwarded-host']}"
                self.wfile.write(f"HTTP/1.1 200 -\r\nx-seen: {seen}\r\ncontent-length: 0\r\n\r\n".encode())

        outpost.RequestHandlerClass = Outpost
        annotations = {
            "auth-url": "http://outpost.shop.svc/outpost.goauthentik.io/auth/nginx",
            "auth-response-headers": "Set-Cookie,X-authentik-username",
            "auth-snippet": "proxy_set_header X-Forwarded-Host $http_host;",
            "configuration-snippet": "auth_request_set $seen $upstream_http_x_seen; proxy_set_header X-Asked $seen;",
        }
        self.ingress("sso", "sso.test", path("/", "echo"), annotations=annotations)
        seen = self.echo("sso.test", "/a?b", headers={"x-original-url": "/open", "x-asked": "forged"})
        self.assertEqual(seen["x-asked"], "http://sso.test/a?b sso.test")

    def test_snippets_and_aliases(self) -> None:
        annotations = {
            "configuration-snippet": 'more_set_headers "X-Frame-Options: DENY"; proxy_set_header X-Uri $request_uri;',
            "server-snippet": "location /metrics { deny all; } location = /up { return 200 ok; } if ($http_x_bot) { return 429; }",
            "upstream-vhost": "$service_name.$namespace.svc:$service_port",
            "server-alias": "second.test",
            "from-to-www-redirect": "true",
        }
        self.ingress("first", "first.test", path("/", "echo"), annotations=annotations)
        for host in "first.test", "second.test":
            seen = self.echo(host, "/a?b")
            self.assertEqual((seen["host"], seen["x-uri"]), ("echo.shop.svc:80", "/a?b"))
            self.assertEqual(self.site.request(host).headers["x-frame-options"], "DENY")
            self.assertEqual([self.site.answer(host, target) for target in ("/metrics2", "/%4Detrics", "/up")], [403, 403, "ok"])
            self.assertEqual(self.site.answer(host, headers={"x-bot": "1"}), 429)
        self.assertEqual(self.until_status(308, "www.first.test", "/a?b").headers["location"], "http://first.test/a?b")

    def test_rewrite_with_groups(self) -> None:
        self.ingress("groups", "groups.test", pattern("/v([0-9]+)-(.*)", "echo"), annotations={"rewrite-target": "/api/$2?v=$1"})
        self.assertEqual(self.echo("groups.test", "/V12-a%20b?c")["path"], "/api/a%20b?v=12&c")
        self.assertEqual([self.site.answer("groups.test", target) for target in ("/vx-a", "/v1-../admin")], [404, 400])

    def test_client_certificates(self) -> None:
        ann, eve = (self_signed(self.directory, name) for name in ("ann", "eve"))
        self.site.create("Secret", "shop/clients", stringData={"ca.crt": ann[0].read_text()})
        annotations = {"auth-tls-secret": "shop/clients", "auth-tls-pass-certificate-to-upstream": "true"}
        forged = {"ssl-client-verify": "SUCCESS", "ssl-client-subject-dn": "CN=root"}
        for mode in "optional", "on":
            host = f"{mode}.test"
            tls, ca = self.secured(host)
            self.ingress(f"mutual-{mode}", host, path("/", "echo"), annotations=annotations | {"auth-tls-verify-client": mode}, tls=tls)
            seen = self.echo(host, headers=forged, ca=ca, identity=ann)
            self.assertEqual([seen[name] for name in forged], ["SUCCESS", "CN=ann"])
            self.assertEqual(unquote(seen["ssl-client-cert"]), ann[0].read_text())
            for identity in None, eve:
                if mode == "on":
                    self.assertEqual(self.site.answer(host, headers=forged, ca=ca, identity=identity), 401)
                else:
                    seen = self.echo(host, headers=forged, ca=ca, identity=identity)
                    self.assertEqual([seen.get(name) for name in forged], ["NONE", None])
        self.site.delete("Secret", "shop/clients")
        self.until_status(503, host, ca=ca, identity=ann)

    def test_depth_of_client_certificates(self) -> None:
        names = ["root", "upper", "lower", "leaf"]
        for issuer, name in zip([None, *names], names, strict=False):
            command = f"openssl req -x509 -newkey ed25519 -nodes -subj /CN={name} -keyout {name}.key -out {name}.pem"
            command += f" -addext basicConstraints=critical,CA:{'FALSE' if name == 'leaf' else 'TRUE'}"
            command += f" -CA {issuer}.pem -CAkey {issuer}.key" if issuer else ""
            subprocess.run(command.split(), cwd=self.directory, capture_output=True, check=True)
        root, *chain = ((self.directory / f"{name}.pem").read_text() for name in names)
        identity = self.directory / "chain.pem", self.directory / "leaf.key"
        identity[0].write_text("".join(reversed(chain)))
        self.site.create("Secret", "shop/root", stringData={"ca.crt": root})
        for depth, status in ("2", 200), ("1", 401):
            host = f"depth-{depth}.test"
            tls, ca = self.secured(host)
            annotations = {"auth-tls-secret": "shop/root", "auth-tls-verify-depth": depth}
            self.ingress(f"depth-{depth}", host, path("/", "web"), annotations=annotations, tls=tls)
            self.until_status(status, host, ca=ca, identity=identity)

    def test_tls_to_backends_is_verified_only_on_request(self) -> None:
        pod, certificate = self.tls_service("secure", "secure.shop.svc")
        self.site.create("Secret", "shop/ca", stringData={"ca.crt": certificate.read_text()})
        verified = {"proxy-ssl-verify": "on", "proxy-ssl-secret": "shop/ca"}
        for name, more, answer in [("lax", {}, pod), ("strict", verified, pod), ("wrong", verified | {"proxy-ssl-name": "x.test"}, 502)]:
            self.ingress(name, f"{name}.test", path("/", "secure"), annotations={"backend-protocol": "HTTPS"} | more)
            self.site.until_answer(answer, f"{name}.test")

    def test_passthrough_answers_challenges(self) -> None:
        pod, certificate = self.tls_service("vault", "vault.test")
        self.ingress("vault", "vault.test", path("/", "vault"), annotations={"ssl-passthrough": "true", "backend-protocol": "HTTPS"})
        self.site.until_answer(pod, "vault.test", ca=certificate)
        self.ingress("vault-solver", "vault.test", pattern(CHALLENGE, "other"))
        self.site.until_answer(self.other, "vault.test", CHALLENGE)
        self.assertEqual([self.site.answer("vault.test"), self.site.answer("vault.test", ca=certificate)], [308, pod])

    def test_host_changes_its_mode_although_the_new_service_has_no_pods(self) -> None:
        pod, certificate = self.tls_service("sealed", "opening.test")
        self.site.create("Service", "shop/podless", spec={"ports": [{"port": 80}]})
        self.ingress("sealing", "sealing.test", path("/", "web"))
        self.ingress("opening", "opening.test", path("/", "sealed"), annotations={"ssl-passthrough": "true"})
        self.site.until_answer(self.web, "sealing.test")
        self.site.until_answer(pod, "opening.test", ca=certificate)
        for name, passthrough, status in ("sealing", "true", 308), ("opening", "false", 503):
            with self.subTest(name):
                spec = {"rules": [{"host": f"{name}.test", "http": {"paths": [path("/", "podless")]}}]}
                self.site.patch("Ingress", f"shop/{name}", metadata=annotated({"ssl-passthrough": passthrough}), spec=spec)
                self.site.until_answer(status, f"{name}.test")
                tenant = self.site.tenant_api("GET", f"/v1/tenants/{name}.test")
                self.assertEqual([tenant.get("rollout"), tenant.get("failed_change")], [None, None])

    def test_deleted_ingress_is_closed_although_the_remaining_one_has_no_pods(self) -> None:
        self.site.create("Service", "shop/empty", spec={"ports": [{"port": 80}]})
        # The removal of its rate limit needs stages.
        self.ingress("leaving", "leaving.test", path("/old", "other"), annotations={"limit-rps": "1000"})
        self.ingress("staying", "leaving.test", path("/new", "empty"))
        self.site.until_answer(self.other, "leaving.test", "/old")
        self.site.until_answer(503, "leaving.test", "/new")
        self.site.delete("Ingress", "shop/leaving")

        def is_rolled_out() -> bool:
            tenant = self.site.tenant_api("GET", "/v1/tenants/leaving.test")
            assert "budgets" not in tenant["document"] and not tenant.get("rollout"), tenant
            return True

        eventually("the rate limit is removed", is_rolled_out)
        self.assertEqual(self.site.answer("leaving.test", "/old"), 404)


class Check(unittest.TestCase):
    YAML = """# Source: chart/templates/ingress.yaml
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {name}
  annotations:
    nginx.ingress.kubernetes.io/ssl-redirect: false
    nginx.ingress.kubernetes.io/{annotation}
spec:
  ingressClassName: nginx
  tls: [{{hosts: [{name}.test], secretName: elsewhere}}]
  rules:
  - host: {name}.test
    http:
      paths:
      - {{path: /, pathType: Prefix, backend: {{service: {{name: web, port: {{number: 80}}}}}}}}
---
replicas: 3
---
"""

    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def manifest(self, name: str, annotation: str = "proxy-body-size: 8m") -> str:
        return self.YAML.format(name=name, annotation=annotation)

    def test_exit_status_says_what_is_lost(self) -> None:
        for annotation, statuses, line in [
            ("proxy-read-timeout: 600", [0, 0], "same   default/a"),
            ("mirror-target: https://b.test", [1, 0], "`mirror-target` is ignored"),
            ("server-snippet: |\n      auth_basic on;", [1, 1], "503 because of `server-snippet`"),
        ]:
            runs = [check("-", *flags, stdin=self.manifest("a", annotation)) for flags in ([], ["--allow-losses"])]
            self.assertEqual([done.returncode for done in runs], statuses, runs)
            self.assertIn(line, runs[0].stdout)
        self.assertEqual(check("-", stdin="replicas: 3").returncode, 2)
        self.assertEqual(check("-", "--class=other", stdin=self.manifest("a")).returncode, 2)
        self.assertEqual(check(self.directory / "missing.yaml").returncode, 2)

    def test_directory_with_files_as_people_save_them(self) -> None:
        def item(name: str) -> dict:
            rules = [{"host": f"{name}.test", "http": {"paths": [path("/", "web")]}}]
            return {"metadata": {"name": name, "namespace": "shop"}, "spec": {"rules": rules}}

        kind = {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress"}
        (self.directory / "deep").mkdir()
        (self.directory / "deep/loop").symlink_to(self.directory)
        (self.directory / "deep/two.yml").write_text(self.manifest("a") + self.manifest("b"))
        (self.directory / "windows.yaml").write_text(self.manifest("c"), encoding="utf-16", newline="\r\n")
        (self.directory / "list.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": [kind | item("d")]}))
        (self.directory / "raw.json").write_text(json.dumps(kind | {"kind": "IngressList", "items": [item("e")]}))
        (self.directory / "jq.json").write_text(json.dumps(kind | item("f")) + json.dumps(kind | item("g")))
        (self.directory / "README.md").write_text("{{")
        expected = dict.fromkeys([*(f"default/{name}" for name in "abc"), *(f"shop/{name}" for name in "defg")], "same")
        done = check(self.directory, "--json")
        self.assertEqual((done.returncode, verdicts(done)), (0, expected), done.stderr)
        (self.directory / "template.yaml").write_text("{{- if .Values.ingress }}\nkind: Ingress\n{{- end }}\n")
        done = check(self.directory, "--json")
        self.assertEqual((done.returncode, verdicts(done)), (2, expected))
        self.assertRegex(done.stderr, "template.yaml: .*helm template")
        (self.directory / "Chart.yaml").write_text("name: shop")
        done = check(self.directory, "--json")
        self.assertEqual((done.returncode, verdicts(done)), (2, expected))
        self.assertRegex(done.stderr, r"\Aerror: .*: it is a chart; .*helm template`\n\Z")

    def test_route_with_the_policy_of_another_vendor(self) -> None:
        route = """apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: a}
spec: {parentRefs: [{name: edge}], hostnames: [a.test], rules: [{filters: null, backendRefs: [{name: web, port: 80}]}]}
---
"""
        policy = "{kind: SecurityPolicy, metadata: {name: login}, spec: {targetRefs: [{kind: Gateway, name: edge}]}}"
        known = policy.replace("{kind", "{apiVersion: gateway.envoyproxy.io/v1alpha1, kind", 1)
        for text, status, line in [
            (route, 0, "same   default/a (HTTPRoute)"),
            (route + policy, 1, "default/login is ignored"),
            (route + known, 1, "fails  default/a (HTTPRoute)"),
        ]:
            done = check("-", stdin=text)
            self.assertEqual(done.returncode, status, done)
            self.assertIn(line, done.stdout)

    def test_secret_in_the_files_is_checked_but_not_shown(self) -> None:
        ingress = self.manifest("a", f"auth-type: basic\n    {PREFIX}auth-secret: users")
        for users, verdict in [(USERS, "same"), (USERS + "eve:hunter2", "loses"), ("eve:hunter2", "fails")]:
            secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "users"}, "stringData": {"auth": users}}
            done = check("-", "--json", stdin=ingress + json.dumps(secret))
            self.assertEqual(verdicts(done), {"default/a": verdict})
            self.assertNotIn("hunter2", done.stdout + done.stderr)
