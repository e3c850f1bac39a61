"""Whether a row of a leaf keeps its tenant's rules, and would keep newer ones."""

import re
from collections.abc import Iterator
from enum import IntEnum
from typing import Any

Json = Any
# The values of `receive` that say where requests may be decrypted.
LIMITING = frozenset({"encrypted", "allowed"})


class Judgement(IntEnum):
    PERMITTED = 0
    UNDECIDED = 1
    FORBIDDEN = 2


class Row:
    """The permissions that one table has for some clients."""

    def __init__(self, rules: Json, table: Json, clients: Json) -> None:
        self.rules, self.table = rules, table
        own = table["permission"]
        of_clients = [{**one["permission"], "deny": one["permission"]["deny"] + own["deny"]} for one in table["clients"]]
        if isinstance(clients, dict):
            self.permissions = of_clients[clients["rule"] :][:1]
        else:
            self.permissions = {"other": [own], "unknown": [own], "any": [own, *of_clients]}[clients]
        self.is_confined = clients == "unknown" and bool(of_clients)
        self.home_country = rules["regions"].get(table["home"], {}).get("country")

    def is_in(self, places: list[str], country: str, labels: list[str], region: str = "") -> bool:
        sets = [f"set:{name}" for name, countries in self.rules["sets"].items() if country in countries]
        return not {"any", f"region:{region}", f"country:{country}", *sets, *(f"label:{label}" for label in labels)}.isdisjoint(places)

    def admits(self, permission: Json, country: str, labels: list[str], region: str = "") -> bool:
        is_allowed = all(self.is_in(places, country, labels, region) for places in required(permission))
        return is_allowed and not self.is_in(permission["deny"], country, labels, region)

    def permits_region(self, name: str) -> bool:
        region = self.rules["regions"].get(name)
        if not region or (self.is_confined and name != self.table["home"]):
            return False
        return any(self.admits(one, region["country"], region["labels"], name) for one in self.permissions)

    def permits_provider(self, provider: Json) -> bool:
        countries = provider["countries"]
        if self.is_confined and set(countries) != {self.home_country}:
            return False
        if not countries:
            return any(all("any" in places for places in required(one)) and not one["deny"] for one in self.permissions)
        return any(all(self.admits(one, country, provider["labels"]) for country in countries) for one in self.permissions)

    def permits_country(self, country: str) -> bool:
        if self.is_confined and country != self.home_country:
            return False
        regions = [(region["labels"], name) for name, region in self.rules["regions"].items() if region["country"] == country]
        return any(
            self.admits(one, country, []) and not any(self.is_in(one["deny"], country, labels, name) for labels, name in regions)
            for one in self.permissions
        )


def allowed(permission: Json) -> list[str]:
    return permission["allow"] + [place for tier in permission["fallback"] for place in tier]


def required(permission: Json) -> list[list[str]]:
    """Returns the lists of which each has to have a place of an admitted location."""
    return [allowed(permission), *permission.get("within", [])]


def predates_default(rules: Json) -> bool:
    def is_restricted(table: Json) -> bool:
        permissions = [one["permission"] for one in (table, *table["clients"])]
        has_limit = any(one["deny"] or one.get("within") or (allowed(one) and "any" not in allowed(one)) for one in permissions)
        return has_limit or bool(table["clients"] and table["home"])

    return any(table["receive"] == "any" and is_restricted(table) for table in rules["tables"])


def keeps_rules(written: Json, rules: Json, here: str, limiting: frozenset[str] = LIMITING) -> bool:
    if written["table"] >= len(rules["tables"]):
        return False
    table, event = rules["tables"][written["table"]], written["event"]
    row = Row(rules, table, written["clients"])
    is_permitted = row.permits_region(here)
    may_relay = table["receive"] != "allowed" or is_permitted
    match event:
        case "decrypted" | "received":
            has_no_region = not any(map(row.permits_region, rules["regions"]))
            return table["receive"] not in limiting or is_permitted or (has_no_region and Row(rules, table, "any").permits_region(here))
        case "cleartext" | "answered" | "refused" | "continued" | "proxied" | {"applied": _}:
            return True
        case "relayed":
            return may_relay
        case "served" | "cache_hit" | "connection_served":
            return is_permitted
        case "connection_forwarded":
            return rules["mode"] != "tcp" or may_relay
        case {"provider": provider}:
            return is_permitted and row.permits_provider(provider)
        case {"logged": {"region": name}} | {"traced": {"region": name}}:
            return is_permitted and row.permits_region(name)
        case {"logged": {"country": code}} | {"traced": {"country": code}}:
            return is_permitted and row.permits_country(code)
        case {"logged": "node" | "local"} | {"traced": "node" | "local"}:
            return is_permitted
        case {"key": key}:
            strict = [Row(rules, one, "any") for one in rules["tables"] if one["receive"] in limiting]
            regions = [name for name in rules["regions"] if all(one.permits_region(name) for one in strict)]
            return key["change"] == "deleted" or key["shared"] or here in regions or not regions
    raise ValueError(f"unknown event {event}")


