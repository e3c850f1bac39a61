"""Tunnels outlast outages, NATs and blocked ports where there is no detour, and need only the documented ports."""

import time

from backends import PORT
from case import NetworkCase, until_flowing
from harness import ADMIN_PORT, MESH_PORT
from hosts import LOCAL_NETWORK, chain
from nodes import WORKERS, Node

TWO_REGIONS = ("eu-1", "us-1")
MESH_PORTS = range(MESH_PORT, MESH_PORT + WORKERS + 1)
OUTAGE_S = 20
# The kernel assigns each connection to a worker by chance, so this many reach all workers.
CONNECTIONS = 24


class Accidents(NetworkCase):
    def test_streams_survive_an_outage_while_new_requests_fail_over(self) -> None:
        fleet = self.new_fleet(TWO_REGIONS)
        fleet.add_tenant("flexible", ["eu"], fallback=["us"])
        edge = fleet.start()["us-1"]
        edge.until_outcome("flexible", "eu")
        streams = self.open_streams(edge, "only-eu")

        fleet.network.cut("us-1", "eu-1")
        end = time.monotonic() + OUTAGE_S
        # Neither waits as long as the tunnel, which outlasts the outage.
        self.assertEqual(edge.request("flexible", timeout_s=OUTAGE_S / 2).outcome, "us")
        self.assertEqual(edge.request("only-eu", timeout_s=OUTAGE_S * 3 / 4).outcome, "no-compliant-region")
        time.sleep(max(0, end - time.monotonic()))
        fleet.network.repair()

        until_flowing(streams)
        edge.until_outcome("flexible", "eu")

    def test_streams_survive_a_nat_that_changes_the_ports(self) -> None:
        fleet = self.new_fleet(TWO_REGIONS)
        edge = fleet["us-1"]
        edge.host.translate_ports({port: port + 20_000 for port in MESH_PORTS})
        fleet.start()
        streams = self.open_streams(edge, "only-eu")
        for offset in 30_000, 40_000:
            edge.host.translate_ports({port: port + offset for port in MESH_PORTS})
            self.until_all_workers_serve(edge, "eu")
            until_flowing(streams)

    def test_worker_whose_port_is_blocked_uses_another(self) -> None:
        fleet = self.new_fleet(TWO_REGIONS)
        edge = fleet.start()["us-1"]
        self.until_all_workers_serve(edge, "eu")
        for port in MESH_PORTS[1:]:
            fleet.network.repair()
            fleet.network.drop("us-1", "eu-1", f"udp dport {port}")
            self.until_all_workers_serve(edge, "eu")

    def test_streams_on_a_spare_port_continue_on_a_detour(self) -> None:
        fleet = self.new_fleet().start()
        edge = fleet["us-1"]
        # Without a way around, the workers dial from other ports.
        fleet.network.cut("eu-1", "ap-1")
        fleet.network.drop("eu-1", "us-1", f"udp dport {MESH_PORTS[1]}-{MESH_PORTS[-1]}")
        self.until_all_workers_serve(edge, "eu")
        self.assertTrue(edge.has_path("eu-1", via=None))
        streams = self.open_streams(edge, "only-eu")

        fleet.network.repair()
        fleet.network.cut("us-1", "eu-1")
        edge.until_path("eu-1", via="ap-1")
        until_flowing(streams)

    def test_gossip_works_behind_a_rule_for_source_addresses(self) -> None:
        fleet = self.new_fleet(TWO_REGIONS)
        sources = ", ".join([LOCAL_NETWORK, *(node.host.address for node in fleet)])
        for node in fleet:
            node.host.set_table("firewall", chain("input", [f"ip saddr {{ {sources} }} accept"], policy="drop"))
        fleet.start().until_all_served()

    def test_fleet_needs_only_the_documented_ports(self) -> None:
        fleet = self.new_fleet()
        for node in fleet:
            node.host.set_table("firewall", documented_firewall())
        fleet.start()
        for node in fleet:
            node.until("gossip shows all nodes", lambda node=node: sum(one["alive"] for one in node.get_json("/v1/nodes")) == 3)
        fleet.until_all_served()

        fleet.network.cut("us-1", "eu-1")
        self.until_all_workers_serve(fleet["us-1"], "eu")

    def until_all_workers_serve(self, edge: Node, region: str) -> None:
        def serves() -> bool:
            for _ in range(CONNECTIONS):
                self.assertEqual(edge.request(f"only-{region}").outcome, region)
            return True

        edge.until(f"all workers of {edge.name} reach {region}", serves)


def documented_firewall() -> str:
    """Permits what docs/guides/install.md lists and the responses to it, and nothing else, not even on loopback."""
    both = ["ct state established accept", f"udp dport {MESH_PORTS[0]}-{MESH_PORTS[-1]} accept"]
    inbound = chain("input", [*both, f"tcp dport {{ 80, {ADMIN_PORT} }} accept"], policy="drop")
    return inbound + chain("output", [*both, f"ip daddr {LOCAL_NETWORK} tcp dport {PORT} accept"], policy="drop")
