# SPDX-License-Identifier: Apache-2.0
"""Commands on the keys of one bucket.

    GET x    SET x    ADD x    DEL x      ADD writes the caller's name behind the value, like INCR
    EXPIRE x 5                            x has this deadline from now on
    EXPIRED x 5                           a server's clock has passed it: delete x if x still has it
    SCAN x                                as GET, but the other servers are not told the key
    SWEEP                                 nothing, but a majority must have the bucket
    SWEEP EMPTY                           as SWEEP, but first a census: an empty bucket is skipped
"""
from collections.abc import Iterable

from state import Changes, Command, Data, Replies, Value


def parse(text: str) -> tuple[Command, ...]:
    """`SET x, EXPIRE x 5` is one EXEC."""
    parts = [f"{part} 0 0".split() for part in text.split(", ")]
    return tuple(Command(verb, key, int(deadline)) for verb, key, deadline, *_ in parts)


def evaluate(data: Data, name: str, commands: Iterable[Command],
             any_deadline: bool = False) -> tuple[Replies, Changes]:
    replies: list[tuple[str, Value]] = []
    changes: dict[str, tuple[Value, int] | None] = {}
    for verb, key, deadline in commands:
        now = changes.get(key, data.get(key))
        value, until = now or ((), 0)
        if verb == "SET":
            changes[key] = (name,), 0
        elif verb == "ADD":
            changes[key] = (*value, name), until
        elif verb == "EXPIRE" and now:
            changes[key] = value, deadline
        elif now and (verb == "DEL" or verb == "EXPIRED" and (until == deadline or any_deadline)):
            changes[key] = None
        if verb in ("GET", "SCAN", "ADD"):
            replies.append((key, value))
    return tuple(replies), tuple(changes.items())
