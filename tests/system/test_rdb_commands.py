# SPDX-License-Identifier: Apache-2.0
"""SAVE, BGSAVE, LASTSAVE and `redis-cli --rdb`, as the backup scripts of Redis use them."""
import json
import os
import re
import shutil
import subprocess
import threading

import pytest

import redis_data
from cluster import wait_until
from redis_data import FAR, differences, run_all
from redis_servers import ALL, DEBIAN, Redis, program_of
from test_full import small_disk  # noqa: F401
from wire import Closed, table

STARTED = "Background saving started"
BUSY = "ERR Background save already in progress"
LARGE_BYTES = 10 << 20  # More than all buffers between the export and a client.


@pytest.fixture
def server(make_cluster):
    return make_cluster(1)[0]


def redis_cli(server, *args, release=DEBIAN):
    program = re.sub("-server$", "-cli", program_of(release))
    return subprocess.run([program, "-p", str(server.port), *server.tls_cli_flags, *map(str, args)],
                          capture_output=True, timeout=120)


def download(server, path, *args, **options):
    done = redis_cli(server, *args, "--rdb", path, **options)
    assert done.returncode == 0, done.stderr
    return path


def saved_file(server):
    settings = table(server.ask("CONFIG", "GET", "dir", "dbfilename"))
    return os.path.join(settings["dir"], settings["dbfilename"])


def wait_for_save(server):
    wait_until(lambda: server.info()["rdb_bgsave_in_progress"] == "0", 60)
    return server.info()


def leftovers(server):
    return [name for name in os.listdir(server.data) if ".rdb" in name and name != "dump.rdb"]


def read_header(path):
    with open(path, "rb") as f:
        return f.read(9)


def fill_large(server, size=LARGE_BYTES):
    with server.conn() as c:
        run_all(c, [("SET", f"large{i}", os.urandom(1 << 20)) for i in range(size >> 20)])


def begin_sync(c):
    """Sends SYNC, and returns the size of the file."""
    c.send("SYNC")
    line = c._line().lstrip(b"\n")
    assert line.startswith(b"$"), line
    return int(line[1:])


def read_until_closed(c):
    with pytest.raises((Closed, ConnectionError)):
        while True:
            c._more()
    return bytes(c.buf[c.at:])


def start_held_save(server):
    """Starts a save that CLIENT PAUSE keeps from finishing."""
    with server.conn() as c:
        assert c.pipeline([("BGSAVE",), ("CLIENT", "PAUSE", 600_000)]) == [STARTED, "OK"]
    wait_until(lambda: leftovers(server) == ["dump.rdb.partial"])


# ---- the usual scripts ----

def test_a_script_polls_lastsave_and_copies_the_file(server):
    with server.conn() as c:
        redis_data.fill(c, many=300)
        assert redis_data.load_library(c) and c("LASTSAVE") == 0
        replies = c.pipeline([("SET", "last", 1), ("BGSAVE", "SCHEDULE"), ("BGSAVE",), ("SAVE",),
                              ("LASTSAVE",), ("INFO", "persistence")])
        assert replies[1:5] == [STARTED, BUSY, BUSY, 0]
        assert b"rdb_bgsave_in_progress:1" in replies[5]
        wait_until(lambda: c("LASTSAVE") != 0, 60)
        info = server.info()
        assert (info["rdb_bgsave_in_progress"], info["rdb_last_bgsave_status"]) == ("0", "ok")
        assert int(info["rdb_last_save_time"]) == c("LASTSAVE") and info["rdb_saves"] == "1"
        assert leftovers(server) == [] and c("BGSAVE", "NOW") == "ERR syntax error"
        with Redis("redis-8.8", load=saved_file(server)) as redis, redis.conn() as r:
            assert differences(c, r) == [] and r("FCALL", "filled", 0) == b"here"


def test_bgsave_in_a_transaction_saves_its_writes(server):
    with server.conn() as c:
        assert c.transaction(("SET", "k", "in-the-file"), ("BGSAVE",)) == ["OK", STARTED]
    assert wait_for_save(server)["rdb_last_bgsave_status"] == "ok"
    with open(saved_file(server), "rb") as file:
        assert b"in-the-file" in file.read()


