# SPDX-License-Identifier: Apache-2.0
"""A live migration neither harms the source, nor erases sennit's copy, nor reports a switch that
has not happened."""
import contextlib
import errno
import os
import subprocess

import pytest

from cluster import free_port, wait_until
from live_migration import Import, Link, info, is_mirror, run_import, wait_imported
from preload import build_preload
from redis_servers import ALL, DEBIAN, Redis, program_of
from test_errnos import Refusals
from test_live_migration import FOLLOWING, following, populate, resynchronizations
from wire import Conn


@pytest.fixture
def sennit(make_cluster):
    return make_cluster(1)[0]


@pytest.fixture
def redis():
    with Redis(DEBIAN) as server:
        yield server


def releases(default, without=()):
    return pytest.mark.parametrize("release", [
        r if r == default else pytest.param(r, marks=pytest.mark.long)
        for r in ALL if r not in without])


@contextlib.contextmanager
def replica_of(master, release, *options):
    with Redis(release, "--replicaof", "127.0.0.1", master.port, *options) as replica:
        wait_until(lambda: f"port={replica.port},state=online" in str(info(master)) and
                   info(replica)["master_link_status"] == "up")
        yield replica


def write_and_import(source, target):
    n = source.ask("INCR", "n")
    wait_until(lambda: target.ask("GET", "n") == b"%d" % n)


# ---- the import is no replica ----

@releases("redis-8.8")
def test_failover_and_wait_use_only_the_real_replica(sennit, release):
    with Redis(release) as old, following(old, sennit) as follower, old.conn() as c:
        assert c("INCR", "n") == 1
        wait_imported(old, sennit)
        assert c("WAIT", 1, 300) == 0
        with replica_of(old, release) as new:
            assert c.pipeline([("INCR", "n"), ("WAIT", 1, 20000)]) == [2, 1]
            wait_imported(old, sennit)
            assert c("FAILOVER") == "OK"
            wait_until(lambda: info(new)["role"] == "master")
            write_and_import(new, sennit)
            run_import(new, sennit, "--switch")
            assert follower.wait() == 0 and follower.text.count("imported") == 1
    assert sennit.ask("INCR", "n") == 4


@releases(None, without=["redis-6.2", DEBIAN])
def test_waitaof_does_not_count_the_import(sennit, release):
    with Redis(release, "--appendonly", "yes") as source, following(source, sennit), \
            source.conn() as c:
        assert c.pipeline([("INCR", "n"), ("WAITAOF", 0, 1, 500)])[1][1] == 0


@releases(None)
def test_a_failover_without_a_real_replica_is_aborted(sennit, release):
    """The source's offset is still 0, which Redis also assumes for a new replica."""
    with Redis(release) as source, following(source, sennit) as follower:
        assert source.ask("FAILOVER") == "OK"
        follower.wait_for("aborted the FAILOVER")
        write_and_import(source, sennit)


@releases(DEBIAN, without=["redis-6.2"])
def test_shutdown_does_not_wait_for_the_import(sennit, release):
    with Redis(release, "--shutdown-timeout", 600, "--save", "3600 1") as source, \
            following(source, sennit):
        write_and_import(source, sennit)
        source.process.terminate()
        source.process.wait(60)
        source.start()
        write_and_import(source, sennit)


@releases(DEBIAN)
def test_min_replicas_to_write_does_not_count_the_import(sennit, release):
    with Redis(release, "--min-replicas-to-write", 1) as source:
        assert "min-replicas-to-write" in run_import(source, sennit, "--follow", code=1)
        assert resynchronizations(source) == (0, 0)
        source.ask("CONFIG", "SET", "min-replicas-to-write", 0)
        with following(source, sennit) as follower:
            source.ask("CONFIG", "SET", "min-replicas-to-write", 1)
            follower.wait_for("no real replica is reachable")
            wait_until(lambda: info(source)["min_slaves_good_slaves"] == "0")
            assert source.ask("SET", "k", 1).code == "NOREPLICAS"
            with replica_of(source, release):
                wait_until(lambda: source.ask("SET", "k", 1) == "OK")
                write_and_import(source, sennit)
                assert info(source)["connected_slaves"] == "1"
                run_import(source, sennit, "--switch")
                assert follower.wait() == 0


