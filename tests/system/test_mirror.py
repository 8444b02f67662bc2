# SPDX-License-Identifier: Apache-2.0
"""Keyspaces with MIRROR yes, the position of an import, and `sennit import --compare`."""
import json
import signal
import threading
import time

import pytest

from cluster import Cluster, free_port, run, wait_until
from live_migration import Import, Writer, address, run_import
from redis_servers import DEBIAN, Redis
from wire import Error

WRITES = [("SET", "k", 1), ("DEL", "k"), ("BLPOP", "empty", 0), ("MSET", "wide:a", 1, "wide:b", 2),
          ("MOVE", "k", 1), ("FLUSHALL",), ("FLUSHDB",), ("KEYSPACE", "FLUSH", "wide"),
          ("SWAPDB", 0, 1), ("LOCK", "ACQUIRE", "lock", 1000),
          ("EVAL", "return redis.call('SET', KEYS[1], 1)", 1, "k")]


@pytest.fixture(scope="module")
def three():
    with Cluster(3) as cluster:
        assert cluster[0].ask("KEYSPACE", "CREATE", "wide", "MODE", "raft", "SHARDS", 4) == "OK"
        yield cluster


def set_mirror(server, value):
    for name in server.ask("KEYSPACE", "LIST"):
        assert server.ask("KEYSPACE", "ALTER", name, "MIRROR", value) == "OK"


def importer(server):
    c = server.conn()
    assert c("CLIENT", "IMPORT", "ON") == "OK"
    return c


@pytest.fixture
def mirror(three):
    """The cluster, as an empty mirror. Yields a connection of an import to a follower."""
    set_mirror(three[0], "yes")
    with importer(three.followers()[0]) as c:
        assert c("FLUSHALL") == "OK"
        yield c


def is_read_only(reply):
    return isinstance(reply, Error) and reply.code == "READONLY"


def test_only_an_import_writes_to_a_mirror(three, mirror):
    assert mirror("SET", "k", "kept") == "OK"
    for server in three.servers:
        with server.conn() as c:
            assert [w for w in WRITES if not is_read_only(c(*w))] == []
            assert is_read_only(c.transaction(("GET", "k"), ("SET", "k", 1)))
            assert is_read_only(c.transaction(("SET", "wide:a", 1), ("SET", "k", 1)))
            c.transaction(("FLUSHALL",), ("PING",))
            assert c("EVAL", "return redis.call('GET', KEYS[1])", 1, "k") == b"kept"
            assert c("MIRROR", "SWAPDB", 0, 1, "default").startswith("ERR only an import")
            assert is_read_only(c.pipeline([("SELECT", 5), ("SET", "new", 1)])[1])
    assert mirror.pipeline([("SELECT", 6), ("SET", "new", 1), ("RESET",), ("DBSIZE",)])[1::2] == [
        "OK", 1]
    assert is_read_only(mirror("SET", "k", 1))
    assert "mirror (read-only)" in run("status", "--server", address(three[0])).stdout


def test_nothing_expires_until_the_promotion(three, mirror):
    mirror.pipeline([("SET", "n", 5, "PXAT", 1), ("SET", "p", "v", "PX", 1), ("SET", "gone", 1),
                     ("PEXPIREAT", "gone", 1), ("HSET", "wide:h", "a", 1, "b", 1, "c", 1),
                     ("HPEXPIREAT", "wide:h", 1, "FIELDS", 2, "a", "b")])
    time.sleep(0.3)  # Background expiry would have run.
    for server in three.servers:
        with server.conn() as c:
            assert c.pipeline([("WATCH", "n"), ("MGET", "n", "p"), ("HGETALL", "wide:h"),
                               ("KEYS", "*")]) == ["OK", [None, None], [b"c", b"1"], [b"wide:h"]]
    assert mirror.pipeline([
        ("INCR", "n"), ("RENAME", "n", "wide:n"), ("PERSIST", "wide:n"), ("PEXPIRE", "p", 90000),
        ("RENAME", "wide:h", "h"), ("HINCRBY", "h", "a", 1), ("HPERSIST", "h", "FIELDS", 1, "a"),
    ]) == [6, "OK", 1, 1, "OK", 2, [1]]
    assert three[0].ask("MGET", "wide:n", "p") == [b"6", b"v"]
    assert three[0].ask("HMGET", "h", "a", "b") == [b"2", None]
    assert three[0].ask("DBSIZE") == 4
    set_mirror(three[0], "no")
    wait_until(lambda: three[0].ask("DBSIZE") == 3, 10, "the expired key is removed")


