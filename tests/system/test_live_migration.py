# SPDX-License-Identifier: Apache-2.0
"""`sennit import --from`: snapshots, following, the switch and the rollback, with real servers.

A writer sends INCR and LPUSH throughout, which reveals both lost and repeated writes."""
import contextlib
import itertools
import json
import os
import resource
import signal
import subprocess

import pytest

from certs import Authority
from cluster import free_port, wait_until
from live_migration import (Fault, Import, Link, Writer, address, has_imported, info, is_mirror,
                            run_import, wait_imported)
from redis_servers import CURRENT, DEBIAN, Redis, program_of
from wire import Conn

RELEASES = [*CURRENT, pytest.param("redis-6.2", marks=pytest.mark.long)]
FOLLOWING = "following: lag"


@pytest.fixture
def sennit(make_cluster):
    return make_cluster(1)[0]


@pytest.fixture
def redis():
    with Redis(DEBIAN) as server:
        yield server


def populate(redis, keys, size=100):
    with redis.conn() as c:
        for first in range(0, keys, 1000):
            c.pipeline([("SET", f"key{i}", os.urandom(size))
                        for i in range(first, min(keys, first + 1000))])


def resynchronizations(redis):
    stats = info(redis, "stats")
    return int(stats["sync_full"]), int(stats["sync_partial_ok"])


@contextlib.contextmanager
def following(source, target, *flags, **options):
    with Import(source, target, "--follow", *flags, **options) as follower:
        follower.wait_for(FOLLOWING)
        yield follower


# ---- the usual course ----

@pytest.mark.parametrize("diskless", ["yes", "no"])
@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.long_except("redis-7.0-no", "redis-8.8-yes", "valkey-9.1-yes")
def test_writers_move_to_sennit_without_losing_a_write(sennit, release, diskless):
    with Redis(release, "--repl-diskless-sync", diskless) as redis, Writer(redis, sennit) as writer:
        populate(redis, 1000)
        with following(redis, sennit) as follower:
            assert ("replicas sockets" in redis.log_text()) == (diskless == "yes")
            assert sennit.ask("SET", "early", 1).code == "READONLY"
            writer.wait_writes()
            result = json.loads(run_import(redis, sennit, "--switch", "--json").splitlines()[-1])
            assert result["state"] == "switched"
            assert follower.wait() == 0
        writer.wait_writes()
        writer.wait_applied(sennit)
        assert writer.server is sennit and sennit.ask("DBSIZE") == 1002
        assert redis.ask("SET", "late", 1).code == "READONLY"
        wait_until(lambda: "NOMASTERLINK" in redis.log_text())
        assert redis.ask("DBSIZE") == 1002

        assert "sennit export" in run_import(redis, sennit, "--rollback", code=1)
        assert "already happened" in run_import(redis, sennit, "--follow", code=1)
        assert "switched" in run_import(redis, sennit, "--switch")
        assert info(redis)["role"] == "slave"
        writer.wait_writes()


def test_one_snapshot_overwrites_only_if_told_to(sennit, redis):
    populate(redis, 100)
    sennit.ask("SET", "key7", "own")
    assert "--overwrite" in run_import(redis, sennit, code=1)
    assert "--overwrite" in run_import(redis, sennit, "--follow", code=1)
    assert sennit.ask("DBSIZE") == 1 and sennit.ask("SET", "key7", "own") == "OK"
    assert json.loads(run_import(redis, sennit, "--overwrite", "--json"))
    assert sennit.ask("DBSIZE") == 100 and sennit.ask("GET", "key7") == redis.ask("GET", "key7")


def test_valkey_sends_the_ttls_of_hash_fields(sennit):
    with Redis("valkey-9.1") as redis:
        redis.ask("HSETEX", "h", "PXAT", 4000000000000, "FIELDS", 1, "f", "v")
        run_import(redis, sennit)
    assert sennit.ask("HPEXPIRETIME", "h", "FIELDS", 1, "f") == [4000000000000]


