"""The two places where a node can run: a machine with systemd, and a directory on this machine."""

import enum
import ipaddress
import os
import re
import shutil
import socket
import subprocess
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from pathlib import Path
from shlex import join, quote

import daemon
from commands import RolloutError, retry, run, run_binary
from inventory import Inventory, digest


class Service(enum.Enum):
    """The state of a node's process."""

    RUNNING = enum.auto()
    # It has been drained or stopped, and nothing is going to start it.
    STOPPED = enum.auto()
    # It has crashed, or has not started since the machine has booted.
    DOWN = enum.auto()


class Host(ABC):
    """Access to the files of a node. `root` is the prefix of their paths, and `owner` the user of the node.

    Local nodes also run on macOS, so only the scripts of `SshHost` may use GNU's extensions.
    """

    root = ""
    owner: str | None = None
    rename = "mv -f"
    admin: str

    @abstractmethod
    def shell_binary(self, script: str, stdin: bytes = b"") -> bytes:
        """Runs a script with the right to change the node's files, and returns its output."""

    @abstractmethod
    def connect(self, seconds: float) -> None:
        """Waits until the machine responds and has booted."""

    @abstractmethod
    def forward(self, address: str) -> str:
        """Returns the address on this machine that leads to an address of the host."""

    @abstractmethod
    def unpack(self, package: str, directory: str) -> str:
        """Returns the `graticule` of a package as a word for the shell, without installing it."""

    @abstractmethod
    def install(self, package: str) -> None: ...

    @abstractmethod
    def can_upgrade_running(self, package: str) -> bool:
        """Returns whether the node of a package takes over the listeners of a running one."""

    @abstractmethod
    def upgrade_running(self, package: str) -> None:
        """Installs such a package, and restarts the node."""

    @abstractmethod
    def service(self) -> Service: ...

    @abstractmethod
    def start(self) -> None: ...

    @abstractmethod
    def stop(self) -> None: ...

    @abstractmethod
    def start_waf(self) -> None:
        """Installs the firewall's engine if necessary, and waits until it runs."""

    @abstractmethod
    def stop_waf(self) -> None: ...

    @abstractmethod
    def end_socket_activation(self) -> None:
        """Keeps connections from starting a stopped node, until `start`."""

    @abstractmethod
    def disable(self) -> None:
        """Stops the node so that a reboot does not start it."""

    @abstractmethod
    def log(self, lines: int = 20) -> str: ...

    @abstractmethod
    def erase(self, paths: Iterable[str]) -> None:
        """Ends all services of a stopped node, and deletes at least these paths."""

    @abstractmethod
    def has_address(self, address: str) -> bool:
        """Returns whether an interface has an IP address."""

    @abstractmethod
    def can_connect(self, address: str) -> bool:
        """Returns whether the machine can open a TCP connection to HOST:PORT. Assumes so if it cannot try."""

    @abstractmethod
    def link_tree(self, source: str, target: str) -> None:
        """Fills the directory `target` with symbolic links to the files below `source`, if that exists."""

    @abstractmethod
    def digests(self, parent: str, directories: list[str]) -> dict[str, str]:
        """Returns the SHA-256 of the files below some directories, by their path from `parent`."""

    def shell(self, script: str, stdin: bytes = b"") -> str:
        return self.shell_binary(script, stdin).decode(errors="replace")

    def admin_address(self) -> str:
        return self.forward(self.admin)

    def is_running(self) -> bool:
        return self.service() is Service.RUNNING

    def test(self, condition: str) -> bool:
        # The result is printed, so that it cannot be confused with a failed connection.
        return self.shell(f"if {condition}; then echo yes; fi").strip() == "yes"

    def path(self, path: str) -> str:
        """Returns a path as a word for the shell."""
        return quote(self.root + path)

    def exists(self, path: str) -> bool:
        return self.test(f"test -e {self.path(path)}")

    def read(self, path: str) -> str:
        """Returns the text of a file, which is empty if the file is missing."""
        return self.shell(f"test ! -e {self.path(path)} || cat {self.path(path)}")

    def write(self, path: str, contents: bytes) -> None:
        """Replaces a file atomically. Only the node can read a file with a private key, whatever its name."""
        protect = 'chmod 0644 "$new"'
        if path.endswith(".key") or re.search(rb"(?m)^\s*-----BEGIN [A-Z ]*PRIVATE KEY-----\s*$", contents):
            protect = f'chown -h {self.owner}: "$new"' if self.owner else ""
        script = f"""
            umask 022; file={self.path(path)}; mkdir -p "${{file%/*}}"
            new="$(mktemp "$file.XXXXXX")"; trap 'rm -f "$new"' EXIT
            cat >"$new"; test $(wc -c <"$new") = {len(contents)}
            {protect}
            sync "$new"; {self.rename} "$new" "$file"
        """
        self.shell(script, contents)

    def prune(self, directory: str, keep: Iterable[str]) -> None:
        """Deletes the files of a directory, except for those with the names in `keep`."""
        names = self.shell(f"test ! -d {self.path(directory)} || ls {self.path(directory)}").splitlines()
        for name in set(names) - set(keep):
            self.remove(f"{directory}/{name}")

    def remove(self, *paths: str) -> None:
        self.shell(f"rm -rf {' '.join(map(self.path, paths))}")