@pytest.mark.parametrize("keys", [("a", "b"), ("wide:a", "wide:b")])
def test_a_batch_is_applied_once_or_not_at_all(three, mirror, keys):
    name = f"position of {keys[0]}"

    def batch(old, new, *more):
        return mirror.transaction(("MIRROR", "ADVANCE", name, old, new), ("INCR", keys[0]), *more)

    assert batch("", "1", ("RPUSH", keys[1], "x")) == ["OK", 1, 1]
    assert "position is not the expected one" in batch("", "1")
    assert batch("1", "2", ("INCR", keys[1])).code == "WRONGTYPE"
    assert batch("1", "2", ("RENAME", "missing", keys[1])).code == "ERR"
    assert mirror.pipeline([("GET", keys[0]), ("DBSIZE",)]) == [b"1", 2]
    assert sorted(mirror("KEYS", "*")) == [key.encode() for key in keys]
    assert mirror.pipeline([("FLUSHALL",), ("MIRROR", "POSITION", name)]) == ["OK", b"1"]
    assert "1 to 255 bytes" in mirror("MIRROR", "ADVANCE", "x" * 256, "", "1")


def test_a_swap_of_an_import_can_be_repeated(three, mirror):
    mirror("SET", "k", 1)
    for first, second in ((0, 3), (3, 0)):
        assert mirror.pipeline([("MIRROR", "SWAPDB", first, second, "default")] * 2) == ["OK"] * 2
        assert mirror.pipeline([("SELECT", second), ("GET", "k")])[1] == b"1"


def test_the_promotion_ends_the_import_and_later_writes_are_recorded(three, mirror):
    def written():
        return [three[1].ask("MIRROR", "WRITTEN", name) for name in ("default", "wide")]

    mirror.pipeline([("MIRROR", "RESET", "default"), ("MIRROR", "RESET", "wide"),
                     ("SET", "old", 1, "PXAT", 1), ("MSET", *(f"wide:{i}" for i in range(40)))])
    set_mirror(three[0], "no")
    assert all(is_read_only(mirror(*write)) for write in WRITES[:2] + WRITES[3:4] + WRITES[5:8])
    with three[2].conn() as c:
        c.pipeline([("GET", "old"), ("DEL", "missing"), ("LPUSH", "wide:0", 1), ("EVAL", "", 0)])
        assert written() == [0, 0]
        assert c("DEL", "wide:0") == 1 and written() == [0, 1]
        assert c("MSET", "k", 1, "wide:0", 1) == "OK" and written() == [1, 1]
    set_mirror(three[0], "yes")
    assert written() == [1, 1]
    assert mirror("MIRROR", "RESET", "wide") == 1 and written() == [1, 0]


def test_a_redis_replica_of_sennit_keeps_its_data(three):
    with Redis(DEBIAN) as redis:
        redis.ask("SET", "k", 1)
        redis.ask("REPLICAOF", "127.0.0.1", three[0].port)
        wait_until(lambda: "NOMASTERLINK" in redis.log_text())
        assert "does not understand" not in redis.log_text()
        assert redis.ask("GET", "k") == b"1" and is_read_only(redis.ask("SET", "k", 2))


# ---- sennit import ----

def test_concurrent_imports_apply_each_write_once(three, mirror):
    with Redis(DEBIAN) as redis, Writer(redis) as writer, redis.conn() as c:
        with Import(redis, three[0], "--follow", "--overwrite") as first:
            writer.wait_writes()
            writer.wait_applied(three[0])
            c("SET", "loaded", 1)
            wait_until(lambda: three[0].ask("GET", "loaded"))
            with Import(redis, three[1], "--follow") as second:
                second.wait_for("partial resynchronization")
                for _ in range(20):
                    c.pipeline([("INCR", f"wide:{i % 10}") for i in range(500)])
                writer.wait_writes()
                writer.wait_applied(three[0])
                assert three[0].ask("MGET", *(f"wide:{i}" for i in range(10))) == [b"1000"] * 10
                assert first.process.poll() is None and second.process.poll() is None


