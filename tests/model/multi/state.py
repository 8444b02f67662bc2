# SPDX-License-Identifier: Apache-2.0
"""The state of a site, and how those of two are joined.

    dot      the name of one write: its writer, and a number from 1
    vector   for each writer, up to which number all is seen
    item     what is stored at one key: versions, counter rows, and deadlines of both

Nothing here is changed in place, so a checkpoint is only another reference.
"""
from collections.abc import Iterator
from functools import reduce
from operator import or_
from typing import NamedTuple, Protocol, TypeVar

from rules import Rules

FOREVER = 10**9


class Writer(NamedTuple):
    """One life of a site (M1).  `start` stands for 32 random bits."""
    server: str
    start: int


class Dot(NamedTuple):
    writer: Writer
    n: int

    def __str__(self) -> str:
        return f"{self.writer.server}{self.writer.start}.{self.n}"


class Vector(dict[Writer, int]):
    def sees(self, dot: Dot) -> bool:
        return self.get(dot.writer, 0) >= dot.n

    def covers(self, other: "Vector") -> bool:
        return all(self.get(writer, 0) >= n for writer, n in other.items())

    def join(self, other: "Vector") -> "Vector":
        """The larger of both, for each writer."""
        more = {writer: n for writer, n in other.items() if n > self.get(writer, 0)}
        return Vector({**self, **more})


class Version(NamedTuple):
    """A value that was written, or under `lww` a delete, which has none."""
    dot: Dot
    time: int
    value: int | None
    merges: bool = False  # it has a merge rule: readers combine it with concurrent versions


class Row(NamedTuple):
    """All that one writer has added to a counter since its write `since` (M10).

    SET and DEL take away what they had seen: `gone`, which is the sum as it was at `gone_n`.
    """
    writer: Writer
    since: int
    n: int
    sum: int
    gone_n: int = 0
    gone: int = 0
    follows: Dot | None = None  # the part from which it inherited its TTL

    @property
    def dot(self) -> Dot:
        return Dot(self.writer, self.since)

    @property
    def value(self) -> int:
        return self.sum - self.gone

    @property
    def empty(self) -> bool:
        return self.n == self.gone_n


class Deadline(NamedTuple):
    """A time at which a version or a row is over.  PERSIST is the longest one."""
    dot: Dot
    time: int
    of: Dot
    at: int
    is_field_ttl: bool = False  # the longest wins even under `lww`


class Item(NamedTuple):
    versions: frozenset[Version] = frozenset()
    rows: frozenset[Row] = frozenset()
    deadlines: frozenset[Deadline] = frozenset()

    @property
    def parts(self) -> list[Version | Row]:
        return [*self.versions, *self.rows]

    def row(self, dot: Dot) -> Row | None:
        return next((row for row in self.rows if row.dot == dot), None)

    def until(self, dot: Dot) -> int:
        """A row also lives as long as the part that it follows."""
        row = self.row(dot)
        followed = [part.dot for part in self.parts if row and part.dot == row.follows
                    and not (isinstance(part, Row) and part.empty)]
        return max(map(self.own_until, [dot, *followed]))

    def own_until(self, dot: Dot) -> int:
        """Of several deadlines that nobody replaced the longest holds."""
        return max((d.at for d in self.deadlines if d.of == dot), default=FOREVER)

    def swept(self, dots: frozenset[Dot]) -> "Item":
        """Under `lww` these versions are deletes from now on, and keep their times."""
        return self._replace(versions=frozenset(v._replace(value=None) if v.dot in dots else v
                                                for v in self.versions))

    def tidy(self) -> "Item":
        """A deadline goes with the version or row that it belongs to."""
        if not self.deadlines:
            return self
        dots = {part.dot for part in self.parts if part.value is not None}
        return self._replace(deadlines=frozenset(d for d in self.deadlines if d.of in dots))

    def alive(self, clock: int) -> "Item":
        """The parts that a client can see: no deletes, no empty rows, nothing that is over.

        Each version is over for itself, and one beside it then shows.
        """
        return Item(
            frozenset(v for v in self.versions
                      if v.value is not None and self.until(v.dot) > clock),
            frozenset(row for row in self.rows if not row.empty and self.until(row.dot) > clock),
            self.deadlines).tidy()


Data = dict[str, Item]

