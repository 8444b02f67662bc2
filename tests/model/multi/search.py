# SPDX-License-Identifier: Apache-2.0
"""search.py [--policy P] [--seconds S] [--seed N] [--off RULE] - random stories.

One that fails is shrunk, printed and ends the search.
"""
import argparse
import random
import sys
import time
from collections.abc import Iterator

from cases import CASES
from rules import POLICIES, RULES, Rules
from story import play

COMMANDS = {
    "lww": ["SET", "SET", "DEL", "DEL", "CLEAR", "SWEEP", "INCR", "MERGE", "MERGE"],
    "siblings": ["SET", "VGET", "VSET", "VSET", "VDEL", "DEL", "MERGE"],
    "merge": ["SET", "VGET", "VSET", "INCR", "DEL"],
    "crdt": ["SET", "DEL", "INCR", "INCR", "INCR"],
}
DISKS = ["copies its disk", "copies its disk", "restarts", "is restored from its copy",
         "is restored from its copy", "may keep its writer", "may keep its writer", "cuts its log"]
MEMBERS = ["is removed", "adds a site", "follows the next list", "follows the next list",
           "follows the next list", "readmits B", "readmits C"]


def line(draw: random.Random, policy: str, sites: str, trouble: list[str]) -> str:
    site, other = draw.sample(sites, 2)
    kind = draw.random()
    if kind < .32:
        return f"{site} {client(draw, policy)}"
    if kind < .36:
        return f"{site} hears one of {other}"
    if kind < .62:
        return f"{site} hears {other}"
    if kind < .72:
        return f"{site} settles"
    if kind < .76:
        return f"{site} hears a beat of {other}"
    if kind < .80:
        return f"time passes {draw.choice([1, 1, 5, 20])}"
    if kind < .88:
        return draw.choice([f"{site} takes the state of {other}",
                            f"{site} asks for the state of {other}", f"{site} has the state"])
    return f"{site} {draw.choice(trouble)}"


def client(draw: random.Random, policy: str) -> str:
    key = draw.choice("kkj")
    if draw.random() < .2:
        return draw.choice([f"EXPIRE {key} 6", f"EXPIRE {key} 30", f"PERSIST {key}"])
    if draw.random() < .15:
        return f"MULTI {draw.choice(['SET', 'INCR', 'DEL'])} j, SET k"
    return f"{draw.choice(COMMANDS[policy])} {key}"


def story(draw: random.Random, policy: str) -> list[str]:
    """Something new, or a known case with other lines between.

    Some trouble needs ten lines in the right order, which chance alone hardly ever writes.
    """
    sites, trouble = draw.choice([("ABC", DISKS), ("ABC", DISKS), ("ABCDE", MEMBERS),
                                  ("ABCDE", DISKS + MEMBERS)])
    if draw.random() < .4:
        return [line(draw, policy, sites, trouble) for _ in range(draw.choice([10, 20, 40]))]
    lines = list(draw.choice(CASES).story)
    for _ in range(draw.choice([1, 2, 4, 8])):
        at = draw.randrange(len(lines) + 1)
        lines[at:at + draw.randrange(2)] = [line(draw, policy, sites, trouble)]
    return lines


def shrink(lines: list[str], policy: str, rules: Rules) -> list[str]:
    """Leaves out lines, and commands of a MULTI, as long as the story still fails."""
    size = len(lines)
    while size:
        for shorter in simpler(lines, size):
            if play(shorter, policy, rules):
                lines = shorter
                break
        else:
            size //= 2
    return lines


def simpler(lines: list[str], size: int) -> Iterator[list[str]]:
    for at in range(0, len(lines), size):
        yield lines[:at] + lines[at + size:]
        site, _, commands = lines[at].partition(" MULTI ")
        for command in commands.split(", ") if commands else []:
            yield lines[:at] + [f"{site} {command}"] + lines[at + 1:]


def search(policy: str, rules: Rules, seconds: float, seed: int) -> tuple[int, list[str]]:
    """The number of stories, and the first that fails."""
    draw = random.Random(seed)
    end = time.monotonic() + seconds
    count = 0
    while time.monotonic() < end:
        count += 1
        lines = story(draw, policy)
        if play(lines, policy, rules):
            return count, shrink(lines, policy, rules)
    return count, []


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--policy", choices=POLICIES, action="append")
    parser.add_argument("--seconds", type=float, default=10, help="for each policy")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--off", choices=RULES, action="append", default=[], metavar="RULE")
    given = parser.parse_args()
    rules = Rules(given.off)
    failed = 0
    for policy in given.policy or POLICIES:
        count, lines = search(policy, rules, given.seconds, given.seed)
        print(f"{policy}: {count} random stories" + (", and this one fails:" if lines else ""))
        if lines:
            failed = 1
            print("".join(f"    {line}\n" for line in lines) + play(lines, policy, rules))
    return failed


if __name__ == "__main__":
    sys.exit(main())
