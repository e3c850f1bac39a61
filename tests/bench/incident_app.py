"""An application in several regions whose backends can be made to fail, and its clients."""

import asyncio
import contextlib
import heapq
import itertools
import random
import re
import socket
import time
from collections import Counter, defaultdict
from dataclasses import dataclass, field

HEALTH_PATH = "/health"
LOGIN_PATH = "/login"
SERVICE_SECONDS = 0.1
ACCEPTABLE_SECONDS = 1
CLIENT_TIMEOUT_SECONDS = 10
BODY = b'{"item": 1}'
OK, FOUND, ERROR = 200, 302, 500


@dataclass
class Region:
    """The backends of an app in one region, and what they have in common."""

    backends: list["Backend"] = field(default_factory=list)
    sessions: set[bytes] = field(default_factory=set)


class Backend:
    """A server that works on `threads` requests at a time. It passes its health check whenever it listens."""

    def __init__(self, region: Region, threads: int, posts: Counter[bytes], seed: int) -> None:
        self.delay_seconds, self.error_share, self.failing_prefix = 0.0, 0.0, b"/"
        self.region, self.posts, self.random = region, posts, random.Random(seed)
        # When each thread is free. Unlike with a semaphore, late timers on a busy machine do not lower the capacity.
        self.free_at = [0.0] * threads
        self.connections: set[asyncio.StreamWriter] = set()
        # This socket never listens. It keeps the port while the backend is away.
        self.reservation = socket.socket()
        self.reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        self.reservation.bind(("127.0.0.1", 0))
        self.port = self.reservation.getsockname()[1]

    async def start(self) -> None:
        self.server = await asyncio.start_server(self.accept, "127.0.0.1", self.port, reuse_port=True, backlog=1024)

    async def stop(self) -> None:
        """Stops listening. Open connections end after their next response."""
        # asyncio drops a connection if its server is closed in the turn of the loop after accepting it.
        asyncio.get_running_loop().remove_reader(self.server.sockets[0])
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        self.server.close()

    def crash(self) -> None:
        self.server.close()
        for connection in self.connections:
            connection.transport.abort()

    async def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections.add(writer)
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError, asyncio.CancelledError):
            await self.serve(reader, writer)
        self.connections.remove(writer)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        server, is_last = self.server, False
        while not is_last:
            head = await read_message(reader)
            method, target, _ = head.split(b" ", 2)
            if method == b"POST":
                self.posts[target] += 1
            status, headers = (OK, "") if target == HEALTH_PATH.encode() else await self.respond(target, head)
            is_last = not server.is_serving()
            closing = "connection: close\r\n" if is_last else ""
            writer.write(f"HTTP/1.1 {status} Status\r\n{headers}{closing}content-length: 0\r\n\r\n".encode())

    async def respond(self, target: bytes, head: bytes) -> tuple[int, str]:
        """Returns the status and the headers. A session that the region does not know leads to the login."""
        if not await self.work(target):
            return ERROR, ""
        if (session := session_in(head)) and session not in self.region.sessions:
            return FOUND, f"location: {LOGIN_PATH}\r\n"
        if target.startswith(LOGIN_PATH.encode()):
            session = self.random.randbytes(8).hex().encode()
            self.region.sessions.add(session)
            return OK, f"set-cookie: session={session.decode()}\r\n"
        return OK, ""

    async def work(self, target: bytes) -> bool:
        """Returns whether the request has succeeded."""
        if target.startswith(self.failing_prefix) and self.random.random() < self.error_share:
            return False
        now = time.monotonic()
        done_at = max(now, self.free_at[0]) + SERVICE_SECONDS
        heapq.heapreplace(self.free_at, done_at)
        await asyncio.sleep(done_at + self.delay_seconds - now)
        return True


@dataclass(frozen=True)
class Traffic:
    """What the clients of an app send, and what a gateway is told about it."""

    name: str
    # Methods and paths, which are equally likely.
    lines: tuple[str, ...]
    per_second: float = 50
    clients: int = 250
    tenants: int = 1
    # The position of the region that the clients connect to. Later regions are its backups.
    home: int = 0
    # Whether Graticule is told that any region can serve any request.
    is_interchangeable: bool = False
    has_sessions: bool = False
    is_grpc: bool = False
    # The path prefixes for which the peers judge backends apart, the longest first.
    prefixes: tuple[str, ...] = ("/",)


@dataclass
class Request:
    sent_at: float
    method: str
    is_good: bool = False


@dataclass
class Connection:
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    # The number of requests that have been sent over it.
    uses: int = 0
    is_reusable: bool = False


