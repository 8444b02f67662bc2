# SPDX-License-Identifier: Apache-2.0
"""The rules of resharding. Each rule names a plan of exhaustive.py that fails without it."""
from typing import NamedTuple


class Rule(NamedTuple):
    plan: str
    failure: str  # What happens without the rule.


RULES = {
    "no timer": Rule("rounds", "A source reopens after a timeout, and accepts a write although its"
                     " report then causes the cutover."),
    "old metadata keeps the seal": Rule("failover", "A new leader whose metadata is older than the"
                                        " round treats the round as abandoned, and reopens."),
    "report of this round": Rule("rounds", "The meta leader counts the report of an abandoned"
                                 " round, after which the source has accepted a write."),
    "every source": Rule("two sources", "The cutover happens while one source accepts writes."),
    "synced seal": Rule("failover", "A failover loses the seal after END was reported, so the new"
                        " leader accepts a write."),
    "batch once": Rule("rounds", "A destination applies a repeated batch again."),
    "batches in order": Rule("rounds", "END overtakes a write, which the destination then lacks."),
    "one leader for each attempt": Rule("failover", "A new leader numbers its batches from the"
                                        " start, and the destination ignores a newer checkpoint."),
    "new destinations": Rule("failover", "A late batch of an earlier attempt takes the place of a"
                             " batch of the current attempt."),
    "END after transactions": Rule("transaction", "A prepared transaction commits after END."),
    "END of the final round": Rule("rounds", "A lagging replica of a destination serves reads after"
                                   " the END of an abandoned round."),
    "delete before reopening": Rule("adopt", "The adopting keyspace is dropped, and its old keys"
                                    " appear in `default` again."),
    "needed END stays": Rule("adopt", "After the cleanup, a new leader with old metadata replaces"
                             " the final END, and the adopting keyspace never opens."),
}
