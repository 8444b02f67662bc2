# SPDX-License-Identifier: Apache-2.0
"""MAXMEMORY and EVICT: which keys are evicted, and when writes get OOM.

All keys that `Cache` writes have the same data size. The number of keys that fit into a keyspace
therefore shows whether the stored data size is exact."""
import contextlib
import itertools
import os
import random
import time

import pytest

import store_files
from cluster import SENNIT, run, wait_until
from corrupt import flip_stored_byte
from releases import level_3
from wire import Error, table

OOM = "OOM command not allowed when used memory > 'maxmemory'."
KEY_BYTES = 200  # The data size of one key: 64 bytes, the name and the value.
FAST = "MODE primary DURABILITY memory"
LRU_RESOLUTION_S = 0.004  # Accesses within this time can count as equally recent.
numbers = itertools.count()


class Cache:
    """A keyspace whose limit is `capacity` keys, and a connection."""

    def __init__(self, cluster, capacity, options=FAST):
        self.name = f"c{next(numbers):03}"
        self.c = cluster[0].conn()
        self.value = "v" * (KEY_BYTES - 64 - len(self.key(0)))
        assert self.c("KEYSPACE", "CREATE", self.name, "MAXMEMORY", capacity * KEY_BYTES,
                      *options.split()) == "OK"

    def key(self, n):
        return f"{self.name}:{n:08}"

    def alter(self, *options):
        assert self.c("KEYSPACE", "ALTER", self.name, *options) == "OK"

    def run(self, commands):
        """Sends commands in pipelines, none of which may fail, and returns the replies."""
        commands, replies = list(commands), []
        for i in range(0, len(commands), 500):
            replies += self.c.pipeline(commands[i:i + 500])
        assert not {r for r in replies if isinstance(r, Error)}
        return replies

    def write(self, keys, *options):
        self.run(("SET", self.key(n), self.value, *options) for n in keys)

    def present(self, keys):
        return sum(self.run(("EXISTS", self.key(n)) for n in keys))

    def keys(self):
        return self.c("KEYS", f"{self.name}:*")

    def wait_count(self, count):
        wait_until(lambda: len(self.keys()) <= count, what=f"{count} keys")
        assert len(self.keys()) == count

    def fill_until_oom(self, first=0):
        """Writes keys one at a time, and returns the number that were accepted."""
        for n in itertools.count():
            reply = self.c("SET", self.key(first + n), self.value)
            if reply != "OK":
                assert reply == OOM
                return n


@pytest.fixture
def make_cache():
    with contextlib.ExitStack() as stack:
        def make(*args):
            cache = Cache(*args)
            stack.enter_context(cache.c)
            return cache
        yield make


# ---- options ----

def test_options_are_checked_and_reported(one):
    with one[0].conn() as c:
        assert c("KEYSPACE", "CREATE", "o", "MODE", "raft", "MAXMEMORY", "1mb",
                 "EVICT", "allkeys-lfu") == "OK"
        assert c("KEYSPACE", "ALTER", "o", "MODE", "primary") == "OK"
        info = table(c("KEYSPACE", "INFO", "o"))
        assert (info["maxmemory"], info["evict"]) == (1 << 20, b"lfu")
        assert c("KEYSPACE", "ALTER", "o", "EVICT", "oldest").code == "BADPOLICY"
        create = ("KEYSPACE", "CREATE", "paxos", "MODE", "paxos")
        assert c(*create, "MAXMEMORY", "1mb").startswith("BADPOLICY MAXMEMORY requires MODE")
        assert c(*create, "EVICT", "lru").startswith("BADPOLICY EVICT requires MODE")
        assert c(*create, "MAXMEMORY", 0, "EVICT", "none") == "OK"


@pytest.mark.slow
def test_a_cluster_with_an_older_server_refuses_the_options(make_cluster):
    cluster = make_cluster(1, binary=level_3())
    cluster.binary = SENNIT
    new = cluster.add()
    cluster.wait_ready()
    options = [("MAXMEMORY", "1mb"), ("EVICT", "lru"), ("MIRROR", "yes")]
    for option in options:
        assert new.ask("KEYSPACE", "ALTER", "default", *option).code == "BADPOLICY"
    assert cluster[0].terminate() == 0
    cluster[0].binary = SENNIT
    cluster.restart(cluster[0])
    wait_until(lambda: new.ask("KEYSPACE", "ALTER", "default", *options[0], *options[1]) == "OK")


# ---- policies ----

