"""The people who use the portal of one life: two teams, of which the first has an application, and an admin."""

import asyncio
import contextlib
import re
from dataclasses import dataclass, field, replace
from urllib.parse import urlencode

import wire
from domains import PATIENCE_S, repeat
from features import LISTENER, SCOPE
from journal import Visit, now
from markers import ADMIN, APPLICATION, Name, Secret, markers_in, names_in
from places import OFFICE_PORTS, PUBLIC_PORTS, REGIONS, portal_host
from timeline import Change

OTHER_TEAM = "others"
PAGES = ("/applications", "/calls", "/calls", "/usage.csv", "/access", "/keys")
VISIT_INTERVAL_S = 1.5
# The portal itself gives up after a minute.
RESPONSE_TIMEOUT_S = 70


@dataclass
class Reply:
    status: int | None = None
    headers: dict = field(default_factory=dict)
    body: bytes = b""


@dataclass
class Session:
    cookie: str
    token: str


class PortalUsers:
    """They change the tenant's document, so they take turns with its customer."""

    def __init__(self, customers, clients) -> None:
        self.customers = customers
        self.clients = clients
        self.run = customers.run
        self.life = customers.life
        self.host = portal_host(self.life.tenant)
        self.key = Secret(self.life.number, APPLICATION)
        # Forms are repeated as often as faults require, which must not change the story.
        self.random = self.run.random(f"portal of life {self.life.number}")
        self.withdraws = self.random.random() < 0.5
        self.sessions: dict[str, Session] = {}
        self.path = ""
        self.version = 0

    async def get_access(self) -> None:
        """The application calls as soon as it has a key, and so also before the approval."""
        for viewer in APPLICATION, OTHER_TEAM, ADMIN:
            self.sessions[viewer] = await self.persist(f"sign-in of {viewer}", lambda viewer=viewer: self.sign_in(viewer))
        self.run.tasks.start(self.keep_reading())
        name = str(Name(self.life.number, APPLICATION))
        created = await self.submit_until(303, "/applications", name=name, team=name, description=name)
        self.path = created.headers["location"].partition("?")[0]
        self.life.consumer_names[APPLICATION] = self.path.rpartition("/")[2]
        issued = await self.submit_until(200, f"{self.path}/keys", label=name)
        self.life.issued_keys[self.key] = re.search(r'id="key"[^>]*>([^<]+)', issued.body.decode())[1]
        self.run.tasks.start(self.clients.keep_calling(self.key))

        await self.edit(APPLICATION, "request", lambda consumer: SCOPE in consumer.get("requested", []))
        approval = self.begin_change("approval", self.customers.rules.keys | {self.key})
        approval.version = await self.edit(ADMIN, "approve", lambda consumer: SCOPE in consumer.get("scopes", []))

    async def withdraw_access(self) -> None:
        withdrawal = self.begin_change("withdrawal", self.customers.rules.keys - {self.key})
        withdrawal.version = await self.edit(ADMIN, "withdraw", lambda consumer: SCOPE not in consumer.get("scopes", []))

    def begin_change(self, kind: str, keys: frozenset) -> Change:
        self.customers.rules = replace(self.customers.rules, keys=keys)
        change = Change(kind, str(self.key), self.customers.rules, now())
        self.customers.timeline.changes.append(change)
        return change

    async def edit(self, viewer: str, verb: str, is_done) -> int:
        """Submits a form until a document shows its effect, and returns that version. A form can take effect unanswered."""

        async def attempt() -> tuple[int | None, object]:
            reply = await self.submit(viewer, f"{self.path}/{verb}", scope=SCOPE, reason=str(Name(self.life.number, APPLICATION)))
            for node in self.run.fleet.nodes:
                status, tenant = await node.call_async("GET", f"/v1/tenants/{self.life.tenant}")
                if status == 200 and tenant["version"] > self.version:
                    consumer = tenant["document"].get("consumers", {}).get(self.life.consumer_names[APPLICATION])
                    if consumer and is_done(consumer):
                        return tenant["version"], reply
            return None, reply

        self.version = await self.persist(verb, attempt)
        return self.version

    async def submit_until(self, status: int, path: str, **fields: str) -> Reply:
        async def attempt() -> tuple[Reply | None, Reply]:
            reply = await self.submit(APPLICATION, path, **fields)
            return reply if reply.status == status else None, reply

        return await self.persist(path, attempt)

    async def persist(self, what: str, attempt):
        """Repeats an attempt, which returns a result or None, and a reply. Faults can cause almost any refusal."""
        deadline = now() + PATIENCE_S
        while True:
            result, reply = await attempt()
            if result:
                return result
            assert reply.status != 500 and now() < deadline, f"{what} at {self.host}: {reply}"
            await asyncio.sleep(0.3)

    async def sign_in(self, viewer: str) -> tuple[Session | None, Reply]:
        name = str(Name(self.life.number, viewer))
        person = {"subject": name, "name": name, "role": "admin" if viewer == ADMIN else "developer", "teams": [name]}
        nodes = [node for node in self.run.fleet.nodes if node.region in self.customers.rules.regions]
        link = await repeat(nodes, "POST", f"{self.life.tenant}/portal-links", person)
        reply = await self.send(link["url"].removeprefix(f"https://{self.host}"), {})
        if cookie := reply.headers.get("set-cookie", "").partition(";")[0]:
            reply = await self.send("/apis", {"cookie": cookie})
            if token := re.search(rb'name="token" value="([^"]+)"', reply.body):
                return Session(cookie, token[1].decode()), reply
        return None, reply

    async def submit(self, viewer: str, path: str, **fields: str) -> Reply:
        session = self.sessions[viewer]
        body = urlencode(fields | {"token": session.token}).encode()
        headers = {"cookie": session.cookie, "origin": f"https://{self.host}", "content-length": len(body)}
        return await self.send(path, headers | {"content-type": "application/x-www-form-urlencoded"}, body)

    async def keep_reading(self) -> None:
        """Goes on after the removal, so that the sessions meet a successor."""
        while not self.clients.is_over():
            self.run.tasks.start(self.read(self.random.choice(list(self.sessions)), self.random.choice(PAGES)))
            await asyncio.sleep(VISIT_INTERVAL_S)

    async def read(self, viewer: str, path: str) -> None:
        sent = now()
        reply = await self.send(path, {"cookie": self.sessions[viewer].cookie})
        visit = Visit(self.life, viewer, path, sent, now(), reply.status, markers_in(reply.body), names_in(reply.body))
        self.run.journal.visits.append(visit)

    async def send(self, path: str, headers: dict, body: bytes = b"") -> Reply:
        """Sends a request to any node."""
        address = self.random.choice(list(REGIONS.values())).node
        ports = OFFICE_PORTS if LISTENER in self.life.features else PUBLIC_PORTS
        with contextlib.suppress(*wire.BROKEN), contextlib.ExitStack() as stack:
            async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                tls = self.run.tls["http/1.1"]
                reader, writer = await asyncio.open_connection(address, ports["https"], ssl=tls, server_hostname=self.host)
                stack.callback(writer.transport.abort)
                writer.write(wire.head(f"{'POST' if body else 'GET'} {path} HTTP/1.1", {"host": self.host} | headers) + body)
                _, words, pairs = await wire.read_head(reader)
                return Reply(int(words[1]), dict(pairs), await wire.read_body(reader, dict(pairs)))
        return Reply()
