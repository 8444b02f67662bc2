# SPDX-License-Identifier: Apache-2.0
"""Hashes, sets, sorted sets and lists that every server writes (MODE multi)."""
import random
import re

import pytest

from cluster import Cluster, run, wait_until
from sites import ARGS, alone, create, let_time_pass, meet, outlive_logs
from test_collections import KEYS, Draw, hashes, lists, others, sets, settled, zsets
from test_tracking import Cache
from wire import Conn, Error, table, text

# Writes that all have heard; those of servers A, B and C apart, in the order of time; the result.
ROWS = {
    "fields": ("HSET k a 1 b 1", "A HSET k a 2; B HSET k b 3; C HSET k a 4", "hash a 4 b 3"),
    "field beats HDEL": ("HSET k a 1 b 1", "A HSET k a 2; B HDEL k a", "hash a 2 b 1"),
    "HINCRBY": ("HSET k a 10", "A HINCRBY k a 1; B HINCRBYFLOAT k a 0.5", "hash a 11.5"),
    "HSET resets": ("HINCRBY k a 5", "A HINCRBY k a 2; B HSET k a 100", "hash a 102"),
    "add wins": ("SADD k a b c", "A SADD k a; B SREM k a b", "set a c"),
    "emptied by two": ("SADD k a b", "A SREM k a; B SREM k b", "none"),
    "DEL": ("SADD k a b", "A SADD k c; B DEL k", "set c"),
    "O4": ("SADD p a; SADD q a n", "A SINTERSTORE k p q; B SADD p n", "set a"),
    "RENAME": ("SADD p a", "A RENAME p k; B SADD p b; C SADD k c", "set a c"),
    "ZINCRBY": ("ZADD k 1 a 5 b", "A ZINCRBY k 3 a; B ZINCRBY k 3 a", "zset b 5 a 7"),
    "same score": ("ZADD k 1 a 2 b", "A ZADD k 1 a; B ZPOPMIN k", "zset a 1 b 2"),
    "new season": ("ZINCRBY k 5 a; ZINCRBY k 9 b", "A ZINCRBY k 2 a; B DEL k", "zset a 2"),
    "infinities": ("", "A ZINCRBY k inf a; B ZINCRBY k -inf a", "zset a -inf"),
    "pushes": ("RPUSH k m", "A RPUSH k x; B RPUSH k x; C LPUSH k l", "list l m x x"),
    "pops": ("RPUSH k a b c", "A LPOP k; B LPOP k", "list b c"),
    "types": ("", "A HSET k a 1; B SADD k b; C SET k c", "set b"),
    "SET": ("HSET k a 1", "A SET k text; B HDEL k a", "string text"),
    "longest": ("SADD k a", "A EXPIRE k 2000; B EXPIRE k 1000; C SADD k b", "set a b EX 2000"),
    "extended": ("SADD k a", "A PEXPIRE k 1; B EXPIRE k 1000", "set a EX 1000"),
    "begun anew": ("HINCRBY k a 5; PEXPIRE k 1", "A HINCRBY k a 1; B HINCRBY k a 1", "hash a 2"),
    "MP14": ("HSET k a 1; EXPIRE k 900", "A DEL k; A HSET k n 1; B EXPIRE k 500", "hash n 1"),
}
READS = {"hash": ["HGETALL"], "set": ["SMEMBERS"], "zset": ["ZRANGE", 0, -1, "WITHSCORES"],
         "list": ["LRANGE", 0, -1], "string": ["MGET"], "none": ["SMEMBERS"]}


def shown(c, key):
    kind, ttl = c("TYPE", key), c("TTL", key)
    name, *rest = READS[kind]
    words = settled([name], c(name, key, *rest))
    if kind == "hash":
        words = [word for pair in words for word in pair]
    lives = [f"EX {-(-ttl // 1000) * 1000}"] if ttl > 0 else []
    return " ".join([kind, *(str(text(word)) for word in words), *lives])


def write(server, row, line):
    reply = server.ask(*(f"m:{row}:{w}" if w in ("k", "p", "q") else w for w in line.split()))
    assert not isinstance(reply, Error), (row, line, reply)


def expect_rows(server):
    with server.conn() as c:
        assert {row: shown(c, f"m:{row}:k") for row in ROWS} == {r: ROWS[r][2] for r in ROWS}
        assert c("ZCOUNT", "m:board", 3, 3) == 3000
        assert c("HGET", "m:large", "f") == b"x" * 1_500_000


