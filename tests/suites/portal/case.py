"""The base class of the tests: nodes in Germany, Ireland and the USA, with a history, the tenant API and plans with a portal."""

import itertools
import json
import secrets
import ssl
from collections.abc import Mapping, Sequence
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import shop
from harness import TIMEOUT_S, Case, Fleet, Node, eventually, new_signer, run, self_signed
from harness.customers import awaits_dead_nodes
from page import Page
from visitor import Visitor

EU_ONLY = {"allow": ["set:EU"]}
DECRYPTED_ANYWHERE = {"receive": "any"}
SETTINGS = """ingress.certificates = "../certificates"
ingress.trusted = ["127.0.0.0/8"]
admin.signing_key = "../signup.key"
backends.secrets = "../secrets"
usage.period = "2s"
"""
PLAIN_PLAN = f"""pools = "app"
prove_domains = false
match = [{{ host = "{{id}}.api.test" }}]
residency.allow = ["any"]
access = "consumers"
budgets.monthly = {{ quota = "10000/month", per = "consumer" }}
{shop.ROUTES}"""
PLAN = f"""{PLAIN_PLAN}
[portal]
host = "{{id}}.portal.test"
approval = "admin"
calls = "7d"
"""
PLANS = {
    "pro": PLAN,
    "auto": PLAN.replace('approval = "admin"', 'approval = "automatic"'),
    "plain": PLAIN_PLAN,
    "bare": PLAIN_PLAN.removesuffix(shop.ROUTES),
}


class PortalCase(Case):
    """`calls`, `evidence` and `settings` are lines of each node.toml."""

    calls = "calls = {}"
    evidence = "evidence = {}"
    settings = ""
    stage_time = "1s"

    fleet: Fleet
    german: Node
    irish: Node
    american: Node
    certificate: Path
    secrets: Path
    root_key: Path
    tls: ssl.SSLContext
    numbers = itertools.count(1)

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.enterClassContext(shop.backend())
        cls.certificate, _ = self_signed(cls.directory / "certificates", "hosts", "DNS:*.api.test,DNS:*.portal.test")
        cls.tls = ssl.create_default_context(cafile=cls.certificate)
        cls.secrets = cls.directory / "secrets"
        write(cls.secrets / "fleet/portal", secrets.token_hex(32))
        cls.root_key = cls.directory / "root.key"
        history = f'history = {{ root = ["{new_signer(cls.root_key)}"], stage_time = "{cls.stage_time}" }}'
        settings = f"{SETTINGS}{history}\n{cls.calls}\n{cls.evidence}\n{cls.settings}"
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, settings))
        cls.german, cls.irish, cls.american = cls.fleet.nodes
        write_documents(cls.fleet, new_signer(cls.directory / "signup.key"))
        cls.prepare()
        run("graticule", "check", cls.fleet.documents)
        cls.fleet.start_history()

    @classmethod
    def prepare(cls) -> None:
        """Changes documents and settings before the nodes start."""

    @classmethod
    def running_nodes(cls) -> list[Node]:
        return [node for node in cls.fleet.nodes if node.child.poll() is None]

    @classmethod
    def call(cls, method: str, path: str, body: object = None, node: Node | None = None) -> tuple[int, Any]:
        """Calls the tenant API. `body` is bytes, or a value for JSON."""
        node = node or cls.german
        connection = HTTPConnection(node.address, 9901, timeout=TIMEOUT_S)
        try:
            data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
            connection.request(method, f"/v1/tenants/{path}", data, {"content-type": "application/json"} | node.authorization())
            response = connection.getresponse()
            return response.status, json.loads(response.read() or "null")
        finally:
            connection.close()

    @classmethod
    def change(cls, method: str, path: str, body: object = None, node: Node | None = None) -> Any:
        """Makes a change, and waits until all live nodes serve it."""

        def attempt() -> list[Any]:
            status, answer = cls.call(method, f"{path}{'&' if '?' in path else '?'}wait", body, node)
            if status >= 400 and status != 503:
                raise RuntimeError(f"{method} {path}: {answer}")
            assert status not in (202, 503) or awaits_dead_nodes(answer), answer
            return [answer]

        return eventually(f"{method} {path} is served", attempt)[0]

    @classmethod
    def sign_up(cls, tenant: str | None = None, plan: str = "pro", **document: object) -> str:
        """Returns the id of the new tenant, when all running nodes have it."""
        tenant = tenant or f"tenant-{next(cls.numbers)}"
        cls.change("PUT", tenant, {"plan": plan} | document)
        # The change does not wait for a node that a busy machine has made look dead.
        for node in cls.running_nodes():
            node.until(f"{node.name} has {tenant}", lambda node=node: tenant in tenants_at(node))
        return tenant

    @classmethod
    def link(
        cls,
        tenant: str,
        role: str = "developer",
        teams: Sequence[str] = ("red",),
        name: str | None = None,
        subject: str | None = None,
        node: Node | None = None,
    ) -> str:
        """Returns a link that signs somebody in, by default from the first node that may make one."""
        name = name or f"{role.title()} A"
        person = {"subject": subject or f"subject of {name}", "name": name, "role": role, "teams": list(teams)}
        for asked in [node] if node else cls.running_nodes():
            status, answer = cls.call("POST", f"{tenant}/portal-links", person, asked)
            if status != 409:
                break
        assert status == 201, answer
        return answer["url"]

    @classmethod
    def sign_in(
        cls,
        tenant: str,
        role: str = "developer",
        teams: Sequence[str] = ("red",),
        name: str | None = None,
        subject: str | None = None,
        node: Node | None = None,
    ) -> Visitor:
        """Returns a visitor of `node` with a session."""

        def attempt() -> Visitor:
            visitor = cls.visitor(tenant, node)
            page = visitor.get(cls.link(tenant, role, teams, name, subject))
            assert page.status == 200 and visitor.cookies, page
            return visitor

        return eventually(f"a {role} of {tenant} is signed in", attempt)

    @classmethod
    def visitor(cls, tenant: str, node: Node | None = None) -> Visitor:
        return Visitor(f"https://{tenant}.portal.test", node or cls.german, cls.tls)

    @classmethod
    def request(
        cls,
        tenant: str,
        path: str,
        key: str | None = None,
        node: Node | None = None,
        method: str = "GET",
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Page:
        """Calls the tenant's API once."""
        client = Visitor(f"https://{tenant}.api.test", node or cls.german, cls.tls)
        return client.send(method, path, body, ({"x-api-key": key} if key else {}) | dict(headers or {}))


def write_documents(fleet: Fleet, signer: str) -> None:
    with (fleet.documents / "fleet.toml").open("a") as text:
        text.writelines(f'pools.app.{node.region}.backends = ["127.0.0.1:{shop.PORT}"]\n' for node in fleet.nodes)
        text.write(f'signers.signup.key = "{signer}"\n')
    for name, plan in PLANS.items():
        write(fleet.documents / f"plans/{name}.toml", plan)
    for name, description in shop.DESCRIPTIONS.items():
        write(fleet.documents / f"apis/{name}.json", json.dumps(description))


def tenants_at(node: Node) -> set[str]:
    return {tenant["id"] for tenant in json.loads(node.get("/v1/tenants"))}


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
