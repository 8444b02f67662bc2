# SPDX-License-Identifier: Apache-2.0
"""Commands on collections whose keys lie in several shards."""
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

import test_collections as plain
from cluster import Cluster, uses_thread_sanitizer, wait_until
from wire import Closed, Conn, Error

KEYS = ["a:1", "a:2", "b:1", "b:2", "c"]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3) as made:
        for name in "ab":
            assert made[0].ask("KEYSPACE", "CREATE", name, "MODE", "raft") == "OK"
        made.wait_ready()
        yield made


def compare(ours, theirs, groups):
    """A group of several commands is a transaction."""
    for group in [[["FLUSHALL"]]] + groups:
        replies = [c.transaction(*group) if group[1:] else [c(*group[0])] for c in (ours, theirs)]
        a, b = (r if isinstance(r, Error) else list(map(plain.settled, group, r)) for r in replies)
        assert a == b, str(group)[:500]


@pytest.mark.parametrize("kind", [plain.sets, plain.zsets, plain.lists])
@pytest.mark.parametrize("seed", [0, 1] + [pytest.param(n, marks=pytest.mark.long)
                                           for n in range(2, 8)])
def test_they_answer_as_redis_does(cluster, redis_port, monkeypatch, kind, seed):
    monkeypatch.setattr(plain, "KEYS", KEYS)
    d = plain.Draw(seed, 6)

    def command():
        while True:
            c = (plain.others if d.r.random() < 0.15 else kind)(d, d.r.choice(KEYS))
            if c[0] in ("SADD", "ZADD", "RPUSH", "SET", "EXPIRE") or len(set(c) & set(KEYS)) > 1:
                return c
    resp = 2 + seed % 2
    with Conn(redis_port, resp, exact=True) as theirs, \
            cluster[seed % 3].conn(resp, exact=True) as ours:
        compare(ours, theirs, [[command() for _ in range(d.r.choice([1, 1, 1, 4]))]
                               for _ in range(150)])
        assert plain.content(ours) == plain.content(theirs)


STORIES = {
    "strings": """
        SET a:1 ohmytext; SET b:1 mynewtext; LCS a:1 b:1; SETBIT b:2 400000 1; SETBIT b:2 9 1;
        BITOP XOR c a:1 b:2; GET c; BITOP NOT c a:2; EXISTS c; BITOP NOT c a:1 b:1;
        RENAME b:2 a:2; BITCOUNT a:2; PFADD b:2 x y; PFADD c y z; PFCOUNT b:2 c; PFCOUNT a:1 c;
        EXPIREAT c 8589934592; PFMERGE c b:2; PFCOUNT c; EXPIRETIME c; PFMERGE a:1 c; GET a:1""",
    "sorted": """
        RPUSH a:1 3 1 2; SORT a:1 DESC STORE b:1; LRANGE b:1 0 -1; SORT a:2 STORE b:1; TYPE b:1;
        GEOADD c 13.36 38.11 p 15.08 37.5 q; GEORADIUS c 15 37 200 km STORE a:1; ZRANGE a:1 0 -1;
        GEOSEARCHSTORE b:1 c FROMMEMBER q BYRADIUS 9 km; ZRANGE b:1 0 -1""",
    "waiting": """
        RPUSH b:1 1 2 3 4 5; ZADD c 1 x 2 y; BLPOP a:1 b:1 0, BRPOP a:1 b:2 0, BLPOP a:1 b:1 x;
        BRPOPLPUSH b:1 a:1 0, BLMOVE b:1 a:1 LEFT RIGHT 0, BLMOVE b:2 a:1 LEFT LEFT 0;
        BLMPOP 0 2 b:2 a:1 LEFT COUNT 5, BZPOPMAX a:2 c 0, BZMPOP 0 2 b:1 c MIN""",
    "streams": """
        XADD a:1 1 f v; XADD a:1 2 f v; XADD b:1 3 g w; SET c x; XGROUP CREATE a:1 g 0;
        XREAD COUNT 1 STREAMS b:1 a:2 a:1 0 0 0; XREAD STREAMS a:1 b:1 $ 3;
        XREAD STREAMS a:1 c 0 0; XREAD STREAMS a:1 b:1 0 x; XREAD COUNT x STREAMS a:1 b:1 0 0;
        XREADGROUP GROUP g me STREAMS a:1 b:1 > >; XGROUP CREATE b:1 g 0;
        XREADGROUP GROUP g me STREAMS a:1 b:1 > x; XPENDING a:1 g;
        XREADGROUP COUNT 1 GROUP g me STREAMS a:1 b:1 > >;
        XREADGROUP GROUP g me STREAMS a:1 b:1 0 >;
        XREAD BLOCK 0 STREAMS a:1 b:1 $ $, PING; RENAME a:1 b:2; XPENDING b:2 g; XRANGE b:2 - +""",
}