@pytest.mark.long
def test_the_import_survives_kills_of_servers_and_of_itself():
    with Cluster(3) as cluster, Redis(DEBIAN, "--repl-backlog-size", "256mb") as redis:
        cluster[0].ask("KEYSPACE", "CREATE", "wide", "MODE", "raft", "SHARDS", 4)
        done = threading.Event()

        def load():
            with redis.conn() as c:
                while not done.wait(0.02):
                    c.pipeline([(name, f"wide:{name}{i}", 1) for i in range(100)
                                for name in ("INCRBY", "LPUSH")] +
                               [("LMOVE", "wide:LPUSH1", "moved", "LEFT", "LEFT"), ("INCR", "n")])

        with Import(redis, cluster[0], "--follow") as process:
            writer = threading.Thread(target=load, daemon=True)
            writer.start()
            for turn in range(6):
                goal = int(redis.ask("GET", "n") or 0) + 20
                wait_until(lambda: int(cluster[0].ask("GET", "n") or 0) > goal, 90)
                victim = cluster[turn % 3]
                victim.kill9()
                if turn % 2:
                    process.kill()
                cluster.restart(victim)
                cluster.wait_ready()
                process.keep_running()
            done.set()
            writer.join()
            wait_until(lambda: cluster[0].ask("GET", "n") == redis.ask("GET", "n"), 90)
            assert "keys compared: 201; different: 0" in run_import(redis, cluster[0], "--compare")
            assert "full resynchronization" not in process.text


@pytest.mark.long
def test_a_second_import_does_not_load_a_snapshot_concurrently():
    with Cluster(1) as cluster, Redis(DEBIAN) as redis:
        redis.ask("DEBUG", "POPULATE", 300000)
        with Import(redis, cluster[0], "--follow") as first:
            wait_until(lambda: cluster[0].ask("DBSIZE") > 0, 60, every_s=0.002)
            first.process.send_signal(signal.SIGSTOP)
            assert "another import is loading" in run_import(redis, cluster[0], "--follow", code=1)


@pytest.mark.long
def test_a_flush_of_one_master_keeps_the_keys_of_the_other():
    options = (DEBIAN, "--cluster-enabled", "yes", "--cluster-port")
    bus = free_port()
    with Cluster(1) as cluster, Redis(*options, free_port()) as a, Redis(*options, bus) as b:
        a.ask("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        b.ask("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
        a.ask("CLUSTER", "MEET", "127.0.0.1", b.port, bus)
        wait_until(lambda: all(b"state:ok" in m.ask("CLUSTER", "INFO") for m in (a, b)), 30)
        for master in (a, b):
            with master.conn() as c:
                c.pipeline([("SET", i, i) for i in range(1000)])
        sennit = cluster[0]
        with Import(a, sennit, "--follow"), Import(b, sennit, "--follow"):
            wait_until(lambda: sennit.ask("DBSIZE") == 1000, 60)
            a.ask("FLUSHALL")
            wait_until(lambda: sennit.ask("DBSIZE") == b.ask("DBSIZE"), 60)
            for master in (a, b):
                assert "different: 0" in run_import(master, sennit, "--compare")


def test_compare_lists_each_kind_of_difference():
    numbers = range(700)
    common = [("SET", "long", "x" * 200000), ("RPUSH", "list", *numbers), ("SADD", "set", *numbers),
              ("ZADD", "zset", *(n for i in numbers for n in (i / 7, i))),
              ("HSET", "hash", *numbers), ("HSET", "fields", *numbers), ("SET", "ttl", 1),
              *(("XADD", key, f"{i + 1}-0", "f", i) for i in numbers for key in ("stream", "pel")),
              ("XGROUP", "CREATE", "pel", "g", 0),
              ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "pel", ">"), ("PFADD", "hll", *numbers),
              ("MSET", *range(3000)), ("SET", "type", 1), ("SELECT", 2), ("SET", "lost\x1b\n", 1)]
    changes = [("SETRANGE", "long", 199999, "y"), ("LSET", "list", 699, 0), ("SREM", "set", 5),
               ("ZINCRBY", "zset", 1e-9, 699), ("HSET", "hash", 0, "x"), ("EXPIRE", "ttl", 900),
               ("HEXPIRE", "fields", 900, "FIELDS", 1, 698), ("XDEL", "stream", "699-0"),
               ("XACK", "pel", "g", "699-0"), ("PFADD", "hll", "new"), ("DEL", "type"),
               ("SADD", "type", 1), ("SET", "extra", 1), ("SELECT", 2), ("FLUSHDB",)]
    with Cluster(1) as cluster, Redis("redis-8.8") as redis:
        sennit = cluster[0]
        for server in (redis, sennit):
            with server.conn() as c:
                assert not any(isinstance(reply, Error) for reply in c.pipeline(common))
        redis.ask("PFCOUNT", "hll")
        assert run_import(redis, sennit, "--compare") == "keys compared: 1512; different: 0\n"
        with sennit.conn() as c:
            c.pipeline(changes)
        result = json.loads(run_import(redis, sennit, "--compare", "--json", code=1))
        assert {d["key"]: d["difference"] for d in result["differences"]} == {
            "ttl": "ttl", "fields": "field_ttl", "type": "type", "extra": "only_in_sennit",
            "lost\x1b\n": "only_in_source",
            **dict.fromkeys("long list set zset hash stream pel hll".split(), "value")}
        listing = run_import(redis, sennit, "--compare", code=1)
        assert "database 2, key 'lost\\x1b\\x0a': missing in sennit\n" in listing


