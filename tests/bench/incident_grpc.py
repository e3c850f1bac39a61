"""The backends and clients of `incident_app` with unary gRPC calls, over the least of HTTP/2 that these need.

No header is decoded. A request with a message is a call, and any other is a health check. Only a call that succeeds gets a
message in return.
"""

import asyncio
from collections import defaultdict
from dataclasses import dataclass

from incident_app import ERROR, OK, App, Backend, Connection

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
FRAME_HEAD_BYTES = 9
# No run receives as much, so the window of a connection is opened only once.
WINDOW_BYTES = 1 << 30
RESPONSE = {":status": "200", "content-type": "application/grpc"}
UNAVAILABLE = "14"


@dataclass
class Frame:
    kind: int
    flags: int = 0
    stream: int = 0
    payload: bytes = b""

    def __bytes__(self) -> bytes:
        return len(self.payload).to_bytes(3) + bytes([self.kind, self.flags]) + self.stream.to_bytes(4) + self.payload

    def ends_stream(self) -> bool:
        return self.kind in (DATA, HEADERS) and bool(self.flags & END_STREAM)


class GrpcBackend(Backend):
    """Fails a call as gRPC servers do: with status 200, and UNAVAILABLE in the only block of headers."""

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readexactly(len(PREFACE))
        writer.write(opening())
        bodies: defaultdict[int, bytes] = defaultdict(bytes)
        calls: set[asyncio.Task[None]] = set()
        while True:
            frame = await read_frame(reader, writer)
            if frame.kind == DATA:
                bodies[frame.stream] += frame.payload
            if frame.ends_stream():
                call = asyncio.create_task(self.answer(writer, frame.stream, bodies.pop(frame.stream, b"")))
                calls.add(call)
                call.add_done_callback(calls.remove)

    async def answer(self, writer: asyncio.StreamWriter, stream: int, body: bytes) -> None:
        if not body:
            writer.write(headers(stream, {":status": "200"}, END_STREAM))
            return
        self.posts[body] += 1
        if await self.work(b"/"):
            trailers = headers(stream, {"grpc-status": "0"}, END_STREAM)
            response = headers(stream, RESPONSE) + bytes(Frame(DATA, 0, stream, body)) + trailers
        else:
            response = headers(stream, RESPONSE | {"grpc-status": UNAVAILABLE}, END_STREAM)
        if not writer.is_closing():
            writer.write(response)


class GrpcApp(App):
    async def exchange(self, connection: Connection, client: str, method: str, host: str, target: str) -> int:
        path, _, text = target.partition("?")
        stream, message = 1 + 2 * connection.uses, b"\0" + len(text).to_bytes(4) + text.encode()
        fields = {":method": method, ":scheme": "http", ":authority": host, ":path": path}
        head = headers(stream, fields | {"content-type": "application/grpc", "te": "trailers"})
        start = b"" if connection.uses else PREFACE + opening()
        connection.writer.write(start + head + bytes(Frame(DATA, END_STREAM, stream, message)))
        connection.is_reusable, body = True, b""
        while True:
            frame = await read_frame(connection.reader, connection.writer)
            if frame.kind == GOAWAY:
                connection.is_reusable = False
            elif frame.stream == stream and frame.kind == RST_STREAM:
                return ERROR
            elif frame.kind == DATA:
                body += frame.payload
            if frame.ends_stream():
                return OK if body == message else ERROR


def opening() -> bytes:
    return bytes(Frame(SETTINGS)) + bytes(Frame(WINDOW_UPDATE, payload=WINDOW_BYTES.to_bytes(4)))


def headers(stream: int, fields: dict[str, str], flags: int = 0) -> bytes:
    """Returns a frame with literals that are not indexed. Names and values must be shorter than 127 bytes."""
    block = b"".join(bytes([0, len(name), *name.encode(), len(value), *value.encode()]) for name, value in fields.items())
    return bytes(Frame(HEADERS, END_HEADERS | flags, stream, block))


async def read_frame(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> Frame:
    """Returns the next frame, and acknowledges it if it needs that."""
    head = await reader.readexactly(FRAME_HEAD_BYTES)
    frame = Frame(head[3], head[4], int.from_bytes(head[5:]), await reader.readexactly(int.from_bytes(head[:3])))
    if frame.kind in (SETTINGS, PING) and not frame.flags & ACK:
        writer.write(bytes(Frame(frame.kind, ACK, payload=frame.payload if frame.kind == PING else b"")))
    return frame