def test_json_reports_the_offset_and_the_lag(sennit, redis):
    with Import(redis, sennit, "--follow", "--json") as follower:
        follower.wait_for('"following"')
        redis.ask("SET", "k", "v")
        offset = int(info(redis)["master_repl_offset"])

        def is_reported():
            last = json.loads(follower.text.splitlines()[-1])
            return last["offset"] >= offset and last["lag_bytes"] == last["lag_ms"] == 0
        wait_until(is_reported)


# ---- resynchronization ----

def test_the_import_continues_after_a_cut_a_restart_and_a_lost_backlog(sennit, redis):
    redis.ask("CONFIG", "SET", "repl-backlog-size", "100kb")
    redis.ask("SET", "deleted", 1)
    with Writer(redis) as writer, Link(redis) as link, following(link, sennit) as follower, \
            redis.conn() as other_database:
        redis.ask("CLIENT", "KILL", "TYPE", "replica")
        follower.wait_for("partial resynchronization")
        writer.wait_applied(sennit)

        with writer.lock:  # Redis does not repeat SELECT after a partial resynchronization.
            other_database.pipeline([("SELECT", 3), ("INCR", "n")])
            wait_imported(redis, sennit)
            follower.kill()
            other_database("INCR", "n")
        writer.wait_writes()
        follower.start()
        writer.wait_applied(sennit)
        with sennit.conn() as c:
            assert c.pipeline([("SELECT", 3), ("GET", "n")]) == ["OK", b"2"]
        assert resynchronizations(redis) == (1, 2)

        link.is_down = True
        wait_until(lambda: info(redis)["connected_slaves"] == "0")
        redis.ask("DEL", "deleted")
        populate(redis, 1000, 500)
        link.is_down = False
        follower.wait_for("full resynchronization")
        follower.wait_for("imported", 2)
        writer.wait_writes()
        writer.wait_applied(sennit)
        assert sennit.ask("EXISTS", "deleted") == 0 and sennit.ask("DBSIZE") == 1002


def test_the_import_continues_at_a_promoted_replica(sennit, redis):
    with Redis(DEBIAN, "--replicaof", "127.0.0.1", redis.port) as replica, redis.conn() as c:
        wait_until(lambda: info(replica)["master_link_status"] == "up")
        assert c.pipeline([("SELECT", 2), ("INCR", "n"), ("WAIT", 1, 10000)]) == ["OK", 1, 1]
        with following(replica, sennit) as follower:
            assert "give --from the master" in run_import(replica, sennit, "--switch", code=1)
            assert c.pipeline([("INCR", "n"), ("WAIT", 1, 10000)]) == [2, 1]
            replica.ask("REPLICAOF", "NO", "ONE")
            follower.wait_for("new replication id")
            with replica.conn() as promoted:
                promoted.pipeline([("SELECT", 2), ("INCR", "n")])
            run_import(replica, sennit, "--switch")
        assert resynchronizations(replica)[0] == 1
    with sennit.conn() as c:
        assert c.pipeline([("SELECT", 2), ("GET", "n")]) == ["OK", b"3"]


def test_another_server_does_not_replace_the_imported_keys(sennit, redis):
    redis.ask("SET", "k", "v")
    with following(redis, sennit), Redis(DEBIAN) as other:
        assert "another replication history" in run_import(other, sennit, "--follow", code=1)
        assert sennit.ask("GET", "k") == b"v"


