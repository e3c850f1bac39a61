"""Discovery from a real Eureka server."""

import json
from urllib.request import Request, urlopen

from harness import ANYWHERE, TIMEOUT_S, Case, Fleet, Process, eventually
from traffic import App, Load, post, route_apps, source, until_backends, until_served

URL = "http://127.0.0.1:8761/eureka"


class Eureka(Case):
    def test_pool_follows_instances_and_outlasts_the_server(self):
        route_apps()
        server = self.start_server()
        settings = f'discovery.eureka = {{ url = "{URL}", interval = "1s" }}'
        fleet = self.enterContext(Fleet(self.directory, settings, ("eu-central", "us-east")))
        fleet.add_tenant("api", f'{ANYWHERE}\npools.eu-central.balance = "weighted"', backend="eureka:API")
        fleet.start()
        node, edge = fleet.nodes
        first, second = [self.enterContext(App(f"10.245.1.{number}")) for number in (1, 2)]
        eventually("an unknown application is no error", lambda: source(node, "api")["state"] == "current")

        register("10.245.1.1")
        until_backends(node, "api", [first.name])
        call("DELETE", "apps/API/10.245.1.1")
        until_backends(node, "api", [])

        register("10.245.1.3", status="STARTING")
        register("10.245.1.4", port={"$": 8080, "@enabled": "false"})
        register("10.245.1.1")
        register("10.245.1.2", metadata={"weight": "3"})
        until_backends(node, "api", [first.name, second.name])
        until_served(edge, "api", [first, second])
        self.assertAlmostEqual([post(node.address, "api.test") for _ in range(100)].count(first.name), 25, delta=5)

        with Load(lambda: [node.address, edge.address], "api.test") as load:
            call("PUT", "apps/API/10.245.1.1/status?value=OUT_OF_SERVICE")
            until_backends(node, "api", [second.name])
            server.kill()
            eventually("the failure is shown", lambda: source(node, "api")["state"] == "failing")
            load.until_served_by([second.name])
            self.start_server()
            eventually("the restart is noticed", lambda: "restart" in source(node, "api")["last_error"])
            load.until_served_by([second.name])

    def start_server(self):
        server = Process(
            self.directory / "eureka.log",
            *("java", "-XX:TieredStopAtLevel=1", "Registry", "--server.address=127.0.0.1", "--server.port=8761"),
            *("--eureka.client.register-with-eureka=false", "--eureka.client.fetch-registry=false"),
            *("--eureka.instance.hostname=localhost", "--eureka.server.use-read-only-response-cache=false"),
        )
        self.enterContext(server).until("Eureka is ready", lambda: call("GET", "apps"))
        return server


def register(address, **fields):
    instance = {
        "instanceId": address,
        "app": "API",
        "hostName": "unresolvable.test",
        "ipAddr": address,
        "status": "UP",
        "port": {"$": 8080, "@enabled": "true"},
        "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
    }
    call("POST", "apps/API", json.dumps({"instance": instance | fields}).encode())


def call(method, path, body=None):
    request = Request(f"{URL}/{path}", body, {"content-type": "application/json"}, method=method)
    with urlopen(request, timeout=TIMEOUT_S) as response:
        return response.read()
