"""The call log and the daily totals, through the tenant API: each call once, only where it may be, and within its room."""

import itertools
import re
import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from case import DECRYPTED_ANYWHERE, EU_ONLY, PortalCase, write
from harness import TIMEOUT_S, Node, eventually
from steps import create_application, issue_key, opened, request_access, succeeded

ROOM = 1 << 20
# The requests that a flood sends without waiting for a response.
BURST = 100
IRISH_ONLY = {"allow": ["country:IE"]}
PORTAL = 'match = [{ host = "{id}.api.test" }]\nresidency.allow = ["any"]\nportal.host = "{id}.portal.test"\n'
REGION_BY_PATH = '[named_pools.{0}.{0}]\nbackends = ["127.0.0.1:3000"]\n[[content]]\npath_prefix = "/in/{0}"\npool = "{0}"\n'
PLANS = {
    # Every edge may record, and all but one relay.
    "cached": PORTAL + 'pools.eu-west.backends = ["127.0.0.1:3000"]\ncache = { default_ttl = "1h" }\n',
    # Nothing listens there.
    "broken": PORTAL + 'pools.eu-west.backends = ["127.0.0.1:3999"]\n',
    "limited": PORTAL + 'pools = "app"\nbudgets.all = { rate = "1/h", burst = 1 }\n',
    "split": PORTAL + 'pools = "app"\nroute = [{ path_prefix = "/eu", residency = { allow = ["set:EU"], receive = "any" } }]\n',
    "open": PORTAL + 'pools = "app"\n',
}


