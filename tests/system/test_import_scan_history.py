# SPDX-License-Identifier: Apache-2.0
"""An import without PSYNC keeps its keys if the source goes back in time, and follows the rest."""
import contextlib
import shutil

import pytest

from cluster import wait_until
from live_migration import Import, info, run_import
from redis_servers import DEBIAN, Redis
from test_import_managed import NO_ID, service

FOLLOW = ("--method", "scan", "--follow")
NO_RUN_ID = (b"run_id", b"no__id")
KEYS = {b"old": b"2", b"new": b"1"}


@pytest.fixture
def sennit(make_cluster):
    return make_cluster(1)[0]


def is_linked(replica):
    return info(replica).get("master_link_status") == "up"


@pytest.fixture
def pair():
    """A master and its replica with KEYS. Each also has an RDB file of an earlier state."""
    events = ("--notify-keyspace-events", "EA")
    with Redis(DEBIAN, *events) as master, \
            Redis(DEBIAN, *events, "--replicaof", "127.0.0.1", master.port) as replica:
        wait_until(lambda: is_linked(replica))
        master.ask("SET", "old", 1)
        wait_keys(replica, {b"old": b"1"})
        for server in (master, replica):
            shutil.move(server.save(), server.rdb + ".old")
        master.ask("MSET", "old", 2, "new", 1)
        wait_keys(replica, KEYS)
        yield master, replica


def keys_of(server):
    return {key: server.ask("GET", key) for key in server.ask("KEYS", "*")}


def wait_keys(server, keys):
    wait_until(lambda: keys_of(server) == keys, 60)


def start(server, has_old_file):
    if has_old_file:
        shutil.copy(server.rdb + ".old", server.rdb)
    server.start()


@contextlib.contextmanager
def following(source, sennit):
    with Import(source, sennit, *FOLLOW) as follower:
        follower.wait_for("following: lag")
        assert keys_of(sennit) == KEYS
        yield follower


def check_stopped(follower, source, sennit):
    assert follower.wait() == 1 and "keeps its copy" in follower.text
    assert "keeps its copy" in run_import(source, sennit, *FOLLOW, code=1)
    run_import(source, sennit, "--switch", code=1)
    assert keys_of(sennit) == KEYS


@pytest.mark.long_except("empty")
@pytest.mark.parametrize("loss", ["empty", "old file", "no id", "no ids"])
def test_a_replica_copies_a_master_that_has_lost_data(sennit, pair, loss):
    master, replica = pair
    hidden = {"no id": [NO_ID], "no ids": [NO_ID, NO_RUN_ID]}.get(loss, [])
    with service(replica, *hidden) as source, following(source, sennit) as follower:
        master.kill()
        start(master, loss == "old file")
        master.ask("SET", "other", 1)
        wait_until(lambda: is_linked(replica) and b"other" in keys_of(replica))
        check_stopped(follower, source, sennit)
        with Import(source, sennit, *FOLLOW, "--overwrite"):
            wait_keys(sennit, keys_of(master))


@pytest.mark.slow
def test_a_server_without_ids_restarts(sennit, pair):
    master, _ = pair
    with service(master, NO_ID, NO_RUN_ID) as source, following(source, sennit) as follower:
        master.kill()
        master.start()
        check_stopped(follower, source, sennit)


@pytest.mark.slow
def test_a_replica_copies_an_empty_node_and_is_promoted_while_no_import_runs(sennit, pair):
    _, replica = pair
    with following(replica, sennit):
        pass
    with Redis(DEBIAN) as empty:
        replica.ask("REPLICAOF", "127.0.0.1", empty.port)
        wait_until(lambda: is_linked(replica) and not keys_of(replica))
        replica.ask("REPLICAOF", "NO", "ONE")
    with Import(replica, sennit, *FOLLOW) as follower:
        check_stopped(follower, replica, sennit)


@pytest.mark.slow
def test_both_servers_restart_from_old_files(sennit, pair):
    master, replica = pair
    with following(replica, sennit) as follower:
        master.kill()
        replica.kill()
        start(replica, True)
        follower.wait_for("has not caught up")
        assert keys_of(sennit) == KEYS
        start(master, True)
        check_stopped(follower, replica, sennit)


@pytest.mark.slow
def test_a_restarted_replica_a_failover_and_flushall_are_followed(sennit, pair):
    master, replica = pair
    with following(replica, sennit) as follower:
        replica.kill()
        start(replica, True)
        master.ask("SET", "a", 1)
        wait_keys(sennit, KEYS | {b"a": b"1"})
        assert master.ask("FAILOVER") == "OK"
        wait_until(lambda: is_linked(master))
        replica.ask("SET", "b", 1)
        wait_keys(sennit, KEYS | {b"a": b"1", b"b": b"1"})
        assert replica.ask("FAILOVER") == "OK"
        wait_until(lambda: is_linked(replica))
        master.ask("FLUSHALL")
        wait_keys(sennit, {})
        assert follower.process.poll() is None
