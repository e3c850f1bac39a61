"""Hosts in network namespaces of their own, and long-distance links between them that can fail.

Each pair of hosts has its own link. The test's namespace has the clients and backends, and a fast connection to each host, which
no fault touches. It forwards nothing, so a packet gets around a cut only if a node passes it on.
"""

import contextlib
import itertools
import subprocess
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from harness import run

# The addresses of clients and backends.
LOCAL_NETWORK = "192.168.0.0/16"
CLIENT = "192.168.0.1"


@dataclass(frozen=True)
class Shape:
    """The properties of a link, which are the same in both directions. Its queue holds one round trip."""

    round_trip_ms: float
    loss_percent: float = 0
    mbit_per_s: float = 200
    mtu: int = 1500


class Host(contextlib.AbstractContextManager):
    """A namespace with one address. It outlasts the programs that run in it."""

    def __init__(self, name: str, address: str) -> None:
        self.name = name
        self.address = address
        self.ipv6_address = f"fd00::{address.replace('.', ':')}"
        command = "unshare", "--net", "sh", "-c", "echo ready; exec sleep infinity"
        self.holder = start_until_ready(command)
        self.prefix = "nsenter", f"--net=/proc/{self.holder.pid}/ns/net"
        ip(
            f"link add name {name} type veth peer name local netns {self.holder.pid}",
            f"link set {name} up",
            f"route add {address} dev {name} src {CLIENT}",
        )
        self.ip(
            "link set lo up",
            f"address add {address}/32 dev local",
            "link set local up",
            f"route add {LOCAL_NETWORK} dev local",
        )

    def __exit__(self, *_: object) -> None:
        # The kernel removes the devices of a namespace late, and the next test uses the same names.
        ip(f"link delete {self.name}")
        end(self.holder)

    def ip(self, *commands: str) -> None:
        ip(*commands, prefix=self.prefix)

    def set_table(self, name: str, chains: str = "") -> None:
        """Replaces a table of nftables in one step."""
        text = f"table inet {name}\ndelete table inet {name}\ntable inet {name} {{\n{chains}\n}}\n"
        run(*self.prefix, "nft", "--file", "-", stdin=text)

    def table(self, name: str) -> str:
        return run(*self.prefix, "nft", "list", "table", "inet", name)

    def translate_ports(self, ports: dict[int, int]) -> None:
        """Acts as a NAT that has just forgotten its mappings. It forwards the keys of `ports`, and sends from their values."""
        rules = [f'oifname "wan*" udp sport {inner} snat ip to {self.address}:{outer}' for inner, outer in ports.items()]
        unsolicited = f'iifname "wan*" ct state new udp dport != {{ {", ".join(map(str, ports))} }} drop'
        self.set_table("translation", chain("postrouting", rules, kind="nat") + chain("input", [unsolicited]))
        run(*self.prefix, "conntrack", "--flush")


class Network(contextlib.ExitStack):
    """Hosts by name. `addresses` has their addresses, and `shape_of` returns the shape of the link between two names."""

    def __init__(
        self, directory: Path, addresses: dict[str, str], shape_of: Callable[[str, str], Shape], has_ipv6: bool = False
    ) -> None:
        super().__init__()
        self.has_ipv6 = has_ipv6
        # The device through which the first host reaches the second.
        self.devices: dict[tuple[str, str], str] = {}
        self.directory = directory
        self.link_numbers = itertools.count()
        self.drops: dict[str, list[str]] = {name: [] for name in addresses}
        ip(f"route replace local {LOCAL_NETWORK} dev lo")
        self.hosts = {name: self.enter_context(Host(name, address)) for name, address in addresses.items()}
        for first, second in itertools.combinations(addresses, 2):
            self.connect(first, second, shape_of(first, second))

    def connect(self, first: str, second: str, shape: Shape) -> None:
        """Routes the packets between two hosts over a new link. Those on an earlier link still arrive."""
        number = next(self.link_numbers)
        devices = f"wan{number}a", f"wan{number}b"
        settings = shape.round_trip_ms, shape.loss_percent, shape.mbit_per_s, 1
        counters = self.directory / f"link{number}.counters"
        link = start_until_ready(["wan_link", *devices, *map(str, settings), counters, str(shape.mtu)])
        self.callback(end, link)
        ends = self.hosts[first], self.hosts[second]
        for host, device in zip(ends, devices, strict=True):
            ip(f"link set {device} netns {host.holder.pid}")
            host.ip(f"link set {device} up txqueuelen 10000 mtu {shape.mtu}", f"address add {host.address}/32 dev {device}")
        for host, peer, device in zip(ends, reversed(ends), devices, strict=True):
            host.ip(f"route replace {peer.address} dev {device}")
            self.devices[host.name, peer.name] = device
            if self.has_ipv6:
                host.ip(f"address add {host.ipv6_address} dev {device} nodad", f"route replace {peer.ipv6_address} dev {device}")

    def route_through(self, source: str, router: str, target: str) -> None:
        """Makes the kernel of a third host forward the packets of one direction. It reports errors with ICMP."""
        run(*self.hosts[router].prefix, "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
        run(*self.hosts[target].prefix, "sh", "-c", "echo 0 | tee /proc/sys/net/ipv4/conf/*/rp_filter")
        self.hosts[source].ip(f"route replace {self.hosts[target].address} dev {self.devices[source, router]}")

    def drop(self, source: str, target: str, condition: str = "") -> None:
        """Silently drops what arrives at `target` from `source`, if it meets a condition of nftables."""
        self.drops[target].append(f"ip saddr {self.hosts[source].address} {condition} drop")
        self.hosts[target].set_table("faults", chain("input", self.drops[target]))

    def cut(self, first: str, second: str) -> None:
        self.drop(first, second)
        self.drop(second, first)

    def repair(self) -> None:
        for name, rules in self.drops.items():
            if rules:
                rules.clear()
                self.hosts[name].set_table("faults")


def chain(hook: str, rules: Iterable[str], policy: str = "accept", kind: str = "filter") -> str:
    return "\n".join([f"chain {hook} {{", f"type {kind} hook {hook} priority 0; policy {policy};", *rules, "}\n"])


def ip(*commands: str, prefix: Sequence[str] = ()) -> None:
    run(*prefix, "ip", "-batch", "-", stdin="".join(f"{command}\n" for command in commands))


def start_until_ready(command: Sequence[str | Path]) -> subprocess.Popen[str]:
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    assert process.stdout
    with process.stdout:
        assert process.stdout.readline() == "ready\n", f"{command} has failed"
    return process


def end(process: subprocess.Popen[str]) -> None:
    process.kill()
    process.wait()
