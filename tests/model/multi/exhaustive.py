# SPDX-License-Identifier: Apache-2.0
"""exhaustive.py [--length N] [--policy P] - all stories of up to N lines after a common beginning.

After the beginning there is a value to disagree about, a site that is behind, and an old copy of a
disk.  So three more lines find half of the rules when they are left out; cases.py has the others.
"""
import argparse
import sys
import time
from collections.abc import Iterator

from rules import POLICIES, RULES, Rules
from story import do, finish
from world import World, Wrong

# C has an old copy of its disk, A has heard all that C wrote, and B nothing.
BEGINNING = {
    "lww": ["C SET k", "C copies its disk", "C SET k", "A hears C"],
    "siblings": ["C SET k", "C copies its disk", "C SET k", "A hears C", "A VGET k"],
    "merge": ["C SET k", "C copies its disk", "B SET k", "C INCR k", "A hears C", "A VGET k"],
    "crdt": ["C INCR k", "C copies its disk", "C INCR k", "A hears C"],
}
COMMANDS = {
    "lww": ["SET k", "DEL k", "SWEEP k", "EXPIRE k 10", "MERGE k"],
    "siblings": ["SET k", "VSET k", "VDEL k"],
    "merge": ["SET k", "VSET k", "INCR k"],
    "crdt": ["SET k", "DEL k", "INCR k", "EXPIRE k 10"],
}
EVENTS = ["A hears B", "A hears C", "B hears A", "B hears C", "C hears A", "C hears B",
          "B hears only the last of A", "A settles", "B settles", "A cuts its log",
          "B asks for the state of A", "B has the state", "C is restored from its copy",
          "C may keep its writer", "time passes 20"]


class Failed(Exception):
    """The story that failed, and how."""


def stories(world: World, story: list[str], lines: list[str], length: int) -> Iterator[None]:
    """Plays each story once: those that begin alike share the world that it left."""
    for line in lines if length else []:
        after = world.copy()
        try:
            if not do(after, line):
                continue  # the story is the same without this line
            end = after.copy()
            finish(end)
        except Wrong as wrong:
            raise Failed("\n".join([*story, line, str(wrong)])) from wrong
        yield
        yield from stories(after, [*story, line], lines, length - 1)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--length", type=int, default=3)
    parser.add_argument("--policy", choices=POLICIES, action="append")
    parser.add_argument("--off", choices=RULES, action="append", default=[], metavar="RULE")
    given = parser.parse_args()
    failed = 0
    for policy in given.policy or POLICIES:
        began = time.monotonic()
        world = World(policy, Rules(given.off))
        for line in BEGINNING[policy]:
            do(world, line)
        lines = [f"{site} {name}" for site in "ABC" for name in COMMANDS[policy]] + EVENTS
        try:
            count = sum(1 for _ in stories(world, BEGINNING[policy], lines, given.length))
            print(f"{policy}: {count} stories pass, {time.monotonic() - began:.0f} s", flush=True)
        except Failed as story:
            failed = 1
            print(f"{policy}: this story fails:\n{story}")
    return failed


if __name__ == "__main__":
    sys.exit(main())
