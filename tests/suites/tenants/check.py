"""Signs up tenants with a generated client while the leader is killed, bills one, and runs Schemathesis, for `.ci/suite tenants`."""

import argparse
import importlib
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
from customer import Customer
from fleet import Fleet, eventually

CALLERS = 20
ATTEMPTS_MAX = 10


class SignUps:
    """A sign-up service. It repeats a call at the next node if there is no response, or one that asks for that."""

    def __init__(self, fleet, count):
        self.fleet = fleet
        self.count = count
        self.killed = None
        generate = ["openapi-python-client", "generate", "--url", f"{fleet.nodes[0].url}/openapi.json", "--meta", "none"]
        subprocess.run([*generate, "--output-path", "admin_client", "--fail-on-warning"], cwd=fleet.directory, check=True)
        sys.path.insert(0, str(fleet.directory))
        self.put_tenant = importlib.import_module("admin_client.api.tenants.put_tenant")
        self.list_tenants = importlib.import_module("admin_client.api.tenants.list_tenants")
        self.models = importlib.import_module("admin_client.models")
        client = importlib.import_module("admin_client").AuthenticatedClient
        self.clients = [client(node.url, token=fleet.tokens["tenants"], timeout=httpx.Timeout(90)) for node in fleet.nodes]
        for client in self.clients:
            client.get_httpx_client()

    def run(self):
        with ThreadPoolExecutor(CALLERS) as pool:
            results = list(pool.map(self.sign_up, range(self.count)))
        seconds = sorted(seconds for seconds, _ in results)
        median, p90, p99 = (seconds[len(seconds) * percent // 100] for percent in (50, 90, 99))
        print(
            f"{self.count} sign-ups, {CALLERS} at a time, {self.killed.name} killed: median {median:.2f} s, p90 {p90:.2f} s, "
            f"p99 {p99:.2f} s, slowest {seconds[-1]:.2f} s; {sum(repeats for _, repeats in results)} repeated calls",
            flush=True,
        )
        self.killed.start()
        self.killed.until_ready()
        expected = {f"new-{number}" for number in range(self.count)}
        for node, client in zip(self.fleet.nodes, self.clients):
            eventually(f"{node.name} has all tenants", lambda client=client: expected <= self.listed(client))
            eventually(f"{node.name} serves all tenants", lambda node=node: expected <= self.served(node))
        print("no tenant is lost, also on the restarted node", flush=True)

    def sign_up(self, number):
        if number == self.count // 2:
            self.killed = self.fleet.leader()
            self.killed.kill()
        tenant = f"new-{number}"
        document = self.models.TenantDocument(plan="free", residency=self.models.TenantDocumentResidency(allow=["any"]))
        started = time.monotonic()
        for attempt in range(ATTEMPTS_MAX):
            try:
                client = self.clients[(number + attempt) % len(self.clients)]
                response = self.put_tenant.sync_detailed(tenant, client=client, body=document)
            except httpx.TransportError:
                continue
            if response.status_code in (200, 201):
                seconds = time.monotonic() - started
                self.check_served(tenant)
                return seconds, attempt
            assert response.status_code in (202, 503), f"{tenant}: {response.content}"
        raise RuntimeError(f"{tenant} is not signed up after {ATTEMPTS_MAX} attempts")

    def check_served(self, tenant):
        for node in self.fleet.nodes:
            if node is self.killed and not node.is_running():
                continue
            try:
                status = node.status_for(tenant)
            except OSError:
                assert node is self.killed, f"{node.name} does not respond"
                continue
            assert status == 200, f"{node.name} responds with {status} for {tenant}, although its call has returned"

    def listed(self, client):
        page = self.list_tenants.sync(client=client, limit=1000)
        ids = {tenant.id for tenant in page.items}
        while page.next_:
            page = self.list_tenants.sync(client=client, limit=1000, after=page.next_)
            ids.update(tenant.id for tenant in page.items)
        return ids

    def served(self, node):
        return {tenant["id"] for tenant in node.get_json("/v1/tenants")}


def fuzz(fleet, examples):
    """Runs Schemathesis on the tenant API. Most of its calls are for tenants that exist, so that they get far."""
    node = fleet.nodes[1]
    (fleet.directory / "schemathesis.toml").write_text("""
[dictionaries.tenants]
values = ["new-0", "new-1", "new-2", "new-3", "new-4", "new-5", "new-6", "new-7"]
[dictionaries.names]
values = ["a", "b"]
[dictionaries.quotas]
values = ["monthly"]
[parameters]
"path.top_up" = { dictionary = "names", probability = 0.8 }
"path.budget" = { dictionary = "quotas", probability = 0.8 }
"body.budget" = { dictionary = "quotas", probability = 0.8 }
"path.id" = { dictionary = "tenants", probability = 0.8 }
"path.consumer" = { dictionary = "names", probability = 0.8 }
"path.key" = { dictionary = "names", probability = 0.8 }
"query.wait" = false
"query.adopt" = false
""")
    checks = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance,ignored_auth"
    command = ["schemathesis", "run", f"{node.url}/openapi.json", "--include-tag", "tenants", "--checks", checks]
    options = ["--max-examples", str(examples), "--request-timeout", "120", "--suppress-health-check", "all"]
    token = ["--header", f"Authorization: Bearer {fleet.tokens['tenants']}"]
    subprocess.run([*command, *options, *token], cwd=fleet.directory, check=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("port", type=int, help="the first of 40 free ports")
    parser.add_argument("--tenants", type=int, default=1000, help="the number of sign-ups")
    parser.add_argument("--existing", type=int, default=100, help="the number of tenants before them")
    parser.add_argument("--examples", type=int, default=30, help="for each operation; 0 skips Schemathesis")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        fleet = Fleet(Path(directory), options.port, options.existing, settings="usage = {}")
        try:
            fleet.start()
            sign_ups = SignUps(fleet, options.tenants)
            sign_ups.run()
            Customer(fleet, sign_ups.clients[1]).run()
            if options.examples:
                fuzz(fleet, options.examples)
            for node in fleet.nodes:
                assert node.is_running(), f"{node.name} has exited"
                assert "panicked" not in node.log.read_text(), f"{node.name} has logged a panic"
        except BaseException:
            for log in sorted(fleet.directory.glob("*/node.log")):
                print(f"--- {log.parent.name}", *log.read_text().splitlines()[-20:], sep="\n", file=sys.stderr)
            raise
        finally:
            fleet.close()


if __name__ == "__main__":
    main()
