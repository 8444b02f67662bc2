# SPDX-License-Identifier: Apache-2.0
"""maxmemory-policy, the access history, and how eviction is reported."""
import concurrent.futures
import json
import re
import subprocess
import time

import pytest

from cluster import SENNIT, Cluster, run, wait_until
from releases import level_3
from wire import table

MB = 1 << 20
POLICIES = ["allkeys-lru", "allkeys-lfu", "allkeys-random", "volatile-lru", "volatile-lfu",
            "volatile-random", "volatile-ttl", "noeviction"]
OLD_S = 1000  # The idle time of keys that count as unused.


@pytest.fixture(scope="module")
def cluster():
    """Three servers with the keyspaces `lru` and `lfu`, whose followers serve reads."""
    with Cluster(3, http=True) as c:
        for name, mode in ("lru", ("raft",)), ("lfu", ("primary", "READ", "any")):
            assert c[0].ask("KEYSPACE", "CREATE", name, "MODE", *mode, "EVICT", name) == "OK"
        c.wait_ready()
        yield c


def info(server, keyspace):
    return table(server.ask("KEYSPACE", "INFO", keyspace))


def policy(server):
    return server.ask("CONFIG", "GET", "maxmemory-policy")[1].decode()


def restore_old(c, key):
    payload = c.pipeline([("SET", "dumped", "v"), ("DUMP", "dumped")])[1]
    assert c("RESTORE", key, 0, payload, "IDLETIME", OLD_S) == "OK"


def write(server, prefix, count, value_bytes, database=0):
    """Writes new keys with pipelining. Every write must succeed."""
    value = b"v" * value_bytes
    with server.conn(timeout=120) as c:
        assert c("SELECT", database) == "OK"
        for start in range(0, count, 500):
            sets = [("SET", f"{prefix}{i}", value) for i in range(start, min(count, start + 500))]
            assert set(c.pipeline(sets)) == {"OK"}


def metric(cluster, sample):
    pattern = re.compile(f"^{re.escape(sample)} (\\S+)$", re.M)
    texts = [s.http_get("/metrics")[2] for s in cluster.servers]
    return sum(float(value) for text in texts for value in pattern.findall(text))


# ---- maxmemory-policy ----

def test_the_policy_applies_to_the_cluster_and_to_implicit_databases(cluster):
    with cluster[1].conn() as c:
        assert c("KEYSPACE", "CREATE", "own", "MODE", "raft", "DATABASE", 1) == "OK"
        assert c.pipeline([("SELECT", 2), ("SET", "k", "v")]) == ["OK", "OK"]
        assert c("CONFIG", "SET", "maxmemory-policy", "ALLKEYS-LFU") == "OK"
        assert c.pipeline([("SELECT", 3), ("SET", "k", "v"), ("OBJECT", "FREQ", "k")])[2] == 1
    names = "default", "db2", "db3", "own", "lru"
    assert [info(cluster[1], n).get("evict") for n in names] == [b"lfu"] * 3 + [None, b"lru"]
    for i, name in enumerate(POLICIES):
        assert cluster[i % 3].ask("CONFIG", "SET", "maxmemory-policy", name) == "OK"
        assert [policy(s) for s in cluster.servers] == [name] * 3
        assert cluster[0].info()["maxmemory_policy"] == name
    assert "evict" not in info(cluster[0], "db3")


