"""Clients that keep a known number of requests at the shared pool, before and after the loss of a region."""

import asyncio
import itertools
from collections import defaultdict
from collections.abc import Callable
from random import Random

from features import Request
from places import REGIONS
from random_tenants import Tenant

# A slow body keeps a request in flight, but neither lowers the pool's limit nor makes nodes spill.
DOWNLOAD = Request("/reports/{marker}", body_delay_s=5)
# The clients that each remaining region serves. Twice as many move to it, so that the lost region is the worst for it.
CLIENTS = 20


class SteadyLoad:
    def __init__(self, tenants: list[Tenant], lost: str) -> None:
        self.lost = lost
        # The tenants by the regions that serve them before and after the loss. None means that they are refused.
        self.groups: dict[tuple[str, str | None], list[Tenant]] = defaultdict(list)
        for tenant in tenants:
            remaining = ([region for region in tier if region != lost] for tier in tenant.tiers)
            after, *rivals = next(filter(None, remaining), [None])
            # On loopback, all regions of a tier are equally near.
            if tenant.uses_shared_pool and not rivals:
                self.groups[lost if lost in tenant.tiers[0] else after, after].append(tenant)
        # The regions that have demand of their own, and get more.
        self.successors = [region for region in REGIONS if {(region, region), (lost, region)} <= self.groups.keys()]
        self.is_over = False

    async def run(self, send: Callable, edges: Callable[[], list[str]], random: Random) -> None:
        async def keep_sending(tenant: Tenant, serving: str) -> None:
            await asyncio.sleep(random.uniform(0, DOWNLOAD.body_delay_s))
            while not self.is_over:
                has_choice = len(tenant.tiers[0]) > 1 and serving in edges()
                exchange = await send(tenant, DOWNLOAD, serving if has_choice else random.choice(edges()))
                # If the request has ended early, its backend may still have it.
                await asyncio.sleep(exchange.responded + DOWNLOAD.body_delay_s - exchange.ended)

        async with asyncio.TaskGroup() as clients:
            for (before, after), tenants in self.groups.items():
                for tenant in itertools.islice(itertools.cycle(tenants), CLIENTS if after in (before, None) else 2 * CLIENTS):
                    clients.create_task(keep_sending(tenant, before))
