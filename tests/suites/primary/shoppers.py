"""The clients of the shop at one edge. They repeat no request, and any failure ends the test."""

import asyncio
import contextlib
import itertools
import time
import uuid

import aiohttp
from harness import TIMEOUT_S

PAUSE_S = 0.05
# The order that exists from the start.
FIRST = "first"


class Shoppers:
    def __init__(self, address: str) -> None:
        self.address = address
        self.is_over = False
        # When each order was acknowledged, by its name.
        self.posted: dict[str, float] = {}
        self.messaged: dict[str, float] = {}
        self.close_codes: list[int] = []
        self.reads = 0

    def start(self, tasks: asyncio.TaskGroup) -> None:
        for client in self.post(reads_back=False), self.post(reads_back=True), self.browse(), self.stay_connected():
            tasks.create_task(client)

    async def post(self, reads_back: bool) -> None:
        async with self.session() as session:
            while not self.is_over:
                name = uuid.uuid4().hex
                await expect(201, await session.post("/orders", data=name))
                self.posted[name] = time.monotonic()
                if reads_back:
                    await expect(200, await session.get(f"/orders/{name}"))
                    self.reads += 1
                await asyncio.sleep(PAUSE_S)

    async def browse(self) -> None:
        async with self.session() as session:
            while not self.is_over:
                await expect(200, await session.get(f"/orders/{FIRST}"))
                await asyncio.sleep(2 * PAUSE_S)

    async def stay_connected(self) -> None:
        async with self.session() as session:
            while not self.is_over:
                async with session.ws_connect("/socket") as socket:
                    sending = asyncio.create_task(send_orders(socket))
                    await self.receive(socket)
                    sending.cancel()

    async def receive(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        while not self.is_over:
            message = await socket.receive(TIMEOUT_S)
            if message.type is aiohttp.WSMsgType.CLOSE:
                self.close_codes.append(message.data)
                return
            assert message.type is aiohttp.WSMsgType.TEXT, f"the WebSocket at {self.address} has broken: {message}"
            self.messaged[message.data] = time.monotonic()

    def session(self) -> aiohttp.ClientSession:
        return aiohttp.ClientSession(
            f"http://{self.address}",
            headers={"host": "shop.test"},
            # On a reused connection, the library would repeat a failed GET unnoticed.
            connector=aiohttp.TCPConnector(force_close=True),
            cookie_jar=aiohttp.CookieJar(unsafe=True),
            timeout=aiohttp.ClientTimeout(TIMEOUT_S),
        )

    def progress(self) -> tuple[int, int, int]:
        return len(self.posted), len(self.messaged), self.reads

    def longest_pause_s(self, since: float) -> float:
        return max(later - earlier for earlier, later in itertools.pairwise(list(self.posted.values())) if later > since)


async def send_orders(socket: aiohttp.ClientWebSocketResponse) -> None:
    with contextlib.suppress(ConnectionError):
        while True:
            await socket.send_str(uuid.uuid4().hex)
            await asyncio.sleep(2 * PAUSE_S)


async def expect(status: int, response: aiohttp.ClientResponse) -> None:
    text = await response.text()
    assert response.status == status, f"{response.method} {response.url}: {response.status} {text}"
