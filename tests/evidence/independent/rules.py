"""Whether a row of a leaf keeps its tenant's rules."""

from typing import Any

Json = Any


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

    def is_in(self, places: list[str], country: str, labels: list[str]) -> bool:
        sets = [f"set:{name}" for name, countries in self.rules["sets"].items() if country in countries]
        return not {"any", f"country:{country}", *sets, *(f"label:{label}" for label in labels)}.isdisjoint(places)

    def admits(self, permission: Json, country: str, labels: list[str]) -> bool:
        return self.is_in(allowed(permission), country, labels) and not self.is_in(permission["deny"], country, labels)

    def permits_region(self, name: str) -> bool:
        region = self.rules["regions"].get(name)
        if not region or (self.is_confined and name != self.table["home"]):
            return False
        return any(self.admits(one, region["country"], region["labels"]) for one in self.permissions)

    def permits_provider(self, provider: Json) -> bool:
        countries = provider["countries"]
        if self.is_confined and set(countries) != {self.home_country}:
            return False
        if not countries:
            return any("any" in allowed(one) and not one["deny"] for one in self.permissions)
        return any(all(self.admits(one, country, provider["labels"]) for country in countries) for one in self.permissions)

    def permits_country(self, country: str) -> bool:
        if self.is_confined and country != self.home_country:
            return False
        regions = [region for region in self.rules["regions"].values() if region["country"] == country]
        return any(
            self.admits(one, country, []) and not any(self.is_in(one["deny"], country, region["labels"]) for region in regions)
            for one in self.permissions
        )


def allowed(permission: Json) -> list[str]:
    return permission["allow"] + [place for tier in permission["fallback"] for place in tier]


def keeps_rules(written: Json, rules: Json, here: str) -> bool:
    if written["table"] >= len(rules["tables"]):
        return False
    table, event = rules["tables"][written["table"]], written["event"]
    row = Row(rules, table, written["clients"])
    is_permitted = row.permits_region(here)
    may_receive = table["receive"] == "any" or is_permitted
    match event:
        case "decrypted" | "received":
            has_no_region = not any(map(row.permits_region, rules["regions"]))
            return may_receive or (has_no_region and Row(rules, table, "any").permits_region(here))
        case "cleartext" | "answered" | "refused" | "continued":
            return True
        case "relayed":
            return may_receive
        case "served" | "cache_hit" | "connection_served":
            return is_permitted
        case "connection_forwarded":
            return rules["mode"] != "tcp" or may_receive
        case {"provider": provider}:
            return is_permitted and row.permits_provider(provider)
        case {"logged": {"region": name}} | {"traced": {"region": name}}:
            return is_permitted and row.permits_region(name)
        case {"logged": {"country": code}} | {"traced": {"country": code}}:
            return is_permitted and row.permits_country(code)
        case {"logged": "node" | "local"} | {"traced": "node" | "local"}:
            return is_permitted
        case {"key": key}:
            strict = [Row(rules, one, "any") for one in rules["tables"] if one["receive"] == "allowed"]
            regions = [name for name in rules["regions"] if all(one.permits_region(name) for one in strict)]
            return key["change"] == "deleted" or key["shared"] or here in regions or not regions
    raise ValueError(f"unknown event {event}")
