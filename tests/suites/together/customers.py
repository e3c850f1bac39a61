"""The customers that have one id after each other, and what the sign-up service and the operator do for them."""

import asyncio
import hashlib
import math
import uuid
from dataclasses import replace
from subprocess import TimeoutExpired

from domains import prove, upload_certificate
from features import PORTAL, PRIMARY, PROOF, UPLOAD
from journal import Life, QuotaReading, now
from markers import Secret
from places import REGIONS, acme_host
from plans import draw_own_features, merged, without_nulls
from portal import PortalUsers
from timeline import Change, Rules
from traffic import LINGER_S, Clients

# Nodes read documents on threads of low priority, which a busy machine can starve for minutes.
CALL_TIMEOUT_S = 600
PATIENCE_S = 15
# Why a fault can keep a primary from being held or moved for a while.
OBSTACLES = "hold-unconfirmed", "destination-unavailable", "placement-changed", "precondition", "move-incomplete"


class RolloutFailed(Exception):
    """Faults make requests fail, and the fleet then rightly rolls a change back or halts it."""


class Customers:
    def __init__(self, run, tenant):
        self.run = run
        self.tenant = tenant
        self.timeline = run.journal.timelines[tenant]
        self.random = run.random(tenant)
        # Calls are repeated as often as faults require, which must not change the story.
        self.node_random = run.random(f"nodes of {tenant}")
        self.life = None
        self.rules = None

    async def live(self):
        await asyncio.sleep(self.random.uniform(0, 4))
        is_alike = False
        while True:
            await self.sign_up(is_alike)
            clients = Clients(self.run, self.life)
            clients.start()
            self.run.tasks.start(self.read_quotas(self.life))
            await self.until_all_nodes_have(self.timeline.changes[-1])
            self.life.unambiguous_since = now()
            if self.life.unproven_until:
                await prove(self.run.fleet, self.life, own_domain(self.life))
            if UPLOAD in self.life.features:
                await upload_certificate(self.run, self.life, self.rules.regions)
            if self.life.predecessor:
                await self.replace_secrets()
            portal_users = PortalUsers(self, clients) if PORTAL in self.life.features else None
            if portal_users:
                await portal_users.get_access()
            try:
                for move in self.run.primary_moves.draw() if self.life.primaries else ():
                    await asyncio.sleep(self.random.uniform(2, 4))
                    destination = self.random.choice(sorted(REGIONS.keys() - {self.life.primaries[-1]}))
                    self.life.primaries.append(destination)
                    await move(self, destination)
                for _ in range(self.random.choice([0, 0, 1, 1, 2])):
                    await asyncio.sleep(self.random.uniform(2, 4))
                    await self.run.steps.draw()(self)
                if portal_users and portal_users.withdraws:
                    await asyncio.sleep(1)
                    await portal_users.withdraw_access()
            except RolloutFailed:
                # Nodes can have either rules, and may record the ends of connections by them.
                self.rules = replace(self.rules, regions=self.rules.regions | self.timeline.changes[-2].rules.regions)
            await asyncio.sleep(self.random.uniform(2, 5))
            await self.until_own_features_show()
            await self.remove()
            # An immediate successor with the same document, except for its keys, has the most to inherit.
            is_alike = self.random.random() < 0.5
            await asyncio.sleep(0 if is_alike else self.random.choice([0, LINGER_S]))

    async def sign_up(self, is_alike):
        predecessor, lives = self.life, self.run.journal.lives
        if is_alike:
            plan, regions = predecessor.plan, self.rules.regions
            # The predecessor may have changed to a plan that refuses some of them in a sign-up.
            own_features = tuple(feature for feature in predecessor.own_features if plan.supports(feature))
        else:
            plan = self.run.plans.draw()
            own_features = draw_own_features(self.random, plan)
            regions = frozenset(self.random.sample(list(REGIONS), self.random.choice([1, 2, 2, 3])))
        life = self.life = Life(len(lives) + 1, self.tenant, plan, own_features, predecessor)
        lives.append(life)
        if PRIMARY in life.features:
            life.primaries.append(PRIMARY.plan["primary"]["region"])
            regions |= set(life.primaries)
        life.keys = [] if plan.is_alone else [Secret(life.number, "alice"), Secret(life.number, "bob")]
        document = {"plan": plan.name, "residency": residency(regions)}
        document["consumers"] = {key.holder: {"keys": [{"name": key_name(key), "digest": digest(key)}]} for key in life.keys}
        for feature in life.features:
            document = merged(document, feature.tenant(self.tenant) if feature.tenant else {})
        if not predecessor:
            for node in self.run.fleet.nodes:
                node.replace_secrets(life, secret_names(life))
        life.is_confined = "receive" in document["residency"]
        if PROOF in life.features and own_domain(life):
            life.unproven_until = math.inf
        has_certificate = {"host": acme_host(self.tenant)} in document.get("match", [])
        self.rules = Rules(life.number, regions, frozenset(life.keys), confines_key=life.is_confined and has_certificate)
        detail = f"{plan.name} in {sorted(regions)}: {', '.join(feature.name for feature in life.features)}"
        life.name = (await self.publish("sign-up", detail, "PUT", "", without_nulls(document))).get("life")

    async def replace_secrets(self):
        """Until now, the folder has had the predecessor's files. If the successor has none, they stay there."""
        if not secret_names(self.life):
            return
        await asyncio.sleep(2)
        for node in self.run.fleet.nodes:
            node.replace_secrets(self.life, secret_names(self.life))
        if self.life.name:
            for node in self.run.fleet.nodes:
                node.confirm_secrets(self.life)

    async def rotate_key(self):
        if not self.life.keys:
            return
        old = self.life.keys[-1]
        new = old._replace(serial=old.serial + 1)
        self.rules = replace(self.rules, keys=self.rules.keys | {new})
        await self.publish("new key", new, "PUT", key_path(new), {"digest": digest(new)})
        self.life.keys.append(new)
        self.rules = replace(self.rules, keys=self.rules.keys - {old})
        await self.publish("revocation", old, "DELETE", key_path(old))
        await asyncio.sleep(LINGER_S - 2)

    async def roll_back(self):
        """Undoes a mistake that a rotation has followed. The revoked key must not return."""
        if not self.life.keys:
            return
        version = (await self.publish("note", "", "PATCH", "", {"metadata": {"note": "right"}}))["rollout"]["version"]
        await self.publish("note", "", "PATCH", "", {"metadata": {"note": "wrong"}})
        await self.rotate_key()
        change = Change("rollback", f"to version {version}", self.rules, now())
        latest = self.timeline.changes[-1].version
        self.timeline.changes.append(change)
        failure = None
        while not change.version:
            assert now() < change.began + CALL_TIMEOUT_S, f"cannot roll {self.tenant} back: {failure}"
            node = self.node_random.choice(self.run.fleet.nodes)
            command = "history", "rollback", self.tenant, "--to", str(version), "--key", self.run.fleet.directory / "signup.key"
            try:
                await asyncio.to_thread(node.admin, *command)
            except (AssertionError, TimeoutExpired) as error:
                failure = error
                await asyncio.sleep(1)
            # A command that fails can still have taken effect.
            status, tenant = await node.call_async("GET", f"/v1/tenants/{self.tenant}")
            if status == 200 and tenant["version"] > latest and tenant["document"]["metadata"]["note"] == "right":
                change.version = tenant["version"]
        await asyncio.sleep(2)

    async def suspend(self):
        self.rules = replace(self.rules, is_suspended=True)
        await self.publish("suspension", "", "PATCH", "", {"suspended": True})
        await asyncio.sleep(LINGER_S)
        self.rules = replace(self.rules, is_suspended=False)
        await self.publish("resumption", "", "PATCH", "", {"suspended": None})

    async def change_plan(self):
        if plan := self.life.plan.sibling:
            detail = f"{plan.name}: {', '.join(feature.name for feature in plan.features)}"
            await self.publish("change of plan", detail, "PATCH", "", {"plan": plan.name})
            self.life.plan = plan

    async def move(self):
        """Leaves a region, if possible one with an open connection. A tenant with one region gets another, or swaps it."""
        regions = self.rules.regions
        if len(regions) > 1:
            busy = {region for one in self.life.exchanges if one.ended == math.inf for region in one.passed}
            regions -= {self.random.choice(sorted(busy & regions or regions))}
        else:
            other = frozenset([self.random.choice(sorted(REGIONS.keys() - regions))])
            regions = self.random.choice([other, other | regions, other | regions])
        self.rules = replace(self.rules, regions=regions)
        await self.publish("move", sorted(regions), "PATCH", "", {"residency": residency(regions)})
        await asyncio.sleep(LINGER_S - 2)

    async def move_primary(self, destination: str) -> None:
        """Both regions stay permitted. Some customers hold the writes first, as they would to promote a database."""
        if destination not in self.rules.regions:
            self.rules = replace(self.rules, regions=self.rules.regions | {destination})
            await self.publish("new standby", destination, "PATCH", "", {"residency": residency(self.rules.regions)})
        if self.random.random() < 0.5:
            await self.call("POST", "/hold", {"max_s": CALL_TIMEOUT_S}, OBSTACLES)
            await asyncio.sleep(1)
        await self.switch_primary({"region": destination})

    async def move_primary_abroad(self, destination: str) -> None:
        """One call permits the destination, moves the primary, and forbids all other regions."""
        latest = max(change.version or 0 for change in self.timeline.changes)
        for kind, regions in ("new fallback", self.rules.regions | {destination}), ("move abroad", frozenset([destination])):
            self.rules = replace(self.rules, regions=regions)
            self.timeline.changes.append(Change(kind, destination, self.rules, now()))
        change, wanted = self.timeline.changes[-1], residency([destination])
        await self.switch_primary({"region": destination} | wanted)
        deadline = now() + CALL_TIMEOUT_S
        while not change.version:
            assert now() < deadline, f"{self.tenant} is not limited to {destination}"
            await asyncio.sleep(0.3)
            status, tenant = await self.node_random.choice(self.run.fleet.nodes).call_async("GET", f"/v1/tenants/{self.tenant}")
            if status == 200 and tenant["version"] > latest and tenant["document"]["residency"]["allow"] == wanted["allow"]:
                change.version = tenant["version"]
        await asyncio.sleep(LINGER_S - 2)

    async def switch_primary(self, move: dict) -> None:
        """However often the call is repeated, it begins one epoch."""
        placement = await self.call("POST", "/move", move, OBSTACLES)
        expected = move["region"], len(self.life.primaries) - 1, "open"
        assert (placement["region"], placement["epoch"], placement["state"]) == expected, f"{placement} is not {expected}"

    async def remove(self):
        life = self.life
        life.unambiguous_since = math.inf
        while any(one.request.is_open and one.responded == math.inf for one in life.exchanges):
            await asyncio.sleep(0.05)
        is_erased = self.random.random() < 0.5
        self.rules = replace(self.rules, is_removed=True)
        await self.publish("removal", "with erasure" if is_erased else "", "DELETE", "")
        life.removed = now()
        if is_erased:
            await self.erase(life)

    async def erase(self, life):
        lives = [life]
        while lives[-1].predecessor:
            lives.append(lives[-1].predecessor)
        for one in lives:
            one.is_erased = True
        answer = await self.call("DELETE", "/texts")
        if answer["rollout"]["unconfirmed_nodes"] == []:
            for one in lives:
                one.erased_everywhere = min(one.erased_everywhere, now())

    async def publish(self, kind, detail, method, path, body=None):
        change = Change(kind, str(detail), self.rules, now())
        self.timeline.changes.append(change)
        answer = await self.call(method, f"{path}?wait", body)
        if kind != "removal":
            change.version = answer["rollout"]["version"]
        return answer

    async def call(self, method, path, body=None, obstacles=()):
        """Repeats a call at any node, as the manual says. It never abandons one, which might then take effect later."""
        deadline = now() + CALL_TIMEOUT_S
        headers = {"idempotency-key": str(uuid.uuid4())}
        while True:
            node = self.node_random.choice(self.run.fleet.nodes)
            status, answer = await node.call_async(method, f"/v1/tenants/{self.tenant}{path}", body, headers)
            problem = answer["type"].rpartition(":")[2] if status and status >= 400 else None
            if status in (200, 201) or (status == 202 and answer["rollout"]["state"] == "active"):
                return answer
            if problem == "rollout-failed":
                raise RolloutFailed
            # An erasure can still be refused just after the removal has succeeded.
            is_transient = status in (None, 202, 429, 503) or problem in ("rollout-in-progress", "not-removed", *obstacles)
            assert is_transient and now() < deadline, f"{method} {self.tenant}{path} at {node.name}: {status} {answer}"
            await asyncio.sleep(0.3)

    async def until_all_nodes_have(self, change):
        while any(self.timeline.arrival(change, region) == math.inf for region in REGIONS):
            await asyncio.sleep(0.1)

    async def until_own_features_show(self):
        """Some take their time, such as a certificate. Faults can also keep them from working, so the customer may give up."""
        deadline = now() + PATIENCE_S
        for feature in self.life.own_features:
            while now() < deadline and not any(feature.is_shown_by(exchange) for exchange in self.life.exchanges):
                await asyncio.sleep(0.5)

    async def read_quotas(self, life):
        sign_up = self.timeline.changes[-1]
        while self.life is life and not self.rules.is_removed:
            node = self.node_random.choice(self.run.fleet.nodes)
            if self.timeline.arrival(sign_up, node.region) == math.inf:
                await asyncio.sleep(0.1)
                continue
            status, counts = await node.call_async("GET", f"/v1/tenants/{self.tenant}/quotas")
            if status == 200 and self.life is life:
                self.run.journal.quota_readings += [QuotaReading(life, now(), one["used"], len(life.exchanges)) for one in counts]
            await asyncio.sleep(3)


# Moves take longest, and fail most often.
STEPS = (Customers.rotate_key, Customers.suspend, Customers.change_plan, Customers.move, Customers.move, Customers.roll_back)
# Those of one life. Amid faults, a move abroad keeps its id from all other steps for minutes, so most lives have none.
PRIMARY_MOVES = (
    *[()] * 4,
    (Customers.move_primary,),
    (Customers.move_primary_abroad,),
    (Customers.move_primary, Customers.move_primary_abroad),
)


def residency(regions):
    return {"allow": [f"country:{REGIONS[region].country}" for region in sorted(regions)]}


def own_domain(life: Life) -> str | None:
    return next((feature.host.format(id=life.tenant) for feature in life.own_features if feature.host), None)


def secret_names(life):
    return [name for feature in life.features for name in feature.secrets]


def digest(key):
    return hashlib.sha256(str(key).encode()).hexdigest()


def key_name(key):
    return f"key{key.serial}"


def key_path(key):
    return f"/consumers/{key.holder}/keys/{key_name(key)}"
