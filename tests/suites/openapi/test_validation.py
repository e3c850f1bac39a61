"""The validation of requests beside other policies, on the serving node and through a tunnel."""

import gzip
import hashlib
import json
import threading
from http.server import BaseHTTPRequestHandler

from harness import ANYWHERE, Case, EchoServer, Fleet, Node, eventually
from messages import Request, Response, chunked, http1, http2, post

PET = {
    "type": "object",
    "required": ["id", "name"],
    "additionalProperties": False,
    "properties": {
        "id": {"type": "integer", "readOnly": True},
        "name": {"type": "string", "nullable": True},
        "born": {"type": "string", "format": "date-time"},
        "friends": {"type": "array", "items": {"$ref": "#/components/schemas/Pet"}},
    },
}
PET_BODY = {"required": True, "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Pet"}}, "image/*": {}}}


def parameter(name: str, location: str, kind: str = "integer") -> dict:
    return {"name": name, "in": location, "required": location == "path", "schema": {"type": kind}}


DESCRIPTION = {
    "openapi": "3.0.3",
    "info": {"title": "Pets", "version": "1"},
    "components": {"schemas": {"Pet": PET}},
    "paths": {
        "/pets": {
            "get": {"operationId": "listPets", "parameters": [parameter("n", place) for place in ("query", "header", "cookie")]},
            "post": {"operationId": "addPet", "requestBody": PET_BODY},
        },
        "/pets/{id}": {"get": {"operationId": "getPet", "parameters": [parameter("id", "path")]}},
        "/account": {
            "get": {"parameters": [parameter(name, "header", "string") | {"required": True} for name in ("X-Api-Key", "X-Shop")]}
        },
        "/pets/{id}/feed": {"post": {}},
        "/pets/mine": {"get": {}},
        "/files/{name}": {"post": {"requestBody": {"content": {"*/*": {}}}}},
        "/files/{name}/owner": {"post": {"requestBody": PET_BODY}},
    },
}
SECRET = "value-7391"
VALID = post({"name": None}, "application/json; charset=utf-8", "/v2/pets")
INVALID = post({"name": "a", "friends": [{"name": [SECRET]}]}, "application/json; charset=utf-8", "/v2/pets")
MISTAKE = {"pointer": "/body/friends/0/name", "detail": "must be of type null or string"}
KEY = "key-of-the-application-0123456789"
KEY_DIGEST = hashlib.sha256(KEY.encode()).hexdigest()
GZIP = [("content-encoding", "gzip")]


