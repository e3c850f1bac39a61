"""Random combinations of features, as plans and as the documents of tenants."""

from dataclasses import dataclass

from features import BASE_PLAN, FEATURES

PAIRS = 5


@dataclass(eq=False)
class Plan:
    name: str
    features: tuple
    # The plan that its tenants can change to.
    sibling: "Plan | None" = None

    @property
    def is_alone(self):
        return any(feature.is_alone for feature in self.features)

    def supports(self, own_feature):
        return own_feature.needs is None or any(feature.name == own_feature.needs for feature in self.features)

    def document(self):
        keys = {}
        for feature in self.features:
            keys = merged(keys, feature.plan)
        return without_nulls(BASE_PLAN | keys)


class Deck:
    """Draws every item once before it draws any again, so that a short run has them all."""

    def __init__(self, random, items):
        self.random = random
        self.items = list(items)
        self.left = []

    def draw(self):
        if not self.left:
            self.left = self.random.sample(self.items, len(self.items))
        return self.left.pop()


def draw_plans(random):
    """Returns plans of which several have each feature, and several lack it."""
    of_plans = [feature for feature in FEATURES if not feature.tenant]
    while True:
        plans = []
        for number in range(PAIRS):
            permanent = combine(random, [feature for feature in of_plans if feature.is_permanent])
            others = [feature for feature in of_plans if not feature.is_permanent]
            first, second = (Plan(f"plan{number}{letter}", permanent + combine(random, others, permanent)) for letter in "ab")
            first.sibling, second.sibling = second, first
            plans += [first, second]
        counts = [sum(feature in plan.features for plan in plans) for feature in of_plans]
        if all(3 <= count <= len(plans) - 3 for count in counts):
            alone = (feature for feature in FEATURES if feature.is_alone)
            return plans + [Plan(f"alone{number}", (feature,)) for number, feature in enumerate(alone)]


def draw_own_features(random, plan):
    candidates = [feature for feature in FEATURES if feature.tenant and not feature.is_alone]
    return () if plan.is_alone else combine(random, random.sample(candidates, len(candidates)), plan.features)


def combine(random, candidates, given=()):
    chosen = ()
    for feature in candidates:
        names = {one.name for one in given + chosen}
        is_excluded = any(one.name in feature.excludes or feature.name in one.excludes for one in given + chosen)
        if not is_excluded and (feature.needs is None or feature.needs in names) and random.random() < 0.55:
            chosen += (feature,)
    return chosen


def merged(first, second):
    """Merges tables by key, and joins lists."""
    if isinstance(first, dict) and isinstance(second, dict):
        return first | {key: merged(first.get(key), value) for key, value in second.items()}
    return first + second if isinstance(first, list) and isinstance(second, list) else second


def without_nulls(table):
    return {key: value for key, value in table.items() if value is not None}
