"""`session_header`, with the official MCP SDK on both sides. The requests of each session alternate between two nodes."""

import asyncio
import http.client
import itertools
import json
import ssl
import sys
from pathlib import Path

import httpx2
from harness import TIMEOUT_S, Case, Fleet, Process, eventually
from mcp import Client
from mcp.client.streamable_http import streamable_http_client

FIRST, SECOND, DOOMED = PORTS = (3001, 3002, 3003)
HEADER = "mcp-session-id"
SESSIONS = 20
CALLS = 4
# Each client would otherwise load all public authorities.
UNUSED_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
HELLO = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}


def pool(name: str, *ports: int) -> str:
    backends = json.dumps([f"127.0.0.1:{port}" for port in ports])
    return f'{name} = {{ backends = {backends}, balance = "round-robin", session_header = "{HEADER}" }}\n'


TENANTS = {
    "replicas": pool("pools.eu-central", FIRST, SECOND),
    "regions": pool("pools.eu-central", FIRST) + pool("pools.eu-west", SECOND),
    "canary": pool("pools.eu-central", FIRST)
    + pool("named_pools.canary.eu-central", SECOND)
    + 'content = [{ path_prefix = "/", split = { default = 1, canary = 1 } }]\n',
    "moving": pool("pools.eu-central", FIRST) + pool("pools.eu-west", SECOND),
    "shrinking": pool("pools.eu-central", FIRST, DOOMED),
}


class Sessions(Case):
    fleet: Fleet
    replicas: dict[int, Process]

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        script = Path(__file__).with_name("mcp_server.py")
        cls.replicas = {
            port: cls.enterClassContext(Process(cls.directory / f"{port}.log", sys.executable, script, str(port)))
            for port in PORTS
        }
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, "", ("eu-central", "eu-west")))
        for tenant in TENANTS:
            cls.write_tenant(tenant, "set:EU", 1)
        for port, replica in cls.replicas.items():
            replica.until_listening("127.0.0.1", port)
        # Peers give up on a node that gets no CPU time for a second. Linux schedules each session as a group of its own.
        for node in cls.fleet.nodes:
            node.command = ("setsid", *node.command)
        cls.fleet.start()

    @classmethod
    def write_tenant(cls, tenant: str, place: str, version: int) -> None:
        draft = cls.directory / "draft"
        head = f'version = {version}\nid = "{tenant}"\nmatch = [{{ host = "{tenant}.test" }}]\nresidency.allow = ["{place}"]\n'
        draft.write_text(head + TENANTS[tenant])
        draft.rename(cls.fleet.documents / f"tenants/{tenant}.toml")

    async def converse(self, tenant: str, number: int) -> set[int]:
        """Returns the replicas that have answered the parallel calls of one session."""
        turns = itertools.count(number)
        statuses = []

        async def alternate(request: httpx2.Request) -> None:
            request.url = request.url.copy_with(host=self.fleet.nodes[next(turns) % 2].address)

        async def note(response: httpx2.Response) -> None:
            if HEADER in response.request.headers:
                statuses.append(response.status_code)

        hooks = {"request": [alternate], "response": [note]}
        async with httpx2.AsyncClient(event_hooks=hooks, timeout=TIMEOUT_S, verify=UNUSED_TLS) as http:
            transport = streamable_http_client(f"http://{tenant}.test/mcp", http_client=http)
            async with Client(transport, mode="legacy") as client:
                results = await asyncio.gather(*(client.call_tool("replica", {}) for _ in range(CALLS)))
        self.assertGreater(len(statuses), CALLS)
        self.assertLessEqual(set(statuses), {200, 202})
        return {result.structured_content["result"] for result in results}

    def assert_sessions_survive(self, tenant: str) -> None:
        async def converse_all() -> list[set[int]]:
            return await asyncio.gather(*(self.converse(tenant, number) for number in range(SESSIONS)))

        answered = asyncio.run(converse_all())
        self.assertEqual([len(replicas) for replicas in answered], [1] * SESSIONS)
        self.assertEqual(set().union(*answered), {FIRST, SECOND})

    def post(self, tenant: str, node: int, method: str, params: dict, session: str | None = None) -> tuple[int, str | None]:
        """Returns the status and the session of the response."""
        headers = {"host": f"{tenant}.test", "content-type": "application/json", "accept": "application/json, text/event-stream"}
        connection = http.client.HTTPConnection(self.fleet.nodes[node].address, timeout=TIMEOUT_S)
        self.addCleanup(connection.close)
        body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
        connection.request("POST", "/mcp", body, headers | ({HEADER: session} if session else {}))
        response = connection.getresponse()
        response.read()
        return response.status, response.headers[HEADER]

    def test_sessions_stay_with_their_replica(self) -> None:
        self.assert_sessions_survive("replicas")

    def test_sessions_stay_in_their_region(self) -> None:
        self.assert_sessions_survive("regions")

    def test_sessions_stay_in_their_pool_of_a_split(self) -> None:
        self.assert_sessions_survive("canary")

    def test_session_ends_when_its_region_is_forbidden(self) -> None:
        _, session = self.post("moving", 1, "initialize", HELLO)
        self.assertEqual(self.post("moving", 0, "ping", {}, session)[0], 200)
        self.write_tenant("moving", "country:DE", 2)
        for node in (0, 1):
            eventually("the session is unknown", lambda node=node: self.post("moving", node, "ping", {}, session)[0] == 404)

    def test_only_the_sessions_of_a_lost_replica_end(self) -> None:
        sessions = [self.post("shrinking", 0, "initialize", HELLO)[1] for _ in range(8)]
        self.replicas[DOOMED].kill()

        def statuses() -> set[tuple[str, int]]:
            return {(str(session).rsplit(".", 1)[0], self.post("shrinking", 1, "ping", {}, session)[0]) for session in sessions}

        # A POST that meets the end of a connection is not repeated.
        eventually("one tag is served, and one is not", lambda: sorted(status for _, status in statuses()) == [200, 404])