class SshHost(Host):
    """A Debian machine. Its packages are .deb files, and its admin API is reached through an SSH tunnel."""

    owner = "graticule"
    # Root must not follow a link to a directory that the node has put in the place of a file.
    rename = "mv -T"

    def __init__(self, spec: Inventory, directory: Path, cleanup: ExitStack) -> None:
        # A replacement keeps the address and has a new host key, so keys are recorded by machine.
        options = [f"HostKeyAlias={spec['machine']}", f'UserKnownHostsFile="{directory}/known_hosts"', *SSH_OPTIONS]
        arguments = [*spec["ssh_arguments"], *(f"-o{option}" for option in options)]
        self.ssh = ["ssh", "-oControlPath=none", *arguments]
        # Commands share one connection, which saves a handshake across continents for each.
        control = f"-oControlPath={cleanup.enter_context(tempfile.TemporaryDirectory())}/ssh"
        self.shared_ssh = ["ssh", *arguments, control, "-oControlMaster=auto", "-oControlPersist=10"]
        self.destination: str = spec["ssh"]
        self.admin = spec["admin"]
        self.cleanup = cleanup
        self.tunnels: dict[str, tuple[str, subprocess.Popen[bytes]]] = {}

    def shell_binary(self, script: str, stdin: bytes = b"") -> bytes:
        return run_binary(*self.shared_ssh, self.destination, join(["sudo", "-n", "sh", "-ec", script]), stdin=stdin)

    def connect(self, seconds: float) -> None:
        # cloud-init is optional, and an error in an unrelated module must not block every later rollout.
        retry(lambda: self.shell("cloud-init status --wait || true"), seconds)

    def forward(self, address: str) -> str:
        if address not in self.tunnels or self.tunnels[address][1].poll() is not None:
            with socket.create_server(("127.0.0.1", 0)) as free:
                local = f"127.0.0.1:{free.getsockname()[1]}"
            # The tunnel ends when its standard input is closed, even if this process is killed.
            command = [*self.ssh, "-q", "-L", f"{local}:{address}", self.destination, "echo; cat"]
            tunnel = self.cleanup.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
            if not (tunnel.stdout and tunnel.stdout.readline()):
                raise RolloutError(f"cannot open an SSH tunnel to {self.destination}")
            self.tunnels[address] = (local, tunnel)
        return self.tunnels[address][0]

    def unpack(self, package: str, directory: str) -> str:
        self.shell(f"dpkg-deb --extract {self.path(package)} {self.path(directory)}")
        return self.path(f"{directory}/usr/bin/graticule")

    def install(self, package: str) -> None:
        # apt-get waits for unattended upgrades, and needs the extension to recognise a file.
        self.shell(f"""
            ln -f {package} {package}.deb
            DEBIAN_FRONTEND=noninteractive apt-get install -qq --reinstall --allow-downgrades \
                -o DPkg::Lock::Timeout=300 -o DPkg::Options::=--force-confold {package}.deb
        """)

    def can_upgrade_running(self, package: str) -> bool:
        return self.test(f'dpkg --compare-versions "$(dpkg-deb --field {self.path(package)} Version)" ge "0.6.0~"')

    def upgrade_running(self, package: str) -> None:
        invocation = "systemctl show graticule --property InvocationID"
        before = self.shell(invocation)
        self.install(package)
        # The package restarts the node, unless the machine's policy-rc.d forbids that.
        if self.shell(invocation) == before:
            self.shell("systemctl restart graticule")

    def service(self) -> Service:
        shown = self.shell("systemctl show graticule --property ActiveState,Job,LoadState,Result")
        unit = dict(line.partition("=")[::2] for line in shown.splitlines())
        if unit["ActiveState"] in ("active", "reloading"):
            return Service.RUNNING
        # systemd starts the unit after a crash and at boot, so it is idle only because somebody has stopped it.
        is_idle = unit["ActiveState"] == "inactive" and not unit.get("Job") and unit["LoadState"] != "not-found"
        is_stopping = unit["ActiveState"] == "deactivating"
        return Service.STOPPED if (is_idle or is_stopping) and unit["Result"] == "success" else Service.DOWN

    def start(self) -> None:
        self.shell(f"""
            systemctl daemon-reload
            if test -e {SOCKET_DISABLED}; then systemctl enable --now graticule.socket; rm {SOCKET_DISABLED}; fi
            systemctl enable --now --no-block graticule.service graticule-renew.timer
        """)

    def stop(self) -> None:
        self.shell("! systemctl cat graticule || systemctl stop graticule")

    def start_waf(self) -> None:
        self.shell("""
            /usr/libexec/graticule/enable-waf --install-only
            systemctl start graticule-waf || { journalctl --unit graticule-waf --lines 10 --output cat >&2; exit 1; }
        """)

    def stop_waf(self) -> None:
        self.shell("! systemctl cat graticule-waf || systemctl stop graticule-waf")

    def end_socket_activation(self) -> None:
        self.shell(f"""
            if systemctl --quiet is-active graticule.socket; then
                install -D /dev/null {SOCKET_DISABLED}; systemctl disable --now graticule.socket
            fi
        """)

    def disable(self) -> None:
        self.shell("systemctl disable --now graticule.service")

    def log(self, lines: int = 20) -> str:
        return self.shell(f"journalctl --unit graticule --lines {lines} --output cat")

    def erase(self, paths: Iterable[str]) -> None:
        self.shell("""
            for unit in graticule-renew.timer graticule.socket graticule.service graticule-waf.service; do
                ! systemctl cat "$unit" >/dev/null 2>&1 || systemctl disable --now "$unit"
            done
        """)
        self.remove(*paths)

    def has_address(self, address: str) -> bool:
        # The kernel's tables need no program that may be missing.
        try:
            wanted = ipaddress.ip_address(address)
        except ValueError as error:
            raise RolloutError(f"private_address: {error}") from error
        if wanted.version == 6:
            return wanted.packed.hex() in self.shell("cat /proc/net/if_inet6").split()
        return str(wanted) in re.findall(r"(\S+)\n(?:\s+/.*\n)*?\s+/32 host LOCAL", self.shell("cat /proc/net/fib_trie"))

    def can_connect(self, address: str) -> bool:
        host, _, port = address.rpartition(":")
        attempt = join(["timeout", "3", "bash", "-c", 'exec 3<>"/dev/tcp/$0/$1"', host.strip("[]"), port])
        return self.test(f"! command -v bash >/dev/null || {attempt}")

    def link_tree(self, source: str, target: str) -> None:
        self.shell(f"[ ! -d {self.path(source)} ] || cp -Rs {self.path(source)}/. {self.path(target)}")

    def digests(self, parent: str, directories: list[str]) -> dict[str, str]:
        listing = self.shell(f"""
            cd {self.path(parent)} 2>/dev/null || exit 0
            for directory in {join(directories)}; do
                [ ! -d "$directory" ] || find "$directory" -xtype f -exec sha256sum --zero {{}} +
            done
        """)
        return {line[66:]: line[:64] for line in listing.split("\0") if line}


