# SPDX-License-Identifier: Apache-2.0
"""Stories: what happens to some calls, line by line.

    S EXEC ADD a, ADD b          a client calls; PREPARE S1 leaves for A and B
    A hears PREPARE S1           a message arrives; `A never hears PREPARE S1`: it is lost
    A commits                    a majority has A's log
    A gets a new leader          the entries that were not committed are lost
    A asks B about S1            A is in doubt

In the end all trouble is over, and what can still happen does.  Then check.py looks at what is
left.
"""
import re
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from typing import Any

import clients
import events
import moves
from check import wrong
from rules import Rules
from world import World, Wrong

ACTIONS: dict[str, Callable[..., bool]] = {
    r"(\w+) (NEW )?(REQUEST )?((?:EXEC|GET|ADD) .*)": clients.call,
    r"(\w+) READ (.*)": clients.read,
    r"(\w+) reads (\w+)": clients.reads,
    r"(\w+) checks (\w+)": clients.checks,
    r"(\w+) reads (\w+) at a replica": clients.replica_reads,
    r"(\w+) repeats": clients.repeats,
    r"(\w+) hears nothing": clients.hears_nothing,
    r"(\w+) dies": clients.dies,
    r"(\w+) (ACQUIRE|RENEW|RELEASE)(?: (\d+))?( at the deposed leader)?": clients.lock,
    r"time passes (\d+)": events.passes,
    r"(\w) commits": events.commits,
    r"(\w) gets a new leader(?: that keeps (\d))?": events.new_leader,
    r"(\w) begins a transfer": events.begins_transfer,
    r"(\w) transfers leadership": events.transfers,
    r"the deposed leader of (\w) refuses (\w+)": events.deposed_refuses,
    r"(\w) asks (\w) about (\w+)": events.asks,
    r"(\w) asks the deposed leader of (\w) about (\w+)": events.asks_deposed,
    r"(\w) forgets (\w+)": events.forgets,
    r"(\w) lets (\w+) wait no longer": events.waits_no_longer,
    r"(\w) drops the reservation of (\w+)": events.drops_reservation,
    r"(\w) closes": events.closes,
    r"(\w) is gone": events.is_gone,
    r"the backup holds (\w)": events.holds,
    r"the backup copies (\w)": events.copies,
    r"the backup is given up": events.end_backup,
    r"all is restored": events.restored,
}


@lru_cache(maxsize=None)
def parse(line: str) -> tuple[Callable[..., bool], tuple[Any, ...]]:
    for pattern, action in ACTIONS.items():
        match = re.fullmatch(pattern, line)
        if match:
            return action, match.groups()
    raise ValueError(f"nobody can do this: {line}")


def do(world: World, line: str) -> bool:
    heard = re.sub(" (never hears|hears a copy of) ", " hears ", line)
    if " hears " in heard and not heard.endswith(" nothing"):
        world.calm &= heard == line
        return events.arrives(world, heard, line)
    action, words = parse(line)
    world.calm &= action in (clients.call, events.commits)
    return action(world, *words)


def finish(world: World) -> Iterator[str]:
    """Goes on until nothing more can happen, and tells the lines."""
    for _ in range(500):
        lines = moves.natural(world)
        if not lines and moves.deadlock(world):
            raise Wrong(moves.deadlock(world))
        lines = lines or moves.patience(world)
        if not lines:
            break
        yield lines[0]
        do(world, lines[0])
    else:
        raise Wrong("it never ends")
    problem = wrong(world)
    if problem:
        raise Wrong(problem)


def play(story: Iterable[str], rules: Rules, shards: str = "AB") -> tuple[str, list[str]]:
    """Says how the story fails, and which lines came by themselves; empty: it does not fail."""
    world = World(rules, shards)
    rest: list[str] = []
    try:
        for line in story:
            do(world, line)
        rest.extend(finish(world))
    except Wrong as problem:
        return str(problem), rest
    return "", rest
