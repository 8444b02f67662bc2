# SPDX-License-Identifier: Apache-2.0
"""The oracle says what a site must hold, by the entries that it has seen and nothing else.

It knows the whole history, has no vectors and no joins, and forgets nothing.  Of each write it
asks only which others its site had seen.
"""
from collections.abc import Iterator
from typing import NamedTuple, TypeVar

from entry import Entry
from state import Data, Deadline, Dot, Item, Row, Version, kept, kept_deadlines

Seen = frozenset[int]  # numbers of entries


class Cleared(NamedTuple):
    """SET, DEL: all that the site had seen of the key is past."""
    key: str


class Replaced(NamedTuple):
    """VSET, VDEL: only what the client had read is past."""
    key: str
    context: frozenset[Dot]


class Swept(NamedTuple):
    """These versions have no value any more; they still beat older ones."""
    key: str
    versions: frozenset[Dot]


class Wrote(NamedTuple):
    key: str
    value: int | None
    merges: bool = False


class Added(NamedTuple):
    """`since` identifies the row.  A new row ends the writer's older ones, except `keeps`."""
    key: str
    amount: int
    since: int
    keeps: frozenset[Dot] = frozenset()
    follows: Dot | None = None


class Expired(NamedTuple):
    key: str
    parts: frozenset[Dot]
    at: int


Deed = Cleared | Replaced | Swept | Wrote | Added | Expired
T = TypeVar("T", Cleared, Replaced, Swept, Wrote, Added, Expired)


class Event(NamedTuple):
    entry: Entry
    past: Seen  # all that its site had seen
    deeds: tuple[Deed, ...]


class Oracle:
    def __init__(self, policy: str) -> None:
        self.policy = policy
        self.events: list[Event] = []
        self.known: dict[Seen, Data] = {}

    def copy(self) -> "Oracle":
        other = Oracle(self.policy)
        other.events = list(self.events)
        other.known = self.known.copy()
        return other

    def tell(self, entry: Entry, past: Seen, deeds: tuple[Deed, ...]) -> None:
        self.events.append(Event(entry, past, deeds))

    def lacks(self, seen: Seen) -> Event | None:
        """An entry that is seen before one that its writer had seen."""
        return next((event for event in map(self.events.__getitem__, seen)
                     if not event.past <= seen), None)

    def says(self, seen: Seen) -> Data:
        if seen not in self.known:
            events = [self.events[number] for number in sorted(seen)]
            keys = {deed.key for event in events for deed in event.deeds}
            self.known[seen] = {key: self.item(key, events) for key in keys}
        return self.known[seen]

    def item(self, key: str, events: list[Event]) -> Item:
        past: Seen = frozenset().union(*(e.past for e, _ in deeds(Cleared, key, events)))
        read: frozenset[Dot] = frozenset().union(
            *(deed.context for _, deed in deeds(Replaced, key, events)))
        versions = frozenset(
            Version(event.entry.dot, event.entry.time, wrote.value, wrote.merges)
            for event, wrote in deeds(Wrote, key, events)
            if event.entry.id not in past and event.entry.dot not in read)
        swept: frozenset[Dot] = frozenset().union(
            *(deed.versions for _, deed in deeds(Swept, key, events)))
        item = Item(kept(versions, self.policy), frozenset(rows(key, events, past)),
                    frozenset(deadlines(key, events))).swept(swept).tidy()
        return item._replace(deadlines=kept_deadlines(item.deadlines, self.policy))


def deeds(kind: type[T], key: str, events: list[Event]) -> Iterator[tuple[Event, T]]:
    for event in events:
        for deed in event.deeds:
            if isinstance(deed, kind) and deed.key == key:
                yield event, deed


def rows(key: str, events: list[Event], past: Seen) -> Iterator[Row]:
    """For each row that was not replaced, the additions that no SET or DEL had seen."""
    added: dict[Dot, list[tuple[Event, Added]]] = {}
    for event, deed in deeds(Added, key, events):
        dot = Dot(event.entry.dot.writer, deed.since)
        if dot == event.entry.dot:
            added = {row: additions for row, additions in added.items()
                     if row.writer != dot.writer or row in deed.keeps}
        added.setdefault(dot, []).append((event, deed))
    for dot, additions in added.items():
        left = [deed.amount for event, deed in additions if event.entry.id not in past]
        if left:
            yield Row(dot.writer, dot.n, additions[-1][0].entry.dot.n, sum(left),
                      follows=additions[0][1].follows)


def deadlines(key: str, events: list[Event]) -> Iterator[Deadline]:
    """Those that no later EXPIRE of the same part had seen."""
    all_of_them = list(deeds(Expired, key, events))
    for event, deed in all_of_them:
        for part in deed.parts:
            if not any(event.entry.id in later.past and part in other.parts
                       for later, other in all_of_them):
                yield Deadline(event.entry.dot, event.entry.time, part, deed.at)
