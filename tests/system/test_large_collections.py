# SPDX-License-Identifier: Apache-2.0
"""Collections with many pages and large values: kill -9, snapshots, draws, walks and DEL."""
import random
import time

import pytest

from cluster import run, wait_until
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


def test_a_command_that_would_change_too_many_is_refused_whole(one):
    most, long_key = 131072, "{m}" + "k" * 60000
    with Conn(one[0].port, timeout=60) as c:
        for start in range(0, most + 2048, 2048):
            numbers = range(start, start + 2048)
            c.pipeline([("SADD", "{m}s", *numbers), ("RPUSH", "{m}l", "other", *["x"] * 2048),
                        ("ZADD", "{m}z", *(x for i in numbers for x in (i, i)))])
        assert c("SET", "{m}to", "kept") == "OK"
        state = [("SCARD", "{m}s"), ("LLEN", "{m}l"), ("ZCARD", "{m}z"), ("GET", "{m}to"),
                 ("EXISTS", long_key)]
        before = c.pipeline(state)
        for command in ("COPY {m}s {m}to REPLACE", "SUNIONSTORE {m}to {m}s",
                        "ZUNIONSTORE {m}to 2 {m}z {m}s", "ZRANGESTORE {m}to {m}z 0 -1",
                        "SORT {m}s STORE {m}to", "SPOP {m}s 131073", "LREM {m}l 0 x",
                        "ZREMRANGEBYRANK {m}z 0 131072", "ZPOPMIN {m}z 131073",
                        "ZMPOP 1 {m}z MAX COUNT 131073"):
            assert "at most 131072" in str(c(*command.split())), command
        for command in (("SADD", long_key, *range(10000)),
                        ("ZRANGESTORE", long_key, "{m}z", 0, 9999)):
            assert "512 MB" in str(c(*command))
        for verb, key in ("SADD", "{m}s"), ("SREM", "{m}s"), ("RPUSH", "{m}l"):
            assert "at most 262144 after" in str(c(verb, key, *range(2 * most + 1)))
        assert c.pipeline(state) == before
        assert c("ZREMRANGEBYRANK", "{m}z", 1, most) == most


def test_a_union_of_many_sets_looks_at_each_member_once(one):
    """Were each looked for in the other sets, that would be 300 million times."""
    keys = [f"{{u}}{i}" for i in range(1000)]
    with Conn(one[0].port, timeout=60) as c:
        c.pipeline([("SADD", key, "all", *range(300 * i, 300 * i + 300))
                    for i, key in enumerate(keys)])
        assert len(set(c("SUNION", *keys))) == 300001
        assert c("ZUNION", 1000, *keys, "WITHSCORES")[-4:] == [b"99999", b"1", b"all", b"1000"]


def test_a_read_that_would_cost_the_leader_its_place_is_refused(one):
    most = 3000000
    with Conn(one[0].port, timeout=60) as c:
        c("RPUSH", "{r}l", *range(100000))
        piece = c("DUMP", "{r}l")
        c("RESTORE", "{r}all", 0, piece)
        for at in range(100000, most + 1, 100000):
            for key in "{r}l", "{r}all":
                assert c("RESTORE", key, 0, piece, "AT", at) == "OK"
        c("SADD", "{r}s", *range(100000))
        sets = ["{r}s"] * 31
        for command in (("LRANGE", "{r}l", 0, most), ("LPOP", "{r}l", most + 1), ("DUMP", "{r}l"),
                        ("LMPOP", 1, "{r}l", "LEFT", "COUNT", most + 1), ("SUNION", *sets),
                        ("SINTER", *sets), ("SINTERSTORE", "{r}to", *sets),
                        ("SINTERCARD", 31, *sets), ("ZUNION", 11, *sets[:11]),
                        ("ZINTERSTORE", "{r}to", 11, *sets[:11]), ("ZINTERCARD", 11, *sets[:11]),
                        ("LPOS", "{r}l", "none"), ("LPOS", "{r}l", 5, "COUNT", 0),
                        ("LREM", "{r}l", 0, 5), ("LINSERT", "{r}l", "BEFORE", "none", "x")):
            assert "a command can read at most" in str(c(*command)), command[0]
        assert "a command can trim at most" in str(c("LTRIM", "{r}l", 1, 99999))
        assert c.pipeline([("LTRIM", "{r}all", 1, 0), ("EXISTS", "{r}all")]) == ["OK", 0]
        assert c("LPOS", "{r}l", "none", "MAXLEN", most) is None
        assert c("LPOS", "{r}l", 5, "RANK", -1) == most + 5
        assert c.pipeline([("LLEN", "{r}l"), ("EXISTS", "{r}to")]) == [most + 100000, 0]
        assert c("SINTERCARD", 31, *sets, "LIMIT", 10) == 10
        assert c("LTRIM", "{r}l", 0, 262144) == "OK"
        assert "262144 elements" in c("RESTORE", "{r}to", 0, c("DUMP", "{r}l"))
        assert c("DEL", "{r}l", "{r}s") == 2


def test_a_long_stream_is_trimmed_in_steps(one):
    most, port = 3000000, one[0].port
    assert run("bench", "--server", f"127.0.0.1:{port}", "--pipeline", 256, "--clients", 8,
               "--commands", "XADD long * f v", "--requests", most + 2, timeout=300).returncode == 0
    with Conn(port, timeout=60) as c:
        for command in ("XTRIM long MAXLEN 1", "XTRIM long MINID 99999999999999",
                        "XTRIM long MAXLEN ~ 0 LIMIT 0", "XADD long MAXLEN 1 * f v"):
            assert "a command can trim at most" in str(c(*command.split())), command
        assert c("XLEN", "long") == most + 2
        assert c("XTRIM", "long", "MAXLEN", "~", 1) == 10000
        assert c("XTRIM", "long", "MAXLEN", 1) == most + 1 - 10000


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
        assert took < 0.25 and max(waits) < 1
        assert c("LRANGE", "huge", 0, -1) == [b"again"] * len(waits)
