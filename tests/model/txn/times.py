# SPDX-License-Identifier: Apache-2.0
"""times.py [--spare N] - commit times, closed times and cuts (docs/internals/recovery.md).

One transaction commits in two shards, whose clocks may show any time at any step.  A reader
follows both logs.  Every order of the events is checked, with N writes, promises and leader
changes.  The search must pass with all rules, and fail without each one.
"""
import argparse
import sys
from collections import deque
from collections.abc import Iterator
from typing import NamedTuple

RULES = {
    "time in decision": "COMMIT carries the latest time of the votes.",
    "time in PREPARED": "A shard in doubt learns when the other shard prepared.",
    "time in DONE": "A shard in doubt learns the commit time from the other shard's record.",
    "clock follows": "A shard's clock advances to the commit time.",
    "clock survives": "A new leader's clock starts at the latest commit time in the log.",
    "closed survives": "It also starts no earlier than the closed times in the log.",
    "closed waits": "A closed time is not after the time of an unresolved PREPARE.",
    "promise waits": "Neither is a promise.",
    "parts lower promises": "The reader lowers all promises to the time of a part that it reads.",
    "parts limit replies": "It also lowers the promises that are under way.",
}
WALLS = 1, 2
PROMISED = 3
NEVER = 9


class Entry(NamedTuple):
    kind: str  # PREPARE, PART, or WRITE, which changes the transaction's key unless it is claimed
    commit: int
    closed: int


class Shard(NamedTuple):
    """A shard, and the reader's state of its stream."""
    log: tuple[Entry, ...] = ()
    clock: int = 0
    read: int = 0  # the number of entries that the reader has
    promised: int = 0
    limit: int = NEVER
    reply: tuple[int, int] | None = None  # under way: the log's length, and the promise

    def time_of(self, kind: str) -> int:
        return next((entry.commit for entry in self.log if entry.kind == kind), 0)

    @property
    def unresolved(self) -> int:
        """The time of the PREPARE, until it is resolved."""
        return NEVER if self.time_of("PART") else self.time_of("PREPARE") or NEVER


class World(NamedTuple):
    shards: tuple[Shard, ...]
    spare: int


def logs(shard: Shard, kind: str, wall: int, off: str) -> Shard:
    clock = max(shard.clock, wall)
    closed = clock if off == "closed waits" else min(clock, shard.unresolved)
    return shard._replace(log=(*shard.log, Entry(kind, clock, closed)), clock=clock)


def resolves(shard: Shard, time: int, off: str) -> Shard:
    commit = max(time, shard.time_of("PREPARE"))
    clock = shard.clock if off == "clock follows" else max(shard.clock, commit)
    return shard._replace(log=(*shard.log, Entry("PART", commit, clock)), clock=clock)


def outcomes(other: Shard, off: str) -> Iterator[tuple[str, int]]:
    """The ways to learn that the transaction is committed, each with the time that it tells."""
    yield "hears COMMIT", 0 if off == "time in decision" else other.time_of("PREPARE")
    if other.time_of("PART"):
        yield "is told DONE", 0 if off == "time in DONE" else other.time_of("PART")
    else:
        yield "is told PREPARED", 0 if off == "time in PREPARED" else other.time_of("PREPARE")


def protocol_steps(shard: Shard, other: Shard, off: str) -> Iterator[tuple[str, Shard]]:
    if not shard.time_of("PREPARE"):
        for wall in WALLS:
            yield f"prepares at {wall}", logs(shard, "PREPARE", wall, off)
    elif other.time_of("PREPARE") and not shard.time_of("PART"):
        for line, time in outcomes(other, off):
            yield line, resolves(shard, time, off)


def spare_steps(shard: Shard, off: str) -> Iterator[tuple[str, Shard]]:
    for wall in WALLS:
        yield f"writes at {wall}", logs(shard, "WRITE", wall, off)
    if not shard.reply:
        clock = max(shard.clock, PROMISED)
        promise = clock if off == "promise waits" else min(clock, shard.unresolved)
        yield "promises", shard._replace(clock=clock, reply=(len(shard.log), promise))
    logged = max((max(e.commit, 0 if off == "closed survives" else e.closed) for e in shard.log),
                 default=0)
    yield "gets a new leader", shard._replace(clock=0 if off == "clock survives" else logged)


def reads(shard: Shard, other: Shard, off: str) -> tuple[Shard, Shard]:
    """The reader gets the reply that is under way, or else the next entry."""
    upto, promise = shard.reply or (shard.read + 1, 0)
    part = min((e.commit for e in shard.log[shard.read:upto] if e.kind == "PART"), default=NEVER)
    if off != "parts lower promises":
        shard, other = (s._replace(promised=min(s.promised, part)) for s in (shard, other))
    if other.reply and off != "parts limit replies":
        other = other._replace(limit=min(other.limit, part))
    promised = max(shard.promised, min(promise, shard.limit, part))
    return shard._replace(read=upto, promised=promised, limit=NEVER, reply=None), other


def steps(world: World, off: str) -> Iterator[tuple[str, World]]:
    for name, order in ("A", 1), ("B", -1):
        shard, other = world.shards[::order]
        for line, after in protocol_steps(shard, other, off):
            yield f"{name} {line}", World((after, other)[::order], world.spare)
        for line, after in spare_steps(shard, off) if world.spare else ():
            yield f"{name} {line}", World((after, other)[::order], world.spare - 1)
        if shard.reply or shard.read < len(shard.log):
            yield f"{name} is read", World(reads(shard, other, off)[::order], world.spare)


def wrong_log(log: tuple[Entry, ...]) -> str:
    if any(entry.closed > log[-1].commit for entry in log[:-1]):
        return "an entry is before an earlier closed time"
    if any(entry.kind == "PART" and entry.commit > log[-1].commit for entry in log):
        return "a key's later write has an earlier commit time"
    return ""


def wrong(world: World) -> str:
    read = [shard.log[:shard.read] for shard in world.shards]
    cut = min(max([shard.promised, *(entry.closed for entry in entries)])
              for shard, entries in zip(world.shards, read))
    if sum(e.kind == "PART" and e.commit < cut for entries in read for e in entries) == 1:
        return f"the cut at {cut} has half of the transaction"
    if len({shard.time_of("PART") for shard in world.shards} - {0}) > 1:
        return "the parts have different commit times"
    return wrong_log(world.shards[0].log) or wrong_log(world.shards[1].log)


def first_failure(spare: int, off: str) -> str:
    start = World((Shard(), Shard()), spare)
    seen = {start}
    ways: deque[tuple[World, str]] = deque([(start, "")])
    while ways:
        world, story = ways.popleft()
        for line, after in steps(world, off):
            if after in seen or World(after.shards[::-1], after.spare) in seen:
                continue
            if problem := wrong(after):
                return f"{story}{line}: {problem}"
            seen.add(after)
            ways.append((after, f"{story}{line}; "))
    return ""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--spare", type=int, default=3, metavar="N")
    spare = parser.parse_args().spare
    failure = first_failure(spare, "")
    print(f"FAILED with all rules: {failure}" if failure else "ok     with all rules")
    for rule in RULES:
        story = first_failure(spare, rule)
        print(f"ok     without '{rule}': {story}" if story else f"FAILED '{rule}' is not needed")
        failure = failure or ("" if story else rule)
    return bool(failure)


if __name__ == "__main__":
    sys.exit(main())
