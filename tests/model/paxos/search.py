# SPDX-License-Identifier: Apache-2.0
"""search.py [--seconds S] [--seed N] [--off RULE] - random stories of three to five servers.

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
from world import MEMBERS, World, Wrong

CHANGES = (MEMBERS, ("ABC", "ABC+ABCD", "ABCD", "ABCD+ABCDE", "ABCDE"),
           ("ABCD", "ABCD+ABC", "ABC", "ABC+BCD", "BCD"))


def plan(draw: random.Random, members: tuple[str, ...]) -> tuple[str, ...]:
    """Some calls of clients, and perhaps a change of members or two."""
    lines = [f"{name} at {draw.choice(members[0])}: {call(draw)}"
             for name in "STUVX"[:draw.randint(2, 5)]]
    for epoch in range(1, draw.choice([1, 1, 2, len(members)]), 2):
        sweep = draw.choice(["SWEEP", "SWEEP EMPTY"])
        lines += [f"epoch {epoch} begins", f"W{epoch} at {draw.choice(members[-1])}: {sweep}"]
    return tuple(lines)


def call(draw: random.Random) -> str:
    verbs = draw.choice([["GET"], ["SCAN"], ["SET", "ADD", "DEL", "GET"], ["ADD"],
                         ["SET", "DEL"], ["EXPIRE 5", "SET", "EXPIRED 5"]])
    parts = []
    for key in draw.sample("xy", draw.randint(1, 2)):
        verb, *deadline = draw.choice(verbs).split()
        parts.append(" ".join([verb, key, *deadline]))
        if verb == "EXPIRED":
            parts.append(f"GET {key}")
    return ", ".join(parts)


def next_line(draw: random.Random, world: World, known: list[str], risk: float) -> str:
    """Empty: nothing can happen by itself."""
    lines = moves.natural(world)
    if known and (not lines or draw.random() < .7):
        return known.pop(0)
    if lines and world.trouble and draw.random() < risk:
        world.trouble -= 1
        lines = list(moves.troubles(world))
    return draw.choice(lines) if lines else ""


def walk(draw: random.Random, rules: Rules, members: tuple[str, ...]) -> tuple[list[str], str]:
    """A story, and how it fails: something new, or a known case with other lines between."""
    world = World(rules, members, draw.choice([0, 1, 2, 4, 8]))
    world.plan = plan(draw, members)
    known = list(draw.choice(CASES).story) if CASES and draw.random() < .3 else []
    known = [line.removesuffix(" for good") for line in known]  # Further faults may follow.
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


def shrink(lines: list[str], rules: Rules, members: tuple[str, ...]) -> list[str]:
    """Leaves out lines, as long as the story still fails."""
    size = len(lines)
    while size:
        for at in range(0, len(lines), size):
            shorter = lines[:at] + lines[at + size:]
            if play(shorter, rules, members)[0]:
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
        members = draw.choice(CHANGES)
        story, problem = walk(draw, rules, members)
        if problem:
            story = shrink(story, rules, members)
            print(f"random story {count} of members {' '.join(members)} fails:", *story,
                  *play(story, rules, members), sep="\n    ")
            return 1
    print(f"{count} random stories end well")
    return 0


if __name__ == "__main__":
    sys.exit(main())
