# SPDX-License-Identifier: Apache-2.0
"""PUBLISH and SUBSCRIBE: every server's messages reach those who listen at any."""
import random

import pytest

from cluster import wait_until
from wire import Conn, Marked


def listen(server, *names, how="SUBSCRIBE", resp=2):
    """A connection that listens, once all servers know."""
    conn = server.conn(resp=resp)
    conn.send(how, *names)
    for number, name in enumerate(names, 1):
        assert conn.read() == [how.lower().encode(), name.encode(), number]
    return conn


def test_a_message_reaches_all_who_listen_anywhere(three):
    conns = [listen(s, "news", "other") for s in three.servers]
    by_pattern = listen(three[1], "ne[vw]?", how="PSUBSCRIBE")
    for number, server in enumerate(three.servers):
        text = b"from %d" % number
        assert server.ask("PUBLISH", "news", text) == 4
        for conn in conns:
            assert conn.read() == [b"message", b"news", text]
        assert by_pattern.read() == [b"pmessage", b"ne[vw]?", b"news", text]
    assert three[0].ask("PUBLISH", "nobody", "x") == 0
    assert three[0].ask("SPUBLISH", "news", "x") == 0
    for conn in [*conns, by_pattern]:
        conn.close()
    wait_until(lambda: three[2].ask("PUBLISH", "news", "x") == 0)


@pytest.mark.parametrize("publisher", [0, 1])
def test_a_counted_subscriber_gets_the_message_after_its_confirmation(make_cluster, publisher):
    cluster = make_cluster(3)
    with listen(cluster[0], "old") as subscriber, cluster[publisher].conn() as c:
        cluster[2].pause()  # The confirmation waits for this server.
        subscriber.send("SUBSCRIBE", "new")
        wait_until(lambda: c("PUBLISH", "new", "first") == 1, every_s=0)
        assert c("PUBLISH", "old", "second") == 1
        assert [subscriber.read() for _ in range(3)] == [
            [b"subscribe", b"new", 2], [b"message", b"new", b"first"],
            [b"message", b"old", b"second"]]
        cluster[2].resume()


@pytest.mark.parametrize("resp", [2, 3])
def test_so_does_one_on_a_shard_channel(three, resp):
    """A plain channel of the same name is another one, and no pattern matches it."""
    def pushed(*parts):
        return list(parts) if resp == 2 else Marked(b">", list(parts))

    name = b"shard-%d" % resp
    conns = [s.conn(resp, exact=True) for s in three.servers]
    for conn in conns:
        assert conn("SSUBSCRIBE", name) == pushed(b"ssubscribe", name, 1)
    with listen(three[1], name.decode()) as plain, \
            listen(three[2], "shard-*", how="PSUBSCRIBE") as by_pattern:
        for server in three.servers:
            assert server.ask("SPUBLISH", name, server.name) == 3
            for conn in conns:
                assert conn.read() == pushed(b"smessage", name, server.name.encode())
        assert three[0].ask("PUBLISH", name, "plain") == 2
        assert plain.read()[-1] == by_pattern.read()[-1] == b"plain"
    for conn in conns:
        assert conn("SUNSUBSCRIBE") == pushed(b"sunsubscribe", name, 0)
        conn.close()
    wait_until(lambda: three[0].ask("SPUBLISH", name, "x") == 0)
    wait_until(lambda: all(s.ask("PUBLISH", name, "x") == 0 for s in three.servers))


def test_what_follows_an_answer_is_heard(three):
    """A client that was answered at one server misses nothing that another takes then."""
    with three[0].conn() as a, three[1].conn() as b:
        for number in range(300):
            name = f"at-once-{number}"
            a.send("SUBSCRIBE", name)
            assert a.read()[0] == b"subscribe"
            assert b("PUBLISH", name, number) == 1
            assert a.read() == [b"message", name.encode(), b"%d" % number]
            assert a("UNSUBSCRIBE", name) == [b"unsubscribe", name.encode(), 0]


def test_messages_of_a_connection_keep_their_order(three):
    conns = [listen(s, "order") for s in three.servers]
    sizes = [random.Random(7).choice([10, 1000, 200000, 900000]) for _ in range(60)]
    with three[2].conn(timeout=60) as c:
        for number, size in enumerate(sizes):
            c.send("PUBLISH", "order", b"%d " % number + b"x" * size)
        for conn in conns:
            for number, size in enumerate(sizes):
                assert conn.read()[2] == b"%d " % number + b"x" * size
        assert [c.read() for _ in sizes] == [3] * len(sizes)
    for conn in conns:
        conn.close()


