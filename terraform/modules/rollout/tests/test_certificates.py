"""The checks of a new certificate. Run with ../rollout in PYTHONPATH, and graticule in PATH."""

import tempfile
import unittest
from pathlib import Path
from types import SimpleNamespace

from certificates import Certificates
from commands import RolloutError, run


def issue(authority_mesh):
    with tempfile.TemporaryDirectory() as scratch:
        authority = Path(scratch) / "authority"
        run("graticule", "ca", "init", authority, "--mesh", authority_mesh)
        settings = dict(authority=authority, issuer=(authority / "ca.pem").read_text(), also_trusted=[], issue_command=None)
        inventory = dict(mesh="example", certificates=settings, ingress_certificates=None)
        Certificates(inventory, Path(scratch)).issue(SimpleNamespace(name="eu-1", region="eu"))


class Issuing(unittest.TestCase):
    def test_authority_of_the_mesh_is_accepted(self):
        issue("example")

    def test_authority_of_another_mesh_is_rejected(self):
        with self.assertRaisesRegex(RolloutError, "does not name spiffe://example/"):
            issue("other")
