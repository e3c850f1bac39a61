"""Runs an interactive program in a pseudoterminal. Coding agents choose other defaults without one."""

import os
import pty
import re
import select
import signal
import subprocess
import termios
import time
from collections.abc import Sequence
from pathlib import Path

ESCAPE = re.compile(rb"\x1b\[[0-?]*[ -/]*[@-~]")
CURSOR_QUERY, CURSOR_REPLY = b"\x1b[6n", b"\x1b[1;1R"
# Wide enough that no line of an answer wraps.
ROWS, COLUMNS = 50, 2000


def run_until(pattern: str, command: Sequence[str | Path], timeout_s: float) -> str:
    """Types nothing, and ends the program once it has shown the regular expression. Returns what has matched."""
    controller, terminal = pty.openpty()
    termios.tcsetwinsize(terminal, (ROWS, COLUMNS))
    deadline = time.monotonic() + timeout_s
    output = b""
    with subprocess.Popen(command, stdin=terminal, stdout=terminal, stderr=terminal, start_new_session=True) as process:
        try:
            while not (found := re.search(pattern, shown := ESCAPE.sub(b" ", output).decode(errors="replace"), re.DOTALL)):
                assert process.poll() is None and time.monotonic() < deadline, " ".join(shown.split())[-4000:]
                if select.select([controller], [], [], 1)[0]:
                    more = os.read(controller, 1 << 16)
                    output += more
                    os.write(controller, CURSOR_REPLY * more.count(CURSOR_QUERY))
            return found[0]
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
            os.close(controller)
            os.close(terminal)
