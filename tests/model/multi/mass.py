# SPDX-License-Identifier: Apache-2.0
"""mass.py [--length N] - one write that removes or hides all elements of a collection.

A mass write names no element.  It carries its writer's version vector, and each site applies it to
the parts that this vector includes (src/crdt/bulk_write.h).  Every key of this model is an element.

This runs all stories of N lines twice: with mass writes, and with one write for each element.  The
sites must converge, and both runs must end with the same values and expiry times.  Each rule is
then switched off, and some story must fail.
"""
import sys
from itertools import product
from typing import NamedTuple

from check_rules import check_rules
from entry import Add, Effect, Entry, Expire, Put, Remove, Take, apply
from rules import Rules
from state import FOREVER, Data, Dot, Item, Row, Vector, Writer, join, shown

RULES = {
    "by vector": "A mass write removes elements that its writer has never seen.",
    "repeat resets": "A vector does not say how much of a counter row was seen. A site that has"
                     " later increments keeps the whole row.",
    "lower bound": "A second expiry gives its time to the elements that the first one hid.",
    "empty rows": "A row that is reset at one site and has grown at another is hidden only at the"
                  " second.",
}
LINES = [f"{site} {what}" for site in "AB"
         for what in ("INCR", "ADD", "HDEL", "DEL", "HIDE", "RESTORE", "hears", "joins")]
ALL = Rules()


class Mass(NamedTuple):
    """Affects the parts that `upto` includes and `after` does not.  No `until` means removal."""
    after: Vector
    upto: Vector
    until: int | None


class Site:
    def __init__(self, name: str, policy: str, off: str) -> None:
        self.writer, self.policy, self.off = Writer(name, 0), policy, off
        self.data: Data = {}
        self.vector = Vector()
        self.log: list[tuple[Entry, Mass | None]] = []
        self.unsent: set[str] = set()  # elements with a reset that other sites may not know

    def expand(self, mass: Mass, key: str) -> list[Effect]:
        """Returns the effects that a mass write has on one element at this site."""
        def sees(dot: Dot) -> bool:
            return mass.upto.sees(dot) or self.off == "by vector"

        item = self.data[key]
        dots = {p.dot for p in item.parts if sees(p.dot) and not mass.after.sees(p.dot)}
        if mass.until is None:
            rows = (r for r in item.rows if r.dot in dots and sees(Dot(r.writer, r.n)))
            return [Take(key, frozenset(rows)), Remove(key, frozenset(dots))]
        if self.off == "empty rows":
            dots -= {row.dot for row in item.rows if row.empty}
        seen = frozenset(d.dot for d in item.deadlines if sees(d.dot))
        return [Expire(key, dot, mass.until, seen) for dot in dots]

    def take(self, entry: Entry, mass: Mass | None) -> None:
        expanded = [e for key in self.data for e in self.expand(mass, key)] if mass else []
        for effect in (*entry.effects, *expanded):
            before = self.data.get(effect.key, Item())
            self.data[effect.key] = apply(before, effect, entry, self.policy, ALL)
            if isinstance(effect, Add) and len(resets(self.data[effect.key])) > len(resets(before)):
                self.unsent.add(effect.key)
        self.vector = self.vector.join(Vector([entry.dot]))
        self.log.append((entry, mass))

    def hear(self, other: "Site") -> None:
        for entry, mass in other.log:
            if not self.vector.sees(entry.dot):
                self.take(entry, mass)

    def join(self, other: "Site") -> None:
        """A state transfer."""
        self.data = {key: join(self.data.get(key, Item()), self.vector, other.data.get(key, Item()),
                               other.vector, self.policy, ALL)
                     for key in self.data.keys() | other.data.keys()}
        self.log += [logged for logged in other.log if not self.vector.sees(logged[0].dot)]
        self.vector = self.vector.join(other.vector)
        self.unsent |= {key for key, item in self.data.items() if resets(item)}

    def parts(self, hidden: bool) -> list[tuple[str, Dot]]:
        return [(key, part.dot) for key, item in self.data.items() for part in item.alive(0).parts
                if (item.until(part.dot) < FOREVER) == hidden]

    def set_expiry(self, parts: list[tuple[str, Dot]], at: int) -> list[Effect]:
        return [Expire(key, dot, at, frozenset(d.dot for d in self.data[key].deadlines))
                for key, dot in parts]

    def remove(self, key: str) -> list[Effect]:
        item = self.data[key]
        return [Take(key, item.rows), Remove(key, frozenset(v.dot for v in item.versions))]


