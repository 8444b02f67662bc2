# SPDX-License-Identifier: Apache-2.0
"""MODE paxos: every server takes every request, and nobody waits for one that is gone."""
import os
import threading
import time

import pytest

from cluster import Cluster, run, wait_until
from load import Load, Workers
from test_histories import History, keys_of
from wire import Closed, Error, table, text

MB = 1 << 20
APART = "all keys of a command or MULTI must be in one hash slot"
QUICK = ("--request-timeout", "2s")


def create(cluster, name="p"):
    assert cluster[0].ask("KEYSPACE", "CREATE", name, "MODE", "paxos") == "OK"
    cluster.wait_ready()
    return cluster


@pytest.fixture(scope="module")
def agreed():
    with Cluster(3) as cluster:
        yield create(cluster)


# ---- commands ----

@pytest.mark.slow
def test_every_server_reads_at_once_what_any_has_written(agreed):
    conns = [s.conn() for s in agreed]
    for i in range(200):
        assert conns[i % 3]("INCR", "p:n") == i + 1
        assert conns[(i + 1) % 3]("GET", "p:n") == b"%d" % (i + 1)


def test_a_server_with_a_learner_forwards_requests(agreed):
    assert agreed[0].ask("KEYSPACE", "CREATE", "even", "MODE", "paxos", "REPLICAS", 2) == "OK"
    assert [server.ask("INCR", "even:n") for server in agreed] == [1, 2, 3]
    wait_until(lambda: b"replica not created yet" not in sum(agreed[0].ask("SHARD", "LIST"), []))
    assert agreed[0].ask("KEYSPACE", "DROP", "even") == "OK"


@pytest.mark.parametrize("command", [
    ("MGET", "p:a", "p:b"), ("MSET", "p:a", "2", "p:b", "2"), ("DEL", "p:a", "p:b"),
    ("RENAME", "p:a", "p:b"), ("EVAL", "return redis.call('DEL', KEYS[1])", "2", "p:a", "p:b")],
    ids=lambda c: c[0])
def test_keys_of_several_tags_in_one_command_are_refused(agreed, command):
    with agreed[1].conn() as c:
        assert c("SET", "p:a", "1") == "OK"
        reply = c(*command)
        assert isinstance(reply, Error) and reply.code == "MODE" and APART in reply
        assert c("GET", "p:a") == b"1"


def test_a_script_touches_no_key_of_another_tag(agreed):
    """Also one that its KEYS don't name."""
    with agreed[0].conn() as c:
        for script, name in (("return redis.call('SET', 'p:y', 1)", "EVAL"),
                             ("return redis.call('GET', 'p:y')", "EVAL_RO")):
            for keys in (("1", "p:x"), ("0",)):
                assert isinstance(c(name, script, *keys), Error)
        assert c("EVAL", "return redis.call('SET', 'p:{x}2', 7)", "1", "p:{x}1") == "OK"
    for server in agreed:
        with server.conn() as c:
            assert (c("GET", "p:y"), c("GET", "p:{x}2")) == (None, b"7")


def test_exec_takes_keys_of_one_tag(agreed):
    with agreed[0].conn() as c:
        assert c.transaction(("SET", "p:{t}a", "1"), ("INCR", "p:{t}a"), ("GET", "p:{t}b")) == \
            ["OK", 2, None]
        reply = c.transaction(("SET", "p:{t}a", "9"), ("SET", "p:{u}a", "9"))
        assert isinstance(reply, Error) and reply.code == "MODE" and APART in reply
        assert c.pipeline([("GET", "p:{t}a"), ("GET", "p:{u}a")]) == [b"2", None]


def test_exec_with_keys_of_another_keyspace_is_refused(agreed):
    with agreed[0].conn() as c:
        reply = c.transaction(("SET", "p:other", "9"), ("SET", "other", "9"))
        assert isinstance(reply, Error) and reply.code == "MODE" and "hash tag" in reply
        assert c.pipeline([("GET", "p:other"), ("GET", "other")]) == [None, None]


def test_watch_sees_what_another_server_writes(agreed):
    with agreed[0].conn() as a, agreed[1].conn() as b:
        for change in ("SET", "DEL", None):
            assert b("SET", "p:{w}a", "1") == "OK"
            assert a("WATCH", "p:{w}a") == "OK"
            assert a("GET", "p:{w}a") == b"1"
            if change:
                b(*(("SET", "p:{w}a", "2") if change == "SET" else ("DEL", "p:{w}a")))
            assert a.transaction(("SET", "p:{w}b", "x")) == (None if change else ["OK"])


