# SPDX-License-Identifier: Apache-2.0
"""KEYSPACE ALTER ... MODE as clients and operators see it: the cutover, waits and refusals."""
import contextlib
import json
import re

import pytest
import redis

from cluster import Cluster, run, wait_until
from mode_changes import CounterLoad, cycle_from
from test_reshard import SLOW, address, fill, remove_rate_limit, start
from test_reshard_clients import (MINUTE, change, counters, create, read_in_session, running,
                                  write_uncommitted)
from wire import Error, table

LEADERLESS = ["multi", "paxos"]
# Each row is the old and the new mode of a change that copies the keys.
CHANGES = ["raft-multi", "multi-paxos", "paxos-raft", "raft-paxos", "paxos-multi", "multi-raft"]


@pytest.fixture(scope="module")
def three():
    with Cluster(3) as cluster:
        yield cluster


def info(server, name):
    fields = table(server.ask("KEYSPACE", "INFO", name))
    return {k: v.decode() if isinstance(v, bytes) else v for k, v in fields.items()}


def set_mode(cluster, name, mode, *options):
    change(cluster[0], "ALTER", name, "MODE", mode, *options)
    wait_until(lambda: all(info(s, name)["mode"] == mode for s in cluster.servers if s.is_running))


def wait_value(cluster, key, value):
    wait_until(lambda: all(s.ask("GET", key) == value for s in cluster.servers if s.is_running))


def assert_refused(reply, code, *words):
    assert isinstance(reply, Error) and reply.code == code, reply
    assert all(word in reply for word in words), reply


# ---- requests at the cutover ----

@pytest.mark.parametrize("modes", [["multi", "paxos", "raft"],
                                   pytest.param(cycle_from("raft"), marks=pytest.mark.long)],
                         ids=["three", "twelve"])
def test_pipelines_keep_their_order_and_get_no_error(three, modes):
    name = create(three, "MODE", "raft")
    with running(three.servers, counters(f"{name}:")):
        for i, mode in enumerate(modes):
            set_mode(three, name, mode, "SHARDS", 1 + i % 3)


@pytest.mark.long
@pytest.mark.parametrize("mode", LEADERLESS)
def test_pipelines_continue_during_adopt_and_a_change_of_shards(three, mode):
    name = f"adopted-{mode}"
    with running(three.servers, counters(f"{name}:")):
        change(three[0], "CREATE", name, "MODE", mode, "ADOPT")
        change(three[0], "ALTER", name, "SHARDS", 3)
    assert (info(three[0], name)["mode"], info(three[0], name)["shards"]) == (mode, 3)


@pytest.mark.long
def test_a_server_without_a_replica_forwards_through_all_changes(make_cluster):
    cluster = make_cluster(4)
    name = create(cluster, "MODE", "raft")
    clients = [s.redis(retry=redis.retry.Retry(redis.backoff.NoBackoff(), 0))
               for s in cluster.servers]

    def step(_, client, n):
        with clients[client].pipeline() as transaction:
            key = f"{name}:{client}"
            assert transaction.incr(key).get(key).execute() == [n, b"%d" % n]

    with running(cluster.servers, step):
        for mode in cycle_from("raft"):
            set_mode(cluster, name, mode)


@pytest.mark.parametrize("modes", CHANGES)
@pytest.mark.long_except("raft-multi")
def test_the_state_of_connections_outlasts_a_change(three, modes):
    old, new = modes.split("-")
    name = create(three, "MODE", old)
    key, queue = f"{name}:a", f"{name}:queue"
    with contextlib.ExitStack() as stack:
        writer, watcher, popper = (stack.enter_context(s.conn()) for s in three.servers)
        cache = stack.enter_context(three[1].conn(resp=3))
        assert writer.pipeline([("CLIENT", "REQUEST", "once"), ("INCR", key)]) == ["OK", 1]
        token = writer("SESSION", "TOKEN")
        wait_value(three, key, b"1")
        assert watcher("WATCH", key) == "OK"
        assert cache("CLIENT", "TRACKING", "ON") == "OK"
        value = cache("GET", key)
        while value == [b"invalidate", None]:  # Any change of the metadata empties the cache.
            value = cache.read()
        assert value == b"1"
        popper.send("BLPOP", queue, 0)
        wait_until(lambda: int(three[2].info()["blocked_clients"]) == 1)
        set_mode(three, name, new)

        assert cache.read() == [b"invalidate", None]
        assert watcher.transaction(("SET", key, "stale")) is None
        assert writer("WAIT", 1, MINUTE) >= 1
        assert writer.pipeline([("CLIENT", "REQUEST", "once"), ("INCR", key)]) == ["OK", 1]
        assert writer("RPUSH", queue, "job") == 1 and popper.read() == [queue.encode(), b"job"]
        assert writer("INCR", key) == 2
        newer_token = writer("SESSION", "TOKEN")
    for server in three.servers:
        assert read_in_session(server, token, key) in (b"1", b"2")
        assert read_in_session(server, newer_token, key) == b"2"


