# SPDX-License-Identifier: Apache-2.0
"""Commands that wait for an element: Redis' replies, order, clients that go, leaders that die."""
import resource
import time

import pytest

from cluster import wait_until
from wire import Conn, encode


def figure(servers, name):
    return sum(int(s.info()[name]) for s in servers if s.is_running and not s.paused)


def wait_queued(cluster, n):
    wait_until(lambda: figure(cluster.servers, "queued_waiters") == n, 60, every_s=0.002)


def ids_of(c):
    return [entry[0] for entry in c.read()[0][1]]


def has_lists(cluster):
    """That takes a feature level, which a new cluster reaches a moment after its start."""
    for server in cluster.servers:
        wait_until(lambda: server.ask("BLPOP", "none", 0.001) is None)
    wait_queued(cluster, 0)
    return cluster


@pytest.fixture
def cluster(three):
    return has_lists(three)


@pytest.fixture
def block():
    """block(cluster, server, *command): a connection whose command stands in its queues."""
    conns = []

    def begin(cluster, server, *command, places=1, before=()):
        queued = figure(cluster.servers, "queued_waiters")
        conns.append(server.conn(timeout=60))
        conns[-1].pipeline(before)
        conns[-1].send(*command)
        wait_queued(cluster, queued + places)
        return conns[-1]
    yield begin
    for c in conns:
        c.close()


# ---- as Redis ----

def raw(c, *command):
    """The bytes of a reply: the two nulls of RESP2 differ there."""
    if command:
        c.send(*command)
    start = c.at
    c.read()
    return bytes(c.buf[start:c.at])


AT_ONCE = """
    RPUSH l a b c d e f g h i j k; ZADD z 1 a 2.5 b 3 c 4 d 5 e inf f; SET s x
    BLPOP none l 0; BRPOP l l 1; BLPOP l s 0; BLPOP none s l 0; BLPOP z 0; BZPOPMIN l 0
    BLMOVE l m LEFT right 0; BRPOPLPUSH l m 0; BRPOPLPUSH m m 0; BRPOPLPUSH l s 0; LRANGE m 0 -1
    BLMPOP 0 2 none l RIGHT COUNT 2; BLMPOP 0 1 l left; BZPOPMIN none z 0; BZPOPMAX z 0
    BZMPOP 0 2 none z MAX; BZMPOP 0 1 z MIN COUNT 9; EXISTS z
    BLPOP none 0.01; BRPOPLPUSH none s 0.01; BZMPOP 1e-2 1 none MIN; BLPOP l 0.01; BLPOP l 1e15
    BLPOP l; BLPOP l x; BLPOP l -1; BLPOP l nan; BLMOVE l m UP LEFT x; BLMOVE l m LEFT LEFT x
    BLMPOP x 0 l LEFT; BLMPOP 0 2 l LEFT; BLMPOP 0 9 l LEFT; BLMPOP 0 1 l MIN; BLMPOP x 1 l LEFT
    BLMPOP 0 1 l LEFT COUNT 0; BLMPOP 0 1 l LEFT COUNT; BZMPOP 0 1 z MIN COUNT 1 COUNT 1
    LMPOP 9 l LEFT; ZMPOP 1 z MIN COUNT 0 x; COMMAND GETKEYS BLMPOP 0 2 a b LEFT
    MULTI; BLPOP none 0; BRPOPLPUSH none m 0; BLMOVE none m LEFT LEFT 0; BZPOPMAX none 0
    BLMPOP 0 1 none LEFT; BRPOP none m 0; BLPOP m -1; EXEC
    CLIENT UNBLOCK 999999; CLIENT UNBLOCK x; CLIENT UNBLOCK 1 x
    XADD x 1-1 f v; XGROUP CREATE x g 0; XREAD BLOCK 0 STREAMS none x $ 0; XREAD BLOCK 9 STREAMS x $
    XREAD BLOCK 0 STREAMS x s $ $; XREAD BLOCK 0 STREAMS x y; XREAD BLOCK 0 STREAMS x >
    XREADGROUP GROUP g c BLOCK 0 STREAMS x 0; XREADGROUP GROUP g c BLOCK 0 STREAMS x >
    XREADGROUP GROUP g c BLOCK 9 STREAMS x >; XREADGROUP GROUP none c BLOCK 0 STREAMS x >
"""
# Before the wait | the command that waits | what another client does meanwhile.
WOKEN = """
    PING | BLPOP a b a 0 | RPUSH b 1 2; LRANGE b 0 -1
    PING | BRPOP a 0 | MULTI; RPUSH a 1; DEL a; EXEC; SET a x; DEL a; SADD a x; DEL a; RPUSH a 2
    PING | BLMPOP 0 2 a b LEFT COUNT 5 | MULTI; LPUSH b 1; LPUSH b 2; LLEN b; EXEC
    PING | BLPOP a b 0 | ZADD b 1 x; DEL b; EVAL return(redis.call('rpush','b',1)) 0
    PING | BZPOPMAX a 0 | FLUSHALL; ZADD b 1 x 2 y; RENAME b a
    PING | BZMPOP 0 1 a MIN COUNT 2 | ZADD b 1 x 2 y 3 z; ZUNIONSTORE a 1 b
    PING | BLMOVE a b RIGHT LEFT 0 | RPUSH c 1 2; COPY c a; LRANGE b 0 -1
    SET b x | BRPOPLPUSH a b 0 | RPUSH a 1; LLEN a
    XADD a 1 f v | XREAD BLOCK 0 STREAMS b a $ $ | MULTI; XADD a 2 f v; XADD a 3 f v; EXEC
    XADD a 5 f v | XREAD BLOCK 0 STREAMS a $ | SET a x; DEL a; XADD a 4 f v; XADD a 6 f v
    PING | XREAD COUNT 1 BLOCK 0 STREAMS a 7 | XADD a 7 f v; XADD a 8 f v
    XGROUP CREATE a g $ MKSTREAM | XREADGROUP GROUP g c BLOCK 0 STREAMS a > | XADD a 1 f v
"""


