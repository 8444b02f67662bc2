# SPDX-License-Identifier: Apache-2.0
"""Members and hash fields of more than 64 KB, in every mode and on every path that data takes."""
import hashlib
import random

import pytest

from cluster import Cluster, run, wait_until
from feed_reader import Reader, read_keys
from live_migration import Import, address
from mirror_process import Mirror
from redis_servers import DEBIAN, Redis
from sites import ARGS, alone, create, meet, outlive_logs
from wire import Conn, Error

MODES = ("raft", "primary", "multi", "paxos")
FAR_MS = 4102444800000
PAGE_KEY = 65600  # PAGE_LONG_KEY_BYTES
PREFIX = b'{"class":"Mailer","args":["' + b"x" * 66000
# Names around each length at which the stored form changes. Many differ only near their end.
NAMES = [b"", b"short", PREFIX[:65520], PREFIX[:65521], b"~" * 200 + b"\xff" * 70000,
         *(PREFIX[:PAGE_KEY - head + i] for head in (5, 9, 13) for i in (-1, 0, 1)),
         *(PREFIX + end for end in (b"", b"\1", b"a", b"ab", b"b", b"\xff")),
         *(PREFIX + b"y" * 270000 + end for end in (b"", b"1", b"2"))]
HUGE = PREFIX + random.Random(1).randbytes(1_200_000)


def brief(value):
    """Replaces long strings with their hashes, so that a failure is readable."""
    if isinstance(value, bytes) and len(value) > 100:
        return b"%d bytes %s" % (len(value), hashlib.sha1(value).hexdigest().encode())
    if isinstance(value, dict):
        return {brief(k): brief(v) for k, v in value.items()}
    return type(value)(map(brief, value)) if isinstance(value, (list, tuple, set)) else value


def run_all(c, commands):
    for command, reply in zip(commands, c.pipeline(commands)):
        assert not isinstance(reply, Error), (brief(command), reply)


def fill(c, prefix, names=(*NAMES[::2], HUGE), ttls=True):
    run_all(c, [command for i, name in enumerate(names) for command in [
        ("ZADD", f"{prefix}z", i % 2, name), ("SADD", f"{prefix}s", name),
        ("HSET", f"{prefix}h", name, b"v" * (1_100_000 if name == HUGE else 700 * (i % 3))),
        *[("HPEXPIREAT", f"{prefix}h", FAR_MS + i % 3, "FIELDS", 1, name)] * (ttls and i % 2)]])


def change(c, prefix):
    run_all(c, [("ZPOPMIN", f"{prefix}z", 2), ("ZINCRBY", f"{prefix}z", 5, HUGE),
                ("ZREMRANGEBYRANK", f"{prefix}z", 2, 4), ("SPOP", f"{prefix}s", 3),
                ("HDEL", f"{prefix}h", NAMES[16]), ("HINCRBY", f"{prefix}h", NAMES[17], 3)])


def contents(server, pattern="*"):
    with server.conn(timeout=60) as c:
        return brief(read_keys(c, pattern))


# ---- Commands ----

def random_command(r, keys):
    def bound():
        return r.choice([b"[", b"("]) + r.choice(NAMES)

    name, other = r.choice(NAMES), r.choice(NAMES)
    z, z2, s, s2, h, lex, geo = (keys + k for k in ("z", "z2", "s", "s2", "h", "lex", "geo"))
    return r.choice([
        *[("ZADD", z, r.randrange(2), name, 0, other), ("ZADD", lex, 0, name, 0, other),
          ("SADD", s, name, other), ("HSET", h, name, r.choice([1, "v" * 2000]))] * 4,
        ("ZINCRBY", z, 1, name), ("ZREM", z, name), ("ZMSCORE", z, name, other),
        ("ZRANK", z, name), ("ZRANGE", z, r.randrange(9), r.randrange(20), "REV", "WITHSCORES"),
        ("ZPOPMAX", z), ("ZREMRANGEBYRANK", z, 3, r.randrange(6)),
        ("ZPOPMIN", z) if keys.startswith("multi") else ("BZPOPMIN", z, 0.001),
        ("ZUNIONSTORE", z2, 2, z, s), ("ZINTER", 2, z, z2, "WITHSCORES"),
        ("ZRANGESTORE", z2, z, 1, 5), ("ZDIFF", 2, z, z2), ("COPY", z, z2, "REPLACE"),
        ("ZRANGEBYLEX", lex, bound(), bound()), ("ZLEXCOUNT", lex, bound(), bound()),
        ("ZREMRANGEBYLEX", lex, bound(), bound()), ("SORT", z, "ALPHA", "DESC", "LIMIT", 2, 3),
        ("SREM", s, name), ("SMISMEMBER", s, name, other), ("SMOVE", s, s2, name),
        ("SINTERCARD", 2, s, s2), ("SDIFFSTORE", s2, s, s2), ("SORT", s, "ALPHA"),
        ("HSETNX", h, name, 5), ("HINCRBY", h, name, 2), ("HDEL", h, name),
        ("HMGET", h, name, other), ("GEOADD", geo, 13 + r.random(), 38, name),
        ("GEOHASH", geo, name),
        ("GEOSEARCH", geo, "FROMLONLAT", 13, 38, "BYRADIUS", 9, "km", "ASC"),
        ("EVAL", "local jobs = redis.call('zrange', KEYS[1], 0, 1) for _, job in ipairs(jobs) do "
                 "redis.call('zrem', KEYS[1], job) redis.call('zadd', KEYS[2], 7, job) end "
                 "return jobs", 2, z, z2),
    ])


