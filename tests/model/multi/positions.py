# SPDX-License-Identifier: Apache-2.0
"""positions.py [--length N] - the positions of list elements that two sites insert and pop.

A position is a byte string (src/data/multi/list_position.h). Each position is the name of an
element, whose value converges like any other. No two writes share a position, so the conflict rule
does not matter.

This runs all stories of N lines. It checks that every insert lands next to its pivot, that no
element is lost or duplicated, and that two elements never change their order. Each rule is then
switched off, and some story must fail. Finally it measures the positions after many inserts.
"""
import sys
from collections.abc import Callable
from itertools import combinations, product
from os.path import commonprefix

from check_rules import check_rules

RULES = {
    "write id": "Two concurrent inserts get the same position, and one is lost.",
    "never move": "Two sites that renumber a list concurrently duplicate its elements.",
}
LINES = [f"{site} {what}" for site in "AB"
         for what in ("insert 0", "insert 1", "insert 2", "insert -1", "pop", "hears")]


def run_and_counter(tail: bytes, fill: int) -> tuple[int, int]:
    """Returns the length n of the leading run of `fill`, and the first 2n bytes as a number."""
    n = len(tail) - len(tail.lstrip(bytes([fill])))
    return n, int.from_bytes(tail[:2 * n].ljust(2 * n, b"\0"), "big")


def successor(tail: bytes) -> bytes:
    n, number = run_and_counter(tail, 0xff)
    return (number + 1).to_bytes(2 * n, "big") if n else bytes([0x80 + (tail or b"\0")[0] // 2])


def predecessor(tail: bytes) -> bytes:
    n, number = run_and_counter(tail, 0)
    result = (number - 1).to_bytes(2 * n, "big") if n else bytes([tail[0] // 2])
    return result if result[n] else result.ljust(2 * n + 2, b"\xff")


def between(low: bytes, high: bytes) -> bytes:
    at = len(commonprefix([low, high]))
    if at == len(low):
        return low + predecessor(high[at:])
    if high[at] - low[at] >= 2:
        return low[:at] + bytes([(low[at] + high[at]) // 2])
    return low[:at + 1] + successor(low[at + 1:])


class Site:
    def __init__(self, number: int, off: str) -> None:
        self.number, self.off, self.n_writes = number, off, 0
        # These positions have no write id, as after a change from MODE raft.
        self.added = {(1 << 63 | i).to_bytes(8, "big"): f"old {i}" for i in range(2)}
        self.removed: set[bytes] = set()

    def positions(self) -> list[bytes]:
        return sorted(self.added.keys() - self.removed)

    def values(self) -> list[str]:
        return [self.added[position] for position in self.positions()]

    def new_position(self, low: bytes, high: bytes) -> bytes:
        """Returns a position between two neighbours, which are empty at the ends of the list."""
        self.n_writes += 1
        if low and high:
            prefix = between(low, high).ljust(8, b"\x80")
        else:
            number = int.from_bytes((low or high or b"\x80").ljust(8, b"\0")[:8], "big")
            prefix = (number + (1 if low else -1)).to_bytes(8, "big")
        write_id = self.number.to_bytes(8, "big") + self.n_writes.to_bytes(8, "big")
        return prefix if self.off == "write id" else prefix + write_id

    def insert(self, index: int, value: str) -> None:
        if self.off == "never move":
            last, old = b"", self.values()
            self.removed |= self.added.keys()
            for moved in old:
                last = self.new_position(last, b"")
                self.added[last] = moved
        around = [b"", *self.positions(), b""]
        self.added[self.new_position(around[index], around[index + 1])] = value

    def hear(self, other: "Site") -> None:
        self.added |= other.added
        self.removed |= other.removed


def failure(lines: tuple[str, ...], off: str) -> str:
    a, b = Site(1, off), Site(2, off)
    expected, orders = set(a.values()), set()
    for step, line in enumerate(lines):
        name, what, *number = line.split()
        site, other = (a, b) if name == "A" else (b, a)
        before = site.values()
        if what == "hears":
            site.hear(other)
        elif what == "pop" and before:
            site.removed.add(site.positions()[0])
            expected.discard(before[0])
        elif what == "insert":
            index = int(number[0]) % (len(before) + 1)
            site.insert(index, str(step))
            expected.add(str(step))
            if site.values() != [*before[:index], str(step), *before[index:]]:
                return "an insert lands in the wrong place"
        orders |= set(combinations(site.values(), 2))
    a.hear(b)
    if sorted(a.values()) != sorted(expected):
        return "an element is lost or duplicated"
    return "the order changes" if orders & set(combinations(a.values()[::-1], 2)) else ""


def first_failure(length: int, off: str) -> str:
    for lines in product(LINES, repeat=length):
        wrong = failure(lines, off)
        if wrong:
            return f"{'; '.join(lines)}: {wrong}"
    return ""


def longest_position(n: int, goes_up: Callable[[int], bool]) -> int:
    """Inserts n elements, each next to the previous one, and returns the longest position."""
    site = Site(1, "")
    low, high = site.new_position(b"", b""), site.new_position(b"\x80", b"")
    longest = 0
    for i in range(n):
        position = site.new_position(low, high)
        assert low < position < high
        low, high = (position, high) if goes_up(i) else (low, position)
        longest = max(longest, len(position))
    return longest


def main() -> int:
    has_passed = check_rules(__doc__, 4, RULES, first_failure)
    for name, n, goes_up, limit in (("before one element", 100_000, lambda i: True, 32),
                                    ("after one element", 100_000, lambda i: False, 48),
                                    ("between the last two", 2000, lambda i: i % 2 == 0, 350)):
        longest = longest_position(n, goes_up)
        print(f"{'ok    ' if longest <= limit else 'FAILED'} {n} inserts {name}: {longest} bytes")
        has_passed = has_passed and longest <= limit
    return not has_passed


if __name__ == "__main__":
    sys.exit(main())
