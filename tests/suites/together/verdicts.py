"""Evidence may show a violation only if the journal has it too, and must show those of which the journal is certain.

The test commits one on purpose: every node has a file with wildcards, which also cover hosts that it may not decrypt.
"""

import math
from collections.abc import Iterator

from evidence import Violations, gaps_of, overlap
from features import BASE_HOST
from journal import BEGAN_UNIX, Journal, Life
from places import REGIONS, WILDCARD_DOMAINS, acme_host, upload_host
from timeline import GRACE_S, Change, PossibleRules

# A node lists a key under new rules after this time.
KEY_REMOVAL_S = 30
# A node may serve by old rules for so long after new ones were published.
OLD_RULES_S = 120


def violations_in_evidence_have_happened(journal: Journal, _: PossibleRules) -> Violations:
    for life, audit in journal.audits.items():
        if audit["verdict"] == "altered":
            yield life.tenant, f"the evidence of life {life.number} is altered: {audit['findings'][0]['text']}"
        for region, host in forbidden_keys(audit):
            if not may_have_had_forbidden_key(journal, life, region, host):
                yield life.tenant, f"the evidence of life {life.number} accuses {region} of having the key of {host}"
        for summary in audit["regions"]:
            region, events = summary["region"], set(summary["violated"]) - {"key"}
            if events and not may_have_served_late(journal, life, region):
                yield life.tenant, f"the evidence of life {life.number} accuses {region} of {sorted(events)}"


def violations_are_in_the_evidence(journal: Journal, _: PossibleRules) -> Violations:
    for life, audit in journal.audits.items():
        if audit["period"]["from"] > BEGAN_UNIX + life.exchanges[0].sent:
            continue
        host = BASE_HOST.format(id=life.tenant)
        late = {summary["region"] for summary in audit["regions"] if {"served", "connection_served"} & set(summary["violated"])}
        for region in REGIONS:
            if has_had_forbidden_wildcard(journal, life, region) and (region, host) not in forbidden_keys(audit):
                yield life.tenant, f"the evidence of life {life.number} hides that {region} had the key of {host}"
            if has_served_late(journal, life, region, gaps_of(audit)) and region not in late:
                yield life.tenant, f"the evidence of life {life.number} hides that {region} served by old rules"


def forbidden_keys(audit) -> set[tuple[str, str]]:
    """Returns the region and the host of each."""
    forbidden = (one for one in audit["recipients"] if "key" in one["event"] and not one["permitted"])
    return {(one["region"], one["event"]["key"]["host"]) for one in forbidden}


def may_have_had_forbidden_key(journal: Journal, life: Life, region: str, host: str) -> bool:
    sightings = [one for one in journal.key_sightings if host == acme_host(one.tenant)]
    sightings += [one for one in journal.upload_sightings if host == upload_host(one.life.tenant)]
    times = [one.time for one in sightings if one.region == region]
    for ban, end in bans(journal, life, region) if life.is_confined else ():
        until = journal.timelines[life.tenant].arrival(end, region) if end else math.inf
        # A node that starts, or gets a new tenant, lists its keys at once.
        is_at_once = ban.kind == "sign-up" or journal.was_down(region, ban.began, ban.began + KEY_REMOVAL_S)
        since = ban.began + (0 if is_at_once else KEY_REMOVAL_S) - GRACE_S
        if host.partition(".")[2] in WILDCARD_DOMAINS or any(since <= time <= until + GRACE_S for time in times):
            return True
    return False


def has_had_forbidden_wildcard(journal: Journal, life: Life, region: str) -> bool:
    if not life.is_confined or all(one.host != BASE_HOST.format(id=life.tenant) for one in life.exchanges):
        return False
    for ban, end in bans(journal, life, region):
        since = journal.timelines[life.tenant].arrival(ban, region)
        listed = since + (0 if ban.kind == "sign-up" else KEY_REMOVAL_S) + GRACE_S
        if ban.version and listed < (end.began if end else math.inf) and not journal.was_down(region, ban.began, listed):
            return True
    return False


def may_have_served_late(journal: Journal, life: Life, region: str) -> bool:
    timeline = journal.timelines[life.tenant]
    handled = [one for one in life.exchanges if region in (one.entry, *(arrival.caller for arrival in one.arrivals))]
    return any(
        ban.began + OLD_RULES_S < min(timeline.arrival(ban, region), exchange.ended) + GRACE_S
        for ban, _ in bans(journal, life, region)
        for exchange in handled
    )


def has_served_late(journal: Journal, life: Life, region: str, gaps: list) -> bool:
    timeline = journal.timelines[life.tenant]
    return any(
        min(timeline.arrival(ban, other) for other in REGIONS) + OLD_RULES_S + GRACE_S < exchange.sent
        and arrival.time + GRACE_S < (end.began if end else math.inf)
        and not any(overlap(gap, region, exchange.sent, arrival.time) for gap in gaps)
        for ban, end in bans(journal, life, region)
        for exchange in life.exchanges
        for arrival in exchange.reached("backend") + exchange.reached("service")
        if ban.version and arrival.caller == region
    )


def bans(journal: Journal, life: Life, region: str) -> Iterator[tuple[Change, Change | None]]:
    """Yields each change that excludes the region, with the one that permits it again or removes the tenant."""
    ban = None
    for change in journal.timelines[life.tenant].changes:
        if change.rules.life == life.number and not change.rules.is_removed and region not in change.rules.regions:
            ban = ban or change
        elif ban:
            yield ban, change
            ban = None
    if ban:
        yield ban, None