@pytest.fixture(scope="module")
def modes():
    with Cluster(1) as cluster:
        for mode in MODES:
            assert cluster[0].ask("KEYSPACE", "CREATE", mode, "MODE", mode, "REPLICAS", 1) == "OK"
            cluster.wait_writes(key=f"{mode}:ready")
            assert cluster[0].ask("DEL", f"{mode}:ready") == 1
        yield cluster[0]


@pytest.fixture
def server(modes):
    yield modes
    with modes.conn(timeout=60) as c:
        for key in c("KEYS", "*"):
            assert c("DEL", key) == 1


@pytest.mark.slow
@pytest.mark.long_except("raft-1", "multi-1")
@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.parametrize("mode", MODES)
def test_random_commands_have_the_replies_of_redis(server, redis_port, mode, seed):
    r = random.Random(f"{mode}{seed}")
    with server.conn(timeout=60) as ours, Conn(redis_port) as theirs:
        assert theirs("FLUSHALL") == "OK"
        for _ in range(250 * seed):
            command = random_command(r, mode + ":{k}")
            assert brief(ours(*command)) == brief(theirs(*command)), brief(command)
        assert brief(read_keys(ours)) == brief(read_keys(theirs))


@pytest.mark.long_except("raft")
@pytest.mark.parametrize("mode", MODES)
def test_scan_pop_dump_and_restore(server, mode):
    names = [*NAMES, HUGE, HUGE + b"2", HUGE + b"3", HUGE + b"4"]
    key, copy = mode + ":{k}s", mode + ":{k}copy"
    with server.conn(timeout=60) as c:
        assert c("SADD", key, *names) == len(names)
        cursor, found = c("SSCAN", key, 0, "COUNT", 1000)
        while cursor != b"0":
            cursor, more = c("SSCAN", key, cursor, "COUNT", 3)
            found += more
        assert brief(sorted(found)) == brief(sorted(names))
        assert c("RESTORE", copy, 0, c("DUMP", key)) == "OK"
        popped = [c("SPOP", copy), *c("SPOP", copy, 5), *c("SPOP", copy, 100)]
        assert brief(sorted(popped)) == brief(sorted(names))


def test_a_blocked_client_and_a_transaction_over_two_shards(server):
    with server.conn() as waiter, server.conn() as c:
        waiter.send("BZPOPMIN", "z", 0)
        wait_until(lambda: int(server.info()["blocked_clients"]) == 1)
        assert c.pipeline([("MULTI",), ("ZADD", "z", 1, HUGE), ("SADD", "raft:s", HUGE, "a"),
                           ("EXEC",)])[-1] == [1, 2]
        assert brief(waiter.read()) == brief([b"z", HUGE, b"1"])
        assert c("ZUNIONSTORE", "z", 1, "raft:s") == 2
        assert c("SADD", "s", HUGE, "b") == 2
        assert brief(c("SINTER", "s", "raft:s")) == brief([HUGE])
        assert c("SMOVE", "s", "raft:t", HUGE) == 1


def test_fields_expire_in_several_steps(server):
    names = [HUGE * 2 + bytes([i]) for i in range(5)]  # More than one removal may name.
    with server.conn(timeout=60) as c:
        assert c("HSET", "raft:h", "stays", 1) == 1
        reader = Reader(c, "raft")
        reader.catch_up()
        assert c("HSETEX", "raft:h", "PX", 1, "FIELDS", len(names),
                 *(x for name in names for x in (name, 1))) == 1

        def is_removed():
            reader.catch_up()
            return list(reader.model.contents()[b"raft:h"][2]) == [b"stays"]
        wait_until(is_removed, 60)
        assert c("HGETALL", "raft:h") == [b"stays", b"1"]


def test_the_limits_of_values_apply(server):
    with server.conn(timeout=60) as c:
        assert c("SADD", "multi:s", b"x" * (8 << 20)) == 1
        assert c("RESTORE", "multi:t", 0, c("DUMP", "multi:s")) == "OK"
        for mode in ("multi", "paxos"):
            assert "8 MB" in c("ZADD", f"{mode}:z", 1, b"x" * ((8 << 20) + 1))
            assert c("EXISTS", f"{mode}:z") == 0


def test_a_pop_does_not_log_the_member(server):
    with server.conn(timeout=60) as c:
        assert c("ZADD", "raft:z", 1, HUGE, 2, HUGE + b"2") == 2
        reader = Reader(c, "raft")
        reader.catch_up()
        assert c("ZPOPMIN", "raft:z")[0] == HUGE
        assert len(str(reader.catch_up())) < 300
        assert brief(reader.model.contents()) == brief(read_keys(c, "raft:*"))