@pytest.mark.long
def test_sentinel_does_not_promote_the_import(sennit, redis, tmp_path):
    port, config = free_port(), tmp_path / "sentinel.conf"
    config.write_text(f"port {port}\nbind 127.0.0.1\ndir {tmp_path}\n"
                      f"sentinel monitor old 127.0.0.1 {redis.port} 1\n")

    def ask(*command):
        with Conn(port) as c:
            return c("SENTINEL", *command)

    with following(redis, sennit), subprocess.Popen([program_of(DEBIAN), config, "--sentinel"],
                                                    stdout=subprocess.DEVNULL) as sentinel:
        try:
            wait_until(lambda: ask("REPLICAS", "old"))
            assert ask("FAILOVER", "old").code == "NOGOODSLAVE"
            with replica_of(redis, DEBIAN) as new:
                wait_until(lambda: ask("FAILOVER", "old") == "OK", 60)
                wait_until(lambda: ask("GET-MASTER-ADDR-BY-NAME", "old")[1] == b"%d" % new.port, 60)
        finally:
            sentinel.kill()


# ---- another history ----

@releases(DEBIAN)
@pytest.mark.parametrize("data", ["empty", pytest.param("old", marks=pytest.mark.long)])
def test_a_restart_with_other_data_keeps_the_copy(sennit, release, data):
    with Redis(release, "--repl-diskless-sync", "yes") as source, \
            following(source, sennit) as follower:
        write_and_import(source, sennit)
        if data == "old":
            source.save()
        populate(source, 100)
        wait_imported(source, sennit)
        source.kill()
        source.start()
        assert follower.wait() == 1 and "another replication history" in follower.text
        assert "another replication history" in run_import(source, sennit, "--follow", code=1)
        assert sennit.ask("DBSIZE") == 101 and resynchronizations(source) == (0, 0)
        with following(source, sennit, "--overwrite"):
            assert sennit.ask("DBSIZE") == source.ask("DBSIZE")


@pytest.mark.long
def test_a_replica_of_a_restarted_master_keeps_the_copy(sennit, redis):
    populate(redis, 100)
    with replica_of(redis, DEBIAN) as replica, following(replica, sennit) as follower:
        redis.kill()
        with contextlib.suppress(FileNotFoundError):
            os.remove(redis.rdb)
        redis.start()
        assert follower.wait() == 1 and sennit.ask("DBSIZE") == 100


def test_a_master_with_a_new_id_may_send_a_snapshot(sennit, redis):
    """Redis does the same when it frees its backlog after repl-backlog-ttl."""
    with following(redis, sennit) as follower:
        write_and_import(redis, sennit)
        redis.ask("DEBUG", "CHANGE-REPL-ID")
        redis.ask("CLIENT", "KILL", "TYPE", "replica")
        follower.wait_for("imported", 2)
        write_and_import(redis, sennit)


@pytest.mark.long
def test_a_promoted_replica_may_lack_imported_writes(sennit, redis):
    with replica_of(redis, DEBIAN) as replica:
        with following(redis, sennit):
            replica.ask("REPLICAOF", "NO", "ONE")
            redis.ask("SET", "lost", 1)
            wait_imported(redis, sennit)
        with Import(replica, sennit, "--follow"):
            write_and_import(replica, sennit)
            assert sennit.ask("EXISTS", "lost") == 0


# ---- no false switch ----

@pytest.mark.parametrize("write", [
    ("FLUSHDB",), pytest.param(("SET", "billing:2", 1), marks=pytest.mark.long)])
def test_a_new_writable_keyspace_is_no_switch(sennit, redis, write):
    with following(redis, sennit) as follower:
        assert sennit.ask("KEYSPACE", "CREATE", "billing", "MODE", "raft") == "OK"
        assert sennit.ask("SET", "billing:1", "paid") == "OK"
        redis.ask(*write)
        assert follower.wait() == 1 and "billing" in follower.text
    assert sennit.ask("GET", "billing:1") == b"paid"


@pytest.mark.long
def test_mirror_no_is_no_switch_even_after_a_rollback(sennit, redis):
    with following(redis, sennit):
        run_import(redis, sennit, "--switch")
    run_import(redis, sennit, "--rollback")
    with following(redis, sennit) as follower:
        assert sennit.ask("KEYSPACE", "ALTER", "default", "MIRROR", "no") == "OK"
        assert follower.wait() == 1 and "nobody has switched" in follower.text
    assert "without --switch" in run_import(redis, sennit, "--switch", code=1)


def assert_switch_is_refused(source, target, cause, *flags):
    assert cause in run_import(source, target, "--switch", *flags, code=1)
    assert source.ask("SET", "still", "writable") == "OK"


