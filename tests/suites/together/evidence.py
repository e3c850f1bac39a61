"""Verifies the evidence of every life that was not erased, and compares it with what clients and servers have seen."""

import json
import math
import subprocess
from collections import Counter
from collections.abc import Iterator

from features import BASE_HOST, PORTAL
from harness import TIMEOUT_S
from journal import BEGAN_UNIX, STOPS, Journal
from timeline import PossibleRules

Violations = Iterator[tuple[str, str]]
# So long after the first node has new rules, the evidence holds all nodes to them.
RULES_GRACE_S = 120


def collect_audits(fleet, journal: Journal) -> None:
    """Starts the stopped nodes again, because they also answer for the machines that they have replaced."""
    fleet.launch()
    fleet.until_ready()
    authority = fleet.nodes[0].home / "ca.pem"
    report = fleet.directory / "report.json"
    for life in journal.lives:
        if life.exchanges and not life.is_erased:
            name = "--life", life.name or "first"
            report.write_text(fleet.nodes[0].admin("evidence", "report", life.tenant, *name))
            command = ["graticule", "evidence", "verify", report, "--ca", authority, "--tenant", life.tenant, *name, "--json"]
            done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
            assert done.stdout, done.stderr
            journal.audits[life] = json.loads(done.stdout)


def gaps_of_evidence_are_the_crashes(journal: Journal, _: PossibleRules) -> Violations:
    """A node that is too slow to stop in order also leaves a gap."""
    for life, audit in journal.audits.items():
        findings = [finding for finding in audit["findings"] if not is_of_slow_change(journal, life, finding)]
        findings = [finding for finding in findings if not is_of_isolation(journal, finding)]
        gaps = gaps_of({"findings": findings})
        for finding in findings:
            if finding["kind"] in ("clock", "outdated-rules", "proxy"):
                yield life.tenant, f"the evidence of life {life.number} has a gap that no stop explains: {finding['text']}"
        for fault in journal.faults:
            is_reported = any(overlap(gap, fault.regions[0], fault.began, fault.stopped) for gap in gaps)
            # A report has the month in which it is made.
            if fault.kind == "crash" and not is_reported and BEGAN_UNIX + fault.began >= audit["period"]["from"]:
                yield life.tenant, f"the evidence of life {life.number} hides the crash at {fault.began:.2f}"
        stops = [(region, one.began, one.ended) for one in journal.faults if one.kind in STOPS for region in one.regions]
        # While the fleet has no node, the gap is nobody's.
        stops += [("", fault.began, fault.ended) for fault in journal.faults if fault.kind == "restore"]
        for gap in gaps:
            if not any(overlap(gap, *stop) for stop in [*stops, (gap[0], journal.stopped, math.inf)]):
                yield life.tenant, f"the evidence of life {life.number} has a gap at {gap[0]} from {gap[1]:.2f} to {gap[2]:.2f}"


def is_of_slow_change(journal: Journal, life, finding: dict) -> bool:
    """Returns whether a node is rightly said to have outdated rules, because faults have delayed a change beyond its grace."""
    if finding["kind"] != "outdated-rules":
        return False
    [(region, since, until)] = gaps_of({"findings": [finding]})
    timeline = journal.timelines[life.tenant]
    return any(
        max(change.began + RULES_GRACE_S, since) <= min(timeline.arrival(change, region), until)
        for change in timeline.changes
        if change.rules.life == life.number
    )


def is_of_isolation(journal: Journal, finding: dict) -> bool:
    """Returns whether no peer has confirmed a node's clock, and a fault can be the reason."""
    if finding["kind"] != "outdated-rules" or not finding["text"].startswith("The node was cut off"):
        return False
    [(_, since, _)] = gaps_of({"findings": [finding]})
    return any(fault.ended >= since for fault in journal.faults)


