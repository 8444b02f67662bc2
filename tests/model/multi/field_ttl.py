# SPDX-License-Identifier: Apache-2.0
"""field_ttl.py [--length N] - the TTL of one hash field that two sites write.

A TTL belongs to the versions and counter rows that its writer had seen, and the field has the
longest TTL of all its parts (src/shard/multi/site_field_ttl.c).

This runs all stories of N lines under every conflict rule. It checks that the sites converge, by
entries and by merging states, that the field has the expected TTL, and that nothing is left of an
expired field. Each rule is then switched off, and some story must fail.
"""
import sys
from itertools import product
from typing import NamedTuple

import actions
import command
from check_rules import check_rules
from entry import Add, Effect, Expire, Put, Remove
from rules import Rules
from sites import Site
from state import FOREVER, Dot, Item, Vector, Writer, join
from world import World

KEY = "field"
POLICIES = ("crdt", "lww", "siblings", "merge")
RULES = {
    "longest": "Under lww, the later of two TTLs wins although it is shorter.",
    "all parts": "A concurrent HSET expires with the value that it has not seen.",
    "repeat": "An increment removes the TTL.",
    "start again": "An increment adds to the expired value.",
    "wait": "The cleanup removes the field although an extension is on its way.",
}
LINES = [f"{site} {what}" for site in "AB" for what in
         ("HSET", "HINCRBY", "HEXPIRE 90", "HEXPIRE 15", "HPERSIST", "HDEL", "hears", "cleans")]
LINES.append("time passes")


class Command(NamedTuple):
    """A command that changed the field, as the oracle sees it."""
    name: str
    dot: Dot
    seen: Vector
    until: int


class Story:
    """Two sites with equal clocks, and a field that expires soon."""

    def __init__(self, policy: str, off: str) -> None:
        self.policy, self.off = policy, off
        self.world = World(policy, Rules(), "AF")
        self.sites = dict(zip("AB", self.world.sites.values()))
        self.now = 100  # ahead of the world's clock, so the model's sites forget nothing
        self.commands: list[Command] = []
        self.wrong = ""
        self.write(self.sites["A"], Put(KEY, 1))
        self.do("A HEXPIRE 10")
        self.do("B hears")

    def next_dot(self, site: Site) -> Dot:
        writer = site.writer or Writer(site.name, 0)
        return Dot(writer, site.vector.get(writer, 0) + 1)

    def write(self, site: Site, *effects: Effect) -> None:
        self.now += 1
        site.write(self.next_dot(site), effects, 0, self.now)

    def field(self, site: Site) -> Item:
        """Returns the parts that have a value, whether or not the field has expired."""
        return command.held(site, KEY).alive(0)

    def until(self, site: Site) -> int:
        """Returns the field's expiry time, or 0 if the field is not stored."""
        item = self.field(site)
        times = [item.own_until(part.dot) for part in item.parts]
        if self.off == "all parts":
            times = [time for time in times if time < FOREVER] or times
        return max(times, default=0)

    def removal(self, site: Site, by_client: bool) -> list[Effect]:
        item = command.held(site, KEY)
        if self.policy == "lww" and by_client:
            return [Put(KEY, None)]
        return [*command.take_rows(item, KEY), Remove(KEY, command.dots(item))]

    def set_ttl(self, site: Site, until: int) -> None:
        item = self.field(site)
        replaced = frozenset(d.dot for d in item.deadlines)
        self.write(site, *(Expire(KEY, part.dot, until, replaced, self.off != "longest")
                           for part in item.parts))

    def increment(self, site: Site) -> None:
        expected = self.until(site)
        if expected <= self.now:
            expected = FOREVER
            if self.off != "start again":
                self.write(site, *self.removal(site, False))
            if self.field(site).parts:
                self.wrong = "an increment adds to the expired value"
        dot = self.next_dot(site)
        row = next((row for row in self.field(site).rows if row.writer == dot.writer), None)
        if self.policy != "crdt":
            self.write(site, *command.set_(site, KEY, 2).effects)
        else:
            self.write(site, Add(KEY, row.since, row.sum + 1) if row else Add(KEY, dot.n, 1))
        if self.until(site) != expected and self.off != "repeat":
            self.set_ttl(site, expected)
        if self.until(site) != expected:
            self.wrong = "an increment changes the TTL"

    def clean(self, site: Site) -> None:
        """Removes the field if it has expired and no extension can still arrive."""
        is_stable = all(site.vector.covers(other.vector) for other in self.sites.values())
        if 0 < self.until(site) <= self.now and (is_stable or self.off == "wait"):
            self.write(site, *self.removal(site, False))

    def run_command(self, site: Site, name: str, until: int) -> None:
        if name[:4] not in ("HSET", "HINC") and self.until(site) <= self.now:
            return
        self.commands.append(Command(name, self.next_dot(site), site.vector, until))
        if name == "HSET":
            self.write(site, *command.set_(site, KEY, 5).effects)
        elif name == "HINCRBY":
            self.increment(site)
        elif name == "HDEL":
            self.write(site, *self.removal(site, True))
        else:
            self.set_ttl(site, until)

    def do(self, line: str) -> None:
        name, what, *number = line.split()
        if name == "time":
            self.now += 21
        elif what == "hears":
            for other in self.sites.values():
                actions.hears(self.world, self.sites[name], other.name)
        elif what == "cleans":
            self.clean(self.sites[name])
        else:
            until = self.now + int(number[0]) if number else FOREVER
            self.run_command(self.sites[name], what, until)

    def expected_until(self) -> int | None:
        """Returns the expiry time that the commands alone imply, or None for no claim."""
        names = {c.name for c in self.commands}
        last = [c for c in self.commands
                if not any(other.seen.sees(c.dot) for other in self.commands)]
        if names <= {"HEXPIRE", "HPERSIST"}:
            return max(c.until for c in last)
        if self.policy != "lww" and any(c.name == "HSET" for c in last):
            return FOREVER
        return None

    def failure(self) -> str:
        """Lets the sites exchange everything, and returns what is wrong, or an empty string."""
        a, b = self.sites.values()
        merged = join(command.held(a, KEY), a.vector, command.held(b, KEY), b.vector, self.policy,
                      a.rules)
        self.do("A hears")
        self.do("B hears")
        if a.data != b.data or merged != command.held(a, KEY):
            return "the sites hold different data"
        expected = self.expected_until()
        if expected is not None and max(expected, self.now) != max(self.until(a), self.now):
            return f"the field expires at {self.until(a)} instead of {expected}"
        has_ttl = self.until(a) < FOREVER
        self.now += 1000
        self.do("A cleans")
        self.do("B hears")
        return "the expired field stays" if has_ttl and self.field(b).parts else self.wrong


def first_failure(length: int, off: str) -> str:
    for lines, policy in product(product(LINES, repeat=length), POLICIES):
        story = Story(policy, off)
        for line in lines:
            story.do(line)
        wrong = story.failure()
        if wrong:
            return f"{policy}: {'; '.join(lines)}: {wrong}"
    return ""


if __name__ == "__main__":
    sys.exit(not check_rules(__doc__, 3, RULES, first_failure))