@pytest.mark.parametrize("story", STORIES)
@pytest.mark.parametrize("resp", [2, 3])
def test_so_do_the_other_commands_on_several_keys(cluster, redis_port, story, resp):
    with Conn(redis_port, resp, exact=True) as theirs, cluster[2].conn(resp, exact=True) as ours:
        compare(ours, theirs, [[c.split() for c in group.split(",")]
                               for group in STORIES[story].split(";")])


@pytest.mark.parametrize("add, read", [
    (["HSET"], ["HGETALL"]), (["SADD"], ["SMEMBERS"]), (["RPUSH"], ["LRANGE", 0, -1]),
    (["ZADD"], ["ZRANGE", 0, -1, "WITHSCORES"]), (["SET", "x" * (3 << 20)], ["GET"])],
    ids=lambda words: words[0])
def test_large_values_move_whole(cluster, redis_port, add, read):
    elements = add[1:] or [*random.Random(1).sample(range(10 ** 6), 4001), "y" * 5000]
    with Conn(redis_port) as theirs, cluster[1].conn() as ours:
        compare(ours, theirs, [
            [[add[0], "a:1", *elements], ["EXPIREAT", "a:1", 2 ** 33], ["SET", "b:1", "old"]],
            [["RENAME", "a:1", "b:1"]], [["COPY", "b:1", "c"]],
            [[read[0], k, *read[1:]] for k in KEYS], [["EXPIRETIME", k] for k in KEYS]])


SELECTIONS = """
    SINTER a:1 b:1; SINTER b:1 a:1 c; SINTER a:1 b:2; SINTERCARD 2 a:1 b:1 LIMIT 2; SDIFF b:1 a:1;
    SDIFF b:2 a:1; SDIFF a:1 b:1; SINTER a:2 b:1; SINTER b:1 a:3; SDIFF a:3 b:1; SDIFF b:3 a:2;
    ZINTER 2 a:2 b:1 WITHSCORES; ZINTER 3 a:1 b:1 a:2 WEIGHTS 2 3 4 AGGREGATE MAX WITHSCORES;
    ZDIFF 2 b:1 a:2; ZINTERCARD 2 a:2 b:1; ZINTER 2 a:2 b:3; ZINTER 2 a:2 b:1 BOGUS;
    SINTERSTORE c a:1 b:1; SDIFFSTORE c b:1 a:1; ZINTERSTORE c 2 a:2 b:1; ZDIFFSTORE c 2 b:1 a:2;
    ZINTERSTORE c 2 a:1 a:2; SINTERSTORE c a:1 a:4; SUNIONSTORE c a:4; ZRANGESTORE c a:2 5 14;
    ZRANGESTORE c a:2 (7 3 BYSCORE REV LIMIT 1 2; ZRANGESTORE c a:2 9 1; ZRANGESTORE c a:1 0 1;
    SORT a:3 LIMIT 3 10 DESC STORE c; SORT a:1 BY none LIMIT 0 3 GET # GET # STORE c;
    GEOSEARCHSTORE c a:2 FROMMEMBER 7 BYRADIUS 1 m; GEORADIUSBYMEMBER a:2 7 1 m STORE c;
    SADD b:1 11, SINTERSTORE c a:1 b:1, SREM a:1 11, SDIFF c a:1, SINTERSTORE b:1 b:1 a:1"""


