"""Judges a run, and prints what is needed to understand a failure."""

import re

from goals import coverage, gaps
from invariants import INVARIANTS
from places import REGIONS
from timeline import PossibleRules

EXAMPLES_MAX = 10


def judge(journal, seed):
    """Returns whether the run has passed."""
    possible = PossibleRules(journal.timelines, REGIONS)
    violated = []
    for invariant in INVARIANTS:
        if violations := list(invariant(journal, possible)):
            violated.append(invariant.__name__)
            print(f"\nseed {seed}: VIOLATED {len(violations)} times: {invariant.__name__}")
            for tenant, sentence in examples(violations):
                print(f"  {tenant}: {sentence}")
            print_history(journal, violations[0][0])
    served = sum(exchange.is_served for exchange in journal.exchanges.values())
    print(f"\nseed {seed}: {len(journal.lives)} lives, {len(journal.faults)} faults, {served} of {len(journal.exchanges)} served")
    print("; ".join(f"{goal}: {count}" for goal, (count, _) in coverage(journal).items()))
    missing = gaps(journal)
    for gap in missing:
        print(f"seed {seed}: NOT TRIED ENOUGH: {gap}")
    for name in violated:
        print(f"seed {seed}: VIOLATED: {name}")
    return not violated and not missing


def examples(violations):
    """Returns the first of each group of violations that differ only in numbers, consumers and regions."""
    groups = {}
    for tenant, sentence in violations:
        groups.setdefault(re.sub(rf"\w*\d\w*|\b({'|'.join(REGIONS)}|alice|bob)\b", "", sentence), (tenant, sentence))
    return list(groups.values())[:EXAMPLES_MAX]


def print_history(journal, tenant):
    timeline = journal.timelines[tenant]
    lines = [(fault.began, f"-- {fault.kind} {'-'.join(fault.regions)}, until {fault.ended:.2f}") for fault in journal.faults]
    for change in timeline.changes:
        seen = ", ".join(f"{region} {timeline.arrival(change, region):.2f}" for region in REGIONS)
        lines.append((change.began, f"life {change.rules.life}: {change.kind} {change.detail} (seen at {seen})"))
    print(f"  the history of {tenant}, in seconds:")
    for time, text in sorted(lines):
        print(f"  {time:8.2f} {text}")
