"""The table of tests/bench/work: the median of each contender, and Graticule's ratio to the best peer."""

from collections.abc import Callable
from dataclasses import dataclass
from statistics import median
from typing import TypeVar

OURS = "Graticule"
PROXIES = [OURS, "nginx", "HAProxy"]
Measured = TypeVar("Measured")


@dataclass
class Row:
    """`figures` has one figure for each round, by contender. A contender's name is `PROXY` or `PROXY, VARIANT`."""

    work: str
    unit: str
    figures: dict[str, list[float]]
    is_more_better: bool = False

    def ratios(self) -> list[float]:
        """Returns Graticule's figure divided by that of the best peer for each round, or nothing without peers."""
        peers = [figures for name, figures in self.figures.items() if name != OURS]
        if not peers:
            return []
        best = max(peers, key=median) if self.is_more_better else min(peers, key=median)
        return [ours / theirs for ours, theirs in zip(self.figures[OURS], best) if theirs > 0]


def figures(samples: dict[str, list[Measured]], figure: Callable[[Measured], float]) -> dict[str, list[float]]:
    """Returns one figure of each sample."""
    return {name: [figure(sample) for sample in rounds] for name, rounds in samples.items()}


def markdown(rows: list[Row]) -> str:
    head = f"| work | unit | {' | '.join(PROXIES)} | ratio to the best peer (range) |"
    return "\n".join([head, "|---|---|" + "--:|" * (len(PROXIES) + 1), *map(line, rows)])


def line(row: Row) -> str:
    ratios = row.ratios()
    ratio = f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})" if ratios else ""
    unit = f"{row.unit}; more is better" if row.is_more_better else row.unit
    return f"| {' | '.join([row.work, unit, *(cell(row, proxy) for proxy in PROXIES), ratio])} |"


def cell(row: Row, proxy: str) -> str:
    """Returns the medians of all variants of a proxy."""
    parts = []
    for name, rounds in row.figures.items():
        product, _, variant = name.partition(", ")
        if product == proxy:
            middle = median(rounds)
            number = f"{middle:,.0f}" if middle >= 100 else f"{middle:.3g}"
            parts.append(f"{number} ({variant})" if variant else number)
    return "; ".join(parts)