class App:
    """The clients that send one kind of traffic to one gateway, with their regions in the order of preference."""

    def __init__(self, traffic: Traffic, regions: list[Region]) -> None:
        self.traffic, self.name, self.regions = traffic, traffic.name, regions
        self.near = regions[traffic.home].backends
        self.backups = [backend for region in regions[traffic.home + 1 :] for backend in region.backends]
        self.hosts = [f"t{number}.{self.name}.test" for number in range(traffic.tenants)]
        self.requests: list[Request] = []
        self.idle: defaultdict[str, list[Connection]] = defaultdict(list)
        self.sessions: dict[str, bytes] = {}
        self.logout_times: list[float] = []

    async def send_load(self, port: int) -> None:
        """Sends requests until it is cancelled. They arrive at the same random times for every gateway."""
        draws, due = random.Random(self.traffic.home), time.monotonic()
        async with asyncio.TaskGroup() as group:
            while True:
                due += draws.expovariate(self.traffic.per_second)
                await asyncio.sleep(due - time.monotonic())
                number = draws.randrange(self.traffic.clients)
                client = f"127.{1 + number % 16}.{number // 16}.1"
                group.create_task(self.send(port, draws.choice(self.hosts), draws.choice(self.traffic.lines), client))

    async def send(self, port: int, host: str, line: str, client: str) -> bool:
        """Sends and records a request, or the login that it needs. Returns whether it has succeeded in an acceptable time."""
        if self.traffic.has_sessions and client not in self.sessions:
            line = f"POST {LOGIN_PATH}"
        method, path = line.split()
        request, target = Request(time.monotonic(), method), f"{path}?n={self.name}-{len(self.requests)}"
        self.requests.append(request)
        with contextlib.suppress(OSError, EOFError), contextlib.ExitStack() as closing:
            async with asyncio.timeout(CLIENT_TIMEOUT_SECONDS):
                connection = await self.connect(port, client)
                closing.callback(connection.writer.close)
                status = await self.exchange(connection, client, method, host, target)
            connection.uses += 1
            if status == OK and connection.is_reusable:
                closing.pop_all()
                self.idle[client].append(connection)
            # Logouts are counted apart.
            request.is_good = status in (OK, FOUND) and time.monotonic() - request.sent_at <= ACCEPTABLE_SECONDS
        return request.is_good

    async def connect(self, port: int, client: str) -> Connection:
        idle = self.idle[client]
        while idle and idle[-1].reader.at_eof():
            idle.pop().writer.close()
        return idle.pop() if idle else Connection(*await asyncio.open_connection("127.0.0.1", port, local_addr=(client, 0)))

    async def exchange(self, connection: Connection, client: str, method: str, host: str, target: str) -> int:
        """Returns the status of the response, and notes whether the connection can be used again."""
        session, body = self.sessions.get(client), BODY if method == "POST" else b""
        cookie = f"cookie: session={session.decode()}\r\n" if session else ""
        length = f"content-length: {len(body)}\r\n" if body else ""
        connection.writer.write(f"{method} {target} HTTP/1.1\r\nhost: {host}\r\n{cookie}{length}\r\n".encode() + body)
        head = await read_message(connection.reader)
        connection.is_reusable = b"connection: close" not in head.lower()
        status = int(head.split(b" ", 2)[1])
        if new_session := session_in(head):
            self.sessions[client] = new_session
        elif status == FOUND and self.sessions.get(client) == session:
            del self.sessions[client]
            self.logout_times.append(time.monotonic())
        return status

    def close(self) -> None:
        for connection in itertools.chain(*self.idle.values()):
            connection.writer.close()

    def bad_percent(self, since: float, until: float, method: str | None = None) -> float:
        """Returns the percentage of the requests of this period, with any method or with one, that have failed or were slow."""
        requests = [one for one in self.requests if since <= one.sent_at < until and method in (None, one.method)]
        return 100 * sum(not request.is_good for request in requests) / max(1, len(requests))

    def logouts(self, since: float, until: float) -> int:
        return sum(since <= at < until for at in self.logout_times)


def session_in(head: bytes) -> bytes | None:
    """Returns the session in a `cookie` or `set-cookie` header."""
    found = re.search(rb"(?i)cookie: *session=(\w+)", head)
    return found[1] if found else None


async def read_message(reader: asyncio.StreamReader) -> bytes:
    """Reads a request or response whose body, if any, has a declared length. Returns its head."""
    head = await reader.readuntil(b"\r\n\r\n")
    if length := re.search(rb"(?i)\ncontent-length: *(\d+)", head):
        await reader.readexactly(int(length[1]))
    return head