@pytest.mark.parametrize("keys", [2000, pytest.param(1000000, marks=pytest.mark.long)])
def test_redis_keeps_the_link_while_sennit_loads_the_snapshot(sennit, redis, keys):
    """Redis drops a replica with 2 MB of unread commands. 20 MB arrive while sennit is paused."""
    redis.ask("DEBUG", "POPULATE", keys)
    redis.ask("CONFIG", "SET", "client-output-buffer-limit", "replica 2mb 0 0")

    def pause_sennit(data, _):
        if b"FULLRESYNC" in data:
            sennit.pause()

    with Link(redis) as link:
        link.watch = pause_sennit
        with Import(link, sennit, "--follow") as follower, redis.conn() as c:
            wait_until(lambda: "state=online" in info(redis).get("slave0", ""), 60)
            for i in range(40):
                c("SET", "large", bytes([i]) * 500000)
                wait_until(lambda: b" omem=0 " in c("CLIENT", "LIST", "TYPE", "replica") or
                           int(info(redis, "memory")["mem_clients_slaves"]) < 100000, 20,
                           every_s=0.002)
            sennit.resume()
            follower.wait_for(FOLLOWING)
            wait_imported(redis, sennit)
    assert resynchronizations(redis) == (1, 0)
    assert sennit.ask("DBSIZE") == keys + 1 and sennit.ask("GET", "large") == bytes([39]) * 500000


def test_a_full_spool_disk_stops_the_import_and_keeps_the_position(sennit, redis, tmp_path):
    def limit_files():
        resource.setrlimit(resource.RLIMIT_FSIZE, (50000, 50000))

    flags = ["--spool-dir", tmp_path]
    redis.ask("SET", "first", 1)
    with following(redis, sennit, *flags, preexec_fn=limit_files) as follower:
        sennit.pause()
        redis.ask("SET", "second", 2)
        populate(redis, 1000, 500)
        follower.wait_for(f"cannot use the spool directory {tmp_path}")
        sennit.resume()
        assert follower.wait() == 1
    assert "--spool-dir" in run_import(redis, sennit, *flags, code=1, preexec_fn=limit_files)
    assert "--spool-dir" in run_import(redis, sennit, "--spool-dir", tmp_path / "no", code=1)
    with following(redis, sennit, *flags):
        wait_until(lambda: sennit.ask("DBSIZE") == 1002)
    assert resynchronizations(redis)[1] == 1 and not os.listdir(tmp_path)


# ---- faults at every step ----

def faults(steps):
    """Yields (step, when, kills). A numbered step is one request or reply."""
    for step in steps:
        for when, kills in itertools.product(("before", "after"), (False, True)):
            yield step, when, kills


FOLLOW_FAULTS = {
    "some": lambda side: {
        "redis": [(b"FULLRESYNC", "after", False), (b"key499", "before", False),
                  (b"INCR", "after", True)],
        "sennit": [(b"key499", "after", True), (b"EXEC", "after", False),
                   (b"LPUSH", "after", True)]}[side],
    "all": lambda side: faults(range(1, 31) if side == "redis" else range(1, 91)),
}


@pytest.mark.parametrize("side", ["redis", "sennit"])
@pytest.mark.parametrize("which", ["some", pytest.param("all", marks=pytest.mark.long)])
def test_a_fault_in_the_import_loses_and_repeats_nothing(sennit, redis, which, side):
    populate(redis, 500)
    redis.ask("CONFIG", "SET", "rdbcompression", "no")
    with Writer(redis) as writer, Link(redis) as to_redis, Link(sennit) as to_sennit:
        for number, (step, when, kills) in enumerate(FOLLOW_FAULTS[which](side)):
            print(step, when, kills)
            redis.ask("DEBUG", "CHANGE-REPL-ID")  # Each round starts with a snapshot.
            redis.ask("CONFIG", "SET", "repl-diskless-sync", "yes" if number % 3 else "no")
            started = []
            fault = Fault(step, when, (lambda: wait_until(lambda: started)[0]) if kills else None)
            (to_redis if side == "redis" else to_sennit).watch = fault
            with Import(to_redis, to_sennit, "--follow", "--overwrite") as follower:
                started.append(follower)
                wait_until(lambda: fault.has_struck, 60, "the fault")
                writer.wait_writes(3)
                writer.wait_applied(sennit, follower.keep_running)
                wait_until(lambda: follower.keep_running() or sennit.ask("DBSIZE") == 502)


