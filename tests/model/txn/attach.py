# SPDX-License-Identifier: Apache-2.0
"""attach.py - keys that end with a lock (LOCK ATTACH, src/shard/txn/attachment.h).

One key and two locks meet writes, a prepared transaction, a new leader, a resharding, a restore
and a standby.  Every reachable state is compared with what the clients expect from their replies.
The search must pass with all rules, and fail without each one.
"""
import sys
from collections import deque
from collections.abc import Iterator
from typing import NamedTuple

RULES = {
    "end deletes": "The entry that ends a lock deletes its keys.",
    "no takeover": "ACQUIRE waits until the end of a lock with keys is logged.",
    "fenced aborts": "An ATTACH that fails undoes its transaction.",
    "overwrite detaches": "A key that is overwritten is no longer attached.",
    "delete detaches": "Neither is a key that is deleted.",
    "edit keeps": "A key that is changed in part stays attached.",
    "end waits": "A lock does not end while a prepared transaction holds one of its keys.",
    "index rolls back": "The leader's index follows a request that is undone.",
    "index reloads": "A new leader builds its index from the data.",
    "split refused": "A resharding does not separate a key from its lock.",
    "backup omits": "A backup, which has no locks, has no attached keys.",
    "orphans deleted": "A promoted standby deletes the keys whose locks are in other shards.",
}
LOCKS = "A", "B"


class World(NamedTuple):
    held: frozenset[str] = frozenset()  # the locks in the key's shard
    exists: bool = False
    item: str = ""  # the lock in the key's attachment
    known: str = ""  # the same, in the leader's memory
    prepared: str = ""  # the command of a prepared transaction on the key
    # What the clients expect:
    is_wanted: bool = False
    ends_with: str = ""


def attached(w: World, lock: str) -> World:
    return w._replace(item=lock, known=lock)


def write(w: World, command: str, off: str) -> World:
    keeps = {"SET": off == "overwrite detaches", "DEL": off == "delete detaches",
             "APPEND": off != "edit keeps"}[command]
    exists = command != "DEL"
    return (w if keeps else attached(w, ""))._replace(
        exists=exists, is_wanted=exists, ends_with=w.ends_with if command == "APPEND" else "")


def lock_ends(w: World, lock: str, deletes: bool) -> World:
    if w.known == lock and deletes:
        w = attached(w, "")._replace(exists=False)
    if w.ends_with == lock:  # A prepared APPEND has read the key, and so comes before the end.
        w = w._replace(is_wanted=False, ends_with="")
    return w._replace(held=w.held - {lock})


def lock_steps(w: World, lock: str, off: str) -> Iterator[tuple[str, World]]:
    if lock not in w.held:
        yield f"ACQUIRE {lock}", w._replace(held=w.held | {lock})
        if off == "fenced aborts" and not w.prepared:
            yield f"SET and a stale ATTACH {lock}", write(w, "SET", off)._replace(
                is_wanted=w.is_wanted, ends_with=w.ends_with)
        return
    if not w.prepared:
        yield f"SET and ATTACH {lock}", attached(write(w, "SET", off), lock)._replace(
            ends_with=lock)
    if not (w.prepared and w.known == lock) or off == "end waits":
        yield f"{lock} ends", lock_ends(w, lock, off != "end deletes")
    if w.known != lock or off == "no takeover":
        yield f"{lock} is taken over", lock_ends(w, lock, False)._replace(held=w.held)


def key_steps(w: World, off: str) -> Iterator[tuple[str, World]]:
    if w.prepared == "APPEND":  # The logged effect is the whole value.
        yield "COMMIT", w._replace(prepared="", exists=True)
    elif w.prepared:
        yield "COMMIT", write(w, w.prepared, off)._replace(prepared="")
    if w.prepared:
        yield "ABORT", w._replace(prepared="")
        return
    for command in "SET", "DEL", "APPEND":
        yield command, write(w, command, off)
        if command != "APPEND" or w.exists:
            yield f"PREPARE {command}", w._replace(prepared=command)
        if off == "index rolls back":
            yield f"{command} is undone", w._replace(known=write(w, command, off).known)


def move_steps(w: World, off: str) -> Iterator[tuple[str, World]]:
    yield "a new leader", w._replace(known="" if off == "index reloads" else w.item)
    if w.prepared:
        return
    alone = w._replace(held=frozenset())
    if not w.item or off == "split refused":
        swept = attached(alone, "")._replace(exists=w.exists and not w.item)
        yield "a resharding separates the locks", swept
    ended = attached(alone, "")._replace(is_wanted=w.is_wanted and not w.ends_with, ends_with="")
    for name, rule in ("a restore", "backup omits"), ("a promotion", "orphans deleted"):
        yield name, ended._replace(exists=w.exists and (not w.item or off == rule))


def steps(w: World, off: str) -> Iterator[tuple[str, World]]:
    for lock in LOCKS:
        yield from lock_steps(w, lock, off)
    yield from key_steps(w, off)
    yield from move_steps(w, off)


def first_failure(off: str) -> str:
    seen = {World()}
    ways = deque([(World(), "")])
    while ways:
        world, story = ways.popleft()
        for line, after in steps(world, off):
            if after.exists != after.is_wanted:
                problem = "outlives its lock" if after.exists else "is deleted wrongly"
                return f"{story}{line}: the key {problem}"
            if after not in seen:
                seen.add(after)
                ways.append((after, f"{story}{line}; "))
    return ""


def main() -> int:
    failure = first_failure("")
    print(f"FAILED with all rules: {failure}" if failure else "ok     with all rules")
    for rule in RULES:
        story = first_failure(rule)
        print(f"ok     without '{rule}': {story}" if story else f"FAILED '{rule}' is not needed")
        failure = failure or ("" if story else rule)
    return bool(failure)


if __name__ == "__main__":
    sys.exit(main())