def test_commands_on_large_sources_answer_as_redis_does(cluster, redis_port):
    """The sources in keyspace a are too large to be fetched whole."""
    numbers = range(2100)
    groups = [[["SADD", "a:1", *numbers]], [["RPUSH", "a:3", *numbers]],
              [["ZADD", "a:2", *(n for n in numbers for _ in range(2))]],
              [["SADD", "b:1", 3, 5, 7, "x"]], [["SADD", "b:3", "y"]], [["SADD", "c", 5, 7]]]
    for group in SELECTIONS.split(";"):
        groups.append([command.split() for command in group.split(",")])
        if "STORE" in group:
            groups.append([["SORT", "c", "ALPHA"], ["ZRANGE", "c", 0, -1, "WITHSCORES"],
                           ["LRANGE", "c", 0, -1]])
    with Conn(redis_port) as theirs, cluster[0].conn() as ours:
        compare(ours, theirs, groups)


def test_the_size_of_a_source_is_not_limited(cluster):
    with cluster[0].conn() as c:
        c("FLUSHALL")
        for at in range(0, 101000, 1000):
            assert c("SADD", "a:1", *range(at, at + 1000)) == 1000
        assert c("SMOVE", "a:1", "b:1", 7) == 1
        assert c("SADD", "b:1", 8) == 1
        for server in cluster:
            with server.conn() as other:
                assert other("CLIENT", "REQUEST", "intersect") == "OK"
                assert other("SINTERSTORE", "c", "a:1", "b:1") == 1
                assert other("SADD", "b:1", 9) in (0, 1)
        assert c("SMEMBERS", "c") == [b"8"]
        assert c("SUNIONSTORE", "c", "a:1", "b:1") == 101000


def test_the_commands_that_fetch_data_check_their_arguments(cluster):
    with cluster[0].conn() as c:
        c.pipeline([("FLUSHALL",), ("SADD", "b:1", 7)])
        dump = c("DUMP", "b:1")
        assert c("TXDUMP", "b:1", 100, 1) == c("TXFILTER", "b:1", "garbage") == dump
        assert c("TXRESULT", 1, "b:1", "SUNIONSTORE", "b:2", "b:1") == dump
        for command in ("TXDUMP b:1 1 1", "TXDUMP b:1 100 0", "TXDUMP b:1 -1 1", "TXDUMP b:1 1 x",
                        "TXRESULT 1 b:1 DEL b:1", "TXRESULT 1 b:1 SUNIONSTORE b:2 a:1",
                        "TXRESULT 1 b:1 SORT b:1", "TXRESULT 1 b:1 SORT", "TXRESULT 2 b:1 b:2"):
            assert c(*command.split()).code == "ERR"
        assert c("KEYS", "*") == [b"b:1"]


@pytest.mark.long
def test_a_million_elements_are_selected_and_moved(cluster):
    with cluster[0].conn(timeout=120) as c:
        c("FLUSHALL")
        for at in range(0, 1000000, 10000):
            assert c("ZADD", "a:1", *(n for n in range(at, at + 10000) for _ in range(2))) == 10000
        assert c("ZRANGESTORE", "b:1", "a:1", 500, 509) == 10
        assert c("ZINTERSTORE", "c", 2, "a:1", "b:1") == 10
        assert c("SORT", "a:1", "LIMIT", 0, 10, "STORE", "c") == 10
        assert c("RENAME", "a:1", "b:1") == "OK"
        assert c("COPY", "b:1", "a:2") == 1
        assert c.transaction(*(("ZCARD", key) for key in KEYS[:3])) == [0, 1000000, 1000000]


def test_what_needs_one_shard_says_so(cluster):
    with cluster[0].conn() as c:
        c.pipeline([("FLUSHALL",), ("RPUSH", "a:1", 1)])
        for command in ("BLMOVE a:1 b:1 LEFT LEFT 0", "XREAD BLOCK 0 STREAMS a:2 b:2 0 0",
                        "SORT a:1 BY a:* STORE b:1", "EVAL_RO return 2 a:1 b:1"):
            assert "{hash tag}" in c(*command.split())
        assert c("KEYS", "*") == [b"a:1"]


