# SPDX-License-Identifier: Apache-2.0
"""The seal of a MODE paxos source (src/shard/paxos/acceptor_seal.c), for one hash slot.

Acceptor 0 is the sending replica. The last acceptor misses the round and owns the slot. It proposes
one write, whose messages can arrive at any later time. It can also read, and it can acquire the
slot again to learn the outcome of its write. Acquiring the slot and making an empty write is one
step here, which tests/model/paxos justifies. After an ADOPT, the source continues in a new epoch.
"""
import sys
from collections.abc import Iterator
from itertools import combinations
from typing import Any, NamedTuple

from seal_search import check

RULES = {
    "majority": ("three acceptors", "The unfenced acceptors choose a write after END."),
    "synced fence": ("restart", "A restart loses the fence after the reply."),
    "survey": ("three acceptors", "END lacks a write that the sending replica has missed."),
    "survey of fenced acceptors": ("five acceptors", "An acceptor that has replied to the survey"
                                   " then completes the majority for a write."),
    "fenced reads": ("three acceptors", "The source confirms a read after the cutover."),
    "new epoch": ("adopt", "After the cutover, the owner with old metadata writes an adopted key."),
    "unknown outcome": ("adopt", "In the new epoch, the owner completes a write that END lacks."),
}
Event = Iterator[tuple[str, "World"]]


class Acceptor(NamedTuple):
    round: int = 0  # The round of the accepted state.
    has_write: bool = False
    is_fenced: bool = False
    is_synced: bool = False
    has_replied: bool = False


class World(NamedTuple):
    acceptors: tuple[Acceptor, ...]
    adopts: bool = False
    restarts: int = 0
    outcome: str = "unsent"  # Or "pending", "unknown", "succeeded" or "discarded".
    acks: frozenset[int] = frozenset()
    acquisitions: int = 2
    end: bool | None = None  # Whether END has the write.
    has_cut_over: bool = False
    has_new_epoch: bool = False  # The owner knows of the cutover.
    has_stale_read: bool = False

    def is_cut_over(self) -> bool:
        return self.has_cut_over

    def change(self, ids: tuple[int, ...], **fields: Any) -> "World":
        return self._replace(acceptors=tuple(a._replace(**fields) if i in ids else a
                                             for i, a in enumerate(self.acceptors)))

    def majorities(self, own: int, others: list[int]) -> Iterator[tuple[int, ...]]:
        for ids in combinations([i for i in others if i != own], len(self.acceptors) // 2):
            yield (own, *ids)

    def acquire(self, ids: tuple[int, ...]) -> "World":
        latest = max(self.acceptors[i][:2] for i in ids)
        return self.change(ids, round=max(2, *(a.round + 1 for a in self.acceptors)),
                           has_write=latest[1])


PLANS = {
    "three acceptors": World((Acceptor(),) * 3),
    "five acceptors": World((Acceptor(),) * 5, acquisitions=0),
    "restart": World((Acceptor(),) * 3, restarts=1),
    "adopt": World((Acceptor(),) * 3, adopts=True),
}


def owner_events(w: World, off: str) -> Event:
    owner = len(w.acceptors) - 1
    is_lifted = w.has_new_epoch or (w.adopts and w.has_cut_over and off == "new epoch")
    reachable = [i for i, a in enumerate(w.acceptors) if is_lifted or not a.is_fenced]
    if w.outcome == "unsent" and not w.has_new_epoch and w.acceptors[owner].round == 0:
        yield "the owner proposes", w.change((owner,), round=1, has_write=True)._replace(
            outcome="pending", acks=frozenset([owner]))
    for i in reachable:
        if w.outcome != "unsent" and w.acceptors[i].round == 0 and not w.has_new_epoch:
            yield f"{i} accepts", w.change((i,), round=1, has_write=True)._replace(
                acks=w.acks | {i})
    if w.outcome == "pending" and 2 * len(w.acks) > len(w.acceptors):
        yield "the write succeeds", w._replace(outcome="succeeded")
    for ids in w.majorities(owner, reachable):
        if w.outcome == "pending" and w.acquisitions:
            after = w.acquire(ids)._replace(acquisitions=w.acquisitions - 1)
            outcome = "succeeded" if after.acceptors[owner].has_write else "discarded"
            yield f"the owner acquires the slot with {ids}", after._replace(outcome=outcome)
    readers = list(range(owner)) if off == "fenced reads" else reachable
    if w.has_cut_over and not w.has_new_epoch and any(w.majorities(owner, readers)):
        yield "the owner reads", w._replace(has_stale_read=True)
    if w.adopts and w.has_cut_over and not w.has_new_epoch:
        gives_up = w.outcome == "pending" and off != "unknown outcome"
        yield "the owner receives the cutover", w._replace(
            has_new_epoch=True, outcome="unknown" if gives_up else w.outcome)


def acceptor_events(w: World, i: int, off: str) -> Event:
    a = w.acceptors[i]
    if not a.is_fenced:
        yield f"{i} logs the fence", w.change((i,), is_fenced=True)
    elif not a.is_synced:
        yield f"{i} syncs", w.change((i,), is_synced=True)
    if a.is_fenced and not a.has_replied and (a.is_synced or off == "synced fence"):
        yield f"{i} replies", w.change((i,), has_replied=True)
    if w.restarts and i > 0:
        yield f"{i} restarts", w.change((i,), is_fenced=a.is_synced)._replace(restarts=0)


def sender_events(w: World, off: str) -> Event:
    everyone = list(range(len(w.acceptors)))
    fenced = [i for i in everyone if w.acceptors[i].has_replied]
    if w.end is not None:
        yield "the cutover", w._replace(has_cut_over=True)
    elif 0 in fenced and (any(w.majorities(0, fenced)) or off == "majority"):
        if off == "survey":
            yield "0 sends END", w._replace(end=w.acceptors[0].has_write)
        surveyed = everyone if off in ("survey of fenced acceptors", "majority") else fenced
        for ids in w.majorities(0, surveyed):
            agrees = len({w.acceptors[i][:2] for i in ids}) == 1
            after = w if agrees else w.acquire(ids)
            yield f"0 surveys {ids} and sends END", after._replace(end=after.acceptors[0].has_write)


def events(w: World, off: str) -> Event:
    yield from owner_events(w, off)
    yield from sender_events(w, off)
    for i in range(len(w.acceptors) - 1):
        yield from acceptor_events(w, i, off)


def violation(w: World) -> str | None:
    if w.has_cut_over and w.outcome == "succeeded" and not w.end:
        return "the destination lacks an acknowledged write"
    if w.has_cut_over and w.outcome == "discarded" and w.end:
        return "the destination has a write that is executed again"
    return "the source serves a read after the cutover" if w.has_stale_read else None


if __name__ == "__main__":
    sys.exit(check(PLANS, RULES, events, violation))
