"""The checks of a new certificate. Run with ../rollout in PYTHONPATH, and graticule in PATH."""

import os
import tempfile
import unittest
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

from certificates import Certificates, is_valid_for
from commands import RolloutError, run


def issue(authority_mesh):
    """Issues a certificate as with a generated authority. Returns the key files that are left."""
    with tempfile.TemporaryDirectory() as scratch:
        authority = Path(scratch) / "authority"
        run("graticule", "ca", "init", authority, "--mesh", authority_mesh)
        os.environ["AUTHORITY_KEY"] = (authority / "ca.key").read_text()
        (authority / "ca.key").unlink()
        settings = dict(authority=None, issuer=(authority / "ca.pem").read_text(), also_trusted=[], issue_command=None)
        settings.update(renewal_hours=168)
        inventory = dict(mesh="example", certificates=settings)
        Certificates(inventory, Path(scratch)).update(SimpleNamespace(name="eu-1", region="eu", host=Mock(read=lambda _: "")))
        return list(Path(scratch).rglob("*.key"))


class Issuing(unittest.TestCase):
    def test_no_key_stays_on_disk(self):
        self.assertEqual(issue("example"), [])

    def test_authority_of_another_mesh_is_rejected(self):
        with self.assertRaisesRegex(RolloutError, "does not name spiffe://example/"):
            issue("other")


class Expiry(unittest.TestCase):
    def test_chain_ends_with_its_first_expiry(self):
        command = ["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-keyout", os.devnull, "-subj", "/CN=a", "-days"]
        leaf = run(*command, "90")
        intermediate = run(*command, "2")
        self.assertTrue(is_valid_for(leaf + intermediate, 86400))
        self.assertFalse(is_valid_for(leaf + intermediate, 3 * 86400))
        self.assertFalse(is_valid_for("", 0))


class Rotation(unittest.TestCase):
    def test_authority_is_not_withdrawn_while_a_machine_is_unreachable(self):
        old, new = (f"-----BEGIN CERTIFICATE-----\n{name}\n-----END CERTIFICATE-----" for name in ("old", "new"))
        certificates = Certificates(dict(mesh="example", certificates=dict(issuer=new, also_trusted=[])), Path())
        node = Mock(host=Mock(read=lambda _: old))
        certificates.update_trust(node, may_rotate=False)
        self.assertEqual(node.host.write.call_args.args[1].decode(), f"{new}\n{old}")
        certificates.update_trust(node)
        self.assertEqual(node.host.write.call_args.args[1].decode(), new)
