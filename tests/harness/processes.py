"""Servers, commands, and waiting for them."""

import contextlib
import os
import socket
import subprocess
import time

TIMEOUT_S = 90


class Process(contextlib.AbstractContextManager):
    """A server that can be restarted, and is killed at the end of its context."""

    stdin: int | None = None
    timeout_s: float = TIMEOUT_S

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
            self.child = subprocess.Popen(
                self.command, stdin=self.stdin, stdout=log, stderr=log, env=os.environ | self.environment
            )

    def stop(self):
        self.child.terminate()
        assert self.child.wait(self.timeout_s) == 0, tail(self.log)

    def kill(self):
        if self.child:
            self.child.kill()
            self.child.wait()

    def is_running(self):
        return self.child is not None and self.child.poll() is None

    def until(self, what, action):
        """Like `eventually`, but fails at once if the process ends."""

        def attempt():
            if self.child.poll() is not None:
                raise RuntimeError(f"{self.command} has ended:\n{tail(self.log)}")
            return action()

        return eventually(what, attempt, self.timeout_s)

    def until_listening(self, address, port):
        self.until(f"{address}:{port} is open", lambda: socket.create_connection((address, port))).close()


def run(*command, stdin="", timeout_s=TIMEOUT_S, **environment):
    """Returns the output of a command, which must succeed."""
    done = subprocess.run(
        command, input=stdin, env=os.environ | environment, capture_output=True, text=True, timeout=timeout_s, check=False
    )
    assert done.returncode == 0, f"{' '.join(map(str, command))}: status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def eventually(what, action, timeout_s=TIMEOUT_S, pause_s=0.25, tolerated=(OSError, AssertionError)):
    """Repeats `action` until it returns a true value, and returns that. Errors end the wait unless they are `tolerated`."""
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            if outcome := action():
                return outcome
        except tolerated as error:
            outcome = error
        assert time.monotonic() < deadline, f"timed out waiting until {what}: {outcome}"
        time.sleep(pause_s)


def tail(log):
    return "\n".join(line[:400] for line in log.read_text(errors="replace").splitlines()[-12:])
