# SPDX-License-Identifier: Apache-2.0
"""The disk of a server: what it has of one bucket, and how it answers (rules 1 to 4, and 12)."""
from rules import Rules
from state import Ballot, Bucket, Message, Part, Round


class Acceptor(Part):
    def __init__(self, name: str, rules: Rules) -> None:
        self.name, self.rules = name, rules
        self.start = 0
        self.epoch = 0
        self.promised = Round()
        self.bucket = Bucket()
        self.previous = Ballot()  # the last ballot accepted in an earlier round
        self.synced = self.promised, self.bucket  # what a restart leaves

    def refuses(self, message: Message) -> bool:
        """Its members have changed, or another server has taken the bucket."""
        return message.epoch < self.epoch and "older epoch" in self.rules or (
            not message.call and message.ballot.round < self.promised
            and "promise" in self.rules)

    def answers(self, message: Message) -> Message:
        refusal = message.answer("REFUSED", Ballot(self.promised))._replace(epoch=self.epoch)
        if self.refuses(message):
            return refusal
        if message.kind == "READ":  # it changes no epoch
            return message.answer("SEEN", Ballot(self.bucket.ballot.round), self.sees(message.body))
        if message.kind == "SURVEY":
            reply = message.answer("BALLOTS", self.bucket.ballot, self.previous)
            return reply._replace(epoch=self.epoch)
        if message.epoch > self.epoch:
            self.enters(message.epoch)
        if message.kind == "FETCH":
            if message.base != self.bucket.ballot:
                return refusal
            return message.answer("FETCHED", message.base, self.bucket.lean(message.body))
        before = self.promised, self.bucket
        answer = self.takes(message)
        if self.bucket.ballot.round != before[1].ballot.round:
            self.previous = before[1].ballot
        self.synced = before
        if "disk first" in self.rules:
            self.synced = self.promised, self.bucket
        return answer

    def sees(self, keys: tuple[str, ...]) -> tuple[tuple[str, object], ...]:
        """Each key with its item; a missing one with the last deletion."""
        items = dict(self.bucket.items)
        gone = self.bucket.deleted if "last deletion" in self.rules else Ballot()
        return tuple((key, items.get(key, gone)) for key in keys)

    def takes(self, message: Message) -> Message:
        """PREPARE, ACCEPT and FILL.  Each is one entry of the log."""
        ballot, mine = message.ballot, self.bucket
        if message.kind == "PREPARE":
            self.promised = ballot.round
            return message.answer("PROMISE", mine.ballot)
        if ballot.round == mine.ballot.round and ballot <= mine.ballot and (
                message.kind == "ACCEPT" or "never back" in self.rules):
            return message.answer("ACCEPTED")
        if message.kind == "ACCEPT":
            if message.base != mine.ballot and "base" in self.rules:
                return message.answer("BEHIND", body=mine.known)
            self.bucket = mine.after(ballot, message.body)
        else:
            if message.body.lacks(mine) and "FILL is whole" in self.rules:
                return message.answer("BEHIND", body=mine.known)
            self.bucket = message.body.whole(mine)
            if "new ballot" not in self.rules:
                changes = [item.changed for _, item in self.bucket.items]
                self.bucket = self.bucket._replace(ballot=max(changes, default=ballot))
        if "ACCEPT promises" in self.rules:
            self.promised = max(self.promised, ballot.round)
        return message.answer("ACCEPTED")

    def enters(self, epoch: int) -> None:
        self.epoch = epoch

    def restarts(self) -> None:
        self.start += 1
        self.previous = Ballot()
        self.promised, self.bucket = self.synced
