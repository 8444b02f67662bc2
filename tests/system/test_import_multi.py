# SPDX-License-Identifier: Apache-2.0
"""`sennit import` into MODE multi, where each shard stores its own position."""
import contextlib

import pytest

from cluster import run, wait_until
from live_migration import Import, Link, address, run_import, wait_imported
from redis_servers import DEBIAN, Redis
from sites import ARGS, alone, meet

DB = ("--db", "0=m")
POSITION = "m:import redis"
KEYS = range(12)


@pytest.fixture
def redis():
    with Redis(DEBIAN) as server:
        yield server


def create(cluster, name, *options):
    assert cluster[0].ask("KEYSPACE", "CREATE", name, "MODE", "multi", *options) == "OK"
    cluster.wait_ready()


@contextlib.contextmanager
def following(source, target, *flags):
    with Import(source, target, "--follow", *flags) as follower:
        follower.wait_for("following: lag")
        yield follower


def write_round(redis, database=0):
    """Writes to all shards in one batch. A repetition or a loss changes the result."""
    writes = [write for i in KEYS for write in (("INCR", f"n{i}"), ("RPUSH", f"l{i}", "x"))]
    with redis.conn() as c:
        c.pipeline([("SELECT", database), ("MULTI",), *writes, ("EXEC",)])


def wait_rounds(servers, n):
    reads = [read for i in KEYS for read in (("GET", f"m:n{i}"), ("LLEN", f"m:l{i}"))]
    for server in servers:
        with server.conn() as c:
            wait_until(lambda c=c: c.pipeline(reads) == [b"%d" % n, n] * len(KEYS), 60)


@pytest.mark.parametrize("method", ["psync", pytest.param("scan", marks=pytest.mark.long)])
def test_follow_compare_switch_and_roll_back(make_cluster, redis, method):
    cluster = make_cluster(3)
    create(cluster, "m", "SHARDS", 3, "STRICT", "yes")
    create(cluster, "other")
    flags = (*DB, "--method", method)
    write_round(redis)
    with following(redis, cluster[1], *flags) as follower:
        assert cluster[2].ask("SET", "m:early", 1).code == "READONLY"
        assert cluster[2].ask("SET", "other:free", 1) == "OK"
        write_round(redis)
        with redis.conn() as c:
            c.pipeline([("MSET", *(x for i in KEYS for x in (f"s{i}", i))), ("SETNX", "once", 1),
                        *(("RENAME", f"s{i}", f"t{i}") for i in KEYS), ("DEL", "t0", "t1", "t2")])
        wait_rounds(cluster, 2)
        wait_until(lambda: len(cluster[1].ask("KEYS", "m:[st]*")) == len(KEYS) - 3)
        run_import(redis, cluster[1], "--compare", *flags)
        run_import(redis, cluster[2], "--switch", *flags)
        assert follower.wait() == 0
    run_import(redis, cluster[0], "--rollback", *flags)
    with following(redis, cluster[0], *flags):
        write_round(redis)
        run_import(redis, cluster[0], "--switch", *flags)
    wait_rounds(cluster, 3)
    wait_until(lambda: cluster[2].ask("SET", "m:late", 1) == "OK")
    assert "sennit export" in run_import(redis, cluster[0], "--rollback", *flags, code=1)


@pytest.mark.parametrize("database", [0, pytest.param(1, marks=pytest.mark.long)])
def test_an_import_that_is_killed_between_shards_repeats_nothing(make_cluster, redis, database):
    """The keyspace of database 0 stores the position, and is MODE multi or MODE raft."""
    cluster = make_cluster(1)
    create(cluster, "m", "SHARDS", 4)
    flags = ("--db", f"{database}=m")
    with Link(cluster[0]) as link, following(redis, link, *flags) as follower:
        for n, parts in enumerate((1, 2, 3), 1):
            seen = []

            def kill_after_part(data, is_request, seen=seen, parts=parts):
                if is_request and b"RPUSH" in data:
                    seen.append(data)
                    if len(seen) == parts:
                        follower.process.kill()
            link.watch = kill_after_part
            write_round(redis, database)
            follower.wait()
            follower.start()
            wait_rounds(cluster, n)
        write_round(redis, database)
        wait_rounds(cluster, 4)
    assert "sync_full:1\r" in redis.ask("INFO", "stats").decode()


def test_a_key_expires_only_when_redis_says_so(make_cluster, redis):
    cluster = make_cluster(1)
    create(cluster, "m")
    with following(redis, cluster[0], *DB) as follower:
        assert redis.ask("SET", "n", 5, "PX", 2000) == "OK"
        wait_imported(redis, cluster[0], POSITION)
        follower.kill()
        with redis.conn() as c:
            _, value = c.pipeline([("PERSIST", "n"), ("INCR", "n")])
        wait_until(lambda: cluster[0].ask("GET", "m:n") is None)
        follower.start()
        wait_until(lambda: cluster[0].ask("GET", "m:n") == b"%d" % value)
        assert cluster[0].ask("TTL", "m:n") == -1


@pytest.mark.long
def test_each_server_is_killed_and_stays_away(make_cluster, redis):
    cluster = make_cluster(3, args=ARGS)
    create(cluster, "m", "SHARDS", 2)
    with following(redis, cluster[0], *DB):
        for n, server in enumerate(cluster, 1):
            write_round(redis)
            server.kill9()
            write_round(redis)
            wait_rounds(cluster.others(server), 2 * n)
            cluster.restart(server)
            wait_rounds(cluster, 2 * n)
            cluster.wait_ready()
        run_import(redis, cluster[0], "--switch", *DB)
    wait_rounds(cluster, 6)
    run_import(redis, cluster[2], "--rollback", *DB)


def test_a_file_is_imported_again_through_another_server(make_cluster, redis):
    cluster = make_cluster(3, args=ARGS, partitions=True)
    create(cluster, "m")
    assert redis.ask("RPUSH", "l", "a", "b", "a") == 3
    payload = redis.ask("DUMP", "l")
    alone(cluster)
    for server in cluster:
        assert server.ask("RESTORE", "m:l", 0, payload) == "OK"
    cluster.heal()
    meet(cluster, ["m"])
    cluster.wait_ready()
    assert run("import", "--server", address(cluster[1]), *DB, redis.save()).returncode == 0
    for server in cluster:
        assert server.ask("LRANGE", "m:l", 0, -1) == [b"a", b"b", b"a"]


@pytest.mark.long
def test_only_a_mirror_replaces_a_lost_replica(make_cluster, redis):
    cluster = make_cluster(4, args=(*ARGS, "--replace-after", "2s"))
    create(cluster, "m", "SHARDS", 4)
    create(cluster, "open", "SHARDS", 4)
    lost = cluster[3]

    def has_replica(keyspace):
        return lost.name in str(cluster[0].ask("SHARD", "LIST", keyspace))
    assert has_replica("m") and has_replica("open")
    with following(redis, cluster[0], *DB):
        write_round(redis)
        wait_rounds(cluster, 1)
        lost.kill9()
        wait_until(lambda: not has_replica("m"), 60)
        assert has_replica("open")
        write_round(redis)
        # The new replicas have the positions, and the record that no client has written.
        run_import(redis, cluster[0], "--switch", *DB)
    for server in cluster.others(lost):
        assert server.ask("MIRROR", "WRITTEN", "m") == 0
    cluster.restart(lost)
    wait_rounds(cluster, 2)
