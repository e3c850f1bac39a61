"""Counts system calls with strace."""

import re
import signal
import subprocess

from machine import Unable, find
from processes import tasks

ATTACHED = "attached"


def counted(processes, directory, work):
    """Returns how many system calls `processes` make while `work()` runs. Their first threads are excluded."""
    threads = [thread for process in processes for thread in tasks(process.child.pid) if thread != process.child.pid]
    summary = directory / "strace.txt"
    command = [find("strace"), "-c", "-o", str(summary), *(f"--attach={thread}" for thread in threads)]
    tracer = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
    try:
        for _ in threads:
            line = tracer.stderr.readline()
            if ATTACHED not in line:
                raise Unable(f"strace cannot attach to a node: {line}")
        work()
    finally:
        tracer.send_signal(signal.SIGINT)
        tracer.wait()
    # strace writes no summary if there were no calls.
    total = re.search(r"^100\.00 +\S+ +\S+ +(\d+).* total$", summary.read_text(), re.MULTILINE)
    return int(total[1]) if total else 0
