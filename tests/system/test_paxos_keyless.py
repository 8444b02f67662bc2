# SPDX-License-Identifier: Apache-2.0
"""In MODE paxos, commands without keys reflect every acknowledged write, or fail."""
import itertools
import threading

import pytest

from cluster import Cluster, wait_until
from retries import retry_unless
from wire import Error

KEYLESS = [("KEYS", "*"), ("KEYS", "k"), ("SCAN", 0), ("DBSIZE",), ("RANDOMKEY",), ("FLUSHDB",),
           ("FLUSHALL",), ("KEYSPACE", "FLUSH", "p")]


@pytest.fixture(scope="module")
def shared():
    with Cluster(3, args=("--request-timeout", "3s"), partitions=True) as cluster:
        assert cluster[0].ask("KEYSPACE", "CREATE", "p", "MODE", "paxos", "DATABASE", 1,
                              "SHARDS", 2) == "OK"
        yield cluster


@pytest.fixture
def cluster(shared):
    shared.heal()
    shared.wait_ready()
    wait_until(lambda: ask(shared[0], "FLUSHDB") == "OK")
    return shared


def connect(server):
    c = server.conn(timeout=30)
    retry_unless((reply := c("SELECT", 1)) == "OK", reply)
    return c


def ask(server, *command):
    with connect(server) as c:
        return c(*command)


def first_result(server, *command):
    """Returns the first reply that is not an error."""
    def attempt():
        reply = ask(server, *command)
        return not isinstance(reply, Error) and [reply]
    return wait_until(attempt)[0]


def scan(c):
    cursor, keys = c("SCAN", 0)
    while cursor != b"0":
        cursor, more = c("SCAN", cursor)
        keys += more
    return sorted(keys)


def miss(cluster, commands):
    """Runs the commands while the third server is down. Their writer restarts as well, so no
    server sends the missed writes unasked."""
    cluster[2].kill9()
    with connect(cluster[0]) as c:
        assert not [reply for reply in c.pipeline(commands) if isinstance(reply, Error)]
    cluster[0].kill9()
    cluster.restart(cluster[0])
    cluster.restart(cluster[2])
    cluster.wait_ready()


def test_a_restarted_server_lists_the_writes_and_deletes_that_it_missed(cluster):
    keys = sorted(b"new%d" % i for i in range(300))
    assert ask(cluster[0], "SET", "old", 1) == "OK"
    miss(cluster, [("DEL", "old")] + [("SET", key, 1) for key in keys])
    assert first_result(cluster[2], "KEYS", "new7") == [b"new7"]
    assert first_result(cluster[2], "DBSIZE") == len(keys)
    with connect(cluster[2]) as c:
        assert scan(c) == sorted(c("KEYS", "*")) == keys


def test_a_restarted_server_picks_a_key_that_it_missed(cluster):
    miss(cluster, [("SET", "k", 1)])
    assert first_result(cluster[2], "RANDOMKEY") == b"k"


def test_a_restarted_server_flushes_keys_that_it_missed(cluster):
    assert ask(cluster[0], "SET", "known", 1) == "OK"
    miss(cluster, [("SET", f"k{i}", 1) for i in range(50)])
    assert first_result(cluster[2], "FLUSHDB") == "OK"
    with connect(cluster[1]) as c:
        assert c.pipeline([("GET", "known")] + [("GET", f"k{i}") for i in range(50)]) == [None] * 51


def test_a_partitioned_server_fails_and_is_exact_after_healing(cluster):
    conns = [connect(cluster[2]) for _ in KEYLESS]
    cluster.isolate(cluster[2])
    assert first_result(cluster[0], "SET", "k", "v") == "OK"
    for c, command in zip(conns, KEYLESS):
        c.send(*command)
    for c, command in zip(conns, KEYLESS):
        with c:
            assert isinstance(c.read(), Error), command
    cluster.heal()
    assert first_result(cluster[2], "KEYS", "*") == [b"k"]


def test_they_work_while_all_servers_write_the_same_keys(cluster):
    keys = sorted(b"hot%d" % i for i in range(30))
    stop = threading.Event()

    def write(server):
        with connect(server) as c:
            for key in itertools.takewhile(lambda _: not stop.is_set(), itertools.cycle(keys)):
                c("INCR", key)

    with connect(cluster[0]) as c:
        assert c.pipeline([("INCR", key) for key in keys]) == [1] * len(keys)
    writers = [threading.Thread(target=write, args=(server,)) for server in cluster]
    for writer in writers:
        writer.start()
    try:
        for server in list(cluster) * 5:
            with connect(server) as c:
                assert c("DBSIZE") == len(keys)
                assert scan(c) == keys
    finally:
        stop.set()
        for writer in writers:
            writer.join()
