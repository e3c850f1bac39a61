"""A fleet on disposable machines, with a bucket for each region and default settings for voters and saving."""

import itertools
import json
import shutil
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from harness import REGIONS, BaseFleet, Node, eventually, new_signer, region_line, run, self_signed
from harness.s3 import S3
from shop import DESCRIPTIONS

PLAN = """pools = "app"
redirect_http = false
prove_domains = false
match = [{ host = "{id}.app.test" }]
residency.allow = ["any"]
access = "consumers"
budgets.credits = { quota = "0/lifetime", path_prefix = "/render" }
adjustable.budgets.credits = { top_up_max = 10000 }
route = [{ path_prefix = "/v1", openapi = { file = "apis/orders.json", scope = "orders" } }]
portal = { host = "{id}.portal.test", approval = "automatic" }
"""
SETTINGS = """workers = 1
drain.delay = "1s"
ingress.https = "{address}:443"
ingress.certificates = "../certificates"
backends.secrets = "../secrets"
usage.period = "5s"
calls = {}
evidence = {}
"""


class Cloud(BaseFleet[Node]):
    def __init__(self, directory: Path, s3: S3, regions: Sequence[str], settings: str = "") -> None:
        super().__init__(directory, "cloud")
        self.s3 = s3
        self.regions = regions
        self.numbers = itertools.count(1)
        self.settings = self.create_root_key() + SETTINGS + settings
        self.certificate, _ = self_signed(directory / "certificates", "hosts", "DNS:*.app.test,DNS:*.portal.test")
        (directory / "secrets/fleet").mkdir(parents=True)
        (directory / "secrets/fleet/portal").write_text("0123456789abcdef" * 4)
        text = f'version = 1\nmesh = "cloud"\nsigners.signup = {{ key = "{new_signer(directory / "signup.key")}", plans = ["pro"] }}\n'
        for region in regions:
            text += region_line(region, *REGIONS[region][1:]) + f'pools.app.{region}.backends = ["127.0.0.1:3000"]\n'
            s3.create_bucket(region)
        self.write("fleet.toml", text)
        self.write("plans/pro.toml", PLAN)
        self.write("apis/orders.json", json.dumps(DESCRIPTIONS["orders"]))

    def new_machine(self, region: str, has_documents: bool = False, has_archive: bool = True) -> Node:
        """Returns a node with a new name, a new address and an empty disk, which has not started."""
        number = next(self.numbers)
        node = Node(self.mesh, region, f"127.0.1.{number}", f"{region}-{number}")
        node.configure(self, self.settings, has_documents)
        if has_archive:
            self.add_archive(node)
        self.add(node)
        return node

    def add_archive(self, node: Node) -> None:
        with (node.home / "node.toml").open("a") as config:
            config.write(self.s3.toml(node.region))

    def stop(self) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(Node.stop, self))

    def discard(self, node: Node) -> None:
        node.kill()
        shutil.rmtree(node.home / "data")
        self.nodes.remove(node)

    def restore(self) -> None:
        """Follows the runbook in docs/guides/backup.md."""
        for region in self.regions:
            self.new_machine(region, has_documents=True)
        self.launch()
        self.command("snapshot", "restore", "--key", self.root_key)

    def command(self, *words: str | Path) -> str:
        return run("graticule", *words, "--admin", ",".join(node.admin_address for node in self))

    def until_all_vote(self) -> None:
        def all_vote() -> bool:
            voters = self.nodes[0].get_json("/v1/history")["voters"]
            assert set(voters) == {node.name for node in self}, voters
            return True

        eventually("the running nodes are the voters", all_vote)

    def node_in(self, region: str) -> Node:
        return next(node for node in self if node.region == region)

    def api(self, method: str, path: str, document: object = None) -> Any:
        """Calls the tenant API in the first region."""
        response = self.node_in(self.regions[0]).call(method, f"/v1/tenants/{path}", document)
        assert response.status in (200, 201), f"{method} {path}: {response.status} {response.body!r}"
        return json.loads(response.body)

    def sign_up(self, tenant: str, **document: object) -> str:
        """Returns the key of the tenant's first consumer."""
        self.api("PUT", tenant, {"plan": "pro"} | document)
        return self.api("POST", f"{tenant}/consumers/app/keys", {})["key"]