def judge_by_newer(row: Json, own: Json, newer: Json, here: str) -> Judgement:
    """Judges the event of a row that was counted under the rules `own`, whatever its time."""
    event, mildest, worst = row["event"], Judgement.PERMITTED, Judgement.FORBIDDEN
    if event == "continued" and row["clients"] != "any":
        event, worst = "served" if keeps_rules(row | {"event": "served"}, own, here) else "relayed", Judgement.UNDECIDED
    elif name_of(event) == "provider" and labels_in(newer) - labels_in(own):
        event, mildest = "served", Judgement.UNDECIDED
    limiting = LIMITING - {"encrypted"} if predates_default(own) else LIMITING
    kept = [
        keeps_rules({"event": event, "table": table, "clients": clients}, newer, here, limiting)
        for table in possible_tables(row, own, newer)
        for clients in possible_clients(row, own, newer, table)
    ]
    if not all(kept):
        return Judgement.UNDECIDED if any(kept) else worst
    own_paths = [table["path"] for table in own["tables"]]
    for at in similar_tables(row, own, newer):
        table = newer["tables"][at]
        was_permitted = table["path"] not in own_paths or keeps_rules(
            {"event": event, "table": own_paths.index(table["path"]), "clients": "any"}, own, here
        )
        rows = ({"event": event, "table": at, "clients": clients} for clients in all_clients(table))
        if was_permitted and not all(keeps_rules(one, newer, here, limiting) for one in rows):
            return Judgement.UNDECIDED
    return mildest


def similar_tables(row: Json, own: Json, newer: Json) -> Iterator[int]:
    """Yields the further tables that apply to other spellings of the row's paths."""
    if (row["table"], row["clients"]) == (0, "any") or predates_default(own):
        return
    own_stems, known = stems(own["tables"][row["table"]]["path"]), possible_tables(row, own, newer)
    for at, table in enumerate(newer["tables"]):
        is_similar = all(one == other for one, other in zip(stems(table["path"]), own_stems, strict=False))
        if is_similar and at not in known and route_of(table["path"], newer) == table["path"]:
            yield at


def stems(path: str) -> list[bytes]:
    return [re.split(rb"[.%]", segment)[0] for segment in path.encode().lower().rstrip(b"/").split(b"/")]


def possible_tables(row: Json, own: Json, newer: Json) -> list[int]:
    if (row["table"], row["clients"]) == (0, "any"):
        return [0]
    path = own["tables"][row["table"]]["path"]
    paths = [table["path"] for table in newer["tables"]]
    routes = {route_of(path, newer), *(route_of(other, newer) for other in paths if route_of(other, own) == path)}
    return [paths.index(route) for route in routes]


def route_of(path: str, rules: Json) -> str:
    routes = (table["path"] for table in rules["tables"])
    return max((route for route in routes if f"{path}/".startswith(f"{route.rstrip('/')}/")), key=len)


def possible_clients(row: Json, own: Json, newer: Json, table: int) -> list[Json]:
    before, after = ([one["when"] for one in rules["tables"][at]["clients"]] for rules, at in ((own, row["table"]), (newer, table)))
    sets = [place.removeprefix("set:") for when in after for place in when if place.startswith("set:")]
    if row["clients"] == "any" or (before == after and all(own["sets"].get(name) == newer["sets"].get(name) for name in sets)):
        return [row["clients"]]
    return all_clients(newer["tables"][table])


def all_clients(table: Json) -> list[Json]:
    return ["other", "unknown", *({"rule": at} for at in range(len(table["clients"])))]


def labels_in(rules: Json) -> set[str]:
    permissions = (one["permission"] for table in rules["tables"] for one in (table, *table["clients"]))
    lists = (places for one in permissions for places in (*required(one), one["deny"]))
    return {place for places in lists for place in places if place.startswith("label:")}


def name_of(event: Json) -> str:
    return event if isinstance(event, str) else min(event)