@pytest.mark.parametrize("policy", ["lru", "lfu", "lrm", "volatile-lru", "volatile-lfu",
                                    "volatile-lrm"])
def test_keys_in_use_survive(one, make_cache, policy):
    cache = make_cache(one, 1000, f"{FAST} EVICT {policy}")
    hot = range(100)
    cache.write(hot, "EX", 1000)
    for first in range(100, 4000, 200):
        time.sleep(LRU_RESOLUTION_S)
        if policy.endswith("lrm"):
            cache.write(hot, "EX", 1000)
        else:
            cache.run(("GET", cache.key(n)) for n in hot)
        cache.write(range(first, first + 200), "EX", 1000)
    cache.wait_count(1000)
    assert cache.present(hot) >= 95  # Random eviction would keep about 5.


def test_random_ignores_use(one, make_cache):
    cache = make_cache(one, 1000, f"{FAST} EVICT random")
    cache.write(range(1000))
    for first in range(1000, 2000, 200):
        cache.run(("GET", cache.key(n)) for n in range(500))
        cache.write(range(first, first + 200))
    cache.wait_count(1000)
    assert 50 < cache.present(range(500)) < 350 and 50 < cache.present(range(500, 1000)) < 350


def test_volatile_ttl_evicts_the_keys_that_expire_first(one, make_cache):
    cache = make_cache(one, 500, f"{FAST} EVICT volatile-ttl")
    order = random.Random(1).sample(range(500), 500)
    cache.run(("SET", cache.key(n), cache.value, "EX", 1000 + 100 * n) for n in order)
    cache.write(range(500, 700))
    cache.wait_count(500)
    assert cache.present(range(200)) == 0


@pytest.mark.parametrize("policy", ["lru", "lfu", "random", "ttl"])
def test_volatile_policies_keep_keys_without_a_ttl(one, make_cache, policy):
    cache = make_cache(one, 200, f"{FAST} EVICT volatile-{policy}")
    cache.write(range(100))
    cache.write(range(1000, 2000), "EX", 1000)
    assert cache.fill_until_oom(100) == 111  # The limit is exceeded by more than 5 %.
    assert cache.present(range(211)) == 211 and len(cache.keys()) == 211
    expires = [("EXPIRE", cache.key(n), 1000) for n in range(50)]
    cache.run(expires + [("SET", cache.key(5000), cache.value)])
    cache.wait_count(200)
    assert cache.present(range(50, 211)) == 161


def test_a_field_with_a_ttl_does_not_make_its_hash_volatile(one, make_cache):
    cache = make_cache(one, 100, f"{FAST} EVICT volatile-ttl")
    name = f"{cache.name}:hash"
    cache.run([("HSET", name, "a", 1, "b", 2), ("HEXPIRE", name, 500, "FIELDS", 1, "a")])
    cache.write(range(1000, 1500), "EX", 1000)
    cache.fill_until_oom()
    assert cache.c("HLEN", name) == 2 and cache.present(range(1000, 1500)) == 0


def test_hot_keys_with_one_hash_tag_survive(one, make_cache):
    cache = make_cache(one, 3000, f"{FAST} EVICT lru")
    hot = [f"{cache.name}:{{t}}{n:05}" for n in range(600)]
    cache.run(("SET", key, cache.value) for key in hot)
    for first in range(0, 8000, 800):
        time.sleep(LRU_RESOLUTION_S)
        cache.run([("MGET", *hot)])
        cache.write(range(first, first + 800))
    assert cache.c("EXISTS", *hot) >= 570


# ---- the data size ----

def add_collections(cache, n):
    """Writes a collection of each type with many pages, and returns the keys."""
    keys = [f"{cache.name}:{kind}{n}" for kind in ("hash", "set", "zset", "list", "log", "text")]
    members = [f"member-{i:04}" for i in range(400)]
    pairs = [x for i, member in enumerate(members) for x in (i, member)]
    cache.run([("HSET", keys[0], "large", "x" * 20000, *pairs), ("SADD", keys[1], *members),
               ("ZADD", keys[2], *pairs), ("RPUSH", keys[3], *members),
               *[("XADD", keys[4], "*", "f", "x" * 100) for _ in range(40)],
               ("SETRANGE", keys[5], 70000, "x"), ("APPEND", keys[5], "y" * 3000),
               ("HDEL", keys[0], *range(200)), ("LTRIM", keys[3], 100, -1),
               ("ZREMRANGEBYSCORE", keys[2], 50, 250)])
    return keys


