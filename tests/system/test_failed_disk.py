# SPDX-License-Identifier: Apache-2.0
"""Leadership and clients leave a server whose disk is full, fails or hangs, in every mode."""
import contextlib
import errno
import itertools
import os
import time

import pytest

from cluster import RETRYABLE, Server, run, wait_until
from preload import build_preload
from retries import retry_unless
from test_errnos import Refusals
from test_full import fill_up, reports_full_disk, small_disk  # noqa: F401 (a fixture)
from wire import Error

HANGS = -1  # See errnos.c.
WAL, STORE = "wal/wal-", "store/db"
KEYSPACES = {"raft": "MODE raft SHARDS 4", "primary": "MODE primary ACK 1",
             "multi": "MODE multi SHARDS 4", "paxos": "MODE paxos SHARDS 4"}
# Longer than the time after which leader balancing would return leadership.
BALANCING_S = 7
numbers = itertools.count()


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    return build_preload(tmp_path_factory, "errnos")


def start(make_cluster, library, n, keyspaces, args=(), regions=None):
    """Returns a cluster whose first server leads what it can, and each server's Refusals."""
    cluster = make_cluster(0, args=args)
    disks = []
    for i in range(n):
        server = cluster.new_server(region=regions[i] if regions else None)
        disks.append(Refusals(library, server))
        server.start(join=cluster[0].advertised if i > 0 else None)
        wait_until(lambda s=server: s.ask("PING") == "PONG", 30)
    cluster.wait_ready()
    for name, options in keyspaces.items():
        assert cluster[0].ask("KEYSPACE", "CREATE", name, *options.split()) == "OK"
    return cluster, disks


def led_by(server, asked):
    rows = [r for r in asked.shard_rows(server) if r["name"] == server.name]
    retry_unless(rows, f"{server.name} lists no replica")
    return {r["keyspace"] for r in rows if r["role"] == "leader"}


def terms(cluster):
    return {(r["shard"], r["name"]): r["term"] for r in cluster.shard_rows()}


def fill_stores(servers, disks, keyspace):
    """Makes a checkpoint of each server fail. The logs keep working."""
    for disk in disks:
        disk.order(errno.ENOSPC, STORE, "write")
    with contextlib.ExitStack() as connections:
        def has_failed(server):
            if "cannot write the store" in server.log_text():
                return True
            # A digest needs a checkpoint, unless the store already has every change.
            c = connections.enter_context(server.conn())
            c.send("SET", f"{keyspace}:changed", next(numbers))
            c.send("KEYSPACE", "DIGEST", keyspace)
            return False
        for server in servers:
            wait_until(lambda s=server: has_failed(s), 30, f"{server.name} is full", 0.25)


def expect(reply, expected, keyspace):
    """Checks a reply. `wait_until` retries after an error of a failover, but not a wrong reply."""
    is_temporary = isinstance(reply, Error) and reply.code in (*RETRYABLE, "UNCERTAIN", "FULL")
    retry_unless(not is_temporary, (keyspace, reply))
    if reply != expected:
        pytest.fail(f"keyspace {keyspace} replied {reply!r} instead of {expected!r}")


def check_everything_works(c):
    n = next(numbers)
    for keyspace in KEYSPACES:
        for i in range(8):
            expect(c("SET", f"{keyspace}:{n}:{i}", n), "OK", keyspace)
            expect(c("GET", f"{keyspace}:{n}:{i}"), b"%d" % n, keyspace)
    expect(c.transaction(*[("SET", f"raft:{n}:{i}", 1) for i in range(8)]), ["OK"] * 8, "raft")
    token = c("LOCK", "ACQUIRE", f"raft:lock{n}", 10000)
    retry_unless(not isinstance(token, Error), token)
    expect(c("SERVER", "ACTIVATE", "s2"), "OK", "(meta)")
    return True


def check_feed_and_backup(server, backup):
    address = ("--server", f"127.0.0.1:{server.port}")
    for keyspace in KEYSPACES:
        key = f"{keyspace}:latest"
        assert server.ask("SET", key, 1) == "OK"
        done = run("feed", "--once", *address, keyspace)
        assert done.returncode == 0 and key in done.stdout, (keyspace, done.stderr)
    for options in (address, ["--verify"]):
        done = run("backup", *options, backup, timeout=120)
        assert done.returncode == 0, done


