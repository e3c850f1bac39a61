"""Nodes predict the demand after the loss of a region, and keep their forecasts only where they may."""

import base64
import http.client
import json
import math
import struct
import threading
import time

from harness import ANYWHERE, TIMEOUT_S, Case, Echo, EchoServer, Fleet, Node, eventually
from test_outages import Eureka, settings
from traffic import demand, route_apps, until_backends

RULES = """residency = { allow = ["country:DE", "country:IE"], fallback = [["country:US"]] }
route = [
  { path_prefix = "/pinned", residency.allow = ["country:DE"] },
  { path_prefix = "/overseas", residency = { allow = ["country:DE"], fallback = [["country:US"]] } },
]
spill = false
pools.us-east.backends = ["10.245.1.1:8080"]
pools.eu-west.limits.requests_max = 10
"""
BACKEND = "10.245.1.1:8080"
DAY_SLOTS = 288


class Streaming(Echo):
    """Never finishes a response."""

    def do_GET(self) -> None:
        self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nx")
        self.close_connection = True
        self.rfile.read()


def rising_model() -> str:
    """Returns a stored model that has been right, and by which 1 + demand quadruples in each quarter of this hour."""
    first = int(time.time()) // 300 - 2
    daily = [min((slot - first) % DAY_SLOTS, 20) * math.log(4) / 3 + 2 for slot in range(DAY_SLOTS)]
    weights, score = [1, 0, 0], [500, 1000, 50, 200]
    numbers = daily + [-1] * (7 * DAY_SLOTS) + [0] * 12 + weights + score
    return base64.b64encode(struct.pack(f"<{len(numbers)}f", *numbers)).decode()


class Capacity(Case):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        route_apps()

    def setUp(self) -> None:
        server = self.enterContext(EchoServer(("10.245.1.1", 8080), Streaming))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.shutdown)
        self.enterContext(Eureka(8761, {"shop": ["10.245.1.1"]}))
        self.fleet = self.enterContext(Fleet(self.directory / self._testMethodName, settings("all")))

    def open(self, node: Node, paths: list[str]) -> None:
        for path in paths:
            connection = http.client.HTTPConnection(node.http_address, timeout=TIMEOUT_S)
            self.addCleanup(connection.close)
            connection.request("GET", f"{path}/stream", headers={"host": "shop.test"})
            self.assertEqual(self.enterContext(connection.getresponse()).status, 200)

    def test_predicted_demand_follows_the_rules_and_is_what_arrives(self) -> None:
        self.fleet.add_tenant("shop", RULES, backend=BACKEND)
        self.fleet.start()
        central, west, east = self.fleet
        movable = [""] * 6 + ["/overseas"] * 4
        self.open(central, movable + ["/pinned"] * 5)
        self.open(west, [""] * 3)

        def is_predicted() -> bool:
            pools = east.get_json("/v1/capacity")["pools"]
            rows = {row["region"]: (row["failover"], row["failover_from"], row["sufficient"]) for row in pools}
            expected = {"eu-central": (18, "eu-west", None), "eu-west": (9, "eu-central", True), "us-east": (4, "eu-central", None)}
            self.assertEqual(rows, expected)
            scaled = west.get_json("/v1/demand?tenant=shop&failover=true")
            return (scaled["demand"], scaled["failover"], scaled["capacity"]) == (3, 9, 10)

        eventually("the loss is predicted", is_predicted)
        self.assertEqual(east.call("GET", "/v1/capacity?tenant=nobody").status, 404)
        central.kill()
        west.until("the region is lost", lambda: west.usable_peers() == 1)
        self.open(west, movable)
        self.assertEqual([demand(node, "shop")["demand"] for node in (west, east)], [9, 4])

    def test_forecast_outlasts_a_restart_but_not_a_move(self) -> None:
        self.fleet.add_tenant("shop", ANYWHERE, backend="eureka:shop")
        self.fleet.start()
        node = self.fleet["eu-central-1"]
        file = node.home / "data/demand"
        until_backends(node, "shop", [BACKEND])
        self.open(node, [""] * 2)
        self.assertFalse(file.exists(), "nobody has read the demand")
        self.assertEqual(demand(node, "shop")["expected"], 2)
        eventually("the failover is exported", lambda: node.metric("graticule_pool_failover_demand{", 'to="eu-west"') > 1.9)
        saved = json.loads(eventually("the series is saved", file.read_text))

        node.kill()
        saved["pools"][0]["model"] = rising_model()
        file.write_text(json.dumps(saved))
        node.start()
        node.until_ready()
        forecast = eventually("the series is restored", lambda: demand(node, "shop").get("forecast"))
        self.assertEqual(forecast, {"nodes": 1, "error_percent": 5, "baseline_error_percent": 20})
        self.assertEqual(demand(node, "shop")["expected"], 3)
        eventually("it is exported", lambda: node.metric("graticule_pool_expected_demand{") == 3)

        self.fleet.add_tenant("shop", 'residency.allow = ["country:IE"]', backend="eureka:shop", version=2)
        eventually("the series is deleted", lambda: "shop" not in file.read_text())
