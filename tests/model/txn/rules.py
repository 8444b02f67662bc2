# SPDX-License-Identifier: Apache-2.0
"""The rules of transactions over shards and of locks, and what happens without each.

A rule can be switched off by its name.  cases.py has a short story for each that then fails.
"""
from collections.abc import Iterable
from typing import NamedTuple


class Rule(NamedTuple):
    page: str  # its number in the design, and the trap that shows it; "new": the model found it
    why: str  # the trouble without it


RULES = {
    # The coordinator.
    "terms first": Rule("1, T1", "A shard promises that it will never PREPARE, and a new leader,"
                        " which does not know the promise, takes a PREPARE that names its term."),
    "sent once": Rule("3, T2", "A copy of PREPARE comes when the transaction is over."),
    "first try never waits": Rule("2", "Two transactions each have one shard, and wait for the"
                                  " other."),
    "one order": Rule("6", "So do two that go from shard to shard, each in its own order."),
    "silence decides nothing": Rule("7, T3", "The shards have settled among themselves that it is"
                                    " committed, and then ABORT comes to one."),
    "silence is uncertain": Rule("7, T10", "A shard that has NOTHING may have forgotten it, as it"
                                 " was applied long ago."),
    "reservations": Rule("new", "The value that a move depends on changes again before each try, so"
                         " the move never commits."),
    "holder goes first": Rule("new", "A PREPARE is refused because of a request that waits for the"
                              " PREPARE's own reservation."),
    "hub decides": Rule("new", "A shard commits because the hub is PREPARED, but a third shard has"
                        " refused."),
    # The shards.
    "mark": Rule("13, T4", "A shard says NOTHING, and then PREPARE comes."),
    "mark ends waiting": Rule("new", "So it does if that PREPARE was waiting there."),
    "read round": Rule("13, T5", "A deposed leader says NOTHING: it does not know of PREPARED."),
    "true refusal": Rule("new", "CHANGED or FENCED tells of a write that is lost with its leader."
                         " It leaves as the answer to a read does."),
    "done item": Rule("10, T12", "A shard that has applied it says NOTHING to one that waits for"
                      " COMMIT."),
    "reads are claimed": Rule("9, T11", "Two transactions read what the other one writes, and both"
                              " see the old values."),
    "claims for all": Rule("17, T6", "A write between PREPARED and COMMIT is lost: the effects were"
                           " computed before it."),
    "order of arrival": Rule("17", "A request waits for one key, and later ones take its other"
                             " keys for ever."),
    "words pass": Rule("18", "COMMIT stands behind a request that waits for it."),
    # Reads, keyspaces, backups.
    "same state": Rule("19, T7", "A reader finds the claim ended in the newest state, and takes the"
                       " value from the committed one."),
    "claimed": Rule("21, T8", "A read over two shards finds both unchanged, one after COMMIT and"
                    " one before."),
    "close waits": Rule("22", "A shard is deleted, which counts as NOTHING, while another waits for"
                        " COMMIT."),
    "backup holds": Rule("23, T9", "A backup has one shard before COMMIT, and the other one when it"
                         " has forgotten the transaction."),
    "backup waits": Rule("new", "So it is when a shard is copied that is PREPARED, as the copy has"
                         " keys only."),
    "hold refuses": Rule("new", "A transaction that is PREPARED waits at the next shard for the end"
                         " of the hold, which waits for the transaction's."),
    # CLIENT REQUEST.  Its id is a key that the call writes in each of its shards: the value is this
    # shard's part of the answer.  So it is claimed, logged and waited for like any other key.  A
    # shard that has the key says KNOWN with that value, and logs nothing.  All say KNOWN: that is
    # the first answer.  Some say KNOWN and others YES: ABORT, and an error.
    "id is claimed": Rule("24", "A repeat finds the id at one shard and, before COMMIT has come,"
                          " not at the other."),
    "known in part": Rule("24", "One shard has forgotten the id, and applies its part again."),
    # Locks.
    "token by clock": Rule("27, L1", "After a restore a token is given twice."),
    "restore frees": Rule("new", "A lock comes back with the backup, and its owner gets the old"
                          " token when others have had later ones."),
    "ttl logged": Rule("29, L2", "A new leader knows only the first, shorter time to live."),
    "remainder logged": Rule("new", "Each planned leader transfer restarts a dead owner's lock."),
    "renewal replaces remainder": Rule("new", "A transfer fails, the owner renews, and the next"
                                       " leader grants only the time that the transfer logged."),
    "fence is claimed": Rule("30, L3", "The lock goes to another between PREPARED and COMMIT."),
    "renew confirmed": Rule("29, L4", "A deposed leader renews what the new one lets end."),
    "never shorter": Rule("29, L5", "A second RENEW moves the end back, and its owner counts on the"
                          " first."),
    "owner": Rule("31", "The answer to ACQUIRE is lost, and its client waits for itself."),
    "owner renews": Rule("new", "The same token again is not enough: its client counts from the"
                         " second ACQUIRE, the leader from the first."),
}


class Rules:
    """The rules that are kept: `"mark" in rules`."""

    def __init__(self, off: Iterable[str] = ()) -> None:
        self.off = frozenset(off)
        unknown = self.off - RULES.keys()
        if unknown:
            raise ValueError(f"there is no rule {', '.join(sorted(unknown))}")

    def __contains__(self, name: str) -> bool:
        return name not in self.off
