# SPDX-License-Identifier: Apache-2.0
"""ADOPT where `default`, the new keyspace or both have no leader.

As in test_logical_copy.py, each command goes to the keys of `app`, which start in `default`, and to
the keyspace `ref`. Both must end with the same data."""
import contextlib
import random

import pytest

from cluster import wait_until
from test_logical_copy import (assert_same_data, fill, initial_data, random_command, run_in_both,
                               set_rate, siblings)
from test_reshard_clients import change
from wire import Error, table, text

PAIRS = ["multi-raft", "raft-multi", "multi-multi", "paxos-raft", "raft-paxos", "paxos-paxos",
         "multi-paxos", "paxos-multi"]


def start(make_cluster, n_servers, *default_options):
    cluster = make_cluster(n_servers)
    if default_options != ("raft",):
        change(cluster[0], "ALTER", "default", "MODE", *default_options)
    assert cluster[0].ask("KEYSPACE", "CREATE", "ref", "MODE", "raft") == "OK"
    cluster.wait_metadata()
    return cluster


def adoption_info(server):
    reply = server.ask("KEYSPACE", "INFO", "app")
    return {} if isinstance(reply, Error) else table(reply)


def is_adopted(server):
    shown = adoption_info(server)
    return "mode" in shown and "reshard_phase" not in shown


@contextlib.contextmanager
def slow_adoption(cluster, *options):
    """Starts an ADOPT that copies until the caller raises the rate. Yields its connection."""
    set_rate(cluster, "20kb")
    with cluster[0].conn(timeout=120) as conn:
        conn.send("KEYSPACE", "CREATE", "app", "MODE", *options, "SHARDS", 2, "ADOPT")
        wait_until(lambda: adoption_info(cluster[0]).get("reshard_progress", 0) > 0, 60)
        yield conn


def finish(cluster, conn):
    set_rate(cluster, 0)
    assert conn.read() == "OK"
    for server in cluster.servers:
        wait_until(lambda: is_adopted(server), 60)


def write(server, commands):
    with server.conn(timeout=60) as c:
        run_in_both(c, [*commands, ("INCR", "@:last")])


def random_commands(rng):
    return [random_command(rng) for _ in range(60)]


def assert_default_has_no_copy(cluster):
    assert cluster[0].ask("KEYSPACE", "DROP", "app") == "OK"
    for server in cluster.servers:
        wait_until(lambda: server.ask("SET", "app:new", 1) == "OK")
        assert server.ask("KEYS", "app:*") == [b"app:new"]
        assert "rollback/" not in server.log_text()


@pytest.mark.long
@pytest.mark.parametrize("modes", PAIRS)
def test_every_type_survives_a_cancellation_and_then_an_adoption(make_cluster, modes):
    old, new = modes.split("-")
    cluster, rng = start(make_cluster, 3, old), random.Random(1)
    write(cluster[0], initial_data() + random_commands(rng))
    with slow_adoption(cluster, new) as conn:
        write(cluster[0], random_commands(rng))
        assert cluster[1].ask("KEYSPACE", "CANCEL", "app") == "OK"
        assert "cancelled" in conn.read()
    assert_same_data(cluster)
    with slow_adoption(cluster, new) as conn:
        write(cluster[0], random_commands(rng))
        finish(cluster, conn)
    assert text(adoption_info(cluster[0])["mode"]) == new
    write(cluster[0], random_commands(rng))
    assert_same_data(cluster)
    assert_default_has_no_copy(cluster)


@pytest.mark.long
@pytest.mark.parametrize("modes", PAIRS)
def test_an_adoption_survives_a_kill_of_each_server(make_cluster, modes):
    old, new = modes.split("-")
    cluster, rng = start(make_cluster, 3, old), random.Random(2)
    write(cluster[0], initial_data() + random_commands(rng))
    with slow_adoption(cluster, new):
        write(cluster[0], random_commands(rng))
        for server in cluster.servers:
            server.kill9()
            cluster.restart(server)
    for server in cluster.servers:
        wait_until(lambda: is_adopted(server), 90)
    for server in cluster.servers:
        server.kill9()
    for server in cluster.servers:
        server.start()
    cluster.wait_ready()
    assert_same_data(cluster)
    assert_default_has_no_copy(cluster)


def group_state(server, key):
    """Returns what a consumer group shows, without the idle times."""
    pending = server.ask("XPENDING", key, "workers", "-", "+", 100)
    return (server.ask("XRANGE", key, "-", "+"),
            [(entry, consumer, n_deliveries) for entry, consumer, _, n_deliveries in pending])


@pytest.mark.long_except("multi-multi")
@pytest.mark.parametrize("modes", PAIRS[:3])
def test_a_consumer_group_continues_after_an_adoption(make_cluster, modes):
    old, new = modes.split("-")
    cluster = start(make_cluster, 1, old)
    server, key = cluster[0], "app:jobs"

    def read(consumer, count):
        reply = server.ask("XREADGROUP", "GROUP", "workers", consumer, "COUNT", count,
                           "STREAMS", key, ">")
        return [entry for entry, _ in reply[0][1]]

    fill(server)
    ids = [server.ask("XADD", key, "*", "n", n) for n in range(10)]
    assert server.ask("XGROUP", "CREATE", key, "workers", 0) == "OK"
    assert read("ann", 3) == ids[:3]
    with slow_adoption(cluster, new) as conn:
        assert read("bob", 2) == ids[3:5]
        assert server.ask("XACK", key, "workers", ids[0]) == 1
        assert server.ask("XCLAIM", key, "workers", "bob", 0, ids[1])[0][0] == ids[1]
        assert server.ask("XDEL", key, ids.pop()) == 1
        ids.append(server.ask("XADD", key, "*", "n", 10))
        before = group_state(server, key)
        finish(cluster, conn)
    assert group_state(server, key) == before
    ids.append(server.ask("XADD", key, "*", "n", 11))
    assert read("ann", 100) == ids[5:]
    assert server.ask("XACK", key, "workers", *ids) == len(ids) - 1


@pytest.mark.long
def test_concurrent_writes_of_a_partition_are_adopted(make_cluster):
    cluster = make_cluster(3, partitions=True)
    change(cluster[0], "ALTER", "default", "MODE", "multi")
    cluster.wait_metadata()
    fill(cluster[0])
    with slow_adoption(cluster, "multi") as conn:
        cluster.isolate(cluster[2])
        for server in cluster.servers:
            assert not isinstance(server.ask("INCRBY", "app:counter", 5), Error)
            assert server.ask("SADD", "app:names", server.name) == 1
            assert server.ask("VSET", "app:cart", "", server.name) == "OK"
        set_rate(cluster, 0)
        wait_until(lambda: f"waiting for server '{cluster[2].name}'" in
                   cluster[0].log_text() + cluster[1].log_text(), 60)
        cluster.heal()
        finish(cluster, conn)
    names = [server.name.encode() for server in cluster.servers]
    for server in cluster.servers:
        assert server.ask("GET", "app:counter") == b"15"
        assert sorted(server.ask("SMEMBERS", "app:names")) == names
        assert sorted(siblings(server, "app:cart")) == names
