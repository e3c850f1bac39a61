"""The messages of long streams. Each has its number and the time at which it was written."""

import time

BLOCK_BYTES = 8192
TEXT_BYTES = 64
PAUSE_S = 0.05


def message(number: int, length: int) -> bytes:
    return f"{number} {time.monotonic()}".encode().ljust(length)


def parse_message(data: bytes) -> tuple[int, float]:
    number, written = data.split()
    return int(number), float(written)


def text_frame(payload: bytes, is_masked: bool) -> bytes:
    """Returns a short frame of a WebSocket. Its mask is zero, which leaves the payload as it is."""
    return bytes([0x81, 0x80 | len(payload), 0, 0, 0, 0] if is_masked else [0x81, len(payload)]) + payload
