"""A fleet with a history whose nodes can publish descriptions, and calls of its tenant API."""

import json
from pathlib import Path
from typing import Any

from harness import Fleet, Node, new_signer
from harness.clients import exchange

MIB = 1 << 20
PLAN = """pools.eu-central.backends = ["127.0.0.1:3000"]
match = [{ host = "{id}.test" }]
residency.allow = ["any"]
access = "anyone"
"""


def description(*paths: str, title: str = "Pets", size: int = 0) -> bytes:
    """Returns compact JSON, which is padded to `size` bytes."""
    info = {"description": "", "title": title, "version": "1"}
    document = {"info": info, "openapi": "3.1.0", "paths": {path: {"get": {}} for path in paths}}
    info["description"] = "x" * (size - len(json.dumps(document, separators=(",", ":"))))
    return json.dumps(document, separators=(",", ":")).encode()


def prepare(fleet: Fleet, limited: Node | None = None) -> Path:
    """Gives each node a key for the tenant API; that of `limited` is limited to a plan. Returns the root key."""
    directory = fleet.documents.parent
    names = ("root", "any", "limited")
    root, unlimited, of_plan = (new_signer(directory / f"{name}.key") for name in names)
    for node in fleet.nodes:
        config = node.home / "node.toml"
        key = "limited" if node is limited else "any"
        settings = f'admin.signing_key = "../{key}.key"\nhistory = {{ root = ["{root}"], stage_time = "1s" }}\n'
        config.write_text(settings + config.read_text())
    with (fleet.documents / "fleet.toml").open("a") as text:
        text.write(f'signers.any.key = "{unlimited}"\nsigners.limited = {{ key = "{of_plan}", plans = ["pro"] }}\n')
    (fleet.documents / "plans").mkdir()
    (fleet.documents / "plans/pro.toml").write_text(PLAN)
    return directory / "root.key"


def call(node: Node, method: str, path: str, body: object = None, **headers: str) -> tuple[int, Any]:
    """`body` is bytes, or a value for JSON."""
    encoded = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    status, _, text = exchange(node.admin_address, method, f"/v1/tenants/{path}", node.authorization() | headers, encoded)
    return status, json.loads(text)


def problem(answer: tuple[int, Any]) -> tuple[int, str]:
    return answer[0], answer[1].get("type", "").removeprefix("urn:graticule:admin:")


def visit(node: Node, tenant: str, path: str, key: str | None = None) -> int:
    return exchange(node.http_address, "GET", path, {"host": f"{tenant}.test"} | ({"x-api-key": key} if key else {})).status
