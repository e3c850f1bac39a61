"""Which rules of an id a node may have used at which time.

Nobody can see the instant at which a node changes its documents. So rules count as possible at every node from just before the
call that publishes them, and at one node until it has been seen with later ones. A slow machine only widens these intervals.
"""

import math
from collections import defaultdict
from dataclasses import dataclass

# Open connections and certificates have this time to follow new rules.
GRACE_S = 5


@dataclass(frozen=True)
class Rules:
    life: int
    regions: frozenset
    keys: frozenset
    # Whether only `regions` may have the key of the tenant's automatic certificate.
    confines_key: bool = False
    is_suspended: bool = False
    is_removed: bool = False

    def is_open(self, life) -> bool:
        return self.life == life.number and not self.is_suspended and not self.is_removed

    def serve(self, exchange, *regions):
        """Whether the tenant's client may be served, with the help of these regions."""
        has_key = exchange.key is None or exchange.key in self.keys
        return self.is_open(exchange.life) and has_key and self.regions.issuperset(regions)


@dataclass
class Change:
    kind: str
    detail: str
    rules: Rules
    began: float
    # The version of the document. It stays unknown if the rollout has failed, and for a removal.
    version: int | None = None


class Timeline:
    def __init__(self):
        self.changes = []
        # For each region, the times at which its node first showed another version; None stands for no tenant.
        self.shown = defaultdict(list)

    def observe(self, region, time, version):
        if not self.shown[region] or self.shown[region][-1][1] != version:
            self.shown[region].append((time, version))

    def arrival(self, change, region):
        """Returns a time at which the node certainly had this change, or a later one."""
        later = self.changes[self.changes.index(change) :]
        return min(self.first_shown(one, region) for one in later)

    def first_shown(self, change, region):
        if change.rules.is_removed:
            sign_up = next(one for one in self.changes if one.rules.life == change.rules.life)
            since = self.first_shown(sign_up, region)
            times = (time for time, version in self.shown[region] if version is None and time > since)
        else:
            times = (time for time, version in self.shown[region] if version and change.version and version >= change.version)
        return min((time for time in times if time > change.began), default=math.inf)

    def periods(self, region):
        """Returns each rules with the first and the last time at which the node may have used them."""
        ends = [self.arrival(change, region) for change in self.changes[1:]] + [math.inf]
        return [(change.rules, change.began, end) for change, end in zip(self.changes, ends, strict=False)]


class PossibleRules:
    """The timelines of all ids at one moment, prepared for many questions."""

    def __init__(self, timelines, regions):
        self.periods = {(tenant, region): line.periods(region) for tenant, line in timelines.items() for region in regions}

    def at(self, region, tenant, since, until):
        return [rules for rules, first, last in self.periods[tenant, region] if first <= until and last >= since]
