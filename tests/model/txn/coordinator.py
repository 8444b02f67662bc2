# SPDX-License-Identifier: Apache-2.0
"""One try of a transaction at its coordinator, which keeps it in memory only.

The world makes a new try, with a new id, when the answer is CLAIMED, OTHER or TERM.

A NEW coordinator works at feature level 4.  Its later tries reserve the keys of one shard after the
other, and then send all PREPAREs.  Its first shard is the hub: the other shards know only the hub.
"""
from command import expecting
from rules import Rules
from state import Command, Message, Part, Replies

Parts = tuple[tuple[str, tuple[Command, ...]], ...]  # shards in the order of their groups


class Coordinator(Part):
    def __init__(self, id_: str, client: str, parts: Parts, terms: dict[str, int], first: bool,
                 new: bool, rules: Rules) -> None:
        self.id, self.client, self.parts, self.rules = id_, client, parts, rules
        self.terms = tuple(terms.items())  # noted before the first PREPARE leaves (1)
        self.first = first  # all at once; a later try goes from shard to shard, and waits (2, 6)
        self.sent = 0
        self.told: tuple[tuple[str, str, Replies], ...] = ()  # shard, YES, KNOWN or NO, replies
        self.over = False  # the answer is given; late ones still come
        self.out: tuple[Message, ...] = ()
        self.new = new
        self.reserves = new and not first and "reservations" in rules
        self.reserved = 0  # the number of shards that have granted their reservation
        if self.reserves:
            self.reserve()
            return
        for _ in parts if first else parts[:1]:
            self.prepare()

    def reserve(self) -> None:
        shard, commands = self.parts[self.reserved]
        self.out += (Message("RESERVE", self.id, self.id, shard, "", dict(self.terms)[shard], True,
                             commands=commands),)

    def on_reserved(self, message: Message) -> None:
        """Learns the values that the other shards' parts depend on, and continues."""
        shard, commands = self.parts[self.reserved]
        part = shard, expecting(commands, dict(message.replies))
        self.parts = (*self.parts[:self.reserved], part, *self.parts[self.reserved + 1:])
        self.reserved += 1
        if self.reserved < len(self.parts):
            self.reserve()
            return
        for _ in self.parts:
            self.prepare()

    def prepare(self) -> None:
        """Once for each shard (3)."""
        shard, commands = self.parts[self.sent]
        term = dict(self.terms)[shard] if "terms first" in self.rules else 0
        wait = not self.reserves and (not self.first or "first try never waits" not in self.rules)
        shards = "".join(name for name, _ in self.parts)
        if self.new and len(shards) > 2 and self.sent > 0:
            shards = shards[0]
        self.out += (Message("PREPARE", self.id, self.id, shard, "", term, wait, shards, commands),)
        self.sent += 1

    def hears(self, message: Message) -> None:
        if self.reserves and not self.sent:
            if message.kind == "NO":
                self.give_up(message.word)
            else:
                self.on_reserved(message)
            return
        self.told += ((message.source, message.kind, message.replies),)
        if self.over:
            self.abort(message.source)
        elif message.kind == "NO":
            self.give_up(message.word)
        elif len(self.told) == len(self.parts):
            self.decide()
        elif not self.first and not self.reserves:
            self.prepare()

    def decide(self) -> None:
        """All said YES: it is committed.  All said KNOWN: so it was before (24)."""
        kinds = {kind for _, kind, _ in self.told}
        if len(kinds) > 1 and "known in part" in self.rules:
            self.give_up("FORGOTTEN")
            return
        for shard, kind, _ in self.told:
            if kind == "YES":
                self.out += (Message("COMMIT", self.id, self.id, shard),)
        self.answer("OK", tuple(pair for _, _, replies in sorted(self.told) for pair in replies))

    def give_up(self, why: str) -> None:
        """It can never commit (5)."""
        for shard, _, _ in self.told:
            self.abort(shard)
        self.answer(why)

    def abort(self, shard: str) -> None:
        if (shard, "YES") in {(name, kind) for name, kind, _ in self.told}:
            self.out += (Message("ABORT", self.id, self.id, shard),)

    def answer(self, word: str, replies: Replies = ()) -> None:
        self.over = True
        prepared = {shard for shard, kind, _ in self.told if kind == "YES"}
        for shard, _ in self.parts[:self.reserved]:
            if shard not in prepared:
                self.out += (Message("RELEASE", self.id, self.id, shard),)
        self.out += (Message("ANSWER", self.id, self.id, self.client, word, replies=replies),)

    def on_silence(self) -> None:
        """The shards settle it (7)."""
        if "silence decides nothing" in self.rules:
            self.answer("UNCERTAIN")
            self.sent = len(self.told)  # it is forgotten
        else:
            self.give_up("UNCERTAIN")

    @property
    def forgotten(self) -> bool:
        return self.over and len(self.told) == self.sent
