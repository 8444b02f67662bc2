# SPDX-License-Identifier: Apache-2.0
"""Collections with many pages and large values: kill -9, snapshots, draws, walks and DEL."""
import random
import time

import pytest

from cluster import wait_until
from wire import Conn

READS = [("HGETALL", "hash"), ("SMEMBERS", "set"), ("LRANGE", "list", 0, -1),
         ("ZRANGE", "zset", 0, -1, "WITHSCORES")]


def grow(c, first, n):
    """Each of four collections by so many elements; some values lie apart, one in pieces."""
    for start in range(first, first + n, 500):
        numbers = range(start, start + 500)
        values = [b"%d." % i * (700000 if i == 1 else 400 if i % 100 == 0 else 3) for i in numbers]
        assert c.pipeline([
            ("HSET", "hash", *(x for pair in zip(numbers, values) for x in pair)),
            ("SADD", "set", *numbers),
            ("ZADD", "zset", *(x for i in numbers for x in (i % 97, i))),
            ("RPUSH", "list", *values)]) == [500, 500, 500, start + 500]


def content(server):
    with Conn(server.port, 3, timeout=60) as c:
        return c.pipeline(READS)


def swept(server):
    return int(server.info()["lazyfreed_objects"])


@pytest.mark.slow
def test_they_survive_kill_9_and_reach_new_servers_by_snapshot(make_cluster):
    cluster = make_cluster(1)
    first = cluster[0]
    with Conn(first.port, timeout=60) as c:
        grow(c, 0, 8000)
        cluster.wait_equal_digests()  # a checkpoint: the rest is in the log alone
        grow(c, 8000, 2000)
        assert c("LTRIM", "list", 1, -1001) == "OK"
        assert c("ZREMRANGEBYRANK", "zset", 100, 1099) == 1000
    before = content(first)
    assert [len(part) for part in before] == [10000, 10000, 8999, 9000]
    first.kill9()
    cluster.restart(first, 60)
    cluster.wait_writes(within_s=60)
    assert content(first) == before

    cluster.wait_equal_digests()
    cluster.add()
    cluster.add()
    cluster.wait_ready(90)
    cluster.wait_equal_digests(within_s=60)
    first.kill9()
    for server in cluster.others(first):
        cluster.wait_writes(server, within_s=60)
        assert int(server.info()["snapshots_installed"]) >= 2  # one is the meta shard's
        assert content(server) == before


@pytest.mark.long
def test_a_backlog_leaves_the_memory_of_every_server_and_comes_back_in_order(make_cluster):
    cluster = make_cluster(3)
    jobs = [b"%0100d" % i for i in range(100000)]
    with cluster[0].conn(timeout=60) as c:
        for at in range(0, len(jobs), 1000):
            c("RPUSH", "list", *jobs[at:at + 1000])
            c.pipeline([("XADD", "stream", "*", "f", job) for job in jobs[at:at + 500]])
        wait_until(lambda: all(int(s.info()["used_memory"]) < 8 << 20 for s in cluster), 60,
                   "15 MB of jobs have left the memory")
        assert c("LINDEX", "list", 54321) == jobs[54321]
        assert [fields[1] for _, fields in c("XRANGE", "stream", "-", "+")] == [
            job for i, job in enumerate(jobs) if i % 1000 < 500]
        assert sum(c.pipeline([("LPOP", "list", 1000)] * 100), []) == jobs
    cluster.wait_equal_digests()


def test_elements_behind_a_large_one_go_to_the_same_key(one):
    large = b"x" * 300000
    with Conn(one[0].port, 3, timeout=60) as c:
        keys = c("DBSIZE")
        assert c("HSET", "h", "a", large, "b", "small") == 2
        assert c("RPUSH", "l", "first", large, "last") == 3
        assert c("HGETALL", "h") == {b"a": large, b"b": b"small"}
        assert c("LRANGE", "l", 0, -1) == [b"first", large, b"last"]
        assert c("DBSIZE") == keys + 2


@pytest.mark.long
def test_pipelines_on_large_collections_whose_pages_are_fetched_ahead(three):
    """Runs of commands on one key: pages split, join and go before their command's turn."""
    draw, n = random.Random(1), 30000
    model = {key: {b"%d" % i: 1 for i in range(n)} for key in ("hash", "twin", "set", "zset")}

    def step(key, name, grows):
        of, verb, value = model[key], draw.random(), draw.randrange(1, 10 ** draw.randrange(1, 15))
        there = name in of
        if verb < 0.3 and key == "set":
            return ("SISMEMBER", key, name), int(there)
        if verb < 0.3:
            return (("ZSCORE" if key == "zset" else "HGET", key, name),
                    b"%d" % of[name] if there else None)
        if verb < (0.9 if grows else 0.35):
            of[name] = value
            return {"set": ("SADD", key, name), "zset": ("ZADD", key, value, name)}.get(
                key, ("HSET", key, name, value)), int(not there)
        of.pop(name, None)
        return ({"set": "SREM", "zset": "ZREM"}.get(key, "HDEL"), key, name), int(there)

    with Conn(three.leader().port, timeout=60) as c:
        pairs = [x for i in range(n) for x in (i, 1)]
        for fill in (("HSET", "hash", *pairs), ("HSET", "twin", *pairs),
                     ("SADD", "set", *range(n)), ("ZADD", "zset", *pairs[::-1])):
            assert c(*fill) == n
        for turn in range(60):
            steps = [step(key, b"%d" % draw.randrange(2 * n), turn < 30)
                     for key in draw.choices(list(model), k=40) for _ in range(draw.randrange(80))]
            assert c.pipeline([command for command, _ in steps]) == [reply for _, reply in steps]
        assert set(c("SMEMBERS", "set")) == set(model["set"])
    three.wait_equal_digests()


