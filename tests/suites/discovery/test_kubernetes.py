"""Discovery from a real API server. Requests arrive in the pool's region, and through a tunnel."""

import time

from cluster import EXAMPLES, Cluster, endpoint, kubectl
from harness import ANYWHERE, Case, Fleet, eventually
from kubelet import Kubelet
from traffic import App, Load, demand, receive, route_apps, send, source, until_backends, until_served

WAIT = 'wait_for_backends = "5m"'
# The keys of each tenant's pool, whose backend is the port `http` of the Service with the tenant's name.
POOLS = {
    **{name: [] for name in ("api", "restart", "ports", "moved", "leaving", "families", "before", "after")},
    "burst": [WAIT, 'check.path = "/"'],
    "early": [WAIT],
    "ended": [WAIT],
    "impatient": [WAIT],
    "slow": [WAIT, 'response_timeout = "3s"'],
}


class Kubernetes(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        route_apps()
        cls.cluster = cls.enterClassContext(Cluster(cls.directory))
        cls.cluster.start_controllers()
        cls.kubelet = cls.enterClassContext(Kubelet(cls.cluster))
        kubectl("create", "namespace", "shop")
        kubectl("apply", "-f", EXAMPLES / "app.yaml")
        cls.cluster.authorize("first")
        fleet = cls.enterClassContext(Fleet(cls.directory, cls.cluster.settings(), ("eu-central", "us-east")))
        for tenant, keys in POOLS.items():
            rules = "\n".join([ANYWHERE, *(f"pools.eu-central.{key}" for key in ['balance = "round-robin"', *keys])])
            fleet.add_tenant(tenant, rules, backend=f"kubernetes:shop/{tenant}:http")
        fleet.add_tenant("unnamed", backend="kubernetes:shop/unnamed")
        fleet.start()
        cls.node, cls.edge = fleet.nodes
        cls.addresses = [node.address for node in fleet.nodes]

    def expect(self, tenant, *apps):
        until_backends(self.node, tenant, [app.name for app in apps])
        until_served(self.edge, tenant, apps)

    def app(self, *address):
        return self.enterContext(App(*address))

    def until_waiting(self, tenant, count):
        eventually(f"{count} requests wait", lambda: demand(self.node, tenant)["waiting"] == count)

    def test_rolling_update_loses_no_request(self):
        kubectl("rollout", "status", "deployment/api")
        old = self.kubelet.apps()
        until_backends(self.node, "api", old)
        with Load(lambda: self.addresses, "api.test") as load:
            load.until_served_by(old)
            # The new pods have another port behind the same name, so they are in another slice.
            patch = '[{"op": "replace", "path": "/spec/template/spec/containers/0/ports/0/containerPort", "value": 8081}]'
            kubectl("patch", "deployment/api", "--type=json", "--patch", patch)
            kubectl("rollout", "status", "deployment/api")
            eventually("the old pods have ended", lambda: not old & self.kubelet.apps())
            until_backends(self.node, "api", self.kubelet.apps())
            load.until_served_by(self.kubelet.apps())

    # Its name sorts last, because the controllers take long to reconnect.
    def test_watch_survives_a_restart_of_the_api_server_and_a_new_token(self):
        old = self.app("10.245.2.1")
        new = self.app("10.245.2.2")
        self.cluster.add_slice("restart-old", "restart", [endpoint("10.245.2.1")])
        self.expect("restart", old)
        with Load(lambda: self.addresses, "restart.test") as load:
            kubectl("delete", "rolebinding", "first")
            self.cluster.server.kill()
            eventually("the addresses age", lambda: source(self.node, "restart")["age_s"])
            self.assertGreater(self.node.metric("graticule_discovery_age_seconds{"), 0)
            self.cluster.start_server()
            eventually("the token is refused", lambda: "403" in source(self.node, "restart")["last_error"])
            self.assertRegex(self.node.admin("status"), "kubernetes:shop/.*403")
            self.cluster.add_slice("restart-new", "restart", [endpoint("10.245.2.2")])
            self.cluster.delete_slice("restart-old")
            load.until_served_by([old.name])
            self.cluster.authorize("second")
            self.expect("restart", new)
        eventually("the source has recovered", lambda: source(self.node, "restart")["state"] == "current")

    def test_only_the_named_port_is_used(self):
        other = [endpoint("10.245.3.2")]
        self.cluster.add_slice("ports-null", "ports", other, ports=None)
        self.cluster.add_slice("ports-empty", "ports", None)
        self.cluster.add_slice("ports-partial", "ports", other, ports=[{"name": "http"}, {"port": 8080}])
        ports = [{"name": "metrics", "port": 9090}, {"name": "http", "port": 3000}]
        self.cluster.add_slice("ports", "ports", [endpoint("10.245.3.1"), endpoint("10.245.3.3", ready=False)], ports=ports)
        self.expect("ports", self.app("10.245.3.1", 3000))

    def test_only_port_needs_no_name(self):
        self.cluster.add_slice("unnamed", "unnamed", [endpoint("10.245.4.1")], ports=[{"port": 8080}])
        self.expect("unnamed", self.app("10.245.4.1"))

    def test_address_is_used_while_any_slice_has_it_ready(self):
        apps = [self.app(f"10.245.5.{number}") for number in (1, 2, 3)]
        self.cluster.add_slice("moved-a", "moved", [endpoint("10.245.5.1"), endpoint("10.245.5.3")])
        self.cluster.add_slice("moved-b", "moved", [endpoint("10.245.5.1")])
        ended = endpoint("10.245.5.1", ready=False, serving=False, terminating=True)
        self.cluster.add_slice("moved-c", "moved", [ended, endpoint("10.245.5.2")])
        self.expect("moved", *apps)
        self.cluster.delete_slice("moved-a")
        self.expect("moved", *apps[:2])

    def test_terminating_endpoint_is_the_last_resort(self):
        terminating = endpoint("10.245.6.1", ready=False, serving=True, terminating=True)
        self.cluster.add_slice("leaving", "leaving", [terminating, endpoint("10.245.6.2")])
        self.expect("leaving", self.app("10.245.6.2"))
        self.cluster.change_slice("leaving", endpoints=[terminating])
        self.expect("leaving", self.app("10.245.6.1"))
        self.cluster.change_slice("leaving", endpoints=None)
        self.expect("leaving")

    def test_dual_stack_pod_is_one_backend(self):
        pod = {"targetRef": {"kind": "Pod", "name": "one"}}
        self.cluster.add_slice("families-6", "families", [endpoint("fd00::1") | pod], addressType="IPv6")
        self.expect("families", self.app("fd00::1"))
        self.cluster.add_slice("families-4", "families", [endpoint("10.245.7.1") | pod])
        self.expect("families", self.app("10.245.7.1"))

    def test_relabelled_slice_leaves_its_service(self):
        app = self.app("10.245.8.1")
        self.cluster.add_slice("relabelled", "before", [endpoint("10.245.8.1")])
        self.expect("before", app)
        self.cluster.change_slice("relabelled", metadata={"labels": {"kubernetes.io/service-name": "after"}})
        self.expect("after", app)
        self.expect("before")

    def test_burst_waits_for_the_first_endpoint_each_time(self):
        self.assertEqual(demand(self.node, "burst")["demand"], 0)
        for address in "10.245.9.1", "10.245.9.2":
            requests = [send(self.addresses[number % 2], "burst.test", f" {number}") for number in range(256)]
            self.until_waiting("burst", 256)
            app = self.app(address)
            self.cluster.add_slice("burst", "burst", [endpoint(address)])
            self.assertEqual([receive(request) for request in requests], [f"{app.name} {number}" for number in range(256)])
            self.cluster.delete_slice("burst")
            self.expect("burst")

    def test_requests_wait_for_a_ready_endpoint_to_listen(self):
        requests = [send(address, "early.test") for address in self.addresses]
        self.until_waiting("early", 2)
        self.cluster.add_slice("early", "early", [endpoint("10.245.10.1")])
        until_backends(self.node, "early", ["10.245.10.1:8080"])
        time.sleep(0.5)
        app = self.app("10.245.10.1")
        self.assertEqual([receive(request) for request in requests], [app.name] * 2)

    def test_requests_wait_after_the_last_pod_has_closed_its_port(self):
        self.cluster.add_slice("ended", "ended", [endpoint("10.245.12.1", ready=False, serving=True, terminating=True)])
        until_backends(self.node, "ended", ["10.245.12.1:8080"])
        requests = [send(address, "ended.test") for address in self.addresses]
        self.until_waiting("ended", 2)
        app = self.app("10.245.12.2")
        self.cluster.change_slice("ended", endpoints=[endpoint("10.245.12.2")])
        self.assertEqual([receive(request) for request in requests], [app.name] * 2)

    def test_clients_that_leave_stop_waiting(self):
        requests = [send(address, "impatient.test", body) for address in self.addresses for body in ("", "body")]
        self.until_waiting("impatient", len(requests))
        for request in requests:
            request.close()
        self.until_waiting("impatient", 0)

    def test_waiting_does_not_count_as_response_time(self):
        requests = [send(address, "slow.test") for address in self.addresses]
        self.until_waiting("slow", 2)
        time.sleep(4)
        app = self.app("10.245.11.1")
        self.cluster.add_slice("slow", "slow", [endpoint("10.245.11.1")])
        self.assertEqual([receive(request) for request in requests], [app.name] * 2)