def switch_with_fault(command, redis, sennit, link, step, when, kills):
    """Runs --switch or --rollback through `link`, and returns whether the fault has struck."""
    started = []
    link.watch = fault = Fault(step, when,
                               (lambda: wait_until(lambda: started)[0]) if kills else None)
    sides = (link, sennit) if link.server is redis else (redis, link)
    with Import(*sides, *command.split()) as process:
        started.append(process)
        process.wait()
    assert is_mirror(sennit) or info(redis)["role"] == "slave", "both sides are writable"
    return fault.has_struck


SWITCH_FAULTS = {
    "some": lambda side: {
        "redis": [(b"SCAN", "after", True), (b"PAUSE", "after", True),
                  (b"REPLICAOF", "after", False), (b"UNPAUSE", "before", True)],
        "sennit": [(b"MIRROR", "before", True), (b"MIRROR", "after", True)]}[side],
    "all": lambda side: faults(itertools.count(1)),
}


@pytest.mark.parametrize("side", ["redis", "sennit"])
@pytest.mark.parametrize("which", ["some", pytest.param("all", marks=pytest.mark.long)])
def test_an_interrupted_switch_or_rollback_can_be_run_again(sennit, redis, which, side):
    # A comparison has more steps in each round, because the writer's list grows.
    switch = "--switch --no-compare" if which == "all" else "--switch"
    with Writer(redis) as writer, Link(redis if side == "redis" else sennit) as link:
        for fault in SWITCH_FAULTS[which](side):
            print(*fault)
            with following(redis, sennit):
                writer.wait_writes(3)
                has_struck = switch_with_fault(switch, redis, sennit, link, *fault)
                run_import(redis, sennit, *switch.split())
            assert not is_mirror(sennit) and info(redis)["role"] == "slave"
            writer.wait_applied(sennit)
            has_struck |= switch_with_fault("--rollback", redis, sennit, link, *fault)
            run_import(redis, sennit, "--rollback")
            assert is_mirror(sennit) and info(redis)["role"] == "master"
            if not has_struck:
                assert which == "all" and fault[0] > 20
                break
    assert resynchronizations(redis)[0] == 1


def test_a_write_after_the_end_of_the_pause_is_not_lost(sennit, redis):
    """The pause ends just before REPLICAOF, and the import cannot receive the next write."""
    def write_late(data, _):
        if b"REPLICAOF" in data and redis.ask("EXISTS", "late") == 0:
            stream.is_down = True
            wait_until(lambda: info(redis)["connected_slaves"] == "1")  # The switch's own link.
            redis.ask("CLIENT", "UNPAUSE")
            assert redis.ask("SET", "late", 1) == "OK"
        elif b"ONE" in data:
            stream.is_down = False

    with Link(redis) as stream, Link(redis) as control, following(stream, sennit):
        control.watch = write_late
        assert "switch undone" in run_import(control, sennit, "--switch")
    assert sennit.ask("GET", "late") == b"1"


def test_a_signal_ends_the_pause(sennit, redis):
    def hold_import(data, _):
        if b"PAUSE" in data and b"UNPAUSE" not in data:
            follower.kill()
            redis.ask("SET", "k", "v")
            switch.process.send_signal(signal.SIGINT)

    with following(redis, sennit) as follower, Link(redis) as control:
        control.watch = hold_import
        with Import(control, sennit, "--switch") as switch:
            assert switch.wait() == 1 and "interrupted" in switch.text
    assert redis.ask("SET", "k", "w") == "OK" and is_mirror(sennit)


@pytest.mark.long
def test_the_switch_gives_up_if_the_import_is_not_running(sennit, redis):
    with following(redis, sennit):
        pass
    redis.ask("SET", "k", "v")
    assert "--follow is running" in run_import(redis, sennit, "--switch", code=1)
    assert redis.ask("SET", "k", "w") == "OK" and is_mirror(sennit)


