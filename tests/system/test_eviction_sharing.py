# SPDX-License-Identifier: Apache-2.0
"""Keyspaces and shards that share a limit evict the best keys among all of them."""
import contextlib
import itertools
import random

import pytest

from cluster import SENNIT, wait_until
from redis_servers import DEBIAN, Redis
from releases import level_4
from test_upgrade import level_of
from wire import Error, table

MEMORY = 200 << 20
LIMIT = MEMORY // 100
KEY_BYTES = 2048  # The data size of one key.
CAPACITY = LIMIT // KEY_BYTES
OLD_S = 100000


class Database:
    """A connection to one database. Its keys have the given prefix."""

    def __init__(self, c, number, prefix):
        self.c, self.prefix = c, prefix
        self.value = "v" * (KEY_BYTES - 64 - len(self.key(0)))
        assert c("SELECT", number) == "OK"

    def key(self, n):
        return f"{self.prefix}{n:06}"

    def run(self, commands):
        """Sends commands in pipelines, none of which may fail, and returns the replies."""
        commands, replies = list(commands), []
        for i in range(0, len(commands), 50):
            replies += self.c.pipeline(commands[i:i + 50])
        assert not {r for r in replies if isinstance(r, Error)}
        return replies

    def write(self, keys, *options):
        self.run(("SET", self.key(n), self.value, *options) for n in keys)

    def write_old(self, keys, ttl_s):
        """Writes keys that look unused for a long time under the LRU policies."""
        self.write(keys[:1])
        payload = self.c("DUMP", self.key(keys[0]))
        self.run(("RESTORE", self.key(n), ttl_s * 1000, payload, "REPLACE", "IDLETIME", OLD_S)
                 for n in keys)

    def write_until_oom(self, first):
        replies = (self.c("SET", self.key(n), self.value) for n in itertools.count(first))
        assert next(r for r in replies if r != "OK").code == "OOM"

    def present(self, keys):
        return self.c("EXISTS", *map(self.key, keys))


@pytest.fixture
def connect():
    with contextlib.ExitStack() as stack:
        yield lambda server, number, prefix="k": Database(
            stack.enter_context(server.conn(timeout=60)), number, prefix)


def make_cache(make_cluster, policy, servers=1):
    """Returns a cluster whose databases share LIMIT."""
    cluster = make_cluster(servers, args=["--memory", str(MEMORY), "--maxmemory-data-percent", "1",
                                          "--maxmemory-policy", policy])
    if servers == 1:
        assert cluster[0].ask("KEYSPACE", "ALTER", "default", "MODE", "primary",
                              "DURABILITY", "memory") == "OK"
    return cluster


def wait_within_limit(server, *keyspaces, limit=LIMIT):
    """Waits until the keyspaces fit, and checks that they have not evicted much more."""
    def total():
        sizes = [table(server.ask("KEYSPACE", "INFO", k))["data_size"] for k in keyspaces]
        return sum(sizes) if min(sizes) >= 0 else limit + 1

    wait_until(lambda: total() <= limit, what="the limit")
    assert total() > 0.85 * limit


def lead(cluster, keyspace, server):
    wait_until(lambda: server.ask("FAILOVER", keyspace, "TO", server.name) == "OK")
    assert cluster.wait_leader(keyspace, server) is server


# ---- the choice of victims ----

@pytest.mark.long_except("allkeys-lru", "allkeys-lfu", "volatile-ttl")
@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "allkeys-lrm", "volatile-lru",
                                    "volatile-lfu", "volatile-lrm", "volatile-ttl"])