# ---- Copies ----

@pytest.mark.long_except("raft", "multi")
@pytest.mark.parametrize("mode", MODES)
def test_the_feed_has_them_in_its_snapshot_and_its_changes(server, mode):
    with server.conn(timeout=60) as c:
        fill(c, f"{mode}:", ttls=mode != "multi")
        reader = Reader(c, mode)
        for _ in range(2):
            reader.catch_up()
            assert brief(reader.model.contents()) == brief(read_keys(c, f"{mode}:*"))
            change(c, f"{mode}:")


@pytest.mark.long
@pytest.mark.parametrize("mode", MODES)
def test_a_mirror_copies_and_follows(server, make_cluster, mode):
    target = make_cluster(1)[0]
    with server.conn(timeout=60) as c:
        fill(c, f"{mode}:", ttls=mode != "multi")
        with Mirror(server, target, mode):
            for _ in range(2):
                expected = contents(server, f"{mode}:*")
                wait_until(lambda: contents(target, f"{mode}:*") == expected, 60, every_s=0.2)
                change(c, f"{mode}:")


@pytest.mark.slow
def test_backup_and_restore(server, make_cluster, tmp_path):
    with server.conn(timeout=60) as c:
        for mode in MODES:
            fill(c, f"{mode}:", ttls=mode != "multi")
    target = make_cluster(1)[0]
    for command, at in (("backup", server), ("restore", target)):
        done = run(command, "--server", address(at), tmp_path / "backup", timeout=120)
        assert done.returncode == 0, done.stderr
    assert contents(target) == contents(server)


@pytest.mark.slow
def test_live_migration_and_export(make_cluster, tmp_path):
    target = make_cluster(1)[0]
    with Redis(DEBIAN) as source, source.conn() as c:
        fill(c, "", ttls=False)
        with Import(source, target, "--follow") as process:
            process.wait_for("following")
            change(c, "")
            expected = contents(source)
            wait_until(lambda: contents(target) == expected, 60, every_s=0.2)
    done = run("export", "--server", address(target), tmp_path / "dump.rdb", timeout=120)
    assert done.returncode == 0, done.stderr
    with Redis(DEBIAN, load=tmp_path / "dump.rdb") as loaded:
        assert contents(loaded) == expected


@pytest.mark.long
def test_restart_snapshot_and_resharding(make_cluster):
    cluster = make_cluster(1)
    first = cluster[0]
    with first.conn(timeout=60) as c:
        fill(c, "")
        cluster.wait_equal_digests()  # After this checkpoint, a restart reads from the disk.
        fill(c, "other")
    before = contents(first, "*[hsz]")
    first.kill9()
    cluster.restart(first, 60)
    cluster.wait_writes(within_s=60)
    assert contents(first, "*[hsz]") == before

    cluster.add()
    cluster.add()
    cluster.wait_ready(90)
    with first.conn(timeout=120) as c:
        change(c, "")
        cluster.wait_equal_digests(within_s=60)
        before = contents(first, "*[hsz]")
        assert c("KEYSPACE", "ALTER", "default", "SHARDS", 3) == "OK"
    assert contents(first, "*[hsz]") == before


@pytest.mark.long
@pytest.mark.parametrize("by_transfer", [False, True])
def test_multi_merges_a_delete_with_concurrent_writes(make_cluster, by_transfer):
    """The scan for survivors and the pass over the cells both pause at long members."""
    cluster = make_cluster(3, args=(*ARGS[:2], "--request-timeout", "30s"), partitions=True)
    create(cluster, "m", "CONFLICT", "crdt")
    jobs = [HUGE + b"%d" % i for i in range(24)]
    with cluster[0].conn(timeout=120) as c:
        run_all(c, [("ZADD", "m:z", 0, job) for job in jobs[:20]])
    meet(cluster, ["m"])
    alone(cluster)
    assert cluster[0].ask("DEL", "m:z") == 1
    with cluster[2].conn(timeout=120) as c:
        run_all(c, [("ZADD", "m:z", 0, job) for job in jobs[18:]])
    if by_transfer:
        outlive_logs(cluster, ["m"])
    cluster.heal()
    meet(cluster, ["m"])
    for server in cluster:
        assert brief(server.ask("ZRANGE", "m:z", 0, -1)) == brief(jobs[18:])


@pytest.mark.long
def test_a_member_of_100_mb_and_a_long_stream_field(make_cluster, tmp_path):
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    with source.conn(timeout=120) as c:
        run_all(c, [("SADD", "s", HUGE * 80, "short"),
                    *(("XADD", "x", i, HUGE, i, PREFIX, HUGE) for i in (1, 2))])
        assert "together" in c("HSET", "h", b"f" * (2 << 20), b"v" * (510 << 20))
        reader = Reader(c, "default")
        reader.catch_up()
    for command, at in (("backup", source), ("restore", target)):
        done = run(command, "--server", address(at), tmp_path / "backup", timeout=120)
        assert done.returncode == 0, done.stderr
    assert contents(target) == contents(source) == brief(reader.model.contents())