def test_all_servers_count_with_watch(agreed):
    """The usual loop of clients that add without INCR."""
    def add(server):
        with server.conn() as c:
            for _ in range(30):
                while True:
                    assert c("WATCH", "p:watched") == "OK"
                    n = int(c("GET", "p:watched") or 0)
                    done = c.transaction(("SET", "p:watched", n + 1))
                    if done == ["OK"]:
                        break
                    assert done is None
    threads = [threading.Thread(target=add, args=(s,)) for s in agreed]
    for t in threads:
        t.start()
    for t in threads:
        t.join(60)
    assert agreed[0].ask("GET", "p:watched") == b"90"


def test_flushall_empties_bucket_after_bucket(agreed):
    """More keys than one step deletes in one bucket, and keys of many."""
    keys = [f"p:{{big}}{i}" for i in range(1200)] + [f"p:f{i}" for i in range(300)]
    with agreed[0].conn() as c:
        for command in (("FLUSHALL",), ("KEYSPACE", "FLUSH", "p")):
            assert set(c.pipeline([("SET", key, "1") for key in ["kept", *keys]])) == {"OK"}
            assert c(*command) == "OK"
            assert c("GET", "kept") == (None if command == ("FLUSHALL",) else b"1")
    for s in agreed:
        with s.conn() as c:
            assert set(c.pipeline([("GET", key) for key in keys])) == {None}
            assert c("KEYS", "p:*") == []


def test_a_key_is_over_at_all_servers(agreed):
    conns = [s.conn() for s in agreed]
    assert conns[0]("SET", "p:short", "1", "PX", "300") == "OK"
    assert all(0 < c("PTTL", "p:short") <= 300 for c in conns)
    wait_until(lambda: conns[1]("GET", "p:short") is None, 5)
    assert [c("EXISTS", "p:short") for c in conns] == [0, 0, 0]
    wait_until(lambda: all(s.ask("KEYS", "p:short") == [] for s in agreed), 20, "it is deleted")


@pytest.mark.parametrize("mb", [1, pytest.param(100, marks=pytest.mark.long)])
def test_a_large_value_is_at_all_servers(agreed, mb):
    value = os.urandom(MB) * mb
    assert agreed[0].conn(timeout=120)("SET", "p:large", value) == "OK"
    for s in agreed:
        with s.conn(timeout=120) as c:
            assert c("GET", "p:large") == value
            assert c("STRLEN", "p:large") == len(value)
    assert agreed[1].conn(timeout=120)("DEL", "p:large") == 1


@pytest.mark.long
def test_two_hundred_clients_work_side_by_side(agreed):
    with Load(agreed, threads=200, prefix="p:many") as load:
        load.wait_acked(5000, 60)
    assert not load.errors
    for s in agreed:
        load.check(s)


# ---- one key, all servers ----

def test_increments_of_all_servers_are_counted_once(agreed):
    counted, errors = [], []

    def add(server):
        with server.conn() as c:
            while not workers.stopping.is_set():
                reply = c("INCR", "p:all")
                (errors if isinstance(reply, Error) else counted).append(reply)
    workers = Workers(add, [(s,) for s in agreed for _ in range(4)])
    with workers:
        wait_until(lambda: errors or len(counted) > 1000, 90)
    assert not errors
    assert len(set(counted)) == len(counted) == int(agreed[0].ask("GET", "p:all"))


# ---- servers that go ----

@pytest.mark.parametrize("victim", [0, 1, 2])
def test_no_client_gets_an_error_when_a_server_is_killed(make_cluster, victim):
    cluster = create(make_cluster(3))
    killed = cluster[victim]
    others = cluster.others(killed)
    with killed.conn() as c:  # it was the last one to write what the others write next
        for s in others:
            assert set(c.pipeline([("SET", f"p:{s.name}{i}", "0") for i in range(50)])) == {"OK"}
    replies = {s.name: [] for s in others}

    def work(server):
        with server.conn() as c:
            while not workers.stopping.is_set():
                replies[server.name].append(c("SET", f"p:{server.name}", "1"))

    def go_on():
        goals = {name: len(found) + 100 for name, found in replies.items()}
        wait_until(lambda: all(len(replies[name]) >= goal for name, goal in goals.items()))
    workers = Workers(work, [(s,) for s in others])
    with workers:
        go_on()
        killed.kill9()
        go_on()
    for s in others:
        assert set(replies[s.name]) == {"OK"}
        with s.conn() as c:
            assert {c("INCR", f"p:{s.name}{i}") for i in range(50)} == {1}


def test_a_server_that_stands_still_is_waited_for_once(make_cluster):
    cluster = create(make_cluster(3))
    still, other, _ = cluster
    keys = [f"p:{i}" for i in range(100)]
    with still.conn() as a, other.conn() as b:
        assert set(a.pipeline([("SET", key, "0") for key in keys])) == {"OK"}
        still.pause()
        took = []
        for key in keys:
            begun = time.monotonic()
            assert b("INCR", key) == 1
            took.append(time.monotonic() - begun)
        still.resume()
        # A wait lasts at least 100 ms. One shorter write is proof, however slow the others are.
        assert min(took) < 0.1
        assert a("GET", keys[0]) == b"1"


