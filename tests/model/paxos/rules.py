# SPDX-License-Identifier: Apache-2.0
"""The rules of Paxos keyspaces, and what happens without each.

A rule can be switched off by its name.  cases.py has a short story for each that then fails.
"""
from collections.abc import Iterable
from typing import NamedTuple


class Rule(NamedTuple):
    page: str  # its number in the design, and the trap that shows it; "new": the model found it
    why: str  # the trouble without it


RULES = {
    # The bucket, and the names of its states.
    "whole bucket": Rule("words, T1", "A new owner puts together what it finds key by key, and"
                         " half of an EXEC comes true, too late."),
    "round once": Rule("words, T2", "After a restart a ballot is given to another write. Two"
                       " servers have it, and other data."),
    "number grows": Rule("words, T2", "So it is when two writes of a round share a number."),
    # The server that keeps a bucket.
    "disk first": Rule("3, T3", "A server restarts without what it has answered: a promise, a"
                       " write, a value that was read."),
    "older epoch": Rule("1, T4", "A write succeeds with the old members after the sweep, and"
                        " leaves with them."),
    "promise": Rule("3", "A server that lost the bucket writes over what the new owner has"
                    " decided."),
    "ACCEPT promises": Rule("3", "So it does at a server that has heard ACCEPT of the new owner,"
                            " and no PREPARE."),
    "base": Rule("3, T5", "A server has missed a write and takes the next one. It has the highest"
                 " ballot, without the first."),
    "never back": Rule("4", "An old FILL undoes what was decided since."),
    "FILL is whole": Rule("new", "FILL leaves out a value that the receiver had when it was"
                          " BEHIND, and has no more. It answers BEHIND again."),
    "new ballot": Rule("4, T6", "A copy of an old write is logged as the old write, and a newer"
                       " one that was never decided wins over it."),
    # The server that writes.
    "highest": Rule("5", "A new owner goes on from its own bucket, and what it has missed is"
                    " lost."),
    "FETCH is whole": Rule("new", "The same as with FILL: its own disk may take a late write"
                           " before the answer. It asks again."),
    "FETCH tells deletions": Rule("new", "Servers with one ballot differ in the last deletion."
                                  " While a third one is away, each READ of a missing key costs"
                                  " a write."),
    "own state": Rule("6, T7", "INCR is computed from what a disk has, and undoes a write that is"
                      " on its way."),
    "never again": Rule("8, T14", "A write that was refused is in the bucket already, and is"
                        " applied twice."),
    "ancestry": Rule("new", "A preempted write is acknowledged, although the new owner continued"
                     " without it."),
    "ancestry is chosen": Rule("new", "A preempted write is acknowledged because its server still"
                               " has it, and then another owner continues without it."),
    "reacquire": Rule("new", "An owner has missed a round while it was disconnected. Long after it"
                      " has reconnected, its next write ends without a known outcome."),
    # Reads.
    "same round": Rule("12, T8", "Two servers have the same value, one in an old round, and a"
                       " third one has a higher ballot without it."),
    "last deletion": Rule("12, T9", "One server has deleted the key and another has never had it."
                          " Then it is back."),
    "agreed": Rule("13, T10", "A reader takes the newest value that it finds, and the next reader"
                   " does not find it."),
    "expiry is agreed": Rule("14", "A key is over for one server's clock, and then there again"
                             " for another's."),
    "same deadline": Rule("14", "A key that has got a new deadline is deleted for its old one."),
    # Reads without keys.
    "survey is recent": Rule("new", "A server that has missed a write lists its keys without it."),
    "survey is chosen": Rule("new", "A server lists a key that only it has accepted, and the next"
                             " reader does not find the key."),
    # Members.
    "sweep": Rule("15, T11", "The new members have a majority that has missed a write."),
    "sweep writes": Rule("15, T11", "So they have when the sweep only reads."),
    "both sets": Rule("15, T11", "So they have when the sweep asks a majority of the new members"
                      " only."),
    "census is empty": Rule("new", "The sweep skips a bucket that only its own server lacks."),
    "census is fenced": Rule("new", "A member reports an empty bucket, and then accepts a write"
                             " of the old members that the sweep has skipped."),
    "more than half": Rule("16, T12", "Two of four have a write, and the other two do not."),
    "new id": Rule("17, T13", "A server that has lost its disk counts as one that has never had a"
                   " write."),
}


class Rules:
    """The rules that are kept: `"base" in rules`."""

    def __init__(self, off: Iterable[str] = ()) -> None:
        self.off = frozenset(off)
        unknown = self.off - RULES.keys()
        if unknown:
            raise ValueError(f"there is no rule {', '.join(sorted(unknown))}")

    def __contains__(self, name: str) -> bool:
        return name not in self.off