def test_the_import_and_the_switch_survive_the_loss_of_the_leader(make_cluster, redis):
    cluster = make_cluster(3)
    leader = cluster.wait_leader()
    with Writer(redis) as writer, following(redis, leader):
        writer.wait_writes()
        leader.kill9()
        writer.wait_writes()
        survivor = cluster.any_running()
        writer.wait_applied(survivor)
        run_import(redis, survivor, "--switch")
        writer.wait_applied(survivor)
    assert survivor.ask("INCR", "count") == writer.increments + 1
    assert resynchronizations(redis)[0] == 1


@pytest.mark.long
def test_failovers_with_ack_async_lose_no_imported_write(make_cluster, redis):
    cluster = make_cluster(3, partitions=True)
    assert cluster[0].ask("KEYSPACE", "CREATE", "wide", "MODE", "primary", "ACK", "async", "READ",
                          "leader", "DURABILITY", "memory", "SHARDS", 4) == "OK"
    keys = [f"key{i}" for i in range(32)]
    first, second, third = cluster.servers

    def write():
        """Increments every key, and returns a function that says whether sennit has that."""
        with redis.conn() as c:
            c.pipeline([("INCR", key) for key in keys] * 10)
        return has_imported(redis, third, "wide:import redis")

    def make_primary(server):
        wait_until(lambda: server.ask("FAILOVER", "wide", "TO", server.name) == "OK", 60)
        wait_until(write(), 60)

    with following(redis, first, "--db", "0=wide"):
        make_primary(first)
        cluster.isolate(first)
        write()
        first.kill9()
        cluster.heal()
        wait_until(write(), 60)
        cluster.restart(first)

        make_primary(second)
        with Writer(redis) as writer:
            writer.wait_writes()
            second.kill9()
            writer.wait_writes()
        wait_until(write(), 60)
        cluster.restart(second)

        make_primary(third)
        run_import(redis, third, "--switch", "--db", "0=wide")
        third.kill9()
    keys.append("count")
    wait_until(lambda: first.ask("MGET", *[f"wide:{k}" for k in keys]) == redis.ask("MGET", *keys))
    assert resynchronizations(redis)[0] == 1


# ---- refusals ----

def test_wrong_addresses_and_a_missing_import_are_refused(one, redis):
    assert "this is a sennit server" in run_import(one[0], one[0], "--follow", code=1)
    for command in ("--switch", "--rollback"):
        assert "does not follow" in run_import(redis, one[0], command, code=1)


def test_the_switch_is_refused_under_sentinel(sennit, redis, tmp_path):
    port, config = free_port(), tmp_path / "sentinel.conf"
    config.write_text(f"port {port}\nbind 127.0.0.1\ndir {tmp_path}\n"
                      f"sentinel monitor old 127.0.0.1 {redis.port} 1\n")
    with subprocess.Popen([program_of(DEBIAN), config, "--sentinel"],
                          stdout=subprocess.DEVNULL) as sentinel:
        try:
            wait_until(lambda: b"name=sentinel-" in redis.ask("CLIENT", "LIST", "TYPE", "normal"))
            with following(redis, sennit) as follower:
                assert "SENTINEL REMOVE" in follower.text
                assert "SENTINEL REMOVE" in run_import(redis, sennit, "--switch", code=1)
                with Conn(port) as c:
                    assert c("SENTINEL", "REMOVE", "old") == "OK"
                wait_until(lambda: b"name=sentinel-" not in redis.ask("CLIENT", "LIST"))

                redis.ask("CONFIG", "SET", "replica-read-only", "no")
                assert "replica-read-only" in run_import(redis, sennit, "--switch", code=1)
                assert is_mirror(sennit) and info(redis)["role"] == "master"
                redis.ask("CONFIG", "SET", "replica-read-only", "yes")
                run_import(redis, sennit, "--switch")
        finally:
            sentinel.kill()