def test_who_hears_of_a_write_finds_it(three):
    """Whether it was sent behind the write, with it, or by a script."""
    listener = listen(three[2], "changed")
    with three[2].conn() as reader:
        for number in range(60):
            server = three[number % 3]
            with server.conn() as c:
                if number % 4 == 0:
                    c.send("SET", "shown", number)
                    c.send("PUBLISH", "changed", number)
                elif number % 4 == 1:
                    c.transaction(("SET", "shown", number), ("PUBLISH", "changed", number))
                elif number % 4 == 2:
                    c("EVAL", "redis.call('SET', KEYS[1], ARGV[1]) "
                      "return redis.call('PUBLISH', 'changed', ARGV[1])", 1, "shown", number)
                else:
                    got = c.transaction(("PUBLISH", "changed", number), ("GET", "shown"),
                                        ("SET", "shown", number))
                    assert got == [1, b"%d" % (number - 1), "OK"]
                assert listener.read()[2] == b"%d" % number
                assert reader("GET", "shown") == b"%d" % number
    listener.close()


def test_what_is_not_applied_is_not_published(three):
    listener = listen(three[0], "aborted")
    with three[1].conn() as c, three[2].conn() as other:
        assert c("WATCH", "watched") == "OK"
        other("SET", "watched", 1)
        assert c.transaction(("SET", "watched", 2), ("PUBLISH", "aborted", "no")) is None
        assert c("EVAL", "redis.call('PUBLISH', 'aborted', 'no') while true do end", 1,
                 "watched").code == "ERR"
        assert c("PUBLISH", "aborted", "yes") == 1
        assert listener.read()[2] == b"yes"
    listener.close()


def test_transactions_over_several_shards_publish(make_cluster):
    cluster = make_cluster(3)
    create = ("KEYSPACE", "CREATE", "apart", "MODE", "raft", "SHARDS", 4)
    assert cluster.ask(cluster[0], *create) == "OK"
    listener = listen(cluster[1], "both")
    with cluster[2].conn() as c:
        for number in range(20):
            got = c.transaction(*[("SET", f"apart:{i}", number) for i in range(8)],
                                ("PUBLISH", "both", number))
            assert got == ["OK"] * 8 + [1]
            assert listener.read()[2] == b"%d" % number
    listener.close()


def test_pubsub_tells_of_all_servers(three):
    conns = [listen(three[0], "a1", "a2"), listen(three[1], "a1"),
             listen(three[2], "a*", "b*", how="PSUBSCRIBE"),
             listen(three[0], "a*", how="PSUBSCRIBE"),
             listen(three[1], "s1", how="SSUBSCRIBE")]
    for server in three.servers:
        with server.conn() as c:
            assert sorted(c("PUBSUB", "CHANNELS")) == [b"a1", b"a2"]
            assert c("PUBSUB", "CHANNELS", "*2") == [b"a2"]
            assert c("PUBSUB", "NUMSUB", "a1", "a2", "a3") == [b"a1", 2, b"a2", 1, b"a3", 0]
            assert c("PUBSUB", "NUMSUB") == []
            assert c("PUBSUB", "NUMPAT") == 2
            assert c("PUBSUB", "SHARDCHANNELS") == [b"s1"]
            assert c("PUBSUB", "SHARDNUMSUB", "s1") == [b"s1", 1]
    assert "sub=2 psub=0 ssub=0" in three[0].ask("CLIENT", "LIST").decode()
    for conn in conns:
        conn.close()