def test_collections_are_evicted_and_leave_no_size(one, make_cache):
    cache = make_cache(one, 3000, f"{FAST} EVICT lru")
    for n in range(25):
        keys = add_collections(cache, n)
    assert 12 <= len(cache.keys()) <= 90
    assert cache.c("SCARD", keys[1]) == 400
    cache.run([("RENAME", keys[1], keys[0]), ("COPY", keys[0], keys[2], "REPLACE"),
               ("SET", keys[3], "string")])
    cache.run(("DEL", key) for key in cache.keys())
    cache.write(range(4000))
    cache.wait_count(3000)


def test_existing_data_is_counted_and_a_lower_limit_is_reached(one, make_cache):
    cache = make_cache(one, 0)
    collections = add_collections(cache, 0)
    cache.write(range(12000))
    assert isinstance(cache.c("KEYSPACE", "DIGEST", cache.name), list)  # Writes a checkpoint.
    cache.alter("MAXMEMORY", 9000 * KEY_BYTES, "EVICT", "random")
    cache.write(range(11000, 13000))
    cache.run(("DEL", key) for key in collections)
    cache.alter("MAXMEMORY", 500 * KEY_BYTES)
    cache.wait_count(500)

    # The size is counted again if writes have happened without a limit.
    cache.alter("MAXMEMORY", 0, "EVICT", "none")
    cache.write(range(20000, 21000))
    assert len(cache.keys()) == 1500
    cache.alter("MAXMEMORY", 700 * KEY_BYTES, "EVICT", "lru")
    cache.wait_count(700)


def test_large_values_are_counted_in_memory_and_on_disk(make_cluster, make_cache):
    cluster = make_cluster(1)
    cache = make_cache(cluster, 50000, "MODE raft EVICT lru")
    large = "x" * 1_500_000
    names = [cache.key(n) for n in range(4)]
    cache.run([("SET", names[0], large), ("SET", names[1], large), ("HSET", names[2], "f", large),
               ("SET", names[3] + "k" * 1000, "x"), ("KEYSPACE", "DIGEST", cache.name)])
    assert cluster[0].terminate() == 0
    cluster.restart(cluster[0])
    with cluster[0].conn() as cache.c:
        cache.run([("EXPIRE", names[0], 1000), ("SET", names[1], "x"), ("HSET", names[2], "f", 1)])
        cache.run(("DEL", key) for key in cache.keys())
        cache.write(range(200))
        cache.alter("MAXMEMORY", 100 * KEY_BYTES)
        cache.wait_count(100)


def test_long_keys_on_disk_are_evicted(one, make_cache):
    cache = make_cache(one, 5000, f"{FAST} EVICT random")
    cache.run(("SET", cache.key(n) + "k" * (9 * KEY_BYTES), cache.value) for n in range(500))
    assert isinstance(cache.c("KEYSPACE", "DIGEST", cache.name), list)
    cache.alter("MAXMEMORY", 4800 * KEY_BYTES)
    cache.wait_count(480)


def test_flushdb_resets_the_size(one, make_cache):
    cache = make_cache(one, 1000, f"{FAST} DATABASE 5")
    assert cache.c("SELECT", 5) == "OK"
    add_collections(cache, 0)
    assert cache.c("FLUSHDB") == "OK"
    cache.write(range(1000))
    assert cache.fill_until_oom(1000) == 51


def write_tagged(cache, count):
    """Writes keys that share a hash tag, and returns their names."""
    tagged = [f"{cache.name}:{{t}}{n:05}" for n in range(count)]
    cache.run(("SET", key, cache.value) for key in tagged)
    return tagged


def wait_about(cache, count):
    """Each shard's limit is rounded down to whole keys."""
    wait_until(lambda: len(cache.keys()) <= count, what=f"{count} keys")
    assert len(cache.keys()) >= count * 0.95


def test_a_large_shard_gives_its_space_to_newer_keys(one, make_cache):
    cache = make_cache(one, 800, f"{FAST} SHARDS 4 EVICT lru")
    tagged = write_tagged(cache, 1000)
    cache.wait_count(800)
    cache.write(range(3000))
    wait_about(cache, 800)
    assert cache.c("EXISTS", *tagged) <= 215


@pytest.mark.parametrize("options", ["REPLICAS 3 EVICT lru", "REPLICAS 1 EVICT lru",
                                     "REPLICAS 1 EVICT none"])
