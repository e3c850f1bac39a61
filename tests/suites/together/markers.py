"""The texts by which requests, responses and secrets are recognised wherever they turn up."""

import re
from typing import NamedTuple

# The life of the secrets that belong to the platform.
PLATFORM = 0
ANONYMOUS = "nobody"
# The holder of the key that a portal issues, and the team that it belongs to.
APPLICATION = "app"
ADMIN = "admin"


class Marker(NamedTuple):
    """Marks one request and the response that a server makes for it."""

    life: int
    consumer: str
    serial: int

    def __str__(self):
        return f"mark-{self.life}-{self.consumer}-{self.serial}x"


class Secret(NamedTuple):
    """An API key, whose holder is a consumer, or a secret file, whose holder is the region of the node that has it."""

    life: int
    holder: str
    serial: int = 0

    def __str__(self):
        return f"secret-{self.life}-{self.holder}-{self.serial}x"


class Hidden(NamedTuple):
    """The value of a member that rules for fields hide, in the response that a backend in `region` has made for a request."""

    member: str
    region: str
    serial: int

    def __str__(self) -> str:
        return f"hidden-{self.member}-{self.region}-{self.serial}x"


class Name(NamedTuple):
    """What the people of a team, or an admin, are called in a portal, and all that they write there."""

    life: int
    team: str

    def __str__(self) -> str:
        return f"name-{self.life}-{self.team}-x"


def names_in(data: bytes) -> set[Name]:
    return {Name(int(life), team.decode()) for life, team in NAME.findall(data)}


def hidden_in(data: bytes) -> set[Hidden]:
    return {Hidden(member.decode(), region.decode(), int(serial)) for member, region, serial in HIDDEN.findall(data)}


def markers_in(data):
    return {Marker(int(life), name.decode(), int(serial)) for life, name, serial in MARKER.findall(data)}


def secrets_in(data):
    return {Secret(int(life), name.decode(), int(serial)) for life, name, serial in SECRET.findall(data)}


def traceparent(marker):
    """Spans have no headers, so the id of the trace carries the serial number."""
    return f"00-7ace7ace7ace7ace{marker.serial:016x}-0000000000000001-01"


def traced_serials(data):
    return {int(digits, 16) for digits in re.findall(rb"7ace7ace7ace7ace([0-9a-f]{16})", data)}


def client_address(marker):
    """A TCP service may be connected before the client has sent a byte, so the address carries the serial number too."""
    return ".".join(map(str, (0x7F100000 + marker.serial).to_bytes(4)))


def serial_of_address(packed):
    return int.from_bytes(packed) - 0x7F100000


def tick(marker, region, time):
    """A message on an open connection. It is evidence that the connection was still open after `time`."""
    return f"{marker} tick={region}@{time:.3f};"


def ticks_in(data):
    return [(region.decode(), float(time)) for region, time in re.findall(rb"tick=([a-z]+)@([0-9.]+);", data)]


# Each ends with `x`, so that a text that is cut off is not taken for another one.
MARKER = re.compile(rb"mark-(\d+)-([a-z]+)-(\d+)x")
SECRET = re.compile(rb"secret-(\d+)-([a-z]+)-(\d+)x")
NAME = re.compile(rb"name-(\d+)-([a-z]+)-x")
HIDDEN = re.compile(rb"hidden-([a-z]+)-([a-z]+)-(\d+)x")
