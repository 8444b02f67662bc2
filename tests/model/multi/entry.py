# SPDX-License-Identifier: Apache-2.0
"""Entries travel between sites, and change the data of each in the same way.

An entry is one command or one MULTI (M3).  Its effects name the dots that they replace (M6), so it
does not matter what else has arrived at a site before.
"""
from typing import NamedTuple

from rules import Rules
from state import Deadline, Dot, Item, Row, Vector, Version, kept, kept_deadlines, latest


class Put(NamedTuple):
    """A new version.  Under `lww` time decides, and only versions with a merge rule are named."""
    key: str
    value: int | None
    replaces: frozenset[Dot] = frozenset()
    merges: bool = False


class Remove(NamedTuple):
    """Under `lww` only a sweep names what it removes."""
    key: str
    replaces: frozenset[Dot]


class Add(NamedTuple):
    """The writer's row of a counter as it is now: the sum, and not what was added."""
    key: str
    since: int
    sum: int
    keeps: frozenset[Dot] = frozenset()  # the writer's expired rows that stay next to a new one
    follows: Dot | None = None


class Take(NamedTuple):
    """Takes from a counter what was seen of each row, and nothing that was added since."""
    key: str
    seen: frozenset[Row]


class Expire(NamedTuple):
    """A deadline for a version or a row."""
    key: str
    of: Dot
    at: int
    replaces: frozenset[Dot] = frozenset()
    is_field_ttl: bool = False


Effect = Put | Remove | Add | Take | Expire


class Entry(NamedTuple):
    dot: Dot
    time: int
    grew: Vector  # what its writer has seen since its previous entry (M4)
    effects: tuple[Effect, ...]
    id: int  # of the model only: two entries may have one dot when M1 is broken


def may_apply(entry: Entry, seen: Vector, rules: Rules) -> bool:
    """An entry comes after its writer's previous one, and after all that its writer had seen (M4).

    One that comes too early is kept aside or asked for again, which is the same here.
    """
    if seen.sees(entry.dot):
        return False
    if "no holes" in rules and seen.get(entry.dot.writer, 0) + 1 != entry.dot.n:
        return False
    return "causal order" not in rules or seen.covers(entry.grew)


def apply(item: Item, effect: Effect, entry: Entry, policy: str, rules: Rules) -> Item:
    """The item after one effect on it."""
    if isinstance(effect, Remove) and policy == "lww":
        item = item.swept(effect.replaces)
    elif isinstance(effect, (Put, Remove)):
        left = frozenset(v for v in item.versions if v.dot not in effect.replaces)
        if isinstance(effect, Put):
            merges = effect.merges and "merge rule" in rules
            left = put(left, Version(entry.dot, entry.time, effect.value, merges), policy, rules)
        item = item._replace(versions=left)
    elif isinstance(effect, Add):
        item = item._replace(rows=add(item, effect, entry.dot, rules))
    elif isinstance(effect, Take):
        item = item._replace(rows=take(item, effect, rules))
    else:
        item = item._replace(deadlines=expire(item, effect, entry, policy, rules))
    return item.tidy()


def put(left: frozenset[Version], new: Version, policy: str, rules: Rules) -> frozenset[Version]:
    """`lww` keeps the latest (M8), the other policies all that nobody replaced (M9)."""
    if policy == "lww":
        if new.merges and "tombstone stays" not in rules:
            return frozenset(v for v in kept(left | {new}, policy) if v.value is not None)
        return kept(left | {new}, policy) if "latest" in rules else frozenset([new])
    if "named dots" not in rules:
        return frozenset([new])
    if policy == "crdt" and "all versions" not in rules:
        return frozenset([latest(left | {new})])
    return left | {new}


def find_row(item: Item, dot: Dot, rules: Rules) -> Row | None:
    if "row since" in rules:
        return item.row(dot)
    return next((row for row in item.rows if row.writer == dot.writer), None)


def add(item: Item, effect: Add, dot: Dot, rules: Rules) -> frozenset[Row]:
    """A row goes on, less what was taken (M10).  A new row replaces those that it does not keep."""
    old = find_row(item, Dot(dot.writer, effect.since), rules)
    if old:
        return item.rows - {old} | {old._replace(n=dot.n, sum=effect.sum)}
    new = Row(dot.writer, effect.since, dot.n, effect.sum,
              follows=effect.follows if "row follows" in rules else None)
    return frozenset(row for row in item.rows if row.writer != dot.writer
                     or row.dot in effect.keeps and "kept rows" in rules) | {new}


def take(item: Item, effect: Take, rules: Rules) -> frozenset[Row]:
    rows = set(item.rows)
    for seen in effect.seen:
        row = find_row(item, seen.dot, rules)
        if row is None:
            continue  # freed, or begun anew since
        if "row gone" not in rules:
            rows.remove(row)
        elif seen.n > row.gone_n:
            rows.remove(row)
            rows.add(row._replace(gone_n=seen.n, gone=seen.sum))
    return frozenset(rows)


def expire(item: Item, effect: Expire, entry: Entry, policy: str,
           rules: Rules) -> frozenset[Deadline]:
    """All deadlines stay that nobody replaced, and under `lww` the latest.

    An EXPIRE gives each part of a key its deadline, all under one dot: so only that of this part
    is replaced.
    """
    others = frozenset(d for d in item.deadlines if d.of != effect.of)
    same = frozenset(d for d in item.deadlines - others if d.dot not in effect.replaces)
    new = Deadline(entry.dot, entry.time, effect.of, effect.at, effect.is_field_ttl)
    same = kept_deadlines(same | {new}, policy)
    if "all deadlines" not in rules:
        same = frozenset([max(same, key=lambda d: d.at)])
    return others | same