def test_compare_is_useful_while_writes_continue(three, mirror):
    with Redis(DEBIAN) as redis, Writer(redis) as writer:
        redis.ask("MSET", *range(1000))
        with Import(redis, three[0], "--follow", "--overwrite"):
            writer.wait_writes()
            writer.wait_applied(three[0])
            assert "different: 0" in run_import(redis, three[0], "--compare")
            mirror("SET", 0, "wrong")
            assert "key '0': the values differ\nkeys compared: 502; different: 1" in run_import(
                redis, three[0], "--compare", code=1)


@pytest.mark.long
def test_the_backup_of_a_mirror_is_restored_as_an_ordinary_keyspace(three, mirror, tmp_path):
    mirror.pipeline([("MSET", "a", 1, "wide:b", 2), ("MIRROR", "ADVANCE", "backup", "", "1")])
    assert run("backup", tmp_path / "b", "--server", address(three[0])).returncode == 0
    with Cluster(1) as other:
        restored = run("restore", tmp_path / "b", "--server", address(other[0]))
        assert restored.returncode == 0, restored.stderr
        assert sorted(other[0].ask("KEYS", "*")) == [b"a", b"wide:b"]
        assert other[0].ask("MIRROR", "POSITION", "backup") == b""
        assert other[0].ask("SET", "wide:b", 3) == "OK"


@pytest.mark.long
def test_the_promotion_is_not_acknowledged_while_a_leader_accepts_the_import(make_cluster):
    cluster = make_cluster(3, partitions=True, args=["--request-timeout", "1s"])
    assert cluster[0].ask("KEYSPACE", "CREATE", "lone", "MODE", "raft", "REPLICAS", 1,
                          "MIRROR", "yes") == "OK"
    leader = cluster.wait_leader("lone")
    other = cluster.others(leader)[0]
    promote = ("KEYSPACE", "ALTER", "lone", "MIRROR", "no")
    with importer(leader) as c:
        cluster.isolate(leader)
        # The promotion cannot ask the shard whether its snapshot is complete.
        assert other.ask(*promote).code in ("NOLEADER", "NOQUORUM")
        assert c("INCR", "lone:n") == 1
        cluster.heal()
        wait_until(lambda: other.ask(*promote) == "OK", 60)
        assert is_read_only(c("INCR", "lone:n"))

    # MIRROR yes needs no check, so the change is committed. The reply still waits for the leader.
    demote = ("KEYSPACE", "ALTER", "lone", "MIRROR", "yes")
    cluster.isolate(leader)
    wait_until(lambda: "not yet in effect" in other.ask(*demote), 60)
    assert leader.ask("INCR", "lone:n") == 2
    cluster.heal()
    wait_until(lambda: other.ask(*demote) == "OK", 60)
    assert is_read_only(leader.ask("INCR", "lone:n"))