def test_lastsave_changes_only_with_the_file(make_cluster):
    cluster = make_cluster(1)
    server, times = cluster[0], []
    for _ in range(3):
        assert server.ask("SAVE") == "OK"
        times.append(server.ask("LASTSAVE"))
    assert times[0] < times[1] < times[2]
    before = os.stat(saved_file(server))

    # Redis cannot store siblings.
    with server.conn() as c:
        run_all(c, [("KEYSPACE", "CREATE", "cart", "MODE", "multi", "CONFLICT", "siblings"),
                    ("VSET", "cart:1", "", "x"), ("VSET", "cart:1", "", "y")])
    assert server.ask("BGSAVE") == STARTED
    info = wait_for_save(server)
    assert info["rdb_last_bgsave_status"] == "err" and "siblings" in info["rdb_last_bgsave_error"]
    assert "RDB save failed: key 'cart:1'" in server.log_text()
    assert "siblings" in server.ask("SAVE")
    done = redis_cli(server, "--rdb", "-")
    assert done.returncode != 0 and b"siblings" in done.stderr and done.stdout == b""
    assert server.ask("LASTSAVE") == times[2] and leftovers(server) == []
    assert os.stat(saved_file(server)).st_ino == before.st_ino

    server.kill9()
    cluster.restart(server)
    assert server.ask("LASTSAVE") == times[2]
    assert server.ask("KEYSPACE", "DROP", "cart") == "OK" and server.ask("SAVE") == "OK"
    assert server.info()["rdb_last_bgsave_status"] == "ok"


@pytest.mark.parametrize("release", ALL)
@pytest.mark.long_except("redis-6.2", "redis-8.8")
def test_each_redis_cli_downloads_a_file_that_its_server_loads(one, tmp_path, release):
    with one[0].conn() as c:
        run_all(c, [("FLUSHALL",), ("FUNCTION", "FLUSH")])
        redis_data.fill(c, streams=release != "redis-6.2", field_ttls=False, many=300)
        if release == DEBIAN:  # Redis 7.0 has no active times of consumers.
            run_all(c, [("DEL", key) for key in c("KEYS", "stream-*")])
        path = download(one[0], tmp_path / "a.rdb", release=release)
        with Redis(release, load=path) as redis, redis.conn() as r:
            assert differences(c, r) == []
        if release == "redis-6.2":
            return
        assert redis_data.load_library(c)
        assert redis_cli(one[0], "--functions-rdb", path, release=release).returncode == 0
        with Redis(release, load=path) as redis:
            assert redis.ask("DBSIZE") == 0 and redis.ask("FCALL", "filled", 0) == b"here"
    assert one[0].ask("LASTSAVE") == 0 and leftovers(one[0]) == []


@pytest.mark.long
def test_a_setting_chooses_the_format_of_valkey(make_cluster, tmp_path):
    server = make_cluster(1, args=["--rdb-format", "valkey-9"])[0]
    with server.conn() as c:
        run_all(c, [("HSET", "h", "f", 1), ("HPEXPIREAT", "h", FAR, "FIELDS", 1, "f")])
    assert read_header(download(server, tmp_path / "a.rdb")) == b"VALKEY080"
    with Redis("valkey-9.1", load=tmp_path / "a.rdb") as valkey:
        assert valkey.ask("HPEXPIRETIME", "h", "FIELDS", 1, "f") == [FAR]


@pytest.mark.slow
def test_any_server_of_a_secure_cluster_has_a_consistent_file(make_cluster, tmp_path):
    cluster = make_cluster(3, tls="mutual", args=["--io-threads", "2"])
    accounts = [f"bank:{i}" for i in range(12)]
    with cluster[0].conn() as c:
        run_all(c, [("KEYSPACE", "CREATE", "bank", "MODE", "raft", "SHARDS", 4, "REPLICAS", 1)])
        cluster.wait_metadata()
        wait_until(lambda: c("MSET", *[x for name in accounts for x in (name, 0)]) == "OK")
    fill_large(cluster[0], 3 << 20)
    done = threading.Event()

    def increment_all():
        with cluster[0].conn() as c:
            while not done.is_set():
                c.transaction(*[("INCR", name) for name in accounts])
    writer = threading.Thread(target=increment_all)
    writer.start()
    try:
        assert cluster[1].ask("SAVE") == "OK"
        paths = [saved_file(cluster[1]), download(cluster[2], tmp_path / "a.rdb")]
    finally:
        done.set()
        writer.join()
    for path in paths:
        with Redis(DEBIAN, load=path) as redis:
            assert redis.ask("DBSIZE") == 15 and len(set(redis.ask("MGET", *accounts))) == 1


# ---- who may have the data ----

