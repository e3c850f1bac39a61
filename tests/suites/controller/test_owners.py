"""Several teams in one cluster: who keeps a host and its certificate, and what a platform shares with all of them."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from controlled import CONTROLLER_NAME, HTTP, PLAN, ControllerCase, rule, secret_data
from harness import Process, eventually, self_signed, tail

CHALLENGE = "/.well-known/acme-challenge/token"
SOLVER = "cm-acme-http-solver-a"


class Owners(ControllerCase):
    """`shop`, `blog` and `bank` have different plans, and that of `bank` keeps the tests' clients out."""

    flags = ("--publish-address=192.0.2.1", "--host-retention=1h")
    pods: dict[str, str]

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        for name, plan in ("blog", "eu"), ("bank", "private"):
            cls.site.create("Namespace", name, {"labels": {PLAN: plan}})
        cls.site.install_gateway_api()
        cls.pods = {name: cls.site.service(f"{name}/web").name for name in ("shop", "blog", "bank")}

    def ingress(self, name: str, host: str | None, *paths: str, service: str = "web", **spec: object) -> None:
        backend = {"service": {"name": service, "port": {"number": 80}}}
        http = {"paths": [{"path": path, "pathType": "ImplementationSpecific", "backend": backend} for path in paths]}
        self.site.create("Ingress", name, spec={"ingressClassName": "graticule", "rules": [{"host": host, "http": http}]} | spec)

    def secret(self, host: str) -> tuple[list, Path]:
        """Returns `tls` for a new Secret in `shop`, and its certificate."""
        certificate, key = self_signed(self.directory, host)
        self.site.create("Secret", f"shop/{host}", type="kubernetes.io/tls", data=secret_data(certificate, key))
        return [{"hosts": [host], "secretName": host}], certificate

    def until_event(self, name: str, reason: str) -> None:
        eventually(f"{name} is told {reason}", lambda: any(event.startswith(reason) for event in self.site.events(name)))

    @contextlib.contextmanager
    def successor(self, retention: str) -> Iterator[Process]:
        """Replaces the controller for the rest of a test."""
        self.site.controller.stop()
        self.addCleanup(self.site.controller.start)
        self.site.flags = (self.flags[0], f"--host-retention={retention}")
        with self.site.new_controller() as controller:
            yield controller
            controller.stop()

    def test_host_and_certificate_outlast_the_ingress_its_secret_and_the_controller(self) -> None:
        site, host = self.site, "kept.test"
        tls, ca = self.secret(host)
        self.ingress("shop/kept", host, "/", tls=tls)
        site.until_answer(self.pods["shop"], host, ca=ca)
        self.ingress("blog/copy", host, "/checkout")
        self.until_event("blog/copy", "PlanConflict")
        self.until_event("shop/kept", "HostContested")
        self.assertEqual(site.answer(host, "/checkout", ca=ca), self.pods["shop"])
        site.controller.stop()
        site.delete("Ingress", "shop/kept")
        site.delete("Secret", f"shop/{host}")
        site.controller.start()
        site.until_answer(404, host, "/checkout", ca=ca)
        self.ingress("shop/kept", host, "/", tls=tls)
        site.until_answer(self.pods["shop"], host, "/checkout", ca=ca)
        site.patch("Namespace", "blog", metadata={"annotations": {"graticule.example/hosts": host}})
        self.until_event("shop/kept", "HostReserved")
        site.until_answer(self.pods["blog"], host, "/checkout")

    def test_redirect_and_rule_without_a_host_leave_later_hosts_their_plans(self) -> None:
        site = self.site
        site.gateway("shop/edge", HTTP | {"hostname": "*.apps.test"})
        site.route("shop/redirect", "*.apps.test", {"filters": [{"type": "RequestRedirect", "requestRedirect": {"scheme": "https"}}]})
        self.ingress("shop/hostless", None, "/any")
        site.until_answer(302, "unknown.apps.test")
        site.until_answer(self.pods["shop"], "unknown.test", "/any")
        for name, answer in ("blog", self.pods["blog"]), ("bank", 403):
            site.route(f"{name}/app", f"{name}.apps.test", rule("web", "/app"))
            self.ingress(f"{name}/own", f"{name}.test", "/app")
            for host in f"{name}.apps.test", f"{name}.test":
                site.until_answer(answer, host, "/app")
        self.assertEqual([site.answer(host, "/any") for host in ("blog.apps.test", "blog.test")], [302, 404])

    def test_only_the_challenge_skips_the_networks_of_the_plan(self) -> None:
        solver = self.site.service(f"bank/{SOLVER}").name
        self.ingress("bank/vault", "vault.test", "/")
        self.site.until_answer(403, "vault.test", CHALLENGE)
        self.ingress("bank/solver", "vault.test", CHALLENGE, service=SOLVER)
        self.site.until_answer(solver, "vault.test", CHALLENGE)
        self.assertEqual({self.site.answer("vault.test", target) for target in ("/", f"{CHALLENGE}2", f"{CHALLENGE}/a")}, {403})

    def test_host_has_500_paths_with_tls(self) -> None:
        tls, ca = self.secret("many.test")
        self.ingress("shop/many", "many.test", *(f"/p{number}" for number in range(500)), tls=tls)
        for target in "/p0", "/p499":
            self.site.until_answer(self.pods["shop"], "many.test", target, ca=ca)

    def test_host_passes_on_without_a_further_change(self) -> None:
        self.ingress("shop/old", "moved.test", "/")
        self.site.until_answer(self.pods["shop"], "moved.test")
        self.ingress("blog/new", "moved.test", "/")
        with self.successor("2s"):
            self.site.delete("Ingress", "shop/old")
            self.site.until_answer(self.pods["blog"], "moved.test")

    def test_tenants_stay_when_the_class_goes_first(self) -> None:
        site = self.site
        self.ingress("shop/early", "early.test", "/")
        site.until_answer(self.pods["shop"], "early.test")
        version = site.tenant_api("GET", "/v1/tenants/early.test")["version"]
        for kind in "IngressClass", "GatewayClass":
            site.delete(kind, "graticule")
        self.ingress("shop/late", "late.test", "/")
        site.until_answer(self.pods["shop"], "late.test")
        with self.successor("1h") as successor:
            successor.until("it waits for a class", lambda: "no class selects" in tail(successor.log))
            site.create("IngressClass", "graticule", spec={"controller": CONTROLLER_NAME})
            site.create("GatewayClass", "graticule", spec={"controllerName": CONTROLLER_NAME})
            self.ingress("shop/last", "last.test", "/")
            site.until_answer(self.pods["shop"], "last.test")
        self.assertEqual(site.tenant_api("GET", "/v1/tenants/early.test")["version"], version)
