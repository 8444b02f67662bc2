# SPDX-License-Identifier: Apache-2.0
"""The seal of a MODE multi source (src/shard/multi/replication/site_seal.c).

Replica 0 is the sending replica. Any replica can pass a write on to any other, which covers relays
and state transfers. A message can arrive at any later time or never, which covers partitions. A
restart loses an unsynced seal and takes the replica's metadata back to its first version. The last
replica answers a TTL extension with a "follow-up write", and replica 0 answers that with another.
"""
import sys
from collections.abc import Iterator
from typing import Any, NamedTuple

from seal_search import check

RULES = {
    "every replica": ("three replicas", "The cutover happens while a replica accepts writes."),
    "synced seal": ("restart", "A restart loses the seal after the reply."),
    "old metadata keeps the seal": ("restart", "A restarted replica reopens."),
    "reply of this round": ("two rounds", "A reply counts although its replica has reopened."),
    "all writes": ("three replicas", "END lacks a write that another replica has acknowledged."),
    "follow-up writes": ("extension", "END lacks the data that a TTL extension has restored."),
    "same members": ("new replica", "A replica that has joined during the round accepts writes."),
}
COPYING, SEALING, CUT_OVER = range(3)
EXCHANGES_MAX = 4
Writes = frozenset[str]
Event = Iterator[tuple[str, "World"]]


class Replica(NamedTuple):
    meta: int = 0  # The index of the replica's metadata in World.meta.
    seal: int = 0
    synced_seal: int = 0
    writes: Writes = frozenset()
    follow_ups: int = 0


class Exchange(NamedTuple):
    round: int = 0
    number: int = 0  # 0 for SEAL, and from 1 for FINISH.
    writes: Writes = frozenset()  # The writes that the earlier exchanges have reported.
    follow_ups: tuple[int, ...] = ()  # The counters in the replies to the previous exchange.


class World(NamedTuple):
    replicas: tuple[Replica, ...]
    unwritten: Writes
    rounds: int = 1
    restarts: int = 0
    joins: int = 0
    meta: tuple[tuple[int, int, int], ...] = ()  # Phase, round and number of members.
    exchange: Exchange = Exchange()
    # Round, exchange number, replica, its writes and its number of follow-up writes.
    replies: frozenset[tuple[int, int, int, Writes, int]] = frozenset()
    end: tuple[int, Writes] = (0, frozenset())

    def is_cut_over(self) -> bool:
        return self.meta[-1][0] == CUT_OVER

    def change(self, i: int, **fields: Any) -> "World":
        changed = self.replicas[i]._replace(**fields)
        return self._replace(replicas=(*self.replicas[:i], changed, *self.replicas[i + 1:]))


def plan(replicas: int, writes: list[str], **budget: Any) -> World:
    return World((Replica(),) * replicas, frozenset(writes), meta=((COPYING, 0, replicas),),
                 **budget)


PLANS = {
    "three replicas": plan(3, ["set"]),
    "restart": plan(2, ["set"], restarts=1),
    "two rounds": plan(2, ["set"], rounds=2),
    "extension": plan(2, ["extension"]),
    "new replica": plan(1, ["set"], joins=1, rounds=2),
}


def due_follow_up(w: World, i: int) -> str | None:
    writes = w.replicas[i].writes
    for replica, cause, result in ((len(w.replicas) - 1, "extension", "restore"),
                                   (0, "restore", "repeated extension")):
        if i == replica and cause in writes and result not in writes:
            return result
    return None


def meta_events(w: World, off: str) -> Event:
    phase, number, members = w.meta[-1]
    if phase == COPYING and number < w.rounds:
        yield "a round begins", w._replace(meta=(*w.meta, (SEALING, number + 1, members)))
    if phase == SEALING:
        yield "the round is abandoned", w._replace(meta=(*w.meta, (COPYING, number, members)))
    if phase == SEALING and w.end[0] == number and (
            (SEALING, number, members - 1) not in w.meta or off == "same members"):
        yield "the cutover", w._replace(meta=(*w.meta, (CUT_OVER, number, members)))
    if phase != CUT_OVER and w.joins:
        yield "a replica joins", w._replace(
            meta=(*w.meta, (phase, number, members + 1)), joins=0,
            replicas=(*w.replicas, Replica(meta=len(w.meta))))


