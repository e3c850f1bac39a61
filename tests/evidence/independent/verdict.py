"""The verdict about a report: authenticity, forks, rules and gaps."""

import json
from dataclasses import dataclass, field
from itertools import pairwise

from cryptography import x509
from cryptography.exceptions import InvalidSignature

from .proofs import is_included, vrf_output
from .rules import keeps_rules
from .signatures import Json, digest, hash_of, require, signer_of


@dataclass
class Verdict:
    name: str
    gaps: set[str] = field(default_factory=set)
    reason: str = ""


def verify(report: bytes, authorities: bytes, checkpoints: list[bytes], life: str | None = None) -> Verdict:
    """`life` is the one that the auditor has named."""
    trusted = x509.load_pem_x509_certificates(authorities)
    try:
        return Verification(json.loads(report), trusted, [json.loads(one) for one in checkpoints]).verdict(life)
    except (ValueError, LookupError, TypeError, InvalidSignature, x509.ExtensionNotFound) as error:
        return Verdict("altered", reason=repr(error))


class Verification:
    def __init__(self, report: Json, authorities: list[x509.Certificate], checkpoints: list[Json]) -> None:
        require(report["format"] == "graticule-evidence-report-1", "no report")
        require(all(one["format"] == "graticule-evidence-checkpoint-1" for one in checkpoints), "no checkpoint")
        self.report, self.authorities = report, authorities
        self.start, self.end = report["period"]["from"], report["period"]["to"]
        require(self.start < self.end, "the period is empty")
        heads = [head for one in checkpoints for head in one["heads"] if head["record"]["end"] > self.start]
        self.meshes = {signer_of(head, [head["certificates"]], authorities).mesh for head in heads}
        self.heads = [head["record"] for head in heads]
        self.chains = [[entry["record"] for entry in part["records"]] for part in report["parts"]]
        self.gaps: set[str] = set()
        self.is_present = self.is_violated = False

    def verdict(self, life: str | None) -> Verdict:
        require(life in (None, self.report["tenant"]["life"]), "another life")
        require(len({chain[0]["chain"] for chain in self.chains}) == len(self.chains), "a chain has two parts")
        for part, chain in zip(self.report["parts"], self.chains, strict=True):
            self.check_links(chain)
            self.check_heads(chain)
            for entry in part["records"]:
                self.check_record(part, entry)
        require(len(self.meshes) <= 1, "several meshes")
        known = {chain[0]["chain"] for chain in self.chains}
        self.gap("missing-node", self.report["missing"])
        self.gap("missing-node", any(head["since"] < self.end and head["chain"] not in known for head in self.heads))
        covered = self.start
        spans = [(record["start"], chain[-1]["end"]) for chain in self.chains for record in filter(self.is_in_period, chain)]
        for first, last in sorted(spans):
            covered = max(covered, last) if first <= covered else covered
        self.gap("uncovered", covered < self.end)
        self.gap("unknown-tenant", not self.is_present and life is None)
        return Verdict("violated" if self.is_violated else "incomplete" if self.gaps else "consistent", self.gaps)

    def is_in_period(self, record: Json) -> bool:
        return record["start"] < self.end and (record["end"] > self.start or record["start"] >= self.start)

    def gap(self, kind: str, condition: object) -> None:
        if condition:
            self.gaps.add(kind)

    def check_links(self, chain: list[Json]) -> None:
        require(len({(record["chain"], record["node"]) for record in chain}) == 1, "a part mixes chains")
        self.gap("missing-records", chain[0]["sequence"] > 0 and chain[0]["start"] >= self.start)
        for before, after in pairwise(chain):
            step = after["sequence"] - before["sequence"]
            require(step > 0 and after["start"] >= before["end"], "records are out of order")
            require(step > 1 or after["previous"] == hash_of(before), "a link is broken")
            if before["end"] < self.end and after["start"] >= self.start:
                goes_on = before["ending"] == "continued" and before["end"] == after["start"]
                self.gap("missing-records", step > 1)
                self.gap("crash", step == 1 and before["ending"] != "stop" and not goes_on)

    def check_heads(self, chain: list[Json]) -> None:
        last = chain[-1]
        heads = [head for head in self.heads if head["chain"] == last["chain"]]
        has_more = last["ending"] != "stop" or any(head["sequence"] > last["sequence"] for head in heads)
        self.gap("missing-records", last["end"] < self.end and has_more)
        closing = [head["sequence"] for head in heads if head["end"] >= self.end and head["start"] < self.end + 259200]
        after = [record["sequence"] for record in chain if record["end"] >= self.end]
        if closing and after:
            self.gap("missing-records", sum(sequence < min(closing) for sequence in after) < min(closing) - after[0])
        for head in heads:
            for record in chain:
                step = record["sequence"] - head["sequence"]
                require(step != 0 or hash_of(record) == hash_of(head), "fork")
                require(step >= 0 or record["end"] <= head["start"], "fork")
                require(step <= 0 or record["start"] >= head["end"], "fork")
                require(step != 1 or record["previous"] == hash_of(head), "fork")
                require(step != -1 or head["previous"] == hash_of(record), "fork")

    def check_record(self, part: Json, entry: Json) -> None:
        record = entry["record"]
        signer = signer_of(entry, part["certificates"], self.authorities)
        self.meshes.add(signer.mesh)
        if not self.is_in_period(record):
            return
        seen = {digest(one): one for one in part["seen"]}[record["seen"]]
        self.gap("missing-node", not all(self.is_accounted_for(one, record) for one in seen))
        self.gap("lost-counts", record["lossy"])
        self.gap("clock", record["end"] - record["start"] > 7200)
        self.gap("clock", record["ending"] != "crash" and record["signed"] - record["end"] > 172800)
        moment = max(record["signed"], record["end"])
        self.gap("certificate", not any(first <= moment <= last for first, last in signer.validities))
        rules = {digest(one): one for one in part["rules"]}
        for row in self.rows(record, entry["proof"], self.position(part, record)):
            self.is_violated |= not keeps_rules(row, rules[row["rules"]], signer.region)

    def is_accounted_for(self, seen: Json, witness: Json) -> bool:
        return any(
            any(record["run"] == seen["run"] and record["start"] <= witness["end"] + 3600 for record in chain)
            or (chain[0]["start"] < self.start and chain[0]["run"] > seen["run"])
            or (chain[-1]["end"] >= self.end and chain[-1]["run"] < seen["run"])
            for chain in self.chains
            if chain[0]["node"] == seen["node"]
        )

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
