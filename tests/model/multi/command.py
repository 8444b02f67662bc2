# SPDX-License-Identifier: Apache-2.0
"""How the commands of clients become effects, and what their users mean by them.

A command reads what its site holds.  It answers with the effects that travel, and with the deeds
that the oracle judges by; None: there is nothing to do, and no entry.
"""
from typing import NamedTuple

from entry import Add, Effect, Expire, Put, Remove, Take
from oracle import Added, Cleared, Deed, Expired, Replaced, Swept, Wrote
from sites import Site
from state import CLEARED, FOREVER, Dot, Item, shown


class Write(NamedTuple):
    effects: tuple[Effect, ...]
    deeds: tuple[Deed, ...]

    def __add__(self, other: object) -> "Write":
        assert isinstance(other, Write)
        return Write(self.effects + other.effects, self.deeds + other.deeds)


def held(site: Site, key: str) -> Item:
    return site.data.get(key, Item())


def dots(item: Item) -> frozenset[Dot]:
    return frozenset(version.dot for version in item.versions)


def take_rows(item: Item, key: str) -> tuple[Effect, ...]:
    seen = frozenset(row for row in item.rows if not row.empty)
    return (Take(key, seen),) if seen else ()


def set_(site: Site, key: str, value: int) -> Write:
    item = held(site, key)
    replaces = frozenset[Dot]() if site.policy == "lww" else dots(item)
    return Write((*take_rows(item, key), Put(key, value, replaces)),
                 (Cleared(key), Wrote(key, value)))


def delete(site: Site, key: str, clock: int) -> Write | None:
    """Under `lww` a delete is a version without a value; else it leaves nothing (M8, M9)."""
    item = held(site, key)
    if shown(item, site.policy, clock, site.rules) is None:
        return None
    if site.policy == "lww":
        return Write((Put(key, None),), (Cleared(key), Wrote(key, None)))
    return Write((*take_rows(item, key), Remove(key, dots(item))), (Cleared(key),))


def clear(site: Site, key: str, clock: int) -> Write | None:
    """DEL of the collection that has this element.  Under `lww` it leaves a mark with its time."""
    if site.policy != "lww":
        return delete(site, key, clock)
    mark = Write((Put(CLEARED, None),), (Wrote(CLEARED, None),))
    return (delete(site, key, clock) or Write((), ())) + mark


def sweep(site: Site, key: str) -> Write | None:
    """No client asks for it: a site removes an element of a collection that has expired, or one
    that a DEL has left behind.

    So it must not win against a write that it has not seen, however old that is.
    """
    seen = frozenset(v.dot for v in held(site, key).versions if v.value is not None)
    if site.policy != "lww" or not seen:
        return None  # elsewhere a delete takes only what it has seen anyway
    return Write((Remove(key, seen) if "only seen" in site.rules else Put(key, None),),
                 (Swept(key, seen),))


def incr(site: Site, key: str, amount: int, dot: Dot, clock: int) -> Write:
    """A counter under `crdt`, and the write of a result elsewhere.  It keeps the key's deadline."""
    item = held(site, key)
    until = lasts(item, clock)
    if site.policy != "crdt":
        write = set_(site, key, (shown(item, site.policy, clock, site.rules) or 0) + amount)
        return write + expire_part(key, dot, until)
    alive = item.alive(clock)
    row = max((row for row in alive.rows if row.writer == dot.writer), default=None)
    if row:
        return Write((Add(key, row.since, row.sum + amount),), (Added(key, amount, row.since),))
    keeps = frozenset(row.dot for row in item.rows if row.writer == dot.writer and not row.empty)
    follows = min((part.dot for part in alive.parts
                   if item.own_until(part.dot) == until < FOREVER), default=None)
    write = Write((Add(key, dot.n, amount, keeps, follows),),
                  (Added(key, amount, dot.n, keeps, follows),))
    return write + expire_part(key, dot, until)


def merge(site: Site, key: str, bits: int, dot: Dot, clock: int) -> Write:
    """A write with a merge rule, such as PFADD.  It leaves expired versions in place."""
    item = held(site, key)
    replaces = frozenset(v.dot for v in item.alive(clock).versions
                         if v.merges or site.policy != "lww")
    value = (shown(item, site.policy, clock, site.rules) or 0) | bits
    write = Write((Put(key, value, replaces, True),),
                  (Replaced(key, replaces), Wrote(key, value, True)))
    return write + expire_part(key, dot, lasts(item, clock))


def lasts(item: Item, clock: int) -> int:
    """The time at which nothing of the key is left."""
    return max((item.until(part.dot) for part in item.alive(clock).parts), default=FOREVER)


def expire_part(key: str, dot: Dot, until: int) -> Write:
    if until == FOREVER:
        return Write((), ())
    return Write((Expire(key, dot, until),), (Expired(key, frozenset([dot]), until),))


def expire(site: Site, key: str, at: int, clock: int) -> Write | None:
    """EXPIRE, and PERSIST with the longest deadline.  Each part that is alive gets it.

    PERSIST of a key without a deadline is told too: it counts against an EXPIRE elsewhere (MP16).
    """
    item = held(site, key)
    parts = frozenset(part.dot for part in item.alive(clock).parts)
    if not parts:
        return None
    return Write(tuple(Expire(key, part, at, frozenset(d.dot for d in item.deadlines
                                                       if d.of == part))
                       for part in sorted(parts)),
                 (Expired(key, parts, at),))


def vset(site: Site, key: str, value: int | None, context: frozenset[Dot]) -> Write | None:
    """VSET and, without a value, VDEL: they replace what the client had read, and nothing else."""
    if not all(site.vector.sees(dot) for dot in context):
        return None  # the command waits, then answers STALE
    if value is not None:
        return Write((Put(key, value, context),), (Replaced(key, context), Wrote(key, value)))
    if not context & dots(held(site, key)):
        return None
    return Write((Remove(key, context),), (Replaced(key, context),))
