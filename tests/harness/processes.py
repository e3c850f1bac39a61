"""Processes, waiting, and the base class of the tests. `.ci/edge` provides the network that they need."""

import contextlib
import os
import socket
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

TIMEOUT_S = 90


class Case(unittest.TestCase):
    """Tests that share a directory and servers. A failure prints the end of each log."""

    @classmethod
    def setUpClass(cls):
        addresses = run("ip", "-oneline", "address").splitlines()
        assert {line.split()[1] for line in addresses} == {"lo"}, "run these tests with .ci/edge"
        cls.directory = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))

    def run(self, result):
        problems = len(result.failures + result.errors)
        super().run(result)
        if len(result.failures + result.errors) > problems:
            for log in sorted(self.directory.rglob("*.log"), key=os.path.getmtime)[-6:]:
                print(f"--- {log.relative_to(self.directory)}\n{tail(log)}")


class Process(contextlib.AbstractContextManager):
    """A server that can be restarted, and is killed at the end of its context."""

    def __init__(self, log, *command, **environment):
        self.log = log
        self.command = command
        self.environment = environment
        self.child = None

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()

    def start(self):
        with self.log.open("a") as log:
            self.child = subprocess.Popen(self.command, stdout=log, stderr=log, env=os.environ | self.environment)

    def stop(self):
        self.child.terminate()
        assert self.child.wait(TIMEOUT_S) == 0, tail(self.log)

    def kill(self):
        if self.child:
            self.child.kill()
            self.child.wait()

    def until(self, what, action):
        """Like `eventually`, but fails at once if the process ends."""

        def attempt():
            if self.child.poll() is not None:
                raise RuntimeError(f"{self.command} has ended:\n{tail(self.log)}")
            return action()

        return eventually(what, attempt)

    def until_listening(self, address, port):
        self.until(f"{address}:{port} is open", lambda: socket.create_connection((address, port))).close()


def run(*command, stdin="", **environment):
    """Returns the output of a command, which must succeed."""
    done = subprocess.run(
        command, input=stdin, env=os.environ | environment, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )
    assert done.returncode == 0, f"{' '.join(map(str, command))}: status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def eventually(what, action):
    """Repeats `action` until it returns a true value, and returns that."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            if outcome := action():
                return outcome
        except (OSError, AssertionError) as error:
            outcome = error
        assert time.monotonic() < deadline, f"timed out waiting until {what}: {outcome}"
        time.sleep(0.25)


def self_signed(directory, name, alternative_name=None):
    """Writes NAME.pem and NAME.key, and returns their paths."""
    directory.mkdir(parents=True, exist_ok=True)
    certificate = directory / f"{name}.pem"
    key = directory / f"{name}.key"
    run(
        *("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "90"),
        *("-subj", f"/CN={name}", "-addext", f"subjectAltName={alternative_name or 'DNS:' + name}"),
        *("-addext", "basicConstraints=CA:FALSE", "-out", certificate, "-keyout", key),
    )
    return certificate, key


def tail(log):
    return "\n".join(line[:400] for line in log.read_text(errors="replace").splitlines()[-12:])
