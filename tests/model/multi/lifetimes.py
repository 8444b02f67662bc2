# SPDX-License-Identifier: Apache-2.0
"""lifetimes.py [--length N] - the TTL of a counter that two sites write.

An increment says nothing about the TTL. It joins the lifetime of the key that it has seen, and an
EXPIRE names lifetimes. All parts that were alive together expire together (src/crdt/lifetime.h).

This runs all stories of N lines. The reference is the same commands on one server: if all orders
agree, the merged key has that TTL. Time must not change the merged value, nor bring back an
increment that has expired. A DEL leaves only the TTL that a concurrent increment has seen. Each
rule is then switched off, and some story must fail.
"""
import sys
from itertools import permutations, product
from typing import NamedTuple

from check_rules import check_rules

RULES = {
    "kept is weak": "An increment that has seen no TTL removes a concurrent one.",
    "together": "Some increments expire before the others.",
    "apart": "The TTL of a new counter brings back the increments of an expired one.",
    "deleted": "An increment gets a TTL that was set and deleted concurrently.",
}
FOREVER, PAUSE = 10**6, 500
LINES = [f"{site} {what}" for site in "AB" for what in
         ("INCR", "DEL", "SET 0", "SET 200", "EXPIRE 100", "EXPIRE 300", "EXPIRE 0", "hears")]


class Write(NamedTuple):
    """Every write has a different time. A lifetime is the time at which it began."""
    time: int
    kind: str
    until: int
    lifetimes: frozenset[int]
    seen: frozenset[int]


class Story:
    def __init__(self, off: str, first: list[str]) -> None:
        self.off, self.now = off, 0
        self.log: dict[int, Write] = {}
        self.seen: dict[str, frozenset[int]] = dict.fromkeys("AB", frozenset())
        for line in [*first, "B hears"]:
            self.do(line)

    def expiries(self, seen: frozenset[int]) -> dict[Write, int]:
        """Returns the expiry time of each value and increment that no SET or DEL has removed."""
        writes = [self.log[time] for time in sorted(seen)]
        left = [w for w in writes if w.kind != "DEL" and not any(
            w.time in by.seen and (by.kind == "SET" or by.kind == "DEL" and (
                w.kind != "EXPIRE" or self.off != "deleted")) for by in writes)]
        left = [w for w in left if w.kind == "INCR" or not any(
            w.kind == by.kind and w.time in by.seen and w.lifetimes & by.lifetimes
            for by in left)]
        parts = [w for w in left if w.kind != "EXPIRE"]
        groups: list[tuple[list[Write], tuple[bool, int]]] = []
        for lifetime in sorted({g for part in parts for g in part.lifetimes}):
            own = [w for w in left if lifetime in w.lifetimes]
            claims = [w for w in own if w.kind == "EXPIRE"] or own
            best = max((w.kind != "INCR" or self.off == "kept is weak", w.until) for w in claims)
            if groups and self.off != "together" and (lifetime <= groups[-1][1][1] or
                                                      self.off == "apart"):
                earlier, claim = groups.pop()
                own, best = earlier + own, max(best, claim)
            groups.append((own, best))
        return {w: claim[1] for own, claim in groups for w in own if w in parts}

    def alive(self, seen: frozenset[int]) -> dict[Write, int]:
        return {w: until for w, until in self.expiries(seen).items() if until >= self.now}

    def do(self, line: str) -> None:
        name, what, *ttl = line.split()
        self.now += 1
        alive = self.alive(self.seen[name])
        lifetimes = frozenset(g for w in alive for g in w.lifetimes)
        until = self.now + int(ttl[0]) if ttl and ttl[0] != "0" else FOREVER
        if what == "hears":
            self.seen[name] = frozenset(self.log)
        if what == "hears" or (what in ("EXPIRE", "DEL") and not alive):
            return
        if what == "INCR" and alive:
            until, lifetimes = max(alive.values()), frozenset({min(lifetimes)})
        if what == "SET" or not alive:
            lifetimes = frozenset({self.now})
        self.log[self.now] = Write(self.now, what, until, lifetimes, self.seen[name])
        self.seen[name] |= {self.now}

    def serial_expiries(self) -> set[int]:
        results = set()
        for order in permutations(self.log.values()):
            if not any(b.time in a.seen for i, a in enumerate(order) for b in order[i:]):
                results.add(([FOREVER] + [w.until for w in order if w.kind != "INCR"])[-1])
        return results

    def deleted_expiries(self) -> set[int]:
        """Returns the times that a DEL has removed, and that no remaining part has seen."""
        parts = self.alive(frozenset(self.log))
        return {w.until for w in self.log.values() for by in self.log.values()
                if by.kind == "DEL" and w.kind != "INCR" and w.time in by.seen
                and not any(w.time in part.seen for part in parts)} - {FOREVER}

    def failure(self) -> str:
        merged, serial = set(self.alive(frozenset(self.log)).values()), self.serial_expiries()
        if len(merged) > 1:
            return "time changes the value"
        if merged & self.deleted_expiries():
            return "the key has a deleted TTL"
        has_del = any(w.kind == "DEL" for w in self.log.values())
        if merged and len(serial) == 1 and merged != serial and not has_del:
            return f"the key expires at {merged} instead of {serial}"
        if not merged or FOREVER in merged:
            return ""
        self.now += PAUSE
        for line in ("A hears", "A INCR", "A EXPIRE 100"):
            self.do(line)
        return "" if len(self.alive(self.seen["A"])) == 1 else "an expired increment comes back"


def first_failure(length: int, off: str) -> str:
    starts: list[list[str]] = [["A INCR"], ["A SET 0"], ["A SET 200"], []]
    for first, lines in product(starts, product(LINES, repeat=length)):
        story = Story(off, first)
        for line in lines:
            story.do(line)
        wrong = story.failure()
        if wrong:
            return f"{'; '.join([*first, *lines])}: {wrong}"
    return ""


if __name__ == "__main__":
    sys.exit(not check_rules(__doc__, 3, RULES, first_failure))