def test_the_worse_database_is_evicted_although_it_is_smaller(make_cluster, connect, policy):
    server = make_cache(make_cluster, policy)[0]
    better, worse = connect(server, 0), connect(server, 1)
    small, large = range(CAPACITY * 4 // 10), range(CAPACITY * 9 // 10)
    worse.write(small, "EX", 7200)
    # Let the first keys age by more than the 100 ms that lfu and lrm can distinguish.
    uptime = int(server.info()["uptime_in_seconds"])
    wait_until(lambda: int(server.info()["uptime_in_seconds"]) > uptime + 1)
    better.write(large, "EX", 700 * 86400)
    wait_within_limit(server, "default", "db1")
    assert better.present(large) == len(large)


def test_lfu_prefers_a_frequent_key_of_another_database(make_cluster, connect):
    server = make_cache(make_cluster, "allkeys-lfu")[0]
    frequent, scanned = connect(server, 0), connect(server, 1)
    keys = range(CAPACITY * 7 // 10)
    for _ in range(4):
        frequent.write(keys)
    scanned.write(range(2 * CAPACITY))
    wait_within_limit(server, "default", "db1")
    # The access history loses the counts of some keys. An equal share would keep 71 %.
    assert frequent.present(keys) >= 0.8 * len(keys)


def test_random_gives_every_key_the_same_chance(make_cluster, connect):
    server = make_cache(make_cluster, "allkeys-random")[0]
    large, small, new = (connect(server, n) for n in range(3))
    large.write(range(800))
    small.write(range(200))
    new.write(range(700))
    wait_within_limit(server, "default", "db1", "db2")
    assert 0.35 < large.present(range(800)) / 800 < 0.7
    assert 0.3 < small.present(range(200)) / 200 < 0.75


def test_among_different_policies_the_largest_keyspace_evicts(make_cluster, connect):
    server = make_cache(make_cluster, "allkeys-lru")[0]
    assert server.ask("KEYSPACE", "CREATE", "t", "MODE", "primary", "EVICT", "volatile-ttl") == "OK"
    recent, expiring = connect(server, 0), connect(server, 0, "t:")
    recent.write(range(CAPACITY))
    expiring.write(range(CAPACITY), "EX", 7200)
    wait_within_limit(server, "default", "t")
    assert 0.4 < recent.present(range(CAPACITY)) / CAPACITY < 0.6


def test_an_evicted_collection_frees_space_for_other_databases(make_cluster, connect):
    server = make_cache(make_cluster, "volatile-lru")[0]
    queue, cache = connect(server, 0), connect(server, 1)
    for name in "a", "b", "c":
        cache.run([("RPUSH", name, *["x" * 200] * (LIMIT // 4 // 200)), ("EXPIRE", name, 7200)])
    queue.write(range(CAPACITY // 3))
    wait_until(lambda: cache.c("EXISTS", "a", "b", "c") < 3)
    queue.write(range(CAPACITY // 3))
    assert cache.c("EXISTS", "a", "b", "c") == 2


# ---- writes wait for other shards ----

@pytest.mark.long_except("lru")
@pytest.mark.parametrize("policy", ["lru", "lfu", "random", "ttl"])
def test_a_database_without_ttls_grows_until_nothing_is_left(make_cluster, connect, policy):
    cluster = make_cache(make_cluster, f"volatile-{policy}", 3)
    jobs, cache = connect(cluster[0], 0), connect(cluster[1], 1)
    cache.write(range(CAPACITY), "EX", 7200)
    lead(cluster, "default", cluster[0])
    lead(cluster, "db1", cluster[1])
    jobs.write(range(CAPACITY * 8 // 10))
    push = "return redis.call('LPUSH', KEYS[1], 'job')"
    assert jobs.c("EVAL", push, 1, "queue") == 1
    assert jobs.c.transaction(("LPUSH", "queue", "job"), ("DEL", "queue")) == [2, 1]
    jobs.write_until_oom(CAPACITY * 8 // 10)
    assert cache.present(range(CAPACITY)) == 0
    assert CAPACITY <= jobs.present(range(2 * CAPACITY)) <= 1.06 * CAPACITY
    cache.write_until_oom(0)
    assert jobs.c("FLUSHDB") == "OK"
    wait_until(lambda: cache.c("SET", "k", "v") == "OK")


@pytest.mark.long
def test_a_server_with_free_space_evicts_for_a_full_server(make_cluster, connect):
    cluster = make_cache(make_cluster, "volatile-lru", 3)
    for server in cluster.others(cluster[0]):
        assert server.ask("CONFIG", "SET", "maxmemory-data-percent", 50) == "OK"
    jobs, cache = connect(cluster[0], 0), connect(cluster[1], 1)
    cache.write(range(CAPACITY * 8 // 10), "EX", 7200)
    lead(cluster, "default", cluster[0])
    lead(cluster, "db1", cluster[1])
    jobs.write(range(CAPACITY * 8 // 10))
    wait_within_limit(cluster[0], "default", "db1")


def test_uneven_shards_on_different_servers_evict_the_oldest_keys(make_cluster, connect):
    cluster = make_cluster(3)
    assert cluster[0].ask("KEYSPACE", "CREATE", "c", "MODE", "raft", "REPLICAS", 1, "SHARDS", 4,
                          "MAXMEMORY", LIMIT, "EVICT", "lru") == "OK"
    hot, *cold = (connect(cluster[0], 0, f"c:{{{tag}}}") for tag in "abcd")
    for shard in cold:
        shard.write_old(range(CAPACITY // 5), 0)
    keys = range(CAPACITY * 8 // 10)
    hot.write(keys)
    wait_within_limit(cluster[0], "c")
    assert hot.present(keys) == len(keys)


@pytest.mark.long
def test_shards_share_their_limit_during_an_upgrade(make_cluster, connect):
    cluster = make_cluster(3, binary=level_4())
    assert cluster[0].ask("KEYSPACE", "CREATE", "c", "MODE", "raft", "REPLICAS", 1, "SHARDS", 4,
                          "MAXMEMORY", LIMIT, "EVICT", "lru") == "OK"
    for server in cluster:
        assert server.terminate() == 0
        server.binary = SENNIT
        server.start()
        cluster.wait_writes(server, "k")
        if server is cluster[-1]:  # Between two rises of the level, the servers reconnect.
            wait_until(lambda: all(level_of(cluster, s) > 5 for s in cluster))
        shards = [connect(server, 0, f"c:{{{tag}}}{server.name}") for tag in "abcd"]
        for shard in shards:
            cluster.wait_writes(server, shard.key(0))
        for shard in shards:
            shard.write(range(CAPACITY // 2))
        wait_within_limit(server, "c")


# ---- Redis ----

def measure_hit_rate(databases):
    """Database 1 is used first. Then database 0 takes over, and database 2 has few requests."""
    rng, hits = random.Random(1), []
    names = range(4 * CAPACITY)
    weights = list(itertools.accumulate(1 / (n + 1) ** 0.9 for n in names))
    for d in [databases[1]] * 60 + ([databases[0]] * 9 + [databases[2]]) * 30:
        keys = set(rng.choices(names, cum_weights=weights, k=50))
        sizes = d.run(("STRLEN", d.key(n)) for n in keys)
        d.write(n for n, size in zip(keys, sizes) if size == 0)
        hits.append(sum(size > 0 for size in sizes) / len(keys))
    return sum(hits[-150:]) / 150


@pytest.mark.long_except("allkeys-lru")
@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "allkeys-random"])
def test_the_hit_rate_over_several_databases_is_that_of_redis(make_cluster, connect, policy):
    server = make_cache(make_cluster, policy)[0]
    ours = measure_hit_rate([connect(server, n) for n in range(3)])
    with Redis(DEBIAN, "--maxmemory-policy", policy) as redis:
        # Redis' LRU clock counts seconds, and ties would always go against one database.
        databases = [connect(redis, 0, prefix) for prefix in "abc"]
        # Give Redis space for as many keys as sennit has.
        databases[0].write(range(CAPACITY))
        used = databases[0].c("INFO", "memory").split(b"used_memory:")[1].split()[0]
        databases[0].run([("FLUSHALL",), ("CONFIG", "SET", "maxmemory", used)])
        theirs = measure_hit_rate(databases)
    print(f"{policy}: sennit {ours:.3f}, Redis {theirs:.3f}")
    assert 0.3 < theirs < 0.9 and ours > theirs - 0.03


# ---- reports ----

def test_info_and_config_report_the_selected_database(make_cluster):
    server = make_cache(make_cluster, "allkeys-lru")[0]
    assert server.ask("KEYSPACE", "CREATE", "own", "MODE", "raft", "DATABASE", 1,
                      "MAXMEMORY", "3mb", "EVICT", "volatile-ttl") == "OK"
    assert server.ask("KEYSPACE", "CREATE", "kept", "MODE", "raft", "DATABASE", 2) == "OK"
    expected = [(MEMORY, "allkeys-lru"), (3 << 20, "volatile-ttl"), (MEMORY, "noeviction"),
                (MEMORY, "allkeys-lru")]
    with server.conn() as c:
        for database, (limit, policy) in enumerate(expected):
            assert c("SELECT", database) == "OK"
            info = c("INFO", "memory").decode().split()
            assert {f"maxmemory:{limit}", f"maxmemory_policy:{policy}",
                    f"memory_limit:{MEMORY}"} <= set(info)
            assert table(c("CONFIG", "GET", "maxmemory", "maxmemory-policy", "memory")) == {
                "maxmemory": b"%d" % limit, "maxmemory-policy": policy.encode(),
                "memory": b"%d" % MEMORY}
