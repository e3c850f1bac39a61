"""One node: its admin API, and the revision that is installed on it."""

import http.client
import json
import os
import re
import time
from contextlib import ExitStack, closing
from dataclasses import asdict, dataclass
from pathlib import Path
from shlex import quote
from typing import Any

import settings
import tokens
from commands import RolloutError, run
from hosts import Host, LocalHost, Service, SshHost
from inventory import Inventory


class AdminError(RolloutError):
    """A response of the admin API other than 200."""

    def __init__(self, message: str, status: int, body: str) -> None:
        super().__init__(message)
        self.status = status
        self.body = body


@dataclass
class Revision:
    """The SHA-256 of a package, and configuration files by path."""

    package: str
    files: dict[str, str]

    def restart_key(self) -> tuple[str, dict[str, str]]:
        """Returns what a running node depends on. Seeds matter only for its next start. plan.tf has the same rule."""
        files = {path: text for path, text in self.files.items() if not path.endswith("/renew.env")}
        return self.package, {path: re.sub(r"(?m)^seeds = .*", "", text) for path, text in files.items()}

    def node_toml(self) -> str:
        return self.files.get(settings.NODE_TOML, "")


class Node:
    """A node of the inventory. Its host records the last revision that passed the health checks, for rollbacks."""

    def __init__(self, spec: Inventory, directory: Path, cleanup: ExitStack) -> None:
        self.name: str = spec["name"]
        self.region: str = spec["region"]
        self.private_address: str | None = spec.get("private_address")
        self.host: Host = SshHost(spec, directory, cleanup) if spec["ssh"] else LocalHost(spec)
        # The token that the node had made when the rollout last looked.
        self.own_token = ""

    def get(self, path: str) -> Any:
        """Returns a response of the admin API."""
        try:
            return self.get_with(self.own_token or tokens.current(), path)
        except AdminError as error:
            if error.status != 401:
                raise
        # The node may have restarted, with a new token or with other settings.
        return self.get_with(self.find_token(), path)

    def find_token(self) -> str:
        """Returns the token that the node makes at each start if its settings have none, and otherwise the rollout's."""
        self.own_token = ""
        if not settings.admin_tokens(self.host.read(settings.NODE_TOML)):
            file = quote(f"{self.data_directory()}/admin.token")
            text = self.host.shell(f"test ! -f {file} || head -c 256 {file}")
            # The node can put a link there, and must not get the contents of any other file.
            self.own_token = text if re.fullmatch(r"gk_[0-9a-f]+@[!-~]+", text) else ""
        return self.own_token or tokens.current()

    def environment(self) -> dict[str, str]:
        """Returns the environment of a command that calls this node."""
        return {**os.environ, tokens.VARIABLE: self.find_token()}

    def get_with(self, token: str, path: str) -> Any:
        try:
            with closing(http.client.HTTPConnection(self.host.admin_address(), timeout=10)) as connection:
                connection.request("GET", path, headers={"Authorization": f"Bearer {token}"} if token else {})
                response = connection.getresponse()
                if response.status != 200:
                    body = response.read().decode(errors="replace")
                    raise AdminError(f"{self.name}: {path} returned {response.status}: {body}", response.status, body)
                return json.load(response)
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise RolloutError(f"{self.name}: {path} failed: {error}") from error

    def command(self, *arguments: str | Path) -> str:
        """Runs a `graticule` command on this machine against the admin API."""
        return run("graticule", *arguments, "--admin", self.host.admin_address(), env=self.environment())

    def check_token(self) -> None:
        """Fails if the node runs and does not accept the rollout as an operator."""
        if not self.host.is_running():
            return
        try:
            is_refused = self.get("/v1/session")["role"] != "operator"
        except RolloutError as error:
            # Other failures are a matter for the health checks.
            is_refused = isinstance(error, AdminError) and error.status == 401
        if is_refused:
            raise RolloutError(f"{self.name} does not accept the rollout as an operator; {tokens.ADVICE} that it has now")

    def use_installed_admin(self) -> None:
        """Calls the admin API where the installed settings put it, which new settings may change."""
        installed = self.host.read(settings.NODE_TOML)
        settings.parse(installed, f"{settings.NODE_TOML} on {self.name}")
        if listen := settings.value(installed, "admin", "listen"):
            self.host.admin = through_loopback(listen)

    def last_good(self) -> Revision | None:
        text = self.host.read(LAST_GOOD)
        return Revision(**json.loads(text)) if text else None

    def is_unconfirmed(self) -> bool:
        """Returns whether an earlier rollout ended between an installation and its health checks."""
        return self.host.exists(UNCONFIRMED)

    def is_drained(self) -> bool:
        """Returns whether an operator has drained or stopped the node, or is doing so."""
        service = self.host.service()
        if service is Service.DOWN or self.host.exists(STOPPED_BY_ROLLOUT):
            return False
        return service is Service.STOPPED or self.is_unready_as("draining")

    def is_cordoned(self) -> bool:
        """Returns whether the node reports that an operator has cordoned it or its region."""
        return self.is_unready_as("cordoned")

    def is_unready_as(self, reason: str) -> bool:
        try:
            self.get("/v1/ready")
        except RolloutError as error:
            return isinstance(error, AdminError) and f'"{reason}"' in error.body
        return False

    def keeps_copies(self) -> bool:
        """Returns whether the node saves its records for other nodes, which release 0.5.0 does not."""
        has_archive = settings.value(self.host.read(settings.NODE_TOML), "archive", "url")
        return not has_archive and self.host.test(f"test -e {quote(self.data_directory())}/copies/format")

    def upload(self, revision: Revision, package: bytes) -> None:
        if not self.host.exists(f"{PACKAGES}/{revision.package}"):
            self.host.write(f"{PACKAGES}/{revision.package}", package)

    def start(self) -> None:
        self.host.start()
        self.host.remove(STOPPED_BY_ROLLOUT)

    def stop(self) -> None:
        """Drains the node. If this process ends before it starts the node again, the next rollout does."""
        self.host.write(STOPPED_BY_ROLLOUT, b"")
        self.host.stop()

    def hand_over(self) -> None:
        """Lets a running node drain by an order. After a signal, which may mean a restart, it would not wait for its copies."""
        if not (self.host.is_running() and self.keeps_copies()):
            return
        try:
            # Through an SSH tunnel, `--wait` could not tell that the node has left.
            self.command("drain", self.name)
        except RolloutError as error:
            print(f"warning: {error}")
        # The node ends its drain at its deadline.
        while self.host.is_running() and self.is_unready_as("draining"):
            time.sleep(0.5)

    def leave(self) -> None:
        """Like `stop`, but the node first hands its records to other nodes."""
        self.host.write(STOPPED_BY_ROLLOUT, b"")
        self.hand_over()
        self.host.stop()

    def park(self) -> None:
        """Drains the node until a rollout starts it. Its machine may be removed meanwhile."""
        self.host.end_socket_activation()
        self.leave()
        self.host.disable()

    def install(self, revision: Revision) -> None:
        """Drains the node, and installs a revision whose package has been uploaded."""
        self.host.write(UNCONFIRMED, b"")
        self.stop()
        if WANTS_WAF in self.host.read(UNIT):
            self.host.stop_waf()
        self.host.install(f"{PACKAGES}/{revision.package}")
        self.configure(revision)
        if WANTS_WAF in revision.files.get(UNIT, ""):
            self.host.start_waf()
        self.use_installed_admin()

    def replace(self, revision: Revision, is_alone: bool) -> None:
        """Installs and starts a revision. A fleet's only node serves meanwhile, unless the firewall's engine comes or goes."""
        package = f"{PACKAGES}/{revision.package}"
        keeps_engine = (WANTS_WAF in self.host.read(UNIT)) == (WANTS_WAF in revision.files.get(UNIT, ""))
        if is_alone and keeps_engine and self.host.is_running() and self.host.can_upgrade_running(package):
            self.host.write(UNCONFIRMED, b"")
            # The package checks these files before it restarts the node.
            self.configure(revision)
            self.host.upgrade_running(package)
            self.use_installed_admin()
        else:
            if is_alone and self.host.is_running():
                print(f"warning: the fleet has no other node, and is unavailable while {self.name} restarts")
            self.install(revision)
        self.start()

    def configure(self, revision: Revision) -> None:
        for path, text in revision.files.items():
            self.host.write(path, text.encode())

    def confirm(self, revision: Revision) -> None:
        self.host.write(LAST_GOOD, json.dumps(asdict(revision)).encode())
        self.host.remove(UNCONFIRMED)
        self.host.prune(PACKAGES, keep=[revision.package])

    def data_directory(self) -> str:
        """Returns the installed setting `data` as an absolute path on the host, including its `root`."""
        data = settings.value(self.host.read(settings.NODE_TOML), "", "data") or self.host.root + "/var/lib/graticule"
        return str(Path(self.host.root + settings.CONFIGURATION, data))


def through_loopback(listen: str) -> str:
    """Returns an address at which a machine reaches its own listener."""
    return re.sub(r"^(0\.0\.0\.0)?:", "127.0.0.1:", listen).replace("[::]:", "[::1]:")


STATE = "/var/lib/graticule-rollout"
LAST_GOOD = f"{STATE}/last-good.json"
PACKAGES = f"{STATE}/packages"
STOPPED_BY_ROLLOUT = f"{STATE}/stopped"
UNCONFIRMED = f"{STATE}/unconfirmed"
UNIT = "/etc/systemd/system/graticule.service"
# node-config adds this line to the unit if `waf` is set.
WANTS_WAF = "\nWants=graticule-waf.service\n"
