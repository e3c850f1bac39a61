"""One node in each of up to three regions on loopback, with a history, three plans and one backend."""

import functools
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))

import harness
from harness import BaseFleet, EchoServer, Ports, new_signer, region_line
from harness.clients import exchange

REGIONS = {"eu-central": ("DE", 50.1, 8.7), "us-east": ("US", 39.0, -77.5), "ap-southeast": ("SG", 1.4, 103.8)}
# The access, rate and quota of each plan.
PLANS = {
    "free": ("anyone", "10/s", "10000/month"),
    "pro": ("consumers", "100/s", "1000000/month"),
    "business": ("consumers", "1000/s", "100000000/month"),
}
TIMEOUT_S = 120

# An unexpected status fails at once.
eventually = functools.partial(harness.eventually, timeout_s=TIMEOUT_S, pause_s=0.2, tolerated=OSError)


class Backend(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


class Node(harness.Node):
    """It has no namespace that would end it, so it ends when its input closes."""

    stdin = subprocess.PIPE
    timeout_s = TIMEOUT_S
    # Commands take as long as the number of tenants demands.
    command_timeout_s = None

    def __init__(self, mesh, region, port):
        super().__init__(mesh, region, "127.0.0.1", ports=Ports(port, port + 1, port + 2))
        self.command += ("--until-input-closes",)
        self.url = f"http://{self.admin_address}"

    def status_for(self, tenant):
        return exchange(self.http_address, "GET", "/", {"host": f"{tenant}.app.test"}, timeout_s=30).status


class Fleet(BaseFleet[Node]):
    """Starts the backend, and writes all files, with `existing` tenants. `settings` are lines of each node.toml."""

    def __init__(self, directory, port, existing, regions=3, settings=""):
        super().__init__(directory, "saas")
        self.backend = EchoServer(("127.0.0.1", port), Backend)
        threading.Thread(target=self.backend.serve_forever, daemon=True).start()
        for number, region in enumerate(list(REGIONS)[:regions], 1):
            self.add(Node(self.mesh, region, port + 10 * number))
        self.write_documents(existing)
        settings = f"workers = 1\n{self.create_root_key()}{settings}\n{self.create_tokens('tenants')}"
        for node in self:
            node.configure(self, settings, has_documents=node is self.nodes[0])

    def found(self):
        self.nodes[0].admin("history", "init", self.documents, "--key", self.root_key)

    def start(self):
        """The first node creates the history alone, and the others join it one by one."""
        first, *others = self.nodes
        first.start()
        first.until_ready()
        self.found()
        for node in others:
            node.start()
            node.until_ready()
            first.add_voter(node)

    def write_documents(self, existing):
        # The signer is limited to plans, so no generated document can make a node connect anywhere.
        signer = new_signer(self.directory / "signup.key")
        text = f'version = 1\nmesh = "saas"\nsigners.signup = {{ key = "{signer}", plans = ["free", "pro"] }}\nsets.EU = ["DE"]\n'
        for node in self:
            text += region_line(node.region, *REGIONS[node.region])
            text += f'pools.app.{node.region}.backends = ["127.0.0.1:{self.backend.server_port}"]\n'
        self.write("fleet.toml", text)
        for plan, (access, rate, quota) in PLANS.items():
            text = f'version = 1\npools = "app"\naccess = "{access}"\n[[match]]\nhost = "{{id}}.app.test"\n'
            text += f'[budgets.rate]\nrate = "{rate}"\n[budgets.monthly]\nquota = "{quota}"\n'
            text += "[adjustable]\nbilling_day = true\ncors_origins_max = 3\nnetworks_max = 3\n"
            text += "budgets.monthly = { max = 1_000_000_000, top_up_max = 1_000_000 }\n"
            self.write(f"plans/{plan}.toml", text)
        for number in range(existing):
            text = f'version = 1\nid = "old-{number}"\nplan = "{list(PLANS)[number % len(PLANS)]}"\nresidency.allow = ["any"]\n'
            (self.documents / f"tenants/old-{number}.toml").write_text(text)
