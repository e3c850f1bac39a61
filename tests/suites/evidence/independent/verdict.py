"""The verdict about a report: authenticity, forks, rules and gaps."""

import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime

from cryptography import x509
from cryptography.exceptions import InvalidSignature

from .borders import may_cross_borders
from .chains import Chain, Period, Record
from .proofs import is_included, vrf_output
from .rules import Judgement
from .signatures import Json, Untrusted, digest, require, signer_of
from .timeline import GRACE_MS, Timeline


@dataclass
class Verdict:
    name: str
    gaps: set[str] = field(default_factory=set)
    reason: str = ""


def verify(report: bytes, authorities: bytes, checkpoints: list[bytes], tenant: str | None = None, life: str | None = None) -> Verdict:
    """`tenant` and `life` are those that the auditor has named."""
    trusted = x509.load_pem_x509_certificates(authorities)
    try:
        return Verification(json.loads(report), trusted, [json.loads(one) for one in checkpoints]).verdict(tenant, life)
    except (ValueError, LookupError, TypeError, InvalidSignature, x509.ExtensionNotFound) as error:
        return Verdict("altered", reason=repr(error))


class Verification:
    def __init__(self, report: Json, authorities: list[x509.Certificate], checkpoints: list[Json]) -> None:
        require(has_format(report, "report") and all(has_format(one, "checkpoint") for one in checkpoints), "unknown format")
        self.report, self.authorities = report, authorities
        self.period = Period(report["period"]["from"], report["period"]["to"])
        require(self.period.start < self.period.end, "the period is empty")
        self.gaps: set[str] = set()
        self.is_present = False
        self.rules: dict[str, Json] = {}
        self.heads = [head for one in checkpoints for head in self.authentic_heads(one)]
        parts = [(part, self.authentic_records(part)) for part in report["parts"]]
        self.chains = [Chain(part, records, self.heads, self.period) for part, records in parts if records]

    def authentic_heads(self, checkpoint: Json) -> Iterator[Record]:
        for head in checkpoint["heads"]:
            try:
                if head["record"]["end"] > self.period.start:
                    yield Record(head, signer_of(head, [head["certificates"]], self.authorities))
            except Untrusted:
                require(head["record"]["start"] >= self.period.end, "a head is not trusted")
                self.gaps.add("certificate")

    def authentic_records(self, part: Json) -> list[Record]:
        written = [entry["record"] for entry in part["records"]]
        require(len({(record["chain"], record["node"]) for record in written}) == 1, "a part has not exactly one chain")
        first_trailing = 1 + max((at for at, record in enumerate(written) if record["start"] < self.period.end), default=-1)
        records: list[Record] = []
        for at, entry in enumerate(part["records"]):
            try:
                record = Record(entry, signer_of(entry, part["certificates"], self.authorities))
            except Untrusted:
                self.gaps.add("certificate")
                if at >= first_trailing:
                    break
                require(at == 0 and not self.period.has(written[0]["start"], written[0]["end"]), "a record is not trusted")
                continue
            if records and not record.can_follow(before := records[-1]):
                require(at > first_trailing and record.hash != before.hash and record.sequence >= before.sequence, "a link is broken")
                break
            records.append(record)
        return records

    def verdict(self, tenant: str | None, life: str | None) -> Verdict:
        subject = self.report["tenant"]
        require(tenant in (None, subject["id"]) and life in (None, subject["life"]), "another tenant")
        known = {chain.first.chain for chain in self.chains}
        require(len(known) == len(self.chains), "a chain has two parts")
        records = [record for chain in self.chains for record in chain.records]
        require(len({record.signer.mesh for record in records + self.heads}) <= 1, "several meshes")
        for chain in self.chains:
            require(not chain.is_forked(), "fork")
            self.gaps.update(chain.gaps())
            seen = {digest(one): one for one in chain.part["seen"]}
            for record in chain.records:
                if record.start < self.period.end:
                    record.sightings = seen[record.seen] if record in chain.in_period else seen.get(record.seen, [])
            for record in chain.in_period:
                self.check_record(chain.part, record)
        self.gap("missing-node", self.report["missing"])
        self.gap("missing-node", any(head.since < self.period.end and head.chain not in known for head in self.heads))
        self.gap("uncovered", self.covered_until() < self.period.end)

        timeline = Timeline(self.chains, self.rules)
        has_existed = any(published_ms <= self.period.start * 1000 for published_ms in timeline.published_ms.values())
        self.gap("unknown-tenant", not life and not self.is_present)
        self.gap("unknown-tenant", not life and tenant and subject["life"] != "first" and not has_existed)
        judgements = set(timeline.judgements())
        self.gap("outdated-rules", Judgement.UNDECIDED in judgements or self.may_omit_changes(timeline))
        self.gap("outdated-rules", any(map(timeline.is_unconfirmed, timeline.counts)))
        self.gap("outdated-rules", may_cross_borders(timeline, self.period))
        return Verdict("violated" if Judgement.FORBIDDEN in judgements else "incomplete" if self.gaps else "consistent", self.gaps)

    def gap(self, kind: str, condition: object) -> None:
        if condition:
            self.gaps.add(kind)

    def covered_until(self) -> int:
        covered = self.period.start
        spans = [(one.start, chain.last.end) for chain in self.chains for one in chain.in_period if one.start <= one.ceiling]
        for first, last in sorted(spans):
            covered = max(covered, last) if first <= covered else covered
        return covered

    def may_omit_changes(self, timeline: Timeline) -> bool:
        start, has_times = self.period.start, any(count.time for count in timeline.counts)
        if not has_times or (start % 86400 == 0 and datetime.fromtimestamp(start, UTC).day == 1):
            return False
        known = {chain for chain, shown in timeline.shown_ms.items() if any(ms <= start * 1000 + GRACE_MS for ms in shown.values())}
        return any(chain not in known and chain.first.has_timing and chain.first.start < start for chain in self.chains)

    def check_record(self, part: Json, record: Record) -> None:
        self.gap("missing-node", not record.is_misdated and not all(self.is_accounted_for(one, record) for one in record.sightings))
        self.gap("lost-counts", record.lossy)
        self.gap("clock", record.is_misdated or record.end - record.start > 7200)
        self.gap("clock", record.ending != "crash" and record.signed - record.end > 172800)
        moment = max(record.signed, record.end)
        self.gap("certificate", not any(first <= moment <= last for first, last in record.signer.validities))
        rules = {digest(one): one for one in part["rules"]}
        record.rows = self.rows(record.members, record.entry["proof"], self.position(part, record.members))
        for row in record.rows:
            time = row.get("time")
            require(bool(time) == ("documents" in row) and (not time or time["first_ms"] <= time["last_ms"]), "a row is malformed")
            self.rules[row["rules"]] = rules[row["rules"]]
            tables = rules[row["rules"]]["tables"][row["table"] :]
            self.gap("proxy", row["event"] == "proxied" and tables and tables[0]["receive"] == "allowed")

    def is_accounted_for(self, seen: Json, witness: Record) -> bool:
        chains = [chain for chain in self.chains if chain.first.node == seen["node"]]
        return any(chain.accounts_for(seen["run"], witness, chains) for chain in chains)

    def position(self, part: Json, record: Json) -> str:
        day, tenant = record["start"] // 86400, self.report["tenant"]
        alpha = f"graticule evidence position 1\n{day}\n{tenant['id']}\n{tenant['life']}".encode()
        pi = {one["day"]: one["proof"] for one in part["positions"]}[day]
        beta = vrf_output(bytes.fromhex(record["chain"]), alpha, bytes.fromhex(pi))
        if beta is None:
            raise ValueError("a position is not proven")
        return beta[:16].hex()

    def rows(self, record: Json, proof: Json, position: str) -> list[Json]:
        leaves, opening, size = proof["leaves"], proof["opening"], record["leaves"]
        for leaf in leaves:
            data, path = bytes.fromhex(leaf["position"] + leaf["commitment"]), list(map(bytes.fromhex, leaf["path"]))
            is_in_tree = is_included(data, leaf["index"], size, path, bytes.fromhex(record["root"]))
            require(len(leaf["position"]) == 32 and is_in_tree, "a leaf is not in its tree")
        if [leaf["position"] for leaf in leaves] == [position]:
            self.is_present = True
            self.gap("withheld", opening is None)
            require(opening is None or digest(opening) == leaves[0]["commitment"], "an opening is not that of its leaf")
            return opening["rows"] if opening else []
        lower = [leaf["index"] for leaf in leaves if leaf["position"] < position]
        higher = [leaf["index"] for leaf in leaves if leaf["position"] > position]
        require(lower + higher == [leaf["index"] for leaf in leaves] and max(len(lower), len(higher)) <= 1, "no neighbours")
        require(opening is None and (lower or [-1])[0] + 1 == (higher or [size])[0], "absence is not proven")
        return []


def has_format(document: Json, kind: str) -> bool:
    versions = (1, 2, 3) if kind == "report" else (1, 2)
    return document["format"] in [f"graticule-evidence-{kind}-{version}" for version in versions]
