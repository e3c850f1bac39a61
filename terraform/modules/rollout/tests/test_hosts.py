"""What the rollout concludes from a host, and how it protects files. Run with ../rollout in PYTHONPATH."""

import tempfile
import unittest
from pathlib import Path
from unittest.mock import Mock

from hosts import LocalHost, Service, SshHost


def service(state, result="success", job="", load="loaded"):
    return SshHost.service(Mock(shell=lambda _: f"Result={result}\nLoadState={load}\nActiveState={state}\nJob={job}\n"))


class Systemd(unittest.TestCase):
    def test_clean_exit_is_on_purpose(self):
        self.assertEqual({service("inactive"), service("deactivating")}, {Service.STOPPED})

    def test_crash_and_boot_are_not(self):
        crashed = {service(state, result="signal") for state in ("failed", "activating", "deactivating")}
        self.assertEqual(crashed | {service("inactive", job="87"), service("inactive", load="not-found")}, {Service.DOWN})


class Files(unittest.TestCase):
    def test_private_key_is_protected_whatever_its_name(self):
        with tempfile.TemporaryDirectory() as root:
            host = LocalHost({"root": root, "admin": ""})
            host.write("/combined.pem", b"-----END CERTIFICATE-----\r\n-----BEGIN EC PRIVATE KEY-----\r\n")
            host.write("/public.pem", b"-----BEGIN CERTIFICATE-----\n")
            modes = {file.name: file.stat().st_mode & 0o777 for file in Path(root).iterdir()}
        self.assertEqual(modes, {"combined.pem": 0o600, "public.pem": 0o644})