def replies(c, commands):
    lines = commands.strip().replace("\n", ";").split(";")
    return [(line, raw(c, *line.split())) for line in lines]


def transcript(port, resp, database=0, streams=True):
    def lines(text):
        return [line for line in text.strip().splitlines() if streams or "STREAMS" not in line]

    with Conn(port, resp) as c, Conn(port, resp) as waiter, Conn(port) as looks:
        assert c("SELECT", database) == waiter("SELECT", database) == "OK"
        told = replies(c, ";".join(["FLUSHALL", *lines(AT_ONCE)]))
        for story in lines(WOKEN):
            before, waits, meanwhile = story.split("|")
            replies(c, "FLUSHALL;" + before)
            waiter.send(*waits.split())
            wait_until(lambda: b"blocked_clients:1" in looks("INFO", "clients"), every_s=0.002)
            told += replies(c, meanwhile) + [(story, raw(waiter))]
        return told


@pytest.mark.parametrize("resp", [2, 3])
def test_replies_are_those_of_redis(one, redis_port, resp):
    assert transcript(has_lists(one)[0].port, resp) == transcript(redis_port, resp)


def test_a_script_does_not_wait(one):
    """As in Redis 7.2; 7.0 refuses the command."""
    pop = ("EVAL", "return redis.call('blpop', KEYS[1], 0)", 1, "e")
    with has_lists(one)[0].conn() as c:
        assert c.pipeline([pop, ("RPUSH", "e", "x"), pop]) == [None, 1, [b"e", b"x"]]


def test_time_outs(cluster):
    for server in cluster.servers:
        began = time.monotonic()
        assert server.ask("BZPOPMIN", "none", 0.038) is None
        assert time.monotonic() - began >= 0.037
        assert server.ask("BLPOP", "none", "1e-9") is None  # not for ever
        assert server.ask("BLPOP", "none", "inf") == "ERR timeout is out of range"
        with server.conn() as c:  # what is there is got, however short the time
            assert c.pipeline([("BLPOP", "t", 0.001), ("RPUSH", "t", "x"), ("BLPOP", "t", 0.001)]) \
                == [None, 1, [b"t", b"x"]]


