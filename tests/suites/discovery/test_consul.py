"""Discovery from a real Consul agent with ACLs, by its HTTP API and by its DNS."""

import json
from urllib.request import Request, urlopen

from harness import ANYWHERE, TIMEOUT_S, Case, Fleet, Process, eventually
from traffic import App, Load, post, route_apps, source, until_backends, until_served

TOKEN = "test-token"
BACKENDS = {
    **{name: f"consul:{name}" for name in ("addresses", "health", "named", "restart", "light", "heavy")},
    **{f"{name}-srv": f"srv:{name}.service.consul." for name in ("ten", "health", "addresses", "light", "heavy", "many")},
    "ten": "ten.service.consul.:8080",
    "tagged": "consul:tagged:blue",
}


class Consul(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        route_apps()
        cls.config = cls.directory / "consul.json"
        cls.consul = Process(
            cls.directory / "consul.out", "consul", "agent", "-dev", "-bind=127.0.0.1", f"-config-file={cls.config}"
        )
        cls.addClassCleanup(cls.consul.kill)
        cls.start_consul()
        cls.token = cls.directory / "token"
        cls.token.write_text(TOKEN + "\n")
        # A DNS name that does not exist is asked for less and less often, so these exist before the nodes start.
        for number in range(1, 11):
            register("ten", f"10.245.1.{number}")
        for port in range(8000, 8100):
            register("many", "10.245.2.1", port)
        for address, port in ("", 8081), ("fd00::1", 8080), ("10.245.3.1", 0):
            register("addresses", address, port)
        for service, weight in ("light", 1), ("heavy", 20_000):
            register(service, "10.245.4.1", Weights={"Passing": weight, "Warning": 1})
            register(service, "10.245.4.2", Weights={"Passing": 3 * weight, "Warning": 1})
        settings = f'discovery.consul = {{ url = "http://127.0.0.1:8500", token_file = "{cls.token}" }}\n'
        fleet = cls.enterClassContext(
            Fleet(cls.directory, settings + 'dns.servers = ["127.0.0.1:8600"]', ("eu-central", "us-east"))
        )
        for tenant, backend in BACKENDS.items():
            fleet.add_tenant(tenant, f'{ANYWHERE}\npools.eu-central.balance = "weighted"', backend=backend)
        fleet.start()
        cls.node, cls.edge = fleet.nodes

    @classmethod
    def start_consul(cls):
        # DNS queries have the default token.
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"master": TOKEN, "default": TOKEN}}
        cls.config.write_text(
            json.dumps({"disable_update_check": True, "node_name": "agent", "primary_datacenter": "dc1", "acl": acl})
        )
        cls.consul.start()
        cls.consul.until("Consul has a leader", lambda: json.loads(call("GET", "health/service/consul")))

    def expect(self, tenant, *apps):
        until_backends(self.node, tenant, [app.name for app in apps])
        until_served(self.edge, tenant, apps)

    def app(self, *address):
        return self.enterContext(App(*address))

    def test_dns_yields_all_of_ten_instances(self):
        apps = [self.app(f"10.245.1.{number}") for number in range(1, 11)]
        self.expect("ten", *apps)
        self.expect("ten-srv", *apps)

    def test_srv_yields_more_instances_than_fit_a_datagram(self):
        until_backends(self.node, "many-srv", [f"10.245.2.1:{port}" for port in range(8000, 8100)])

    def test_empty_and_ipv6_addresses_are_used_and_port_zero_is_not(self):
        apps = self.app("127.0.0.1", 8081), self.app("fd00::1")
        self.expect("addresses", *apps)
        self.expect("addresses-srv", *apps)

    def test_address_can_be_a_name(self):
        register("named", "agent.node.consul", 8082)
        self.expect("named", self.app("127.0.0.1", 8082))

    def test_small_and_large_weights_keep_their_ratio(self):
        apps = self.app("10.245.4.1"), self.app("10.245.4.2")
        for tenant in "light", "heavy", "light-srv", "heavy-srv":
            with self.subTest(tenant):
                self.expect(tenant, *apps)
                served = [post(self.node.address, f"{tenant}.test") for _ in range(100)]
                self.assertAlmostEqual(served.count(apps[0].name), 25, delta=5)

    def test_pool_follows_health_checks(self):
        app = self.app("10.245.5.1")
        register("health", "10.245.5.1", Check={"CheckID": "alive", "TTL": "1h"})
        for state in "pass", "warn":
            call("PUT", f"agent/check/{state}/alive")
            self.expect("health", app)
            self.expect("health-srv", app)
            call("PUT", "agent/check/fail/alive")
            self.expect("health")
            self.expect("health-srv")

    def test_tag_selects_instances(self):
        register("tagged", "10.245.6.1", Tags=["green"])
        register("tagged", "10.245.6.2", Tags=["blue"])
        self.expect("tagged", self.app("10.245.6.2"))

    # Its name sorts last, because the agent forgets all services.
    def test_watch_survives_a_refused_token_and_a_restart_with_a_lower_index(self):
        register("restart", "10.245.7.1")
        self.expect("restart", self.app("10.245.7.1"))
        new = self.app("10.245.7.2")
        with Load(lambda: [self.node.address, self.edge.address], "restart.test"):
            self.token.write_text("unknown")
            self.consul.kill()
            self.start_consul()
            eventually("the token is refused", lambda: "403" in (source(self.node, "restart")["last_error"] or ""))
            register("restart", "10.245.7.2")
            self.token.write_text(TOKEN)
            self.expect("restart", new)


def register(service, address, port=8080, **fields):
    instance = {"ID": f"{service}-{address}-{port}", "Name": service, "Address": address, "Port": port}
    call("PUT", "agent/service/register", json.dumps(instance | fields).encode())


def call(method, path, body=None):
    with urlopen(Request(f"http://127.0.0.1:8500/v1/{path}", body, method=method), timeout=TIMEOUT_S) as response:
        return response.read()
