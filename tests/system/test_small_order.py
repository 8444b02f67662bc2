# SPDX-License-Identifier: Apache-2.0
"""Small hashes return their fields in insertion order, and small sets of integers are sorted."""
import random

import pytest

from cluster import wait_until
from test_backup import backup, good, restore
from test_collections import KEYS, Draw, hashes, others, sets
from test_field_deadlines import FAR, fields
from wire import Conn

SCRIPT = "return redis.call(unpack(ARGV))"


class SmallDraw(Draw):
    """Draws short names and values, so that most collections stay small."""

    def __init__(self, seed, names):
        super().__init__(seed, 0)
        self.names = [str(self.r.randrange(-10**6, 10**6)) for _ in range(names)]
        self.names += ["0", str(2**63 - 1), str(-2**63)]

    def name(self):
        return self.r.choice(["007", str(2**63)]) if self.r.random() < 0.002 else super().name()

    def value(self):
        return "x" * 65 if self.r.random() < 0.002 else self.r.choice(["", "7", "v" * 64])


def ordered_reads(kind, key, other):
    """Returns every command that shows the order of `key`."""
    if kind is hashes:
        return [["HGETALL", key], ["HKEYS", key], ["HVALS", key], ["HSCAN", key, 0, "COUNT", 1],
                ["HSCAN", key, 0, "MATCH", "*1*"], ["HRANDFIELD", key, 512],
                ["HRANDFIELD", key, 600, "WITHVALUES"], ["EVAL", SCRIPT, 1, key, "HGETALL", key]]
    return [["SMEMBERS", key], ["SSCAN", key, 0, "COUNT", 1], ["SRANDMEMBER", key, 512],
            ["SINTER", key, other], ["SUNION", key, other], ["SDIFF", key, other],
            ["SORT", key, "BY", "nosort"], ["SORT", key, "BY", "nosort", "DESC", "LIMIT", 2, 5],
            ["EVAL", SCRIPT, 1, key, "SMEMBERS", key]]


@pytest.mark.parametrize("kind", [hashes, sets])
@pytest.mark.parametrize("mode,names", [("raft", 12), ("raft", 400), ("primary", 60),
                                        ("paxos", 30)])
def test_order_matches_redis_wherever_redis_defines_it(three, databases, redis_port, kind, mode,
                                                       names):
    draw = SmallDraw(f"{kind.__name__} {names}", names)
    small = b"listpack" if kind is hashes else b"intset"
    compared = 0
    with Conn(redis_port) as redis, three[names % 3].conn(timeout=60) as ours:
        for c in redis, ours:
            assert c.pipeline([["FLUSHALL"], ["SELECT", databases[mode]]]) == ["OK", "OK"]
        for _ in range(12):
            writes = [(others if draw.r.random() < 0.03 else kind)(draw, draw.r.choice(KEYS))
                      for _ in range(120)]
            for c in redis, ours:
                c.pipeline(writes)
            # Redis has a defined order only if neither key is a hash table.
            keys = [key for key in KEYS if redis("OBJECT", "ENCODING", key) == small]
            for key in keys:
                reads = ordered_reads(kind, key, draw.r.choice(keys))
                reads.append(["OBJECT", "ENCODING", key])
                for read, a, b in zip(reads, redis.pipeline(reads), ours.pipeline(reads)):
                    assert a == b, read
                compared += 1
    assert compared >= 10


@pytest.fixture
def c(three):
    with three[0].conn(timeout=60) as conn:
        assert conn("FLUSHALL") == "OK"
        yield conn


def shuffled(n):
    return [b"%d" % i for i in random.Random(n).sample(range(n), n)]


def put_hash(c, key, names):
    assert c("HSET", key, *(x for name in names for x in (name, "value"))) == len(names)


