"""Every node checks the token with which evidence is asked for."""

import hashlib
import json

from harness import eventually, run
from harness.customers import prepare_history
from two_nodes import TwoNodes
from visits import call_admin

ROLES = {
    "operator": 'role = "operator"',
    "acme": 'role = "tenants", tenants = ["acme"]',
    "beta": 'role = "tenants", tenants = ["beta"]',
    "american": 'role = "viewer"',
}


class Tokens(TwoNodes):
    def test_token_gets_only_its_tenant_and_only_from_the_nodes_that_know_it(self) -> None:
        prepare_history(self.fleet)
        for node in self.fleet.nodes:
            known = [name for name in ROLES if name != "american" or node is self.american]
            tokens = [f'{{ name = "{name}", sha256 = "{hashlib.sha256(name.encode()).hexdigest()}", {ROLES[name]} }}' for name in known]
            settings = node.home / "node.toml"
            settings.write_text(f"admin.tokens = [{', '.join(tokens)}]\n{settings.read_text()}")
            node.start()
        self.american.until_listening(self.american.address, 9901)
        found = "history", "init", self.fleet.documents, "--key", self.home / "root.key"
        run("graticule", *found, "--admin", f"{self.american.address}:9901", GRATICULE_TOKEN="operator")

        def reasons(path: str, token: str) -> tuple[int, list[str]]:
            status, body = call_admin(self.american, path, token)
            assert status == 200, body
            document = json.loads(body)
            return len(document.get("parts") or document["heads"]), [one["reason"] for one in document["missing"]]

        own = "/v1/tenants/acme/evidence"
        eventually("both nodes answer", lambda: reasons(own, "acme") == (2, []))
        for path in own, "/v1/evidence/report?tenant=acme", "/v1/evidence/checkpoint":
            self.assertEqual([call_admin(self.american, path, token)[0] for token in (None, "beta")], [401, 403], path)
            eventually("the other node refuses", lambda path=path: "does not know the token" in "".join(reasons(path, "american")[1]))
        self.assertEqual(call_admin(self.american, "/v1/evidence/checkpoint", "acme")[0], 403)
