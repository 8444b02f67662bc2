# SPDX-License-Identifier: Apache-2.0
"""Checks every order of the events of a resharding, up to the limits of each plan."""
import argparse
import gc
import sys
from collections import deque
from typing import NamedTuple

from events import Off, events
from rules import RULES
from world import Budget, Source, World, violation

ONE, TWO = (Source(),), (Source(), Source())
PLANS = {
    "rounds": World(Budget(writes=2, rounds=2), ONE),
    "two sources": World(Budget(), TWO),
    "transaction": World(Budget(writes=1, transactions=1), ONE),
    "failover": World(Budget(writes=1, restarts=1, failovers=1), ONE),
    "adopt": World(Budget(writes=1, failovers=1), ONE, adopts=True),
}
LONG_PLANS = {
    "two sources with a write": World(Budget(writes=1), TWO),
    "failover in two rounds": World(Budget(writes=1, rounds=2, failovers=1), ONE, adopts=True),
}


class Result(NamedTuple):
    worlds: int
    cutovers: int  # The number of worlds in which the cutover has happened.
    failure: list[str]  # The shortest failing scenario and its violation, or an empty list.


def search(first: World, off: Off) -> Result:
    origins: dict[World, tuple[str, World] | None] = {first: None}
    queue = deque([first])
    cutovers = 0
    while queue:
        world = queue.popleft()
        cutovers += world.meta[-1].is_cut_over()
        if problem := violation(world, off):
            failure = [problem]
            while (origin := origins[world]) is not None:
                failure.insert(0, origin[0])
                world = origin[1]
            return Result(len(origins), cutovers, failure)
        for description, after in events(world, off):
            if after not in origins:
                origins[after] = (description, world)
                queue.append(after)
    return Result(len(origins), cutovers, [])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--long", action="store_true", help="also run the large plans")
    parser.add_argument("--off", choices=RULES, action="append", default=[], metavar="RULE")
    given = parser.parse_args()
    gc.disable()  # The worlds have no reference cycles.
    has_failed = False
    for name, first in (PLANS | LONG_PLANS if given.long else PLANS).items():
        result = search(first, frozenset(given.off))
        print(f"{name}: {result.worlds} worlds, {result.cutovers} after the cutover",
              *result.failure, sep="\n  ", flush=True)
        has_failed |= bool(result.failure) or result.cutovers == 0
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
