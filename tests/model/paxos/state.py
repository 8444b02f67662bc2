# SPDX-License-Identifier: Apache-2.0
"""Ballots, the bucket that is agreed on, and the messages between servers.

A value is the list of the calls that have written its key, so a value tells its whole past.
"""
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

Value = tuple[str, ...]
Data = Mapping[str, tuple[Value, int]]  # each key's value and deadline; 0: it has none
Changes = tuple[tuple[str, tuple[Value, int] | None], ...]  # None: the key is deleted
Replies = tuple[tuple[str, Any], ...]  # each with its key
Known = frozenset[tuple[str, "Ballot"]]  # keys with their last change


class Round(NamedTuple):
    counter: int = 0
    server: str = ""
    start: int = 0  # which start of this server

    def __str__(self) -> str:
        return f"{self.counter}{self.server}" + "'" * self.start


class Ballot(NamedTuple):
    round: Round = Round()
    number: int = 0

    def __str__(self) -> str:
        return f"{self.round}.{self.number}" if self.number else str(self.round)


class Item(NamedTuple):
    value: Value | None  # None, in a message: the receiver has it
    deadline: int
    changed: Ballot


class Bucket(NamedTuple):
    """Some keys that are decided together."""
    ballot: Ballot = Ballot()
    deleted: Ballot = Ballot()  # the last deletion of any key
    items: frozenset[tuple[str, Item]] = frozenset()

    @property
    def data(self) -> dict[str, tuple[Value, int]]:
        return {key: (item.value or (), item.deadline) for key, item in self.items}

    @property
    def known(self) -> Known:
        return frozenset((key, item.changed) for key, item in self.items)

    def after(self, ballot: Ballot, changes: Changes) -> "Bucket":
        items, deleted = dict(self.items), self.deleted
        for key, change in changes:
            if change:
                items[key] = Item(*change, ballot)
            elif items.pop(key, None):
                deleted = ballot
        return Bucket(ballot, deleted, frozenset(items.items()))

    def lean(self, known: Known) -> "Bucket":
        """As it travels to one that has these values."""
        return self._replace(items=frozenset(
            (key, item._replace(value=None) if (key, item.changed) in known else item)
            for key, item in self.items))

    def whole(self, mine: "Bucket") -> "Bucket":
        """With the values that did not travel."""
        values = {key: item.value for key, item in mine.items}
        return self._replace(items=frozenset(
            (key, item._replace(value=values.get(key, ())) if item.value is None else item)
            for key, item in self.items))

    def lacks(self, mine: "Bucket") -> bool:
        """A value did not travel, and the receiver has it no more."""
        return any(item.value is None and (key, item.changed) not in mine.known
                   for key, item in self.items)


class Command(NamedTuple):
    verb: str
    key: str = ""
    deadline: int = 0


class Message(NamedTuple):
    """From the server that writes or reads to one that keeps the bucket, or the answer."""
    kind: str
    source: str
    target: str
    epoch: int
    ballot: Ballot  # of PREPARE and FETCH: the round
    call: str = ""  # of READ and SURVEY
    base: Ballot = Ballot()  # what the receiver must have; of an answer: what the sender has
    body: Any = ()

    @property
    def line(self) -> str:
        """Its arrival, as stories tell it: `B hears ACCEPT 1A.2`, `A hears PROMISE 1A from B`."""
        line = f"{self.target} hears {self.kind} {self.call or self.ballot}"
        return line if self.kind in REQUESTS else f"{line} from {self.source}"

    def answer(self, kind: str, base: Ballot = Ballot(), body: Any = ()) -> "Message":
        return self._replace(kind=kind, source=self.target, target=self.source, base=base,
                             body=body)


REQUESTS = "PREPARE", "FETCH", "ACCEPT", "FILL", "READ", "SURVEY"


class Part:
    """A part of the world.  Its fields are values, so a shallow copy is a whole one."""

    def copy(self) -> Any:
        other = object.__new__(type(self))
        other.__dict__.update(self.__dict__)
        return other

    def key(self) -> tuple[Any, ...]:
        return tuple(self.__dict__.values())


def majority(members: str, names: Iterable[str], half: bool = False) -> bool:
    """Of each set: `ABC`, or `ABC+ABD` during a change.  A majority is more than half (16)."""
    have = frozenset(names)
    return all(2 * len(have & set(one)) + half > len(one) for one in members.split("+"))
