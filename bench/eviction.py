# SPDX-License-Identifier: Apache-2.0
"""Measures the hit ratio of a cache that evicts, and the CPU time that eviction costs.

For the hit ratio, every system gets the same requests at the same rate and stores the same number
of keys. The rate matters, because Redis' LRU clock counts seconds and sennit's followers report
their reads every 100 ms. The part fails if a hit ratio misses its target.
"""
import functools
import itertools
import os
import random
import socket
import time
from collections.abc import Callable, Sequence

from loads import VALUE, Load, benchmark, resp, run_tool, sennit_bench_words
from parts import ASYNC, CACHE, Part, Run
from peers import INSTALLED
from report import LESS, MORE
from security import cpu_ns
from systems import Cluster, Redis, Sennit, Server, fail, redis_client, wait_until

POLICIES = ("lru", "lfu")
ZIPF_KEYS, ZIPF_EXPONENT = 200_000, 0.99
CACHED_KEYS = ZIPF_KEYS // 10
READS_PER_SECOND = 50_000
BATCH = 100  # The number of GET commands in one pipeline.
POINTS_MAX = 1.0  # How many percentage points a hit ratio may be below its reference.

STORED_KEYS = 100_000  # The number of keys in the measurements of CPU time.
ALL_KEYS = 100_000_000  # With this many names, almost every SET creates a key.
BYTES_PER_KEY = 64  # What sennit adds to the length of each key and value.


def ask(server: Server, *words: str | int) -> object:
    with redis_client(server, 60) as c:
        return c.execute_command(*words)


def create_keyspace(cluster: Cluster, name: str, options: str) -> Server:
    """Creates a keyspace and returns its leader."""
    assert isinstance(cluster, Sennit)
    cluster.keyspaces = (name, *cluster.keyspaces)
    wait_until(functools.partial(cluster.choose, "CREATE", name, options), 60, f"keyspace {name}")
    cluster.wait_whole()
    return cluster.wait_leader()


def used_memory(server: Server) -> int:
    with redis_client(server) as c:
        return int(c.info("memory")["used_memory"])


def empty_redis(cluster: Cluster, policy: str) -> Server:
    server = cluster.wait_leader()
    # A rewrite would run in a child process, whose CPU time cpu_ns() does not see.
    ask(server, "CONFIG", "SET", "maxmemory", 0, "maxmemory-policy", policy,
        "auto-aof-rewrite-percentage", 0)
    ask(server, "FLUSHALL")
    return server


# ---- hit ratio ----

def zipf_trace(length: int) -> list[int]:
    weights = itertools.accumulate(rank ** -ZIPF_EXPONENT for rank in range(1, ZIPF_KEYS + 1))
    return random.Random(1).choices(range(ZIPF_KEYS), cum_weights=list(weights), k=length)


def key_of(keyspace: str, number: int) -> bytes:
    return b"%s:%06d" % (keyspace.encode(), number)


