"""The base class of the tests of packet sizes."""

from case import NetworkCase
from nodes import Fleet, Node

TWO_REGIONS = ("eu-1", "us-1")
# The headers of IP and UDP.
IPV4_BYTES, IPV6_BYTES = 28, 48
# A search ends this close to the limit of the path, which includes the room for the envelope of a detour.
TOLERANCE_BYTES = 50
BODY = bytes(range(256)) * 1_000


class SizeCase(NetworkCase):
    def until_size(self, node: Node, peer: str, mtu: int, header_bytes: int = IPV4_BYTES) -> None:
        def has_size() -> bool:
            size = node.tunnel(peer).get("packet_bytes", 0)
            assert 0 <= mtu - header_bytes - size <= TOLERANCE_BYTES, size
            return node.metric("graticule_tunnel_packet_bytes", f'peer="{peer}"') == size

        node.until(f"the packets of {node.name} to {peer} fill an MTU of {mtu}", has_size)

    def assert_served(self, fleet: Fleet) -> None:
        self.assertEqual(fleet["us-1"].request("only-eu", body=BODY).body, BODY)