def replica_events(w: World, i: int, off: str) -> Event:
    r = w.replicas[i]
    phase, number, _ = w.meta[r.meta]
    if r.meta + 1 < len(w.meta):
        yield f"{i} receives metadata", w.change(i, meta=len(w.meta) - 1)
    if not r.seal:
        for write in w.unwritten:
            yield f"{i} accepts {write}", w.change(i, writes=r.writes | {write})._replace(
                unwritten=w.unwritten - {write})
    if follow_up := due_follow_up(w, i):
        yield f"{i} writes {follow_up}", w.change(i, writes=r.writes | {follow_up},
                                                  follow_ups=r.follow_ups + 1)
    for j, other in enumerate(w.replicas):
        if other.writes - r.writes:
            yield f"{i} receives the writes of {j}", w.change(i, writes=r.writes | other.writes)
    if r.seal != r.synced_seal:
        yield f"{i} syncs", w.change(i, synced_seal=r.seal)
    is_abandoned = number > r.seal or (number == r.seal and phase == COPYING)
    if r.seal and (is_abandoned or (number < r.seal and off == "old metadata keeps the seal")):
        yield f"{i} reopens", w.change(i, seal=0)
    if w.restarts:
        yield f"{i} restarts", w.change(i, meta=0, seal=r.synced_seal)._replace(restarts=0)


def reply_events(w: World, i: int, off: str) -> Event:
    r, x = w.replicas[i], w.exchange
    if w.meta[r.meta][:2] != (SEALING, x.round):
        return
    if not r.seal:
        yield f"{i} seals", w.change(i, seal=x.round)
    if r.seal != x.round or (r.synced_seal != r.seal and off != "synced seal"):
        return
    if (x.writes <= r.writes or off == "all writes") and not (x.number and due_follow_up(w, i)) \
            and not any(reply[:3] == (x.round, x.number, i) for reply in w.replies):
        yield f"{i} replies", w._replace(
            replies=w.replies | {(x.round, x.number, i, r.writes, r.follow_ups)})


def sender_events(w: World, off: str) -> Event:
    phase, number, members = w.meta[w.replicas[0].meta]
    x = w.exchange
    if phase != SEALING or w.end[0] == number:
        return
    if x.round < number:
        yield "0 sends SEAL", w._replace(exchange=Exchange(number))
        return
    replies = {i: (writes, count) for of, step, i, writes, count in sorted(w.replies)
               if i < members and step == x.number
               and (of == x.round or off == "reply of this round")}
    if 0 not in replies or len(replies) < members - (off == "every replica"):
        return
    counters = tuple(replies[i][1] for i in sorted(replies))
    if x.number > 0 and (counters == x.follow_ups or off == "follow-up writes"):
        yield "0 sends END", w._replace(end=(number, w.replicas[0].writes))
        return
    if x.number == EXCHANGES_MAX:
        return
    writes = x.writes.union(*(writes for writes, _ in replies.values()))
    kept = w.replies if off == "reply of this round" else frozenset()
    yield "0 sends FINISH", w._replace(exchange=Exchange(number, x.number + 1, writes, counters),
                                       replies=kept)


def events(w: World, off: str) -> Event:
    yield from meta_events(w, off)
    yield from sender_events(w, off)
    for i in range(len(w.replicas)):
        yield from replica_events(w, i, off)
        yield from reply_events(w, i, off)


def violation(w: World) -> str | None:
    if not w.is_cut_over():
        return None
    for i, r in enumerate(w.replicas):
        if not r.seal:
            return f"replica {i} accepts writes after the cutover"
        if r.writes - w.end[1]:
            return f"the destination lacks {min(r.writes - w.end[1])}"
    return None


if __name__ == "__main__":
    sys.exit(check(PLANS, RULES, events, violation))