CLEARED = "cleared"  # all other keys are elements of one collection, and this one marks its DEL


def left_behind(data: Data, mark: Version) -> list[str]:
    """Under `lww`, the elements that are older than a DEL which had not seen them."""
    return [key for key, item in data.items()
            if any(v.value is not None and latest(frozenset([v, mark])) != v and v.dot != mark.dot
                   for v in item.versions)]


L = TypeVar("L", Version, Deadline)


def latest(some: frozenset[L]) -> L:
    """By time; of equal times that of the lower writer (M8)."""
    return min(some, key=lambda x: (-x.time, x.dot))


def kept(versions: frozenset[Version], policy: str) -> frozenset[Version]:
    """Of what nobody replaced `lww` keeps the latest version without a merge rule, and later ones.

    If there are later ones it loses its value, but it stays to replace older writes.
    """
    plain = frozenset(v for v in versions if not v.merges)
    if policy != "lww" or not plain:
        return versions
    last = latest(plain)
    later = frozenset(v for v in versions - plain if latest(frozenset([v, last])) == v)
    return later | {last._replace(value=None) if later else last}


def kept_deadlines(some: frozenset[Deadline], policy: str) -> frozenset[Deadline]:
    """Of the deadlines that nobody replaced `lww` keeps the latest of each part."""
    if policy != "lww" or any(d.is_field_ttl for d in some):
        return some
    return frozenset(latest(frozenset(d for d in some if d.of == one.of)) for one in some)


def shown(item: Item, policy: str, clock: int, rules: Rules) -> int | None:
    """The answer to GET.  A policy only chooses what is shown; it writes nothing."""
    if "over alone" not in rules and item.versions and \
            item.until(latest(item.versions).dot) <= clock:
        return None
    item = item.alive(clock)
    if not item.parts:
        return None
    if item.versions and latest(item.versions).merges:  # OR stands for any merge rule
        return reduce(or_, (v.value or 0 for v in item.versions))
    if policy == "merge":  # the user's function, over values in the order of their times
        values = [v.value or 0 for v in sorted(item.versions, key=lambda v: (v.time, v.dot))]
        return sum(place * value for place, value in enumerate(values, 1))
    base = latest(item.versions).value if item.versions else 0
    return (base or 0) + sum(row.value for row in item.rows)


# ---- the join (M7) ----

class Dotted(Protocol):
    @property
    def dot(self) -> Dot: ...


D = TypeVar("D", bound=Dotted)


def survivors(a: frozenset[D], seen_a: Vector, b: frozenset[D], seen_b: Vector) -> frozenset[D]:
    """A version survives when both sides have it, or when the one that lacks it has not seen it.

    A side that has seen it and lacks it has replaced or deleted it.
    """
    return frozenset(x for x in a | b if (x in a or not seen_a.sees(x.dot))
                     and (x in b or not seen_b.sees(x.dot)))


def join_rows(a: Item, seen_a: Vector, b: Item, seen_b: Vector) -> Iterator[Row]:
    for dot in {row.dot for row in a.rows | b.rows}:
        x, y = a.row(dot), b.row(dot)
        if x and y:
            added = max(x, y, key=lambda row: row.n)
            taken = max(x, y, key=lambda row: row.gone_n)
            yield added._replace(gone_n=taken.gone_n, gone=taken.gone)
        elif x and not seen_b.sees(Dot(dot.writer, x.n)):
            yield x
        elif y and not seen_a.sees(Dot(dot.writer, y.n)):
            yield y  # the side that lacks a row and has seen its last addition has freed it


def join(a: Item, seen_a: Vector, b: Item, seen_b: Vector, policy: str, rules: Rules) -> Item:
    if "join by vectors" not in rules:
        seen_a = seen_b = Vector()
    if "swept by dot" in rules:
        gone = frozenset(v.dot for v in a.versions | b.versions if v.value is None)
        a, b = a.swept(gone), b.swept(gone)
    joined = Item(kept(survivors(a.versions, seen_a, b.versions, seen_b), policy),
                  frozenset(join_rows(a, seen_a, b, seen_b)),
                  survivors(a.deadlines, seen_a, b.deadlines, seen_b)).tidy()
    return joined._replace(deadlines=kept_deadlines(joined.deadlines, policy))