class Calls(PortalCase):
    calls = f"calls.bytes_max = {ROOM}"
    markers = itertools.count()

    @classmethod
    def prepare(cls) -> None:
        # Only the serving node records a call, and a busy node may prefer another region. These paths leave it no choice.
        by_path = "".join(REGION_BY_PATH.format(node.region) for node in cls.fleet.nodes)
        for name, plan in PLANS.items():
            write(cls.fleet.documents / f"plans/{name}.toml", plan + (by_path if name in ("split", "open") else ""))

    def key(self, tenant: str, consumer: str = "shop") -> str:
        self.change("PUT", f"{tenant}/consumers/{consumer}", {"scopes": ["orders", "invoices"], "keys": []})
        return self.change("POST", f"{tenant}/consumers/{consumer}/keys", {})["key"]

    def send(self, tenant: str, request_id: str, path: str = "/", node: Node | None = None, **more: Any) -> int:
        """Uses POST unless told otherwise, because a busy machine can make an edge repeat a GET."""
        more = {"method": "POST"} | more
        return self.request(tenant, path, node=node, headers={"x-request-id": request_id}, **more).status

    def serve_at(self, node: Node, tenant: str, request_id: str) -> None:
        self.assertEqual(self.send(tenant, request_id, f"/in/{node.region}", node), 200)

    def ask(self, path: str, node: Node | None = None, **query: object) -> Any:
        """Returns a response with the data of all running nodes."""
        stopped = [one.name for one in self.fleet.nodes if one not in self.running_nodes()]

        def attempt() -> Any:
            status, answer = self.call("GET", f"{path}?{urlencode(query)}", node=node or self.irish)
            assert status == 200, answer
            answer = answer.get("daily", answer)
            assert [missing["node"] for missing in answer["missing_nodes"]] == stopped, answer
            return answer

        return eventually(f"all nodes have answered for {path}", attempt)

    def logged(self, tenant: str, count: int, node: Node | None = None, **query: object) -> list[Any]:
        """Returns the calls, oldest first, when there are at least so many."""

        def attempt() -> list[Any]:
            calls = self.ask(f"{tenant}/calls", node, **query)["calls"]
            assert len(calls) >= count, calls
            return [calls[::-1]]

        return eventually(f"{tenant} has {count} calls", attempt)[0]

    def settled(self, tenant: str, count: int) -> list[Any]:
        """Like `logged`, and waits for a later call at each node, so that a duplicate would have arrived too."""
        marker = f"marker-{next(self.markers)}"
        witness = self.witness()
        for node in self.running_nodes():
            self.serve_at(node, witness, marker)
        self.logged(witness, len(self.running_nodes()), request_id=marker)
        return self.logged(tenant, count)

    @classmethod
    def witness(cls) -> str:
        return "witness" if cls.call("GET", "witness")[0] == 200 else cls.sign_up("witness", "open")

    def total(self, tenant: str) -> int:
        return self.ask(f"{tenant}/usage")["total"]["requests"]

    def gaps(self, path: str) -> list[tuple[str, str]]:
        answer = self.ask(path)
        self.assertEqual(answer["complete"], "gaps" not in answer)
        return [(gap["cause"], gap["region"]) for gap in answer.get("gaps", [])]

    def until_deleted(self, node: Node, tenant: str) -> None:
        eventually(f"{node.name} has no file of {tenant}", lambda: not files(node, tenant))

    @contextmanager
    def stopped(self, node: Node, crash: bool = False) -> Iterator[None]:
        node.kill() if crash else node.stop()
        try:
            yield
        finally:
            node.start()
            for one in self.fleet.nodes:
                one.until_ready()
                one.until("all tunnels are usable", lambda one=one: one.usable_peers() == len(self.fleet.nodes) - 1)

    def test_relayed_call_is_recorded_by_the_serving_node_alone(self) -> None:
        tenant = self.sign_up(residency=IRISH_ONLY | DECRYPTED_ANYWHERE)
        key = self.key(tenant)
        self.sign_in(tenant, node=self.irish).get("/apis")
        self.assertEqual(self.send(tenant, "unknown-key", "/v1/orders", self.american, key="gk_wrong"), 401)
        self.logged(tenant, 1)
        self.assertEqual(self.send(tenant, "relayed", "/v1/orders/7?secret=1", self.american, key=key, method="GET"), 200)
        self.assertEqual(self.send(tenant, "invalid", "/v1/orders?limit=0", self.german, key=key, method="GET"), 400)
        forwarded, relayed, invalid = self.settled(tenant, 3)
        self.assertEqual((forwarded["request_id"], forwarded["operation"]), ("unknown-key", "createOrder"))
        self.assertGreater(relayed.pop("duration_us"), 0)
        self.assertLess(relayed.pop("time_us"), invalid["time_us"])
        self.assertRegex(relayed.pop("time"), r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z$")
        self.assertRegex(relayed.pop("key"), r"^key-[0-9a-f]{16}$")
        names = {"consumer": "shop", "api": "orders", "operation": "getOrder", "method": "GET", "request_id": "relayed"}
        places = {"receiving": {"region": "us-east", "country": "US"}, "serving": {"region": "eu-west", "country": "IE"}}
        self.assertEqual(relayed, names | places | {"status": 200, "cached": False})
        self.assertEqual((invalid["status"], invalid["reason"], invalid["operation"]), (400, "request-invalid", "listOrders"))
        self.assertEqual(files(self.american, tenant) + files(self.german, tenant), [])
        rows = self.ask(f"{tenant}/locations")["rows"]
        ways = sorted((row["receiving_country"], row.get("serving_country", ""), row["requests"]) for row in rows)
        self.assertEqual(ways, [("DE", "IE", 1), ("US", "", 1), ("US", "IE", 1)])

    def test_call_on_a_forwarded_connection_is_received_where_it_is_decrypted(self) -> None:
        tenant = self.sign_up(plan="open", residency=IRISH_ONLY)
        self.assertEqual(self.send(tenant, "forwarded", node=self.american), 200)
        (call,) = self.settled(tenant, 1)
        self.assertEqual((call["receiving"]["region"], call["serving"]["region"]), ("eu-west", "eu-west"))
        self.assertEqual(files(self.american, tenant), [])

    def test_cache_records_its_hits_and_the_serving_node_the_miss(self) -> None:
        tenant = self.sign_up(plan="cached")
        for request_id in ("miss", "hit"):
            self.assertEqual(self.send(tenant, request_id, node=self.american, method="GET"), 200)
        calls = {call["request_id"]: (call["cached"], call["serving"]["region"]) for call in self.settled(tenant, 2)}
        self.assertEqual(calls, {"miss": (False, "eu-west"), "hit": (True, "us-east")})
        self.assertEqual(self.total(tenant), 2)

    def test_refusals_are_recorded_with_their_reasons(self) -> None:
        tenant, limited = self.sign_up(), self.sign_up(plan="limited")
        reply = self.request(tenant, "/v1/orders", "gk_wrong", self.american)
        (call,) = self.logged(tenant, 1)
        self.assertEqual((call["status"], call["reason"], call["operation"]), (401, reply.reason, "listOrders"))
        self.assertEqual(call["request_id"], reply.headers["x-request-id"])
        self.assertFalse({"consumer", "serving"} & call.keys())
        statuses = [self.send(limited, "limited") for _ in range(3)]
        self.assertIn(429, statuses)
        self.assertEqual([call["status"] for call in self.settled(limited, 3)], statuses)

    def test_failure_behind_a_tunnel_is_recorded_once_whether_the_edge_may_record_or_not(self) -> None:
        for residency, recorder in (({"allow": ["any"]}, self.american), (EU_ONLY | DECRYPTED_ANYWHERE, self.irish)):
            tenant = self.sign_up(plan="broken", residency=residency)
            self.assertEqual(self.send(tenant, "failed", node=self.american), 502)
            (call,) = self.settled(tenant, 1)
            self.assertEqual((call["status"], call["reason"]), (502, "backend-unreachable"))
            eventually("the call is in a file", lambda node=recorder, tenant=tenant: files(node, tenant))
            self.assertEqual([node for node in self.fleet.nodes if files(node, tenant)], [recorder])

    def test_pages_filters_and_totals_cover_all_nodes(self) -> None:
        tenant = self.sign_up()
        keys = {consumer: self.key(tenant, consumer) for consumer in ("shop", "books")}
        requests = [("shop", "/v1/orders"), ("books", "/billing/invoices"), ("shop", "/v1/orders/1?status=500")] * 4
        for number, (consumer, path) in enumerate(requests):
            self.send(tenant, str(number), path, self.fleet.nodes[number % 4 % 3], key=keys[consumer], method="GET")
        everything = [call["request_id"] for call in self.logged(tenant, 12)]
        self.assertCountEqual(everything, map(str, range(12)))

        paged, query = [], {}
        for node in self.fleet.nodes:
            page = self.ask(f"{tenant}/calls", node, limit=5, **query)
            paged += [call["request_id"] for call in page["calls"]]
            query = {"cursor": page.get("next")}
        self.assertEqual((paged[::-1], query["cursor"]), (everything, None))

        for query, expected in [
            ({"consumer": "books"}, [1, 4, 7, 10]),
            ({"status": "5xx", "api": "orders"}, [2, 5, 8, 11]),
            ({"operation": "listOrders"}, [0, 3, 6, 9]),
            ({"request_id": "7"}, [7]),
            ({"request_id": "7", "consumer": "shop"}, []),
        ]:
            self.assertCountEqual([int(call["request_id"]) for call in self.logged(tenant, 0, **query)], expected, query)

        daily = self.ask(f"{tenant}/usage")
        self.assertEqual((daily["total"]["requests"], daily["total"]["server_errors"]), (12, 4))
        self.assertEqual(sum(day["requests"] for day in daily["days"]), 12)
        self.assertEqual([(row["consumer"], row["requests"]) for row in daily["consumers"]], [("shop", 8), ("books", 4)])
        errors = {row["operation"]: row["server_errors"] for row in daily["operations"]}
        self.assertEqual(errors, {"listOrders": 0, "listInvoices": 0, "getOrder": 4})

    def test_mistakes_in_a_query_are_explained(self) -> None:
        tenant, plain = self.sign_up(plan="open"), self.sign_up(plan="plain")
        for query in ("cursor=yesterday", "status=600", "limit=0", f"request_id={'x' * 300}", "path=/"):
            self.assertEqual(self.call("GET", f"{tenant}/calls?{query}")[0], 400, query)
        self.assertEqual(self.call("GET", "nobody/calls")[0], 404)
        self.send(plain, "unrecorded")
        status, problem = self.call("GET", f"{plain}/calls")
        self.assertEqual(status, 409)
        self.assertIn("add `[portal]`", problem["detail"])
        self.assertNotIn("daily", self.call("GET", f"{plain}/usage")[1])

    def test_calls_of_a_stricter_route_reach_no_node_outside_its_rules(self) -> None:
        tenant = self.sign_up(plan="split")
        self.serve_at(self.american, tenant, "anywhere")
        self.send(tenant, "european", "/eu/cards", self.american)
        self.assertCountEqual([call["request_id"] for call in self.settled(tenant, 2)], ["anywhere", "european"])
        for path in ("calls", "locations"):
            status, problem = self.call("GET", f"{tenant}/{path}", node=self.american)
            self.assertEqual(status, 409)
            self.assertIn("call a node in eu-central, eu-west", problem["detail"])
        self.assertNotIn("daily", self.call("GET", f"{tenant}/usage", node=self.american)[1])
        eventually("the call is in a file", lambda: b"anywhere" in contents(self.american, tenant))
        self.assertNotIn(b"european", contents(self.american, tenant))

    def test_team_sees_which_key_has_made_a_call_also_after_its_revocation(self) -> None:
        # The American edge relays a valid call, and forwards its record of a refused one.
        tenant = self.sign_up(plan="auto", residency=EU_ONLY | DECRYPTED_ANYWHERE)
        developer, stranger = self.sign_in(tenant), self.sign_in(tenant, teams=["blue"], name="Developer B")
        application = create_application(developer, "Shop")
        create_application(stranger, "Other")
        request_access(developer, application, "orders")
        old, new = (issue_key(developer, application, label=label) for label in ("old", "new"))
        succeeded(developer.submit(opened(developer, application).form("Revoke key", within="old")))
        keys = {"new": new, "old": old, "made-up": "gk_0123", "password": "hunter2"}
        for (name, key), node in itertools.product(keys.items(), (self.german, self.american)):
            self.assertEqual(self.send(tenant, name, "/v1/orders", node, key=key, method="GET"), 200 if name == "new" else 401)
        self.assertEqual({call["request_id"] for call in self.logged(tenant, 8) if "key" in call}, {"new", "old", "made-up"})
        for path in "/calls", f"/calls?consumer={application.rpartition('/')[2]}":
            shown = {(row[-1], re.sub("key-[0-9a-f]{16}", "ID", row[2])) for row in opened(developer, path).rows[1:]}
            self.assertEqual(shown, {("new", "Shop new, ID"), ("old", "Shop old, ID (revoked)")})
            self.assertEqual(opened(stranger, path).rows, [])
        self.assertNotIn("Shop", opened(stranger, "/calls?request_id=old").text)

    def test_calls_outlast_a_stop_and_a_crash_and_the_missing_node_is_named(self) -> None:
        tenant = self.sign_up(plan="open")
        self.serve_at(self.irish, tenant, "irish")
        self.serve_at(self.american, tenant, "before-stop")
        with self.stopped(self.american):
            # A copy may have the last call, but a node that is stopped by a signal does not wait for that.
            self.assertIn([call["request_id"] for call in self.logged(tenant, 1)], (["irish"], ["irish", "before-stop"]))
            self.assertFalse(self.ask(f"{tenant}/usage")["complete"])
        self.serve_at(self.american, tenant, "before-crash")
        eventually("the call is in a file", lambda: b"before-crash" in contents(self.american, tenant))
        with self.stopped(self.american, crash=True), files(self.american, tenant)[0].open("ab") as segment:
            segment.write(b"half of a frame")
        self.serve_at(self.american, tenant, "after-crash")
        calls = [call["request_id"] for call in self.logged(tenant, 4)]
        self.assertCountEqual(calls, ["irish", "before-stop", "before-crash", "after-crash"])
        self.assertEqual(self.total(tenant), 4)
        self.assertIn(("lost-disk", self.american.region), self.gaps(f"{tenant}/calls"))
        # Gaps are in whole seconds, and later tenants must have none, also with the same id.
        time.sleep(1)
        self.change("DELETE", tenant)
        self.assertEqual(self.gaps(f"{self.sign_up(tenant, 'open')}/calls"), [])

    def test_region_that_loses_a_tenant_deletes_its_files_also_after_being_down(self) -> None:
        running, missed = self.sign_up(plan="open"), self.sign_up(plan="open")
        for tenant in (running, missed):
            self.serve_at(self.american, tenant, "american")
            self.serve_at(self.irish, tenant, "irish")
            eventually("the call is in a file", lambda tenant=tenant: files(self.american, tenant))
        self.change("PATCH", running, {"residency": EU_ONLY})
        self.until_deleted(self.american, running)
        with self.stopped(self.american):
            self.change("PATCH", missed, {"residency": EU_ONLY})
        self.until_deleted(self.american, missed)
        for tenant in (running, missed):
            self.assertEqual(([call["request_id"] for call in self.logged(tenant, 1)], self.total(tenant)), (["irish"], 2))
            for path in ("calls", "usage"):
                self.assertEqual(self.gaps(f"{tenant}/{path}"), [("moved", "us-east")])

    def test_successor_inherits_nothing_and_erasure_deletes_all(self) -> None:
        tenant = self.sign_up(plan="open")
        for node in self.fleet.nodes:
            self.serve_at(node, tenant, "first")
        self.logged(tenant, 3)
        self.change("DELETE", tenant)
        self.sign_up(tenant, plan="open")
        self.send(tenant, "second")
        self.assertEqual(([call["request_id"] for call in self.logged(tenant, 1)], self.total(tenant)), (["second"], 1))
        self.change("DELETE", tenant)
        self.assertTrue(all(files(node, tenant) for node in self.fleet.nodes))
        self.assertLess(self.call("DELETE", f"{tenant}/texts")[0], 300)
        eventually("the erasure is complete", lambda: self.call("GET", f"{tenant}/erasure")[1]["complete"])
        self.assertEqual([files(node, tenant) for node in self.fleet.nodes], [[], [], []])

    def test_flood_evicts_its_own_calls_and_keeps_its_totals(self) -> None:
        quiet, flooding = self.sign_up(plan="open"), self.sign_up()
        self.serve_at(self.american, quiet, "quiet")
        self.send(flooding, "first", node=self.american)
        # Each call takes more than 160 bytes, most of them for its request id.
        count = ROOM // 160 // BURST * BURST
        with socket.create_connection((self.american.address, 80), TIMEOUT_S) as connection:
            head = f"GET / HTTP/1.1\r\nhost: {flooding}.api.test\r\nx-forwarded-proto: https\r\nx-request-id: "
            for first in range(0, count, BURST):
                connection.sendall("".join(f"{head}{number:0128}\r\n\r\n" for number in range(first, first + BURST)).encode())
                responses = b""
                while responses.count(b"HTTP/1.1 401") < BURST:
                    received = connection.recv(1 << 16)
                    self.assertTrue(received, responses[-500:])
                    responses += received
        self.logged(flooding, 1, request_id=f"{count - 1:0128}")
        eventually("all calls are counted", lambda: self.total(flooding) == count + 1)
        eventually("the first call is evicted", lambda: not self.logged(flooding, 0, request_id="first"))
        self.assertEqual([call["request_id"] for call in self.logged(quiet, 1)], ["quiet"])
        self.assertEqual(self.gaps(f"{flooding}/calls"), [("evicted", "us-east")])
        self.assertEqual(self.gaps(f"{flooding}/usage") + self.gaps(f"{quiet}/calls"), [])
        self.assertIn("a size limit was reached", self.sign_in(flooding, "admin").get("/calls").text)
        eventually("files are evicted", lambda: self.american.metric("graticule_call_log_evicted_files_total"))
        eventually("the files fit", lambda: sum(file.stat().st_size for file in files(self.american, "*")) <= ROOM)
        self.assertEqual(self.american.metric("graticule_call_log_lost_total"), 0)


def files(node: Node, tenant: str) -> list[Path]:
    """Returns the tenant's segments, and then its other files."""
    return sorted((node.home / "data/calls").glob(f"{tenant}+*"), key=lambda file: (file.suffix, file.name))


def contents(node: Node, tenant: str) -> bytes:
    return b"".join(file.read_bytes() for file in files(node, tenant))
