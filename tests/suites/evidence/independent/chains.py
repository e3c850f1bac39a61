"""The records of one chain: their order, their clocks, their forks, and the gaps between them."""

import math
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple, Self

from .signatures import Json, Signer, hash_of


class Period(NamedTuple):
    start: int
    end: int

    def has(self, start: int, end: int) -> bool:
        return start < self.end and (end > self.start or start >= self.start)


@dataclass(eq=False)
class Record:
    """A record of a report, or a head. Its members are attributes."""

    entry: Json
    signer: Signer
    # The tenant's rows, if the record is in the period.
    rows: list[Json] = field(default_factory=list)
    # The list that `seen` names, if the record is not after the period.
    sightings: list[Json] = field(default_factory=list)
    ceiling: float = math.inf
    step: float = 0
    may_lag: bool = False

    def __post_init__(self) -> None:
        members = self.entry["record"]
        self.members = members | members.get("timing", {"epoch": 0, "rewound_from": 0})
        self.hash, self.has_timing = hash_of(members), "timing" in members
        self.is_ahead = self.has_timing and self.ending != "crash" and self.end > self.signed + 60

    def __getattr__(self, name: str) -> Json:
        return self.members[name]

    @property
    def is_misdated(self) -> bool:
        return self.is_ahead or self.end > self.ceiling

    @property
    def shows_contacts(self) -> bool:
        return self.release not in ("0.4.0", "0.5.0")

    @property
    def lead(self) -> float:
        return max(self.step, self.end - self.signed if self.is_ahead else 0)

    def continues(self, before: Self) -> bool:
        return before.ending == "continued" and self.start == before.end

    def undoes_rewind(self, before: Self) -> bool:
        return before.end < before.rewound_from <= self.start

    def can_follow(self, before: Self) -> bool:
        distance = self.sequence - before.sequence
        is_linked = distance > 1 or (distance == 1 and self.previous == before.hash)
        return is_linked and (before.epoch, before.end) <= (self.epoch, self.start)

    def conflicts_with(self, other: Self) -> bool:
        return self.hash != other.hash and not self.can_follow(other) and not other.can_follow(self)


class Chain:
    def __init__(self, part: Json, records: list[Record], heads: list[Record], period: Period) -> None:
        self.part, self.records, self.period = part, records, period
        self.first, self.last = records[0], records[-1]
        self.in_period = [record for record in records if period.has(record.start, record.end)]
        self.heads = [head for head in heads if head.chain == self.first.chain]
        self.find_steps()
        self.find_lags()
        unclosed = [at for at, record in enumerate(records) if min(record.end, record.ceiling) < period.end]
        self.closing = records[max(unclosed, default=-1) + 1 :]

    def find_steps(self) -> None:
        for after, before in pairwise(reversed(self.records)):
            if after.epoch > before.epoch:
                before.ceiling = min(after.ceiling, after.start)
                before.step = max(before.end - before.ceiling, 0)
            else:
                before.ceiling = after.ceiling
                before.step = after.step if after.continues(before) or before.end > before.ceiling else 0

    def find_lags(self) -> None:
        for record in self.records:
            record.may_lag = record.is_ahead
        for before, after in pairwise(self.records):
            if before.end < self.period.end and before.end < after.start < before.ceiling:
                before.may_lag |= before.ending == "continued"
                for record in self.records if after.undoes_rewind(before) else ():
                    record.may_lag |= record.epoch == before.epoch and record.sequence <= before.sequence

    def is_forked(self) -> bool:
        """Forks after the period do not count."""
        conflicting = [head for head in self.heads if any(map(head.conflicts_with, self.records))]
        confirmed = next(filter(self.is_confirmed, self.closing), None)
        return not all(confirmed and can_descend(head, confirmed) for head in conflicting)

    def is_confirmed(self, record: Record) -> bool:
        is_complete = self.records.index(record) == record.sequence - self.first.sequence
        return is_complete and any(record.hash in (head.hash, head.previous) for head in self.heads)

    def gaps(self) -> Iterator[str]:
        if any(self.lacks_records()):
            yield "missing-records"
        if self.last.is_ahead and self.last.end < self.period.end:
            yield "clock"
        reliable = self.first.start - self.first.lead
        for record in self.records:
            if record.is_ahead and record.signed < self.period.end <= record.start and record.ceiling >= self.period.start:
                yield "clock"
            if record.end <= record.ceiling:
                reliable = record.end
            elif record.ceiling >= self.period.start and reliable < self.period.end:
                yield "clock"
        for before, after in pairwise(self.records):
            is_in_period = before.end < self.period.end and after.start >= self.period.start
            if after.sequence > before.sequence + 1:
                if is_in_period or after.epoch > before.epoch:
                    yield "missing-records"
            elif is_in_period and not after.continues(before) and before.end <= min(after.start, after.ceiling):
                has_jumped = before.has_timing and before.ending == "continued" and before.run == after.run
                if before.is_ahead or after.undoes_rewind(before) or (before.ending == "stop" and after.lead) or has_jumped:
                    yield "clock"
                elif before.ending != "stop":
                    yield "crash"

    def lacks_records(self) -> Iterator[bool]:
        """Yields each condition for records that are missing at either end."""
        (start, end), last = self.period, self.last
        yield self.first.sequence > 0 and self.first.start >= start
        yield last.end < end and (last.ending != "stop" or any(head.sequence > last.sequence for head in self.heads))
        yield any(head.start < end and head.epoch > last.epoch for head in self.heads)
        for first in self.closing[:1]:
            heads = (head for head in self.heads if head.epoch >= first.epoch and head.end >= end and head.start < end + 259200)
            goal = min((head.sequence for head in heads), default=0)
            yield sum(record.sequence < goal for record in self.closing) < goal - first.sequence

    def accounts_for(self, run: int, witness: Record, siblings: list[Self]) -> bool:
        """`siblings` are all chains of the node."""
        since, until = witness.start - 300, witness.end + 300
        if self.first.run > run and since <= self.first.start < self.period.start:
            return True
        if self.last.run < run and self.period.end <= self.last.end <= until:
            return True
        successors = [one.first.since for one in siblings if one is not self and one.first.since >= self.last.end]
        next_starts = [record.start for record in self.records[1:]] + [min(successors, default=math.inf)]
        extents = [
            (one.start - one.lead, min(one.ceiling, one.end if one.ending == "stop" and not one.is_ahead else next_start))
            for one, next_start in zip(self.records, next_starts, strict=True)
            if one.run == run
        ]
        return any(first <= until for first, _ in extents) and any(last >= since for _, last in extents)


def can_descend(head: Record, record: Record) -> bool:
    distance = head.sequence - record.sequence
    return record.end <= head.start and (distance > 1 or (distance == 1 and head.previous == record.hash))
