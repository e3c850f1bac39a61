"""Manages the processes of a benchmark: the cores they run on, their CPU time, and their termination."""

import ctypes
import os
import signal
import subprocess
import time
from pathlib import Path

from machine import Unable

STOP_SECONDS_MAX = 5
FILES_MAX = 65_536
PR_SET_PDEATHSIG = 1
LIBC = ctypes.CDLL(None)


class Processes:
    """All started processes. They are stopped when the `with` block ends."""

    def __init__(self, directory):
        self.directory = Path(directory)
        self.running = []

    def start(self, name, command, cores):
        """Starts `command` on `cores`. Its output is written to NAME.log."""
        def prepare():
            os.sched_setaffinity(0, cores)
            # The process is terminated with the benchmark, even if that is killed.
            LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGTERM)

        log = self.directory / f"{name}.log"
        with log.open("wb") as output:
            child = subprocess.Popen([str(part) for part in command], stdin=subprocess.DEVNULL, stdout=output,
                                     stderr=output, preexec_fn=prepare, cwd=self.directory)
        process = Process(name, child, log)
        self.running.append(process)
        return process

    def check(self):
        """Raises an error if a process has ended unexpectedly."""
        for process in self.running:
            if process.child.poll() is not None:
                raise Unable(f"{process.name} ended with status {process.child.returncode}:\n{process.tail()}")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.running:
            process.child.terminate()
        deadline = time.monotonic() + STOP_SECONDS_MAX
        for process in self.running:
            try:
                process.child.wait(max(0.1, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                process.child.kill()
                process.child.wait()


class Process:
    """A process with its descendants."""

    def __init__(self, name, child, log):
        self.name, self.child, self.log = name, child, log

    def pids(self):
        """Returns its id and those of its descendants."""
        found, waiting = [], [self.child.pid]
        while waiting:
            pid = waiting.pop()
            found.append(pid)
            for task in tasks(pid):
                waiting += map(int, (Path("/proc") / str(pid) / "task" / str(task) / "children").read_text().split())
        return found

    def cpu_seconds(self):
        """Returns the user and system time of all its processes in seconds."""
        return sum(cpu_seconds(pid) for pid in self.pids())

    def move(self, cores):
        """Moves all threads to `cores`."""
        for pid in self.pids():
            for task in tasks(pid):
                os.sched_setaffinity(task, cores)

    def tail(self):
        """Returns the end of its output."""
        return self.log.read_text(errors="replace")[-2000:]


def tasks(pid):
    """Returns the ids of the threads of a process."""
    return [int(entry) for entry in os.listdir(f"/proc/{pid}/task")]


def cpu_seconds(pid):
    """Returns the time of all threads of a process, also of ended ones. /proc/PID/stat would round it to 10 ms."""
    clock = ctypes.c_int()
    if error := LIBC.clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, f"cannot read the CPU time of process {pid}: {os.strerror(error)}")
    return time.clock_gettime(clock.value)
