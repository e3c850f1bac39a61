"""Runs programs, and retries operations."""

import subprocess
import time


class RolloutError(Exception):
    """A failure that is reported to the operator without a traceback."""


def run(*command, stdin=b"", env=None):
    """Returns the standard output of a command. Raises RolloutError with all output if it fails."""
    try:
        result = subprocess.run(command, input=stdin, env=env, capture_output=True, timeout=COMMAND_SECONDS_MAX)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise RolloutError(f"cannot run {command[0]}: {error}") from error
    if result.returncode != 0:
        output = (result.stdout + result.stderr).decode(errors="replace").strip()
        raise RolloutError(f"{command[0]} exited with status {result.returncode}: {output}")
    return result.stdout.decode(errors="replace")


def retry(operation, seconds):
    """Repeats an operation until it succeeds. Raises its last error after this time."""
    deadline = time.monotonic() + seconds
    pause = 0.1
    while True:
        try:
            return operation()
        except RolloutError:
            if time.monotonic() >= deadline:
                raise
            time.sleep(pause)
            pause = min(pause * 1.2, 5)


COMMAND_SECONDS_MAX = 1800
