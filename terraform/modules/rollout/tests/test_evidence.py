"""The evidence of a node outlives its machine. Run with ../rollout in PYTHONPATH."""

import tarfile
import tempfile
import unittest
from pathlib import Path

from hosts import LocalHost
from retirement import save_evidence


class Saving(unittest.TestCase):
    def test_evidence_is_saved_whole_for_its_owner_if_there_is_any(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            data, archive = Path(directory, "the data"), Path(directory, "usage/eu-1.tar")
            host = LocalHost({"root": directory, "admin": ""})
            save_evidence(host, str(data), archive)
            self.assertFalse(archive.exists())

            (data / "evidence/records").mkdir(parents=True)
            (data / "evidence/records/0").write_bytes(b"\0\xff\n")
            save_evidence(host, str(data), archive)
            with tarfile.open(archive) as saved:
                record = saved.extractfile("evidence/records/0")
                self.assertEqual(record and record.read(), b"\0\xff\n")
            self.assertEqual(archive.stat().st_mode & 0o777, 0o600)
