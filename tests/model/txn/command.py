# SPDX-License-Identifier: Apache-2.0
"""Commands on the data of one shard: what they touch, whether they may run, and what they do.

    GET key     ADD key             ADD writes the caller's name behind the value, as INCR would add
    TAKE key                        an ADD with an expected value, on which the other parts depend
    WATCH key   FENCE lock          conditions
    REQUEST key                     the call has an id; its answer is kept under this key
"""
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Any

from state import Command, Effects, Replies

Touched = tuple[frozenset[str], frozenset[str]]


@lru_cache(maxsize=None)
def touched(commands: Iterable[Command]) -> Touched:
    """The keys that are only read, and those that are written."""
    reads = {key for verb, key, _ in commands if verb in ("GET", "WATCH", "FENCE")}
    writes = {key for verb, key, _ in commands if verb in ("ADD", "REQUEST", "ACQUIRE")}
    return frozenset(reads - writes), frozenset(writes)


def known(data: Mapping[str, Any], commands: Iterable[Command]) -> Replies | None:
    """The answer that was kept, if this request was carried out before (rule 24)."""
    return next((data[key] for verb, key, _ in commands if verb == "REQUEST" and key in data), None)


def refusal(data: Mapping[str, Any], commands: Iterable[Command]) -> str:
    for verb, key, argument in commands:
        if verb == "WATCH" and data.get(key, ()) != argument:
            return "CHANGED"
        if verb == "FENCE" and (key not in data or data[key].token != argument):
            return "FENCED"  # no matter whether the lease is over (rule 30)
    return ""


def expecting(commands: Iterable[Command], data: Mapping[str, Any]) -> tuple[Command, ...]:
    """Returns the commands, with each TAKE expecting the value that its key has in the data."""
    return tuple(one._replace(argument=data.get(one.key, ()))
                 if one.verb == "ADD" and one.argument is not None else one for one in commands)


def evaluate(data: Mapping[str, Any], name: str,
             commands: Iterable[Command]) -> tuple[Replies, Effects]:
    replies: list[tuple[str, Any]] = []
    effects: dict[str, Any] = {}
    for verb, key, _ in commands:
        value = effects.get(key, data.get(key, ()))
        if verb == "ADD":
            value = effects[key] = (*value, name)
        if verb in ("GET", "ADD"):
            replies.append((key, value))
    for verb, key, _ in commands:
        if verb == "REQUEST":
            effects[key] = tuple(replies)
    return tuple(replies), tuple(effects.items())