def test_uneven_shards_lose_no_keys_below_the_limit(three, make_cache, options):
    cache = make_cache(three, 1000, f"MODE raft {options}")
    write_tagged(cache, 500)
    cache.alter("SHARDS", 6)
    tagged = write_tagged(cache, 900)
    cache.write(range(90))
    assert cache.c("EXISTS", *tagged) + cache.present(range(90)) == 990
    if "lru" in options:
        cache.write(range(90, 600))
        wait_about(cache, 1000)
        assert cache.c("EXISTS", *tagged) < 550
    assert cache.c("KEYSPACE", "DROP", cache.name) == "OK"


def test_shards_without_a_policy_share_the_limit(one, make_cache):
    cache = make_cache(one, 1000, f"{FAST} SHARDS 4")
    write_tagged(cache, 700)
    replies = {cache.c("SET", cache.key(n), cache.value) for n in range(1000)}
    assert replies == {"OK", OOM}
    assert 1000 <= len(cache.keys()) <= 1055


def test_small_shards_evict_if_the_largest_shard_cannot(one, make_cache):
    cache = make_cache(one, 1000, f"{FAST} SHARDS 2 EVICT volatile-lru")
    tagged = write_tagged(cache, 900)
    keys = [f"{cache.name}:{{b}}{n:05}" for n in range(200)]
    assert [cache.c("CLUSTER", "KEYSLOT", k) // 8192 for k in (tagged[0], keys[0])] == [1, 0]
    for key in keys[:160]:
        wait_until(lambda key=key: cache.c("SET", key, cache.value, "EX", 1000) == "OK")
    wait_until(lambda: len(cache.keys()) <= 1055)  # The leaders compare their sizes periodically.
    assert cache.c("EXISTS", *tagged) == 900


def test_uneven_shards_lose_no_keys_below_the_shared_memory(make_cluster):
    server = make_cluster(1, args=["--memory", "64mb"])[0]
    with server.conn() as c:
        assert c("KEYSPACE", "CREATE", "q", *FAST.split(), "EVICT", "lru", "SHARDS", 32) == "OK"
        for n in range(40):
            assert c("SET", f"q:{{t}}{n}", "x" * 100000) == "OK"
        # The limits are computed before a later resharding can end.
        assert c("KEYSPACE", "ALTER", "q", "SHARDS", 24) == "OK"
        assert c("DBSIZE") == 40


def test_a_mirror_evicts_nothing(one, make_cache):
    cache = make_cache(one, 1000, f"{FAST} EVICT lru")
    cache.write(range(1000))
    cache.alter("MIRROR", "yes", "MAXMEMORY", 100 * KEY_BYTES)
    assert cache.present(range(1000)) == 1000
    cache.alter("MIRROR", "no")
    cache.wait_count(100)


def disk_bytes(directory):
    return sum(store_files.files(directory).values())


@pytest.mark.long_except("500")
@pytest.mark.parametrize("capacity", [500, 10000])
def test_writing_20_times_the_limit_causes_no_oom_and_no_growth(make_cluster, make_cache,
                                                                capacity):
    cluster = make_cluster(1, args=["--memtable-bytes-max", "1mb", "--memory", "128mb"])
    cache = make_cache(cluster, 10 * capacity, f"{FAST} EVICT lru")
    value_bytes = len(cache.value) + 9 * KEY_BYTES
    for first in range(0, 20 * capacity, capacity):
        cache.run(("SET", cache.key(n), os.urandom(value_bytes))  # Compression must not help.
                  for n in range(first, first + capacity))
        assert isinstance(cache.c("KEYSPACE", "DIGEST", cache.name), list)
    cache.wait_count(capacity)
    # With this --memory, RocksDB's log has up to 2 MB. Up to 8 MB of table files stay unmerged.
    limit = 1.5 * capacity * 10 * KEY_BYTES + (12 << 20)
    wait_until(lambda: 0 < disk_bytes(cluster[0].data) <= limit, 120, f"at most {limit} bytes")


# ---- OOM ----

def test_status_reports_a_keyspace_that_cannot_evict(make_cluster, make_cache):
    one = make_cluster(1)  # The shared cluster has full keyspaces of other tests.

    def status(*args):
        return run("status", "--server", f"127.0.0.1:{one[0].port}", *args)

    cache = make_cache(one, 40, "MODE raft")
    cache.fill_until_oom()
    refusing = status()
    assert refusing.returncode != 0
    assert refusing.stdout.startswith("a keyspace has reached its MAXMEMORY: writes to ")
    assert "no key can be evicted" in " ".join(status("--all").stdout.split())
    cache.alter("EVICT", "lru")
    wait_until(lambda: "has reached its MAXMEMORY" not in status().stdout)


def test_without_a_policy_only_writes_that_add_data_fail(three, make_cache):
    cache = make_cache(three, 40, "MODE raft")
    assert cache.fill_until_oom() == 43
    first, second, new = cache.key(0), cache.key(1), cache.key(1000)
    grow = "return redis.call('SET', KEYS[1], 'x')"
    for server in three:  # Two of the servers forward the requests.
        with server.conn() as c:
            assert c.pipeline([("SET", new, "x"), ("STRLEN", first), ("LPUSH", new, "x")]) == [
                OOM, len(cache.value), OOM]
            assert c.transaction(("DEL", first), ("SET", new, "x")) == OOM
            assert c("EVAL", grow, 1, new).startswith(OOM)
            assert c("EVAL", "return redis.call('EXISTS', KEYS[1])", 1, first) == 1
            assert c("MSET", "elsewhere", "x", new, "x") == OOM
            assert c.transaction(("SET", "elsewhere", "x"), ("INCR", new)) == OOM
            assert c("EXISTS", "elsewhere", new) == 0
    assert cache.c.pipeline([("DEL", first, second), ("SET", new, "x")]) == [2, "OK"]


def test_a_script_that_fails_with_oom_changes_nothing(three, make_cache):
    cache = make_cache(three, 40, "MODE raft")
    cache.fill_until_oom()
    old, new = cache.key(0), cache.key(1000)
    grow = "return redis.call('SET', KEYS[1], 'x')"
    move = f"redis.call('DEL', KEYS[2]) {grow}"
    for server in three:
        with server.conn() as c:
            assert c("EVAL", move, 2, new, old).startswith(OOM)
            assert c("EXISTS", old) == 1
            assert c.transaction(("DEL", old), ("EVAL", grow, 1, new)).startswith(OOM)
            assert c.transaction(("SET", "elsewhere", "x"), ("EVAL", grow, 1, new)).startswith(OOM)
            assert c.pipeline([("EXISTS", old), ("EXISTS", "elsewhere", new)]) == [1, 0]
    catch = "redis.call('DEL', KEYS[2]) return redis.pcall('SET', KEYS[1], 'x').err and 7"
    assert cache.c.pipeline([("EVAL", catch, 2, new, old), ("EXISTS", old)]) == [7, 0]


def test_a_value_above_the_limit_evicts_nothing(one, make_cache):
    cache = make_cache(one, 100, f"{FAST} EVICT lru")
    cache.write(range(100))
    large = "x" * (101 * KEY_BYTES)
    assert cache.c("SET", cache.key(0), large).code == "OOM"
    assert cache.c("EVAL", "redis.call('SET', KEYS[1], ARGV[1])", 1, cache.key(0),
                   large).code == "OOM"
    assert cache.present(range(100)) == 100


def test_waiting_writes_keep_their_order_and_run_once(three, make_cache):
    cache = make_cache(three, 100, "MODE raft EVICT volatile-random")
    counter, other = f"{cache.name}:counter", f"{cache.name}-counter"
    script = ("local n = redis.call('DECR', KEYS[1]) "
              "redis.call('SET', KEYS[2], ARGV[1], 'EX', 1000) return n")
    large = "x" * (10 * KEY_BYTES)  # Each such write takes the size above 105 %.
    for server in three:
        commands = [("DEL", counter, other)]
        for n in range(10):
            commands += [("SET", cache.key(n), large, "EX", 1000), ("INCRBY", counter, 2),
                         ("EVAL", script, 2, counter, cache.key(100 + n), large), ("GET", counter),
                         ("MULTI",), ("INCR", other),
                         ("EVAL", script, 2, counter, cache.key(200 + n), large),
                         ("INCR", counter), ("EXEC",)]
        with server.conn() as c:
            replies = c.pipeline(commands)[1:]
        assert replies == [r for n in range(10) for r in (
            "OK", n + 2, n + 1, b"%d" % (n + 1), "OK", "QUEUED", "QUEUED", "QUEUED",
            [n + 1, n, n + 1])]


# ---- an eviction is a DEL ----

def test_an_eviction_is_visible_like_a_delete(one, make_cache):
    cache = make_cache(one, 100, "MODE raft EVICT volatile-ttl")
    victim, lock = cache.key(0), f"{cache.name}:lock"
    cache.write([0], "EX", 1000)
    token = cache.c("LOCK", "ACQUIRE", lock, 600000)
    before = int(one[0].info()["evicted_keys"])
    with one[0].conn() as events, one[0].conn() as watcher, one[0].conn(resp=3) as tracker:
        assert events("CONFIG", "SET", "notify-keyspace-events", "Egxe") == "OK"
        events("PSUBSCRIBE", "__keyevent@0__:*")
        assert watcher("WATCH", victim) == "OK"
        assert tracker("CLIENT", "TRACKING", "ON") == "OK"
        assert tracker("GET", victim) == cache.value.encode()
        cache.write(range(1, 101))
        assert events.read()[2:] == [b"__keyevent@0__:evicted", victim.encode()]
        assert tracker.read() == [b"invalidate", [victim.encode()]]
        assert watcher.transaction(("GET", victim)) is None
    assert cache.c("CONFIG", "SET", "notify-keyspace-events", "") == "OK"
    assert int(one[0].info()["evicted_keys"]) == before + 1
    cache.alter("EVICT", "random", "MAXMEMORY", 1)
    cache.wait_count(0)
    assert cache.c("LOCK", "RELEASE", lock, token) == 1


# ---- failures ----

@pytest.mark.long_except("raft")
@pytest.mark.parametrize("mode", ["raft", "primary"])
def test_the_size_survives_failover_catch_up_and_restart(make_cluster, make_cache, mode):
    cluster = make_cluster(3, args=["--wal-keep", "0"])
    acks = "ACK 1 READ lease" if mode == "primary" else ""
    cache = make_cache(cluster, 2000, f"MODE {mode} {acks} EVICT lru")
    cluster.wait_ready()
    fresh = itertools.count(0, 3000)

    def replace_all_keys(server):
        cluster.wait_writes(server, cache.key(0))
        with server.conn() as cache.c:
            cache.run(("DEL", key) for key in add_collections(cache, 0))
            cache.write(range(first := next(fresh), first + 3000))
            cache.wait_count(2000)

    old = cluster.wait_leader(cache.name)
    replace_all_keys(old)
    old.kill9()
    replace_all_keys(cluster.others(old)[0])
    cluster.wait_equal_digests(cache.name)  # The checkpoints truncate the logs.
    cluster.restart(old)
    cluster.wait_equal_digests(cache.name)
    assert int(old.info()["snapshots_installed"]) > 0
    wait_until(lambda: old.ask("FAILOVER", cache.name, "TO", old.name) == "OK")
    replace_all_keys(old)

    for server in cluster:
        server.kill9()
    for server in cluster:
        server.start()
    cluster.wait_ready()
    replace_all_keys(old)
    cluster.wait_equal_digests(cache.name)


@pytest.mark.long_except("1")
@pytest.mark.parametrize("servers", [1, 3])
def test_the_size_is_exact_after_a_corrupt_record(make_cluster, make_cache, servers):
    """A single server loses the record, and counts again. Three servers repair the leader."""
    cluster = make_cluster(servers, args=["--read-cache-bytes-max", "0"], flips=True)
    cache = make_cache(cluster, 100, "MODE raft EVICT lru")
    key, value = cache.key(1000), os.urandom(500).hex().encode()
    cache.write(range(50))
    cache.run([("SET", key, value)])
    cluster.wait_equal_digests(cache.name)
    flip_stored_byte(cluster.wait_leader(cache.name), value)
    with cluster[0].conn(timeout=60) as c:
        assert b"corruption" in [table(row)["found"] for row in c("KEYSPACE", "CHECK", cache.name)]
    wait_until(lambda: cache.c("DEL", key) == 1)
    cache.write(range(300))
    cache.wait_count(100)


def test_a_restored_keyspace_keeps_its_limit(make_cluster, make_cache, tmp_path):
    source, target = make_cluster(1), make_cluster(1)
    cache = make_cache(source, 500, f"{FAST} EVICT lfu")
    cache.write(range(1000))
    cache.wait_count(500)
    for command, cluster in (("backup", source), ("restore", target)):
        done = run(command, str(tmp_path / "backup"), "--server", f"127.0.0.1:{cluster[0].port}")
        assert done.returncode == 0, done
    with target[0].conn() as cache.c:
        assert len(cache.keys()) == 500
        cache.write(range(1000, 1200))
        cache.wait_count(500)
