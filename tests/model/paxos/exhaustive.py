# SPDX-License-Identifier: Apache-2.0
"""exhaustive.py [--plan NAME] [--more N] [--off RULE] - all that can happen to a few calls.

Calls begin and messages arrive in every order, and some things go wrong anywhere: as many as the
plan says, and N more.
"""
import argparse
import gc
import sys
import time
from collections import deque
from collections.abc import Iterator
from typing import NamedTuple

import moves
from rules import RULES, Rules
from story import do, finish
from world import MEMBERS, World, Wrong


class Plan(NamedTuple):
    trouble: int
    calls: tuple[str, ...]
    before: tuple[str, ...] = ()  # lines that begin each story
    members: tuple[str, ...] = MEMBERS[:1]


OWNER = "S at A: ADD x", "A hears PREPARE 1A", "B hears PREPARE 1A"
PLANS = {
    "write": Plan(1, ("S at A: ADD x, ADD y",)),
    "in flight": Plan(1, ("T at A: ADD x",), OWNER),
    "two writers": Plan(0, ("T at B: ADD x, ADD y",), OWNER),
    "read": Plan(0, ("R at B: GET x, GET y",), OWNER),
    "survey": Plan(0, ("R at B: SCAN x",), OWNER),
    "deadline": Plan(0, ("R at B: EXPIRED x 5, GET x",),
                     ("S at A: ADD x, EXPIRE x 5", *OWNER[1:], "A hears ACCEPT 1A.1",
                      "B hears ACCEPT 1A.1", "T at A: EXPIRE x 9", "A hears ACCEPT 1A.2")),
    "members": Plan(0, ("epoch 1 begins", "W at B: SWEEP"), OWNER, MEMBERS),
    "census": Plan(0, (), (*OWNER, "epoch 1 begins", "A hears of epoch 1", "W at B: SWEEP EMPTY"),
                   MEMBERS),
}


class Failed(Exception):
    """The story that failed, and how."""


def stories(world: World) -> Iterator[World]:
    """All worlds that can come of this one, each once."""
    seen = {hash(world.key())}  # 64 bits are enough for some million worlds
    ways: deque[tuple[World, tuple[str, ...]]] = deque([(world, ())])
    while ways:
        now, story = ways.popleft()
        yield now
        for line, after in steps(now, story):
            key = hash(after.key())
            if key not in seen:
                seen.add(key)
                ways.append((after, (*story, line)))


def steps(world: World, story: tuple[str, ...]) -> Iterator[tuple[str, World]]:
    lines = moves.natural(world) or moves.patience(world)
    if not lines:
        try:
            for _ in finish(world.copy()):
                pass
        except Wrong as problem:
            raise Failed("\n".join([*story, str(problem)])) from problem
    for line in lines:
        yield from step(world, line, story, 0)
    if world.trouble:
        for line in moves.troubles(world):
            yield from step(world, line, story, 1)


def step(world: World, line: str, story: tuple[str, ...],
         trouble: int) -> Iterator[tuple[str, World]]:
    after = world.copy()
    after.plan = without(world.plan, line)
    after.trouble -= trouble
    try:
        if do(after, line) or line in world.plan:  # what is not possible is not said
            yield line, after
    except Wrong as problem:
        raise Failed("\n".join([*story, line, str(problem)])) from problem


def without(plan: tuple[str, ...], line: str) -> tuple[str, ...]:
    at = plan.index(line) if line in plan else len(plan)
    return plan[:at] + plan[at + 1:]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--plan", choices=PLANS, action="append")
    parser.add_argument("--more", type=int, default=0, metavar="N")
    parser.add_argument("--off", choices=RULES, action="append", default=[], metavar="RULE")
    given = parser.parse_args()
    gc.disable()  # there are no cycles, and a million worlds to look for them in
    failed = 0
    for name in given.plan or PLANS:
        plan = PLANS[name]
        began = time.monotonic()
        world = World(Rules(given.off), plan.members, plan.trouble + given.more)
        for line in plan.before:
            do(world, line)
        world.plan = plan.calls
        try:
            count = sum(1 for _ in stories(world))
            print(f"{name}: {count} worlds end well, {time.monotonic() - began:.0f} s", flush=True)
        except Failed as story:
            failed = 1
            print(f"{name}: this story fails:", *plan.before, story, sep="\n")
    return failed


if __name__ == "__main__":
    sys.exit(main())
