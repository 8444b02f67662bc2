# SPDX-License-Identifier: Apache-2.0
"""feed.py [--length N] - the cursor of the change feed of MODE multi.

A reader's cursor has two version vectors (site_feed_cursor.h).  `done` includes the
log entries that were reported.  Each read reports one more entry, with the site's current value of
that entry's key.  `shown` includes every write that such a value may reflect.

This runs all stories of N lines.  After each story the sites exchange their writes, and the reader
catches up.  Whenever the reader has reached the end of a site's log, it must hold that site's data,
unless it has received an error.  Each rule is then switched off, and some story must fail.
"""
import sys
from itertools import product

from check_rules import check_rules

RULES = {
    "shown": "The reader keeps the value of a lost write that its cursor did not include.",
    "durable": "A power failure removes a reported write, and the site uses its dot again.",
    "one entry": "The cursor passes a log entry that was not reported.",
    "no gaps": "The reader misses the writes that came with a state transfer.",
}
LINES = ["A writes x", "A writes y", "B writes x", "A syncs", "A loses power", "A loses disk",
         "B receives", "B transfers", "A serves", "B serves"]
Dot = tuple[str, int]


class Site:
    def __init__(self, writer: str) -> None:
        self.writer = writer
        self.log: list[Dot] = []
        self.synced = 0
        self.transferred: set[Dot] = set()

    def dots(self) -> set[Dot]:
        return self.transferred | set(self.log)


class Story:
    def __init__(self, off: str) -> None:
        self.off = off
        self.sites = {"A": Site("A"), "B": Site("B")}
        self.writes: dict[Dot, tuple[str, int]] = {}  # the key and the time, which is the value
        self.time = 0
        self.copy: dict[str, int] = {}
        self.done: set[Dot] = set()
        self.shown: set[Dot] = set()
        self.is_wrong = False

    def data(self, site: Site) -> dict[str, int]:
        """The last writer wins."""
        return dict(sorted(self.writes[dot] for dot in site.dots()))

    def write(self, site: Site, key: str) -> None:
        dot = (site.writer, 1 + sum(writer == site.writer for writer, _ in site.dots()))
        self.writes[dot] = (key, self.time)
        site.log.append(dot)

    def serve(self, site: Site) -> None:
        """A site that lacks writes replies STALE or LOST, and one with a gap replies GONE."""
        if not site.dots() >= (self.done if self.off == "shown" else self.shown):
            return
        if not site.transferred <= self.done and self.off != "no gaps":
            return
        if self.off != "durable":
            site.synced = len(site.log)
        self.shown |= site.dots()
        for dot in [dot for dot in site.log if dot not in self.done][:1]:
            key = self.writes[dot][0]
            self.copy[key] = self.data(site)[key]
            self.done |= set(site.log) if self.off == "one entry" else {dot}
        self.is_wrong |= set(site.log) <= self.done and self.copy != self.data(site)

    def do(self, line: str) -> None:
        name, what = line.split(" ", 1)
        site, other = self.sites[name], self.sites["B" if name == "A" else "A"]
        self.time += 1
        if what.startswith("writes"):
            self.write(site, what[-1])
        elif what == "syncs":
            site.synced = len(site.log)
        elif what == "loses power":
            del site.log[site.synced:]
        elif what == "loses disk":
            self.sites[name] = Site(f"{name}{self.time}")
        elif what == "receives":
            site.log += [dot for dot in other.log[:other.synced] if dot not in site.dots()]
        elif what == "transfers":
            site.transferred |= set(other.log[:other.synced]) - site.dots()
        else:
            self.serve(site)


def first_failure(length: int, off: str) -> str:
    ending = ["A syncs", "B syncs", "A receives", "B receives", *["B serves"] * (length + 1)]
    # The second set of stories starts with a reader that lags behind site A.
    for start in ((), ("A writes x", "A syncs", "B receives", "A writes x")):
        for lines in product(LINES, repeat=length):
            story = Story(off)
            for line in (*start, *lines, *ending):
                story.do(line)
            if story.is_wrong:
                return "; ".join(start + lines)
    return ""


if __name__ == "__main__":
    sys.exit(not check_rules(__doc__, 4, RULES, first_failure))
