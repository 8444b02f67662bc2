# SPDX-License-Identifier: Apache-2.0
"""eviction.py [--length N] - two sites evict from a cache (src/shard/evict/evictor.h).

The cache has space for two keys, and the sites choose different victims. This runs all stories of
N lines under every conflict rule, and checks that

  - the sites converge, by entries and by merging states;
  - a key's latest write is visible unless an eviction had seen that write;
  - a site that may evict gets back to its limit, also during a partition;
  - sites that were never partitioned do not evict more than one site would.

Each rule is then switched off, and some story must fail.
"""
import sys
from itertools import product

import actions
import command
from check_rules import check_rules
from entry import Effect, Put, Remove
from rules import Rules
from sites import Site
from state import Dot, Vector, Writer, join
from world import World

LIMIT = 2
KEYS = "xyz"
POLICIES = ("crdt", "lww", "siblings", "merge")
RULES = {
    "only seen": "Under lww, an eviction deletes an older concurrent write.",
    "defer": "Both sites evict the same excess.",
    "alone": "A partitioned site exceeds its limit.",
}
LINES = [f"{site} {what}" for site in "AB" for what in ("SET x", "SET z", "evicts", "hears")]
LINES += ["partition", "heal"]


class Story:
    """Two connected sites, whose cache is full."""

    def __init__(self, policy: str, off: str) -> None:
        self.policy, self.off = policy, off
        self.world = World(policy, Rules(), "AF")
        self.sites = dict(zip("AB", self.world.sites.values()))
        self.now = 100  # ahead of the world's clock, so the model's sites forget nothing
        self.is_partitioned = self.was_partitioned = False
        self.latest: dict[str, Dot] = {}
        self.evictions: list[tuple[str, Vector]] = []
        self.wrong = ""
        for line in ("A SET x", "A SET y", "B hears"):
            self.do(line)

    def write(self, site: Site, *effects: Effect) -> Dot:
        writer = site.writer or Writer(site.name, 0)
        dot = Dot(writer, site.vector.get(writer, 0) + 1)
        self.now += 1
        site.write(dot, effects, 0, self.now)
        return dot

    def keys(self, site: Site) -> list[str]:
        return [key for key in KEYS if command.held(site, key).alive(0).parts]

    def evict(self, name: str) -> None:
        site = self.sites[name]
        is_alone = self.is_partitioned and self.off != "alone"
        may_evict = name == "A" or is_alone or self.off == "defer"
        if may_evict and len(self.keys(site)) > LIMIT:
            key = self.keys(site)["AB".index(name)]
            self.evictions.append((key, site.vector))
            if self.off == "only seen":
                self.write(site, Put(key, None))
            else:
                self.write(site, Remove(key, command.dots(command.held(site, key))))
        if self.is_partitioned and len(self.keys(site)) > LIMIT:
            self.wrong = f"{name} exceeds its limit"

    def do(self, line: str) -> None:
        name, _, what = line.partition(" ")
        if not what:
            self.is_partitioned = name == "partition"
            self.was_partitioned |= self.is_partitioned
        elif what == "evicts":
            self.evict(name)
        elif what != "hears":
            site, key = self.sites[name], what[-1]
            self.latest[key] = self.write(site, *command.set_(site, key, 1).effects)
        elif not self.is_partitioned:
            for other in self.sites.values():
                actions.hears(self.world, self.sites[name], other.name)

    def failure(self) -> str:
        """Lets the sites exchange everything, and returns what is wrong, or an empty string."""
        a, b = self.sites.values()
        merged = [join(command.held(a, key), a.vector, command.held(b, key), b.vector, self.policy,
                       a.rules) for key in KEYS]
        for line in ("heal", "A hears", "B hears"):
            self.do(line)
        if a.data != b.data or merged != [command.held(a, key) for key in KEYS]:
            return "the sites hold different data"
        for key, dot in self.latest.items():
            was_seen = any(key == evicted and seen.sees(dot) for evicted, seen in self.evictions)
            if not was_seen and key not in self.keys(a):
                return f"an eviction wins against a concurrent write of {key}"
        if not self.was_partitioned and len(self.keys(a)) < LIMIT:
            return "the sites evict more than one site would"
        return self.wrong


def first_failure(length: int, off: str) -> str:
    for lines, policy in product(product(LINES, repeat=length), POLICIES):
        if not lines[-1].endswith("evicts"):
            continue
        story = Story(policy, off if policy == "lww" or off != "only seen" else "")
        for line in lines:
            story.do(line)
        wrong = story.failure()
        if wrong:
            return f"{policy}: {'; '.join(lines)}: {wrong}"
    return ""


if __name__ == "__main__":
    sys.exit(not check_rules(__doc__, 4, RULES, first_failure))