@pytest.mark.slow
def test_all_killed_at_once_have_what_was_acknowledged(make_cluster):
    cluster = create(make_cluster(3))
    with Load(cluster, threads=12, prefix="p:w") as load:
        for _ in range(2):
            load.wait_acked(500)
            for s in cluster:
                s.kill9()
            for s in cluster:
                s.start()
        load.wait_acked(500)
    for s in cluster:
        load.check(s)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.long_except("1")
def test_what_clients_see_is_linearizable_while_servers_are_killed(make_cluster, seed):
    cluster = create(make_cluster(3, args=QUICK))
    with History(cluster, keys_of("p"), clients=6, seed=seed) as history:
        for victim in cluster:
            time.sleep(0.5)
            victim.kill9()
            time.sleep(0.3)
            cluster.restart(victim)
    history.check()


def test_the_side_with_a_majority_goes_on(make_cluster):
    cluster = create(make_cluster(3, partitions=True, args=QUICK))
    alone, *others = cluster
    assert alone.ask("SET", "p:a", "1") == "OK"
    cluster.isolate(alone)
    for s in others:
        assert s.ask("INCR", "p:a") > 1
    for command, codes in ((("GET", "p:a"), ("NOQUORUM", "STALE")),
                           (("INCR", "p:a"), ("UNCERTAIN", "NOQUORUM")),
                           (("SET", "p:new", "1"), ("NOQUORUM",))):
        reply = alone.ask(*command)
        assert isinstance(reply, Error) and reply.code in codes, (command, reply)
    cluster.heal()
    wait_until(lambda: alone.ask("GET", "p:a") in (b"3", b"4"), 20)
    assert alone.ask("SET", "p:new", "2") == "OK"
    assert [s.ask("GET", "p:new") for s in cluster] == [b"2"] * 3


@pytest.mark.slow
def test_what_clients_see_is_linearizable_while_servers_are_cut_off(make_cluster):
    cluster = create(make_cluster(3, partitions=True, args=QUICK))
    with History(cluster, keys_of("p"), clients=6, seed=3) as history:
        for victim in cluster:
            cluster.isolate(victim)
            time.sleep(0.8)
            cluster.heal()
            time.sleep(0.4)
    history.check()


def test_a_client_whose_server_dies_goes_on_at_another(make_cluster):
    """Each write that it was told of is there, without a wait."""
    cluster = create(make_cluster(3))
    with cluster[0].conn() as c:
        n = 0
        while n < 200:
            n = c("INCR", "p:moves")
        cluster[0].kill9()
        with pytest.raises((OSError, Closed)):
            c("GET", "p:moves")
    assert [s.ask("GET", "p:moves") for s in cluster.others(cluster[0])] == [b"200", b"200"]


@pytest.mark.slow
def test_a_copy_comes_back_whole(make_cluster, tmp_path):
    """The server that gives the copy may have missed writes of the others."""
    cluster = create(make_cluster(3))
    with cluster[1].conn() as b, cluster[2].conn() as c:
        cluster[0].kill9()
        for i in range(300):
            assert (b if i % 2 else c)("SET", f"p:{i}", f"v{i}") == "OK"
    cluster[0].start()
    cluster.wait_ready()
    done = run("backup", "--server", f"127.0.0.1:{cluster[0].port}", str(tmp_path / "copy"),
               timeout=120)
    assert done.returncode == 0, done.stderr
    other = make_cluster(1)
    done = run("restore", "--server", f"127.0.0.1:{other[0].port}", str(tmp_path / "copy"),
               timeout=120)
    assert done.returncode == 0, done.stderr
    with other[0].conn() as c:
        assert [c("GET", f"p:{i}") for i in range(300)] == [f"v{i}".encode() for i in range(300)]


def members(conn):
    return [text(table(row)["name"]) for row in conn("SHARD", "LIST", "p")]


@pytest.mark.slow
def test_members_change_and_nothing_is_lost(make_cluster):
    cluster = create(make_cluster(4))
    with cluster[0].conn() as c:
        for i in range(500):
            assert c("SET", f"p:{i}", i) == "OK"
        at = members(c)
        assert len(at) == 3
        gone = next(name for name in at if name != "s1")
        assert c("SERVER", "DRAIN", gone) == "OK"
        wait_until(lambda: gone not in members(c) and len(members(c)) == 3, 30)
    for server in cluster:
        with server.conn() as c:
            assert [c("GET", f"p:{i}") for i in range(500)] == [b"%d" % i for i in range(500)]