def test_sweeping_keeps_up_with_many_that_are_deleted(one):
    """As a queue's jobs are: each has a value that lies apart."""
    before = swept(one[0])
    with Conn(one[0].port, timeout=60) as c:
        assert set(c.pipeline([("HSET", "job", "data", "x" * 2000), ("DEL", "job")] * 3000)) == {1}
    wait_until(lambda: swept(one[0]) == before + 3000, 60)


@pytest.mark.long
def test_a_union_of_many_sets_looks_at_each_member_once(one):
    """Were each looked for in the other sets, that would be 300 million times."""
    keys = [f"{{u}}{i}" for i in range(1000)]
    with Conn(one[0].port, timeout=60) as c:
        c.pipeline([("SADD", key, "all", *range(300 * i, 300 * i + 300))
                    for i, key in enumerate(keys)])
        assert len(set(c("SUNION", *keys))) == 300001
        assert c("ZUNION", 1000, *keys, "WITHSCORES")[-4:] == [b"99999", b"1", b"all", b"1000"]


# ---- draws and walks, through several levels of pages ----

MEMBERS = {b"%032d" % i: b"%d" % i for i in range(20000)}  # with their values or scores


def filled(server, add):
    c = server.conn(timeout=60)
    c("DEL", "k")
    words = {"HSET": lambda m, v: (m, v), "ZADD": lambda m, v: (v, m), "SADD": lambda m, v: (m,)}
    assert c(add, "k", *(x for pair in MEMBERS.items() for x in words[add](*pair))) == len(MEMBERS)
    return c


def is_spread(drawn):
    """Of 600 or more: every tenth of the members has its part, but for once in 10^26."""
    return len({int(m) * 10 // len(MEMBERS) for m in drawn}) == 10 and len(set(drawn)) > 400


@pytest.mark.parametrize("add,draw,option", [("HSET", "HRANDFIELD", "WITHVALUES"),
                                             ("SADD", "SRANDMEMBER", None),
                                             ("ZADD", "ZRANDMEMBER", "WITHSCORES")])
def test_draws_give_members_from_everywhere(one, add, draw, option):
    with filled(one[0], add) as c:
        for count in (600, 15000):
            drawn = c(draw, "k", count)
            assert len(drawn) == len(MEMBERS.keys() & drawn) == count and is_spread(drawn)
        assert sorted(c(draw, "k", 30000)) == list(MEMBERS)
        assert is_spread(c.pipeline([(draw, "k")] * 600))
        drawn = c(draw, "k", -30000)  # even draws reach 78 % of them
        assert len(drawn) == 30000 and len(MEMBERS.keys() & drawn) == len(set(drawn)) > 15000
        for count in (600, -600) if option else ():
            drawn = c(draw, "k", count, option)
            assert len(drawn) == 1200 and [MEMBERS[m] for m in drawn[::2]] == drawn[1::2]


def test_spop_takes_each_member_once(one):
    with filled(one[0], "SADD") as c:
        singly = c.pipeline([("SPOP", "k")] * 600)
        some, most = c("SPOP", "k", 600), c("SPOP", "k", 15000)
        assert is_spread(singly) and is_spread(some) and (len(some), len(most)) == (600, 15000)
        left = sorted(c("SMEMBERS", "k"))
        assert sorted(singly + some + most + left) == list(MEMBERS)
        assert sorted(c("SPOP", "k", 30000)) == left and c("EXISTS", "k") == 0


@pytest.mark.parametrize("add,scan,remove", [("HSET", "HSCAN", "HDEL"), ("SADD", "SSCAN", "SREM"),
                                             ("ZADD", "ZSCAN", "ZREM")])
def test_a_walk_gives_each_member_once(one, add, scan, remove):
    def walk(*options, removes=False):
        cursor, found = 0, []
        while cursor != b"0":
            cursor, words = c(scan, "k", cursor, "COUNT", 300, *options)
            members = words if add == "SADD" else words[::2]
            assert len(members) < 600
            assert add == "SADD" or words[1::2] == [MEMBERS[m] for m in members]
            found += members
            if removes and members:
                assert c(remove, "k", *members) == len(members)
        return sorted(found)

    with filled(one[0], add) as c:
        assert walk() == list(MEMBERS)
        assert walk("MATCH", "*77") == [m for m in MEMBERS if m.endswith(b"77")]
        assert walk(removes=True) == list(MEMBERS)  # pages merge under the cursor
        assert c("EXISTS", "k") == 0


@pytest.mark.long
def test_del_of_ten_million_elements_answers_at_once(make_cluster):
    server = make_cluster(1)[0]
    with Conn(server.port, timeout=60) as c:
        for start in range(0, 10000000, 1000):
            assert c("RPUSH", "huge", *range(start, start + 1000)) == start + 1000
        began = time.monotonic()
        assert c("DEL", "huge") == 1
        took = time.monotonic() - began
        assert swept(server) == 0
        waits = []

        def is_swept():
            asked = time.monotonic()
            assert c("RPUSH", "huge", "again") == len(waits) + 1
            waits.append(time.monotonic() - asked)
            return swept(server) == 1
        wait_until(is_swept, 120)
        print(f"DEL {took * 1000:.1f} ms, swept in {time.monotonic() - began:.1f} s, "
              f"slowest write meanwhile {max(waits) * 1000:.1f} ms")
        assert len(waits) > 1, "no write was executed during the sweep"
        assert c("LRANGE", "huge", 0, -1) == [b"again"] * len(waits)
