# SPDX-License-Identifier: Apache-2.0
"""Clients, coordinators, shards, and the messages that are under way between them."""
from typing import Any

from command import expecting
from coordinator import Coordinator, Parts
from reader import Reader
from rules import Rules
from shard import Shard
from state import Command, Message, Part, Replies, State, caller

TRIES = 3
ANSWERS = {"": "OK", "CHANGED": "nil", "CLAIMED": "TXNABORT", "TERM": "TXNABORT",
           "OTHER": "TXNABORT"}
LOCK = "alock"  # the one of all stories


class Wrong(Exception):
    """The story shows an error of the rules."""


class Call(Part):
    """EXEC, one command, or a read over several shards, as one client asked for it."""

    def __init__(self, name: str, commands: tuple[Command, ...], after: frozenset[str]) -> None:
        self.name, self.commands = name, commands
        self.after = after  # calls that were answered before this one began
        self.new = False  # its coordinator works at feature level 4
        self.tries = 0
        self.repeated = False  # with the same id of CLIENT REQUEST
        self.answer = ""
        self.replies: Replies = ()

    @property
    def shards(self) -> str:
        return "".join(dict.fromkeys(command.key[0].upper() for command in self.commands))

    @property
    def id(self) -> str:
        return f"{self.name}{self.tries}"

    @property
    def request(self) -> bool:
        return any(command.verb == "REQUEST" for command in self.commands)


class Owner(Part):
    """A client that takes a lock, and what it believes."""

    def __init__(self) -> None:
        self.token = 0
        self.until = 0  # it counts on the lock so long


class World:
    def __init__(self, rules: Rules, shards: str = "AB", trouble: int = 0) -> None:
        self.rules = rules
        self.now = 1
        self.shards = {name: Shard(name, rules) for name in shards}
        self.calls: dict[str, Call] = {}
        self.coordinators: dict[str, Coordinator] = {}
        self.readers: dict[str, Reader] = {}
        self.owners: dict[str, Owner] = {}
        self.messages: dict[str, Message] = {}  # by the line that tells of their arrival
        self.copies: dict[str, State] = {}  # the backup
        self.granted = 0, ""  # the highest token that a client has heard, and its owner
        self.plan: tuple[str, ...] = ()  # lines that clients have yet to say
        self.trouble = trouble  # how much may still go wrong
        self.calm = True  # only calls, messages and commits have happened so far
        self.forgotten = False  # a shard has forgotten the answer to a request

    def copy(self) -> "World":
        other = World.__new__(World)
        for name, value in self.__dict__.items():
            if isinstance(value, dict):
                value = {key: part.copy() if isinstance(part, Part) else part
                         for key, part in value.items()}
            other.__dict__[name] = value
        return other

    def key(self) -> tuple[Any, ...]:
        """Equal for worlds that will behave alike."""
        return tuple(
            frozenset((key, part.key() if isinstance(part, Part) else part)
                      for key, part in value.items()) if isinstance(value, dict) else value
            for value in self.__dict__.values())

    # ---- messages ----

    def flush(self, part: Shard | Coordinator) -> None:
        """Takes what a part says.  Clients hear at once: they have their own way to be in doubt."""
        out, part.out = part.out, ()
        for message in out:
            if message.kind == "ANSWER":
                self.hears(self.calls[message.target], message)
            elif message.target in self.shards or message.target in self.coordinators:
                self.messages[message.line] = message
            elif message.target in self.owners:
                self.holds(message)
            elif len(self.calls[caller(message.id)].shards) == 1:
                self.hears(self.calls[caller(message.id)], message)

    def deliver(self, message: Message) -> None:
        if message.target in self.shards:
            self.shards[message.target].hears(message)
            self.flush(self.shards[message.target])
        elif message.target in self.coordinators:
            coordinator = self.coordinators[message.target]
            coordinator.hears(message)
            self.flush(coordinator)
            if coordinator.forgotten:
                self.forget(coordinator.id)

    def forget(self, id_: str) -> None:
        """Nobody is there any more to hear of this try."""
        del self.coordinators[id_]
        self.messages = {line: message for line, message in self.messages.items()
                         if message.target != id_}

    # ---- calls ----

    def begin(self, call: Call) -> None:
        """The next try, with a new id."""
        first, call.tries = call.tries == 0 or call.answer != "", call.tries + 1
        call.answer = ""
        shards = sorted(call.shards) if "one order" in self.rules else call.shards
        parts: Parts = tuple((name, tuple(command for command in call.commands
                                          if command.key[0].upper() == name)) for name in shards)
        if len(parts) == 1:
            self.deliver(Message("COMMANDS", call.id, call.id, parts[0][0], wait=True,
                                 commands=parts[0][1]))
            return
        parts = tuple((name, expecting(commands, self.shards[name].committed.data))
                      for name, commands in parts)
        terms = {name: self.shards[name].term for name in shards}
        coordinator = Coordinator(call.id, call.name, parts, terms, first, call.new, self.rules)
        self.coordinators[call.id] = coordinator
        self.flush(coordinator)

    def hears(self, call: Call, message: Message) -> None:
        """An answer to an older try is for a connection that is gone."""
        if message.id != call.id or call.answer:
            return
        if message.word in ("CLAIMED", "OTHER") and call.new and call.tries > 1 and self.calm:
            raise Wrong(f"{call.name} is refused again, although nothing has failed")
        if message.word in ("CLAIMED", "OTHER", "TERM") and call.tries < TRIES:
            self.begin(call)
            return
        call.answer = ANSWERS.get(message.word, message.word)
        call.replies = message.replies

    # ---- locks ----

    def holds(self, message: Message) -> None:
        """The answer to ACQUIRE or RENEW.  The owner counts its time from when it asked."""
        token, until = message.replies[0][1] if message.kind == "YES" else (0, 0)
        owner = self.owners[message.target]
        if not token:
            return
        for name, other in self.owners.items():
            if other is not owner and self.now < other.until:
                raise Wrong(f"{message.target} gets the lock while {name} counts on it")
        if token <= self.granted[0] and (token, message.target) != self.granted:
            raise Wrong(f"{message.target} gets token {token}, and"
                        f" {self.granted[1]} had {self.granted[0]} before")
        self.granted = token, message.target
        owner.token, owner.until = token, max(until, owner.until)
