# SPDX-License-Identifier: Apache-2.0
"""ttl_extension.py [--length N] - one site extends a TTL while another site runs PFADD or SETBIT.

The write creates a version with the old TTL, which the extension misses.  Each site stores the
last extension beside the versions (src/crdt/ttl_extension.h).  Once the writes are causally stable,
any site rewrites the missed version (src/shard/multi/site_ttl_extension.c).  The model has no queue
in memory, so it covers a restart at any time.  Only one site remains at the end.

This runs all stories of N lines.  It checks that an extension keeps every addition, and that no
rewrite undoes a later, shorter TTL.  Each rule is then switched off, and some story must fail.
"""
import sys
from itertools import product
from typing import NamedTuple

from check_rules import check_rules

RULES = {
    "stored": "An extension is lost if the version that it names has been replaced.",
    "plain versions": "The first addition to a plain string discards the string's extension.",
    "merged": "A state transfer discards the sender's extension.",
    "later TTL": "A rewrite undoes a shorter TTL that was set after the extension.",
    "later SET": "A rewrite extends a value that was set after the extension.",
    "seen there": "A state transfer brings back an extension that the sender has replaced.",
}
OLD, SHORT, LONG = 50, 30, 100
LINES = [f"{site} {what}" for site in "AB"
         for what in ("ADD", "EXTEND", "SHORTEN", "SET", "hears", "copies")]


class Write(NamedTuple):
    """Every write has a different time, which is also its dot."""
    time: int
    kind: str
    until: int
    seen: frozenset[int]  # all writes that the writer had
    items: frozenset[int]


class Extension(NamedTuple):
    until: int
    time: int


class Site:
    def __init__(self, off: str) -> None:
        self.off = off
        self.seen: frozenset[int] = frozenset()
        self.versions: dict[int, Write] = {}
        self.expiries: set[tuple[int, Write]] = set()  # the version, and the write that set it
        self.stored: Extension | None = None

    def until(self, version: int) -> int:
        return max(write.until for of, write in self.expiries if of == version)

    def items(self, now: int) -> frozenset[int]:
        return frozenset(i for v in self.versions.values() if now <= self.until(v.time)
                         for i in v.items)

    def extension(self) -> Extension | None:
        """Returns the stored extension, or a longer one that a plain version has."""
        found = [Extension(write.until, write.time) for of, write in self.expiries
                 if self.versions[of].kind == "SET" and write.time != of and
                 self.off != "plain versions"]
        return max(found + [self.stored] if self.stored else found, default=None)

    def store(self, extension: Extension | None) -> None:
        has_rule = any(v.kind == "ADD" for v in self.versions.values())
        self.stored = extension if has_rule and self.off != "stored" else None

    def apply(self, w: Write) -> None:
        x = self.extension() if w.kind == "ADD" else self.stored
        is_later = x is None or w.time > x.time
        if w.kind == "EXPIRE":
            if x is None or w.until > x.until or (is_later and self.off != "later TTL"):
                x = Extension(w.until, w.time)
            self.expiries = {(of, old) for of, old in self.expiries if old.time not in w.seen}
            self.expiries |= {(of, w) for of in self.versions if of in w.seen}
        else:
            if w.kind == "SET" and is_later and self.off != "later SET":
                x = None
            self.versions = {t: v for t, v in self.versions.items() if t not in w.seen}
            self.versions[w.time] = w
            self.expiries = {e for e in self.expiries if e[0] in self.versions} | {(w.time, w)}
        self.seen |= {w.time}
        self.store(x)

    def copy(self, other: "Site") -> None:
        ours, theirs = self.extension(), None if self.off == "merged" else other.extension()
        both = [(x, seen) for x, seen in ((ours, other.seen), (theirs, self.seen)) if x]
        kept = [x for x, seen in both if x.time not in seen or self.off == "seen there"]
        self.versions = {t: v for a, b in ((self, other), (other, self))
                         for t, v in a.versions.items() if t in b.versions or t not in b.seen}
        self.expiries = {e for a, b in ((self, other), (other, self)) for e in a.expiries
                         if e[0] in self.versions and (e in b.expiries or e[1].time not in b.seen)}
        self.seen |= other.seen
        self.store(max(kept) if kept else min(ours, theirs) if ours and theirs else None)

    def rewrite(self) -> None:
        if self.stored and any(self.until(v) < self.stored.until for v in self.versions):
            until = max(self.stored.until, *map(self.until, self.versions))
            self.apply(Write(max(self.seen) + 1, "ADD", until, self.seen, self.items(0)))


class Story:
    """Two sites, and a string that expires at the time OLD."""

    def __init__(self, off: str, first: str) -> None:
        self.sites = {name: Site(off) for name in "AB"}
        self.log = [Write(0, first, OLD, frozenset(), frozenset())]
        for site in self.sites.values():
            site.apply(self.log[0])

    def do(self, line: str) -> None:
        name, what = line.split()
        site, other = self.sites[name], self.sites["B" if name == "A" else "A"]
        now = len(self.log)
        if what == "copies":
            site.copy(other)
        elif what == "hears":
            for time in sorted(other.seen - site.seen):
                site.apply(self.log[time])
        else:
            until = {"EXTEND": LONG, "SHORTEN": SHORT, "SET": OLD}.get(
                what, max(map(site.until, site.versions)))
            items = site.items(now) | {now} if what == "ADD" else frozenset()
            kind = what if what in ("ADD", "SET") else "EXPIRE"
            self.log.append(Write(now, kind, until, site.seen, items))
            site.apply(self.log[now])

    def failure(self, last: str) -> str:
        """Lets site A receive everything, and returns what is wrong, or an empty string."""
        a = self.sites["A"]
        self.do(f"A {last}")
        longest = max(map(a.until, a.versions))
        a.rewrite()
        ttl_writes = [w for w in self.log[1:] if w.kind != "ADD"]
        extensions = [w.time for w in ttl_writes if w.until == LONG]
        if extensions and len(extensions) == len(ttl_writes):
            added = {w.time for w in self.log[1:] if w.kind == "ADD"}
            return "" if a.items(LONG) == added else "an addition is lost"
        are_replaced = all(any(x in w.seen for w in ttl_writes) for x in extensions)
        is_extended = max(map(a.until, a.versions)) == LONG > longest
        return "a replaced extension is applied" if are_replaced and is_extended else ""


def first_failure(length: int, off: str) -> str:
    for lines in product(LINES, repeat=length):
        if not any("EXTEND" in line for line in lines) or not any("ADD" in line for line in lines):
            continue  # no version is missed
        for first, last in product(("SET", "ADD"), ("hears", "copies")):
            story = Story(off, first)
            for line in lines:
                story.do(line)
            wrong = story.failure(last)
            if wrong:
                return f"{first}; {'; '.join(lines)}; A {last}: {wrong}"
    return ""


if __name__ == "__main__":
    sys.exit(not check_rules(__doc__, 4, RULES, first_failure))
