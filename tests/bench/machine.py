"""Prepares the machine for benchmarks: installs packages, builds binaries, and selects cores and free ports."""

import contextlib
import json
import os
import random
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
PACKAGES = {"nginx": "nginx", "haproxy": "haproxy", "wrk": "wrk", "openssl": "openssl",
            "h2load": "nghttp2-client"}
PORT_FIRST, PORT_LAST = 20_000, 30_000
TCP_PORTS = iter(random.sample(range(PORT_FIRST, PORT_LAST), PORT_LAST - PORT_FIRST))
UDP_BLOCK_ATTEMPTS_MAX = 200
POLICY = Path("/usr/sbin/policy-rc.d")

# Benchmarks run without PYTHONPATH, and can import `harness` after this module.
sys.path.append(str(REPOSITORY / "tests"))


class Unable(Exception):
    """An error that prevents a benchmark. The message says what to do."""


def say(text):
    """Prints progress to standard error, because standard output is reserved for the report."""
    print(f"bench: {text}", file=sys.stderr, flush=True)


def install_missing(others=None):
    """Installs missing programs with apt-get, without starting their services."""
    packages = PACKAGES | (others or {})
    missing = sorted(package for command, package in packages.items() if find(command) is None)
    if not missing:
        return
    names = " ".join(missing)
    if os.geteuid() != 0 or shutil.which("apt-get") is None:
        raise Unable(f"not installed: {names}; as root: apt-get install {names}")
    say(f"installing with apt-get: {names}")
    environment = os.environ | {"DEBIAN_FRONTEND": "noninteractive"}
    command = ["apt-get", "install", "--yes", "--no-install-recommends", *missing]
    with services_not_started():
        done = subprocess.run(command, env=environment, capture_output=True, text=True)
        if done.returncode != 0:
            subprocess.run(["apt-get", "update"], env=environment, capture_output=True)
            done = subprocess.run(command, env=environment, capture_output=True, text=True)
    if done.returncode != 0:
        raise Unable(f"`{' '.join(command)}` failed:\n{done.stderr[-2000:]}")


@contextlib.contextmanager
def services_not_started():
    """Sets a policy that prevents packages from starting their services during installation."""
    if POLICY.exists():
        yield
        return
    POLICY.write_text("#!/bin/sh\nexit 101\n")
    POLICY.chmod(0o755)
    try:
        yield
    finally:
        POLICY.unlink()


def find(command):
    """Returns the path of a command. Also searches the directories of daemons, which are often not in a user's PATH."""
    return shutil.which(command, path=os.environ.get("PATH", "") + ":/usr/local/sbin:/usr/sbin:/sbin")


def build_graticule(profile=None, programs=("graticule",)):
    """Builds binaries with a profile of Cargo.toml and returns the path of `graticule`, which the others are next to.

    Without a profile, it builds only the node, as for packages: with profile-guided optimisation if possible.
    """
    if profile is None:
        return Path(build([str(REPOSITORY / "node/packaging/optimize"), "--if-possible"]))
    # One package at a time, so that none enables features of another's dependencies.
    for program in programs:
        build(["cargo", "build", "--profile", profile, "--package", program, "--bin", program])
    command = ["cargo", "metadata", "--format-version", "1", "--no-deps"]
    metadata = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=True)
    return Path(json.loads(metadata.stdout)["target_directory"]) / profile / "graticule"


def build(command):
    """Runs a command in the repository, and returns its standard output."""
    say(f"building: {' '.join(command)}")
    done = subprocess.run(command, cwd=REPOSITORY, stdout=subprocess.PIPE, text=True)
    if done.returncode != 0:
        raise Unable(f"`{' '.join(command)}` failed")
    return done.stdout.strip()


def run(*command):
    """Returns the standard output of a command, and raises an error with all its output if it fails."""
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Unable(f"`{' '.join(words)}` failed:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout


def until(what, holds, seconds_max=300):
    """Returns the seconds until `holds` returns a true value."""
    begun = time.monotonic()
    while True:
        try:
            if holds():
                return time.monotonic() - begun
        except OSError:
            pass
        if time.monotonic() - begun > seconds_max:
            raise Unable(f"{what}: not after {seconds_max} s")
        time.sleep(0.02)


def cores():
    """Returns two cores: one for client and backend, and one for the proxies."""
    allowed = sorted(os.sched_getaffinity(0))
    if len(allowed) < 2:
        raise Unable("two cores are needed: one for client and backend, one for the proxies")
    return allowed[0], allowed[-1]


def tcp_port():
    """Returns a free TCP port on loopback. Connections never get these ports, so none takes it before its server starts."""
    for port in TCP_PORTS:
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port
    raise Unable(f"no free TCP port between {PORT_FIRST} and {PORT_LAST}")


def udp_block(count):
    """Returns the first of `count` consecutive free UDP ports on loopback."""
    for _ in range(UDP_BLOCK_ATTEMPTS_MAX):
        base = random.randrange(PORT_FIRST, PORT_LAST - count)
        with contextlib.ExitStack() as stack:
            try:
                for port in range(base, base + count):
                    stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(("127.0.0.1", port))
                return base
            except OSError:
                continue
    raise Unable(f"no {count} free UDP ports in a row between {PORT_FIRST} and {PORT_LAST}")


def describe():
    """Returns a line with the machine and the versions of programs, for the head of a report."""
    model = next((line.split(":", 1)[1].strip() for line in Path("/proc/cpuinfo").read_text().splitlines()
                  if line.startswith("model name")), "unknown processor")
    kernel = os.uname().release.split("-")[0]
    versions = ", ".join(filter(None, [
        version([find("nginx"), "-v"], "nginx/"), version([find("haproxy"), "-v"], "version "),
        version([find("wrk"), "-v"], "wrk "), version([find("h2load"), "--version"], "nghttp2/"),
    ]))
    return f"{model}, {os.cpu_count()} cores, Linux {kernel}, {versions}"


def version(command, before):
    """Returns the name and version of a program, such as `nginx 1.22.1`. `before` precedes the version in its output."""
    told = subprocess.run(command, capture_output=True, text=True)
    _, found, rest = (told.stdout + told.stderr).partition(before)
    number = rest.split()[0].split("-")[0] if found else "?"
    return f"{Path(command[0]).name} {number}"
