"""The base class of the tests: an edge in the USA, a node with the backend in the EU, and a client."""

import hashlib
import http.client
import time

from harness import ANYWHERE, TIMEOUT_S, Case, Fleet, eventually
from origin import Origin

ONLY_EU = 'residency.allow = ["set:EU"]'


class CacheCase(Case):
    """Clients connect to the edge, so `residency` decides at which end of the tunnel responses are stored."""

    residency = ANYWHERE
    settings = ""
    regions = ("eu-central", "us-east")

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.origin = cls.enterClassContext(Origin())
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, cls.settings, cls.regions))
        cls.serving, cls.edge = cls.fleet.nodes[:2]
        cls.add_tenant("shop")
        cls.prepare()
        cls.fleet.start()

    @classmethod
    def prepare(cls):
        """Writes further files before the nodes start."""

    @classmethod
    def add_tenant(cls, tenant, rules="cache = true", residency=None, version=1):
        rules += f'\n{residency or cls.residency}\nheaders.response.x-version = "{version}"'
        cls.fleet.add_tenant(tenant, rules, version=version)

    def change_tenant(self, tenant, rules="cache = true", residency=None):
        """Writes version 2 of a tenant, and waits until both nodes use it."""
        self.add_tenant(tenant, rules, residency, version=2)
        path = self.origin.add(cache_control="no-store").path
        eventually(
            "both nodes have the document",
            lambda: all(self.get(path, tenant, node).headers["x-version"] == "2" for node in self.fleet.nodes),
        )

    def connect(self, node=None):
        client = Client((node or self.edge).address, timeout=TIMEOUT_S)
        self.addCleanup(client.close)
        client.connect()
        return client

    def start(self, path, tenant="shop", node=None, **options):
        """Sends a request on a new connection, which any worker may accept."""
        return self.connect(node).start(path, tenant, **options)

    def get(self, *arguments, **options):
        return self.start(*arguments, **options).finish()

    def text(self, *arguments, **options):
        return self.start(*arguments, **options).text()

    def start_together(self, resource, requests):
        """Starts a request for each set of options. The backend responds to the first when all others have been sent."""
        first, *others = requests
        earlier = len(resource.requests)
        with resource.held():
            clients = [self.start(resource.path, **first)]
            resource.until_requested(earlier + 1)
            clients += [self.start(resource.path, **options) for options in others]
            settle()
        return clients


class Client(http.client.HTTPConnection):
    def start(self, path, tenant="shop", method="GET", body=None, **headers):
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        self.request(method, path, body, {"host": f"{tenant}.test"} | headers)
        return self

    def finish(self):
        response = self.getresponse()
        response.body = response.read()
        self.close()
        return response

    def text(self):
        response = self.finish()
        assert response.status == 200, f"status {response.status}\n{response.headers}"
        return response.body.decode()


def settle():
    """Gives the nodes time to read what was sent. If they are slower, a test covers less, but does not fail."""
    time.sleep(0.3)


def consumers(*names):
    """Returns rules that admit only these consumers, each with its name as API key."""
    keys = "".join(f'consumers.{name}.keys = ["{hashlib.sha256(name.encode()).hexdigest()}"]\n' for name in names)
    return f'access = "consumers"\n{keys}'
