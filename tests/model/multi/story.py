# SPDX-License-Identifier: Apache-2.0
"""Stories: what happens to some sites, line by line.

A line has a site, what it does, and with which site or key; actions.py lists all that can happen.

    A SET k                      A MULTI SET j, DEL k
    B hears A                    B takes what A has in its log, as far as it may
    time passes 10

After each line its site is compared with what the oracle says.  In the end everybody hears
everybody.
"""
from collections.abc import Iterable
from functools import lru_cache

from actions import (ACTIONS, COMMANDS, Action, follows, has_state, hears, hears_beat, sweeps,
                     takes_state, write)
from rules import Rules
from sites import MAX_CLOCK_SKEW
from state import CLEARED, Item, left_behind
from world import World, Wrong


@lru_cache(maxsize=None)
def parse(line: str) -> tuple[str, Action, tuple[str, ...]]:
    """The site, its action, and the other words."""
    subject, rest = line.split(" ", 1)
    if rest.split()[0] in COMMANDS:
        return subject, write, tuple(rest.split())
    for name in sorted(ACTIONS, key=len, reverse=True):
        if rest == name or rest.startswith(name + " "):
            return subject, ACTIONS[name], tuple(rest.removeprefix(name).split())
    raise ValueError(f"nobody can do this: {line}")


def do(world: World, line: str) -> bool:
    """False: the line was not possible, or changed nothing."""
    if line.startswith("time passes "):
        world.now += int(line.split()[-1])
        return True
    subject, action, words = parse(line)
    site = world.sites.get(subject)
    if site is None or site not in world.present():
        return False
    before = site.seen
    done = action(world, site, *words)
    if not before <= site.seen:
        raise Wrong(f"{site.name} has lost what it had seen")
    if done:
        world.check(world.sites[subject])
    return done


def finish(world: World) -> None:
    """All trouble ends, and everybody hears everybody: then all hold the same, and no residue."""
    for _ in range(12):
        catch_up(world)
        for site in world.present():
            world.check(site)
        if not differences(world):
            return
        world.now += 3 * MAX_CLOCK_SKEW
        for site in world.present():
            for other in world.present():
                hears_beat(world, site, other.name)
    raise Wrong(differences(world))


def catch_up(world: World) -> None:
    for site in world.present():
        while follows(world, site):
            pass
        has_state(world, site)
        sweeps(world, site)
    for site in world.present():
        for other in world.present():
            hears(world, site, other.name)
    for site in world.present():
        for other in world.present():
            if not site.ready or other.ready and not site.vector.covers(other.vector):
                takes_state(world, site, other.name)


def differences(world: World) -> str:
    """Says why the world is not at rest; empty: it is."""
    first, *others = world.present()
    for site in others:
        if site.vector != first.vector:
            return f"{site.name} never catches up with {first.name}"
        if site.seen != first.seen:
            return f"{first.name} and {site.name} have equal vectors, and have not seen the same"
        if site.data != first.data:
            return f"{first.name} and {site.name} have seen the same, and hold other data"
    for site in world.present():
        if site.due or site.log:
            return f"{site.name} never forgets what is of no use"
    for mark in world.oracle.says(first.seen).get(CLEARED, Item()).versions:
        for key in left_behind(first.data, mark):
            return f"{key} outlives a later DEL of its collection"
    return ""


def play(story: Iterable[str], policy: str, rules: Rules) -> str:
    """Says how the story fails; empty: it does not."""
    world = World(policy, rules)
    try:
        for line in story:
            do(world, line)
        finish(world)
    except Wrong as wrong:
        return str(wrong)
    return ""
