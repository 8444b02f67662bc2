# SPDX-License-Identifier: Apache-2.0
"""Stories: what happens to some servers, line by line.

    S at A: ADD x, DEL y             a client calls server A; PREPARE 1A leaves for all
    B hears PREPARE 1A               a message arrives, and its answer; 1A is A's first round
    B hears PREPARE 1A, and answers late
    A hears PROMISE 1A from B        the late answer
    B hears a copy of ACCEPT 1A.2    the message itself comes later; 1A.2 is the second ballot of 1A
    B never hears ACCEPT 1A.2        it is lost
    A tries again                    A has waited long enough
    A reconnects                     A learns that a connection had broken
    A reconnects for good            and no more faults follow, so A's later calls must get a reply
    S hears nothing                  its client too: UNCERTAIN

After each line check.py looks at all.  In the end trouble is over, and what can still happen does.
"""
import re
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from typing import Any

import events
import moves
from rules import Rules
from world import MEMBERS, World, Wrong

ACTIONS: dict[str, Callable[..., bool]] = {
    r"(\w+) at (\w): (.*)": events.call,
    r"(\w+) hears nothing": events.hears_nothing,
    r"(\w) tries again": events.tries_again,
    r"(\w) reconnects( for good)?": events.reconnects,
    r"(\w) restarts": events.restarts,
    r"(\w) loses its disk": events.loses_disk,
    r"epoch (\d) begins": events.begins,
    r"(\w) hears of epoch (\d)": events.hears_of,
    r"(\w) (never hears|hears a copy of|hears) (.*?)(, and answers late)?": events.arrives,
}


@lru_cache(maxsize=None)
def parse(line: str) -> tuple[Callable[..., bool], tuple[Any, ...]]:
    for pattern, action in ACTIONS.items():
        match = re.fullmatch(pattern, line)
        if match:
            return action, match.groups()
    raise ValueError(f"nobody can do this: {line}")


def do(world: World, line: str) -> bool:
    """False: the line was not possible, or changed nothing."""
    action, words = parse(line)
    done = action(world, *words)
    world.messages = {line: message for line, message in world.messages.items()
                      if world.counts(message)}
    world.look()
    return done


def finish(world: World) -> Iterator[str]:
    """Goes on until nothing more can happen, and tells the lines.  Each member still serves."""
    yield from settle(world)
    for name in world.members[world.epoch].split("+")[-1]:
        if name in world.servers:
            line = f"Z{name} at {name}: GET x, GET y"
            yield line
            do(world, line)
            yield from settle(world)


def settle(world: World) -> Iterator[str]:
    for _ in range(300):
        lines = moves.natural(world) or moves.patience(world)
        if not lines:
            return
        yield lines[0]
        do(world, lines[0])
    raise Wrong("it never ends")


def play(story: Iterable[str], rules: Rules,
         members: tuple[str, ...] = MEMBERS) -> tuple[str, list[str]]:
    """Says how the story fails, and which lines came by themselves; empty: it does not fail."""
    world = World(rules, members)
    rest: list[str] = []
    try:
        for line in story:
            do(world, line)
        rest.extend(finish(world))
    except Wrong as problem:
        return str(problem), rest
    return "", rest