class Pipeline:
    """A connection that is fast enough for READS_PER_SECOND, which redis-py is not."""

    def __init__(self, server: Server):
        self.socket = socket.create_connection(("127.0.0.1", server.port), 60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.socket.makefile("rb")

    def missing(self, keys: Sequence[bytes]) -> list[bytes]:
        """Reads the keys, and returns those that do not exist."""
        self.socket.sendall(b"".join(b"GET %s\r\n" % key for key in keys))
        found = []
        for key in keys:
            if self.reply() == b"$-1\r\n":
                found.append(key)
            else:
                self.reply()
        return found

    def store(self, keys: Sequence[bytes]) -> None:
        self.socket.sendall(b"".join(resp(b"SET", key, VALUE) for key in keys))
        for _ in keys:
            self.reply()

    def reply(self) -> bytes:
        line = self.replies.readline()
        if not line or line.startswith(b"-"):
            fail(f"a request to the cache failed: {line!r}")
        return line

    def close(self) -> None:
        self.replies.close()
        self.socket.close()


def hit_ratio(trace: Sequence[int], keyspace: str, writer: Server, readers: Sequence[Server],
              adjust: Callable[[], None] = lambda: None) -> float:
    """Reads each key of the trace and stores it after a miss. Returns the percentage of hits in
    the second half. Calls adjust() regularly during the first half."""
    writes, reads = Pipeline(writer), [Pipeline(server) for server in readers]
    began, half, misses = time.monotonic(), len(trace) // 2, 0
    for batch, at in enumerate(range(0, len(trace), BATCH)):
        time.sleep(max(0.0, began + at / READS_PER_SECOND - time.monotonic()))
        keys = [key_of(keyspace, number) for number in trace[at:at + BATCH]]
        missing = reads[batch % len(reads)].missing(keys)
        writes.store(missing)
        if at >= half:
            misses += len(missing)
        elif batch % 20 == 0:
            adjust()
    for pipeline in (writes, *reads):
        pipeline.close()
    return 100 * (1 - misses / (len(trace) - half))


def count_keys(server: Server, keyspace: str) -> int:
    with redis_client(server) as c:
        return len(c.keys(keyspace + ":*"))


def sennit_hit_ratio(cluster: Cluster, trace: Sequence[int], policy: str,
                     at_followers: bool) -> tuple[float, int]:
    """Returns the hit ratio and the number of stored keys."""
    name = policy + ("f" if at_followers else "l")
    limit = CACHED_KEYS * (BYTES_PER_KEY + len(key_of(name, 0)) + len(VALUE))
    leader = create_keyspace(cluster, name, f"{ASYNC} READ any MAXMEMORY {limit} EVICT {policy}")
    readers = [s for s in cluster.running() if (s is not leader) == at_followers]
    return hit_ratio(trace, name, leader, readers), count_keys(leader, name)


def redis_hit_ratio(cluster: Cluster, trace: Sequence[int], policy: str) -> tuple[float, int]:
    """Redis limits memory, so maxmemory is adjusted until Redis stores CACHED_KEYS keys."""
    server, name = empty_redis(cluster, "allkeys-" + policy), policy + "r"
    bytes_per_key = BYTES_PER_KEY + len(key_of(name, 0)) + len(VALUE)

    def adjust() -> None:
        with redis_client(server) as c:
            c.config_set("maxmemory",
                         used_memory(server) + (CACHED_KEYS - c.dbsize()) * bytes_per_key)
    return hit_ratio(trace, name, server, [server], adjust), count_keys(server, name)


def measure_hit_ratios(run: Run) -> None:
    trace = zipf_trace(run.times(300_000, 400_000))
    cluster = Sennit(os.path.join(run.systems["sennit"].directory, "cache"), 3, ASYNC)
    missed = []
    for policy in POLICIES:
        redis, redis_keys = redis_hit_ratio(run.systems["redis"], trace, policy)
        leader, keys = sennit_hit_ratio(cluster, trace, policy, at_followers=False)
        followers, _ = sennit_hit_ratio(cluster, trace, policy, at_followers=True)
        for title, ratio in (("the leader", leader), ("followers", followers)):
            run.add(f"{policy}, reads at {title}", "% hits", MORE,
                    {"sennit": [ratio], "redis": [redis]})
        run.add(f"{policy}, stored at the end", "keys", MORE,
                {"sennit": [keys], "redis": [redis_keys]}, drawn=False)
        # Without the followers' reports, sennit may still be close to Redis but not to itself.
        if leader < redis - POINTS_MAX or followers < max(redis, leader) - POINTS_MAX:
            missed.append(f"{policy} has {leader:.1f} % with reads at the leader, {followers:.1f} "
                          f"% with reads at followers, and {redis:.1f} % in Redis")
    cluster.stop()
    if missed:
        fail(f"the hit ratio is more than {POINTS_MAX:.0f} point too low: " + "; ".join(missed))


# ---- CPU time ----

def cpu_us(cluster: Cluster, test: str, keyspace: str, keys: int, requests: int) -> float:
    """Returns the server's CPU time per request, including the work that follows the load."""
    server = cluster.wait_leader()
    before = cpu_ns(server)
    benchmark(cluster, Load(test, test, 50, 16, keyspace=keyspace), keys, requests)
    return (cpu_ns(server) - before) / 1000 / requests


def fill_keyspace(cluster: Cluster, keyspace: str) -> None:
    load = Load("fill", "get", 8, 64, keyspace=keyspace)
    run_tool(cluster, [*sennit_bench_words([cluster.wait_leader()], load, STORED_KEYS, 1000),
                       "--fill"], 1)


def prepare(cluster: Cluster, policy: str) -> None:
    """Fills the keyspace that is named after `policy`, and makes that policy effective."""
    if not isinstance(cluster, Sennit):
        server = empty_redis(cluster, "noeviction" if policy == "off" else "allkeys-" + policy)
        fill_keyspace(cluster, policy)
        if policy != "off":
            ask(server, "CONFIG", "SET", "maxmemory", used_memory(server) * 102 // 100)
        return
    if policy in cluster.keyspaces:
        ask(cluster.wait_leader(), "KEYSPACE", "FLUSH", policy)
    else:
        limit = STORED_KEYS * (BYTES_PER_KEY + len(f"{policy}:key:{0:012}") + len(VALUE))
        options = "" if policy == "off" else f" MAXMEMORY {limit} EVICT {policy}"
        create_keyspace(cluster, policy, ASYNC + options)
    fill_keyspace(cluster, policy)


def cpu_of_policies(cluster: Cluster, requests: int) -> dict[tuple[str, str], float]:
    """Returns the CPU time of GET and SET under each policy. A plain SET replaces a key."""
    found = {}
    for policy in ("off", *POLICIES):
        prepare(cluster, policy)
        found["GET", policy] = cpu_us(cluster, "get", policy, STORED_KEYS, 2 * requests)
        found["SET", policy] = cpu_us(cluster, "set", policy,
                                      STORED_KEYS if policy == "off" else ALL_KEYS, requests)
    return found


def measure_cpu(run: Run) -> None:
    found = run.each(run.times(1, 3), lambda cluster: cpu_of_policies(cluster, 200_000))
    for command, verb in (("GET", "under"), ("SET", "that evicts by")):
        run.add(f"{command} without a policy", "CPU us/op", LESS,
                {name: [turn[command, "off"] for turn in turns] for name, turns in found.items()})
        for policy in POLICIES:
            run.add(f"{command} {verb} {policy}", "% of plain", LESS,
                    {name: [100 * turn[command, policy] / turn[command, "off"] for turn in turns]
                     for name, turns in found.items()}, drawn=False)


PARTS = (
    Part("eviction", "eviction", f"eviction: {CACHE}; redis, appendfsync everysec",
         {"sennit": lambda directory: Sennit(directory, 1, ASYNC),
          "redis": lambda d: Redis(d, 1, "everysec", INSTALLED.get("redis 8.8", ""))},
         keys=(1, 1), measures=(measure_hit_ratios, measure_cpu)),
)
