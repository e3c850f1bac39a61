"""Measures how soon routes are served and have their statuses. It needs optimised programs and an idle machine."""

import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from controlled import ControllerCase, rule
from harness import TIMEOUT_S, eventually
from traffic import Load

ROUTES = 1000


class Goals(ControllerCase):
    def seconds_until_served(self, name, pod):
        began = time.monotonic()
        self.site.route(f"shop/{name}", f"{name}.test", rule("web"))
        while self.site.answer(f"{name}.test") != pod and time.monotonic() < began + TIMEOUT_S:
            time.sleep(0.01)
        return time.monotonic() - began

    def accepted_routes(self):
        parents = [route.get("status", {}).get("parents") for route in self.site.get("HTTPRoute", "shop/")["items"]]
        return sum(each[0]["conditions"][0]["status"] == "True" for each in parents if each)

    def test_goals(self):
        site = self.site
        site.install_gateway_api()
        site.gateway("shop/edge")
        pod = site.service("shop/web").name
        self.seconds_until_served("steady", pod)
        with Load(lambda: [site.node.address], "steady.test"):
            alone = [self.seconds_until_served(f"early-{number}", pod) for number in range(10)]
        # The routes exist before their Gateway, so the time that the API server takes to create them does not count.
        with ThreadPoolExecutor(8) as threads:
            list(threads.map(lambda n: site.route(f"shop/r{n}", f"r{n}.test", rule("web"), gateway="many"), range(ROUTES)))
        writes = site.metric("status_writes_total")
        began = time.monotonic()
        site.gateway("shop/many")
        eventually("the statuses are being written", lambda: site.metric("status_writes_total") >= writes + ROUTES)
        eventually("all routes are accepted", lambda: self.accepted_routes() == ROUTES + len(alone) + 1)
        statuses = time.monotonic() - began
        with Load(lambda: [site.node.address], "steady.test"):
            among = [self.seconds_until_served(f"late-{number}", pod) for number in range(10)]
        for what, times in ("alone", alone), (f"among {ROUTES}", among):
            print(f"\na new route {what}: median {statistics.median(times):.2f} s, at most {max(times):.2f} s", end="")
        print(f"\n{ROUTES} statuses: {statuses:.1f} s")
        self.assertLess(max(alone + among), 1)
        self.assertLess(statuses, 10)
