# SPDX-License-Identifier: Apache-2.0
"""LOCK ACQUIRE, RENEW and RELEASE at the leader of the lock's shard (26 to 31).

The log knows token, ttl, owner and the remaining time that a new leader grants.  The end of the
lease is in the leader's memory, by its own clock.  Every ACQUIRE has an OWNER and WAITs.
"""
from collections.abc import Mapping
from typing import Any, NamedTuple

from rules import Rules
from state import Command, Effects, Lock

LAST = "atoken"  # a system item: the last token of this shard
GRANTS = 10  # fewer are possible while the clock goes on by one


class Answer(NamedTuple):
    token: int  # 0: no
    ends: int  # the lease at the leader
    effects: Effects = ()


def owns(data: Mapping[str, Any], command: Command, owner: str, rules: Rules) -> bool:
    """An answer was lost, and the owner asks again: that is RENEW, and waits for nobody."""
    lock = data.get(command.key)
    return "owner" in rules and lock is not None and lock.owner == owner


def run(data: Mapping[str, Any], command: Command, owner: str, ends: int, now: int,
        rules: Rules) -> Answer | None:
    """None: another has the lock."""
    verb, key, (token, ttl, _) = command
    lock = data.get(key)
    if verb == "ACQUIRE" and not owns(data, command, owner, rules):
        return None if lock and now < ends else grant(data, key, owner, ttl, now, rules)
    if not lock or verb != "ACQUIRE" and lock.token != token:
        return Answer(0, ends)
    if verb == "RELEASE":
        return Answer(0, 0, ((key, None),))
    if verb == "ACQUIRE" and "owner renews" not in rules:
        return Answer(lock.token, ends)
    logged = lock.remaining if "renewal replaces remainder" in rules else lock.ttl
    longer = ttl > logged and "ttl logged" in rules
    renewed = lock._replace(ttl=max(ttl, lock.ttl), remaining=ttl)
    return Answer(lock.token, max(ends, now + ttl) if "never shorter" in rules else now + ttl,
                  ((key, renewed),) if longer else ())


def grant(data: Mapping[str, Any], key: str, owner: str, ttl: int, now: int,
          rules: Rules) -> Answer:
    token = data.get(LAST, 0) + 1
    if "token by clock" in rules:
        token = max(token, GRANTS * now)
    return Answer(token, now + ttl, ((key, Lock(token, ttl, owner, ttl)), (LAST, token)))


def remainders(data: Mapping[str, Any], leases: Mapping[str, int], now: int) -> Effects:
    """Returns the effects that log the remaining time of each lock before a planned transfer."""
    left = {key: max(ends - now, 1) for key, ends in leases.items() if key in data}
    return tuple((key, data[key]._replace(remaining=time))
                 for key, time in left.items() if time < data[key].remaining)