def write_apart(cluster):
    for row, (before, _, _) in ROWS.items():
        for line in filter(None, before.split("; ")):
            write(cluster[0], row, line)
    meet(cluster, ["m"])
    alone(cluster)
    for step in range(3):
        let_time_pass(cluster)
        for row, (_, apart, _) in ROWS.items():
            for line in apart.split("; ")[step:step + 1]:
                write(cluster["ABC".index(line[0])], row, line[2:])
    for server in cluster:
        with server.conn() as c:
            c.pipeline([("ZINCRBY", "m:board", 1, i) for i in range(3000)])
            c("HSET", "m:large", "f", "x" * 1_500_000)


@pytest.mark.slow
@pytest.mark.parametrize("by", ["logs", pytest.param("states", marks=pytest.mark.long)])
def test_what_was_written_apart_survives_kills_and_a_backup(make_cluster, tmp_path, by):
    cluster = make_cluster(3, args=(*ARGS[:2], "--request-timeout", "30s"), partitions=True)
    create(cluster, "m")
    write_apart(cluster)
    cluster[1].kill9()
    cluster.restart(cluster[1])
    if by == "states":
        outlive_logs(cluster, ["m"])
    cluster.heal()
    meet(cluster, ["m"], 90)
    for server in cluster:
        expect_rows(server)
        assert by == "logs" or int(server.info()["snapshots_installed"]) > 0
    cluster.wait_equal_digests("m")
    told = [c for c in cluster[0].ask("CONFLICTS", "m", "COUNT", 128) if b"m:types:k" in c]
    without_alias = told[0][:told[0].index(b"other-values")]
    assert re.findall(r"b'(set|hash|string)'", str(without_alias)) == ["set", "hash", "string"]

    copy = make_cluster(1)[0]
    for verb, server in ("backup", cluster[0]), ("restore", copy):
        done = run(verb, str(tmp_path / "copy"), "--server", f"127.0.0.1:{server.port}")
        assert done.returncode == 0, done.stderr
    expect_rows(copy)

    assert cluster[0].ask("SREM", "m:types:k", "b") == 1  # and the types that it hid
    assert cluster[0].ask("EXISTS", "m:types:k") == 0
    assert cluster[2].ask("FLUSHALL") == "OK"
    wait_until(lambda: all(server.ask("DBSIZE") == 0 for server in cluster), what="all is gone")


@pytest.mark.long
def test_under_lww_a_del_takes_older_elements_from_behind_a_partition(make_cluster):
    cluster = make_cluster(3, args=(*ARGS[:2], "--request-timeout", "30s"), partitions=True)
    create(cluster, "m", "CONFLICT", "lww")
    assert cluster[0].ask("SADD", "m:k", "seen") == 1
    meet(cluster, ["m"])
    alone(cluster)
    for server, command in ((cluster[0], ["SADD", "m:k", *range(20000)]),
                            (cluster[1], ["DEL", "m:k"]), (cluster[2], ["SADD", "m:k", "later"])):
        let_time_pass(cluster)
        assert server.ask(*command) > 0
    cache = Cache(cluster[2])
    cluster.heal()
    meet(cluster, ["m"], 90)
    cache.get(b"m:k", "SCARD")
    cluster[0].kill9()
    cluster.restart(cluster[0])
    wait_until(lambda: all(server.ask("SMEMBERS", "m:k") == [b"later"] for server in cluster),
               60, "the older elements are gone")
    wait_until(lambda: cache.get(b"m:k", "SCARD") == 1, what="a client's cache is told")
    cluster.wait_equal_digests("m")


def test_pipelined_writes_to_a_large_hash_reach_every_replica_and_its_disk(make_cluster):
    """The pages of such a hash are searched ahead of the commands, and changed in place."""
    cluster = make_cluster(2, args=("--request-timeout", "30s"))
    create(cluster, "m", "REPLICAS", 2)
    rng = random.Random(1)
    model = {b"%d" % i: b"0" for i in range(25000)}
    assert cluster[0].ask("HSET", "m:h", *(x for pair in model.items() for x in pair)) == len(model)
    for server in cluster:
        meet(cluster, ["m"])
        commands, replies = [], []
        for _ in range(8000):
            field, value = b"%d" % rng.randrange(28000), b"%d" % rng.randrange(300)
            if rng.random() < 0.1:
                commands.append(("HDEL", "m:h", field))
                replies.append(int(model.pop(field, None) is not None))
            else:
                commands.append(("HSET", "m:h", field, value))
                replies.append(int(field not in model))
                model[field] = value
        with server.conn(timeout=30) as c:
            assert c.pipeline(commands) == replies
    meet(cluster, ["m"])
    cluster[1].kill9()
    cluster.restart(cluster[1])
    meet(cluster, ["m"])
    for server in cluster:
        words = server.ask("HGETALL", "m:h")
        assert dict(zip(words[::2], words[1::2])) == model
    cluster.wait_equal_digests("m")