def test_sync_needs_all_keys_and_is_audited(make_cluster, tmp_path):
    audit = tmp_path / "audit"
    server = make_cluster(1, args=["--audit-file", audit, "--audit-events", "admin"])[0]
    fill_large(server)
    with server.conn() as c:
        run_all(c, [("ACL", "SETUSER", "some", "on", ">p", "+sync", "+replconf", "~large1*"),
                    ("ACL", "SETUSER", "all", "on", ">p", "+sync", "%R~*")])
    denied = redis_cli(server, "--user", "some", "--pass", "p", "--rdb", "-")
    assert denied.returncode != 0 and b"NOPERM" in denied.stderr and denied.stdout == b""
    download(server, tmp_path / "a.rdb", "--user", "all", "--pass", "p")
    with server.conn(user="all", password="p", receive_bytes=4096) as c:
        size = begin_sync(c)
        assert server.ask("ACL", "SETUSER", "all", "resetkeys") == "OK"
        wait_until(lambda: "may no longer run SYNC" in server.log_text())
        assert len(read_until_closed(c)) < size

    def results():
        lines = map(json.loads, audit.read_text().splitlines())
        return [(x["user"], x["result"] == "ok") for x in lines
                if (x["event"], x.get("command")) == ("admin", "sync")]
    wait_until(lambda: results() == [("some", False), ("all", True), ("all", False)])


def test_a_redis_replica_is_refused_and_keeps_its_data(one):
    for handshake in (("REPLCONF", "listening-port", 1), ("PSYNC", "?", -1)):
        with one[0].conn() as c:
            assert c.pipeline([handshake, ("SYNC",)])[1].code == "NOMASTERLINK"
    with Redis(DEBIAN) as redis:
        assert redis.ask("SET", "own", 1) == "OK"
        assert redis.ask("REPLICAOF", "127.0.0.1", one[0].port) == "OK"
        wait_until(lambda: "can't replicate from sennit" in redis.log_text())
        assert redis.ask("KEYS", "*") == [b"own"]


# ---- failures ----

@pytest.mark.long
def test_a_client_that_does_not_read_uses_little_memory_and_delays_no_save(server):
    fill_large(server)
    with server.conn(receive_bytes=4096) as slow, server.conn(timeout=60) as second:
        size = begin_sync(slow)
        second.send("SYNC")
        assert second.sock.recv(1) == b"\n" and server.ask("SAVE") == "OK"
        assert int(server.info()["mem_clients_normal"]) < 4 << 20
        slow.close()
        assert second._line().lstrip(b"\n") == b"$%d" % size
        assert len(read_until_closed(second)) == size
    assert "RDB transfer cancelled" in server.log_text() and leftovers(server) == []


@pytest.mark.parametrize("how", ["terminate", "kill9"])
def test_an_export_ends_with_its_server(server, how):
    start_held_save(server)
    getattr(server, how)()
    wait_until(lambda: leftovers(server) == [])
    assert not os.path.exists(os.path.join(server.data, "dump.rdb"))


@pytest.mark.long
def test_a_start_removes_the_files_that_a_power_failure_has_left(make_cluster):
    cluster = make_cluster(1)
    assert cluster[0].terminate() == 0
    for name in ("dump.rdb.partial", "sync.rdb.partial"):
        os.mkdir(os.path.join(cluster[0].data, name), 0o1700)
        open(os.path.join(cluster[0].data, name, "export.rdb"), "w").close()
    cluster.restart(cluster[0])
    wait_until(lambda: leftovers(cluster[0]) == [])


@pytest.mark.long
def test_without_an_admin_socket_the_error_says_what_to_do(make_cluster):
    cluster = make_cluster(1)
    assert cluster[0].terminate() == 0
    os.mkdir(os.path.join(cluster[0].data, "admin.sock"))
    cluster.restart(cluster[0])
    for command in ("BGSAVE", "SAVE", "SYNC"):
        assert "no admin socket" in cluster[0].ask(command)
    assert cluster[0].info()["rdb_last_bgsave_status"] == "err"


@pytest.mark.long
def test_an_export_leaves_disk_space_for_the_server(make_cluster, small_disk):  # noqa: F811
    disk = small_disk(600)
    server = make_cluster(1, directory=disk)[0]
    fill_large(server, 140 << 20)
    assert "disk is too full" in server.ask("SAVE")
    assert "disk is too full" in redis_cli(server, "--rdb", "-").stderr.decode()
    assert leftovers(server) == [] and shutil.disk_usage(disk).free > 0
    assert server.ask("SET", "a", 1) == "OK" and "No space" not in server.log_text()
