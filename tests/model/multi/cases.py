# SPDX-License-Identifier: Apache-2.0
"""cases.py - for each rule a story that needs it, and what users are told of conflicts.

A story of a rule ends well with all rules and fails without that one, and no line can be left out.
"""
import sys
from typing import NamedTuple

from rules import RULES, Rules
from state import Item, shown
from story import catch_up, do, play
from world import World


class Case(NamedTuple):
    rule: str
    policy: str
    told: str
    story: list[str]


CASES = [
    Case("new writer", "crdt",
         "A increments, is restored from an older copy, and increments again. B has heard of the"
         " first one only, and takes the second for the same.",
         ["A copies its disk", "A INCR k", "B hears A", "A is restored from its copy",
          "A INCR k"]),
    Case("asked writer", "crdt",
         "The same, but the copy knows its writer and would like to keep it.",
         ["A INCR k", "A copies its disk", "A INCR k", "B hears A", "A is restored from its copy",
          "A may keep its writer", "A INCR k"]),
    Case("whole entry", "lww",
         "A sets two keys in a MULTI. B gets the first one.",
         ["A MULTI SET j, SET k"]),
    Case("no holes", "lww",
         "A sets j, then k. B hears only of k, and says that it has both.",
         ["A SET j", "A SET k", "B hears only the last of A"]),
    Case("causal order", "crdt",
         "A sets k; B has heard it and deletes k. C hears the delete first.",
         ["A SET k", "B hears A", "B DEL k", "C hears only the last of B"]),
    Case("later time", "lww",
         "B, whose clock is ahead, sets k. A has heard it and sets k again.",
         ["B SET k", "A hears B", "A SET k"]),
    Case("named dots", "siblings",
         "A and B set k, and have not heard of each other. Each write removes the other one.",
         ["A SET k", "B SET k"]),
    Case("join by vectors", "crdt",
         "B has k from A, and deletes it. Then it takes the state of A.",
         ["A SET k", "B hears A", "B DEL k", "B takes the state of A"]),
    Case("latest", "lww",
         "A and B set k, and have not heard of each other. Each ends with the other's value.",
         ["A SET k", "B SET k"]),
    Case("all versions", "crdt",
         "A and B set k. A hears of B's, which is later, and drops its own; C knows only B's and"
         " deletes it.",
         ["A SET k", "B SET k", "C hears B", "C DEL k"]),
    Case("row since", "crdt",
         "A increments, deletes k and increments again: a new row.",
         ["A INCR k", "A DEL k", "A INCR k"]),
    Case("row gone", "crdt",
         "B deletes a counter, while A adds to it once more.",
         ["A INCR k", "B hears A", "B DEL k", "A INCR k"]),
    Case("settled there", "crdt",
         "B deletes A's counter, and forgets the row before A has heard of it. A adds to the row.",
         ["A INCR k", "B hears A", "B DEL k", "B settles", "A INCR k"]),
    Case("settled here", "lww",
         "C sets k. A, which has not heard of it, sets and deletes k, and forgets the delete when B"
         " and C have it. Then it hears of C's write.",
         ["C SET k", "A SET k", "A DEL k", "B hears A", "C hears A", "A settles"]),
    Case("settled clocks", "lww",
         "B's clock is ahead. It deletes k, all hear it, and B forgets it. A is restored from an"
         " older copy and sets k, at a time before the delete.",
         ["A copies its disk", "B SET k", "B DEL k", "A hears B", "C hears B", "time passes 2",
          "B hears a beat of A", "B hears a beat of C", "A is restored from its copy", "A SET k"]),
    Case("arrival", "crdt",
         "C gives k a short life, and B hears of it when it is over. A has not heard of it, and"
         " gives k a longer one.",
         ["C SET k", "A hears C", "C EXPIRE k 10", "time passes 40", "B hears a beat of A",
          "time passes 20", "B hears C", "B hears a beat of A", "B hears a beat of C",
          "A EXPIRE k 30"]),
    Case("arrival", "crdt",
         "B makes its mark, and then deletes A's counter. All have the additions when the mark"
         " settles, but A has not heard of the delete, and adds to its row.",
         ["A INCR k", "B hears A", "C hears A", "B hears a beat of A", "time passes 20", "B DEL k",
          "B hears a beat of A", "B hears a beat of C", "A INCR k"]),
    Case("checkpoints", "crdt",
         "B takes the state of A, and sets k while it comes.",
         ["A SET k", "B asks for the state of A", "B SET k"]),
    Case("replay", "crdt",
         "B takes the state of A, and sets k while it comes.",
         ["B asks for the state of A", "B SET k", "B has the state"]),
    Case("same members", "lww",
         "C sets k and is removed. A knows that, and forgets its own delete of k; B does not know"
         " it, and passes C's write on.",
         ["C SET k", "A SET k", "A DEL k", "B hears A", "C is removed", "A follows the next list",
          "A settles", "B hears C"]),
    Case("same start", "crdt",
         "A tells that it has written. Then it is restored from an older copy, and nobody has that"
         " write.",
         ["A copies its disk", "A SET k", "B settles", "A is restored from its copy", "B SET k"]),
    Case("removed", "lww",
         "C sets k and is removed. A and B forget a delete of k; then A hears of C's write.",
         ["C SET k", "A SET k", "A DEL k", "B hears A", "C is removed", "A follows the next list",
          "B follows the next list", "A settles", "A hears C"]),
    Case("joiner waits", "lww",
         "A deletes k, all hear it, and A forgets it. D joins with a slow clock, and sets k before"
         " it has heard anything.",
         ["A SET k", "A DEL k", "B hears A", "C hears A", "time passes 2", "A hears a beat of B",
          "time passes 5", "A hears a beat of C", "A adds a site", "D SET k"]),
    Case("obsolete replaced", "crdt",
         "C increments k and is removed. A deletes k, and forgets the delete. C is added again with"
         " its old data, and adds to its row.",
         ["C INCR k", "A hears C", "C is removed", "A follows the next list",
          "B follows the next list", "A DEL k", "B hears A", "A settles", "A readmits C",
          "C INCR k"]),
    Case("obsolete ignored", "lww",
         "C sets k and is removed. A forgets a delete of k. C is added again, and sends its write"
         " before it learns of that.",
         ["C SET k", "A SET k", "A DEL k", "B hears A", "C is removed", "A follows the next list",
          "B follows the next list", "A settles", "A readmits C", "A follows the next list",
          "A hears C"]),
    Case("all deadlines", "crdt",
         "A and B give k a deadline each. C knows only A's, which is longer, and replaces it by a"
         " short one. So B's holds.",
         ["A SET k", "B hears A", "A EXPIRE k 40", "B EXPIRE k 10", "C hears A", "C EXPIRE k 5"]),
    Case("skew", "crdt",
         "The time of k is over at A, B and C, and A frees it. D joins with a slow clock, gets k"
         " from B, and shows it.",
         ["A SET k", "A EXPIRE k 10", "B hears A", "C hears A", "time passes 11",
          "A hears a beat of B", "time passes 5", "A hears a beat of C", "A adds a site"]),
    Case("newest list", "lww",
         "C sets k and is removed. A and B forget a delete of k. A is restored from a copy that"
         " does not know of the removal, and hears of C's write.",
         ["C SET k", "A SET k", "A DEL k", "A copies its disk", "B hears A", "C is removed",
          "A follows the next list", "B follows the next list", "B settles",
          "A is restored from its copy", "A hears C"]),
    Case("time of value", "lww",
         "B's time is ahead of all clocks, as it has written much at one moment. It sets k for a"
         " short time, and frees it. A is restored from an older copy, and sets k.",
         ["A copies its disk", *["B SET j"] * 24, "B SET k", "B EXPIRE k 1", "A hears B",
          "C hears B", "time passes 18", "B hears a beat of C", "time passes 13",
          "B hears a beat of A", "B hears a beat of C", "A is restored from its copy", "A SET k"]),
    Case("over alone", "crdt",
         "A sets k, and B sets it for a short time. When that is over, A frees B's value and shows"
         " its own again; B shows nothing.",
         ["A SET k", "B SET k", "B EXPIRE k 10"]),
    Case("only seen", "lww",
         "B, whose clock is ahead, sweeps the k that it has from C. A sets k meanwhile.",
         ["C SET k", "B hears C", "B SWEEP k", "A SET k"]),
    Case("swept by dot", "lww",
         "B has k from A, sweeps it, and takes the state of A. Then an older write of C arrives.",
         ["A SET k", "B hears A", "C SET k", "B SWEEP k", "B takes the state of A"]),
    Case("merge rule", "lww",
         "A and B each add to the sketch k, and have not received each other's write.",
         ["A MERGE k", "B MERGE k"]),
    Case("tombstone stays", "lww",
         "C adds to k. Later A sets k and adds to it. Then A receives C's older write.",
         ["C MERGE k", "A SET k", "A MERGE k"]),
    Case("kept rows", "crdt",
         "B removes the TTL of A's counter. At A the TTL ends, and A increments again.",
         ["A INCR k", "A EXPIRE k 10", "B hears A", "B PERSIST k", "time passes 20", "A INCR k"]),
    Case("row follows", "crdt",
         "A removes the TTL of a counter, while B increments it for the first time.",
         ["A INCR k", "A EXPIRE k 30", "B hears A", "A PERSIST k", "B INCR k"]),
    Case("left behind", "lww",
         "A adds k to a collection. B, whose clock is ahead, deletes that before it hears of k.",
         ["A SET k", "B CLEAR j"]),
]


