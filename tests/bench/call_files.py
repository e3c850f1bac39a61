"""Writes the files of a call log much faster than requests could: segments without indexes, and daily totals."""

import random
import struct
import time
import zlib
from array import array

DAY_US = 86_400_000_000
BLOCK_CALLS = 1_024
SEGMENT_BLOCKS = 128
LABEL, SCOPE, CALL = b"\1", b"\2", b"\3"
CONSUMER, OPERATION, WAY = b"\1", b"\2", b"\3"
# The kind, the time, the labels of consumer, operation and way, the status, and the lengths of method, id and reason.
HEAD = struct.Struct("<cQHHHHBBB")
ID_DIGITS = 32
# A block is made from one of so many, which differ in everything but times and request ids.
TEMPLATES = 16


def number(value):
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + number(value >> 7)


def texts(*values):
    return b"".join(number(len(value.encode())) + value.encode() for value in values)


def items(encoded):
    return number(len(encoded)) + b"".join(encoded)


def frame(contents):
    return struct.pack("<II", len(contents), zlib.crc32(contents)) + contents


def day_name(time_us):
    return time.strftime("%Y-%m-%d", time.gmtime(time_us // 1_000_000))


ALL_REQUESTS = texts("/") + items([]) + texts("")


class CallFiles:
    """The files of one tenant. `operations` are pairs of an API and an operation."""

    def __init__(self, directory, tenant, consumers, operations):
        directory.mkdir(parents=True, exist_ok=True)
        self.prefix = directory / f"{tenant}+first+"
        self.random = random.Random(1)
        self.consumers = range(len(consumers))
        self.operations = range(len(consumers), len(consumers) + len(operations))
        self.labels = [CONSUMER + texts(name) for name in consumers] + [OPERATION + texts(*pair) for pair in operations]
        self.way = len(self.labels)
        self.labels.append(WAY + texts("us-east", "US", "eu-central", "DE"))
        self.templates = [b"".join(self.call() for _ in range(BLOCK_CALLS)) for _ in range(TEMPLATES)]

    def call(self, consumer=None, time_us=0, request_id="0" * ID_DIGITS):
        """All calls have the same length."""
        consumer = self.random.choice(self.consumers) if consumer is None else consumer
        status = self.random.choices([200, 404, 500], [980, 19, 1])[0]
        head = HEAD.pack(CALL, time_us, consumer, self.random.choice(self.operations), self.way, status, 3, ID_DIGITS, 0)
        return head + number(self.random.randrange(200, 16_000)) * 2 + b"GET" + request_id.encode()

    def block(self, first_us, step_us):
        block = bytearray(self.random.choice(self.templates))
        size = len(block) // BLOCK_CALLS
        times = array("Q", range(first_us, first_us + BLOCK_CALLS * step_us, step_us)).tobytes()
        ids = self.random.randbytes(BLOCK_CALLS * 8).hex().encode()
        for byte in range(8):
            block[1 + byte :: size] = times[byte::8]
        for digit in range(16):
            block[size - 16 + digit :: size] = ids[digit::16]
        return frame(bytes(block))

    def write_calls(self, start_us, end_us, calls, first_call=None):
        """Spreads at least so many calls over a part of one day. `first_call` has the consumer and request id of one more."""
        blocks = -(-calls // BLOCK_CALLS)
        step_us = (end_us - start_us) // (blocks * BLOCK_CALLS)
        for segment, first in enumerate(range(0, blocks, SEGMENT_BLOCKS)):
            head = SCOPE + ALL_REQUESTS + b"".join(LABEL + label for label in self.labels)
            if first_call and segment == 0:
                consumer, request_id = first_call
                head += LABEL + CONSUMER + texts(consumer) + self.call(len(self.labels), start_us, request_id)
            with open(f"{self.prefix}{day_name(start_us)}+{segment}.calls", "wb") as file:
                file.write(b"GRCALLS\1" + frame(head))
                numbers = range(first, min(blocks, first + SEGMENT_BLOCKS))
                file.writelines(self.block(start_us + 1 + block * BLOCK_CALLS * step_us, step_us) for block in numbers)

    def write_totals(self, days_us, calls_per_day):
        """Spreads about so many calls of each day over all consumers and operations, and over 12 buckets of latency."""
        pairs = [(consumer, operation) for consumer in self.consumers for operation in self.operations]
        each = -(-calls_per_day // (12 * len(pairs)))
        tally = b"".join(map(number, (0, 0, 12 * each * 5_000, 16_000))) + items([number(0)] * 4 + [number(each)] * 12)
        rows = items([number(consumer) + number(operation) + tally for consumer, operation in pairs])
        ways = items([number(self.way) + number(12 * each * len(pairs))])
        contents = b"GRTOTAL\1" + frame(items([ALL_REQUESTS]) + number(0) * 3 + items(self.labels) + rows + ways)
        for day_us in days_us:
            with open(f"{self.prefix}{day_name(day_us)}.totals", "wb") as file:
                file.write(contents)
