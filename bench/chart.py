# SPDX-License-Identifier: Apache-2.0
"""One picture for each strategy: one bar for each system and figure, the longest one at full width.

Plain SVG.  It has a ground of its own, so it can be read wherever it is shown, and takes dark
colours where the reader's system does.
"""
import os
from collections.abc import Iterator
from html import escape

from parts import Run
from report import LESS, Row, number

WIDTH, LEFT, RIGHT = 860, 300, 130  # of the picture; left and right of the bars
BAR, GAP, HEAD = 13, 12, 34

STYLE = """
  .ground { fill: #ffffff } .text { fill: #1f2328 } .soft { fill: #59636e }
  .sennit { fill: #0969da } .other { fill: #afb8c1 }
  @media (prefers-color-scheme: dark) {
    .ground { fill: #0d1117 } .text { fill: #f0f6fc } .soft { fill: #9198a1 }
    .sennit { fill: #4493f8 } .other { fill: #656c76 }
  }
  text { font: 13px system-ui, "Segoe UI", "DejaVu Sans", sans-serif }
  .small { font-size: 11px } .head { font-weight: bold }
"""


def text(x: int, y: int, words: str, kind: str, anchor: str = "start") -> str:
    return f'<text x="{x}" y="{y}" class="{kind}" text-anchor="{anchor}">{escape(words)}</text>'


def bars(row: Row, y: int) -> Iterator[str]:
    """The bars with their names and values, the title left of them."""
    values = {name: row.median(name) for name in row.systems()}
    longest = max(values.values()) or 1
    hint = f"{row.unit}, less is better" if row.better == LESS else row.unit
    yield text(20, y + BAR - 2, row.title, "text")
    yield text(20, y + 2 * BAR, hint, "soft small")
    for name, value in values.items():
        width = max(1, round((WIDTH - LEFT - RIGHT) * value / longest))
        kind = "sennit" if name == "sennit" else "other"
        yield text(LEFT - 6, y + BAR - 3, name, "soft small", "end")
        yield f'<rect x="{LEFT}" y="{y}" width="{width}" height="{BAR - 1}" class="{kind}"/>'
        yield text(LEFT + width + 6, y + BAR - 3, number(value), "text small")
        y += BAR


def draw(strategy: str, origin: str, sections: list[tuple[str, list[Row]]]) -> str:
    """sections: a heading and its rows, each."""
    parts = [text(20, 30, f"sennit, MODE {strategy}", "text head"),
             text(20, 48, origin, "soft small")]
    y = 56
    for heading, rows in sections:
        y += HEAD
        parts.append(text(20, y - 12, heading, "text head"))
        for row in rows:
            parts += bars(row, y)
            y += len(row.systems()) * BAR + GAP
    y += 10
    return (f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {y}" width="{WIDTH}" '
            f'height="{y}">\n<style>{STYLE}</style>\n'
            f'<rect width="{WIDTH}" height="{y}" class="ground"/>\n' + "\n".join(parts) +
            "\n</svg>\n")


def write_all(measured: list[Run], origin: str, directory: str) -> None:
    """origin: versions and machine, in words."""
    os.makedirs(directory, exist_ok=True)
    for strategy in dict.fromkeys(run.part.strategy for run in measured):
        sections = [(run.part.title, [row for row in run.rows if row.drawn])
                    for run in measured if run.part.strategy == strategy]
        with open(os.path.join(directory, strategy + ".svg"), "w") as f:
            f.write(draw(strategy, origin, sections))
