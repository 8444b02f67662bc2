# SPDX-License-Identifier: Apache-2.0
"""A server that writes a bucket, and reads it (rules 5 to 13).  Only its acceptor survives a start.

    PREPARE to all ──► a majority promises ──► FETCH, if it lacks the newest ──► ACCEPT to all
"""
from typing import NamedTuple

from acceptor import Acceptor
from command import evaluate
from rules import Rules
from state import Ballot, Bucket, Command, Item, Message, Replies, Round, majority

CENSUS = Command("SWEEP", "EMPTY")
PROOF = "proof"  # the call of an empty write that decides the outcome of in-doubt writes


class Request(NamedTuple):
    call: str
    commands: tuple[Command, ...]


class Write(NamedTuple):
    """It was sent, and these have accepted it."""
    request: Request
    epoch: int
    ballot: Ballot
    replies: Replies
    changes: bool
    accepted: frozenset[str] = frozenset()


class Read(NamedTuple):
    request: Request
    epoch: int
    seen: frozenset[tuple[str, Round, tuple[tuple[str, Item | Ballot], ...]]] = frozenset()


class Survey(NamedTuple):
    """A read without keys, and each member's reply: its ballot and its previous ballot."""
    request: Request
    epoch: int
    replies: frozenset[tuple[str, Ballot, Ballot]] = frozenset()


