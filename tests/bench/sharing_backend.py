"""A backend that serves a fixed number of requests at a time, and queues the others in the order of their arrival.

    sharing_backend.py PORT SERVERS SECONDS

`GET /busy` responds at once with the seconds for which all servers together have worked.
"""

import asyncio
import contextlib
import sys
import time

HEAD = b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n"


class Backend:
    """The servers, and the time for which they have worked."""

    def __init__(self, servers: int, service_seconds: float) -> None:
        self.servers = asyncio.Semaphore(servers)
        self.service_seconds = service_seconds
        self.busy_seconds = 0.0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.IncompleteReadError):
            while True:
                path = (await reader.readuntil(b"\r\n\r\n")).split()[1]
                if path != b"/busy":
                    await self.work()
                body = b"%.3f" % self.busy_seconds
                writer.write(HEAD % len(body) + body)

    async def work(self) -> None:
        async with self.servers:
            started = time.monotonic()
            await asyncio.sleep(self.service_seconds)
            self.busy_seconds += time.monotonic() - started


async def main(port: int, servers: int, service_seconds: float) -> None:
    server = await asyncio.start_server(Backend(servers, service_seconds).serve, "127.0.0.1", port, backlog=2048)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3])))
