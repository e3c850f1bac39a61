"""Requests and readiness while pods, nodes and registries come and go. The registry is a stand-in for two Eureka servers."""

import contextlib
import json
import threading
from http.server import BaseHTTPRequestHandler
from urllib.error import HTTPError

from harness import ANYWHERE, Case, EchoServer, Fleet, Node, eventually
from traffic import App, demand, post, receive, route_apps, send, source, until_backends

WAIT = 'wait_for_backends = "5m"'
IN_GERMANY = 'residency.allow = ["country:DE"]'


class Eureka(EchoServer):
    """Lists `instances`, which are addresses by application. It refuses the paths that begin with one in `refused`."""

    def __init__(self, port: int, instances: dict[str, list[str]]) -> None:
        super().__init__(("127.0.0.1", port), Listing)
        self.instances = instances
        self.refused: set[str] = set()
        threading.Thread(target=self.serve_forever, args=(0.1,), daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class Listing(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        addresses = self.server.instances.get(self.path.rsplit("/", 1)[1].lower())
        is_refused = self.path.startswith(tuple(self.server.refused))
        self.send_response(503 if is_refused else 200 if addresses else 404)
        self.end_headers()
        listed = [{"ipAddr": each, "status": "UP", "port": {"$": 8080, "@enabled": "true"}} for each in addresses or []]
        self.wfile.write(json.dumps({"application": {"instance": listed}}).encode())

    def log_message(self, *_: object) -> None:
        pass


def settings(path: str) -> str:
    """Names both servers as Spring does. Each node has a path of its own, so that a server can refuse it."""
    return f'discovery.eureka = {{ url = "http://127.0.0.1:8761/{path}/, http://127.0.0.1:8762/{path}/", interval = "1s" }}'


class Outages(Case):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        route_apps()
        cls.instances = {"api": ["10.245.1.1"], "ended": ["10.245.2.1"], "deaf": ["10.245.3.1"]}
        cls.servers = [cls.enterClassContext(Eureka(port, cls.instances)) for port in (8761, 8762)]
        cls.app = cls.enterClassContext(App("10.245.1.1"))
        cls.fleet = fleet = cls.enterClassContext(Fleet(cls.directory, settings("first"), ("eu-central", "us-east")))
        for tenant in "api", "ended", "handed", "relayed", "full":
            fleet.add_tenant(tenant, f"{IN_GERMANY}\npools.eu-central.{WAIT}", backend=f"eureka:{tenant}")
        fallback = 'residency = { allow = ["country:DE"], fallback = [["country:US"]] }'
        pools = f'pools.eu-central.{WAIT}\npools.us-east.backends = ["{cls.app.name}"]'
        fleet.add_tenant("moved", f"{fallback}\n{pools}", backend="eureka:moved")
        for tenant, wait in ("absent", ', wait_for_backends = "1s"'), ("deaf", ""):
            pools = f'named_pools.canary.eu-central = {{ backends = ["eureka:{tenant}"]{wait} }}\n'
            pools += f'named_pools.stable.eu-central.backends = ["{cls.app.name}"]\n'
            split = 'content = [{ path_prefix = "/", split = { canary = 1000, stable = 1 } }]'
            fleet.add_tenant(tenant, f"{ANYWHERE}\n{pools}{split}", backend="10.245.9.9:1")
        fleet.start()
        cls.node, cls.edge = fleet.nodes

    def second_node(self) -> Node:
        """Starts another node in the region of the first."""
        name = f"second-{len(list(self.directory.glob('second-*'))) + 1}"
        return self.enterContext(self.fleet.extra_node("eu-central", "127.0.0.21", name, settings("second")))

    def reasons(self, node: Node) -> list[str]:
        try:
            return json.loads(node.get("/v1/ready"))["reasons"]
        except HTTPError as error:
            return json.load(error)["reasons"]

    def refuse(self, *paths: str) -> None:
        for server in self.servers:
            server.refused = set(paths)

    def test_request_leaves_a_canary_that_does_not_start_or_listen(self) -> None:
        for node in self.fleet.nodes:
            for tenant in "absent", "deaf":
                self.assertEqual(receive(send(node.address, f"{tenant}.test", " body")), f"{self.app.name} body")

    def test_request_waits_if_the_last_instance_has_ended_but_is_listed(self) -> None:
        requests = [send(node.address, "ended.test") for node in self.fleet.nodes]
        eventually("both wait", lambda: demand(self.node, "ended")["waiting"] == 2)
        self.instances["ended"] = ["10.245.2.2"]
        with App("10.245.2.2") as app:
            self.assertEqual([receive(request) for request in requests], [app.name] * 2)

    def test_refused_requests_count_as_demand(self) -> None:
        with contextlib.ExitStack() as waiting:
            for _ in range(256):
                waiting.callback(send(self.node.address, "full.test").close)
            eventually("the queue is full", lambda: demand(self.node, "full")["waiting"] == 256)
            with self.assertRaisesRegex(AssertionError, "503.*overloaded"):
                post(self.edge.address, "full.test")
            self.assertEqual(demand(self.node, "full")["demand"], 257)

    def test_instance_outlasts_one_server_and_the_restart_of_both(self) -> None:
        self.addCleanup(self.refuse)
        self.servers[0].instances = {}
        self.instances["api"].append("10.245.1.2")
        until_backends(self.node, "api", ["10.245.1.1:8080", "10.245.1.2:8080"])
        self.instances["api"].pop()
        until_backends(self.node, "api", [self.app.name])
        self.refuse("/")
        eventually("both are down", lambda: source(self.node, "api")["state"] == "failing")
        self.servers[1].instances = {}
        self.refuse()
        eventually("the restart is noticed", lambda: "restart" in source(self.node, "api")["last_error"])
        self.assertEqual(post(self.edge.address, "api.test"), self.app.name)
        for server in self.servers:
            server.instances = self.instances
        eventually("it has registered", lambda: source(self.node, "api")["state"] == "current")

    def test_waiting_requests_leave_a_draining_node(self) -> None:
        second = self.second_node()
        second.until_ready()
        eventually("all are connected", lambda: self.edge.usable_peers() == 2)
        self.edge.admin("cordon", self.node.name)
        moved, handed = [send(second.address, f"{tenant}.test", " body") for tenant in ("moved", "handed")]
        relayed = send(self.edge.address, "relayed.test", " body")
        for tenant in "moved", "handed", "relayed":
            eventually("it waits", lambda tenant=tenant: demand(second, tenant)["waiting"] == 1)
        self.edge.admin("uncordon", self.node.name)
        second.child.terminate()
        self.assertEqual(receive(moved), f"{self.app.name} body")
        for tenant in "handed", "relayed":
            eventually("it waits at the peer", lambda tenant=tenant: self.node.metric(f'graticule_pool_demand{{tenant="{tenant}"'))
            self.instances[tenant] = ["10.245.1.1"]
        self.assertEqual([receive(handed), receive(relayed)], [f"{self.app.name} body"] * 2)
        self.assertEqual(second.child.wait(), 0)

    # Its name sorts last, because it restarts the first node.
    def test_without_endpoints_a_node_is_unready_only_while_a_peer_has_them(self) -> None:
        self.refuse("/second")
        second = self.second_node()
        second.until("it gives way", lambda: self.reasons(second) == ["endpoints-missing"])
        self.assertEqual([post(self.edge.address, "api.test") for _ in range(20)], [self.app.name] * 20)
        self.refuse("/")
        self.node.stop()
        second.until_ready()
        self.node.start()
        self.node.until_ready()
        self.assertEqual(self.reasons(second), [])
        self.refuse("/first")
        eventually("the other gives way", lambda: self.reasons(self.node) == ["endpoints-missing"])
        self.refuse()
        self.node.until_ready()
