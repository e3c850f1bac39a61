"""The servers at the far end of the long-distance link: the HTTP backend, and the senders of plain TCP flows.

`GET /N` responds with N bytes. The body of a `POST` is read without end, and `GET /received` responds with the number
of bytes that all of them have brought.
"""

import asyncio
import contextlib
import socket

from wan_network import BACKEND_PORT, FLOW_PORTS, ORIGIN

CHUNK = bytes(1 << 18)
READ_BYTES_MAX = 1 << 20
HEAD = b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n"


class Backend:
    """The HTTP backend."""

    def __init__(self):
        self.received_bytes = 0

    async def serve(self, reader, writer):
        with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.IncompleteReadError):
            while True:
                method, path = (await reader.readuntil(b"\r\n\r\n")).split()[:2]
                if method == b"POST":
                    while data := await reader.read(READ_BYTES_MAX):
                        self.received_bytes += len(data)
                    return
                if path == b"/received":
                    text = b"%d" % self.received_bytes
                    writer.write(HEAD % len(text) + text)
                else:
                    await respond(writer, int(path[1:]))


async def respond(writer, size):
    writer.write(HEAD % size + CHUNK[:size])
    for sent in range(len(CHUNK), size, len(CHUNK)):
        await send(writer, CHUNK[:size - sent])


async def send_flow(_, writer):
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while True:
            await send(writer, CHUNK)


async def send(writer, data):
    await writer.drain()
    writer.write(data)


async def main():
    for congestion_control, port in FLOW_PORTS.items():
        listener = socket.create_server((ORIGIN, port))
        try:
            listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, congestion_control.encode())
        except OSError:
            # The kernel lacks this algorithm. Only the jobs that need it fail.
            listener.close()
            continue
        await asyncio.start_server(send_flow, sock=listener)
    server = await asyncio.start_server(Backend().serve, "127.0.0.1", BACKEND_PORT, backlog=2048, limit=READ_BYTES_MAX)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main())
