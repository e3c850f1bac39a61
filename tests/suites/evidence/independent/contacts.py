"""Until when other nodes confirm the clock of each node."""

from collections.abc import Iterator
from typing import NamedTuple

from .chains import Chain, Record

DETECTION_S = 90


class Contact(NamedTuple):
    chain: Chain
    peer: Chain
    since: int
    until: int


class Contacts:
    def __init__(self, chains: list[Chain]) -> None:
        self.chains = chains
        self.runs = {(record.node, record.run): chain for chain in chains for record in chain.records}
        self.contacts = [contact for chain in chains for contact in self.of(chain) if contact.since < contact.until]

    def of(self, chain: Chain) -> Iterator[Contact]:
        since: dict[Chain, int] = {}
        records = [record for record in chain.records if record.start < chain.period.end]
        for record, after in zip(records, [*records[1:], None], strict=False):
            for peer in self.peers(record):
                since.setdefault(peer, record.start)
                if after is None or not after.continues(record):
                    yield Contact(chain, peer, since.pop(peer), record.end)
                elif peer not in self.peers(after):
                    yield Contact(chain, peer, since.pop(peer), self.last_seen(chain, peer, record.end))

    def peers(self, record: Record) -> set[Chain]:
        """Returns the parts that a record has seen."""
        later = ([run for run in self.runs if run[0] == one["node"] and run[1] >= one["run"]] for one in record.sightings)
        return {self.runs[min(runs)] for runs in later if runs}

    def last_seen(self, chain: Chain, peer: Chain, noticed: int) -> int:
        stops = (record for record in peer.records if record.ending == "stop" and record.end <= noticed + 1)
        return max([noticed - DETECTION_S, *(record.end for record in stops if chain in self.peers(record))])

    def confirmed_ms(self, instants: dict[Chain, float]) -> dict[Chain, float]:
        """Returns until when the events of each part certainly preceded one of the instants."""
        confirmed = {chain: instants.get(chain, 0) for chain in self.chains}
        while True:
            before = dict(confirmed)
            for contact in self.contacts:
                if contact.since * 1000 < before[contact.peer]:
                    confirmed[contact.chain] = max(confirmed[contact.chain], min(contact.until * 1000, before[contact.peer]))
            if confirmed == before:
                return confirmed
