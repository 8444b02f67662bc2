# SPDX-License-Identifier: Apache-2.0
"""expiry.py [--length N] - a collection that expires at one site while another extends its TTL.

The key HEAD holds the collection's TTL; every other key is an element.  A site that adds to an
expired collection hides the old elements by giving them an expiry time.  A site that also has a
concurrent extension restores them (src/shard/multi/site_expiry.c).

This runs all stories of N lines.  It checks that the sites converge, and that the old element
survives exactly if it should.  Each rule is then switched off, and some story must fail.
"""
import sys
from collections.abc import Iterator
from itertools import product
from typing import NamedTuple

import actions
import command
from check_rules import check_rules
from entry import Effect, Expire, Put, Remove
from rules import Rules
from sites import Site
from state import FOREVER, Dot, Writer
from world import World

HEAD, OLD = "head", "old"
RULES = {
    "hide": "The old elements are removed for good, although an extension is on its way.",
    "same collection": "The TTL of the new collection restores the elements of the old one.",
    "long enough": "An extension that had ended before the new write restores the old elements.",
    "delete hidden": "An extension restores elements that a client has deleted since.",
}
LINES = [f"{site} {what}" for site in "AB"
         for what in ("ADD", "EXPIRE 30", "PERSIST", "DEL", "hears")] + ["time passes"]


class Head(NamedTuple):
    begun: int
    until: int


class Story:
    """Two sites with equal clocks, and a collection with the element OLD that expires soon."""

    def __init__(self, off: str) -> None:
        self.off = off
        self.world = World("crdt", Rules(), "AF")
        self.sites = dict(zip("AB", self.world.sites.values()))
        self.now = 100  # ahead of the world's clock, so the model's sites forget nothing
        self.heads: list[Head] = []  # the value of a head's version is an index into this list
        self.extended_until = 0  # by a site that showed OLD
        self.hidden_at = FOREVER
        self.deleted = False
        a = self.sites["A"]
        self.write(a, Put(OLD, 1), self.put_head(a, Head(self.now, self.now + 10)))
        self.hear(self.sites["B"])

    def write(self, site: Site, *effects: Effect) -> None:
        writer = site.writer or Writer(site.name, 0)
        self.now += 1
        site.write(Dot(writer, site.vector.get(writer, 0) + 1), effects, 0, self.now)

    def heads_at(self, site: Site) -> list[Head]:
        return [self.heads[v.value or 0] for v in command.held(site, HEAD).versions]

    def put_head(self, site: Site, head: Head) -> Put:
        self.heads.append(head)
        return Put(HEAD, len(self.heads) - 1, command.dots(command.held(site, HEAD)))

    def elements(self, site: Site) -> list[str]:
        """Returns the elements that are not hidden."""
        return sorted(key for key, item in site.data.items()
                      if key != HEAD and item.alive(FOREVER - 1).parts)

    def exists(self, site: Site) -> bool:
        return any(head.until > self.now for head in self.heads_at(site))

    def set_expiry(self, site: Site, key: str, at: int) -> Iterator[Effect]:
        item = command.held(site, key)
        for part in item.parts:
            yield Expire(key, part.dot, at, frozenset(d.dot for d in item.deadlines))

    def remove(self, site: Site, keys: list[str]) -> list[Effect]:
        return [Remove(key, command.dots(command.held(site, key))) for key in keys]

    def add(self, site: Site) -> None:
        effects: list[Effect] = [Put(f"new {self.now}", 1)]
        if not self.exists(site):
            old = self.elements(site)
            until = max((head.until for head in self.heads_at(site)), default=0)
            if OLD in old:
                self.hidden_at = min(self.hidden_at, self.now + 1)
            effects += self.remove(site, old) if self.off == "hide" else [
                effect for key in old for effect in self.set_expiry(site, key, until)]
            effects.append(self.put_head(site, Head(self.now + 1, FOREVER)))
        self.write(site, *effects)

    def expire(self, site: Site, until: int) -> None:
        if not self.exists(site):
            return
        if OLD in self.elements(site):
            self.extended_until = max(self.extended_until, until)
        begun = max(head.begun for head in self.heads_at(site))
        self.write(site, self.put_head(site, Head(begun, until)))

    def delete(self, site: Site) -> None:
        if not self.exists(site):
            return
        self.deleted = True
        keys = self.elements(site) + [HEAD] if self.off == "delete hidden" else list(site.data)
        self.write(site, *self.remove(site, keys))

    def covers(self, head: Head, expired: int, hidden: int) -> bool:
        return (head.begun <= expired or self.off == "same collection") and \
            (head.until >= hidden or self.off == "long enough")

    def hear(self, site: Site) -> None:
        """Receives the other site's writes, then restores the elements that a TTL covers."""
        for other in self.sites.values():
            actions.hears(self.world, site, other.name)
        for key, item in sorted(site.data.items()):
            if any(d.at == item.until(d.of) < FOREVER and self.covers(head, d.at, d.time)
                   for d in item.deadlines for head in self.heads_at(site)):
                self.write(site, *self.set_expiry(site, key, FOREVER))

    def do(self, line: str) -> None:
        name, what, *number = line.split()
        if name == "time":
            self.now += 21
        elif what == "ADD":
            self.add(self.sites[name])
        elif what == "DEL":
            self.delete(self.sites[name])
        elif what == "hears":
            self.hear(self.sites[name])
        else:
            self.expire(self.sites[name], self.now + int(number[0]) if number else FOREVER)

    def failure(self, ttl_writes: int) -> str:
        """Lets the sites exchange everything, and returns what is wrong, or an empty string."""
        a, b = self.sites.values()
        for site in (a, b) * 3:
            self.hear(site)
        if a.data != b.data:
            return "the sites hold different data"
        survives = OLD in self.elements(a)
        should = not self.deleted and (self.hidden_at == FOREVER or
                                       self.extended_until >= self.hidden_at)
        if survives and not should:
            return "the old element comes back"
        # A second TTL write may have shortened the extension again.
        return "the old element is lost" if should and not survives and ttl_writes < 2 else ""


def first_failure(length: int, off: str) -> str:
    for lines in product(LINES, repeat=length):
        if "time passes" not in lines[:-1] or not any("ADD" in line for line in lines):
            continue  # nothing is hidden
        story = Story(off)
        for line in lines:
            story.do(line)
        wrong = story.failure(sum("EXPIRE" in line or "PERSIST" in line for line in lines))
        if wrong:
            return f"{'; '.join(lines)}: {wrong}"
    return ""


if __name__ == "__main__":
    sys.exit(not check_rules(__doc__, 4, RULES, first_failure))
