"""Runs the commands of the tutorial as they are printed, in one shell, and compares their results."""

import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

# With a network of its own, the tutorial's ports are free. With its own process ids, everything ends with the shell.
ISOLATION = ["unshare", "--user", "--map-root-user", "--net", "--pid", "--fork", "--kill-child"]
LOOPBACK_UP = ["sh", "-c", 'PATH="$PATH:/usr/sbin:/sbin" ip link set lo up && exec "$@"', "sh"]
READ_ONLY_COMMAND = re.compile(r"(curl|export|graticule domains$|graticule status|graticule why)\b")
# This section needs a CA, so tests/suites/edge/test_serve.py runs it.
SERVE_SECTION = re.compile(r"^## HTTPS in one command\n.*?(?=^## )", re.MULTILINE | re.DOTALL)
STEP_TIMEOUT_S = 120
RETRY_TIMEOUT_S = 30


class Unavailable(Exception):
    """The tutorial cannot run on this machine."""


@dataclass
class Step:
    line: int
    commands: str
    expected: str = "..."

    def is_repeatable(self):
        return all(READ_ONLY_COMMAND.match(line) for line in self.commands.splitlines())

    def matches(self, output):
        """Compares the whole output. `...` stands for any text, and the amount of white space does not matter."""
        parts = [r"\s+".join(map(re.escape, part.split())) for part in self.expected.split("...")]
        return re.fullmatch(".*".join(parts), output.strip(), re.DOTALL) is not None


def check(page):
    """Yields an error for the first step that fails."""
    text = SERVE_SECTION.sub(lambda section: "\n" * section[0].count("\n"), page.read_text(encoding="utf-8"))
    assert not re.search(r"^graticule serve", text, re.MULTILINE), "`graticule serve` would contact a public CA"
    with tempfile.TemporaryDirectory(prefix="graticule-tutorial-") as name:
        directory = Path(name)
        with contextlib.closing(Shell(directory, shell_command(text))) as shell:
            for step in steps(text):
                error = run(shell, step)
                if error:
                    yield f"{page.name}:{step.line}: {error}\n{log_ends(directory)}"
                    return


def steps(text):
    """Returns the `sh` blocks, each with the `text` block that follows it."""
    found = []
    for block in re.finditer(r"^```(sh|text)\n(.*?)^```", text, re.MULTILINE | re.DOTALL):
        if block[1] == "sh":
            found.append(Step(text.count("\n", 0, block.start()) + 1, block[2]))
        else:
            found[-1].expected = block[2]
    assert found, "the tutorial has no commands"
    return found


def run(shell, step):
    """Returns what is wrong with a step, or None. Waits for nodes where a reader would just look again."""
    deadline = time.monotonic() + RETRY_TIMEOUT_S
    while True:
        failure, output = shell.run(step.commands)
        if not failure and step.matches(output):
            return None
        if not step.is_repeatable() or time.monotonic() > deadline:
            return f"{failure or 'unexpected output'}\n{step.commands}--- expected\n{step.expected}\n--- got\n{output}"
        time.sleep(0.2)


def shell_command(text):
    """Returns the command of an isolated shell, or that of an ordinary one if the tutorial's ports are free."""
    isolated = [*ISOLATION, *LOOPBACK_UP]
    if shutil.which("unshare") and subprocess.run([*isolated, "true"], capture_output=True, check=False).returncode == 0:
        return [*isolated, "bash"]
    ports = {int(port) for port in re.findall(r"127\.0\.0\.\d+:(\d+)", text)}
    for address in set(re.findall(r"127\.0\.0\.\d+", text)):
        # A node's worker uses the UDP port after that of the mesh.
        endpoints = [(socket.SOCK_STREAM, port) for port in ports]
        endpoints += [(socket.SOCK_DGRAM, port + offset) for port in ports for offset in (0, 1)]
        for kind, port in endpoints:
            with socket.socket(type=kind) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
                try:
                    probe.bind((address, port))
                except OSError as error:
                    raise Unavailable(f"no network namespace, and {address}:{port}: {error.strerror}") from error
    return ["bash"]


def log_ends(directory):
    logs = sorted(directory.glob("work/*.log"))
    return "\n".join(f"--- {log.name}\n" + "\n".join(log.read_text().splitlines()[-10:]) for log in logs)


class Shell:
    """One Bash session in an empty directory, whose variables and jobs last from one step to the next."""

    def __init__(self, directory, command):
        self.directory = directory
        (directory / "work").mkdir()
        environment = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith("GRATICULE_") and not name.lower().endswith("_proxy")
        }
        self.process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd=directory / "work",
            env=environment,
            text=True,
            start_new_session=True,
        )

    def run(self, commands):
        """Returns a description of the failure or None, and the output."""
        output, status = self.directory / "output", self.directory / "status"
        output.unlink(missing_ok=True)
        status.unlink(missing_ok=True)
        self.process.stdin.write(
            "failed=0; trap 'failed=$?' ERR; set -o errtrace\n"
            f"{{\n{commands}}} < /dev/null > ../output 2>&1\n"
            "echo $failed > ../status.new; mv ../status.new ../status\n"
        )
        self.process.stdin.flush()
        deadline = time.monotonic() + STEP_TIMEOUT_S
        while not status.exists() and self.process.poll() is None and time.monotonic() < deadline:
            time.sleep(0.02)
        text = output.read_text(errors="replace") if output.exists() else ""
        if not status.exists():
            return "the commands did not finish", text
        code = int(status.read_text())
        return f"a command failed with status {code}" if code else None, text

    def close(self):
        # Without job control, the shell's background jobs stay in its process group.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.communicate()
