"""Unusable credentials in a fleet with a history: those of a tenant stop neither a rollout nor a node."""

import subprocess

from case import ScriptedCase, tenant
from harness import TIMEOUT_S, eventually, new_signer

POOL = """[pools.eu-central]
backends = ["127.0.0.1:3999"]
secret_headers = { x-key = "missing" }
tls = { name = "backend.test", ca = "own/ca.pem", client_certificate = "missing" }
"""


class Rollouts(ScriptedCase):
    @classmethod
    def prepare(cls) -> None:
        super().prepare()
        cls.start_provider("own", certificate="backend.test")
        cls.write("documents/own/ca.pem", (cls.fleet.documents / "own.pem").read_text())

    @classmethod
    def start_nodes(cls) -> None:
        history = f'history = {{ root = ["{new_signer(cls.fleet.root_key)}"], stage_time = "1s" }}\n'
        for node in cls.fleet.nodes:
            cls.write(node.home / "node.toml", history + (node.home / "node.toml").read_text())
            node.command = ("setsid", *node.command)
        cls.fleet.start_history(all_vote=False)

    def add_to_fleet(self, lines: str) -> subprocess.CompletedProcess:
        self.write("documents/fleet.toml", (self.fleet.documents / "fleet.toml").read_text() + lines)
        command = ["graticule", "apply", self.fleet.documents, "--key", self.fleet.root_key, "--admin", self.serving.admin_address]
        return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)

    @tenant(POOL)
    def test_only_the_platforms_files_halt_a_change_of_the_fleet(self) -> None:
        self.write(f"secrets/tenants/{self.tenant}/first", "two\nlines")
        eventually("the key is refused", lambda: f"the key of {self.tenant} for the provider first" in self.serving.admin("status"))
        applied = self.add_to_fleet('[pools.spare.eu-central]\nbackends = ["127.0.0.1:3999"]\n')
        self.assertEqual(applied.returncode, 0, applied)

        applied = self.add_to_fleet('secret_headers = { x-key = "of-platform" }\n')
        self.assertIn("cannot use the secret `of-platform`", applied.stderr)
        self.assertNotEqual(applied.returncode, 0)
