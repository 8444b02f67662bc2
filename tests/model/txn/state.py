# SPDX-License-Identifier: Apache-2.0
"""The data of a shard: values, locks, answers kept for CLIENT REQUEST, and TXN items.

A value is the list of the calls that have written its key, so a value tells its whole past.  The
first letter of a key names its shard: a, a2 and alock lie in A.
"""
from collections.abc import Mapping
from typing import Any, NamedTuple

Value = tuple[str, ...]
Replies = tuple[tuple[str, Any], ...]  # each with its key
Effects = tuple[tuple[str, Any], ...]  # keys with their new value; None: removed


class Lock(NamedTuple):
    token: int
    ttl: int
    owner: str
    remaining: int  # a new leader restarts the lease with this time


class Ask(NamedTuple):
    """The argument of ACQUIRE, RENEW and RELEASE."""
    token: int
    ttl: int
    until: int  # the client will count on the lock so long, from when it asked


class Message(NamedTuple):
    """Between a coordinator, which has the id of its try, and shards."""
    kind: str
    id: str
    source: str
    target: str
    word: str = ""  # of NO: why; of TOLD: PREPARED, DONE or NOTHING
    term: int = 0
    wait: bool = False
    shards: str = ""
    commands: tuple["Command", ...] = ()
    replies: Replies = ()

    @property
    def line(self) -> str:
        """Its arrival, as stories tell it: `A hears PREPARE S1`, `S1 hears NO CLAIMED from A`."""
        words = [self.target, "hears", self.kind, self.word]
        words += [self.id] if self.target != self.id else []
        words += ["from", self.source] if self.source != self.id else []
        return " ".join(word for word in words if word)


def caller(id_: str) -> str:
    """S1 and S2 are tries of S, numbered by its coordinator."""
    return id_.rstrip("0123456789")


def number(id_: str) -> int:
    return int(id_.removeprefix(caller(id_)))


class Item(NamedTuple):
    """TXN of one transaction.  While it is PREPARED it claims its keys; DONE claims nothing."""
    shards: str
    reads: frozenset[str] = frozenset()
    writes: frozenset[str] = frozenset()
    effects: Effects = ()
    done: bool = False


class Entry(NamedTuple):
    """One entry of a shard's log."""
    effects: Effects = ()
    id: str = ""
    item: Item | None = None  # the TXN item of this id from now on; None: it is removed
    says: Message | None = None  # leaves when the entry is committed


class State:
    """Never changed, so that copies of a shard may share it."""

    def __init__(self, data: Mapping[str, Any], items: Mapping[str, Item]) -> None:
        self.data, self.items = data, items
        self.parts = frozenset(data.items()), frozenset(items.items())
        self.hash = hash(self.parts)

    def __hash__(self) -> int:
        return self.hash

    def __eq__(self, other: object) -> bool:
        return isinstance(other, State) and self.parts == other.parts

    def after(self, entry: Entry) -> "State":
        data, items = {**self.data, **dict(entry.effects)}, dict(self.items)
        if entry.item:
            items[entry.id] = entry.item
        else:
            items.pop(entry.id, None)
        return State({key: value for key, value in data.items() if value is not None}, items)


class Command(NamedTuple):
    verb: str
    key: str
    argument: Any = None  # of WATCH: the value seen; of FENCE: the token; of a lock's: Ask


class Part:
    """A part of the world.  Its fields are values, so a shallow copy is a whole one."""

    def copy(self) -> Any:
        other = object.__new__(type(self))
        other.__dict__.update(self.__dict__)
        return other

    def key(self) -> tuple[Any, ...]:
        return tuple(self.__dict__.values())