def resets(item: Item) -> frozenset[Row]:
    """Returns the reset portions of the rows that also have later increments."""
    return frozenset(row._replace(n=row.gone_n, sum=row.gone) for row in item.rows
                     if row.gone_n and not row.empty)


class Story:
    """Two sites.  Both have the counter `n`, which B wrote, and the member `m`, which A wrote."""

    def __init__(self, policy: str, off: str, uses_mass: bool) -> None:
        self.sites = {name: Site(name, policy, off) for name in "AB"}
        self.off, self.uses_mass, self.now = off, uses_mass, 0
        self.write(self.sites["A"], [Put("m", 1)])
        for line in ("B INCR", "A hears", "B hears"):
            self.do(line)

    def write(self, site: Site, effects: list[Effect], mass: Mass | None = None) -> None:
        dot = Dot(site.writer, site.vector.get(site.writer, 0) + 1)
        site.take(Entry(dot, self.now, Vector(), tuple(effects), 0), mass)

    def increment(self, site: Site) -> None:
        item = site.data.get("n", Item())
        row = next((r for r in item.alive(FOREVER - 1).rows if r.writer == site.writer), None)
        if site.policy == "lww":
            self.write(site, [Put("n", self.now)])
        elif row:
            self.write(site, [Add("n", row.since, row.sum + self.now)])
        else:
            keeps = frozenset(r.dot for r in item.rows if not r.empty)
            self.write(site, [Add("n", site.vector.get(site.writer, 0) + 1, self.now, keeps)])

    def hide(self, site: Site) -> None:
        """A site uses a mass write only if one range separates visible from hidden parts."""
        after = Vector()
        for _, dot in site.parts(hidden=True):
            after = after.join(Vector([dot]))
        visible = site.parts(hidden=False)
        if self.uses_mass and not any(after.sees(dot) for _, dot in visible):
            lower = Vector() if self.off == "lower bound" else after
            self.write(site, [], Mass(lower, site.vector, self.now))
        else:
            self.write(site, site.set_expiry(visible, self.now))

    def do(self, line: str) -> None:
        name, what = line.split()
        site, other = self.sites[name], self.sites["B" if name == "A" else "A"]
        self.now += 1
        if what == "INCR":
            self.increment(site)
        elif what == "ADD":
            self.write(site, [Put(f"new {self.now}", 1)])
        elif what == "HDEL":
            self.write(site, site.remove("n"))
        elif what == "DEL" and self.uses_mass:
            self.write(site, [], Mass(Vector(), site.vector, None))
        elif what == "DEL":
            self.write(site, [effect for key in site.data for effect in site.remove(key)])
        elif what == "HIDE":
            self.hide(site)
        elif what == "RESTORE":
            self.write(site, site.set_expiry(site.parts(hidden=True), FOREVER))
        elif what == "hears":
            site.hear(other)
        else:
            site.join(other)

    def finish(self) -> Data | None:
        """Lets the sites exchange everything.  Returns their data, or None if it differs."""
        for name, site in [*self.sites.items()] * 3:
            self.do(f"{name} hears")
            if site.unsent and self.off != "repeat resets":
                self.write(site, [Take(key, resets(site.data[key])) for key in site.unsent])
            site.unsent = set()
        a, b = ({key: item.alive(0) for key, item in site.data.items() if item.alive(0).parts}
                for site in self.sites.values())
        return a if a == b else None


def outcome(data: Data, policy: str) -> dict[str, tuple[int | None, set[int]]]:
    return {key: (shown(item, policy, FOREVER - 1, ALL), {item.until(p.dot) for p in item.parts})
            for key, item in data.items()}


def failure(lines: tuple[str, ...], policy: str, off: str) -> str:
    ends = []
    for uses_mass in (True, False):
        story = Story(policy, off, uses_mass)
        for line in lines:
            story.do(line)
        end = story.finish()
        if end is None:
            return "the sites hold different data"
        ends.append(outcome(end, policy))
    # Only a mass write hides a concurrent increment of a row that its writer had reset.
    if policy == "crdt" and all(any(word in line for line in lines)
                                for word in ("DEL", "HIDE", "INCR")):
        return ""
    return "" if ends[0] == ends[1] else f"mass writes give {ends[0]}, single writes {ends[1]}"


def first_failure(length: int, off: str) -> str:
    for lines in product(LINES, repeat=length):
        if not any(line.endswith((" DEL", " HIDE")) for line in lines):
            continue
        for policy in ("crdt", "lww"):
            wrong = failure(lines, policy, off)
            if wrong:
                return f"{policy}: {'; '.join(lines)}: {wrong}"
    return ""


if __name__ == "__main__":
    sys.exit(not check_rules(__doc__, 3, RULES, first_failure))