class Backend(BaseHTTPRequestHandler):
    """Notes each request in the server's list, and lets caches keep the response."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        while "transfer-encoding" in self.headers and (chunk := self.rfile.read(int(self.rfile.readline(), 16) + 2)[:-2]):
            body += chunk
        self.server.arrivals.append((self.command, self.path, body))
        if "x-crash" in self.headers:
            self.close_connection = True
            return
        head = f"HTTP/1.1 200 OK\r\ncache-control: max-age=3600\r\nx-request-id: {self.headers['x-request-id']}\r\n"
        self.wfile.write(f"{head}content-length: 0\r\n\r\n".encode())

    do_HEAD = do_POST = do_OPTIONS = do_GET


def many_friends(count: int, last: object = "a") -> bytes:
    return json.dumps({"name": "a", "friends": [{"name": "a"}] * count + [{"name": last}]}).encode()


class Validation(Case):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        backend = cls.enterClassContext(EchoServer(("127.0.0.1", 3000), Backend))
        cls.arrivals = backend.arrivals = []
        threading.Thread(target=backend.serve_forever, args=[0.05], daemon=True).start()
        cls.addClassCleanup(backend.shutdown)
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, "", ["eu-central", "us-east"]))
        cls.serving, cls.edge = cls.fleet.nodes
        (cls.fleet.documents / "apis").mkdir()
        (cls.fleet.documents / "apis/pets.json").write_text(json.dumps(DESCRIPTION))
        rules = {
            "counted": 'residency.allow = ["set:EU"]',
            "keyed": f'{ANYWHERE}\naccess = "consumers"\nconsumers.app.keys = ["{KEY_DIGEST}"]',
        }
        for tenant, mode, keys in [
            ("block", "block", ""),
            ("detect", "detect", ""),
            ("off", "off", ""),
            ("keyed", "block", 'headers.request.x-shop = "1"'),
            ("strict", "block", 'openapi.formats = "strict"'),
            ("large", "block", 'openapi.body_bytes_max = "4MiB"'),
            ("crashing", "block", ""),
            ("counted", "block", ""),
            ("cached", "block", "cache = { before_waf = true }"),
            ("rewritten", "block", 'rewrite = "/internal"\ncors.origins = ["https://app.test"]'),
        ]:
            route = f'[[route]]\npath_prefix = "/v2"\nopenapi.file = "apis/pets.json"\nopenapi.validate = "{mode}"\n{keys}\n'
            cls.fleet.add_tenant(tenant, rules.get(tenant, ANYWHERE))
            with (cls.fleet.documents / f"tenants/{tenant}.toml").open("a") as document:
                document.write(route)
        cls.fleet.start()
        eventually("the edge relays", lambda: cls.send(Request(), node=cls.edge).status == 200)

    @classmethod
    def send(cls, request: Request, tenant: str = "block", node: Node | None = None) -> Response:
        return http1(((node or cls.serving).address, 80), f"{tenant}.test", request)

    def expect(self, status: int, request: Request, *pointers: str, tenant: str = "block") -> Response:
        """Sends a request in every way. The backend must get it once and unchanged if the status is 200, and otherwise not."""
        for node in self.fleet.nodes:
            for client in [http1, http2] if request.body is None else [http1, chunked, http2]:
                self.arrivals.clear()
                response = client((node.address, 80), f"{tenant}.test", request)
                context = f"{client.__name__} to {node.name}: {str(request)[:200]}: {response.body}"
                self.assertEqual(response.status, status, context)
                self.assertEqual(
                    self.arrivals, [(request.method, request.target, request.body or b"")] * (status == 200), context
                )
                if pointers:
                    self.assertNotIn("x-graticule-region", response.headers)
                    proxy_status = f'{node.name}; error=http_request_error; details="request-invalid"'
                    self.assertEqual(response.headers["proxy-status"], proxy_status)
                    problem = json.loads(response.body)
                    self.assertEqual((problem["reason"], problem["status"]), ("request-invalid", status))
                    self.assertEqual(problem["request_id"], response.headers["x-request-id"])
                    self.assertEqual([error["pointer"] for error in problem["errors"]], list(pointers), context)
                    self.assertNotIn(SECRET, str(response))
        return response

    def logged(self, response: Response, node: Node) -> dict:
        def find() -> dict | None:
            lines = (node.home / "access.jsonl").read_text().split("\n")[:-1]
            return next((json.loads(line) for line in lines if response.headers["x-request-id"] in line), None)

        return eventually("the request is logged", find)

    def test_body_with_a_charset_is_validated(self) -> None:
        self.expect(200, VALID)
        response = self.expect(400, INVALID, MISTAKE["pointer"])
        self.assertEqual(json.loads(response.body)["errors"], [MISTAKE])
        self.expect(400, post(b'{"name":1,"name":"a"}', target="/v2/pets"), "/body/name")
        self.expect(400, post(b"", target="/v2/pets"), "/body")

    def test_path_method_and_media_type_have_their_statuses(self) -> None:
        self.expect(404, Request(f"/v2/{SECRET}"), "/path")
        self.assertEqual(self.expect(405, Request("/v2/pets", method="DELETE"), "/method").headers["allow"], "GET, HEAD, POST")
        self.expect(415, post("a", f"text/{SECRET}", "/v2/pets"), "/header/content-type")
        self.expect(200, post(b"\x89PNG", "image/png", "/v2/pets"))
        self.expect(200, Request("/v2/pets", method="HEAD"))
        self.expect(
            200, Request("/v2/pets", [("origin", "https://a.test"), ("access-control-request-method", "POST")], method="OPTIONS")
        )
        self.expect(200, Request("/elsewhere"))

    def test_parameters_are_validated_and_a_literal_wins_over_a_variable(self) -> None:
        self.expect(200, Request("/v2/pets/mine"))
        self.expect(400, Request(f"/v2/pets/{SECRET}"), "/path/id")
        self.expect(200, Request("/v2/pets?n=1&other=a", [("n", "2"), ("cookie", "a=b; n=3")]))
        request = Request(f"/v2/pets?n={SECRET}", [("n", SECRET), ("cookie", f"a=b; n={SECRET}")])
        self.expect(400, request, "/query/n", "/header/n", "/cookie/n")

    def test_headers_that_the_node_takes_or_sets_are_not_required(self) -> None:
        self.expect(400, Request("/v2/account"), "/header/x-api-key", "/header/x-shop")
        self.expect(200, Request("/v2/account", [("x-api-key", KEY)]), tenant="keyed")
        self.expect(401, Request("/v2/unknown"), tenant="keyed")

    def test_no_spelling_of_a_path_avoids_its_operation(self) -> None:
        self.expect(200, post({}, target="/v2/files/a%2Fb"))
        for target in (
            "/v2/files/a%2Fowner",
            "/v2/files/..%2Fpets",
            "/V2/pets",
            "//v2/pets",
            "/v2/%70ets",
            "/v2/pets;a",
            "/v2/pets/",
        ):
            self.arrivals.clear()
            self.assertIn(self.send(post({}, target=target), node=self.edge).status, (400, 404, 405), target)
            self.assertEqual(self.arrivals, [])

    def test_compressed_body_is_validated_and_forwarded_as_it_is(self) -> None:
        self.expect(200, post(gzip.compress(VALID.body), target="/v2/pets", headers=GZIP))
        self.expect(400, post(gzip.compress(INVALID.body), target="/v2/pets", headers=GZIP), MISTAKE["pointer"])
        self.expect(400, post(VALID.body, target="/v2/pets", headers=GZIP), "/body")
        self.expect(415, post(VALID.body, target="/v2/pets", headers=[("content-encoding", "other")]), "/header/content-encoding")
        self.expect(413, post(gzip.compress(b" " * (4 << 20) + VALID.body), target="/v2/pets", headers=GZIP))

    def test_long_body_is_validated_up_to_the_limit(self) -> None:
        self.expect(200, post(many_friends(5_000), target="/v2/pets"))
        self.expect(400, post(many_friends(5_000, 1), target="/v2/pets"), "/body/friends/5000/name")
        self.expect(400, post(b"[" * 5_000, target="/v2/pets"), "/body")
        too_long = post(b" " * (1 << 20) + VALID.body, target="/v2/pets")
        self.assertEqual(http2((self.edge.address, 80), "block.test", too_long).status, 413)
        self.assertNotEqual(self.logged(self.expect(200, too_long, tenant="detect"), self.serving)["validation"], "passed")

    def test_limit_of_the_body_can_be_raised(self) -> None:
        padding = b" " * (2 << 20)
        self.expect(200, post(padding + VALID.body, target="/v2/pets"), tenant="large")
        self.expect(400, post(padding + INVALID.body, target="/v2/pets"), MISTAKE["pointer"], tenant="large")
        self.expect(413, post(gzip.compress(2 * padding + VALID.body), target="/v2/pets", headers=GZIP), tenant="large")

    def test_tenants_with_one_description_have_their_own_formats(self) -> None:
        local = post({"name": "a", "born": "2026-12-01T10:00:00"}, target="/v2/pets")
        self.expect(200, local)
        self.expect(400, local, "/body/born", tenant="strict")
        self.expect(200, post({"name": "a", "born": "2026-12-01T10:00:00Z"}, target="/v2/pets"), tenant="strict")

    def test_empty_object_passes_where_no_body_is_described(self) -> None:
        for body in b"", b"{}", b"null":
            self.expect(200, post(body, target="/v2/pets/1/feed"))
        for body in b'{"a":1}', b"{}" + b" " * 100 + b'{"a":1}':
            self.expect(415, post(body, target="/v2/pets/1/feed"), "/header/content-type")

    def test_refusal_has_at_most_twenty_errors(self) -> None:
        self.expect(
            400, post({"name": "a", "friends": [1] * 50}, target="/v2/pets"), *(f"/body/friends/{at}" for at in range(20))
        )

    def test_detection_serves_and_logs_without_values_or_unknown_names(self) -> None:
        line = self.logged(self.expect(200, Request(f"/v2/pets?n={SECRET}"), tenant="detect"), self.serving)
        self.assertEqual(
            (line["api"], line["operation"], line["validation"], line["reason"]), ("pets", "listPets", "detected", None)
        )
        self.assertEqual(line["validation_errors"], [{"pointer": "/query/n", "detail": "must be of type integer"}])
        line = self.logged(self.send(post({"name": "a", SECRET: 1}, target="/v2/pets"), "detect"), self.serving)
        self.assertEqual(line["validation_errors"], [{"pointer": "/body/*", "detail": "is not allowed"}])

    def test_both_nodes_log_the_operation_and_the_refusal(self) -> None:
        served = self.expect(200, INVALID, tenant="off")
        refused = self.send(post("a", "text/plain", "/v2/pets"), node=self.edge)
        for node in self.fleet.nodes:
            line = self.logged(served, node)
            self.assertEqual((line["operation"], line.get("validation")), ("addPet", None))
            line = self.logged(refused, node)
            self.assertEqual((line["operation"], line["reason"], line["status"]), ("addPet", "request-invalid", 415))

    def test_operations_are_counted_only_where_the_tenant_permits(self) -> None:
        for request in VALID, VALID, INVALID, Request("/v2/a"), Request("/v2/b"):
            self.send(request, "counted", self.edge)
        labels = '{tenant="counted",api="pets",operation='
        for series, count in {
            f'graticule_operation_requests_total{labels}"addPet",role="serving",class="2xx"}}': 2,
            f'graticule_operation_requests_total{labels}"(unknown)",role="serving",class="4xx"}}': 2,
            f'graticule_validation_requests_total{labels}"addPet",result="blocked"}}': 1,
        }.items():
            eventually(series, lambda series=series, count=count: self.serving.metric(series) == count)
        eventually("the edge counts", lambda: self.edge.metric('graticule_operation_requests_total{tenant="(other)"') == 5)
        self.assertNotIn(labels, self.edge.get("/metrics"))

    def test_cache_responds_only_to_valid_requests(self) -> None:
        for node in self.fleet.nodes:
            eventually("a hit", lambda node=node: "hit" in self.send(Request("/v2/pets"), "cached", node).headers["cache-status"])
        self.expect(400, Request("/v2/pets", [("n", "a")]), "/header/n", tenant="cached")

    def test_path_is_validated_before_its_rewrite_and_refusals_get_cors(self) -> None:
        self.arrivals.clear()
        self.send(VALID, "rewritten", self.edge)
        self.assertEqual(self.arrivals, [("POST", "/internal/pets", VALID.body)])
        response = self.expect(400, Request("/v2/pets/a", [("origin", "https://app.test")]), "/path/id", tenant="rewritten")
        self.assertEqual(response.headers["access-control-allow-origin"], "https://app.test")

    def test_buffered_post_is_not_repeated(self) -> None:
        for node in self.fleet.nodes:
            self.arrivals.clear()
            self.assertEqual(
                self.send(post(VALID.body, target="/v2/pets", headers=[("x-crash", "1")]), "crashing", node).status, 502
            )
            self.assertEqual(len(self.arrivals), 1)