class LocalHost(Host):
    """A directory on this machine. Its packages are `graticule` binaries."""

    def __init__(self, spec: Inventory) -> None:
        self.root = str(Path(spec["root"]).absolute())
        self.admin = spec["admin"]

    def shell_binary(self, script: str, stdin: bytes = b"") -> bytes:
        return run_binary("sh", "-ec", script, stdin=stdin)

    def connect(self, seconds: float) -> None:
        self.shell(f"mkdir -p {quote(self.root)}")

    def forward(self, address: str) -> str:
        return address

    def unpack(self, package: str, directory: str) -> str:
        self.shell(f"chmod +x {self.path(package)}")
        return self.path(package)

    def install(self, package: str) -> None:
        self.shell(f"chmod +x {self.path(package)}; ln -f {self.path(package)} {self.path('/graticule')}")

    def can_upgrade_running(self, package: str) -> bool:
        return False

    def upgrade_running(self, package: str) -> None:
        raise RolloutError("a local node has no supervisor that keeps its listeners open")

    def service(self) -> Service:
        if daemon.is_running(Path(self.root)):
            return Service.RUNNING
        return Service.STOPPED if daemon.has_succeeded(Path(self.root)) else Service.DOWN

    def start(self) -> None:
        host, port = self.admin.rsplit(":", 1)
        try:
            socket.create_server((host, int(port))).close()
        except OSError as error:
            raise RolloutError(f"cannot use the admin address {self.admin}: {error}; choose another port") from error
        node = [f"{self.root}/graticule", "node", "--config", f"{self.root}/etc/graticule/node.toml"]
        run(DAEMON, "start", self.root, "env", "-i", *node)

    def stop(self) -> None:
        run(DAEMON, "stop", self.root)

    def start_waf(self) -> None:
        raise RolloutError("`waf` needs a machine with systemd; start an engine yourself, and name it in the setting waf.engines")

    def stop_waf(self) -> None:
        """None has been started."""

    def end_socket_activation(self) -> None:
        """Local nodes bind their own ports."""

    def disable(self) -> None:
        self.stop()

    def log(self, lines: int = 20) -> str:
        return "\n".join(self.read("/log").splitlines()[-lines:])

    def erase(self, paths: Iterable[str]) -> None:
        self.remove("")

    def has_address(self, address: str) -> bool:
        with suppress(OSError), socket.create_server((address, 0), family=socket.AF_INET6 if ":" in address else socket.AF_INET):
            return True
        return False

    def can_connect(self, address: str) -> bool:
        host, _, port = address.rpartition(":")
        with suppress(OSError, ValueError), socket.create_connection((host.strip("[]"), int(port)), timeout=3):
            return True
        return False

    def link_tree(self, source: str, target: str) -> None:
        if os.path.isdir(self.root + source):
            shutil.copytree(self.root + source, self.root + target, copy_function=os.symlink, dirs_exist_ok=True)

    def digests(self, parent: str, directories: list[str]) -> dict[str, str]:
        base = Path(self.root + parent)
        files = [file for directory in directories for file in (base / directory).rglob("*") if file.is_file()]
        return {str(file.relative_to(base)): digest(file.read_bytes()) for file in files}


DAEMON = str(Path(__file__).resolve().parent.parent / "daemon")
SOCKET_DISABLED = "/var/lib/graticule-rollout/socket-disabled"
SSH_OPTIONS = [
    "BatchMode=yes",
    "CheckHostIP=no",
    "ConnectTimeout=10",
    "ExitOnForwardFailure=yes",
    "ServerAliveInterval=10",
    "StrictHostKeyChecking=accept-new",
]