def provoke(server, cluster, reported):
    """Writes through another server until `server` has logged the problem."""
    def is_reported():
        with contextlib.suppress(OSError), cluster[1].conn(timeout=1) as c:
            c("SET", f"raft:large{next(numbers) % 8}", bytes(1 << 20))
        return reported in server.log_text()
    wait_until(is_reported, 60, reported)


FAULTS = {
    "full-log": (errno.ENOSPC, WAL, "write", "cannot extend", "no free space"),
    "full-store": (errno.ENOSPC, STORE, "write", "cannot write the store", "no free space"),
    "hung-log-sync": (HANGS, WAL, "sync", "disk does not respond", "does not respond"),
    "hung-log-write": (HANGS, WAL, "write", "disk does not respond", "does not respond"),
    "hung-store": (HANGS, STORE, "sync", "disk does not respond", "does not respond"),
}


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.long_except("full-log")
def test_one_failed_disk_stops_nothing(make_cluster, library, fault):
    """R109, R110. With four servers, each server forwards the requests for some shards."""
    error, part, call, logged, shown = FAULTS[fault]
    cluster, disks = start(make_cluster, library, 4, KEYSPACES, ["--log-bytes-checkpoint", "1mb"])
    cluster.wait_ready()
    failed = cluster[0]
    wait_until(lambda: {"(meta)", "raft"} <= led_by(failed, cluster))
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(s.conn()) for s in cluster]
        for c in connections:
            check_everything_works(c)
        disks[0].order(error, part, call)
        provoke(failed, cluster, logged)
        wait_until(lambda: not led_by(failed, cluster))
        wait_until(lambda: all(map(check_everything_works, connections)), 30)
        assert cluster[1].ask("KEYSPACE", "CREATE", "new", "MODE", "raft") == "OK"
        cluster.wait_writes(cluster[1], "new:key")

        end = time.monotonic() + BALANCING_S
        while time.monotonic() < end:
            assert all(map(check_everything_works, connections))
            assert not led_by(failed, cluster)
        assert "cannot lead" in str(cluster[1].ask("FAILOVER", "default", "TO", failed.name))
        wait_until(lambda: shown in run("status", "--server",
                                        f"127.0.0.1:{cluster[1].port}").stdout)

        disks[0].order(0)
        wait_until(lambda: all(map(check_everything_works, connections)) and
                   led_by(failed, cluster), 60)
    for keyspace in KEYSPACES:
        cluster.wait_equal_digests(keyspace)


@pytest.mark.slow
def test_status_names_a_hung_disk_once(make_cluster, library):
    cluster, disks = start(make_cluster, library, 3, KEYSPACES)
    cluster.wait_ready()
    failed, args = cluster[0], ("status", "--server", f"127.0.0.1:{cluster[1].port}")
    disks[0].order(HANGS, WAL, "sync")
    provoke(failed, cluster, "disk does not respond")
    wait_until(lambda: not led_by(failed, cluster))

    def fits_one_screen():
        result = run(*args)
        retry_unless(result.returncode == 1 and len(result.stdout.splitlines()) <= 24,
                     result.stdout)
        return result.stdout
    screen = wait_until(fits_one_screen, 30)
    assert screen.startswith(f"server {failed.name} has a disk that does not respond: ")
    assert screen.count("does not respond") == 1 and screen.count("disk-hung") == 1, screen
    assert "its disk does not respond" in run(*args, "--all").stdout
    assert "replica_impaired" in run(*args, "--json").stdout
    disks[0].order(0)
    wait_until(lambda: run(*args).returncode == 0, 30)