def test_client_unblock(cluster):
    for server in cluster.servers:
        with server.conn() as c:
            number = c("CLIENT", "ID")
            for how, reply in (("TIMEOUT", None),
                               ("ERROR", "UNBLOCKED client unblocked via CLIENT UNBLOCK")):
                assert server.ask("CLIENT", "UNBLOCK", number, how) == 0
                c.send("BLPOP", "none", 0)
                wait_queued(cluster, 1)
                assert b"flags=b" in server.ask("CLIENT", "LIST", "ID", number)
                assert server.ask("CLIENT", "UNBLOCK", number, how) == 1
                assert c.read() == reply
                wait_queued(cluster, 0)


def test_waiting_is_not_slow(one):
    with has_lists(one)[0].conn() as c:
        assert c("CONFIG", "SET", "slowlog-log-slower-than", 300000) == c("SLOWLOG", "RESET")
        assert c("BLPOP", "none", 0.35) is None
        assert c("SLOWLOG", "GET") == []


def test_push_and_pop_share_a_sync_and_have_their_events(one, block):
    with has_lists(one)[0].conn() as c, one[0].conn() as hears:
        c("CONFIG", "SET", "notify-keyspace-events", "Kl")
        hears("SUBSCRIBE", "__keyspace@0__:h")
        syncs = figure(one.servers, "log_syncs")
        for _ in range(20):
            waiter = block(one, one[0], "BRPOP", "h", 0)
            assert c("LPUSH", "h", "x") == 1 and waiter.read() == [b"h", b"x"]
            assert [hears.read()[2] for _ in range(2)] == [b"lpush", b"rpop"]
        assert figure(one.servers, "log_syncs") - syncs < 30


# ---- order ----

def test_first_come_first_served_over_all_servers(cluster, block):
    conns = [block(cluster, cluster[i % 3], "BLPOP", f"own{i}", "q", 0) for i in range(90)]
    with cluster.wait_leader().conn() as c:
        assert c.pipeline([("RPUSH", "q", 0, 1), ("BLPOP", "q", 0.01)]) == [2, None]
        c("RPUSH", "q", *range(2, 91))
        assert c("BLPOP", "q", 0) == [b"q", b"90"]
    assert [int(c.read()[1]) for c in conns] == list(range(90))


def test_all_readers_get_an_entry_and_one_consumer_does(cluster, block):
    with cluster[0].conn() as c:
        c("XGROUP", "CREATE", "x", "g", "$", "MKSTREAM")
        readers = [block(cluster, s, *"XREAD BLOCK 0 STREAMS x $".split()) for s in cluster.servers]
        consumers = [block(cluster, cluster[i % 3],
                           *f"XREADGROUP GROUP g c{i} COUNT 1 BLOCK 0 STREAMS x >".split())
                     for i in range(5)]
        assert len(c("XINFO", "CONSUMERS", "x", "g")) == 5
        ids = c.transaction(*[("XADD", "x", "*", "f", "v")] * 3)
        assert [ids_of(one) for one in readers] == [ids] * 3
        assert [ids_of(one) for one in consumers[:3]] == [[one] for one in ids]
        c("XGROUP", "SETID", "x", "g", ids[1])
        assert ids_of(consumers[3]) == ids[2:]
        c("FLUSHALL")
        assert consumers[4].read().code == "NOGROUP"


def test_a_pipeline_keeps_its_order(cluster):
    for server in cluster.servers:
        with server.conn() as c:
            commands = [("SET", "at", 1), ("RPUSH", "p", "a", "b"), *[("BLPOP", "p", 0)] * 3,
                        ("INCR", "at"), ("LPOP", "p")]
            c.send_raw(b"".join(encode(*command) for command in commands))
            assert [c.read() for _ in range(4)] == ["OK", 2, [b"p", b"a"], [b"p", b"b"]]
            assert server.ask("GET", "at") == b"1"
            server.ask("RPUSH", "p", "c", "d")
            assert [c.read() for _ in range(3)] == [[b"p", b"c"], 2, b"d"]


