"""One node in each of up to three regions on loopback, with a history, three plans and one backend."""

import http.client
import json
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

REGIONS = {"eu-central": ("DE", 50.1, 8.7), "us-east": ("US", 39.0, -77.5), "ap-southeast": ("SG", 1.4, 103.8)}
# The access, rate and quota of each plan.
PLANS = {
    "free": ("anyone", "10/s", "10000/month"),
    "pro": ("consumers", "100/s", "1000000/month"),
    "business": ("consumers", "1000/s", "100000000/month"),
}


def graticule(*arguments):
    done = subprocess.run(["graticule", *map(str, arguments)], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"graticule {arguments[0]}: {done.stderr}")
    return done


def eventually(what, action, seconds=120, pause=0.2):
    deadline = time.monotonic() + seconds
    while True:
        try:
            if result := action():
                return result
            problem = "not yet"
        except (OSError, RuntimeError) as error:
            problem = error
        if time.monotonic() > deadline:
            raise RuntimeError(f"{what}: {problem}")
        time.sleep(pause)


def get(port, path, **headers):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    try:
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


class Backend(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


class BackendServer(ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, *_):
        """A killed node resets its connections."""


class Node:
    def __init__(self, directory, region, port):
        self.name = f"{region}-1"
        self.region = region
        self.home = directory / self.name
        self.http, self.admin, self.mesh = port, port + 1, port + 2
        self.url = f"http://127.0.0.1:{self.admin}"
        self.process = None

    def start(self):
        with open(self.home / "log", "a") as log:
            command = ["graticule", "node", "--until-input-closes", "--config", self.home / "node.toml"]
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log)

    def kill(self):
        process, self.process = self.process, None
        if process:
            process.kill()
            process.wait()

    def until_ready(self):
        eventually(f"{self.name} is ready", lambda: get(self.admin, "/v1/ready")[0] == 200)

    def status_for(self, tenant):
        return get(self.http, "/", host=f"{tenant}.app.test")[0]


class Fleet:
    def __init__(self, directory, port, regions=3):
        self.directory = directory
        self.backend = BackendServer(("127.0.0.1", port), Backend)
        self.nodes = [Node(directory, region, port + 10 * (at + 1)) for at, region in enumerate(REGIONS)][:regions]
        self.tokens = {}
        # Further lines of node.toml, before its first table.
        self.settings = ""

    def prepare(self, existing):
        """Starts the backend, and writes all files, with `existing` tenants."""
        threading.Thread(target=self.backend.serve_forever, daemon=True).start()
        self.write_documents(existing)
        self.write_nodes()

    def found(self):
        self.command(self.nodes[0], "history", "found", self.directory / "documents", "--key", self.directory / "root.key")

    def start(self, existing):
        self.prepare(existing)
        first, *others = self.nodes
        first.start()
        first.until_ready()
        self.found()
        for node in others:
            node.start()
            node.until_ready()
            eventually(f"{node.name} votes", lambda node=node: self.add_voter(node))

    def add_voter(self, node):
        if node.name not in self.get(self.nodes[0], "/v1/history")["voters"]:
            self.command(self.nodes[0], "voter", "add", node.name)
        return True

    def stop(self):
        for node in self.nodes:
            node.kill()

    def live(self):
        return [node for node in self.nodes if node.process]

    def command(self, node, *arguments):
        return graticule(*arguments, "--admin", node.url, "--token", self.tokens["operator"])

    def get(self, node, path):
        return json.loads(get(node.admin, path, authorization=f"Bearer {self.tokens['operator']}")[1])

    def write_documents(self, existing):
        documents = self.directory / "documents"
        (documents / "tenants").mkdir(parents=True)
        (documents / "plans").mkdir()
        # The signer is limited to plans, so no generated document can make a node connect anywhere.
        signer = graticule("signer", "new", self.directory / "signup.key").stdout.strip()
        text = f'version = 1\nmesh = "saas"\n[signers.signup]\nkey = "{signer}"\nplans = ["free", "pro"]\n'
        text += '[sets]\nEU = ["DE"]\n'
        for region in (node.region for node in self.nodes):
            country, latitude, longitude = REGIONS[region]
            text += f'[regions.{region}]\ncountry = "{country}"\nlatitude = {latitude}\nlongitude = {longitude}\n'
            text += f'[pools.app.{region}]\nbackends = ["127.0.0.1:{self.backend.server_port}"]\n'
        (documents / "fleet.toml").write_text(text)
        for plan, (access, rate, quota) in PLANS.items():
            text = f'version = 1\npools = "app"\naccess = "{access}"\n[[match]]\nhost = "{{id}}.app.test"\n'
            text += f'[budgets.rate]\nrate = "{rate}"\n[budgets.monthly]\nquota = "{quota}"\n'
            text += "[adjustable]\nbilling_day = true\ncors_origins_max = 3\nnetworks_max = 3\n"
            text += "budgets.monthly = { max = 1_000_000_000, top_up_max = 1_000_000 }\n"
            (documents / f"plans/{plan}.toml").write_text(text)
        for number in range(existing):
            text = f'version = 1\nid = "old-{number}"\nplan = "{list(PLANS)[number % len(PLANS)]}"\nresidency.allow = ["any"]\n'
            (documents / f"tenants/old-{number}.toml").write_text(text)

    def write_nodes(self):
        authority = self.directory / "ca"
        graticule("ca", "init", authority, "--mesh", "saas")
        root = graticule("signer", "new", self.directory / "root.key").stdout.strip()
        tables = ""
        for role in "operator", "tenants":
            created = graticule("token", "--name", role, "--role", role)
            self.tokens[role] = created.stderr.split()[-1]
            tables += created.stdout
        for node in self.nodes:
            graticule("ca", "issue", "--ca", authority, "--region", node.region, "--node", node.name, "--out", node.home)
            seeds = [f"127.0.0.1:{other.mesh}" for other in self.nodes if other is not node]
            documents = 'documents = "../documents"' if node is self.nodes[0] else ""
            (node.home / "node.toml").write_text(f"""name = "{node.name}"
data = "data"
{documents}
workers = 1
ingress.http = "127.0.0.1:{node.http}"
history.root = ["{root}"]
{self.settings}
[mesh]
listen = "127.0.0.1:{node.mesh}"
seeds = {json.dumps(seeds)}
certificate = "{node.name}.pem"
key = "{node.name}.key"
authorities = "ca.pem"
[admin]
listen = "127.0.0.1:{node.admin}"
signing_key = "../signup.key"
{tables}""")