class Writer(Acceptor):
    def __init__(self, name: str, members: tuple[str, ...], rules: Rules) -> None:
        super().__init__(name, rules)
        self.members = members  # of each epoch
        self.out: tuple[Message, ...] = ()
        self.done: tuple[tuple[str, Replies, int], ...] = ()  # answers to calls, and their epoch
        self.forget()

    def forget(self) -> None:
        self.counter = 0  # the highest that it has heard of
        self.round = Round()
        self.phase = ""  # PREPARE or FETCH: it takes the bucket
        self.promises: frozenset[tuple[str, Ballot]] = frozenset()
        self.own: Bucket | None = None  # the owner's: the state that it sent last
        self.waiting: tuple[Request, ...] = ()
        self.writes: tuple[Write, ...] = ()
        self.bases: frozenset[tuple[Round, Ballot]] = frozenset()  # what each round built on
        self.reads: tuple[Read, ...] = ()
        self.surveys: tuple[Survey, ...] = ()

    def restarts(self) -> None:
        super().restarts()
        self.forget()

    def enters(self, epoch: int) -> None:
        """Owner of nothing (15)."""
        super().enters(epoch)
        self.own, self.phase = None, ""

    def reconnects(self) -> None:
        """An owner without pending writes repeats Phase 1, because it may have missed a round."""
        if "reacquire" in self.rules:
            self.own = None

    def answers(self, message: Message) -> Message:
        """Also records the state on which a round built, even if this server refuses the write."""
        if message.kind == "ACCEPT" and message.ballot.number == 1 and self.writes:
            self.bases |= {(message.ballot.round, message.base)}
        return super().answers(message)

    # ---- calls ----

    def begins(self, request: Request) -> None:
        reads = {"GET"} if "expiry is agreed" in self.rules else {"GET", "EXPIRED"}
        if request.commands[0].verb == "SCAN" or request.commands[0] == CENSUS:
            self.surveys += (Survey(request, self.epoch),)
            self.send("SURVEY", Ballot(), request.call)
        elif {command.verb for command in request.commands} <= reads:
            self.read(Read(request, self.epoch))
        else:
            self.waiting += (request,)
            self.goes_on()

    def goes_on(self) -> None:
        """Sends what waits, or takes the bucket for it."""
        if self.own:
            waiting, self.waiting = self.waiting, ()
            for request in waiting:
                self.write(request)
        elif self.waiting and not self.phase:
            self.prepare()

    def answer(self, call: str, replies: Replies, epoch: int) -> None:
        if call != PROOF:
            self.done += ((call, replies, epoch),)
        self.drop(call)

    def drop(self, call: str) -> None:
        self.waiting = tuple(one for one in self.waiting if one.call != call)
        self.writes = tuple(one for one in self.writes if one.request.call != call)
        self.reads = tuple(one for one in self.reads if one.request.call != call)
        self.surveys = tuple(one for one in self.surveys if one.request.call != call)

    def idle(self) -> tuple[Request, ...]:
        """Requests that may be carried out again: they have changed nothing."""
        return (*self.waiting, *(one.request for one in self.writes if not one.changes),
                *(one.request for one in self.reads),
                *(one.request for one in self.surveys))

    def tries_again(self) -> None:
        """It has waited long enough for answers, or for the server that took the bucket (9)."""
        requests = self.idle()
        for request in requests:
            self.drop(request.call)
        self.waiting, self.phase = requests, ""
        self.goes_on()

    def takes_part(self, round_: Round) -> bool:
        """It owns the bucket in this round, or tries to."""
        return self.round == round_ and (self.own is not None or self.phase != "")

    def send(self, kind: str, ballot: Ballot, call: str = "", base: Ballot = Ballot(),
             body: object = ()) -> None:
        for name in sorted(set(self.members[self.epoch]) - {"+"}):
            self.out += (Message(kind, self.name, name, self.epoch, ballot, call, base, body),)

    def decided(self, epoch: int, names: frozenset[str]) -> bool:
        members = self.members[epoch]
        if "both sets" not in self.rules:
            members = members.split("+")[-1]
        return majority(members, names, "more than half" not in self.rules)

    # ---- taking the bucket (5) ----

    def prepare(self) -> None:
        self.counter = max(self.counter, self.promised.counter) + 1
        start = self.start if "round once" in self.rules else 0
        self.round = Round(self.counter, self.name, start)
        self.phase, self.promises = "PREPARE", frozenset()
        self.send("PREPARE", Ballot(self.round))

    def hears(self, message: Message) -> None:
        if message.kind == "REFUSED":
            self.on_refused(message)
        elif message.kind == "SEEN":
            self.on_seen(message)
        elif message.kind == "BALLOTS":
            self.on_ballots(message)
        elif message.kind == "ACCEPTED":
            self.on_accepted(message)
        elif message.ballot.round != self.round:
            pass  # it is late
        elif message.kind == "PROMISE" and self.phase == "PREPARE":
            self.on_promise(message)
        elif message.kind == "FETCHED" and self.phase == "FETCH":
            self.on_fetched(message)
        elif message.kind == "BEHIND" and self.own:
            self.out += (Message("FILL", self.name, message.source, self.epoch, self.own.ballot,
                                 body=self.own.lean(message.body)),)

    def on_promise(self, message: Message) -> None:
        self.promises |= {(message.source, message.base)}
        if not self.decided(self.epoch, frozenset(name for name, _ in self.promises)):
            return
        base, source = max((ballot, name) for name, ballot in self.promises)
        self.promises = frozenset()
        if base == self.bucket.ballot or "highest" not in self.rules:
            self.owns(self.bucket)
        else:
            self.fetch(source, base)

    def fetch(self, source: str, base: Ballot) -> None:
        self.phase = "FETCH"
        self.out += (Message("FETCH", self.name, source, self.epoch, Ballot(self.round), base=base,
                             body=self.bucket.known),)

    def on_fetched(self, message: Message) -> None:
        bucket: Bucket = message.body
        if bucket.lacks(self.bucket) and "FETCH is whole" in self.rules:
            self.fetch(message.source, message.base)
            return
        bucket = bucket.whole(self.bucket)
        if "FETCH tells deletions" not in self.rules:
            bucket = bucket._replace(deleted=self.bucket.deleted)
        if "whole bucket" not in self.rules:
            newest = sorted({*self.bucket.items, *bucket.items}, key=lambda one: one[1].changed)
            bucket = bucket._replace(items=frozenset(dict(newest).items()))
        self.owns(bucket)

    def owns(self, bucket: Bucket) -> None:
        self.own, self.phase = bucket, ""
        self.goes_on()

    # ---- writing (6 to 8) ----

    def write(self, request: Request) -> None:
        assert self.own
        base = self.own.ballot
        if request.commands[0].verb == "SWEEP" and (
                base == Ballot() or "sweep writes" not in self.rules):
            self.answer(request.call, (), self.epoch)
            return
        data = self.own.data if "own state" in self.rules else self.bucket.data
        replies, changes = evaluate(data, request.call, request.commands,
                                    "same deadline" not in self.rules)
        number = base.number if base.round == self.round and "number grows" in self.rules else 0
        ballot = Ballot(self.round, number + 1)
        self.own = self.own.after(ballot, changes)
        self.writes += (Write(request, self.epoch, ballot, replies, bool(changes)),)
        self.send("ACCEPT", ballot, base=base, body=changes)
        if request.call == PROOF and not number:
            self.bases |= {(self.round, base)}
        if request.call == PROOF and "ancestry is chosen" not in self.rules:
            self.resolve(self.round)

    def on_accepted(self, message: Message) -> None:
        """A later ballot of the round contains the earlier ones (7)."""
        for one in self.writes:
            if one.ballot.round == message.ballot.round and one.ballot <= message.ballot:
                now = one._replace(accepted=one.accepted | {message.source})
                self.writes = tuple(now if other is one else other for other in self.writes)
                if self.decided(now.epoch, now.accepted):
                    self.answer(now.request.call, now.replies, now.epoch)
                    if now.request.call == PROOF:
                        self.resolve(now.ballot.round)

    def resolve(self, chosen: Round) -> None:
        """Decides the in-doubt writes from the ancestry of a round with a chosen write.

        A write that the ancestry includes has succeeded.  Any other write is executed again.
        """
        bases = dict(self.bases)
        for one in self.writes:
            if one.ballot.round >= chosen:
                continue
            ancestor = bases.get(chosen)
            while ancestor and ancestor.round > one.ballot.round:
                ancestor = bases.get(ancestor.round)
            if not ancestor:
                continue  # the first write of some round has not arrived
            if ancestor >= one.ballot or "ancestry" not in self.rules:
                self.answer(one.request.call, one.replies, one.epoch)
            else:
                self.drop(one.request.call)
                self.waiting += (one.request,)

    def on_refused(self, message: Message) -> None:
        """Another server has taken the bucket, or the members change."""
        self.counter = max(self.counter, message.base.round.counter)
        if message.epoch > self.epoch:
            self.enters(message.epoch)
        if message.call or not self.takes_part(message.ballot.round):
            return
        self.own, self.phase = None, ""
        for one in self.writes:
            if "never again" not in self.rules:
                self.drop(one.request.call)
                self.waiting += (one.request,)
        if any(one.changes for one in self.writes):
            self.drop(PROOF)
            self.waiting = (Request(PROOF, (Command("NOTHING"),)), *self.waiting)

    # ---- reading (12, 13) ----

    def read(self, read: Read) -> None:
        self.reads += (read,)
        keys = tuple(dict.fromkeys(command.key for command in read.request.commands))
        self.send("READ", Ballot(), read.request.call, body=keys)

    def on_seen(self, message: Message) -> None:
        for read in self.reads:
            if read.request.call == message.call:
                seen = message.source, message.base.round, message.body
                now = read._replace(seen=read.seen | {seen})
                self.reads = tuple(now if other is read else other for other in self.reads)
                self.look(now)

    def look(self, read: Read) -> None:
        """A majority has the same keys in the same round: that is decided."""
        for _, round_, items in read.seen:
            if self.decided(read.epoch, frozenset(
                    name for name, other, same in read.seen
                    if same == items and (other == round_ or "same round" not in self.rules))):
                self.settled(read, items)
                return
        names = frozenset(name for name, _, _ in read.seen)
        if "agreed" not in self.rules and self.decided(read.epoch, names):
            self.settled(read, max(read.seen, key=lambda one: one[1])[2])
        elif names >= set(self.members[read.epoch]) - {"+"}:
            self.drop(read.request.call)
            self.waiting += (read.request,)
            self.goes_on()

    def settled(self, read: Read, items: tuple[tuple[str, Item | Ballot], ...]) -> None:
        call, commands = read.request
        data = {key: (item.value or (), item.deadline) for key, item in items
                if isinstance(item, Item)}
        self.answer(call, evaluate(data, call, commands)[0], read.epoch)

    # ---- reading without keys ----

    def on_ballots(self, message: Message) -> None:
        for survey in self.surveys:
            if survey.request.call == message.call and survey.epoch == self.epoch:
                is_census = survey.request.commands[0] == CENSUS
                if is_census and message.epoch != self.epoch and "census is fenced" in self.rules:
                    continue
                reply = message.source, message.base, message.body
                now = survey._replace(replies=survey.replies | {reply})
                self.surveys = tuple(now if other is survey else other for other in self.surveys)
                (self.skip_if_empty if is_census else self.judge)(now)

    def skip_if_empty(self, census: Survey) -> None:
        """Ends a sweep if a majority has no write.  Otherwise the sweep tries again, and writes."""
        empty = frozenset(name for name, ballot, _ in census.replies
                          if ballot == Ballot() or "census is empty" not in self.rules)
        if self.decided(census.epoch, empty):
            self.answer(census.request.call, (), census.epoch)

    def judge(self, survey: Survey) -> None:
        """Replies from the local bucket if that is recent and chosen.

        The bucket may have advanced since the survey began, which stands for the catch-up.
        If the read never stands, the server takes the bucket when it tries again.
        """
        mine = self.bucket.ballot
        recent = frozenset(name for name, ballot, _ in survey.replies
                           if ballot <= mine or "survey is recent" not in self.rules)
        holders = frozenset(
            name for name, *ballots in survey.replies
            if mine == Ballot() or "survey is chosen" not in self.rules
            or any(ballot.round == mine.round and ballot >= mine for ballot in ballots))
        if self.decided(survey.epoch, recent) and self.decided(survey.epoch, holders):
            call, commands = survey.request
            self.answer(call, evaluate(self.bucket.data, call, commands)[0], survey.epoch)
