"""The APIs of the tests: their descriptions, their routes, and a backend."""

import contextlib
import json
import threading
from collections.abc import Iterator
from typing import Any
from urllib.parse import parse_qs, urlsplit

from harness import Echo, EchoServer

PORT = 3000
ROUTES = """
[[route]]
path_prefix = "/v1"
openapi = { file = "apis/orders.json", scope = "orders", validate = "block" }

[[route]]
path_prefix = "/billing"
openapi = { file = "apis/invoices.json", scope = "invoices" }

[[route]]
path_prefix = "/v2"
openapi = { file = "apis/orders-next.json", scope = "orders", state = "draft" }
lifts = ["openapi"]

[[route]]
path_prefix = "/v0"
openapi = { file = "apis/orders-old.json", scope = "orders" }
deprecated = { since = "2025-01-01" }
"""


def description(title: str, version: str, about: str, paths: dict[str, Any]) -> dict[str, Any]:
    return {"openapi": "3.1.0", "info": {"title": title, "version": version, "description": about}, "paths": paths}


def operation(name: str, summary: str, **more: object) -> dict[str, Any]:
    return {"operationId": name, "summary": summary, "responses": {"200": {"description": "Success."}}, **more}


ORDER = {
    "type": "object",
    "required": ["article"],
    "properties": {"article": {"type": "string", "examples": ["lamp"]}, "quantity": {"type": "integer", "minimum": 1}},
}
LIMIT = {"name": "limit", "in": "query", "schema": {"type": "integer", "minimum": 1, "maximum": 100}}
ORDER_ID = {"name": "id", "in": "path", "required": True, "schema": {"type": "string"}}
LIST_ORDERS = operation("listOrders", "List the latest orders", parameters=[LIMIT])
CREATE_ORDER = operation("createOrder", "Place an order", requestBody={"content": {"application/json": {"schema": ORDER}}})
GET_ORDER = operation("getOrder", "Read one order", parameters=[ORDER_ID])
DESCRIPTIONS = {
    "orders": description(
        "Orders",
        "1.4",
        "Place orders, and follow them until they are delivered.",
        {"/orders": {"get": LIST_ORDERS, "post": CREATE_ORDER}, "/orders/{id}": {"get": GET_ORDER}},
    ),
    "invoices": description(
        "Invoices", "1.0", "Read what customers owe.", {"/invoices": {"get": operation("listInvoices", "List unpaid invoices")}}
    ),
    "orders-next": description("Next orders", "2.0", "A preview of the next version.", {"/orders": {"get": LIST_ORDERS}}),
    "orders-old": description("Old orders", "0.9", "The first version, which will end.", {"/orders": {"get": LIST_ORDERS}}),
}


@contextlib.contextmanager
def backend() -> Iterator[None]:
    """Responds with the method, path and headers of each request as JSON. `?status=N` chooses the status, `?public=1` caching."""
    with EchoServer(("127.0.0.1", PORT), Shop) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


class Shop(Echo):
    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("content-length", "0")))
        headers = {name.lower(): value for name, value in self.headers.items()}
        body = json.dumps({"method": self.command, "path": self.path} | headers).encode()
        self.send_response(int(parse_qs(urlsplit(self.path).query).get("status", ["200"])[0]))
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.send_header("x-request-id", "of-the-backend")
        if "public" in parse_qs(urlsplit(self.path).query):
            self.send_header("cache-control", "public, max-age=3600")
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_PUT = do_DELETE = do_OPTIONS = do_GET