@pytest.mark.long
@pytest.mark.parametrize("is_lost", [False, True])
def test_a_session_gets_lost_only_if_its_write_was_lost(make_cluster, is_lost):
    cluster = make_cluster(3, partitions=True)
    name = create(cluster, "MODE", "primary", "ACK", "async")
    key = f"{name}:a"
    cluster.wait_writes(key=key)
    primary = cluster.leader(name)
    token = write_uncommitted(cluster, primary, key, "new")
    if is_lost:
        cluster.wait_leader(name, server=cluster.others(primary)[0], other_than=primary)
    cluster.heal()
    cluster.wait_equal_digests(name)
    for mode in ("multi", "paxos", "raft"):
        set_mode(cluster, name, mode)
        for server in cluster.servers:
            reply = read_in_session(server, token, key)
            assert reply.code == "LOST" if is_lost else reply == b"new", (mode, reply)


@pytest.mark.long
def test_cross_shard_transactions_are_whole_or_refused(three):
    name = create(three, "MODE", "raft", "SHARDS", 2)
    keys = [f"{name}:{i}" for i in range(8)]
    acknowledged = []

    def step(c, *_):
        reply = c.transaction(*[("INCR", key) for key in keys])
        if isinstance(reply, list):
            acknowledged.append(reply)
        else:
            assert_refused(reply, "MODE")

    with running(three.servers, step):
        set_mode(three, name, "multi")
    for key in keys:
        wait_value(three, key, b"%d" % len(acknowledged))


# ---- default and numbered databases ----

@pytest.mark.parametrize("mode", LEADERLESS)
@pytest.mark.long_except("multi")
def test_default_changes_its_mode_and_still_gives_up_prefixes(make_cluster, mode):
    cluster = make_cluster(3)
    assert cluster[0].ask("SET", "used:a", 1) == "OK"
    set_mode(cluster, "default", mode)
    assert run("status", *address(cluster[1])).returncode == 0
    assert_refused(cluster[1].ask("KEYSPACE", "CREATE", "used", "MODE", "raft"), "KEYSEXIST")
    change(cluster[0], "CREATE", "used", "MODE", "raft", "ADOPT")
    wait_value(cluster, "used:a", b"1")
    assert cluster[0].ask("KEYSPACE", "CREATE", "unused", "MODE", "raft") == "OK"
    assert cluster[0].ask("KEYSPACE", "DROP", "used") == "OK"
    for server in cluster.servers:
        wait_until(lambda: server.ask("SET", f"used:{server.name}", 1) == "OK")
        assert server.ask("GET", "used:a") is None
    set_mode(cluster, "default", "raft")
    assert cluster[2].ask("DBSIZE") == 3


def test_a_numbered_database_keeps_its_number(make_cluster):
    cluster = make_cluster(1)
    with cluster[0].conn() as c:
        assert c.pipeline([("SELECT", 3), ("SET", "a", 1)]) == ["OK", "OK"]
        for mode in ("multi", "paxos"):
            set_mode(cluster, "db3", mode)
            assert c("GET", "a") == b"1" and info(cluster[0], "db3")["database"] == 3
    assert cluster[0].ask("GET", "a") is None


# ---- options ----