class Outcome(NamedTuple):
    """The answers to GET k, by policy, at every site when all have heard all."""
    scenario: str
    told: str
    story: list[str]
    shows: dict[str, int | None]


# More than clocks differ, so all agree on what is later.
LATER = "time passes 20"

OUTCOMES = [
    Outcome("S1", "Two writes that have not seen each other: the later one shows.",
            ["A SET k 1", LATER, "B SET k 2"],
            {"lww": 2, "siblings": 2, "merge": 1 + 2 * 2, "crdt": 2}),
    Outcome("S2", "Of two at the same time that of the lower site shows.",
            ["B SET k 2", "time passes 8", "A SET k 1"],
            {"lww": 1, "siblings": 1, "crdt": 1}),
    Outcome("S3", "A write that has seen another is later, though its clock is behind.",
            ["B SET k 1", "C hears B", "C SET k 2"],
            {"lww": 2, "siblings": 2, "merge": 2, "crdt": 2}),
    Outcome("S4", "A write wins over an earlier delete that has not seen it.",
            ["A SET k 1", "B hears A", "A DEL k", LATER, "B SET k 2"],
            {"lww": 2, "siblings": 2, "merge": 2, "crdt": 2}),
    Outcome("S4", "It wins over a later one too, but for `lww`.",
            ["A SET k 1", "B hears A", "B SET k 2", LATER, "A DEL k"],
            {"lww": None, "siblings": 2, "merge": 2, "crdt": 2}),
    Outcome("C1", "Additions add up.",
            ["A INCR k 7", LATER, "B INCR k 3"],
            {"lww": 3, "siblings": 3, "crdt": 10}),
    Outcome("C3", "A delete takes what it has seen of a counter.",
            ["A SET k 5", "B hears A", "A DEL k", LATER, "B INCR k 1"],
            {"lww": 6, "crdt": 1}),
    Outcome("C4b", "So does SET, whatever the clocks say.",
            ["A SET k 5", "B hears A", "B INCR k 2", LATER, "A SET k 100"],
            {"lww": 100, "crdt": 102}),
    Outcome("C6", "Additions after a SET stay, though another SET shows.",
            ["A SET k 5", "B hears A", "A SET k 100", "A INCR k 1", LATER, "B SET k 200",
             "B INCR k 5"],
            {"lww": 205, "crdt": 206}),
    Outcome("CC8", "A MULTI is seen whole, and other writes may replace a part of it.",
            ["A MULTI SET j 1, SET k 1", LATER, "B SET j 2"],
            {"lww": 1, "siblings": 1, "merge": 1, "crdt": 1}),
    Outcome("VV4", "A write replaces what its client had read, and no more.",
            ["A SET k 1", "A VGET k", "B SET k 2", "A hears B", "A VSET k 3"],
            {"merge": 2 + 2 * 3}),
    Outcome("VV10", "So does a delete.",
            ["A SET k 1", "A VGET k", "B SET k 2", "A hears B", "A VDEL k"],
            {"siblings": 2, "merge": 2}),
    Outcome("PT1", "A delete is known to a site that was away for long.",
            ["A SET k 1", "B hears A", "C hears A", "A DEL k", "B hears A", "A cuts its log",
             "B cuts its log", LATER],
            {"lww": None, "siblings": None, "merge": None, "crdt": None}),
    Outcome("PT10", "Writes made while a state comes survive.",
            ["A SET k 1", "B asks for the state of A", LATER, "B SET k 2", "B has the state"],
            {"lww": 2, "siblings": 2, "crdt": 2}),
    Outcome("MP2", "Of two deadlines the longest holds, but for `lww`.",
            ["A SET k 1", "A EXPIRE k 30", "B hears A", "A PERSIST k", LATER, "B EXPIRE k 20",
             "time passes 60"],
            {"lww": None, "siblings": 1, "merge": 1, "crdt": 1}),
    Outcome("MP16", "So it is where there was none that PERSIST could take away.",
            ["A SET k 1", "B hears A", "A PERSIST k", LATER, "B EXPIRE k 20", "time passes 60"],
            {"lww": None, "siblings": 1, "merge": 1, "crdt": 1}),
    Outcome("-", "Writes with a merge rule all count, under every policy.",
            ["A MERGE k 1", "B hears A", "A MERGE k 2", LATER, "B MERGE k 4"],
            {"lww": 7, "siblings": 7, "merge": 7, "crdt": 7}),
    Outcome("-", "So they do if one site saw the key expire while another removed its TTL.",
            ["A MERGE k 1", "A EXPIRE k 15", "B hears A", "A PERSIST k", LATER, "B MERGE k 4"],
            {"lww": 5, "siblings": 5, "merge": 5, "crdt": 5}),
    Outcome("-", "A counter with a deadline ends whole, also where others have added to it.",
            ["A INCR k 1", "A EXPIRE k 30", "B hears A", "B INCR k 1", "time passes 40"],
            {"lww": None, "siblings": None, "merge": None, "crdt": None}),
]


