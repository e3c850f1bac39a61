"""Requests that Schemathesis generates from the description of a FastAPI application, through a tunnel to that application."""

import json
import sys
from pathlib import Path

import hypothesis
import requests
import schemathesis
import shop
from fleet import ANYWHERE, Fleet
from harness import Case, Process, run
from schemathesis import GenerationMode

EXAMPLES, SEED = map(int, (Path.home() / "generation").read_text().split())


def exception(case: schemathesis.Case, sent: requests.PreparedRequest) -> str | None:
    """Returns why an invalid request may pass. docs/reference/openapi.md has the same list."""
    if case.operation.label == "POST /reviews" and sent.body:
        return "the fields of forms are not validated"
    return None


class Generated(Case):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        server = Process(cls.directory / "uvicorn.log", sys.executable, "-m", "uvicorn", "shop:app", "--port", "3000")
        cls.enterClassContext(server)
        fleet = cls.enterClassContext(Fleet(cls.directory, "", ["eu-central", "us-east"]))
        source = cls.directory / "shop.json"
        source.write_text(json.dumps(shop.app.openapi()))
        run("graticule", "openapi", "import", source, "--prefix", "/", "--dir", fleet.documents)
        route = 'route = [{ path_prefix = "/", openapi = { file = "apis/shop.json", validate = "block" } }]'
        fleet.add_tenant("shop", f"{ANYWHERE}\n{route}")
        fleet.start()
        server.until_listening("127.0.0.1", 3000)
        cls.url = f"http://{fleet.nodes[1].address}"
        cls.session = cls.enterClassContext(requests.Session())
        cls.session.headers["host"] = "shop.test"
        server.until("the shop is served", lambda: cls.session.get(f"{cls.url}/orders?limit=1").ok)

    def exchanges(self, mode: GenerationMode) -> list[tuple[schemathesis.Case, requests.Response]]:
        cases = []
        for operation in schemathesis.openapi.from_dict(shop.app.openapi()).get_all_operations():

            @hypothesis.seed(SEED)
            @hypothesis.settings(
                max_examples=EXAMPLES, database=None, deadline=None, suppress_health_check=list(hypothesis.HealthCheck)
            )
            @hypothesis.given(operation.ok().as_strategy(generation_mode=mode))
            def collect(case: schemathesis.Case) -> None:
                cases.append(case)

            collect()
        self.assertEqual(len({case.operation.label for case in cases}), 5)
        return [(case, self.session.request(**case.as_transport_kwargs(base_url=self.url), allow_redirects=False)) for case in cases]

    def test_no_valid_request_is_refused(self) -> None:
        exchanges = self.exchanges(GenerationMode.POSITIVE)
        refused = [describe(response) for _, response in exchanges if response.headers.get("server") != "uvicorn"]
        self.assertEqual(refused, [], "\n".join(refused))

    def test_invalid_requests_are_refused(self) -> None:
        passed = [
            describe(response)
            for case, response in self.exchanges(GenerationMode.NEGATIVE)
            if "request-invalid" not in response.headers.get("proxy-status", "") and not exception(case, response.request)
        ]
        self.assertEqual(passed, [], "\n".join(passed))


def describe(response: requests.Response) -> str:
    sent = response.request
    headers = {name: value for name, value in sent.headers.items() if name.lower() in ("x-version", "cookie", "content-type")}
    return f"{sent.method} {sent.path_url} {headers} {sent.body!r:.300}: {response.status_code} {response.text:.300}"