def test_512_elements_are_ordered_and_513_are_scanned_in_steps(c):
    names = shuffled(512)
    put_hash(c, "h", names)
    c("SADD", "s", *names)
    assert c("HSCAN", "h", 0, "NOVALUES") == [b"0", names]
    assert c("SSCAN", "s", 0) == [b"0", sorted(names, key=int)]
    c.pipeline([("HSET", "h", 512, "value"), ("SADD", "s", 512)])
    assert c("HSCAN", "h", 0)[0] != b"0" and c("SSCAN", "s", 0)[0] != b"0"
    c("SREM", "s", 512)
    assert c("SPOP", "s", 512) == sorted(names, key=int)


@pytest.mark.parametrize("size", [5, 300])
def test_order_survives_ttls_and_moves_between_keys_and_servers(three, c, redis_port, size):
    keyspace = f"other{size}"
    assert c("KEYSPACE", "CREATE", keyspace, "MODE", "primary") == "OK"
    three.wait_writes(three[0], f"{keyspace}:ready")
    names = shuffled(size)
    put_hash(c, "h", names)
    with Conn(redis_port) as redis:
        assert redis("RESTORE", "h", 0, c("DUMP", "h"), "REPLACE") == "OK"
        assert redis("HKEYS", "h") == names
        assert c("RESTORE", "h", 0, redis("DUMP", "h"), "REPLACE") == "OK"
    c("HPEXPIREAT", "h", FAR, *fields(names[2:4]))
    c("HPEXPIRE", "h", 1, *fields([names.pop(1)]))
    wait_until(lambda: c("HKEYS", "h") == names)
    assert c("COPY", "h", "copy") == 1
    assert c("RENAME", "copy", f"{keyspace}:h") == "OK"
    assert c("COPY", f"{keyspace}:h", "back") == 1
    assert c("RESTORE", "restored", 0, c("DUMP", "back")) == "OK"
    assert c("HPERSIST", "restored", *fields(names[1:3])) == [1, 1]
    for key in f"{keyspace}:h", "back", "restored":
        assert c("HKEYS", key) == names

    c.pipeline([("SADD", "s", *names[:3]), ("SADD", f"{keyspace}:s", *names[3:])])
    assert c("SUNION", "s", f"{keyspace}:s") == sorted(names, key=int)


def test_order_survives_restart_snapshot_failover_and_backup(make_cluster, tmp_path):
    cluster = make_cluster(1)
    first, path = cluster[0], str(tmp_path / "backup")
    wanted = {"small": shuffled(5), "paged": shuffled(400), "timed": shuffled(300)}

    def check(server):
        assert {key: server.ask("HKEYS", key) for key in wanted} == wanted

    with first.conn(timeout=60) as c:
        for key, names in wanted.items():
            put_hash(c, key, names)
        c("HPEXPIREAT", "timed", FAR, *fields(wanted["timed"][::2]))
        cluster.wait_equal_digests()  # This writes a checkpoint, so later writes are replayed.
        for key, names in wanted.items():
            c.pipeline([("HDEL", key, names[0]), ("HSET", key, names[0], "again")])
            names.append(names.pop(0))
    first.kill9()
    cluster.restart(first, 60)
    check(first)

    cluster.add()
    cluster.add()
    cluster.wait_ready(90)
    cluster.wait_equal_digests(within_s=60)
    leader = cluster.leader()
    leader.kill9()
    survivor = cluster.others(leader)[0]
    cluster.wait_writes(survivor)
    check(survivor)

    good(backup(survivor, path))
    target = make_cluster(1)[0]
    good(restore(target, path))
    check(target)


def test_a_repeated_restore_ignores_the_order_of_fields(one, tmp_path):
    """The target has another order if it is MODE multi, or was written by an older version."""
    path, names = str(tmp_path / "backup"), shuffled(20)
    with one[0].conn() as c:
        put_hash(c, "h", names)
        good(backup(one[0], path))
        c("DEL", "h")
        put_hash(c, "h", names[::-1])
        good(restore(one[0], path, "--continue"))
        c("HSET", "h", names[0], "changed")
        assert restore(one[0], path, "--continue").returncode != 0
