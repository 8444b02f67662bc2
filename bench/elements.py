# SPDX-License-Identifier: Apache-2.0
"""Loads on collections, scripts, waiting clients and channels.  Elements are 16 bytes long."""
import contextlib
import hashlib
import socket
import time
from collections.abc import Callable

from loads import Load, resp, sennit_bench
from systems import Cluster, fail, redis_client

LIMITER = """local n = redis.call('INCR', KEYS[1])
if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
return {n, redis.call('PTTL', KEYS[1])}"""
SUBSCRIBERS = 100

# A backlog leaves memory at once only if it is most of what has changed, so these come first.
FILLS = {"list": "LPUSH list __key__", "stream": "XADD stream * f __key__",
         "hash": "HSET hash __key__ 0123456789abcdef", "set": "SADD set __key__",
         "sorted set": "ZADD board __number__ __key__"}
WARM_UP = "LPUSH other __key__"  # a server's first load makes buffers of some 20 MB that stay
SMALL_HASHES = "HSET h__key__" + "".join(f" field-{i:010} 0123456789abcdef" for i in range(5))
LOADS = tuple(
    Load(f"{title}, pipeline {at_once}", commands, 50, at_once, drawn_keys=True)
    for title, commands in (
        ("HSET", "HSET hash __key__ __key__"), ("HGET", "HGET hash __key__"),
        ("SADD and SREM", "SADD set __key__; SREM set __key__"), ("ZADD", FILLS["sorted set"]),
        ("ZRANK", "ZRANK board __key__"),
        ("ZRANGE of 10", "ZRANGE board __number__ __ninth__"),
        ("LPUSH and RPOP", "LPUSH list __key__; RPOP list"), ("XADD", FILLS["stream"]),
        ("EVALSHA", f"EVALSHA {hashlib.sha1(LIMITER.encode()).hexdigest()} 1 rate__key__ 600000"))
    for at_once in (1, 16))

SMALL_NAMES = [f"element-{i:08}" for i in range(8)]  # The elements of each small collection.
SMALL_FILLS = ("HSET h__key__ " + " ".join(f"{name} 0123456789abcdef" for name in SMALL_NAMES),
               "SADD s__key__ " + " ".join(SMALL_NAMES),
               "ZADD z__key__ " + " ".join(f"__number__ {name}" for name in SMALL_NAMES),
               "LPUSH l__key__ " + " ".join(SMALL_NAMES))
SMALL_LOADS = tuple(
    Load(f"{title}, pipeline 16", commands.format(SMALL_NAMES[3]), 50, 16, drawn_keys=True)
    for title, commands in (
        ("HSET", "HSET h__key__ {0} __key__"), ("HGET", "HGET h__key__ {0}"),
        ("SADD and SREM", "SADD s__key__ {0}; SREM s__key__ {0}"),
        ("ZADD", "ZADD z__key__ __number__ {0}"),
        ("LPUSH and RPOP", "LPUSH l__key__ {0}; RPOP l__key__")))


def load_script(cluster: Cluster) -> None:
    with redis_client(cluster.wait_leader()) as c:
        c.execute_command("SCRIPT", "LOAD", LIMITER)


def fill_collections(cluster: Cluster, n: int) -> None:
    """Creates one collection of n elements for each type."""
    for commands in FILLS.values():
        sennit_bench(cluster, [cluster.wait_leader()], Load("", commands, 4, 64), n, n)


def fill_small_collections(cluster: Cluster, n: int) -> None:
    """Creates n small collections of each type."""
    for commands in SMALL_FILLS:
        sennit_bench(cluster, [cluster.wait_leader()], Load("", commands, 4, 64), n, n)


def fill_bytes(cluster: Cluster, commands: str, n: int) -> float:
    """Makes a collection of n elements; the resident memory that the leader takes for each."""
    leader = cluster.wait_leader()

    def settled() -> int:
        time.sleep(7)  # a silent shard gives its log's memory back, then that of its checkpoint
        return leader.resident_bytes()[0]
    before = settled()
    sennit_bench(cluster, [leader], Load("", commands, 4, 16), n, n)
    return max(1.0, (settled() - before) / n)  # less is noise, and makes no ratio


def expect(s: socket.socket, reply: bytes) -> None:
    got = b""
    while len(got) < len(reply) and (more := s.recv(len(reply) - len(got))):
        got += more
    if got != reply:
        fail(f"the answer was {got[:100]!r} in place of {reply[:100]!r}")


def connect(cluster: Cluster, stack: contextlib.ExitStack, n: int) -> list[socket.socket]:
    port = cluster.wait_leader().port
    return [stack.enter_context(socket.create_connection(("127.0.0.1", port), timeout=30))
            for _ in range(n)]


def repeat(cluster: Cluster, step: Callable[[], None], each: int,
           seconds: float) -> dict[str, float]:
    """A step is `each` operations."""
    before, began, n = cluster.cpu_s(), time.monotonic(), 0
    client_before = time.process_time()
    while (took := time.monotonic() - began) < seconds:
        step()
        n += each
    client_cpu = (time.process_time() - client_before) * 1e6 / n
    cluster.wait_idle()
    return {"ops": n / took, "cpu": (cluster.cpu_s() - before) * 1e6 / n, "client_cpu": client_cpu}


def hand_over(cluster: Cluster, at_once: int, seconds: float) -> dict[str, float]:
    """One client waits, the other pushes.  The PONG tells that the first has been heard."""
    with contextlib.ExitStack() as stack:
        taker, giver = connect(cluster, stack, 2)
        pushed = giver.makefile("rb")

        def step() -> None:
            taker.sendall(resp(b"PING") + resp(b"BLPOP", b"jobs", b"0") * at_once)
            expect(taker, b"+PONG\r\n")
            giver.sendall(resp(b"LPUSH", b"jobs", b"job") * at_once)
            expect(taker, resp(b"jobs", b"job") * at_once)
            for _ in range(at_once):
                pushed.readline()
        figures = repeat(cluster, step, at_once, seconds)
    return figures


def publish(cluster: Cluster, at_once: int, seconds: float) -> dict[str, float]:
    with contextlib.ExitStack() as stack:
        speaker, *subscribers = connect(cluster, stack, 1 + SUBSCRIBERS)
        for s in subscribers:
            s.sendall(resp(b"SUBSCRIBE", b"news"))
            expect(s, b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n")
        heard = resp(b"message", b"news", b"0123456789abcdef") * at_once

        def step() -> None:
            speaker.sendall(resp(b"PUBLISH", b"news", b"0123456789abcdef") * at_once)
            expect(speaker, b":%d\r\n" % SUBSCRIBERS * at_once)
            for s in subscribers:
                expect(s, heard)
        figures = repeat(cluster, step, at_once, seconds)
    return figures
