# SPDX-License-Identifier: Apache-2.0
"""cases.py - for each rule a story that needs it.

It ends well with all rules and fails without that one, and no line can be left out.  Lines behind
dots come by themselves: story.py goes on until nothing more can happen.
"""
import sys
from typing import NamedTuple

from rules import RULES, Rules
from story import play


class Case(NamedTuple):
    rule: str
    told: str
    story: list[str]
    shards: str = "AB"


BOTH = "S EXEC ADD a, ADD b"
ANSWERED = [BOTH, "A hears PREPARE S1", "B hears PREPARE S1", "A commits", "S1 hears YES from A",
            "B commits", "S1 hears YES from B"]
HOLD = ["the backup holds A", "the backup holds B"]
TAKEN = ["O ACQUIRE 2", "A commits"]

CASES = [
    Case("terms first",
         "A is PREPARED and asks B, which says NOTHING. B gets a new leader. PREPARE names the new"
         " term, so B takes it, and the coordinator has two YES.",
         [BOTH, "A hears PREPARE S1", "A commits", "A asks B about S1", "B gets a new leader"]),
    Case("sent once",
         "A copy of PREPARE comes when A has asked B, heard NOTHING and aborted.",
         [BOTH, "A hears a copy of PREPARE S1", "A commits", "S1 hears YES from A",
          "A asks B about S1", "A hears TOLD NOTHING S1 from B", "A hears PREPARE S1",
          "A commits"]),
    Case("first try never waits",
         "S has A, T has B, and each waits for the other shard.",
         [BOTH, "T EXEC ADD a, ADD b", "B hears PREPARE T1"]),
    Case("one order",
         "S goes from A to B, and T from B to A.",
         [BOTH, "T EXEC ADD b, ADD a", "B hears PREPARE T1"]),
    Case("silence decides nothing",
         "The coordinator waits in vain for A, whose PREPARED is committed late, and sends ABORT."
         " Meanwhile B has asked A.",
         [BOTH, "A hears PREPARE S1", "B hears PREPARE S1", "B commits", "S1 hears nothing",
          "A commits", "B asks A about S1"]),
    Case("silence is uncertain",
         "The YES of A is lost. A and B settle it, and forget it. Then the coordinator asks A.",
         [BOTH, "A hears PREPARE S1", "A commits", "S1 never hears YES from A"]),
    Case("reservations",
         "S and T move in opposite directions, and each changes the value that the other expects.",
         ["S NEW EXEC TAKE a, ADD b", "T NEW EXEC TAKE b, ADD a"]),
    Case("holder goes first",
         "S and T conflict. T waits for the keys that S has reserved when S prepares.",
         ["S NEW EXEC ADD a, ADD b", "T NEW EXEC ADD a, ADD b", "B hears PREPARE T1"]),
    Case("hub decides",
         "The hub A and B are PREPARED, and B asks A. C has refused.",
         ["S NEW EXEC ADD a, ADD b, ADD c", "A hears PREPARE S1", "B hears PREPARE S1",
          "A commits", "B commits", "B asks A about S1", "C gets a new leader"], "ABC"),
    Case("mark",
         "B asks A and hears NOTHING. Then PREPARE reaches A.",
         [BOTH, "B hears PREPARE S1", "B commits", "B asks A about S1"]),
    Case("mark ends waiting",
         "PREPARE W2 waits at B for S. A, which is PREPARED, asks B and hears NOTHING. Then S ends,"
         " and B takes W2.",
         ["W EXEC ADD a2, ADD b", BOTH, "A hears PREPARE S1", "B hears PREPARE S1",
          "A gets a new leader"]),
    Case("read round",
         "B is PREPARED, and gets a new leader before the old one knows that this is committed. A"
         " commits, as the new one says PREPARED. Then it hears NOTHING from the old one, and"
         " forgets S.",
         [BOTH, "A hears PREPARE S1", "B hears PREPARE S1", "A commits",
          "B gets a new leader that keeps 1", "B commits", "A asks B about S1",
          "A hears TOLD PREPARED S1 from B", "A commits",
          "A asks the deposed leader of B about S1"]),
    Case("true refusal",
         "S watches a. W writes it, and S is answered nil; but the write is lost with its leader.",
         ["W ADD a", "S EXEC WATCH a, ADD b", "A hears PREPARE S1", "A gets a new leader"]),
    Case("true refusal",
         "O has the lock. Its lease is over and P gets it, so O's EXEC is answered FENCED; but the"
         " grant is lost with its leader.",
         [*TAKEN, "P ACQUIRE 2", "S EXEC FENCE O, ADD b", "time passes 2", "A hears PREPARE S1",
          "A gets a new leader"]),
    Case("done item",
         "The coordinator dies. A hears that B is PREPARED, and commits. B asks A.",
         [BOTH, "S1 dies"]),
    Case("reads are claimed",
         "S reads a and writes b, T reads b and writes a.",
         ["S EXEC GET a, ADD b", "T EXEC GET b, ADD a", "B hears PREPARE T1"]),
    Case("claims for all",
         "W writes a, which S has computed already.",
         [BOTH, "A hears PREPARE S1", "W ADD a"]),
    Case("order of arrival",
         "V waits for a, and needs a2 too. W comes later and gets a2.",
         [BOTH, "A hears PREPARE S1", "V EXEC ADD a, ADD a2", "W ADD a2"]),
    Case("words pass",
         "W waits for a. COMMIT of S would let it go on, but stands behind it.",
         [BOTH, "A hears PREPARE S1", "W ADD a"]),
    Case("same state",
         "S is answered, and COMMIT is in A's log, but not committed.",
         [*ANSWERED, "A hears COMMIT S1", "R reads a at a replica"]),
    Case("claimed",
         "S is answered, and COMMIT has reached neither shard.",
         [*ANSWERED, "R READ a, b", "R reads a", "R reads b", "R checks a", "R checks b"]),
    Case("close waits",
         "A is deleted while it is PREPARED. B is PREPARED too, asks A and aborts.",
         [BOTH, "A hears PREPARE S1", "A commits", "A closes", "A is gone"]),
    Case("backup holds",
         "The backup has B before PREPARED, and A after COMMIT.",
         [BOTH, "the backup copies B", *ANSWERED[1:], "A hears COMMIT S1", "A commits",
          "the backup copies A", "all is restored"]),
    Case("backup waits",
         "The backup has B before COMMIT, and A after it.",
         [*ANSWERED, *HOLD, "the backup copies B", "A hears COMMIT S1", "A commits",
          "the backup copies A", "all is restored"]),
    Case("hold refuses",
         "S is PREPARED at A, and waits for B, which is held.",
         [BOTH, "the backup holds B"]),
    Case("id is claimed",
         "S is applied at B, and A waits for COMMIT. A repeat finds it at B, and not at A.",
         ["S REQUEST EXEC GET a, ADD b", "A hears PREPARE S1", "B hears PREPARE S1", "B commits",
          "S1 dies", "A commits", "B asks A about S1"]),
    Case("known in part",
         "S is applied, its answer is lost, and B has forgotten the id when the client repeats it.",
         ["S REQUEST EXEC ADD a, ADD b", "A hears PREPARE S1", "B hears PREPARE S1", "A commits",
          "B commits", "S1 never hears YES from B", "A asks B about S1",
          "A hears TOLD PREPARED S1 from B", "A commits", "B asks A about S1",
          "B hears TOLD DONE S1 from A", "B forgets S"]),
    Case("token by clock",
         "A lock is given, the backup is restored, and the lock is given again.",
         [*HOLD, "the backup copies A", "the backup copies B", "O ACQUIRE 1", "A commits",
          "all is restored", "P ACQUIRE 1"]),
    Case("restore frees",
         "The backup has the lock of O. O releases it, and P gets it, before all is restored.",
         [*TAKEN, *HOLD, "the backup copies A", "the backup copies B", "O RELEASE", "P ACQUIRE 2",
          "A commits", "all is restored", "O ACQUIRE 2"]),
    Case("ttl logged",
         "O renews for a longer time, and A gets a new leader.",
         [*TAKEN, "O RENEW 4", "A commits", "A gets a new leader", "P ACQUIRE 2"]),
    Case("remainder logged",
         "Half of O's TTL has passed when A transfers leadership.",
         ["O ACQUIRE 2", "time passes 1", "A transfers leadership"]),
    Case("renewal replaces remainder",
         "A logs the remaining time, but the transfer fails. O renews, and the leader crashes.",
         ["O ACQUIRE 2", "time passes 1", "A begins a transfer", "O ACQUIRE 2", "A commits",
          "A gets a new leader", "P ACQUIRE 2"]),
    Case("fence is claimed",
         "O's EXEC is PREPARED at A, where the lock is. P gets the lock, and writes b first.",
         [*TAKEN, "P ACQUIRE 2", "S EXEC FENCE O, ADD b", "A hears PREPARE S1", "time passes 2",
          "A commits", "T EXEC FENCE P, ADD b", "A hears PREPARE T1", "B hears PREPARE T1",
          "A commits", "T1 hears YES from A", "B commits", "T1 hears YES from B",
          "B hears COMMIT T1"]),
    Case("renew confirmed",
         "O renews at a leader that does not know yet of the next one.",
         [*TAKEN, "A gets a new leader", "P ACQUIRE 2", "O RENEW 4 at the deposed leader"]),
    Case("never shorter",
         "O renews for 4, and then for 2.",
         [*TAKEN, "P ACQUIRE 2", "O RENEW 4", "O RENEW 2"]),
    Case("owner",
         "O asks again for the lock that it has.",
         ["O ACQUIRE 2", "O ACQUIRE 2"]),
    Case("owner renews",
         "O asks again when its time is half over.",
         ["O ACQUIRE 2", "time passes 1", "O ACQUIRE 2", "P ACQUIRE 2"]),
]


def wrong_case(case: Case) -> str:
    """Says why a case does not show its rule; empty: it does."""
    everything, without = Rules(), Rules([case.rule])
    failure, _ = play(case.story, everything, case.shards)
    if failure:
        return f"fails with all rules: {failure}"
    if not play(case.story, without, case.shards)[0]:
        return "passes without the rule"
    for at, line in enumerate(case.story):
        if play(case.story[:at] + case.story[at + 1:], without, case.shards)[0]:
            return f"does not need the line: {line}"
    return ""


def main() -> int:
    failed = [f"FAILED {rule}: has no case"
              for rule in RULES.keys() - {case.rule for case in CASES}]
    for case in CASES:
        wrong = wrong_case(case)
        failure, rest = play(case.story, Rules([case.rule]), case.shards)
        if wrong:
            failed.append(f"FAILED {case.rule}: {wrong}")
        print(f"{case.rule}: {case.told}")
        print(*(f"    {line}" for line in case.story), *(f"    .. {line}" for line in rest),
              f"    Without the rule: {failure}.\n", sep="\n")
    print(*failed or [f"all {len(CASES)} stories need their rule"], sep="\n")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
