"""The checks of a new certificate. Run with ../rollout in PYTHONPATH, and graticule in PATH."""

import os
import tempfile
import unittest
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

from certificates import Certificates
from commands import RolloutError, run


def issue(authority_mesh):
    """Issues a certificate as with a generated authority. Returns the key files that are left."""
    with tempfile.TemporaryDirectory() as scratch:
        authority = Path(scratch) / "authority"
        run("graticule", "ca", "init", authority, "--mesh", authority_mesh)
        os.environ["AUTHORITY_KEY"] = (authority / "ca.key").read_text()
        (authority / "ca.key").unlink()
        settings = dict(authority=None, issuer=(authority / "ca.pem").read_text(), also_trusted=[], issue_command=None)
        inventory = dict(mesh="example", certificates=settings, ingress_certificates=None)
        Certificates(inventory, Path(scratch)).update(SimpleNamespace(name="eu-1", region="eu", host=Mock(read=lambda _: "")))
        return list(Path(scratch).rglob("*.key"))


class Issuing(unittest.TestCase):
    def test_no_key_stays_on_disk(self):
        self.assertEqual(issue("example"), [])

    def test_authority_of_another_mesh_is_rejected(self):
        with self.assertRaisesRegex(RolloutError, "does not name spiffe://example/"):
            issue("other")