@pytest.mark.slow
def test_status_fits_on_one_screen_while_a_disk_with_many_shards_is_full(make_cluster, library):
    cluster, disks = start(make_cluster, library, 3, {**KEYSPACES, "raft": "MODE raft SHARDS 32"})
    cluster.wait_ready()
    args = ("status", "--server", f"127.0.0.1:{cluster[1].port}")
    disks[0].order(errno.ENOSPC, WAL, "write")
    assert cluster[1].ask("SET", "multi:a", 1) == "OK"
    wait_until(lambda: run(*args, "--all").stdout.count("  ! shard ") > 32, 30, every_s=0.2)
    screen = run(*args).stdout
    disks[0].order(0)
    assert len(screen.splitlines()) <= 24 and " more like this" in screen, screen
    assert screen.count("  ! ") == screen.count("  ! shard ") == 1, screen


@pytest.mark.long
def test_all_servers_continue_while_an_unsynced_write_hangs(make_cluster, library, tmp_path):
    cluster, disks = start(make_cluster, library, 4, KEYSPACES)
    cluster.wait_ready()
    failed = cluster[0]
    wait_until(lambda: {"(meta)", "raft"} <= led_by(failed, cluster))
    assert failed.ask("SET", "multi:cached", 1) == "OK"
    disks[0].order(HANGS, WAL, "write")
    with failed.conn() as writer, failed.conn(timeout=30) as c:
        writer.send_raw(b"SET multi:pending 1\r\n")

        def has_noticed():
            assert c("PING") == "PONG" and b"uptime_in_seconds" in c("INFO")
            assert c("GET", "multi:cached") == b"1"
            return "disk does not respond" in failed.log_text()
        wait_until(has_noticed, 30)
    for server in cluster:
        with server.conn(timeout=30) as c:
            wait_until(lambda: check_everything_works(c), 30)
    check_feed_and_backup(cluster[1], tmp_path / "backup")

    disks[0].order(0)
    with failed.conn() as c:
        wait_until(lambda: check_everything_works(c), 30)
    for keyspace in KEYSPACES:
        cluster.wait_equal_digests(keyspace)


@pytest.mark.slow
@pytest.mark.parametrize("is_replicated", [True, False])
@pytest.mark.long_except("True")
def test_multi_serves_cached_keys_while_all_disks_hang(make_cluster, library, is_replicated):
    """Only the server with the write notices the hang, and forwards its reads. If the third replica
    lacks a write, the second needs its disk for the read, and the read must be sent again."""
    cluster, disks = start(make_cluster, library, 3, {"multi": "MODE multi"},
                           ["--request-timeout", "5m"])
    cluster.wait_ready()
    server = cluster[1]
    if not is_replicated:
        cluster[2].kill9()
    assert server.ask("SET", "multi:cached", 1) == "OK"
    for replica in cluster.servers[:3 if is_replicated else 2]:
        wait_until(lambda r=replica: r.ask("GET", "multi:cached") == b"1")
    disks[1].order(HANGS, WAL, "sync")
    with server.conn(timeout=60) as writer, server.conn(timeout=60) as c:
        writer.send("SET", "multi:pending", 2)
        wait_until(lambda: "disk does not respond" in server.log_text(), 30)
        # These disks hang only now, so that no background write reveals their state.
        for disk in disks[0], disks[2]:
            disk.order(HANGS, WAL, "sync")
        assert c("PING") == "PONG" and b"uptime_in_seconds" in c("INFO")
        assert c("GET", "multi:cached") == b"1"
        for disk in disks:
            disk.order(0)
        assert writer.read() == "OK"
    wait_until(lambda: cluster[0].ask("GET", "multi:pending") == b"2")


@pytest.mark.parametrize("error, part", [(errno.EROFS, WAL), (errno.EIO, STORE)])
@pytest.mark.long_except("30-wal/wal-")
def test_the_others_continue_after_a_disk_error(make_cluster, library, error, part):
    cluster, disks = start(make_cluster, library, 3, KEYSPACES, ["--log-bytes-checkpoint", "1mb"])
    cluster.wait_ready()
    disks[0].order(error, part, "write")
    provoke(cluster[0], cluster, os.path.join(cluster[0].data, part.split("/")[0]))
    assert cluster[0].process.wait(20) == 1
    for server in cluster.others(cluster[0]):
        with server.conn() as c:
            wait_until(lambda: check_everything_works(c), 30)