def test_a_refused_config_set_changes_nothing(one):
    with one[0].conn() as c:
        assert "allkeys-lru, allkeys-lfu" in c("CONFIG", "SET", "maxmemory-policy", "oldest")
        lru = ("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        assert "'maxmemory'" in c(*lru, "maxmemory", "much")
        assert "use two commands" in c(*lru, "second-password-file", "")
        assert policy(one[0]) == "noeviction"
        assert c.transaction(lru, ("CONFIG", "GET", "maxmemory-policy"))[1][1] == b"allkeys-lru"
        assert c("CONFIG", "SET", "maxmemory-policy", "noeviction") == "OK"


def test_the_config_file_sets_the_policy_of_a_new_cluster_only(make_cluster, tmp_path):
    path = tmp_path / "sennit.conf"
    path.write_text("maxmemory-policy = allkeys-lru\n")
    cluster = make_cluster(1, args=["--config", str(path)])
    server = cluster[0]
    assert policy(server) == "allkeys-lru"
    assert server.ask("CONFIG", "SET", "maxmemory-policy", "volatile-ttl") == "OK"
    assert server.ask("CONFIG", "REWRITE").startswith("OK")
    assert "volatile-ttl" in path.read_text()
    server.terminate()
    server.args += ["--maxmemory-policy", "allkeys-lfu"]
    cluster.restart(server)
    wait_until(lambda: "ignored the setting maxmemory-policy allkeys-lfu" in server.log_text(),
               every_s=0.2)
    assert policy(server) == "volatile-ttl"


@pytest.mark.long
def test_the_policy_waits_for_the_upgrade(make_cluster):
    cluster = make_cluster(1, binary=level_3())
    old, cluster.binary = cluster[0], SENNIT
    new = cluster.add()
    cluster.wait_ready()
    assert "until all servers" in new.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    assert new.ask("CONFIG", "SET", "maxmemory-policy", "noeviction") == "OK"
    assert len(cluster.shard_rows(old, "default")) == 2


@pytest.mark.slow
@pytest.mark.long_except("1-16-4000")
@pytest.mark.parametrize("servers, memory_mb, value_bytes",
                         [(1, 16, 4000), (1, 16, 10), (1, 64, 100_000), (3, 16, 1000)])
def test_the_two_settings_of_redis_make_a_cache(make_cluster, servers, memory_mb, value_bytes):
    cluster = make_cluster(servers)
    for s in cluster.servers:
        assert s.ask("CONFIG", "SET", "maxmemory", memory_mb * MB,
                     "maxmemory-policy", "allkeys-lru") == "OK"
    count = memory_mb * MB // (value_bytes + 75)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(lambda i: write(cluster[i % servers], f"{i}:", count, value_bytes), range(4)))
    limit = memory_mb * MB * 3 // 4
    wait_until(lambda: info(cluster[0], "default")["data_size"] <= limit)
    usage = info(cluster[0], "default")
    assert usage["data_limit"] == limit and usage["data_size"] > 0.9 * limit
    assert usage["evicted_keys"] + cluster[0].ask("DBSIZE") == 4 * count
    assert 0 < int(cluster[0].info()["mem_access_history"]) <= memory_mb * MB // 4


def test_databases_share_the_memory(make_cluster):
    server = make_cluster(1)[0]
    assert server.ask("CONFIG", "SET", "maxmemory", "16mb") == "OK"
    pool = 12 * MB

    def sizes():
        return [info(server, name)["data_size"] for name in ("default", "db1")]

    write(server, "k", 5000, 4000)
    assert server.ask("DBSIZE") == 5000  # Without a policy, the data may exceed --memory.
    assert server.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu") == "OK"
    write(server, "small", 500, 4000, database=1)
    wait_until(lambda: 0.9 * pool < sum(sizes()) <= pool and server.ask("DBSIZE") < 3000)
    write(server, "large", 3000, 4000, database=1)
    wait_until(lambda: 0.9 * pool < sum(sizes()) <= pool)
    assert server.ask("CONFIG", "SET", "maxmemory", 0) == "OK"
    wait_until(lambda: info(server, "db1")["data_limit"] == 0)


# ---- the access history ----

def test_commands_count_as_accesses_as_in_redis(cluster):
    key = "lfu:counted"
    inspections = [("EXISTS", key), ("TYPE", key), ("TTL", key), ("PEXPIRETIME", key),
                   ("MEMORY", "USAGE", key), ("OBJECT", "ENCODING", key), ("SCAN", 0),
                   ("EVAL", "return redis.call('exists', KEYS[1])", 1, key)]
    accesses = [("SET", key, 1), ("GET", key), ("INCR", key), ("TOUCH", key), ("MGET", key),
                ("EXPIRE", key, 1000), ("EVAL", "return redis.call('get', KEYS[1])", 1, key)]
    with cluster.wait_leader("lfu").conn() as c:
        assert c("GET", key) is None and c("OBJECT", "FREQ", key) is None
        for n, command in enumerate(accesses, 1):
            assert c.pipeline([command, *inspections, ("OBJECT", "FREQ", key)])[-1] == n, command
        c.pipeline([("HSET", "lfu:hash", "a", 1, "b", 2), ("HGETALL", "lfu:hash")])
        assert c("OBJECT", "FREQ", "lfu:hash") == 2
        assert c("RESTORE", key, 0, c("DUMP", key), "REPLACE", "FREQ", 200) == "OK"
        assert c("OBJECT", "FREQ", key) == 200
        assert c("RESTORE", key, 0, c("DUMP", key), "REPLACE", "IDLETIME", 5) == "OK"
        assert c("OBJECT", "FREQ", key) > 200
        assert "has no LRU policy" in c("OBJECT", "IDLETIME", key)


def test_the_leader_counts_the_reads_of_all_servers(cluster):
    assert cluster[0].ask("SET", "lfu:read", "v") == "OK"
    for s in cluster.servers:
        with s.conn() as c:
            wait_until(lambda: c("EXISTS", "lfu:read"))
            assert c.pipeline([("GET", "lfu:read")] * 20) == [b"v"] * 20
    for s in cluster.servers:
        wait_until(lambda: s.ask("OBJECT", "FREQ", "lfu:read") == 61)


def test_no_touch_holds_on_every_server(cluster):
    for s in cluster.servers:
        key, marker = f"lru:{s.name}", f"lru:marker-{s.name}"
        with s.conn() as c:
            restore_old(c, key)
            restore_old(c, marker)
            assert c("CLIENT", "NO-TOUCH", "ON") == "OK"
            assert c.pipeline([("GET", key), ("APPEND", key, "")]) == [b"v", 1]
            assert c.transaction(("GET", key)) == [b"v"]
            assert c("MGET", key, "lfu:other-shard") == [b"v", None]
            assert c.transaction(("APPEND", key, ""), ("SET", "lfu:written", 1)) == [1, "OK"]
            assert c("TOUCH", marker) == 1
            wait_until(lambda: c("OBJECT", "IDLETIME", marker) < OLD_S)
            assert c("OBJECT", "IDLETIME", key) >= OLD_S
            assert c.pipeline([("CLIENT", "NO-TOUCH", "OFF"), ("GET", key)]) == ["OK", b"v"]
            wait_until(lambda: c("OBJECT", "IDLETIME", key) < OLD_S)


def test_a_new_leader_knows_the_writes_and_its_own_reads(cluster):
    follower = cluster.followers("lfu")[0]
    assert cluster.wait_leader("lfu").ask("SADD", "lfu:set", "a", "b", "c") == 3
    with follower.conn() as c:
        wait_until(lambda: c("EXISTS", "lfu:set"))
        assert c.pipeline([("SCARD", "lfu:set")] * 9) == [3] * 9
        assert c("FAILOVER", "lfu", "TO", follower.name) == "OK"
        assert cluster.wait_leader("lfu", follower) is follower
        # The write counts twice if the follower had shown it before it knew of the commit.
        assert c("OBJECT", "FREQ", "lfu:set") in (10, 11)


def test_redis_cli_finds_hot_keys(cluster):
    with cluster.wait_leader("lfu").conn() as c:
        c.pipeline([("SET", "lfu:hot", "v")] + [("GET", "lfu:hot")] * 300)
    port = cluster.followers("lfu")[0].port
    found = subprocess.run(["redis-cli", "-p", str(port), "--hotkeys", "--pattern", "lfu:*"],
                           capture_output=True, text=True, timeout=30, check=True).stdout
    assert re.search(r"hot key found with counter: 255\s+keyname: \"?lfu:hot", found), found


@pytest.mark.long
def test_idle_followers_send_no_reports(cluster):
    follower, leader = cluster.followers("lfu")[0], cluster.wait_leader("lfu")
    sample = re.compile(f'^sennit_peer_sent_bytes_total{{peer="{leader.name}"}} (\\d+)', re.M)

    def sent_during(action):
        before = int(sample.search(follower.http_get("/metrics")[2])[1])
        action()
        time.sleep(1)
        return int(sample.search(follower.http_get("/metrics")[2])[1]) - before

    with follower.conn() as c:
        assert c("SET", "lfu:busy", "v") == "OK"
        assert 40_000 <= sent_during(lambda: c.pipeline([("GET", "lfu:busy")] * 10_000)) < 50_000
    wait_until(lambda: sent_during(lambda: None) < 400)


# ---- eviction and its reports ----

@pytest.mark.long_except("lru")
@pytest.mark.parametrize("evict", ["lru", "lfu"])
def test_keys_that_only_followers_read_stay_and_evictions_are_reported(cluster, evict):
    name = f"small{evict}"
    assert cluster[0].ask("KEYSPACE", "CREATE", name, "MODE", "raft", "READ", "any",
                          "MAXMEMORY", "1mb", "EVICT", evict) == "OK"
    cluster.wait_ready()
    leader, follower = cluster.wait_leader(name), cluster.followers(name)[0]
    hot = [f"{name}:hot{i}" for i in range(200)]
    write(leader, f"{name}:hot", len(hot), 400)
    with follower.conn() as c:
        wait_until(lambda: c("EXISTS", hot[-1]))
        for n in range(24):
            # Enough reads for a report that is sent immediately.
            c.pipeline([("MGET", *hot)] * 6)
            write(leader, f"{name}:{n}:", 250, 400)
    assert leader.ask("EXISTS", *hot) >= 190

    wait_until(lambda: info(follower, name)["data_size"] <= MB)
    usage = info(follower, name)
    size, evicted = usage["data_size"], usage["evicted_keys"]
    assert usage["data_limit"] == MB and size > 0.8 * MB
    assert evicted + len(leader.ask("KEYS", f"{name}:*")) == len(hot) + 24 * 250
    assert sum(int(s.info()["evicted_keys"]) for s in cluster.servers) >= evicted
    label = f'keyspace="{name}"'
    assert metric(cluster, f'sennit_removed_keys_total{{{label},reason="evicted"}}') == evicted
    assert metric(cluster, f"sennit_data_bytes{{{label}}}") == size
    assert metric(cluster, f"sennit_data_limit_bytes{{{label}}}") == MB
    shown = {k["name"]: (k["data_bytes"], k["data_limit_bytes"], k["evicted_keys"])
             for k in json.loads(follower.http_get("/api/status")[2])["keyspaces"]}
    assert shown[name] == (size, MB, evicted) and shown["default"] == (None, None, 0)
    address = ("--server", f"127.0.0.1:{follower.port}")
    status = run("status", *address).stdout
    assert re.search(rf"{name} +{evict} +[\d.]+ .B +1(\.0+)? MB +\d", status), status
    assert re.search(rf"{name} .* 1(\.0+)? MB +{evict}", run("keyspace", "list", *address).stdout)
    printed = json.loads(run("keyspace", "info", name, "--json", *address).stdout)
    assert printed["evicted_keys"] == evicted
