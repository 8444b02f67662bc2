# SPDX-License-Identifier: Apache-2.0
"""search.py [--seconds S] [--seed N] [--off RULE] - random stories over two or three shards.

One that fails is shrunk, printed and ends the search.
"""
import argparse
import random
import sys
import time

import moves
from cases import CASES
from exhaustive import without
from rules import RULES, Rules
from story import do, finish, play
from world import World, Wrong

BACKUP = [f"the backup {does} {shard}" for does in ("holds", "copies") for shard in "ABC"]
LOCKS = ["O ACQUIRE 2", "P ACQUIRE 2", "O ACQUIRE 4", "O RENEW 3", "P RENEW 1", "O RELEASE"]


def plan(draw: random.Random, shards: str) -> tuple[str, ...]:
    """Some calls of clients, and perhaps a lock, a backup, or the end of a keyspace."""
    lines = [f"{name} {call(draw, shards)}" for name in "STUVW"[:draw.randint(1, 5)]]
    if draw.random() < .3:
        lines += draw.sample(LOCKS, 4)
        lines = [line.replace(" EXEC ", f" EXEC FENCE {draw.choice('OP')}, ") for line in lines]
    if draw.random() < .2:
        lines += [line for line in BACKUP if line[-1] in shards]
    if draw.random() < .1:
        lines.append(f"{draw.choice(shards)} closes")
    return tuple(lines)


def call(draw: random.Random, shards: str) -> str:
    keys = draw.sample([f"{shard.lower()}{n}" for shard in shards for n in ("", 2)], 3)
    kind = draw.random()
    if kind < .1:
        return f"reads {keys[0]} at a replica"
    if kind < .2:
        return f"READ {', '.join(keys)}"
    if kind < .35:
        return f"{draw.choice(['ADD', 'GET'])} {keys[0]}"
    parts = ", ".join(f"{draw.choice(['ADD', 'TAKE', 'GET', 'WATCH'])} {key}"
                      for key in keys[:draw.randint(2, 3)])
    return f"{draw.choice(['NEW ', ''])}{draw.choice(['REQUEST ', ''])}EXEC {parts}"


def next_line(draw: random.Random, world: World, known: list[str], risk: float) -> str:
    """Empty: nothing can happen by itself."""
    lines = moves.natural(world)
    if known and (not lines or draw.random() < .7):
        return known.pop(0)
    if lines and world.trouble and draw.random() < risk:
        world.trouble -= 1
        lines = list(moves.troubles(world)) or lines
    return draw.choice(lines) if lines else ""


def walk(draw: random.Random, rules: Rules, shards: str) -> tuple[list[str], str]:
    """A story, and how it fails: something new, or a known case with other lines between."""
    world = World(rules, shards, draw.choice([0, 1, 2, 4, 8]))
    world.plan = plan(draw, shards)
    cases = [case for case in CASES if case.shards in shards]
    known = list(draw.choice(cases).story) if draw.random() < .5 else []
    risk = draw.choice([.02, .1, .3])
    story: list[str] = []
    try:
        while line := next_line(draw, world, known, risk):
            story.append(line)
            world.plan = without(world.plan, line)
            do(world, line)
        for line in finish(world):
            story.append(line)
    except Wrong as problem:
        return story, str(problem)
    return story, ""


def shrink(lines: list[str], rules: Rules, shards: str) -> list[str]:
    """Leaves out lines, as long as the story still fails."""
    size = len(lines)
    while size:
        for at in range(0, len(lines), size):
            shorter = lines[:at] + lines[at + size:]
            if play(shorter, rules, shards)[0]:
                lines = shorter
                break
        else:
            size //= 2
    return lines


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=10)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--off", choices=RULES, action="append", default=[], metavar="RULE")
    given = parser.parse_args()
    rules, draw = Rules(given.off), random.Random(given.seed)
    end = time.monotonic() + given.seconds
    count = 0
    while time.monotonic() < end:
        count += 1
        shards = draw.choice(["AB", "AB", "ABC"])
        story, problem = walk(draw, rules, shards)
        if problem:
            story = shrink(story, rules, shards)
            print(f"random story {count} fails: {problem}", *story, *play(story, rules, shards),
                  sep="\n    ")
            return 1
    print(f"{count} random stories end well")
    return 0


if __name__ == "__main__":
    sys.exit(main())
