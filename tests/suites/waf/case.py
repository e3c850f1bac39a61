"""The base class of the tests: an edge in the USA, and a node with the backend and the engine in the EU."""

import json

from harness import ANYWHERE, Case, Fleet, eventually
from messages import Request, chunked, http1, http2
from servers import Backend, Engine, Server

# At paranoia level 1, an argument with this value gets 5 points from each of these rules.
SUSPECT = "/etc/passwd"
SUSPECT_RULES = [930120, 932160]
ATTACK = Request(f"/?file={SUSPECT}")


class WafCase(Case):
    settings = 'waf.engines = ["127.0.0.1:8480"]'

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.backend = cls.enterClassContext(Server(3000, Backend))
        cls.engine = cls.enterClassContext(Engine(cls.directory / "engine"))
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, cls.settings, ["eu-central", "us-east"]))
        cls.serving, cls.edge = cls.fleet.nodes
        # The edge needs no engine.
        configuration = cls.edge.home / "node.toml"
        configuration.write_text(configuration.read_text().replace(cls.settings, ""))
        cls.add_tenant("shop", "waf = true")
        cls.prepare()
        cls.fleet.start()
        cls.until_blocking()

    @classmethod
    def prepare(cls):
        """Adds tenants and servers before the nodes start."""

    @classmethod
    def add_tenant(cls, tenant, *rules, **options):
        cls.fleet.add_tenant(tenant, "\n".join([ANYWHERE, *rules]), **options)

    @classmethod
    def until_blocking(cls):
        eventually("the firewall blocks", lambda: cls.send(ATTACK, node=cls.edge).status == 403)

    @classmethod
    def send(cls, request, tenant="shop", node=None, client=http1):
        return client(((node or cls.serving).address, 80), f"{tenant}.test", request)

    def expect(self, status, request, tenant="shop", reason=None):
        """Sends a request in every way. The backend must get it unchanged if the status is 200, and otherwise nothing."""
        for node in self.fleet.nodes:
            for client in [http1, http2] if request.body is None else [http1, chunked, http2]:
                self.backend.requests.clear()
                response = self.send(request, tenant, node, client)
                context = f"{client.__name__} to {node.name}: {str(request)[:300]}: {response.body}"
                self.assertEqual(response.status, status, context)
                self.assertEqual(len(self.backend.requests), int(status == 200), context)
                if status == 200:
                    self.assert_unchanged(request, self.backend.requests[0])
                elif reason or status == 403:
                    self.assertIn(reason or "waf-blocked", response.headers["proxy-status"], context)

    def assert_unchanged(self, sent, received):
        self.assertEqual((received.method, received.target, received.body), (sent.method, sent.target, sent.body or b""))
        self.assertLessEqual(set(sent.all_headers()), set(received.headers))
        self.assertNotIn("x-graticule-waf", str(received.headers))

    def logged(self, response):
        """Returns the line of the serving node's access log."""

        def find():
            lines = (self.serving.home / "access.jsonl").read_text().split("\n")[:-1]
            return next((json.loads(line) for line in lines if response.headers["x-request-id"] in line), None)

        return eventually("the request is logged", find)
