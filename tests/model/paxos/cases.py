# SPDX-License-Identifier: Apache-2.0
"""cases.py - for each rule a story that needs it.

It ends well with all rules and fails without that one, and no line can be left out.  Lines behind
dots come by themselves: story.py goes on until nothing more can happen.
"""
import sys
from typing import NamedTuple

from rules import RULES, Rules
from story import play
from world import MEMBERS


class Case(NamedTuple):
    rule: str
    told: str
    story: list[str]
    members: tuple[str, ...] = MEMBERS


OWNER = ["S at A: ADD x", "A hears PREPARE 1A", "B hears PREPARE 1A"]
DONE = [*OWNER, "A hears ACCEPT 1A.1", "B hears ACCEPT 1A.1"]

CASES = [
    Case("whole bucket",
         "Only C has S. It takes the bucket, finds that the others have nothing, and keeps its y.",
         ["S at A: ADD x, ADD y", *OWNER[1:], "C hears ACCEPT 1A.1", "R at C: ADD x",
          "A hears PREPARE 2C", "B hears PREPARE 2C"]),
    Case("round once",
         "A restarts before its own disk has heard of round 1A, and takes that round again for T.",
         ["S at A: ADD x", "B hears PREPARE 1A", "C hears PREPARE 1A", "B hears ACCEPT 1A.1",
          "A restarts", "T at A: ADD x", "C hears PREPARE 1A"]),
    Case("number grows",
         "S and T are both 1A.1. B has S, and says that it has T.",
         [*OWNER, "B hears ACCEPT 1A.1", "T at A: ADD x"]),
    Case("older epoch",
         "C has not heard of the change, and writes with A, as it did before. Then it is gone.",
         ["epoch 1 begins", "W at A: SWEEP", "A hears PREPARE 1A", "B hears PREPARE 1A",
          "epoch 2 begins", "S at C: ADD x", "A hears PREPARE 1C", "C hears PREPARE 1C",
          "C hears ACCEPT 1C.1"]),
    Case("promise",
         "T has found nothing, and then S arrives where T was promised the bucket.",
         ["S at A: ADD x", "T at B: ADD x"]),
    Case("disk first",
         "C promises the bucket to B, restarts, and takes the write of A.",
         ["S at A: ADD x", "A hears PREPARE 1A", "C hears PREPARE 1A", "T at B: ADD x",
          "B hears PREPARE 1B", "C hears PREPARE 1B", "C restarts"]),
    Case("ACCEPT promises",
         "C has T without having promised it anything, and goes back to the older round.",
         ["S at A: ADD x", "A hears PREPARE 1A", "C hears PREPARE 1A", "T at B: ADD x",
          "A hears PREPARE 1B", "B hears PREPARE 1B", "C hears ACCEPT 1B.1",
          "C hears ACCEPT 1A.1", "C hears FILL 1A.1"]),
    Case("base",
         "C has missed S and takes T. It has the highest ballot, without S.",
         [*OWNER, "T at A: ADD y", "C hears ACCEPT 1A.2"]),
    Case("never back",
         "C has U. Then a copy of an older FILL comes.",
         [*OWNER, "T at A: ADD x", "C hears ACCEPT 1A.2", "C hears a copy of FILL 1A.2",
          "U at A: ADD x", "C hears ACCEPT 1A.3"]),
    Case("FILL is whole",
         "C says to B that it has x of S, and takes U, which is late. B's FILL leaves out x: C"
         " has x of U, and y without U.",
         [*OWNER, "B hears ACCEPT 1A.1", "C hears ACCEPT 1A.1", "U at A: ADD x, ADD y",
          "T at B: ADD y", "V at B: ADD y", "A hears PREPARE 2B", "B hears PREPARE 2B",
          "C hears ACCEPT 2B.2", "C hears ACCEPT 1A.2", "C hears FILL 2B.2"]),
    Case("new ballot",
         "R finds S at C, and copies it to A as 1A.1. B has 2B.1, without S, and that is higher.",
         [*OWNER, "C hears ACCEPT 1A.1", "T at B: ADD y", "A hears PREPARE 2B",
          "B hears PREPARE 2B", "R at C: DEL y, GET x", "A hears PREPARE 2C",
          "C hears PREPARE 2C"]),
    Case("highest",
         "B has missed S, and goes on from what it has.",
         [*OWNER, "T at B: ADD x", "B hears PREPARE 2B"]),
    Case("FETCH is whole",
         "C asks B for all but x of S, which it has. Before the answer it takes U, which is late.",
         [*OWNER, "B hears ACCEPT 1A.1", "C hears ACCEPT 1A.1", "U at A: ADD x, ADD y",
          "T at B: ADD y", "A hears PREPARE 2B", "B hears PREPARE 2B", "B hears ACCEPT 2B.1",
          "V at C: ADD y", "A hears PREPARE 2C", "B hears PREPARE 2C"]),
    Case("FETCH tells deletions",
         "C has missed S and T, takes the bucket, and knows of no deletion. The others do.",
         [*OWNER, "T at A: DEL x", "U at C: ADD y", "C hears PREPARE 1C"]),
    Case("own state",
         "S is on its way when T is evaluated on what A has on disk.",
         ["S at A: ADD x", "T at A: ADD x"]),
    Case("never again",
         "B takes the bucket, and S with it. A hears REFUSED.",
         [*OWNER, "T at B: ADD y", "A hears PREPARE 2B"]),
    Case("ancestry",
         "B acquires the bucket and writes without S. A learns that from B's first ACCEPT.",
         ["S at A: ADD x", "T at B: ADD y"]),
    Case("ancestry is chosen",
         "Only A has S. A acquires the bucket again, but B preempts A once more and finds nothing.",
         [*OWNER, "A hears ACCEPT 1A.1", "T at B: ADD y", "B hears PREPARE 2B",
          "B hears ACCEPT 1A.1", "A tries again", "A hears PREPARE 3A", "B hears PREPARE 3A"]),
    Case("reacquire",
         "A has missed the first write of 2B, and still writes in 1A. It cannot find out what 2B"
         " built on.",
         [*DONE, "T at B: ADD y", "B hears PREPARE 2B", "C hears PREPARE 2B",
          "A never hears ACCEPT 2B.1", "A reconnects for good", "R at A: ADD x"]),
    Case("same round",
         "Only C has S. It takes the bucket and gives S to A in its new round, but has not yet"
         " logged that itself. Q finds S at both. B has 2B.1, which is higher than what C has.",
         [*OWNER, "C hears ACCEPT 1A.1", "T at B: ADD y", "A hears PREPARE 2B",
          "B hears PREPARE 2B", "R at C: DEL y", "A hears PREPARE 2C", "C hears PREPARE 2C",
          "A hears ACCEPT 2C.1", "A hears FILL 2C.1", "Q at B: GET x", "A hears READ Q",
          "C hears READ Q"]),
    Case("last deletion",
         "A has missed x, and B has its deletion. Both have no x. C has it.",
         ["P at B: ADD y", "A hears PREPARE 1B", "B hears PREPARE 1B", "S at B: ADD x",
          "A hears ACCEPT 1B.1", "B hears ACCEPT 1B.1", "C hears ACCEPT 1B.1",
          "B hears ACCEPT 1B.2", "C hears ACCEPT 1B.2", "T at B: DEL x", "B hears ACCEPT 1B.3",
          "R at C: GET x", "A hears READ R", "B hears READ R"]),
    Case("agreed",
         "Only B has S. R asks A and B, and the next reader A and C.",
         [*OWNER, "B hears ACCEPT 1A.1", "R at C: GET x", "B hears READ R", "A hears READ R"]),
    Case("expiry is agreed",
         "B's clock has passed the deadline, and the others' have not.",
         ["S at A: ADD x, EXPIRE x 5", *DONE[1:], "T at B: EXPIRED x 5, GET x"]),
    Case("same deadline",
         "R was sent when x had the deadline 5.",
         ["S at A: ADD x, EXPIRE x 9", "R at A: EXPIRED x 5"]),
    Case("survey is recent",
         "C has missed S, and lists its own keys.",
         [*DONE, "R at C: SCAN x", "A hears SURVEY R", "B hears SURVEY R"]),
    Case("survey is chosen",
         "Only B has S, and lists it. The next reader asks A and C.",
         [*OWNER, "B hears ACCEPT 1A.1", "R at B: SCAN x", "B hears SURVEY R",
          "A hears SURVEY R"]),
    Case("sweep",
         "A and C have S. C goes, and B and D have nothing.",
         [*OWNER, "C hears ACCEPT 1A.1", "epoch 1 begins", "epoch 2 begins"]),
    Case("sweep writes",
         "A and C have S. The sweep finds it at A, and leaves it there.",
         [*OWNER, "A hears ACCEPT 1A.1", "epoch 1 begins", "W at A: SWEEP", "B hears PREPARE 2A"]),
    Case("both sets",
         "A and C have S. The sweep asks B and D, which are a majority of the new members.",
         [*OWNER, "epoch 1 begins", "W at B: SWEEP", "B hears PREPARE 2B", "D hears PREPARE 2B"]),
    Case("census is empty",
         "A and C have S, and B has refused it. The sweep at B skips the bucket.",
         [*OWNER, "epoch 1 begins", "W at B: SWEEP EMPTY"]),
    Case("census is fenced",
         "A reports an empty bucket in the old epoch. Then A and C accept S.",
         ["S at A: ADD x", "B hears PREPARE 1A", "epoch 1 begins", "W at B: SWEEP EMPTY"]),
    Case("more than half",
         "Two of four have S, and R asks the other two.",
         [*DONE, "R at C: GET x", "C hears READ R", "D hears READ R"], ("ABCD",)),
    Case("new id",
         "A and B have S. A comes back with nothing, and C has missed S.",
         [*DONE, "A loses its disk"]),
]


def wrong_case(case: Case) -> str:
    """Says why a case does not show its rule; empty: it does."""
    everything, without = Rules(), Rules([case.rule])
    failure, _ = play(case.story, everything, case.members)
    if failure:
        return f"fails with all rules: {failure}"
    if not play(case.story, without, case.members)[0]:
        return "passes without the rule"
    for at, line in enumerate(case.story):
        if play(case.story[:at] + case.story[at + 1:], without, case.members)[0]:
            return f"does not need the line: {line}"
    return ""


def main() -> int:
    failed = [f"FAILED {rule}: has no case"
              for rule in RULES.keys() - {case.rule for case in CASES}]
    for case in CASES:
        wrong = wrong_case(case)
        failure, rest = play(case.story, Rules([case.rule]), case.members)
        if wrong:
            failed.append(f"FAILED {case.rule}: {wrong}")
        print(f"{case.rule}: {case.told}")
        print(*(f"    {line}" for line in case.story), *(f"    .. {line}" for line in rest),
              f"    Without the rule: {failure}.\n", sep="\n")
    print(*failed or [f"all {len(CASES)} stories need their rule"], sep="\n")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
