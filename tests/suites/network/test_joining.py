"""The commands of docs/guides/private-sites.md take an app behind NAT to a public edge."""

import os
import subprocess

from backends import PORT
from case import NetworkCase
from harness import ADMIN_PORT, TIMEOUT_S, eventually
from nodes import BACKENDS, WORKERS, Node, address_of, router_of
from sites import Nat

# The CA is a closed port, so the tenant's host has no certificate, and is called in cleartext.
SETTINGS = (f"workers={WORKERS}", "history.stage_time=1s", "acme.directory=https://127.0.0.1:9/directory")
FIRST = ("--region", "ash", "--domain", "app.test", "--email", "ops@example.com")
PRIMARY = "10.2.0.50"


class Joining(NetworkCase):
    def test_site_joins_with_the_usual_command_unless_udp_is_blocked(self) -> None:
        fleet = self.new_fleet(["us-1", "eu-1"], nats={"eu": Nat(has_random_ports=True)})
        edge, office = fleet
        # As with a floating address, the edge's own datagrams come from another one than the site dials.
        device = fleet.network.devices[edge.name, router_of("eu")]
        edge.host.ip(
            f"address add {PRIMARY}/32 dev {device}", f"route replace {address_of(router_of('eu'))} dev {device} src {PRIMARY}"
        )
        self.environment = os.environ | {"GRATICULE_CONTEXTS": str(fleet.directory / "contexts.toml")}

        self.join(edge, self.invite(edge, *FIRST))
        edge.start()
        edge.until_listening(edge.address, ADMIN_PORT)
        self.join(edge, self.invite(edge, *FIRST))

        invitation = self.invite(office, "--region", "office", "--country", "DE", "--backend", f"{BACKENDS['eu']}:{PORT}")
        with fleet.sites["eu"].dropping("meta l4proto udp"):
            self.assertIn("UDP is blocked altogether", self.join(office, invitation, status=1).stderr)
        self.assertIn("the node will dial out only", self.join(office, invitation).stdout)
        office.start()
        eventually("the site is a member", lambda: "dials out only" in self.graticule("status").stdout)

        plan = fleet.directory / "exported/plans/standard.toml"
        self.graticule("history", "export", str(fleet.directory / "exported"))
        plan.write_text(plan.read_text().replace("redirect_http = true", "redirect_http = false"))
        self.graticule("apply", str(plan))
        self.graticule("tenant", "add", "acme", "--plan", "standard", "--allow", "any")
        edge.until_outcome("acme.app", "eu")
        self.assertIn("dials out only", self.graticule("why", "--tenant", "acme").stdout)

    def invite(self, node: Node, *options: str) -> str:
        return self.graticule("invite", "--node", node.name, "--address", node.mesh_address, *options).stdout

    def join(self, node: Node, invitation: str, status: int = 0) -> subprocess.CompletedProcess[str]:
        settings = [f"--set={setting}" for setting in SETTINGS]
        return self.graticule("join", "-", str(node.home), *settings, on=node, stdin=invitation, status=status)

    def graticule(
        self, *arguments: str, on: Node | None = None, stdin: str = "", status: int = 0
    ) -> subprocess.CompletedProcess[str]:
        """Runs a command on the workstation, or on a node's machine."""
        command = [*(on.host.prefix if on else ()), "graticule", *arguments]
        done = subprocess.run(
            command, input=stdin, env=self.environment, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
        )
        self.assertEqual(done.returncode, status, f"{arguments}: {done.stderr}")
        return done