def test_an_unknown_command_stops_the_import_and_is_named(sennit):
    with Redis("redis-8.8") as redis, following(redis, sennit) as follower, redis.conn() as c:
        assert c("INCR", "n") == 1
        wait_imported(redis, sennit)
        assert c("VADD", "vectors", "VALUES", 2, 1, 2, "a") == 1
        assert follower.wait() == 1 and "VADD" in follower.text
        follower.start()
        assert follower.wait() == 1 and follower.text.count("VADD") == 2
        assert sennit.ask("GET", "n") == b"1" and resynchronizations(redis) == (1, 1)
        assert c("DEL", "vectors") == 1 and c("INCR", "n") == 2
        with following(redis, sennit, "--overwrite"):
            assert sennit.ask("GET", "n") == b"2"


# ---- TLS, passwords and Redis Cluster ----

def test_the_source_may_require_tls_and_a_password(sennit, tmp_path):
    authority = Authority(str(tmp_path / "certs"))
    own, client = authority.issue("redis"), authority.issue("client")
    password = tmp_path / "password"
    password.write_text("secret\n")
    secure = type("Port", (), {"port": free_port()})
    tls = ["--from-cacert", authority.root.cert, "--from-cert", client.cert,
           "--from-key", client.key]
    login = ["--from-user", "mover", "--from-password-file", password]
    with Redis(DEBIAN, "--tls-port", secure.port, "--tls-cert-file", own.cert, "--tls-key-file",
               own.key, "--tls-ca-cert-file", authority.root.cert) as redis, redis.conn() as c:
        populate(redis, 1000)
        c("ACL", "SETUSER", "mover", "on", ">secret", "+ping", "+info", "+replconf", "+client",
          "+replicaof")
        c("CONFIG", "SET", "requirepass", "other")
        assert "--from-cacert" in run_import(secure, sennit, "--from-tls", code=1)
        assert "--from-password-file" in run_import(secure, sennit, *tls, code=1)
        assert "WRONGPASS" in run_import(secure, sennit, *tls, code=1,
                                         env={**os.environ, "SENNIT_FROM_PASSWORD": "wrong"})
        assert "NOPERM" in run_import(secure, sennit, "--follow", *tls, *login, code=1)
        c("ACL", "SETUSER", "mover", "+psync")
        with following(secure, sennit, *tls, *login):
            c("SET", "large", b"x" * 1000000)
            assert "keys were not compared" in run_import(secure, sennit, "--switch", *tls, *login)
    assert sennit.ask("DBSIZE") == 1001 and sennit.ask("STRLEN", "large") == 1000000


@pytest.mark.long
def test_a_redis_cluster_is_switched_as_a_whole(sennit):
    buses = free_port(), free_port()
    with Redis(DEBIAN, "--cluster-enabled", "yes", "--cluster-port", buses[0]) as low, \
            Redis(DEBIAN, "--cluster-enabled", "yes", "--cluster-port", buses[1]) as high:
        low.ask("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        high.ask("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
        low.ask("CLUSTER", "MEET", "127.0.0.1", high.port, buses[1])
        wait_until(lambda: all(b"state:ok" in r.ask("CLUSTER", "INFO") for r in (low, high)))
        assert (low.ask("INCR", "b"), high.ask("INCR", "a")) == (1, 1)
        with following(low, sennit):
            assert address(high) in run_import(low, sennit, "--switch", code=1)
            with following(high, sennit):
                assert (low.ask("INCR", "b"), high.ask("INCR", "a")) == (2, 2)
                run_import(low, sennit, "--switch")
        assert sennit.ask("MGET", "a", "b") == [b"2", b"2"] and not is_mirror(sennit)
        with high.conn() as c:
            c.send("INCR", "a")
            wait_until(lambda: info(high, "clients")["blocked_clients"] == "1")
            run_import(low, sennit, "--rollback")
            assert c.read() == 3 and is_mirror(sennit)