def test_the_switch_is_refused_over_the_limit_of_a_keyspace(sennit, redis):
    def alter(*options):
        assert sennit.ask("KEYSPACE", "ALTER", "default", *options) == "OK"

    alter("MAXMEMORY", "1mb")
    with following(redis, sennit):
        populate(redis, 200, 10000)
        assert_switch_is_refused(redis, sennit, "limited to")
        alter("EVICT", "volatile-lru")
        assert_switch_is_refused(redis, sennit, "limited to")
        assert is_mirror(sennit) and sennit.ask("EXISTS", "key0") == 1
        alter("EVICT", "lru")
        assert_switch_is_refused(redis, sennit, "would be evicted")
        alter("MAXMEMORY", "4mb")
        run_import(redis, sennit, "--switch")
    assert sennit.ask("SET", "k", 1) == "OK"


@pytest.mark.long
def test_the_switch_is_refused_over_the_limit_that_databases_share(make_cluster, redis):
    target = make_cluster(1, args=["--memory", "64mb", "--maxmemory-policy", "volatile-lru"])[0]
    with following(redis, target), redis.conn() as c:
        for database in (0, 1):
            c("SELECT", database)
            c.pipeline([("SET", i, os.urandom(3900)) for i in range(8500)])
        wait_imported(redis, target)
        assert_switch_is_refused(redis, target, "limited to")
        c("FLUSHDB")
        run_import(redis, target, "--switch")
    assert target.ask("SET", "k", 1) == "OK"


@pytest.mark.long
def test_a_full_disk_delays_the_import_and_refuses_the_switch(make_cluster, redis,
                                                              tmp_path_factory):
    cluster = make_cluster(0)
    target = cluster.new_server()
    refusals = Refusals(build_preload(tmp_path_factory, "errnos"), target)
    target.start()
    cluster.wait_ready()
    with following(redis, target) as follower, target.conn() as c:
        write_and_import(redis, target)
        refusals.order(errno.ENOSPC, "store/db", "write")
        c.send("KEYSPACE", "DIGEST", "default")  # A digest needs a checkpoint, which fails.
        wait_until(lambda: "cannot write the store" in target.log_text())
        assert_switch_is_refused(redis, target, "could not accept writes: FULL")
        follower.wait_for("waiting for sennit: FULL")
        refusals.order(0)
        wait_until(lambda: target.ask("GET", "still") == b"writable", 60)
        run_import(redis, target, "--switch")


@pytest.mark.long
def test_the_switch_is_refused_without_enough_replicas(make_cluster, redis):
    cluster = make_cluster(3)
    first, second, third = cluster.servers
    assert first.ask("KEYSPACE", "CREATE", "all", "MODE", "primary", "ACK", 2) == "OK"
    with following(redis, first):
        third.kill9()
        write_and_import(redis, first)
        assert_switch_is_refused(redis, first, "too few replicas for ACK 2")
        second.kill9()
        assert_switch_is_refused(redis, first, "sennit: ")
        cluster.restart(second)
        cluster.restart(third)
        write_and_import(redis, first)

        def has_switched():
            with Import(redis, first, "--switch") as process:
                return process.wait() == 0 and "switched" in process.text
        wait_until(has_switched, 60)


@pytest.mark.long
def test_the_switch_is_refused_during_a_resharding(make_cluster, redis):
    target = make_cluster(1, args=["--transfer-rate", "1kb"])[0]
    populate(redis, 2000, 1000)
    with following(redis, target), target.conn() as c:
        c.send("KEYSPACE", "ALTER", "default", "SHARDS", 3)
        wait_until(lambda: b"reshard_phase" in target.ask("KEYSPACE", "INFO", "default"))
        assert_switch_is_refused(redis, target, "being resharded")
        assert target.ask("CONFIG", "SET", "transfer-rate", 0) == "OK"
        wait_until(lambda: b"reshard_phase" not in target.ask("KEYSPACE", "INFO", "default"), 60)
        run_import(redis, target, "--switch")
    assert target.ask("DBSIZE") == 2001