def test_a_repeated_request_moves_one_element(cluster):
    cluster[0].ask("FLUSHALL")
    cluster[0].ask("RPUSH", "a:1", 1, 2, 3)
    for server in cluster:
        with server.conn() as c:
            assert c("CLIENT", "REQUEST", "move") == "OK"
            assert c("RPOPLPUSH", "a:1", "b:1") == b"3"
            assert c("CLIENT", "REQUEST", "pop") == "OK"
            assert c("LMPOP", 2, "b:2", "a:1", "LEFT") == [b"a:1", [b"1"]]
            assert (c("LRANGE", "a:1", 0, -1), c("LRANGE", "b:1", 0, -1)) == ([b"2"], [b"3"])


def test_rivals_for_one_queue_take_each_job_once(cluster):
    def work(i):
        with cluster[i % 3].conn() as c:
            return [c("LMOVE", "b:1", "a:1", "LEFT", "RIGHT") for _ in range(25)]
    jobs = [b"%03d" % n for n in range(150)]
    cluster[0].ask("FLUSHALL")
    cluster[0].ask("RPUSH", "b:1", *jobs)
    with ThreadPoolExecutor(6) as pool:
        assert set(sum(pool.map(work, range(6)), [])) == set(jobs)
    assert cluster[0].ask("LRANGE", "a:1", 0, -1) == jobs


@pytest.mark.parametrize("commands", [
    "RPOPLPUSH {0} {1}", "LMOVE {0} {1} LEFT LEFT, BLMOVE {1} {2} LEFT RIGHT 0",
    "RPOPLPUSH {0} {1}, RENAME {1} {2}x, RENAME {2}x {1}",
    "RPOPLPUSH {0} {1}, SORT {1} STORE {2}x, MSET {0}n 1 {2}n 2",
    "SADD {0}s 1 2 3, SPOP {0}s, SUNIONSTORE {1}s {0}s {2}s, SMOVE {1}s {2}s 1"],
    ids=["move", "chain", "rename", "store", "random"])
def test_transactions_in_opposite_directions_all_succeed(cluster, commands):
    lists = ["a:1", "b:1", "c"]

    def work(i):
        draw, errors = random.Random(i), []
        with cluster[i % 3].conn() as c:
            for _ in range(15):
                group = [one.split() for one in commands.format(*draw.sample(lists, 3)).split(",")]
                reply = c.transaction(*group) if group[1:] else c(*group[0])
                errors += [one for one in (reply if isinstance(reply, list) else [reply])
                           if isinstance(one, Error)]
        return errors
    with cluster[0].conn() as c:
        c.pipeline([("FLUSHALL",), *(("RPUSH", key, *range(100)) for key in lists)])
        # With the sanitizer, a queue of 12 transactions can take longer than request-timeout.
        with ThreadPoolExecutor(4 if uses_thread_sanitizer() else 12) as pool:
            assert sum(pool.map(work, range(12)), []) == []
        left = sum(c.transaction(*(("LRANGE", key, 0, -1) for key in lists)), [])
        assert sorted(map(int, left)) == sorted([*range(100)] * 3)


def test_no_element_is_lost_or_doubled_by_kill_9(cluster):
    victim = cluster.wait_leader("a")

    def work(i):
        try:
            with cluster[i % 3].conn() as c:
                for n in range(30):
                    c("RPOPLPUSH", *(("a:1", "b:1") if i % 2 else ("b:1", "a:1")))
                    if (i, n) == (0, 10):
                        victim.kill9()
        except (Closed, OSError):
            assert cluster[i % 3] is victim

    def both():
        with victim.conn() as c:
            reply = c.transaction(("LRANGE", "a:1", 0, -1), ("LRANGE", "b:1", 0, -1))
        return isinstance(reply, list) and reply
    cluster[0].ask("FLUSHALL")
    cluster[0].ask("RPUSH", "a:1", *range(20))
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(work, range(6)))
    cluster.restart(victim)
    assert sorted(map(int, sum(wait_until(both, 60), []))) == list(range(20))
