"""Requests that Schemathesis generates from the description of a FastAPI application, through a tunnel to that application."""

import json
import os
import subprocess
import sys
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

from harness import ANYWHERE, Case, Fleet, Process, run
from messages import Request, Response, http1

EXAMPLES, SEED = (Path.home() / "generation").read_text().split()
QUERY_PARAMETERS = {"limit", "state", "ids", "paid", "text"}


def exception(request: Request, response: Response) -> str | None:
    """Returns why an invalid request may pass. docs/reference/openapi.md has the whole list."""
    if request.target == "/reviews" and request.body:
        return "the fields of forms are not validated"
    names = {name for name, _ in parse_qsl(urlsplit(request.target).query, keep_blank_values=True)}
    # The application finds no other mistake either.
    if names - QUERY_PARAMETERS and response.status == 200:
        return "parameters that the operation does not name are ignored"
    return None


class Generated(Case):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        command = sys.executable, "-B", "-m", "uvicorn", "shop:app", "--port", "3000"
        server = cls.enterClassContext(Process(cls.directory / "uvicorn.log", *command))
        fleet = cls.enterClassContext(Fleet(cls.directory, "", ["eu-central", "us-east"]))
        server.until_listening("127.0.0.1", 3000)
        source = cls.directory / "shop.json"
        source.write_bytes(http1(("127.0.0.1", 3000), "shop.test", Request("/openapi.json")).body)
        run("graticule", "openapi", "import", source, "--prefix", "/", "--documents", fleet.documents)
        route = 'route = [{ path_prefix = "/", openapi = { file = "apis/shop.json", validate = "block", formats = "strict" } }]'
        fleet.add_tenant("strict", f"{ANYWHERE}\n{route}")
        fleet.add_tenant("shop", f"{ANYWHERE}\n{route.replace('strict', 'lenient')}")
        fleet.start()
        cls.edge = fleet.nodes[1].address, 80
        server.until("the shop is served", lambda: http1(cls.edge, "shop.test", Request("/orders?limit=1")).status == 200)

    def exchanges(self, mode: str, *hosts: str) -> list[tuple[Request, Response]]:
        # The order of sets takes part in what is generated.
        environment = os.environ | {"PYTHONHASHSEED": SEED}
        lines = subprocess.check_output([sys.executable, "-Bm", "generate", mode, EXAMPLES, SEED], env=environment).splitlines()
        self.assertGreater(len(lines), 4 * int(EXAMPLES))
        operations, generated = zip(*map(json.loads, lines), strict=True)
        self.assertEqual(len(set(operations)), 5, "each operation of the shop has requests")
        requests = [Request(**fields) for fields in generated]
        for request in requests:
            request.body = None if request.body is None else request.body.encode("latin1")
        return [(request, http1(self.edge, host, request)) for request in requests for host in hosts]

    def expect_none(self, exchanges: list[tuple[Request, Response]]) -> None:
        lines = [
            f"{one.method} {one.target:.300} {one.headers[-2:]} {one.body!r:.300}: {response.body!r:.300}"
            for one, response in exchanges
        ]
        self.assertFalse(len(lines), "\n".join(lines))

    def test_no_valid_request_is_refused(self) -> None:
        exchanges = self.exchanges("positive", "shop.test", "strict.test")
        self.expect_none([(request, response) for request, response in exchanges if response.headers.get("server") != "uvicorn"])

    def test_invalid_requests_are_refused(self) -> None:
        exchanges = self.exchanges("negative", "strict.test")
        # A path with a control character is a bad request on every route.
        passed = [(request, response) for request, response in exchanges if not is_refused(response)]
        self.expect_none([(request, response) for request, response in passed if not exception(request, response)])


def is_refused(response: Response) -> bool:
    is_problem = response.headers.get("content-type") == "application/problem+json"
    return is_problem and json.loads(response.body)["reason"] in ("request-invalid", "bad-request")
