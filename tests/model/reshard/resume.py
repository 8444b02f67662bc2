# SPDX-License-Identifier: Apache-2.0
"""resume.py [--length N] - how a source's new leader continues an interrupted copy.

One source copies the keys 0 to 2, in that order, to one destination (src/shard/reshard/resume.h).
A key's value is the list of the writes that it has received, so a lost or repeated write shows.
Each batch holds one effect and the stream position after that effect.

This runs all scenarios of N events: writes, renames, one batch of the leader, a leader change,
and a late batch of the previous leader. The last leader then finishes. The destination must equal
the source, unless the attempt has restarted, which only a leader change with gaps may cause. Each
rule is then switched off, and some scenario must fail.
"""
import argparse
import sys
from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import product

RULES = {
    "replay": "The copied keys miss the writes between the two checkpoints.",
    "skip sent": "A write that the previous leader has sent is applied twice.",
    "only copied": "A replayed write creates a key that the copy creates again.",
    "gap": "A key that is renamed into the copied range is lost.",
    "gaps restart": "The next leader does not know the gaps, and the key is lost.",
    "fence": "A late batch of the previous leader is applied twice.",
}
KEYS = 3
EVENTS = ["write 0", "write 2", "rename 2 0", "rename 0 2", "rename 0 1", "batch", "new leader",
          "late batch"]
State = dict[int, tuple[int, ...]]
Effect = tuple[str, int, tuple[int, ...]]  # The kind, the key, and a value or a new key.


class Corrupt(Exception):
    """An effect does not fit the state to which it is applied."""


@dataclass(frozen=True)
class Position:
    next_key: int = 0
    index: int = 0
    has_gaps: bool = False


def apply(state: State, effect: Effect) -> None:
    kind, key, argument = effect
    if kind == "append":
        state[key] = state.get(key, ()) + argument
    elif (kind == "create") == (key in state):
        raise Corrupt
    elif kind == "create":
        state[key] = argument
    elif kind == "rename":
        state[argument[0]] = state.pop(key)
    else:
        del state[key]


class Scenario:
    def __init__(self, off: str) -> None:
        self.off = off
        self.source: State = {key: (-key,) for key in range(KEYS)}
        self.log: list[Effect] = []
        self.destination: State = {}
        self.position = Position()
        self.has_restarted = False
        self.leader = self.batches(self.position, dict(self.source), 0)
        self.previous_leader: Iterator[tuple[Effect, Position] | None] = iter(())

    def replay(self, old: Position, upto: int, gaps: set[int]) -> Iterator[tuple[Effect, Position]]:
        def has(key: int) -> bool:
            return (key < old.next_key or self.off == "only copied") and key not in gaps

        first = {"replay": upto, "skip sent": 0}.get(self.off, old.index)
        for index in range(first, upto):
            effect = kind, key, argument = self.log[index]
            had_key = has(key)
            if kind == "rename" and not (had_key and has(argument[0])):
                if has(argument[0]) and self.off != "gap":
                    gaps.add(argument[0])
                effect = ("delete", key, ())
            if had_key:
                yield effect, Position(old.next_key, index + 1, bool(gaps))

    def batches(self, old: Position, checkpoint: State,
                index: int) -> Iterator[tuple[Effect, Position] | None]:
        """Yields a leader's batches, or None while the leader has nothing to send."""
        gaps: set[int] = set()
        yield from self.replay(old, index, gaps)
        for key in sorted(checkpoint):
            if key >= old.next_key:
                yield ("create", key, checkpoint[key]), Position(key + 1, index)
            elif key in gaps:
                yield ("create", key, checkpoint[key]), replace(self.position, has_gaps=True)
        while True:
            index += (has_entry := index < len(self.log))
            yield (self.log[index - 1], Position(KEYS, index)) if has_entry else None

    def send(self, leader: Iterator[tuple[Effect, Position] | None]) -> bool:
        batch = next(leader, None)
        if batch is not None:
            apply(self.destination, batch[0])
            self.position = batch[1]
        return batch is not None

    def write(self, effect: Effect) -> None:
        apply(self.source, effect)
        self.log.append(effect)

    def step(self, event: str) -> None:
        kind, *rest = event.split()
        if kind == "write":
            self.write(("append", int(rest[0]), (len(self.log) + 1,)))
        elif kind == "rename" and int(rest[0]) in self.source:
            if int(rest[1]) in self.source:
                self.write(("delete", int(rest[1]), ()))
            self.write(("rename", int(rest[0]), (int(rest[1]),)))
        elif kind == "batch":
            self.send(self.leader)
        elif kind == "late" and self.off == "fence":
            self.send(self.previous_leader)
        elif kind == "new":
            self.has_restarted |= self.position.has_gaps and self.off != "gaps restart"
            self.previous_leader = self.leader
            self.leader = self.batches(self.position, dict(self.source), len(self.log))


def passes(events: tuple[str, ...], off: str) -> bool:
    scenario = Scenario(off)
    try:
        for event in ("batch", *events):
            scenario.step(event)
            if scenario.has_restarted:
                return True
        while scenario.send(scenario.leader):
            pass
    except Corrupt:
        return False
    return scenario.destination == scenario.source


def find_failure(length: int, off: str) -> tuple[str, ...] | None:
    return next((e for e in product(EVENTS, repeat=length) if not passes(e, off)), None)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--length", type=int, default=5)
    length = parser.parse_args().length
    failure = find_failure(length, "")
    unneeded = [rule for rule in RULES if find_failure(length, rule) is None]
    if failure is not None:
        print("FAILED:", ", ".join(failure))
    for rule in unneeded:
        print(f"FAILED: no scenario needs the rule '{rule}'")
    return 1 if failure is not None or unneeded else 0


if __name__ == "__main__":
    sys.exit(main())