def wrong_case(case: Case) -> str:
    """Says why a case does not show its rule; empty: it does."""
    everything, without = Rules(), Rules([case.rule])
    failure = play(case.story, case.policy, everything)
    if failure:
        return f"fails with all rules: {failure}"
    if not play(case.story, case.policy, without):
        return "passes without the rule"
    for at, line in enumerate(case.story):
        if play(case.story[:at] + case.story[at + 1:], case.policy, without):
            return f"does not need the line: {line}"
    return ""


def wrong_outcome(outcome: Outcome) -> str:
    for policy, expected in outcome.shows.items():
        world = World(policy, Rules())
        for line in outcome.story:
            do(world, line)
        catch_up(world)
        for site in world.present():
            value = shown(site.data.get("k", Item()), policy, world.clock(site), world.rules)
            if value != expected:
                return f"{site.name} shows {value} under {policy}, and not {expected}"
    return ""


def main() -> int:
    results = [(case.rule, case.told, wrong_case(case)) for case in CASES]
    results += [(outcome.scenario, outcome.told, wrong_outcome(outcome)) for outcome in OUTCOMES]
    results += [(rule, "", "has no case") for rule in RULES.keys() - {case.rule for case in CASES}]
    for name, told, wrong in results:
        print(f"FAILED {name}: {wrong}" if wrong else f"ok     {name}: {told}")
    return any(wrong for _, _, wrong in results)


if __name__ == "__main__":
    sys.exit(main())
