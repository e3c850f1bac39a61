"""One node: its admin API, and the revision that is installed on it."""

import http.client
import json
import os
import re
from contextlib import closing
from dataclasses import asdict, dataclass

from commands import RolloutError, run
from hosts import LocalHost, SshHost


@dataclass
class Revision:
    """The SHA-256 of a package, and configuration files by path."""

    package: str
    files: dict

    def restart_key(self):
        """Returns what a running node depends on. Seeds matter only for its next start."""
        files = {path: text for path, text in self.files.items() if not path.endswith("/renew.env")}
        return self.package, {path: re.sub(r"(?m)^seeds = .*", "", text) for path, text in files.items()}


class Node:
    """A node of the inventory. Its host records the last revision that passed the health checks, for rollbacks."""

    def __init__(self, spec, directory, cleanup):
        self.name, self.region = spec["name"], spec["region"]
        self.host = SshHost(spec, directory, cleanup) if spec["ssh"] else LocalHost(spec)

    def get(self, path):
        """Returns a response of the admin API."""
        token = os.environ.get("GRATICULE_TOKEN", "").strip()
        try:
            with closing(http.client.HTTPConnection(self.host.admin_address(), timeout=10)) as connection:
                connection.request("GET", path, headers={"Authorization": f"Bearer {token}"} if token else {})
                response = connection.getresponse()
                if response.status != 200:
                    raise RolloutError(f"{self.name}: {path} returned {response.status}: {response.read().decode()}")
                return json.load(response)
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise RolloutError(f"{self.name}: {path} failed: {error}") from error

    def command(self, *arguments):
        """Runs a `graticule` command on this machine against the admin API."""
        return run("graticule", *arguments, "--admin", self.host.admin_address())

    def last_good(self):
        text = self.host.read(LAST_GOOD)
        return Revision(**json.loads(text)) if text else None

    def is_unconfirmed(self):
        """Returns whether an earlier rollout ended between an installation and its health checks."""
        return self.host.exists(UNCONFIRMED)

    def upload(self, revision, package):
        if not self.host.exists(f"{PACKAGES}/{revision.package}"):
            self.host.write(f"{PACKAGES}/{revision.package}", package)

    def install(self, revision):
        """Drains the node, and installs a revision whose package has been uploaded."""
        self.host.write(UNCONFIRMED, b"")
        self.host.stop()
        self.host.install(f"{PACKAGES}/{revision.package}")
        self.configure(revision)

    def configure(self, revision):
        for path, text in revision.files.items():
            self.host.write(path, text.encode())

    def confirm(self, revision):
        self.host.write(LAST_GOOD, json.dumps(asdict(revision)).encode())
        self.host.remove(UNCONFIRMED)
        self.host.prune(PACKAGES, keep=[revision.package])

    def decommission(self):
        self.host.remove(STATE)
        self.host.decommission()


STATE = "/var/lib/graticule-rollout"
LAST_GOOD = f"{STATE}/last-good.json"
PACKAGES = f"{STATE}/packages"
UNCONFIRMED = f"{STATE}/unconfirmed"
