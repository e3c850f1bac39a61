"""Private networks behind a NAT router, into which nothing may connect."""

import contextlib
import ipaddress
from collections.abc import Iterator
from dataclasses import dataclass

from harness import run
from hosts import Host, Network, chain

# Every site has the same private network, as real ones often do.
PRIVATE_NETWORK = ipaddress.ip_network("172.16.0.0/24")
GATEWAY = PRIVATE_NETWORK[254]


@dataclass(frozen=True)
class Nat:
    """How a router translates. With `has_random_ports`, each flow gets a port that its sender cannot predict."""

    has_random_ports: bool = False
    idle_timeout_s: int = 20


class Site(contextlib.ExitStack):
    """The hosts behind `router`, which is a host of `network`. They share its address."""

    def __init__(self, network: Network, router: Host, nat: Nat) -> None:
        super().__init__()
        self.network = network
        self.router = router
        self.nat = nat
        self.private_addresses: dict[str, str] = {}
        self.translate()
        self.set_kernel("ipv4/ip_forward", 1)
        self.set_kernel("netfilter/nf_conntrack_udp_timeout", nat.idle_timeout_s)
        self.set_kernel("netfilter/nf_conntrack_udp_timeout_stream", nat.idle_timeout_s)

    def add_host(self, name: str, address: str) -> Host:
        """Returns a new host. Only the test reaches it at `address`; all else goes through the router."""
        host = self.enter_context(Host(name, address))
        number = len(self.private_addresses) + 1
        private = self.private_addresses[name] = str(PRIVATE_NETWORK[number])
        self.router.ip(
            f"link add name lan{number} type veth peer name lan netns {host.holder.pid}",
            f"address add {GATEWAY}/32 dev lan{number}",
            f"link set lan{number} up",
            f"route add {private} dev lan{number}",
        )
        host.ip(f"address add {private}/32 dev lan", "link set lan up", f"route add default via {GATEWAY} dev lan onlink")
        return host

    def flush(self) -> None:
        """The router forgets all mappings."""
        run(*self.router.prefix, "conntrack", "--flush")

    def change_address(self) -> None:
        """The router gets the next public address, and nothing arrives at the old one any more."""
        old, new = self.router.address, str(ipaddress.ip_address(self.router.address) + 1)
        for (source, target), device in self.network.devices.items():
            if target == self.router.name:
                self.network.hosts[source].ip(f"route replace {new} dev {device}")
            elif source == self.router.name:
                self.router.ip(f"address add {new}/32 dev {device}")
        self.router.address = new
        self.translate(f"ip daddr {old} drop")
        self.flush()

    @contextlib.contextmanager
    def dropping(self, condition: str = "") -> Iterator[None]:
        """The router silently drops what meets a condition of nftables, or else everything."""
        self.router.set_table("faults", chain("forward", [f"{condition} drop"]))
        yield
        self.router.set_table("faults")

    def translate(self, *drops: str) -> None:
        source = f'oifname "wan*" snat ip to {self.router.address} {"fully-random" if self.nat.has_random_ports else ""}'
        unsolicited = ['iifname "wan*" ct state new drop']
        chains = chain("prerouting", drops) + chain("input", unsolicited) + chain("forward", unsolicited)
        self.router.set_table("translation", chains + chain("postrouting", [source], kind="nat"))

    def set_kernel(self, setting: str, value: int) -> None:
        """These settings belong to the router's namespace."""
        run(*self.router.prefix, "tee", f"/proc/sys/net/{setting}", stdin=str(value))
