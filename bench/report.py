# SPDX-License-Identifier: Apache-2.0
"""The results: rows for people, for programs, and for the charts."""
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from systems import say

LESS, MORE = "less", "more"  # which is better
NULL = "null server"  # Its figures are shown beside those of the systems, but are in no ratio.
GENERATOR_LIMIT = 0.85  # The load generator limits a system that reaches this share of NULL's rate.


@dataclass
class Row:
    """One figure of one thing, for sennit and the system beside it."""
    title: str
    unit: str
    better: str
    runs: Mapping[str, Sequence[float]]  # system -> its values, one for each turn
    drawn: bool
    generator_limited: bool = False  # The load generator, and not a server, set the best rate.

    def systems(self) -> list[str]:
        return [name for name in self.runs if name != NULL]

    def is_near_null_server(self) -> bool:
        """Returns whether any system in this row of rates is nearly as fast as the null server."""
        return NULL in self.runs and any(self.median(name) >= GENERATOR_LIMIT * self.median(NULL)
                                         for name in self.systems())

    def median(self, name: str) -> float:
        return statistics.median(self.runs[name])

    def other(self) -> str:
        """Returns the best of the systems that sennit is compared with."""
        best = max if self.better == MORE else min
        return best((name for name in self.systems() if name != "sennit"), key=self.median)

    def ratio(self) -> float | None:
        """How many times better sennit is, whichever way is better."""
        if "sennit" not in self.runs or len(self.systems()) == 1:
            return None
        ours, theirs = self.median("sennit"), self.median(self.other())
        over, under = (ours, theirs) if self.better == MORE else (theirs, ours)
        return over / under if under else None

    def as_json(self) -> dict[str, object]:
        return {"title": self.title, "unit": self.unit, "better": self.better,
                "ratio": self.ratio(), "generator_limited": self.generator_limited,
                "systems": {name: {"median": self.median(name), "least": min(runs),
                                   "most": max(runs), "runs": runs}
                            for name, runs in self.runs.items()}}


def number(x: float) -> str:
    if x >= 1000:
        return f"{x:,.0f}"
    return f"{x:.0f}" if x >= 100 else f"{x:.1f}" if x >= 10 else f"{x:.2f}"


def cell(row: Row, name: str) -> str:
    """The median, and how far the turns are from it."""
    middle, runs = row.median(name), row.runs[name]
    if len(runs) == 1 or middle == 0:
        return f"{number(middle)}      "
    away = max(max(runs) - middle, middle - min(runs)) / middle * 100
    return f"{number(middle)} ±{f'{away:.0f}%':<4}"


def tell(heading: str, rows: list[Row]) -> None:
    say(f"\n{heading}")
    last = None
    names: list[str] = []
    for row in rows:
        if list(row.runs) != names:
            names = list(row.runs)
            say(f"  {'':<46}" + "".join(f"{name:>11}{'':6}" for name in names) + f"{'ratio':>7}")
        title = row.title if row.title != last else ""
        last = row.title
        ratio = row.ratio()
        say(f"  {title:<35}{row.unit:>10} " + "".join(f"{cell(row, name):>17}" for name in names)
            + (f"{number(ratio):>7}" if ratio else "") + " *" * row.generator_limited)
