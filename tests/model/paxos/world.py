# SPDX-License-Identifier: Apache-2.0
"""Servers, the calls of their clients, and the messages that are under way."""
from typing import Any

from check import Disk, Past, wrong
from rules import Rules
from state import REQUESTS, Command, Message, Part, Replies
from writer import Request, Writer

MEMBERS = "ABC", "ABC+ABD", "ABD"  # of each epoch: D replaces C
COUNTER_MAX = 12


class Wrong(Exception):
    """The story shows an error of the rules."""


class Call(Part):
    def __init__(self, server: str, commands: tuple[Command, ...], after: frozenset[str]) -> None:
        self.server, self.commands, self.after = server, commands, after
        self.answer = ""
        self.needs_outcome = False
        self.replies: Replies = ()

    @property
    def sweeps(self) -> bool:
        return self.commands[0].verb == "SWEEP"


class World:
    def __init__(self, rules: Rules, members: tuple[str, ...] = MEMBERS, trouble: int = 0) -> None:
        self.rules, self.members = rules, members
        self.epoch = 0  # the newest that has begun
        self.swept = 0  # the newest in which the bucket was swept
        self.servers: dict[str, Writer] = {}
        for name in sorted(set("".join(members)) - {"+"}):
            self.add(name)
        self.calls: dict[str, Call] = {}
        self.messages: dict[str, Message] = {}  # by the line that tells of their arrival
        self.reconnected: frozenset[str] = frozenset()
        self.plan: tuple[str, ...] = ()  # lines that are yet to come
        self.trouble = trouble  # how much may still go wrong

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

    def add(self, name: str) -> None:
        self.servers[name] = Writer(name, self.members, self.rules)

    def begin(self, name: str, server: str, commands: tuple[Command, ...]) -> None:
        self.calls[name] = Call(server, commands, frozenset(
            other for other, call in self.calls.items() if call.answer == "OK" and not call.sweeps))
        self.calls[name].needs_outcome = server in self.reconnected
        self.servers[server].begins(Request(name, commands))
        self.flush(server)

    def deliver(self, message: Message, late: bool = False) -> None:
        """An answer arrives at once, or is late."""
        server = self.servers.get(message.target)
        if not server:
            return
        if message.kind not in REQUESTS:
            server.hears(message)
            self.flush(message.target)
            return
        answer = server.answers(message)
        if late:
            self.messages[answer.line] = answer
        else:
            self.deliver(answer)

    def flush(self, name: str) -> None:
        """Takes what a server says to others and to its clients."""
        server = self.servers[name]
        if server.counter > COUNTER_MAX:
            raise Wrong("servers take the bucket from each other for ever")
        out, done, server.out, server.done = server.out, server.done, (), ()
        self.messages = {**self.messages, **{message.line: message for message in out}}
        for call, replies, epoch in done:
            self.calls[call].answer, self.calls[call].replies = "OK", replies
            self.forget(call)
            if self.calls[call].sweeps:
                self.swept = max(self.swept, epoch)

    def forget(self, call: str) -> None:
        """Nobody is there any more to hear what was READ for it."""
        self.messages = {line: message for line, message in self.messages.items()
                         if message.call != call}

    def counts(self, message: Message) -> bool:
        """False: it would be refused, and as its sender has left this round, nothing follows."""
        if message.target not in self.servers:
            return False
        if message.kind not in REQUESTS or not self.servers[message.target].refuses(message):
            return True
        return message.source in self.servers and (
            self.servers[message.source].takes_part(message.ballot.round))

    def look(self) -> None:
        """Stops a story that has gone wrong."""
        calls = frozenset(
            Past(name, call.commands, call.after, call.answer == "OK", call.replies)
            for name, call in self.calls.items() if not call.sweeps)
        disks = tuple(Disk(name, server.epoch, server.bucket)
                      for name, server in self.servers.items())
        problem = wrong(calls, disks, self.members[:self.epoch + 1])
        if problem:
            raise Wrong(problem)
