"""The replacement of SSH keys, with a script in place of ssh. Run with ../rollout in PYTHONPATH."""

import tempfile
import unittest
from pathlib import Path
from unittest.mock import Mock

import ssh_keys
from commands import RolloutError
from hosts import SshHost

# Runs a command in the home directory that is the destination, if that authorizes the key `rollout`.
SSH = ["sh", "-c", 'cd "$0" && grep -qx rollout .ssh/authorized_keys && HOME="$0" exec sh -c "$1"']


class Replacement(unittest.TestCase):
    def setUp(self):
        home = tempfile.TemporaryDirectory()
        self.addCleanup(home.cleanup)
        self.file = Path(home.name, ".ssh/authorized_keys")
        self.file.parent.mkdir()
        self.file.write_text("rollout\nformer\n")
        self.node = Mock(host=Mock(SshHost, ssh=SSH, shared_ssh=SSH, destination=home.name))

    def test_other_keys_are_revoked(self):
        ssh_keys.update(self.node, ["rollout\n", "new $HOME 'quoted'"])
        self.assertEqual(self.file.read_text(), "rollout\nnew $HOME 'quoted'\n")
        self.assertEqual(list(self.file.parent.iterdir()), [self.file])

    def test_rollout_is_not_locked_out(self):
        with self.assertRaisesRegex(RolloutError, "would lock the rollout out"):
            ssh_keys.update(self.node, ["new"])
        self.assertEqual(self.file.read_text(), "rollout\nformer\n")