def test_moves_and_restore_wake_the_next(cluster, block):
    conns = [block(cluster, cluster[i], "BRPOPLPUSH", f"m{i}", f"m{i + 1}", 0) for i in range(3)]
    with cluster[0].conn() as c:
        c("RPUSH", "dumped", "x")
        assert c("RESTORE", "m0", 0, c("DUMP", "dumped")) == "OK"
        assert [one.read() for one in conns] == [b"x"] * 3
        assert c("EXISTS", "m0", "m1", "m2") == 0 and c("LPOP", "m3") == b"x"


def test_a_request_id_gets_the_same_element_again(cluster, block):
    once, pop = ("CLIENT", "REQUEST", "job-1"), ("BLPOP", "o1", "o2", 0)
    c = block(cluster, cluster[0], *pop, before=[once])
    cluster[1].ask("RPUSH", "o2", "x")
    assert c.read() == [b"o2", b"x"]
    with cluster[2].conn() as again:
        assert again.pipeline([once, pop]) == ["OK", [b"o2", b"x"]]


# ---- keyspaces ----

def test_keys_of_several_shards_and_of_a_new_keyspace(cluster, block):
    early = block(cluster, cluster[1], "BLPOP", "wide:early", 0)
    with cluster[0].conn() as c:
        assert c("KEYSPACE", "CREATE", "wide", "MODE", "primary", "SHARDS", 2) == "OK"
        assert c("RPUSH", "wide:early", "x") == 1
        assert early.read() == [b"wide:early", b"x"]
        wait_queued(cluster, 0)

        keys = ["here", "wide:a", "wide:b"]
        waiter = block(cluster, cluster[0], "BRPOP", *keys, 0, places=3)
        assert c.transaction(("SET", "done", 1), ("RPUSH", "wide:b", 1, 2)) == ["OK", 2]
        assert waiter.read() == [b"wide:b", b"2"]
        c("RPUSH", "wide:a", 3)
        assert c.pipeline([("BLMPOP", 0.01, 3, *keys, "LEFT")] * 3) == \
            [[b"wide:a", [b"3"]], [b"wide:b", [b"1"]], None]
        assert "{hash tag}" in c("BLPOP", *keys * 22, 0)
        assert "{hash tag}" in c("BRPOPLPUSH", "here", "wide:a", 0)


def test_xread_without_block_makes_no_keyspace(one):
    with has_lists(one)[0].conn() as c:
        before = len(c("KEYSPACE", "LIST"))
        assert c.pipeline([("SELECT", 9), ("XREAD", "STREAMS", "x", 0)]) == ["OK", None]
        assert len(c("KEYSPACE", "LIST")) == before


def test_a_waiter_stays_with_the_number_of_its_database(cluster, block):
    reader = block(cluster, cluster[2], *"XREAD BLOCK 0 STREAMS x $".split(),
                   before=[("SELECT", 1)])
    waiter = block(cluster, cluster[1], "BLPOP", "d", 0, before=[("SELECT", 1)])
    with cluster[0].conn() as c:
        assert c.pipeline([("SWAPDB", 1, 2), ("SELECT", 2), ("RPUSH", "d", "x")]) == ["OK", "OK", 1]
        wait_queued(cluster, 0)
        assert c("LLEN", "d") == 1
        assert c.pipeline([("XADD", "x", "1-1", "f", "v"), ("SWAPDB", 1, 2)]) == [b"1-1", "OK"]
    assert waiter.read() == [b"d", b"x"] and ids_of(reader) == [b"1-1"]


# ---- clients that go, servers that die ----

