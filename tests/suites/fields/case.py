"""The base class of the tests: a node with the backend in Germany, and edges in Ireland and the USA."""

import json
import re
import secrets
import shutil
from collections.abc import Callable, Iterable

from backend import PORT, Backend
from harness import ANYWHERE, Case, Fleet, Node, eventually
from messages import Request, Response, http1

# The clients are behind a proxy, which names these addresses.
GERMAN, AMERICAN, UNKNOWN = "10.1.0.1", "10.2.0.1", "10.3.0.1"
SETTINGS = f"""ingress.trusted = ["127.0.0.0/8"]
geo.overrides = {{ "{GERMAN}" = "DE", "{AMERICAN}" = "US", "{UNKNOWN}" = "unknown" }}"""

RULES = """fields.response = [
    { at = "/items/*/card", mask = { keep_last = 4 } },
    { at = "/items/*/email", remove = true, unless = { from = ["set:EU"] } },
]"""


class Order:
    """A body with values that occur nowhere else, and what RULES make of it."""

    def __init__(self, count: int = 1) -> None:
        self.card = f"{secrets.randbelow(10**12):012}4242"
        self.email = f"{secrets.token_hex(8)}@example.com"
        self.article = secrets.token_hex(8)
        masked = {"article": self.article, "card": "************4242"}
        self.original = encoded({"items": [masked | {"card": self.card, "email": self.email}] * count})
        self.inside = encoded({"items": [masked | {"email": self.email}] * count})
        self.outside = encoded({"items": [masked] * count})


def encoded(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


class FieldsCase(Case):
    """Each node has its own copy of the documents."""

    settings = ""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.backend = cls.enterClassContext(Backend())
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, f"{SETTINGS}\n{cls.settings}"))
        cls.serving, cls.irish, cls.american = cls.fleet.nodes
        for node in cls.fleet.nodes:
            shutil.copytree(cls.fleet.documents, node.home / "documents")
            configuration = node.home / "node.toml"
            configuration.write_text(configuration.read_text().replace("../documents", "documents"))
        cls.prepare()
        cls.fleet.start()

    @classmethod
    def prepare(cls) -> None:
        """Adds tenants before the nodes start."""

    @classmethod
    def write_file(cls, path: str, text: str, nodes: Iterable[Node] = ()) -> None:
        for node in nodes or cls.fleet.nodes:
            draft = node.home / "draft"
            draft.write_text(text)
            (node.home / "documents" / path).parent.mkdir(exist_ok=True)
            draft.rename(node.home / "documents" / path)

    @classmethod
    def add_tenant(cls, tenant: str, *keys: str, version: int = 1, nodes: Iterable[Node] = ()) -> None:
        head = f'version = {version}\nid = "{tenant}"\nmatch = [{{ host = "{tenant}.test" }}]'
        pool = f'pools.eu-central.backends = ["127.0.0.1:{PORT}"]'
        cls.write_file(f"tenants/{tenant}.toml", "\n".join([head, ANYWHERE, pool, *keys, ""]), nodes)

    def change_tenant(self, tenant: str, *keys: str, version: int, nodes: Iterable[Node]) -> None:
        self.add_tenant(tenant, *keys, version=version, nodes=nodes)
        for node in nodes:
            node.until(f"{node.name} has version {version}", lambda node=node: version_at(node, tenant) == version)

    def send(
        self, tenant: str, request: Request | str, node: Node, client: str = AMERICAN, protocol: Callable = http1
    ) -> Response:
        """Repeats a request that no node has taken, because a busy machine makes nodes suspect each other."""
        request = Request(request) if isinstance(request, str) else request
        headers = [*request.headers, ("x-forwarded-for", client)]
        request = Request(request.target, headers, request.body, request.method, request.trailers)

        def attempt() -> Response | None:
            response = protocol((node.address, 80), f"{tenant}.test", request)
            return None if reason(response) == "no-compliant-region" else response

        return eventually("a region is usable", attempt)

    def assert_refused(self, response: Response, status: int, expected: str) -> None:
        self.assertEqual((response.status, reason(response)), (status, expected), response.body[:300])

    def assert_not_served(self, tenant: str, path: str, node: Node) -> None:
        """An edge whose only region has refused with `policy-skew` has none left."""

        def refusals() -> int:
            series = rf'graticule_refusals_total{{tenant="{tenant}".*"policy-skew"}} (\d+)'
            return sum(map(int, re.findall(series, self.serving.get("/metrics"))))

        def is_skewed() -> bool:
            response = http1((node.address, 80), f"{tenant}.test", Request(path))
            if response.status != 503:
                raise RuntimeError(f"{node.name} has served {response}")
            return refusals() > 0

        eventually("the serving node refuses", is_skewed)


def reason(response: Response) -> str:
    return response.headers.get("proxy-status", "").partition('details="')[2].rstrip('"')


def version_at(node: Node, tenant: str) -> int | None:
    return next((one["version"] for one in json.loads(node.get("/v1/tenants")) if one["id"] == tenant), None)
