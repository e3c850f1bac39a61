"""An application that keeps orders in the database of its region: shop.py REGION ADDRESS DATABASE-URL

It never repeats or forwards a write, and its table has no unique key, so it hides no mistake of the gateway.
"""

import asyncio
import sys

import asyncpg
from aiohttp import web

PORT = 3001
SCHEMA = "CREATE TABLE orders (name text, region text, epoch int, written timestamptz DEFAULT clock_timestamp())"
# The driver reports the loss of a connection in many ways, depending on what that was doing.
RESTARTING = (OSError, asyncpg.InterfaceError, asyncpg.InternalClientError, asyncpg.PostgresError)


class Shop:
    def __init__(self, region: str, pool: asyncpg.Pool) -> None:
        self.region = region
        self.pool = pool

    async def create(self, request: web.Request) -> web.Response:
        await self.insert(request, await request.text())
        return web.Response(status=201, text=self.region)

    async def create_many(self, request: web.Request) -> web.WebSocketResponse:
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        async for message in socket:
            await self.insert(request, message.data)
            await socket.send_str(message.data)
        return socket

    async def show(self, request: web.Request) -> web.Response:
        """Waits for a database that restarts."""
        while True:
            try:
                count = await self.pool.fetchval("SELECT count(*) FROM orders WHERE name = $1", request.match_info["name"])
                return web.Response(status=200 if count else 404, text=self.region)
            except RESTARTING:
                await asyncio.sleep(0.1)

    async def insert(self, request: web.Request, name: str) -> None:
        epoch = int(request.headers["x-graticule-epoch"])
        await self.pool.execute("INSERT INTO orders VALUES ($1, $2, $3)", name, self.region, epoch)


async def application(region: str, url: str) -> web.Application:
    shop = Shop(region, await asyncpg.create_pool(url, min_size=4))
    app = web.Application()
    app.add_routes([web.post("/orders", shop.create), web.get("/orders/{name}", shop.show), web.get("/socket", shop.create_many)])
    return app


if __name__ == "__main__":
    region, address, url = sys.argv[1:]
    web.run_app(application(region, url), host=address, port=PORT)
