# SPDX-License-Identifier: Apache-2.0
"""The leader of one shard: PREPARE, COMMIT and ABORT, and what it does when it hears neither.

It says things at once, or with an entry: then they leave when the entry is committed.  An answer
that rests on what was only looked at takes an empty entry here; the product needs none, as it holds
the answer until what it saw is committed and a read round has confirmed the leader.
"""
import lock
from command import evaluate, expecting, known, refusal, touched
from log import Log
from rules import Rules
from state import Command, Entry, Item, Message, Replies, State, caller, number


class Shard(Log):
    def __init__(self, name: str, rules: Rules) -> None:
        super().__init__()
        self.name, self.rules = name, rules
        self.now = 1  # the leader's monotonic clock
        self.closing = self.gone = False  # by DROP of its keyspace
        self.held = False  # by a backup
        # The last id of each coordinator that must never be PREPARED here.  All before it are
        # refused too: they are old, and NO does no harm.  So marks do not grow.
        self.marks: tuple[tuple[str, int], ...] = ()
        self.waiting: tuple[Message, ...] = ()  # in order of arrival
        self.reserved: tuple[Message, ...] = ()  # each RESERVE that holds its keys; in memory only
        self.heard: frozenset[tuple[str, str]] = frozenset()  # (id, shard) of good answers to ASK
        self.leases: tuple[tuple[str, int], ...] = ()  # locks, and when each ends

    def new_leader(self, keeps: int) -> None:
        """Claims come from the items, and all that was in memory is gone (16).

        A request that was waiting is in no log, so the old leader may say NO and not be silent.
        """
        for message in self.waiting:
            self.say(message, "NO", "TERM")
        self.elect(keeps)
        self.marks, self.waiting, self.reserved, self.heard = (), (), (), frozenset()
        self.leases = tuple((key, self.now + held.remaining)
                            for key, held in self.newest.data.items() if key.endswith("lock"))

    def log_remainders(self) -> bool:
        """Starts a planned transfer, which may still fail.  Returns whether an entry was logged."""
        effects = lock.remainders(self.newest.data, dict(self.leases), self.now)
        if not effects or "remainder logged" not in self.rules:
            return False
        self.log(Entry(effects))
        return True

    # ---- requests ----

    def look_again(self, new: Message | None = None) -> None:
        """Requests are taken in the order of their arrival, each as soon as no key is claimed.

        COMMANDS wait, and so does PREPARE of a later try (9, 17).
        """
        waiting = self.waiting + ((new,) if new else ())
        self.waiting = ()
        for message in waiting:
            if (message is new or "mark ends waiting" in self.rules) and self.refused(message):
                continue
            held = self.held and message.kind != "COMMANDS"
            if not held and not self.claimed(message) and self.take(message):
                continue
            if message.wait and not (held and "hold refuses" in self.rules):
                self.waiting += (message,)
            else:
                self.say(message, "NO", "CLAIMED")

    def refused(self, message: Message) -> bool:
        if self.closing:
            self.say(message, "NO", "GONE")
        elif message.term not in (0, self.term) or message.kind == "PREPARE" and (
                number(message.id) <= dict(self.marks).get(caller(message.id), 0)):
            self.say(message, "NO", "TERM")
        else:
            return False
        return True

    def claimed(self, message: Message) -> bool:
        """By a transaction that is PREPARED, or by a request that has waited for longer.

        An ACQUIRE that waits is in the way of others only, not of the owner's FENCE.
        """
        if message.kind == "COMMANDS" and "claims for all" not in self.rules:
            return False
        acquires = message.commands[0].verb == "ACQUIRE"
        if acquires and lock.owns(self.newest.data, message.commands[0], message.id, self.rules):
            return False
        reads, writes = touched(message.commands)
        claims = [(item.reads, item.writes) for item in self.newest.items.values() if not item.done]
        claims += [touched(other.commands) for other in self.reserved if other.id != message.id]
        holds = any(other.id == message.id for other in self.reserved)
        if "order of arrival" in self.rules and not (holds and "holder goes first" in self.rules):
            claims += [touched(other.commands) for other in self.waiting
                       if acquires == (other.commands[0].verb == "ACQUIRE")]
        return any(writes & (read | written) or reads & written for read, written in claims)

    def take(self, message: Message) -> bool:
        """Nobody claims its keys, so the newest state is the one that it will meet."""
        data, commands = self.newest.data, message.commands
        if commands[0].verb in ("ACQUIRE", "RENEW", "RELEASE"):
            return self.on_lock(message)
        if message.kind == "RESERVE":
            self.reserved += (message,)
            values = tuple((key, data.get(key, ())) for verb, key, _ in commands if verb == "ADD")
            self.out += (reply(message, "RESERVED", replies=values),)
            return True
        answer, why = known(data, commands), refusal(data, commands)
        if not why and message.kind == "PREPARE" and expecting(commands, data) != commands:
            why = "OTHER"
        if answer is not None:
            self.log(Entry(says=reply(message, "KNOWN", replies=answer)))
        elif why and "true refusal" in self.rules:
            self.log(Entry(says=reply(message, "NO", why)))
        elif why:
            self.say(message, "NO", why)
        elif message.kind == "COMMANDS":
            self.carry_out(message)
        else:
            self.prepare(message)
        return True

    def on_lock(self, message: Message) -> bool:
        command = message.commands[0]
        ends = dict(self.leases).get(command.key, 0)
        answer = lock.run(self.newest.data, command, message.id, ends, self.now, self.rules)
        if answer is None:
            return False
        self.leases = tuple({**dict(self.leases), command.key: answer.ends}.items())
        replies = (command.key, (answer.token, command.argument.until)),
        self.log(Entry(answer.effects, says=reply(message, "YES", replies=replies)))
        return True

    def end_wait(self, id_: str) -> bool:
        """The time to wait is over (8)."""
        over = [message for message in self.waiting if message.id == id_]
        self.waiting = tuple(message for message in self.waiting if message.id != id_)
        for message in over:
            self.say(message, "NO", "CLAIMED")
        self.look_again()
        return bool(over)

    def carry_out(self, message: Message) -> None:
        replies, effects = evaluate(self.newest.data, caller(message.id), message.commands)
        keys = {key for key, _ in replies}
        # A read may show what a COMMIT has brought before that entry is committed (20).
        settled = not any(keys & dict(entry.effects).keys() and not entry.item
                          for entry in self.tail)
        says = reply(message, "YES", replies=replies)
        if effects or not settled:
            self.log(Entry(effects, says=says))
        else:
            self.out += (says,)

    def prepare(self, message: Message) -> None:
        replies, effects = evaluate(self.newest.data, caller(message.id), message.commands)
        reads, writes = touched(tuple(filter(self.claims, message.commands)))
        item = Item(message.shards, reads, writes, effects)
        self.release(message.id)
        self.log(Entry(id=message.id, item=item, says=reply(message, "YES", replies=replies)))

    def release(self, id_: str) -> None:
        """Ends a reservation.  That is safe at any time, because PREPARE checks the values."""
        self.reserved = tuple(other for other in self.reserved if other.id != id_)

    def claims(self, command: Command) -> bool:
        rule = {"GET": "reads are claimed", "FENCE": "fence is claimed", "REQUEST": "id is claimed"}
        return command.verb not in rule or rule[command.verb] in self.rules

    def say(self, message: Message, kind: str, word: str) -> None:
        self.out += (reply(message, kind, word),)

    def forget_request(self, key: str) -> None:
        self.log(Entry(((key, None),)))

    def delete(self) -> None:
        """Its data is kept for the check of the story only."""
        self.gone, self.tail = True, ()
        self.committed = self.newest = State(self.newest.data, {})

    # ---- the end of a transaction ----

    def on_commit(self, id_: str) -> None:
        """The effects and DONE are one entry (10)."""
        item = self.newest.items.get(id_)
        if item and not item.done:
            done = Item(item.shards, done=True) if "done item" in self.rules else None
            self.log(Entry(item.effects, id_, done))
            self.forget_heard(id_)

    def on_abort(self, id_: str) -> None:
        item = self.newest.items.get(id_)
        if item and not item.done:
            self.log(Entry(id=id_))
            self.forget_heard(id_)

    def tells(self, id_: str, prepared: bool) -> str:
        """The answer to ASK by a shard that is PREPARED, or DONE; empty: none yet (13, 14)."""
        if self.gone:
            return "NOTHING"
        item = self.committed.items.get(id_)
        if item != self.newest.items.get(id_):
            return ""
        if item:
            return "DONE" if item.done else "PREPARED"
        if prepared and "mark" in self.rules:
            marks = dict(self.marks)
            marks[caller(id_)] = max(marks.get(caller(id_), 0), number(id_))
            self.marks = tuple(marks.items())
        return "NOTHING"

    def on_told(self, message: Message) -> None:
        """Every shard settles for itself what it is in doubt about (12), and forgets it (15)."""
        item = self.newest.items.get(message.id)
        if not item or item != self.committed.items.get(message.id):
            return
        if item.done and message.word == "PREPARED":  # it will ask for itself
            return
        if self.waits_for_hub(item, message.word):
            return
        if not item.done and message.word == "DONE":
            self.on_commit(message.id)
        elif not item.done and message.word == "NOTHING":
            self.on_abort(message.id)
        else:
            self.heard |= {(message.id, message.source)}
            if all((message.id, name) in self.heard for name in item.shards if name != self.name):
                self.settle(message.id, item)

    def waits_for_hub(self, item: Item, word: str) -> bool:
        """Returns whether the hub is PREPARED, which says nothing about the remaining shards."""
        return word == "PREPARED" and self.name not in item.shards and "hub decides" in self.rules

    def settle(self, id_: str, item: Item) -> None:
        if not item.done:
            self.on_commit(id_)  # all are PREPARED, and that is what committed means
        else:
            self.log(Entry(id=id_))
            self.forget_heard(id_)

    def forget_heard(self, id_: str) -> None:
        self.heard = frozenset(pair for pair in self.heard if pair[0] != id_)

    def hears(self, message: Message) -> None:
        if message.kind in ("PREPARE", "RESERVE", "COMMANDS"):
            self.look_again(message)
            return
        if message.kind == "COMMIT":
            self.on_commit(message.id)
        elif message.kind == "ABORT":
            self.on_abort(message.id)
        elif message.kind == "RELEASE":
            self.release(message.id)
        else:
            self.on_told(message)
        self.look_again()


def reply(to: Message, kind: str, word: str = "", replies: Replies = ()) -> Message:
    return Message(kind, to.id, to.target, to.source, word, replies=replies)