@pytest.fixture(scope="module")
def site():
    with Cluster(1, args=("--request-timeout", "60s")) as cluster:
        for conflict in "crdt", "lww":
            create(cluster, conflict, "CONFLICT", conflict)
        create(cluster, "strict", "STRICT", "yes")
        with cluster[0].conn(timeout=60) as c:
            yield c


@pytest.mark.parametrize("keyspace,names", [("crdt", 6), ("crdt", 400), ("lww", 40)])
@pytest.mark.parametrize("kind", [hashes, sets, zsets, lists])
def test_one_writer_is_answered_as_by_redis(site, redis_port, kind, keyspace, names):
    draw = Draw(f"{kind.__name__} {names}", names)
    commands = [["FLUSHALL"]]
    while len(commands) < 1500:
        command = (others if draw.r.random() < 0.08 else kind)(draw, draw.r.choice(KEYS))
        commands.append([f"{keyspace}:{w}" if w in KEYS else w for w in command])
    with Conn(redis_port) as redis:
        # A wrong number of keys makes keys of options, and those are of another keyspace.
        taken = [(command, reply) for command, reply in zip(commands, site.pipeline(commands))
                 if not (isinstance(reply, Error) and "{hash tag}" in reply)]
        assert len(taken) > 1400
        for (command, ours), its in zip(taken, redis.pipeline([c for c, _ in taken])):
            assert settled(command, ours) == settled(command, its), command
        for key in KEYS:
            assert shown(site, f"{keyspace}:{key}") == shown(redis, f"{keyspace}:{key}")


def test_what_cannot_be_merged_is_refused_and_changes_nothing(site):
    assert site.pipeline([("RPUSH", "crdt:l", "a"), ("HSET", "crdt:h", "f", 1)]) == [1, 1]
    for code, *command in [
        ("MODE", "HSET", "crdt:h", "g", 1, "f", "x" * (8 * 2**20 + 1)),
        ("MODE", "BLPOP", "strict:l", 1),
        ("MODE", "HSETNX", "strict:h", "f", 1),
        ("WRONGTYPE", "VGET", "crdt:h"),
        ("WRONGTYPE", "VSET", "crdt:h", "", "v"),
    ]:
        reply = site(*command)
        assert isinstance(reply, Error) and str(reply).startswith(code), (command[0], reply)
    stopped = site("EVAL", "redis.call('DEL', KEYS[1]) while true do end", 1, "crdt:h")
    assert isinstance(stopped, Error)
    assert (shown(site, "crdt:l"), shown(site, "crdt:h")) == ("list a", "hash f 1")


def test_a_replica_reports_each_of_its_last_1024_deletes_that_loses(make_cluster):
    """The deleting replica finds these conflicts only in its table of recent deletes."""
    cluster = make_cluster(2, args=(*ARGS[:2], "--request-timeout", "30s"), partitions=True)
    create(cluster, "m", "SHARDS", 1)
    keys = [f"m:{i}" for i in range(1500)]
    contested = keys[-1024:][:100]
    with cluster[0].conn() as deleter, cluster[1].conn() as writer:
        assert set(deleter.pipeline([("HSET", key, "f", 1, "g", 1) for key in keys])) == {2}
        meet(cluster, ["m"])
        alone(cluster)
        assert set(deleter.pipeline([("HDEL", key, "f") for key in keys])) == {1}
        assert set(writer.pipeline([("HSET", key, "f", 2) for key in contested])) == {0}
        cluster.heal()
        meet(cluster, ["m"], 90)
        listed = [text(table(entry)["key"]) for entry in deleter("CONFLICTS", "m", "COUNT", 128)]
    assert sorted(listed) == sorted(contested)
