"""When each revision of the rules was published, and what that means for the rows of a report."""

import math
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import NamedTuple, Self

from .chains import Chain, Record
from .contacts import Contacts
from .rules import Judgement, judge_by_newer, keeps_rules, name_of
from .signatures import Json

GRACE_MS = 120_000
READ = {"decrypted", "received"}


class Documents(NamedTuple):
    fleet: int
    plan: str
    plan_version: int


class Revision(NamedTuple):
    version: int
    documents: Documents | None
    rules: str

    def is_ahead_of(self, other: Self) -> bool:
        own, its = self.documents, other.documents
        has_newer = own and its and (own.fleet > its.fleet or (own.plan == its.plan and own.plan_version > its.plan_version))
        return self.version > other.version or bool(has_newer)


@dataclass
class Count:
    """A row, and where it is."""

    chain: Chain
    record: Record
    row: Json

    def __post_init__(self) -> None:
        row = self.row
        self.name, self.time, self.here = name_of(row["event"]), row.get("time"), self.record.signer.region
        self.revision = Revision(row["version"], Documents(**row["documents"]) if self.time else None, row["rules"])
        shown_ms = self.time["first_ms"] if self.time else self.record.end * 1000
        shown_ms = row["event"]["applied"]["since_ms"] if self.name == "applied" else shown_ms
        self.shown_ms = min(shown_ms, self.record.ceiling * 1000)
        # The row's first instant.
        self.first_ms = self.time["first_ms"] + (GRACE_MS if self.name == "key" else 0) if self.time else self.record.start * 1000

    @property
    def last_ms(self) -> int:
        """The last instant of a row with `time`."""
        return self.end_of_key()[0] if self.name == "key" else self.time["last_ms"]

    def ends_by(self, time_ms: float) -> bool:
        last_ms = self.last_ms if self.name == "key" else min(self.last_ms, self.record.end * 1000)
        return self.record.start * 1000 < time_ms and last_ms <= time_ms

    def end_of_key(self) -> tuple[int, bool]:
        """Returns until when a key lasts, and whether it is deleted then."""
        records, before, end = self.chain.records, None, self.record.end
        for record in records[records.index(self.record) :]:
            if before and (not record.continues(before) or record.lossy):
                break
            rows = sorted(filter(self.has_same_key, record.rows), key=order_of_key)
            if later := rows if before else rows[rows.index(self.row) + 1 :]:
                return order_of_key(later[0])
            before, end = record, record.end if record in self.chain.in_period else end
        return end * 1000, False

    def has_same_key(self, row: Json) -> bool:
        is_key = "time" in row and name_of(row["event"]) == "key"
        return is_key and all(row["event"]["key"][name] == self.row["event"]["key"][name] for name in ("host", "shared"))


def order_of_key(row: Json) -> tuple[int, bool]:
    return row["time"]["last_ms"], row["event"]["key"]["change"] == "deleted"


