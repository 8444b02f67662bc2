# SPDX-License-Identifier: Apache-2.0
"""exhaustive.py [--plan NAME] [--more N] [--off RULE] - all that can happen to some calls.

Calls begin, messages arrive and logs are written in every order, and some things go wrong anywhere:
as many as the plan says, and N more.
"""
import argparse
import gc
import multiprocessing
import sys
import time
from collections import deque
from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

import moves
from check import wrong
from rules import RULES, Rules
from story import do
from world import World, Wrong


class Plan(NamedTuple):
    trouble: int
    calls: tuple[str, ...]
    shards: str = "AB"
    before: tuple[str, ...] = ()  # lines that begin each story


BOTH = "S EXEC ADD a, ADD b"
PLANS = {
    "alone": Plan(2, (BOTH,)),
    "three shards": Plan(1, ("S EXEC GET a, ADD b, ADD c",), "ABC"),
    "crossing": Plan(0, ("S EXEC GET a, ADD b", "T EXEC GET b, ADD a")),
    "hub": Plan(1, (), "ABC", ("S NEW EXEC GET a, ADD b, ADD c", "A hears PREPARE S1", "A commits",
                               "B hears PREPARE S1", "B commits", "S1 dies")),
    "both ways": Plan(0, ("S NEW EXEC TAKE a, ADD b", "T NEW EXEC TAKE b, ADD a")),
    "two levels": Plan(0, ("S NEW EXEC TAKE b, ADD a", "T EXEC ADD a, ADD b")),
    "some keys": Plan(0, ("S EXEC ADD a, GET a2, ADD b", "T EXEC ADD a2, GET b, ADD b2")),
    "commands": Plan(0, (BOTH, "W ADD a", "R GET a", "Q reads a at a replica")),
    "read": Plan(0, (BOTH, "R READ a, b")),
    "watch": Plan(1, ("W ADD a", "S EXEC WATCH a, ADD b")),
    "request": Plan(1, ("S REQUEST EXEC GET a, ADD b",)),
    "close": Plan(1, (BOTH, "A closes")),
    "backup": Plan(0, (BOTH, "the backup holds A", "the backup holds B", "the backup copies A",
                       "the backup copies B", "all is restored")),
    "lock": Plan(2, ("O ACQUIRE 2", "P ACQUIRE 2", "O RENEW 4", "O ACQUIRE 2", "O RELEASE")),
    "transfer": Plan(2, ("time passes 1", "A begins a transfer", "O RENEW 3", "P ACQUIRE 2"),
                     before=("O ACQUIRE 3", "A commits")),
    "fence": Plan(0, ("P ACQUIRE 2", "time passes 2", "S EXEC FENCE O, ADD b",
                      "T EXEC FENCE P, ADD b"), before=("O ACQUIRE 2", "A commits")),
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
    lines = moves.natural(world)
    problem = "" if lines else moves.deadlock(world)
    lines = lines or moves.patience(world)
    if problem or not lines and wrong(world):
        raise Failed("\n".join([*story, problem or wrong(world)]))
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


def search(given: argparse.Namespace, name: str) -> tuple[bool, str]:
    """Checks one plan. Returns whether the plan passed, and a report."""
    plan = PLANS[name]
    began = time.monotonic()
    world = World(Rules(given.off), plan.shards, plan.trouble + given.more)
    for line in plan.before:
        do(world, line)
    world.plan = plan.calls
    try:
        count = sum(1 for _ in stories(world))
    except Failed as story:
        return False, "\n".join([f"{name}: this story fails:", *plan.before, str(story)])
    return True, f"{name}: {count} worlds end well, {time.monotonic() - began:.0f} s"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--plan", choices=PLANS, action="append")
    parser.add_argument("--more", type=int, default=0, metavar="N")
    parser.add_argument("--off", choices=RULES, action="append", default=[], metavar="RULE")
    given = parser.parse_args()
    gc.disable()  # there are no cycles, and a million worlds to look for them in
    failed = 0
    with multiprocessing.Pool(2, maxtasksperchild=1) as pool:
        for passed, report in pool.imap(partial(search, given), given.plan or PLANS):
            print(report, flush=True)
            failed |= not passed
    return failed


if __name__ == "__main__":
    sys.exit(main())