def test_replies_are_those_of_redis(one, redis_port):
    """In both versions of the protocol, with what a listening client may not ask in the first."""
    asked = [("SUBSCRIBE", "a", "a", "b"), ("PSUBSCRIBE", "p*"), ("SSUBSCRIBE", "a"), ("PING",),
             ("PING", "hi"), ("GET", "k"), ("PUBLISH", "a", "x"), ("UNSUBSCRIBE", "a", "no"),
             ("UNSUBSCRIBE",), ("UNSUBSCRIBE",), ("PUNSUBSCRIBE",), ("SUNSUBSCRIBE", "a"),
             ("PUNSUBSCRIBE",), ("GET", "k"), ("SUBSCRIBE",), ("PUBLISH", "a"), ("PUBSUB",),
             ("PUBSUB", "NO"), ("PUBSUB", "CHANNELS", "a", "b"), ("SUBSCRIBE", "c"), ("RESET",),
             ("GET", "k")]
    several = ("SUBSCRIBE", "PSUBSCRIBE")
    for resp in (2, 3):
        with one[0].conn(resp, exact=True) as ours, Conn(redis_port, resp, exact=True) as theirs:
            for words in asked:
                n = max(1, len(words) - 1) if words[0] in several else 1
                if words == ("UNSUBSCRIBE", "a", "no"):
                    n = 2
                if resp == 3 and words == ("PUBLISH", "a", "x"):
                    n = 2  # it hears itself
                ours.send(*words)
                theirs.send(*words)
                got = [[c.read() for _ in range(n)] for c in (ours, theirs)]
                if n == 2 and words[0] == "PUBLISH":  # before or behind the number
                    got = [sorted(g, key=str) for g in got]
                assert got[0] == got[1], (resp, words)


def test_a_client_that_does_not_read_is_disconnected(one):
    slow = Conn(one[0].port, receive_bytes=4096)
    slow.send("SUBSCRIBE", "much")
    assert slow.read()[0] == b"subscribe"
    with one[0].conn() as c:
        sent = sum(c("PUBLISH", "much", b"x" * 1000000) for _ in range(60))
        assert 30 < sent < 50
        assert c("PUBLISH", "much", "x") == 0
        assert c("PUBLISH", "much", b"x" * (16 << 20)) == 0
        assert c("PUBLISH", "much", b"x" * ((16 << 20) + 1)).code == "ERR"
        assert c("PING") == "PONG"
    slow.close()


def test_many_channels_of_one_client(three):
    names = [f"channel-{i}" for i in range(10000)]
    with three[0].conn(timeout=60) as a, three[2].conn(timeout=60) as b:
        a.send("SUBSCRIBE", *names)
        assert [a.read()[2] for _ in names] == list(range(1, len(names) + 1))
        assert b.pipeline([("PUBLISH", name, "x") for name in names]) == [1] * len(names)
        assert [a.read()[1] for _ in names] == [name.encode() for name in names]
        a.send("UNSUBSCRIBE")
        assert sorted(a.read()[2] for _ in names) == list(range(len(names)))
        wait_until(lambda: b("PUBSUB", "CHANNELS") == [])


def test_servers_that_go_and_come(make_cluster):
    cluster = make_cluster(3)
    stays, goes = listen(cluster[0], "news"), listen(cluster[1], "news")
    assert cluster[2].ask("PUBLISH", "news", 1) == 2
    cluster[1].kill9()
    wait_until(lambda: cluster[2].ask("PUBLISH", "news", 2) == 1)
    wait_until(lambda: cluster[0].info()["servers_reachable"] == "1")
    assert cluster[0].ask("CONFIG", "SET", "request-timeout", "10m") == "OK"
    later = listen(cluster[0], "later")  # the dead one is not waited for
    cluster.restart(cluster[1])
    again = listen(cluster[1], "news")
    wait_until(lambda: cluster[1].ask("PUBLISH", "news", 3) == 2)
    wait_until(lambda: cluster[2].ask("PUBLISH", "news", 3) == 2)
    assert again.read()[2] == b"3"
    while stays.read()[2] != b"3":
        pass
    for conn in (stays, goes, later, again):
        conn.close()


def test_with_a_library(three):
    """redis-py, from a thread of its own."""
    got = []
    listener = three[0].redis().pubsub(ignore_subscribe_messages=True)
    listener.subscribe(**{"jobs": lambda message: got.append(message["data"])})
    thread = listener.run_in_thread(sleep_time=0.01)
    try:
        wait_until(lambda: three[1].ask("PUBSUB", "NUMSUB", "jobs") == [b"jobs", 1])
        for i in range(1000):
            three[i % 3].redis().publish("jobs", i)
        wait_until(lambda: len(got) == 1000)
        assert sorted(map(int, got)) == list(range(1000))
    finally:
        thread.stop()
        thread.join()
