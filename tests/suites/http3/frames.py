"""The frames, stream types and error codes of RFC 9114, and header blocks of RFC 9204. Nothing is validated."""

from collections.abc import Iterable, Iterator
from enum import IntEnum

from aioquic.buffer import Buffer, BufferReadError, encode_uint_var
from pylsqpack import Decoder

Fields = list[tuple[str, str]]

DATA, HEADERS, CANCEL_PUSH, SETTINGS, PUSH_PROMISE, GOAWAY, MAX_PUSH_ID = 0x0, 0x1, 0x3, 0x4, 0x5, 0x7, 0xD
CONTROL_STREAM, PUSH_STREAM, ENCODER_STREAM, DECODER_STREAM = b"\0", b"\1", b"\2", b"\3"
# A type of frame, stream or setting that will never have a meaning.
RESERVED = 0x1F * 3 + 0x21
# A header block begins with this if it does not use the dynamic table.
STATIC_BLOCK = b"\0\0"


class Code(IntEnum):
    NO_ERROR = 0x100
    GENERAL_PROTOCOL_ERROR = 0x101
    INTERNAL_ERROR = 0x102
    STREAM_CREATION_ERROR = 0x103
    CLOSED_CRITICAL_STREAM = 0x104
    FRAME_UNEXPECTED = 0x105
    FRAME_ERROR = 0x106
    EXCESSIVE_LOAD = 0x107
    ID_ERROR = 0x108
    SETTINGS_ERROR = 0x109
    MISSING_SETTINGS = 0x10A
    REQUEST_REJECTED = 0x10B
    REQUEST_CANCELLED = 0x10C
    REQUEST_INCOMPLETE = 0x10D
    MESSAGE_ERROR = 0x10E
    QPACK_DECOMPRESSION_FAILED = 0x200
    QPACK_ENCODER_STREAM_ERROR = 0x201
    QPACK_DECODER_STREAM_ERROR = 0x202


def numbers(*values: int) -> bytes:
    return b"".join(map(encode_uint_var, values))


def frame(kind: int, payload: bytes = b"") -> bytes:
    return numbers(kind, len(payload)) + payload


def headers(fields: Iterable[tuple[str, str]]) -> bytes:
    return frame(HEADERS, STATIC_BLOCK + literals(fields))


def literals(fields: Iterable[tuple[str, str]]) -> bytes:
    encoded = ((name.encode("latin-1"), value.encode("latin-1")) for name, value in fields)
    return b"".join(prefixed(0x20, 3, len(name)) + name + prefixed(0, 7, len(value)) + value for name, value in encoded)


def prefixed(flags: int, bits: int, value: int) -> bytes:
    """Encodes an integer of RFC 7541, section 5.1, which begins in the low `bits` of a byte."""
    full = (1 << bits) - 1
    if value < full:
        return bytes([flags | value])
    encoded, rest = [flags | full], value - full
    while rest >= 0x80:
        encoded.append(0x80 | rest & 0x7F)
        rest >>= 7
    return bytes([*encoded, rest])


def take_frames(received: bytearray) -> Iterator[tuple[int, bytes]]:
    """Removes the complete frames from `received`, and yields their types and payloads."""
    while True:
        start = Buffer(data=bytes(received[:16]))
        try:
            kind, length = start.pull_uint_var(), start.pull_uint_var()
        except BufferReadError:
            return
        end = start.tell() + length
        if len(received) < end:
            return
        payload = bytes(received[start.tell() : end])
        del received[:end]
        yield kind, payload


def read_numbers(payload: bytes) -> list[int]:
    buffer, values = Buffer(data=payload), []
    while not buffer.eof():
        values.append(buffer.pull_uint_var())
    return values


def read_fields(block: bytes) -> Fields:
    _, fields = Decoder(0, 0).feed_header(0, block)
    return [(name.decode("latin-1"), value.decode("latin-1")) for name, value in fields]
