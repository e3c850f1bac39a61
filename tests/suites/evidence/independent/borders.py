"""Whether a wrong clock may have moved events into the period or out of it."""

from itertools import pairwise

from .chains import Period
from .timeline import GRACE_MS, Count, Timeline


def may_cross_borders(timeline: Timeline, period: Period) -> bool:
    requests = [count for count in timeline.counts if count.time and count.name not in ("applied", "key")]
    has_strays = may_be_earlier(requests, timeline, period) or may_be_later(requests, timeline, period)
    return has_strays or may_hide_records(timeline, period)


def may_hide_records(timeline: Timeline, period: Period) -> bool:
    hidden_until = {}
    for chain in timeline.chains:
        first = next((record for record in chain.records if record.end > period.start or record.start >= period.start), None)
        if first and first.sequence > 0 and first.shows_contacts:
            ends = (record.end for record in chain.records if record.sequence == first.sequence - 1)
            hidden_until[chain] = next(ends, first.start)
    neighbours = pairwise([None, *timeline.published_ms])
    changes = [revision for before, revision in neighbours if not before or before.rules != revision.rules]
    for revision in changes:
        for adopter, time_ms in timeline.adopters(revision).items():
            confirmed_ms = timeline.contacts.confirmed_ms({adopter: max(time_ms, period.start * 1000) + GRACE_MS})
            if any(confirmed_ms[chain] < until * 1000 for chain, until in hidden_until.items()):
                return True
    return False


def may_be_earlier(requests: list[Count], timeline: Timeline, period: Period) -> bool:
    firsts = [(chain, chain.in_period[0]) for chain in timeline.chains if chain.in_period]
    running = [chain for chain, first in firsts if first.since < period.start and first.start <= period.start]

    def follows_start(count: Count) -> bool:
        last, records = count.record, count.chain.records
        for record in records[records.index(last) + 1 :]:
            if not record.continues(last):
                break
            last = record
        confirmed_ms = timeline.contacts.confirmed_ms({count.chain: last.end * 1000})
        return any(confirmed_ms[chain] >= period.start * 1000 for chain in running)

    return bool(running) and not all(follows_start(count) for count in requests if count.record.shows_contacts)


def may_be_later(requests: list[Count], timeline: Timeline, period: Period) -> bool:
    lasts = [(chain, chain.in_period[-1]) for chain in timeline.chains if chain.in_period]
    running = [chain for chain, last in lasts if last.end >= period.end and last.ending == "continued"]
    confirmed_ms = timeline.contacts.confirmed_ms(dict.fromkeys(running, period.end * 1000))
    doubted = (count for count in requests if confirmed_ms[count.chain] < period.end * 1000)
    return bool(running) and not all(count.ends_by(confirmed_ms[count.chain]) for count in doubted)