def test_no_option_is_dropped_silently(make_cluster):
    cluster = make_cluster(1)
    server = cluster[0]
    name = create(cluster, "MODE", "primary", "LEARNERS", 1, "DURABILITY", "memory", "MAXLAG", 500,
                  "MAXMEMORY", "1mb")
    alter = ("KEYSPACE", "ALTER", name, "MODE", "paxos")
    assert_refused(server.ask(*alter, "LEARNERS", 0), "BADPOLICY", "MAXMEMORY")
    assert_refused(server.ask(*alter, "MAXMEMORY", 0), "BADPOLICY", "add LEARNERS 0")
    warnings = b" ".join(server.ask(*alter, "MAXMEMORY", 0, "LEARNERS", 0, "DRYRUN")).decode()
    assert re.findall(r"loses its setting of (\w+)", warnings) == ["DURABILITY", "MAXLAG"]

    script = "function merge(key, values) return values[1] end"
    set_mode(cluster, name, "multi", "MAXMEMORY", 0, "LEARNERS", 0, "DURABILITY", "memory",
             "CONFLICT", "merge", "SCRIPT", script, "REPLICAS", 2)
    shown = info(server, name)
    assert (shown["durability"], shown["script"], shown["replicas"]) == ("memory", script, 2)
    set_mode(cluster, name, "raft", "SIBLINGS", "merge")


# ---- progress, waits and failures ----

def test_every_view_shows_a_change_until_its_cancellation(make_cluster):
    cluster = make_cluster(1, args=SLOW, http=True)
    server = cluster[0]
    name = create(cluster, "MODE", "multi")
    fill(server, name)
    process = start(server, "alter", name, "MODE", "raft")

    assert info(server, name)["reshard_mode"] == "raft"
    assert f"changing {name} to MODE raft: " in run("status", *address(server)).stdout
    shown = wait_until(lambda: json.loads(server.http_get("/api/status")[2])["resharding"])
    assert (shown["mode"], shown["waiting_for"]) == ("raft", None)
    assert "has started: from MODE multi to MODE raft" in server.log_text()

    assert run("keyspace", "cancel", name, *address(server)).stdout == "OK\n"
    assert "no keys were moved" in process.communicate(timeout=20)[1] and process.returncode == 1
    assert info(server, name)["mode"] == "multi" and server.ask("INCR", f"{name}:new") == 1


@pytest.mark.long
def test_a_change_waits_for_an_unreachable_replica_and_keeps_its_writes(make_cluster):
    cluster = make_cluster(3, args=SLOW, partitions=True)
    name = create(cluster, "MODE", "multi")
    first, _, absent = cluster.servers
    fill(first, name)
    process = start(first, "alter", name, "MODE", "raft")
    cluster.isolate(absent)
    assert absent.ask("INCRBY", f"{name}:count", 10) == 10
    remove_rate_limit(cluster)
    wait_until(lambda: info(first, name).get("reshard_waiting_for") == absent.name, 60)
    assert f"waiting for server {absent.name}" in " ".join(
        run("status", *address(first)).stdout.split())
    assert first.ask("INCR", f"{name}:count") == 1

    cluster.heal()
    assert process.communicate(timeout=90)[0] == "OK\n"
    wait_value(cluster, f"{name}:count", b"11")


@pytest.mark.long
def test_a_change_does_not_start_without_a_replica(make_cluster):
    cluster = make_cluster(3)
    multi, paxos = (create(cluster, "MODE", mode) for mode in LEADERLESS)
    cluster[2].kill9()
    cluster.wait_writes(cluster[0])
    wait_until(lambda: "is unreachable" in cluster[0].log_text())
    assert_refused(cluster[0].ask("KEYSPACE", "ALTER", multi, "MODE", "raft"), "ERR",
                   f"'{cluster[2].name}' is unreachable", "nothing was changed")
    assert "reshard_phase" not in info(cluster[0], multi)
    set_mode(cluster, paxos, "raft")


@pytest.mark.long
@pytest.mark.parametrize("modes", CHANGES)
def test_counters_are_exact_although_each_server_is_killed(make_cluster, modes):
    old, new = modes.split("-")
    cluster = make_cluster(3, args=SLOW)
    name = create(cluster, "MODE", old)
    fill(cluster[0], name)
    with CounterLoad(f"{name}:", [s.conn for s in cluster.servers]) as load:
        process = start(cluster[0], "alter", name, "MODE", new)
        for server in cluster.servers:
            server.kill9()
            cluster.restart(server)
        remove_rate_limit(cluster)
        assert process.communicate(timeout=120)[0] == "OK\n"
    for server in cluster.servers:
        with server.conn() as c:
            wait_until(lambda: not load.find_wrong_counters(c))