def evidence_equals_what_was_observed(journal: Journal, possible: PossibleRules) -> Violations:
    for life, audit in journal.audits.items():
        if audit["period"]["from"] > BEGAN_UNIX + life.exchanges[0].sent:
            continue
        counted = Counter()
        for region in audit["regions"]:
            counts = Counter(region["counts"])
            counted[region["region"], "arrived"] = counts["decrypted"] + counts["cleartext"]
            counted[region["region"], "served"] = counts["served"] + counts["connection_served"]
            counted[region["region"], "provider"] = counts["provider"]
        least, most = evidence_bounds(journal, possible, life, gaps_of(audit))
        for account in least.keys() | most.keys():
            if not least[account] <= counted[account] <= most.get(account, math.inf):
                expected = f"{least[account]} to {most.get(account, 'any number')}"
                yield life.tenant, f"the evidence of life {life.number} has {counted[account]} for {account}, not {expected}"


def evidence_bounds(journal: Journal, possible: PossibleRules, life, gaps: list) -> tuple[Counter, dict]:
    """Returns the fewest requests for each region and kind of count, and the most where the test knows all requests."""
    least = Counter()
    for exchange in life.exchanges:
        reached = {(one.caller, one.kind) for one in exchange.arrivals if one.kind in ("backend", "service", "provider")}
        accounts = {(region, "served") for region, _ in reached} | {one for one in reached if one[1] == "provider"}
        if is_counted_at_entry(journal, possible, exchange):
            accounts.add((exchange.entry, "arrived"))
        until = max([exchange.responded, *(arrival.time for arrival in exchange.arrivals)])
        least.update(one for one in accounts if not any(overlap(gap, one[0], exchange.sent, until) for gap in gaps))

    # Visitors of portals and the CA send requests that the journal lacks.
    hosts = {exchange.host for exchange in life.exchanges}
    if PORTAL in life.features or life.is_confined or hosts != {BASE_HOST.format(id=life.tenant)}:
        return least, {}
    most = Counter()
    for other in journal.lives:
        for exchange in other.exchanges if other.tenant == life.tenant else ():
            # A node may read a request long after its client has given up.
            until = exchange.responded if exchange.status else math.inf
            rules = possible.at(exchange.entry, life.tenant, exchange.sent, until)
            most[exchange.entry, "arrived"] += any(one.life == life.number and not one.is_removed for one in rules)
    return least, dict(most)


def is_counted_at_entry(journal: Journal, possible: PossibleRules, exchange) -> bool:
    """Returns whether the node that the client has called has certainly read the request, and known it as its life's."""
    life = exchange.life
    if life.is_confined or exchange.is_misdirected or exchange.request.kind == "tcp" or exchange.status is None:
        return False
    if exchange.is_served:
        return True
    replacements = [one for one in journal.faults if one.replaced < math.inf and exchange.entry in one.regions]
    if any(one.stopped <= exchange.responded and exchange.sent <= one.replaced for one in replacements):
        return False
    timeline = journal.timelines[life.tenant]
    signed_up = timeline.arrival(next(one for one in timeline.changes if one.rules.life == life.number), exchange.entry)
    rules = possible.at(exchange.entry, life.tenant, exchange.sent, exchange.responded)
    is_in_force = signed_up < exchange.sent and all(one.life == life.number and not one.is_removed for one in rules)
    return is_in_force and exchange.host == BASE_HOST.format(id=life.tenant)


def gaps_of(audit) -> list[tuple[str, float, float]]:
    """Returns the region of each gap, and its times on the clock of the test. They are whole seconds, which are included."""
    gaps = (finding for finding in audit["findings"] if finding["kind"] != "violation")
    return [((gap["node"] or "").partition("-")[0], gap["from"] - BEGAN_UNIX, gap["to"] + 1 - BEGAN_UNIX) for gap in gaps]


def overlap(gap: tuple[str, float, float], region: str, since: float, until: float) -> bool:
    return gap[0] == region and gap[1] <= until and gap[2] >= since
