"""Clients that keep a known number of requests at the shared pool, before and after the loss of a region."""

import asyncio
import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Callable
from random import Random

from features import Request
from journal import Journal, now
from places import REGIONS
from random_tenants import Tenant

# A slow body keeps a request in flight, but neither lowers the pool's limit nor makes nodes spill.
DOWNLOAD = Request("/reports/{marker}", body_delay_s=15)
# The clients that each remaining region serves. Twice as many move to it, so that the lost region is the worst for it.
CLIENTS = 20
RAMP_S = 3
# The others are between two requests.
STEADY_SHARE = 0.95


class SteadyLoad:
    def __init__(self, tenants: list[Tenant], lost: str) -> None:
        self.lost = lost
        # The tenants by the regions that serve them before and after the loss. None means that they are refused.
        self.groups: dict[tuple[str, str | None], list[Tenant]] = defaultdict(list)
        for tenant in tenants:
            remaining = ([region for region in tier if region != lost] for tier in tenant.tiers)
            after, *rivals = next(filter(None, remaining), [None])
            # On loopback, all regions of a tier are equally near. A busy machine can be without a leader at any time.
            if tenant.uses_shared_pool and not rivals and not tenant.needs_leader:
                self.groups[lost if lost in tenant.tiers[0] else after, after].append(tenant)
        # The regions that have demand of their own, and get more.
        self.successors = [region for region in REGIONS if {(region, region), (lost, region)} <= self.groups.keys()]

    async def run(self, send: Callable, edges: Callable[[], list[str]], random: Random) -> None:
        async def keep_sending(tenant: Tenant, serving: str) -> None:
            await asyncio.sleep(random.uniform(0, RAMP_S))
            while True:
                has_choice = len(tenant.tiers[0]) > 1 and serving in edges()
                exchange = await send(tenant, DOWNLOAD, serving if has_choice else random.choice(edges()))
                is_refused = exchange.status and not exchange.arrivals
                # If the request has ended early, its backend may still have it.
                await asyncio.sleep(RAMP_S if is_refused else exchange.responded + DOWNLOAD.body_delay_s - exchange.ended)

        async with asyncio.TaskGroup() as clients:
            for (before, after), tenants in self.groups.items():
                for tenant in itertools.islice(itertools.cycle(tenants), client_count(before, after)):
                    clients.create_task(keep_sending(tenant, before))

    async def until_steady(self, journal: Journal, has_moved: bool, patience_s: float) -> None:
        """Waits until each region's backend has had nearly all its clients at once. A busy machine delays or refuses some."""
        awaited = Counter()
        for before, after in self.groups:
            awaited[after if has_moved else before] += client_count(before, after)
        deadline = now() + patience_s
        while awaited:
            open_exchanges = (one for one in journal.exchanges.values() if one.is_served and one.ended == math.inf)
            counts = Counter(arrival.region for one in open_exchanges for arrival in one.reached("backend")[-1:])
            awaited = {region: count for region, count in awaited.items() if region and counts[region] < STEADY_SHARE * count}
            assert now() < deadline, f"the backends have {counts} requests instead of {awaited}"
            await asyncio.sleep(0.5)


def client_count(before: str, after: str | None) -> int:
    return CLIENTS if after in (before, None) else 2 * CLIENTS