def test_leadership_moves_only_as_the_options_allow(make_cluster, library):
    keyspaces = {"manual": "MODE primary ACK async FAILOVER manual",
                 "home": "MODE raft REGIONS eu:1,us:1,ap:1 SURVIVE region"}
    cluster, disks = start(make_cluster, library, 3, keyspaces, regions=["eu", "ap", "us"])
    cluster.voters["manual"] = 1
    cluster.wait_ready()
    assert cluster[0].ask("FAILOVER", "manual", "TO", "s1") == "OK"
    wait_until(lambda: {"manual", "home"} <= led_by(cluster[0], cluster))
    fill_stores(cluster[:1], disks[:1], "manual")
    wait_until(lambda: led_by(cluster[0], cluster) == {"manual"})
    wait_until(lambda: cluster.wait_leader("home").region == "us")
    assert cluster[1].ask("SET", "home:key", "1") == "OK"
    assert cluster[1].ask("SET", "manual:key", "1").code == "FULL"


@pytest.mark.slow
def test_full_disks_everywhere_refuse_writes_and_accept_deletes(make_cluster, library):
    cluster, disks = start(make_cluster, library, 3, {})
    assert cluster[0].ask("MSET", *[x for i in range(9) for x in (f"k{i}", i)]) == "OK"
    fill_stores(cluster.servers, disks, "default")

    def refuses_writes():
        return all(s.ask("SET", "more", "1").startswith("FULL ") for s in cluster)

    def leadership_stays():
        """A transfer that began before the last disk was full may still end."""
        before = terms(cluster)
        for _ in range(BALANCING_S * 2):
            time.sleep(0.5)
            if not refuses_writes() or terms(cluster) != before:
                return False
        return True
    wait_until(refuses_writes)
    wait_until(leadership_stays, 30)
    for i in range(9):
        assert cluster[i % 3].ask("DEL", f"k{i}") == 1

    # One disk with space is no quorum. The others' last space stays reserved for deletes.
    leader = cluster.wait_leader()
    disks[cluster.servers.index(leader)].order(0)
    wait_until(lambda: "too many replicas" in str(leader.ask("SET", "more", "1")), 30)
    assert leader.ask("DEL", "changed") == 0
    for disk in disks:
        disk.order(0)
    cluster.wait_writes()


@pytest.mark.long
def test_real_disks_fill_one_after_another(make_cluster, small_disk):  # noqa: F811
    cluster = make_cluster(0)
    for i, megabytes in enumerate((200, 400, 400)):
        cluster.servers.append(Server(f"s{i + 1}", small_disk(megabytes)))
        cluster[i].start(join=cluster[0].advertised if i > 0 else None)
        wait_until(lambda s=cluster[i]: s.ask("PING") == "PONG", 30)
    cluster.wait_ready()
    n, _ = fill_up(cluster[0])
    assert reports_full_disk(cluster[0])
    assert any(reports_full_disk(s) for s in cluster.others(cluster[0]))
    for i, server in enumerate(cluster):
        assert server.ask("STRLEN", f"fill{n - 1}") == 1000000
        assert server.ask("DEL", f"fill{i}") == 1


def test_multi_clients_keep_their_data_while_all_disks_fill(make_cluster, library):
    """The first server stops receiving writes, so its clients must stay at another replica."""
    cluster, disks = start(make_cluster, library, 3, {"multi": "MODE multi"})
    cluster.wait_ready()
    with cluster[0].conn() as c:
        for i, (server, disk) in enumerate(zip(cluster, disks)):
            assert c("SET", f"multi:{i}", i) == "OK"
            fill_stores([server], [disk], "multi")
            if i < 2:  # The first server must learn which replicas still accept writes.
                wait_until(lambda: c("SET", "multi:more", "1") == "OK")
        wait_until(lambda: c("SET", "multi:more", "1").startswith("FULL "))
        for i in range(3):
            assert c("GET", f"multi:{i}") == b"%d" % i
            assert c("DEL", f"multi:{i}") == 1
        for disk in disks:
            disk.order(0)
        wait_until(lambda: c("SET", "multi:more", "1") == "OK")
    cluster.wait_equal_digests("multi")
