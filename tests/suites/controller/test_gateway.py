"""The controller in one cluster: the Gateway API, failures, and mistakes that other controllers have made."""

import signal
from urllib.error import HTTPError

from controlled import CONTROLLER_NAME, HTTP, PLAN, ControllerCase, rule, secret_data
from harness import eventually, self_signed
from traffic import Load


class Gateway(ControllerCase):
    flags = ("--publish-service=shop/nodes",)

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        site = cls.site
        site.create("Service", "shop/nodes", spec={"type": "LoadBalancer", "ports": [{"port": 80}]})
        cls.assign_addresses([{"ip": "192.0.2.1"}])
        cls.web, cls.other = (site.service(f"shop/{name}").name for name in ("web", "other"))
        backend = {"service": {"name": "web", "port": {"number": 80}}}
        rules = [{"host": "early.test", "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}]
        site.create("Ingress", "shop/early", spec={"ingressClassName": "graticule", "rules": rules})
        # The controller works without the definitions, and all tests depend on its noticing them later.
        site.until_answer(cls.web, "early.test")
        site.install_gateway_api()
        site.gateway("shop/edge")

    @classmethod
    def assign_addresses(cls, addresses):
        cls.site.patch("Service", "shop/nodes", status={"loadBalancer": {"ingress": addresses}})

    def serve(self, name, *rules, **options):
        self.site.route(f"shop/{name}", f"{name}.test", *(rules or [rule("web")]), **options)
        self.site.until_condition(f"shop/{name}", "Accepted")

    def load(self, host):
        return Load(lambda: [self.site.node.address], host)

    def test_changes_of_a_route_are_in_force_when_accepted_and_fail_no_request(self):
        self.serve("busy")
        self.assertEqual(self.site.answer("busy.test"), self.web)
        with self.load("busy.test"):
            for service, pod in [("other", self.other), ("web", self.web)] * 3:
                self.site.patch("HTTPRoute", "shop/busy", spec={"rules": [rule(service)]})
                self.site.until_condition("shop/busy", "Accepted")
                self.assertEqual(self.site.answer("busy.test"), pod)
        self.site.delete("HTTPRoute", "shop/busy")
        self.site.until_answer(404, "busy.test")

    def test_security_policy_of_another_vendor_closes_its_route(self):
        site, group = self.site, "gateway.envoyproxy.io"
        self.serve("guarded")
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        versions = [{"name": "v1alpha1", "served": True, "storage": True, "schema": schema}]
        spec = {"group": group, "scope": "Namespaced", "names": {"kind": "SecurityPolicy", "plural": "securitypolicies"}}
        definition = {"metadata": {"name": f"securitypolicies.{group}"}, "spec": spec | {"versions": versions}}
        site.cluster.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
        policies = f"/apis/{group}/v1alpha1/namespaces/shop/securitypolicies"
        policy = {"apiVersion": f"{group}/v1alpha1", "kind": "SecurityPolicy", "metadata": {"name": "login"}}
        policy["spec"] = {"targetRefs": [{"kind": "HTTPRoute", "name": "guarded"}], "oidc": {}}
        eventually("the kind is served", lambda: site.cluster.call("POST", policies, policy))
        site.until_condition("shop/guarded", "UnsupportedPolicy")
        site.until_answer(500, "guarded.test")
        site.cluster.call("DELETE", f"{policies}/login")
        site.until_answer(self.web, "guarded.test")

    def test_refused_rule_closes_only_its_own_requests(self):
        self.serve("shared")
        self.site.route("shop/careless", "shared.test", rule("other", "/careless"), rule("other", "/fine"))
        self.site.until_answer(self.other, "shared.test", "/careless")
        filters = [{"type": "RequestHeaderModifier", "requestHeaderModifier": {"set": [{"name": "via", "value": "x"}]}}]
        rules = [rule("other", "/careless", filters=filters), rule("other", "/fine")]
        self.site.patch("HTTPRoute", "shop/careless", spec={"rules": rules})
        self.assertIn("via", self.site.until_condition("shop/careless", "UnsupportedValue")["message"])
        answers = [self.site.answer("shared.test", target) for target in ("/careless", "/fine", "/")]
        self.assertEqual(answers, [500, self.other, self.web])
        eventually("there is an Event", lambda: self.site.events("shop/careless"))
        self.site.patch("HTTPRoute", "shop/shared", spec={"rules": [rule("other")]})
        self.site.until_condition("shop/shared", "Accepted")
        self.assertEqual(self.site.answer("shared.test"), self.other)

    def test_team_cannot_lift_a_restriction_of_its_plan(self):
        self.site.create("Namespace", "bank", {"labels": {PLAN: "private"}})
        self.site.service("bank/web")
        self.site.route("bank/private", "private.test", rule("web"))
        self.site.until_condition("bank/private", "Accepted")
        self.site.route("shop/visitor", "private.test", rule("web", "/open"))
        self.site.until_condition("shop/visitor", "PlanConflict")
        self.assertEqual([self.site.answer("private.test", target) for target in ("/", "/open")], [403, 403])

    def test_host_whose_new_plan_is_refused_is_closed(self):
        self.site.create("Namespace", "typo")
        pod = self.site.service("typo/web").name
        self.site.route("typo/web", "typo.test", rule("web"))
        self.site.until_answer(pod, "typo.test")
        self.site.patch("Namespace", "typo", metadata={"labels": {PLAN: "privat"}})
        self.site.until_condition("typo/web", "PublicationRefused")
        self.assertEqual(self.site.answer("typo.test"), 503)
        self.site.patch("Namespace", "typo", metadata={"labels": {PLAN: None}})
        self.site.until_answer(pod, "typo.test")

    def test_service_without_pods_stays_published(self):
        self.serve("idle")
        self.site.create("Service", "shop/idle", spec={"ports": [{"port": 80}]})
        self.site.patch("HTTPRoute", "shop/idle", spec={"rules": [rule("idle")]})
        self.site.until_condition("shop/idle", "ResolvedRefs", "ResolvedRefs")
        self.assertIn(self.site.answer("idle.test"), (502, 503))

    def test_certificate_is_issued_renewed_and_removed(self):
        https = {"name": "https", "protocol": "HTTPS", "port": 443, "tls": {"certificateRefs": [{"name": "tls"}]}}
        self.site.gateway("shop/secure", HTTP, https)
        first, renewed = (self_signed(self.directory / name, "secure.test") for name in ("first", "renewed"))
        self.site.create("Secret", "shop/tls", type="kubernetes.io/tls", data=secret_data(None, first[1]))
        redirect = {"type": "RequestRedirect", "requestRedirect": {"scheme": "https"}}
        challenge = "/.well-known/acme-challenge/token"
        routes = [("to-https", "http", {"filters": [redirect]}), ("solver", "http", rule("other", challenge))]
        for name, listener, own in [*routes, ("secure", "https", rule("web"))]:
            spec = {"parentRefs": [{"name": "secure", "sectionName": listener}], "hostnames": ["secure.test"], "rules": [own]}
            self.site.create("HTTPRoute", f"shop/{name}", spec=spec)
            self.site.until_condition(f"shop/{name}", "Accepted")
        self.assertEqual([self.site.answer("secure.test", target) for target in ("/", challenge)], [302, self.other])
        for certificate, key in first, renewed:
            self.site.patch("Secret", "shop/tls", data=secret_data(certificate, key))
            self.site.until_answer(self.web, "secure.test", ca=certificate)
        self.site.delete("Secret", "shop/tls")
        eventually("the certificate is removed", lambda: self.is_missing("/v1/tenants/secure.test/certificate"))

    def is_missing(self, target):
        try:
            self.site.tenant_api("GET", target)
        except HTTPError as error:
            return error.code == 404
        return False

    def test_changed_listener_and_class_reach_an_unchanged_route(self):
        self.site.gateway("shop/moving")
        self.serve("moving", gateway="moving")
        self.site.patch("Gateway", "shop/moving", spec={"listeners": [HTTP | {"hostname": "elsewhere.test"}]})
        self.site.until_condition("shop/moving", "NoMatchingListenerHostname")
        self.site.until_answer(404, "moving.test")
        self.site.patch("Gateway", "shop/moving", spec={"listeners": [HTTP]})
        self.site.until_condition("shop/moving", "Accepted")
        (own,) = self.site.get("HTTPRoute", "shop/moving")["status"]["parents"]
        foreign = own | {"controllerName": "other.test/controller"}
        self.site.patch("HTTPRoute", "shop/moving", status={"parents": [foreign, own]})
        self.site.patch("Gateway", "shop/moving", spec={"gatewayClassName": "other"})
        self.site.until_answer(404, "moving.test")
        eventually("only its entry is gone", lambda: self.site.get("HTTPRoute", "shop/moving")["status"]["parents"] == [foreign])

    def test_tenants_that_others_change_or_remove_are_restored(self):
        self.serve("restored")
        self.site.tenant_api("DELETE", "/v1/tenants/restored.test")
        self.site.until_answer(self.web, "restored.test")

    def test_restart_keeps_statuses_and_removes_only_its_own_leftovers(self):
        site = self.site
        for name in "kept", "leftover":
            self.serve(name)
        document = site.tenant_api("GET", "/v1/tenants/kept.test")["document"]
        manual = {key: document[key] for key in ("plan", "within_plan", "content", "named_pools")}
        site.tenant_api("PUT", "/v1/tenants/manual.test", manual | {"match": [{"host": "manual.test"}]}, site.node.region)
        resources = [("HTTPRoute", "shop/kept"), ("Gateway", "shop/edge"), ("Ingress", "shop/early")]
        version = site.tenant_api("GET", "/v1/tenants/kept.test")["version"]
        with self.load("kept.test"):
            site.controller.kill()
            site.delete("HTTPRoute", "shop/leftover")
            self.assign_addresses(None)
            before = [site.get(*resource) for resource in resources]
            site.controller.start()
            site.until_answer(404, "leftover.test")
            site.route("shop/manual", "manual.test", rule("other"))
            site.until_condition("shop/manual", "HostConflict")
        after = [site.get(*resource) for resource in resources]
        self.assign_addresses([{"ip": "192.0.2.1"}])
        self.assertEqual(after[0], before[0])
        self.assertEqual(after[1]["status"]["addresses"], [{"type": "IPAddress", "value": "192.0.2.1"}])
        self.assertEqual(after[2]["status"], {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}})
        self.assertEqual(site.tenant_api("GET", "/v1/tenants/kept.test")["version"], version)
        self.assertEqual(site.tenant_api("GET", "/v1/tenants/manual.test")["document"]["named_pools"], manual["named_pools"])
        self.assertEqual(site.answer("manual.test"), 404, "only the hosts of the controller need no proof")

    def test_second_replica_takes_over(self):
        with self.site.new_controller() as standby:
            standby.until("it is running", lambda: self.site.metric("leader", standby) == 0)
            self.site.controller.stop()
            self.serve("takeover")
            self.assertEqual(self.site.metric("leader", standby), 1)
            standby.stop()
        self.site.controller.start()
        self.site.controller.until("it leads again", lambda: self.site.metric("leader"))

    def test_replica_that_has_missed_a_removal_does_not_undo_it(self):
        self.serve("missed")
        with self.site.new_controller() as standby:
            standby.until("it is running", lambda: self.site.metric("leader", standby) == 0)
            self.serve("before-pause")
            standby.child.send_signal(signal.SIGSTOP)
            self.site.delete("HTTPRoute", "shop/missed")
            self.site.until_answer(404, "missed.test")
            self.site.controller.stop()
            standby.child.send_signal(signal.SIGCONT)
            self.serve("after-pause")
            standby.stop()
        self.site.controller.start()
        self.site.controller.until("it leads again", lambda: self.site.metric("leader"))
        published = [line for line in standby.log.read_text().splitlines() if "published a tenant" in line]
        self.assertTrue(any("after-pause.test" in line for line in published), published)
        self.assertFalse(any("missed.test" in line for line in published), published)

    def test_unpublished_route_is_not_accepted(self):
        token = self.site.cluster.home / "admin-token"
        token.write_text("revoked")
        self.addCleanup(token.write_text, self.site.node.region)
        self.site.route("shop/unpublished", "unpublished.test", rule("web"))
        self.assertEqual(self.site.until_condition("shop/unpublished", "Pending")["status"], "Unknown")
        eventually("a metric shows it", lambda: self.site.metric("failing_tenants"))
        token.write_text(self.site.node.region)
        self.site.until_condition("shop/unpublished", "Accepted")

    # Its name sorts last, because the watches take long to reconnect.
    def test_without_the_api_server_requests_are_served_and_nothing_is_removed(self):
        site = self.site
        self.serve("outage")
        with self.load("outage.test") as load:
            site.cluster.server.kill()
            eventually("the controller stops leading", lambda: site.metric("leader") == 0)
            site.controller.kill()
            site.controller.start()
            load.until_served_by([self.web])
            site.cluster.start_server()
            eventually("the definitions are served", lambda: site.get("HTTPRoute", "shop/outage"))
            self.serve("recovered")
        self.assertEqual(site.get("HTTPRoute", "shop/outage")["status"]["parents"][0]["controllerName"], CONTROLLER_NAME)