def test_nothing_is_taken_for_a_client_that_has_gone(cluster, block):
    for c in [block(cluster, server, "BLPOP", "left", 0) for server in cluster.servers]:
        c.close()
    wait_queued(cluster, 0)
    assert [cluster[0].ask("RPUSH", "left", "x") for _ in range(2)] == [1, 2]


@pytest.mark.parametrize("resp", [2, 3])
def test_what_was_popped_for_a_client_that_goes_is_put_back(cluster, resp):
    """A header of HTTP makes the server drop the connection between the pop and its commit."""
    leader = cluster.wait_leader()
    with leader.conn() as c:
        def content():
            return c("LRANGE", "bl", 0, -1), c("ZRANGE", "bz", 0, -1, "WITHSCORES")
        c("RPUSH", "bl", *range(1100))
        c("ZADD", "bz", 0.1, "a", 2, "b", "inf", "c")
        before = content()
        for pop in ("BLPOP bl 0", "BLMPOP 0 1 bl RIGHT COUNT 1050", "BZPOPMAX bz 0",
                    "BZMPOP 0 1 bz MIN COUNT 3"):
            c("WATCH", "bl", "bz")
            with leader.conn(resp) as goes:
                goes.send_raw(encode(*pop.split()) + b"Host: localhost\r\n")
                assert goes.sock.recv(1) == b""
            assert c.transaction(("PING",)) is None  # it was popped
            wait_until(lambda: content() == before)


def test_waiters_outlive_leaders_and_each_other(make_cluster, block):
    cluster = has_lists(make_cluster(3))
    leader = cluster.wait_leader()
    still, other = cluster.others(leader)
    first, second = (block(cluster, server, "BLPOP", "s", 0) for server in (still, other))
    still.pause()
    leader.ask("RPUSH", "s", 1)
    assert second.read() == [b"s", b"1"]
    still.resume()
    leader.ask("RPUSH", "s", 2)
    assert first.read() == [b"s", b"2"]

    leader.ask("XADD", "x", "1-1", "f", "v")
    reader = block(cluster, still, *"XREAD BLOCK 0 STREAMS x $".split())
    assert still.ask("XLEN", "x") == 1  # so it has heard what "$" is
    still.pause()
    wait_until(lambda: leader.ask("FAILOVER", "default", "TO", other.name) == "OK")
    assert other.ask("XADD", "x", "2-1", "f", "v") == b"2-1"
    still.resume()
    assert ids_of(reader) == [b"2-1"]
    wait_queued(cluster, 0)

    leader, other = other, leader
    conns = [block(cluster, server, "BLPOP", "q", 0) for server in (leader, still) * 3]
    wait_until(lambda: leader.ask("FAILOVER", "default", "TO", other.name) == "OK")
    wait_until(lambda: figure([other], "queued_waiters") == len(conns))
    other.kill9()
    cluster.wait_writes(leader)
    wait_queued(cluster, len(conns))
    assert leader.ask("RPUSH", "q", *range(6)) == 6
    got = [int(c.read()[1]) for c in conns]
    assert sorted(got) == list(range(6))
    assert got[0::2] == sorted(got[0::2]) and got[1::2] == sorted(got[1::2])


@pytest.mark.long
def test_many_waiters_cost_nothing(cluster):
    n = 10000
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    conns = [cluster[i % 3].conn(timeout=60) for i in range(n)]
    for c in conns:
        c.send("BLPOP", "many", 0)
    wait_queued(cluster, n)
    wait_until(lambda: figure(cluster.servers, "blocked_clients") == n)

    def spent():
        return (figure(cluster.servers, "forwarded_requests"), figure(cluster.servers, "log_syncs"),
                sum(s.cpu_s() for s in cluster.servers))

    def is_idle():
        before = spent()
        time.sleep(1.2)
        requests, syncs, cpu_s = (now - then for now, then in zip(spent(), before))
        return requests < 10 and syncs == 0 and cpu_s < 0.2
    wait_until(is_idle)
    cluster[0].ask("RPUSH", "many", *range(n))
    assert sorted(int(c.read()[1]) for c in conns) == list(range(n))
    for c in conns:
        c.close()
