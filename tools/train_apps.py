#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Usage: train_apps.py STEPS PORT...

Sends the traffic of typical applications to the cluster of `sennit up`, for tools/train.sh. The
benchmark sends one kind of request with keys of one length. A profile from such a load alone would
make the compiler optimize for the benchmark. Here, commands, key lengths, value sizes, hit ratios
and pipeline depths vary.
"""
import json
import random
import socket
import sys
from collections.abc import Callable

Command = tuple[object, ...]
# The keyspaces of `sennit up`: MODE primary, raft, paxos and multi.
CACHE, RAFT, PAXOS, MULTI = "cache", "bank", "config", "cart"
RATE_LIMITER = """local n = redis.call('INCR', KEYS[1])
if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
return n <= tonumber(ARGV[2])"""
TEXT = random.Random(0).randbytes(1 << 14).hex()

chance = random.Random(1)


def some_id() -> int:
    """Returns small numbers far more often than large ones, as popular keys are requested."""
    return int(chance.paretovariate(0.3)) % 100_000


def some_text() -> str:
    return TEXT[chance.randrange(1000):][:int(chance.lognormvariate(4, 1.5))]


def page_cache() -> list[Command]:
    key = f"{CACHE}:{chance.choice(('page', 'views.product.detail', 'fragment:en-GB'))}:{some_id()}"
    write = chance.choice((("SET", key, some_text(), "EX", 300), ("SETEX", key, 2, some_text()),
                           ("UNLINK", key), ("EXISTS", key)))
    return [("GET", key), ("MGET", key, f"{key}:etag", f"{key}:{some_id()}"), write]


def sessions() -> list[Command]:
    key = f"{chance.choice((CACHE, CACHE, RAFT))}:session:{some_id() * 7919:x}"
    return [("HGETALL", key), ("HSET", key, "user", some_id(), "flash", some_text()[:60]),
            ("HINCRBY", key, "requests", 1), ("HMGET", key, "user", "csrf"), ("EXPIRE", key, 1800)]


def job_queue() -> list[Command]:
    queue, job = f"{CACHE}:queue:{some_id() % 4}", json.dumps({"args": [some_text()]})
    return [("MULTI",), ("SADD", f"{CACHE}:queues", queue), ("LPUSH", queue, job, job), ("EXEC",),
            ("LLEN", queue), ("BRPOP", queue, 1),
            ("LMOVE", queue, f"{queue}:busy", "RIGHT", "LEFT"),
            ("LTRIM", f"{queue}:busy", 0, 200), ("LRANGE", f"{queue}:busy", 0, 3)]


def event_stream() -> list[Command]:
    key = f"{CACHE}:events"
    return [("XADD", key, "MAXLEN", "~", 1000, "*", "user", some_id(), "body", some_text()),
            ("XREADGROUP", "GROUP", "workers", "w1", "COUNT", 5, "NOACK", "STREAMS", key, ">"),
            ("PUBLISH", f"room:{some_id() % 20}", some_text())]


def leaderboard() -> list[Command]:
    key, player = f"{CACHE}:board:{some_id() % 50}", f"player{chance.randrange(20_000)}"
    return [("ZINCRBY", key, chance.randrange(400) / 4, player), ("ZREVRANK", key, player),
            ("ZRANGE", key, 0, 9, "REV", "WITHSCORES"), ("ZSCORE", key, f"player{some_id()}"),
            ("ZREMRANGEBYSCORE", key, "-inf", 2)]


def rate_limiter() -> list[Command]:
    return [("EVAL", RATE_LIMITER, 1, f"{CACHE}:rate:10.0.{some_id()}", 1000, 100)]


def transfers() -> list[Command]:
    source, target = f"{RAFT}:account:{some_id()}", f"{RAFT}:account:{some_id()}"
    return [("WATCH", source), ("GET", source), ("MULTI",), ("DECRBY", source, 5),
            ("INCRBY", target, 5), ("EXEC",)]


def settings() -> list[Command]:
    key = f"{PAXOS}:flag:{some_id() % 200}"
    return [("GET", key), ("SET", key, some_text(), "NX", "PX", 500)]


def carts() -> list[Command]:
    user, item = some_id(), f"sku-{some_id()}"
    return [("HSET", f"{MULTI}:items:{user}", item, 1), ("HGETALL", f"{MULTI}:items:{user}"),
            (chance.choice(("SADD", "SADD", "SREM")), f"{MULTI}:seen:{user}", item),
            ("SISMEMBER", f"{MULTI}:seen:{user}", item)]


def documents() -> list[Command]:
    key = f"{CACHE}:profile:{some_id()}"
    return [("JSON.SET", key, "$", json.dumps({"bio": some_text(), "logins": 0, "tags": []}), "NX"),
            ("JSON.NUMINCRBY", key, "$.logins", 1),
            ("JSON.GET", key, chance.choice(("$", "$.bio")))]


def maintenance() -> list[Command]:
    return [("PING",), ("SCAN", 0, "MATCH", f"{CACHE}:page:*", "COUNT", 20),
            ("TTL", f"{CACHE}:page:{some_id()}")]


WEIGHTS: dict[Callable[[], list[Command]], int] = {
    page_cache: 40, sessions: 12, job_queue: 6, event_stream: 6, leaderboard: 8, rate_limiter: 8,
    transfers: 3, settings: 2, carts: 6, documents: 4, maintenance: 1}


class Connection:
    def __init__(self, port: int, protocol: int):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.socket.makefile("rb")
        self.execute([("HELLO", protocol), ("CLIENT", "SETNAME", "training")])

    def execute(self, commands: list[Command]) -> None:
        """Sends the commands together and reads their replies. An error ends the program."""
        self.socket.sendall("".join(
            f"*{len(command)}\r\n" + "".join(f"${len(str(arg))}\r\n{arg}\r\n" for arg in command)
            for command in commands).encode())
        n_values = len(commands)
        while n_values > 0:
            line = self.replies.readline()
            kind, n_values = line[:1], n_values - 1
            if kind in (b"", b"-"):
                sys.exit(f"train_apps.py: the server replied {line!r}")
            length = int(line[1:]) if kind in b"$*~%" else -1
            if length >= 0 and kind == b"$":
                self.replies.read(length + 2)
            elif length >= 0:
                n_values += 2 * length if kind == b"%" else length


def main() -> None:
    steps, *ports = map(int, sys.argv[1:])
    connections = [Connection(port, protocol) for port in ports for protocol in (2, 3)]
    connections[0].execute([("XGROUP", "CREATE", f"{CACHE}:events", "workers", "$", "MKSTREAM")])
    while steps > 0:
        apps = chance.choices(list(WEIGHTS), list(WEIGHTS.values()), k=chance.choice((1, 1, 4, 30)))
        chance.choice(connections).execute([command for app in apps for command in app()])
        steps -= len(apps)


if __name__ == "__main__":
    main()