@pytest.mark.long
@pytest.mark.parametrize("is_running", [True, False])
def test_a_forced_failover_causes_a_new_snapshot(make_cluster, redis, is_running):
    cluster = make_cluster(3)
    assert cluster[0].ask("KEYSPACE", "CREATE", "p", "MODE", "primary", "FAILOVER", "manual",
                          "ACK", "async") == "OK"
    primary = cluster.wait_leader("p")
    other = cluster.others(primary)[0]
    with following(redis, primary) as follower:
        redis.ask("SET", "p:k", 1)
        wait_imported(redis, other)
        if not is_running:
            follower.kill()
        primary.kill9()
        wait_until(lambda: other.ask("FAILOVER", "p", "FORCE").startswith("OK"), 60)
        if is_running:
            follower.wait_for("forced failover")
            follower.wait_for("imported:", 2)
            write_and_import(redis, other)
    if not is_running:
        assert_switch_is_refused(redis, other, "forced failover")
    with following(redis, other):
        run_import(redis, other, "--switch")
    assert other.ask("GET", "p:k") == b"1" and resynchronizations(redis)[0] == 2


@releases(None)
def test_no_node_of_a_redis_cluster_accepts_a_write_after_the_switch(sennit, release):
    def is_blocked(node, c):
        c.send("INCR", "n")
        return wait_until(lambda: info(node, "clients")["blocked_clients"] != "0")

    def start_node():
        """Redis 6.2 has no cluster-port, and needs the port that is 10000 higher."""
        bus = [] if release == "redis-6.2" else ["--cluster-port", free_port()]
        return Redis(release, "--cluster-enabled", "yes", *bus), bus[1:]

    with contextlib.ExitStack() as stack:
        master = stack.enter_context(start_node()[0])
        replica, bus = start_node()
        stack.enter_context(replica)
        master.ask("CLUSTER", "ADDSLOTS", *range(16384))
        master.ask("CLUSTER", "MEET", "127.0.0.1", replica.port, *bus)
        master_id = master.ask("CLUSTER", "MYID")
        wait_until(lambda: replica.ask("CLUSTER", "REPLICATE", master_id) == "OK")
        wait_until(lambda: master.ask("SET", "n", 0) == "OK" and
                   info(replica)["master_link_status"] == "up" and
                   b"slave" in master.ask("CLUSTER", "NODES"))
        with following(master, sennit):
            replica.kill()
            assert_switch_is_refused(master, sennit, "CLUSTER FORGET")
            replica.start()
            wait_until(lambda: info(replica)["master_link_status"] == "up" and
                       replica.ask("DBSIZE") == 2)
            run_import(master, sennit, "--switch")
        master.kill()
        assert replica.ask("CLUSTER", "FAILOVER", "TAKEOVER") == "OK"
        wait_until(lambda: replica.ask("GET", "n") == b"0")
        with replica.conn() as c:
            assert is_blocked(replica, c)
            run_import(replica, sennit, "--rollback")
            assert c.read() == 1 and is_mirror(sennit)


# ---- temporary and permanent errors ----

def test_the_import_waits_for_a_script_and_for_a_free_connection(sennit, redis):
    with redis.conn() as c:
        c("CONFIG", "SET", "maxclients", 1, "busy-reply-threshold", 1)
        with Import(redis, sennit, "--follow") as follower:
            follower.wait_for("max number of clients")
            c("CONFIG", "SET", "maxclients", 100)
            follower.wait_for(FOLLOWING)
            c.send("EVAL", "while true do end", 0)
            wait_until(lambda: redis.ask("PING") != "PONG")
            with Import(redis, sennit, "--switch") as switch:
                switch.wait_for("BUSY")
                assert redis.ask("SCRIPT", "KILL") == "OK"
                assert switch.wait() == 0


@pytest.mark.long
def test_the_import_waits_for_a_loading_source_and_for_its_master(sennit, redis):
    populate(redis, 300, 2000)
    with Redis(DEBIAN, "--key-load-delay", 10000, "--loading-process-events-interval-bytes", 1024,
               load=redis.save()) as slow, slow.conn() as c:
        c.send("DEBUG", "RELOAD")
        wait_until(lambda: slow.ask("PING") != "PONG")
        assert "LOADING" in run_import(slow, sennit)
    with Link(redis) as link:
        link.is_down = True
        with Redis(DEBIAN, "--replicaof", "127.0.0.1", link.port) as replica, \
                Import(replica, sennit) as snapshot:
            snapshot.wait_for("NOMASTERLINK")
            link.is_down = False
            assert snapshot.wait() == 0


def test_a_permanent_error_of_the_source_ends_the_import(sennit):
    with Redis(DEBIAN, "--rename-command", "REPLCONF", "") as source:
        assert "REPLCONF" in run_import(source, sennit, "--follow", "--method", "psync", code=1)
