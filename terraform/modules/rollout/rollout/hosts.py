"""The two places where a node can run: a machine with systemd, and a directory on this machine."""

import shutil
import socket
import subprocess
import tempfile
from pathlib import Path
from shlex import join, quote

from commands import RolloutError, retry, run


class Host:
    """Access to the files of a node. `root` is the prefix of their paths, and `owner` the user of the node."""

    root = ""
    owner = None

    def test(self, condition):
        # The result is printed, so that it cannot be confused with a failed connection.
        return self.shell(f"if {condition}; then echo yes; fi").strip() == "yes"

    def path(self, path):
        """Returns a path as a word for the shell."""
        return quote(self.root + path)

    def exists(self, path):
        return self.test(f"test -e {self.path(path)}")

    def read(self, path):
        """Returns the text of a file, which is empty if the file is missing."""
        return self.shell(f"test ! -e {self.path(path)} || cat {self.path(path)}")

    def write(self, path, contents):
        """Replaces a file atomically. Only the node can read keys."""
        protect = 'chmod 0644 "$new"'
        if path.endswith(".key"):
            protect = f'chown -h {self.owner}: "$new"' if self.owner else ""
        script = f"""
            umask 022; file={self.path(path)}; mkdir -p "${{file%/*}}"
            new="$(mktemp "$file.XXXXXX")"; trap 'rm -f "$new"' EXIT
            cat >"$new"; test "$(wc -c <"$new")" = {len(contents)}
            {protect}
            sync "$new"; mv -T "$new" "$file"
        """
        self.shell(script, contents)

    def prune(self, directory, keep):
        """Deletes the files of a directory, except for those with the names in `keep`."""
        names = self.shell(f"test ! -d {self.path(directory)} || ls {self.path(directory)}").splitlines()
        for name in set(names) - set(keep):
            self.remove(f"{directory}/{name}")

    def remove(self, path):
        self.shell(f"rm -rf {self.path(path)}")


class SshHost(Host):
    """A Debian machine. Its packages are .deb files, and its admin API is reached through an SSH tunnel."""

    owner = "graticule"

    def __init__(self, spec, directory, cleanup):
        # A replacement keeps the address and has a new host key, so keys are recorded by machine.
        options = [f"HostKeyAlias={spec['machine']}", f'UserKnownHostsFile="{directory}/known_hosts"', *SSH_OPTIONS]
        self.ssh = ["ssh", *spec["ssh_arguments"], *(f"-o{option}" for option in options)]
        # Commands share one connection, which saves a handshake across continents for each.
        control = f"-oControlPath={cleanup.enter_context(tempfile.TemporaryDirectory())}/ssh"
        self.shared_ssh = [*self.ssh, control, "-oControlMaster=auto", "-oControlPersist=10"]
        self.spec, self.cleanup = spec, cleanup
        self.tunnel = self.forwarded = None

    def shell(self, script, stdin=b""):
        return run(*self.shared_ssh, self.spec["ssh"], join(["sudo", "-n", "sh", "-ec", script]), stdin=stdin)

    def wait_for_boot(self):
        # cloud-init is optional, and an error in an unrelated module must not block every later rollout.
        retry(lambda: self.shell("cloud-init status --wait || true"), BOOT_SECONDS_MAX)

    def admin_address(self):
        if self.tunnel is None or self.tunnel.poll() is not None:
            with socket.create_server(("127.0.0.1", 0)) as free:
                self.forwarded = f"127.0.0.1:{free.getsockname()[1]}"
            # The tunnel ends when its standard input is closed, even if this process is killed.
            command = [*self.ssh, "-q", "-L", f"{self.forwarded}:{self.spec['admin']}", self.spec["ssh"], "echo; cat"]
            self.tunnel = self.cleanup.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
            if not self.tunnel.stdout.readline():
                raise RolloutError(f"cannot open an SSH tunnel to {self.spec['ssh']}")
        return self.forwarded

    def install(self, package):
        # apt-get waits for unattended upgrades, and needs the extension to recognise a file.
        self.shell(f"""
            ln -f {package} {package}.deb
            DEBIAN_FRONTEND=noninteractive apt-get install -qq --reinstall --allow-downgrades \
                -o DPkg::Lock::Timeout=300 {package}.deb
        """)

    def is_running(self):
        return self.test("systemctl --quiet is-active graticule")

    def start(self):
        self.shell("systemctl daemon-reload; systemctl enable --now --no-block graticule.service graticule-renew.timer")

    def stop(self):
        self.shell("! systemctl cat graticule || systemctl stop graticule")

    def log(self):
        return self.shell("journalctl --unit graticule --lines 20 --output cat")

    def decommission(self):
        self.shell("systemctl disable --now graticule.service graticule-renew.timer")
        self.shell("rm -f /etc/graticule/certificates/node.* /var/lib/graticule/history.redb")


class LocalHost(Host):
    """A directory on this machine. Its packages are `graticule` binaries."""

    def __init__(self, spec):
        self.root, self.admin = spec["root"], spec["admin"]

    def shell(self, script, stdin=b""):
        return run("sh", "-ec", script, stdin=stdin)

    def wait_for_boot(self):
        Path(self.root).mkdir(parents=True, exist_ok=True)

    def admin_address(self):
        return self.admin

    def install(self, package):
        self.shell(f"chmod +x {self.path(package)}; ln -f {self.path(package)} {self.path('/graticule')}")

    def is_running(self):
        return self.test(join([DAEMON, "status", self.root]))

    def start(self):
        host, port = self.admin.rsplit(":", 1)
        try:
            socket.create_server((host, int(port))).close()
        except OSError as error:
            raise RolloutError(f"cannot use the admin address {self.admin}: {error}; choose another port") from error
        node = [f"{self.root}/graticule", "node", "--config", f"{self.root}/etc/graticule/node.toml"]
        run(DAEMON, "start", self.root, "env", "-i", *node)

    def stop(self):
        run(DAEMON, "stop", self.root)

    def log(self):
        return "\n".join(self.read("/log").splitlines()[-20:])

    def decommission(self):
        self.stop()
        shutil.rmtree(self.root, ignore_errors=True)


BOOT_SECONDS_MAX = 300
DAEMON = str(Path(__file__).resolve().parent.parent / "daemon")
SSH_OPTIONS = [
    "BatchMode=yes",
    "CheckHostIP=no",
    "ConnectTimeout=10",
    "ExitOnForwardFailure=yes",
    "ServerAliveInterval=10",
    "StrictHostKeyChecking=accept-new",
]