class Timeline:
    def __init__(self, chains: list[Chain], rules: dict[str, Json]) -> None:
        self.rules, self.chains, self.contacts = rules, chains, Contacts(chains)
        self.counts = [Count(chain, record, row) for chain in chains for record in chain.records for row in record.rows]
        self.published_ms: dict[Revision, float] = {}
        # When each part first shows each revision, in the order of these times.
        self.shown_ms: dict[Chain, dict[Revision, float]] = {chain: {} for chain in chains}
        self.resets_ms: dict[Chain, float] = {}
        for count in sorted((one for one in self.counts if not one.record.may_lag), key=lambda count: count.shown_ms):
            shown_ms = self.shown_ms[count.chain]
            earlier = [revision for revision, time in shown_ms.items() if time < count.shown_ms]
            if count.name == "applied" and not count.record.lead and earlier and earlier[-1].is_ahead_of(count.revision):
                self.resets_ms.setdefault(count.chain, count.shown_ms)
            self.published_ms.setdefault(count.revision, count.shown_ms)
            shown_ms.setdefault(count.revision, count.shown_ms)
        self.reset_ms = min(self.resets_ms.values(), default=math.inf)

    def judgements(self) -> Iterator[Judgement]:
        """Yields one for each row that is not excused."""
        groups = defaultdict(list)
        for count in self.counts:
            if count.name == "key":
                yield self.judge(count)
            else:
                groups[count.here, count.record.node, count.row["rules"], count.row["table"], str(count.row["clients"])].append(count)
        for group in groups.values():
            excused = READ if self.is_excused(group) else ()
            yield from (self.judge(count) for count in group if count.name not in excused)

    def is_excused(self, group: list[Count]) -> bool:
        totals, faulty, needs_cleartext = Counter(), set(), set()
        for count in group:
            totals[count.name] += count.row["count"]
            if self.judge(count):
                faulty.add(count.name)
            if count.name in ("relayed", "answered") and self.judge(replace(count, row=count.row | {"event": "decrypted"})):
                needs_cleartext.add(count.name)
        reads, of_cleartext = sum(totals[name] for name in READ), sum(totals[name] for name in needs_cleartext)
        outcomes = totals["refused"] + totals["served"] + totals["relayed"] + totals["answered"]
        row = group[0].row
        relays_cleartext = any(table["receive"] == "encrypted" for table in self.rules[row["rules"]]["tables"][row["table"] :][:1])
        return (
            totals["refused"] > 0
            and faulty <= READ | {"continued"}
            and reads <= outcomes - of_cleartext
            and of_cleartext <= totals["cleartext"]
            and (relays_cleartext or reads + totals["cleartext"] <= outcomes)
        )

    def is_unconfirmed(self, count: Count) -> bool:
        if not count.time or count.name == "applied" or count.last_ms < count.first_ms or self.judge(count):
            return False
        before = None
        for other in self.published_ms:
            is_compared = other.rules != count.revision.rules and self.worst_by(count, other)
            if is_compared and other.rules != before and self.judge_event(count, other) and not self.is_confirmed(count, other):
                return True
            before = other.rules if is_compared else None
        return False

    def is_confirmed(self, count: Count, newer: Revision) -> bool:
        confirmed = [self.contacts.confirmed_ms({chain: time_ms + GRACE_MS}) for chain, time_ms in self.adopters(newer).items()]
        unbound_ms = {chain: min(until_ms[chain] for until_ms in confirmed) for chain in self.chains}
        rollback = next(self.rollbacks(count, newer), None)
        ends = [*(self.adopters(rollback).items() if rollback else ()), *((count.chain, ms) for ms in self.closings(count, newer))]
        before_row_ms = self.contacts.confirmed_ms({count.chain: count.first_ms})
        has_ended = any(time_ms <= max(unbound_ms[chain], before_row_ms[chain]) for chain, time_ms in ends)
        return count.ends_by(unbound_ms[count.chain]) or has_ended

    def adopters(self, revision: Revision) -> dict[Chain, float]:
        published_ms = self.published_ms[revision]
        return {
            chain: shown_ms[revision]
            for chain, shown_ms in self.shown_ms.items()
            if revision in shown_ms and (shown_ms[revision] == published_ms or shown_ms[revision] > min(shown_ms.values()))
        }

    def judge(self, count: Count) -> Judgement:
        own, judgement = count.revision, Judgement.PERMITTED
        if not keeps_rules(count.row, self.rules[own.rules], count.here) and not self.is_cleaned_up(count):
            return Judgement.FORBIDDEN
        for other in self.published_ms:
            if other.rules != own.rules and (worst := self.worst_by(count, other)):
                judgement = max(judgement, min(worst, self.judge_event(count, other), self.judge_time(count, other)))
        return judgement

    def worst_by(self, count: Count, other: Revision) -> Judgement:
        """A revision forbids something only if it is certainly newer."""
        own, published_ms = count.revision, self.published_ms[other]
        if other.is_ahead_of(own):
            return Judgement.UNDECIDED if self.is_renumbered(count.chain, other, count.first_ms + GRACE_MS) else Judgement.FORBIDDEN
        may_be_newer = other._replace(rules=own.rules) == own or published_ms >= self.reset_ms
        is_later = published_ms > self.published_ms.get(own, 0)
        return Judgement.UNDECIDED if count.time and may_be_newer and is_later else Judgement.PERMITTED

    def is_renumbered(self, chain: Chain, revision: Revision, by_ms: float) -> bool:
        def is_between(time_ms: float) -> bool:
            return self.published_ms[revision] < time_ms <= by_ms

        since_ms = chain.first.since * 1000
        reset_ms = self.resets_ms.get(chain, since_ms)
        return (is_between(reset_ms) or is_between(since_ms)) and all(
            is_between(self.resets_ms.get(other, 0)) or other.last.end * 1000 <= reset_ms
            for other, shown_ms in self.shown_ms.items()
            if revision in shown_ms
        )

    def is_cleaned_up(self, count: Count) -> bool:
        if count.name != "key" or not count.time:
            return False
        end_ms, is_deleted = count.end_of_key()
        replaced = (other for other in self.published_ms if self.replaces(count.revision, other))
        was_permitted = any(keeps_rules(count.row, self.rules[other.rules], count.here) for other in replaced)
        return is_deleted and end_ms < count.time["first_ms"] + GRACE_MS and was_permitted

    def replaces(self, newer: Revision, older: Revision) -> bool:
        is_earlier = self.published_ms.get(newer, 0) < self.published_ms[older]
        return not older.is_ahead_of(newer) and (newer.is_ahead_of(older) or not is_earlier)

    def judge_event(self, count: Count, newer: Revision) -> Judgement:
        return judge_by_newer(count.row, self.rules[count.revision.rules], self.rules[newer.rules], count.here)

    def judge_time(self, count: Count, newer: Revision) -> Judgement:
        since, until = self.published_ms[newer] + GRACE_MS, min(self.ends_of_binding(count, newer), default=math.inf)
        record, lead = count.record, count.record.lead * 1000

        def is_late(instant: float) -> bool:
            return since + lead <= instant < until

        if not count.time:
            return Judgement.FORBIDDEN if is_late(record.start * 1000) and is_late(record.end * 1000) else Judgement.PERMITTED
        first, last = count.first_ms, count.last_ms
        if last < first or last < since or until <= max(since, first - lead):
            return Judgement.PERMITTED
        is_certain = is_late(first) or is_late(last) or (count.name == "key" and not lead)
        return Judgement.FORBIDDEN if is_certain else Judgement.UNDECIDED

    def ends_of_binding(self, count: Count, newer: Revision) -> Iterator[float]:
        for other in self.rollbacks(count, newer):
            yield self.published_ms[other] - (0 if other.documents else 3_600_000)
        yield from self.closings(count, newer)

    def rollbacks(self, count: Count, newer: Revision) -> Iterator[Revision]:
        newer_ms = self.published_ms[newer]
        for other, published_ms in self.published_ms.items():
            is_before_reset = published_ms < newer_ms and published_ms <= self.reset_ms <= newer_ms
            if is_before_reset or self.is_renumbered(count.chain, other, newer_ms):
                continue
            if self.replaces(other, newer) and self.judge_event(count, other) < self.judge_event(count, newer):
                yield other

    def closings(self, count: Count, newer: Revision) -> Iterator[float]:
        """Yields the times at which the node of an open connection had the newer rules."""
        if count.name == "continued":
            newer_ms, shown_ms = self.published_ms[newer], self.shown_ms[count.chain]
            start_ms = max((time for time in shown_ms.values() if time <= newer_ms), default=0)
            for other, time in shown_ms.items():
                if time >= start_ms and (other.rules == newer.rules or self.replaces(other, newer)):
                    yield max(time, newer_ms)
