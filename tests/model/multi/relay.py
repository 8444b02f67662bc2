# SPDX-License-Identifier: Apache-2.0
"""relay.py [--length N] - which site of a region receives a distant site's writes first.

The sites A, B and C are in one region, and the writer X is in another.  Each site chooses one
source for X's writes: X itself or a relay in the region (src/replication/multi/relay.c).  The
choice decides only where entries come from.  The main model shows that any source is safe, because
its sites receive from any site in any order.

This runs all stories of N lines, without the requests for missing entries (ASK) that would hide a
bad choice.  After each story the sites exchange their status, and X writes once more.  Each working
site must get all writes, and the last write must cross the link once.  No site may fetch a write
from X that another site of the region can provide.  Each rule is then switched off, and some story
must fail.
"""
import sys
from itertools import product

from check_rules import check_rules

RULES = {
    "lower id": "Two sites choose each other as the relay, and neither receives from the writer.",
    "one relay": "Every site receives from the writer, so a write crosses the link three times.",
    "reaches writer": "A relay that is cut off from the writer starves its region.",
    "not stalled": "A relay whose disk hangs starves its region.",
    "relay is up": "A site keeps waiting for a relay that has died.",
    "caught up": "A restarted site becomes the relay, and fetches its backlog across the link.",
    "rewind": "A new source starts at the end of its log, and skips writes that the site lacks.",
}
SITES = "ABC"
LINES = ["X writes", "all report", "all send"] + [
    f"{site} {what}" for site in "AB" for what in ("stops", "starts", "stalls", "loses X")]


class Site:
    def __init__(self) -> None:
        self.has = 0  # the number of X's writes in the log
        self.runs = self.reaches_writer = self.caught_up = True
        self.stalled = False
        self.source = "X"
        self.offers: set[str] = set()  # the sites whose last status offered X's writes
        self.cursor = 0  # the source has passed this many writes in its log


class Story:
    def __init__(self, off: str) -> None:
        self.off = off
        self.sites = {name: Site() for name in SITES}
        self.written = self.crossed = self.crossed_again = 0
        self.settle()

    def offers(self, site: Site) -> bool:
        return (site.runs and (site.caught_up or self.off == "caught up")
                and (site.reaches_writer or self.off == "reaches writer")
                and (not site.stalled or self.off == "not stalled"))

    def choose(self, name: str) -> None:
        site = self.sites[name]
        relays = {other for other in site.offers
                  if self.sites[other].runs or self.off == "relay is up"}
        if self.offers(site) and self.off != "lower id":
            relays = {other for other in relays if other < name}
        source = "X" if self.off == "one relay" else min(relays, default="X")
        if source != site.source:
            site.source = source
            site.cursor = self.log_of(source) if self.off == "rewind" else site.has

    def log_of(self, source: str) -> int:
        return self.written if source == "X" else self.sites[source].has

    def report(self) -> None:
        """Each running site sends its status to the others, and then all choose again."""
        running = {name: site for name, site in self.sites.items() if site.runs}
        for name, site in running.items():
            site.caught_up |= all(site.has >= other.has for other in running.values())
            for other in running.values():
                if other is not site:
                    (other.offers.add if self.offers(site) else other.offers.discard)(name)
        for name in running:
            self.choose(name)

    def send(self) -> None:
        for site in self.sites.values():
            direct = site.source == "X"
            linked = site.reaches_writer if direct else self.sites[site.source].runs
            if not site.runs or site.stalled or not linked or site.cursor > site.has:
                continue
            new = max(self.log_of(site.source) - site.has, 0)
            if direct:
                nearby = max((other.has for other in self.sites.values() if other.runs
                              and not other.stalled and other.reaches_writer), default=0)
                self.crossed += new
                self.crossed_again += nearby - site.has
            site.has = site.cursor = site.has + new

    def do(self, line: str) -> None:
        name, what = line.split(" ", 1)
        if what == "writes":
            self.written += 1
        elif what == "report":
            self.report()
        elif what == "send":
            self.send()
        elif what == "stops":
            self.sites[name].runs = False
        elif what == "stalls":
            self.sites[name].stalled = True
        elif what == "loses X":
            self.sites[name].reaches_writer = False
        elif not self.sites[name].runs:
            site = self.sites[name]
            site.runs, site.caught_up, site.stalled = True, False, False
            site.source, site.offers, site.cursor = "X", set(), site.has

    def settle(self) -> None:
        for _ in SITES:
            self.report()
            self.send()


def failure(lines: tuple[str, ...], off: str) -> str:
    story = Story(off)
    for line in lines:
        story.do(line)
    story.crossed_again = 0
    story.settle()
    story.crossed = 0
    story.do("X writes")
    story.settle()
    for name, site in story.sites.items():
        if site.runs and not site.stalled and site.has < story.written:
            return f"{name} never gets all writes"
    if story.crossed > 1:
        return f"a write crosses the link {story.crossed} times"
    return "a backlog crosses the link again" if story.crossed_again else ""


def first_failure(length: int, off: str) -> str:
    # The second set of stories starts with a site that is down and has missed a write.
    for start in ((), ("A stops", "X writes", "all report", "all send")):
        for lines in product(LINES, repeat=length):
            wrong = failure(start + lines, off)
            if wrong:
                return f"{'; '.join(start + lines)}: {wrong}"
    return ""


if __name__ == "__main__":
    sys.exit(not check_rules(__doc__, 3, RULES, first_failure))
