# SPDX-License-Identifier: Apache-2.0
"""feed.py [--stories N] - the change feed of MODE paxos, for one hash slot.

The reader's cursor has a log index for each witness (src/replication/paxos/witness.h). For each
key, the reader has the witness's value, or the witness's log names the key after that index. So
any witness can serve the reader: it reports its values of the keys that its own log names.

This runs random stories of writes, lost messages, new owners and reads at any server. Each value
that is delivered must be chosen, and not older than the reader's. After a commit, the reader must
hold one chosen state, with every write that was chosen before the read began. Each rule is then
switched off, and some story must fail.
"""
import argparse
import random
import sys
from typing import NamedTuple

RULES = {
    "chosen": "The reader gets a value that only the serving member has accepted.",
    "recent": "A commit lacks a write that the serving member has missed.",
    "end of log": "A commit has one key of a write, but not the other.",
    "exact": "A member has skipped the creation and the deletion of a key, and the reader keeps"
             " that key forever.",
    "old index": "An entry without a commit moves another member's index past unreported keys.",
}
MEMBERS = "ABC"
Ballot = tuple[int, int]  # round and number


class State(NamedTuple):
    ballot: Ballot
    data: frozenset[tuple[str, Ballot]]  # a value is the ballot of its write
    past: tuple[Ballot, ...]  # the ballots of the states that this one builds on, and its own


class Member:
    def __init__(self) -> None:
        self.promised = 0
        self.states = [State((0, 0), frozenset(), ((0, 0),))]  # after each log entry
        self.copied = (0, 0)  # the last state that arrived as a copy

    @property
    def state(self) -> State:
        return self.states[-1]

    def accept(self, state: State) -> None:
        if state.ballot[0] < self.promised or state.ballot <= self.state.ballot:
            return
        if state.past[-2] != self.state.ballot:
            self.copied = state.ballot
        self.promised = state.ballot[0]
        self.states.append(state)

    def has_passed(self, ballot: Ballot, is_exact: bool) -> bool:
        """Uses only the last ballots of the last two rounds, and `copied`."""
        last = list({state.ballot[0]: state.ballot for state in self.states}.values())[-2:]
        return any(one[0] == ballot[0] and one >= ballot for one in last) and (
            self.copied <= ballot or not is_exact)

    def names(self, after: int, upto: int) -> set[str]:
        return {key for i in range(after, upto)
                for key, _ in self.states[i].data ^ self.states[i + 1].data}


class Story:
    def __init__(self, seed: int, off: str) -> None:
        self.random, self.off = random.Random(seed), off
        self.members = {name: Member() for name in MEMBERS}
        self.proposed: list[State] = []
        self.owner, self.round = "A", 0
        self.cursor = dict.fromkeys(MEMBERS, 0)
        self.copy: dict[str, Ballot] = {}
        self.read_at = dict.fromkeys("xy", (0, 0))

    def chosen(self) -> State:
        """The latest state that a majority has, or has exceeded in the same round."""
        return max(state for member in self.members.values() for state in member.states
                   if sum(any(s.ballot[0] == state.ballot[0] and s.ballot >= state.ballot
                              for s in other.states) for other in self.members.values()) >= 2)

    def propose(self, base: State, changes: dict[str, bool]) -> None:
        ballot = (self.round, base.ballot[1] + 1 if base.ballot[0] == self.round else 1)
        data = {(key, value) for key, value in base.data if key not in changes}
        data |= {(key, ballot) for key, exists in changes.items() if exists}
        self.proposed.append(State(ballot, frozenset(data), (*base.past, ballot)))
        self.members[self.owner].accept(self.proposed[-1])

    def disturb(self) -> None:
        """Runs some steps of Paxos."""
        while self.random.random() < 0.7:
            step = self.random.random()
            if step < 0.1 or self.round == 0:
                quorum = self.random.sample(MEMBERS, 2)
                self.owner, self.round = quorum[0], self.round + 1
                for name in quorum:
                    self.members[name].promised = self.round
                self.propose(max(self.members[name].state for name in quorum), {})
            elif step < 0.4:
                self.propose(self.members[self.owner].state,
                             {key: self.random.random() < 0.6
                              for key in self.random.choice(["x", "y", "xy"])})
            else:
                member = self.members[self.random.choice(MEMBERS)]
                member.accept(self.random.choice(self.proposed[-2:]))

    def serve(self) -> bool:
        """Runs one read, which may fail and deliver nothing. Returns False if it is wrong."""
        name = self.random.choice(sorted(self.cursor))
        server, required = self.members[name], self.chosen().ballot
        asked = {name, *self.random.sample(MEMBERS, 2)}
        ends = {one: len(self.members[one].states) - 1 for one in asked}
        highest = max(self.members[one].state.ballot for one in asked)
        self.disturb()
        state, last = server.state, len(server.states) - 1
        if state.ballot < highest and self.off != "recent":
            return True
        commits = self.random.random() < 0.7
        upto = ends[name] if self.off == "end of log" else last
        ends[name] = upto if commits else self.random.randint(self.cursor[name], last)
        self.disturb()
        holders = {name} | {one for one in self.random.sample(MEMBERS, 2)
                            if self.members[one].has_passed(state.ballot, self.off != "exact")}
        if len(holders) < 2 and self.off != "chosen":
            return True
        keys = server.names(self.cursor[name], ends[name])
        moved = asked if commits or self.off == "old index" else {name}
        self.cursor = {one: ends[one] if one in moved else self.cursor[one] for one in holders
                       if one in moved or one in self.cursor}
        return self.deliver(state, keys) and (not commits or (
            self.copy == dict(state.data) and required in state.past))

    def deliver(self, state: State, keys: set[str]) -> bool:
        data = dict(state.data)
        is_right = state.ballot in self.chosen().past
        for key in keys:
            is_right &= self.read_at[key] <= state.ballot
            self.read_at[key] = state.ballot
            self.copy.pop(key, None)
            self.copy.update({key: data[key]} if key in data else {})
        return is_right


def first_failure(n_stories: int, off: str) -> int | None:
    for seed in range(n_stories):
        story = Story(seed, off)
        if not all(story.serve() for _ in range(10)):
            return seed
    return None


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stories", type=int, default=1000)
    n_stories = parser.parse_args().stories
    seed = first_failure(n_stories, "")
    is_wrong = seed is not None
    print(f"FAILED with all rules: story {seed}" if is_wrong else f"ok     {n_stories} stories")
    for rule in RULES:
        seed = first_failure(20000, rule)
        is_wrong |= seed is None
        print(f"FAILED '{rule}' is not needed" if seed is None
              else f"ok     without '{rule}': story {seed}")
    return is_wrong


if __name__ == "__main__":
    sys.exit(main())
