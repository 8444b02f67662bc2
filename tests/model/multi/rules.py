# SPDX-License-Identifier: Apache-2.0
"""The rules of a multi-master keyspace, and what happens without each.

A rule can be switched off by its name.  cases.py has a short story for each that then fails.
"""
from collections.abc import Iterable
from typing import NamedTuple

POLICIES = ("lww", "siblings", "merge", "crdt")


class Rule(NamedTuple):
    page: str  # its place in the design, M1 to M16 or a trap; "new": the model found it
    why: str  # the trouble without it


RULES = {
    "new writer": Rule("M1", "A restored copy numbers its writes as before, and others, who have"
                       " seen these numbers, drop them."),
    "asked writer": Rule("M2", "A start keeps its writer although others have more of it than the"
                         " disk here; so numbers are given twice."),
    "whole entry": Rule("M3", "A MULTI is seen in part."),
    "no holes": Rule("M4", "A vector says that all up to a number is here, so an entry that was"
                     " passed over is never asked for."),
    "causal order": Rule("M4", "A delete comes before the value that it deletes, and the value"
                         " stays."),
    "later time": Rule("M5", "A write loses to the one that it replaces, because that one's clock"
                       " is ahead."),
    "named dots": Rule("M6", "A write removes versions that its writer has never seen."),
    "join by vectors": Rule("M7", "A version that one side has deleted comes back from the"
                            " other."),
    "latest": Rule("M8", "Under `lww` the order of arrival decides, and it differs between"
                   " sites."),
    "all versions": Rule("M9", "Under `crdt` an older string is dropped beside the latest. A delete"
                         " that has seen only the latest then leaves the older one at some"
                         " sites."),
    "row since": Rule("M10", "A row begun anew is taken for the one before, and loses what that had"
                      " lost."),
    "row gone": Rule("M10", "A delete takes additions that it has not seen."),
    "settled there": Rule("M11", "Something is forgotten here before another site has heard of"
                          " it."),
    "settled here": Rule("M11", "An older write of another site is still on its way. It shows here,"
                         " where the delete is forgotten."),
    "settled clocks": Rule("M11", "A site whose clock is behind writes with an older time than that"
                           " of a forgotten delete."),
    "arrival": Rule("M11", "A deadline or a delete came after the mark. What it ends is freed here,"
                    " and another site, which has not heard of it, builds on it."),
    "checkpoints": Rule("M12", "While a state is joined into living data, the data is ahead of its"
                        " vector, and a write made meanwhile replaces more than it says."),
    "replay": Rule("M12", "Writes that were made while the state came are lost."),
    "same members": Rule("M13", "A site that still listens to a removed one counts as if it did"
                         " not."),
    "same start": Rule("M13", "A site has lost with its disk what it had told, and is waited for"
                       " for ever."),
    "removed": Rule("M13", "A late write of a removed site is older than what is forgotten."),
    "joiner waits": Rule("M14", "A new site knows no time yet, and writes with an older one than"
                         " that of a forgotten delete."),
    "obsolete replaced": Rule("M16", "A removed site returns with its data, and increments a row"
                              " whose delete the others have forgotten."),
    "obsolete ignored": Rule("M16", "A removed site does not know yet that its server was added"
                             " again. The others accept its late writes."),
    "all deadlines": Rule("trap 6", "Only the longest deadline is kept. An EXPIRE that has seen"
                          " only that one leaves the other at some sites."),
    "skew": Rule("trap 7", "A site that joins with a slow clock extends the life of a key that"
                 " others have freed."),
    "newest list": Rule("new", "A restored copy follows the member list of its time, and takes a"
                        " late write from a site that was removed since."),
    "time of value": Rule("new", "Under `lww` a value is freed when its deadline is past, though"
                          " its own time is still ahead of a clock. An older write then shows."),
    "over alone": Rule("new", "A version that is over hides those beside it, until it is freed;"
                       " and sites free it at different times."),
    "only seen": Rule("new", "Under `lww` the removal of an expired collection takes an element"
                      " that another site has written meanwhile."),
    "left behind": Rule("section 4", "Under `lww` an element outlives a later DEL of its"
                        " collection, which has not seen it."),
    "merge rule": Rule("level 4", "Of two concurrent PFADDs only the later one counts."),
    "tombstone stays": Rule("level 4", "Under `lww` a PFADD removes the version that it builds on."
                            " An older PFADD then survives only where it arrives late."),
    "kept rows": Rule("level 4", "An increment of an expired counter replaces its writer's row,"
                      " although another site has extended the TTL."),
    "row follows": Rule("level 4", "A new row expires with the TTL that it inherited, although"
                        " another site has extended that TTL."),
    "swept by dot": Rule("new", "Two sites have one version, and one of them has swept it. The"
                         " join takes them for two that each side has replaced, so an older write"
                         " shows."),
}


class Rules:
    """The rules that are kept: `"causal order" in rules`."""

    def __init__(self, off: Iterable[str] = ()) -> None:
        self.off = frozenset(off)
        unknown = self.off - RULES.keys()
        if unknown:
            raise ValueError(f"there is no rule {', '.join(sorted(unknown))}")

    def __contains__(self, name: str) -> bool:
        return name not in self.off
