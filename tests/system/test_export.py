# SPDX-License-Identifier: Apache-2.0
"""`sennit export` writes files that real Redis and Valkey servers load with the same data."""
import json
import os
import resource
import signal
import subprocess
import threading

import pytest

from cluster import SENNIT, Cluster, run, wait_until
from redis_data import FAR, contents, differences, differing, fill, load_library, run_all
from redis_servers import DEBIAN, Redis


def export(server, *args, code=0, **options):
    done = run("export", "--server", f"127.0.0.1:{server.port}", *args, timeout=120, **options)
    assert done.returncode == code, done.stderr
    return done


def keys_by_database(redis):
    with redis.conn() as c:
        return {int(line[2:line.index(b":")]): c("SELECT", line[2:line.index(b":")])
                and sorted(c("KEYS", "*")) for line in c("INFO", "keyspace").split()[2:]}


@pytest.fixture(scope="module")
def filled():
    """A server with every type, and its data. Large collections have several parts in a backup."""
    with Cluster(1) as cluster, cluster[0].conn() as c:
        fill(c, many=4500)
        # These groups and consumers end in the middle of parts.
        run_all(c, [("XGROUP", "CREATE", "stream-many", "second", 0),
                    *[("XREADGROUP", "GROUP", "second", f"c{i % 3}", "COUNT", 700, "STREAMS",
                       "stream-many", ">") for i in range(6)]])
        load_library(c)
        yield cluster[0], contents(c)


@pytest.fixture
def server(one):
    yield one[0]
    assert one[0].ask("FLUSHALL") == "OK"


@pytest.mark.long_except("redis-7.0-redis-7.0", "redis-8.8-redis-7.4", "valkey-9.1-valkey-9")
@pytest.mark.parametrize("release,format_", [
    (DEBIAN, "redis-7.0"), ("redis-8.8", "redis-7.0"), ("valkey-9.1", "redis-7.0"),
    ("redis-7.4", "redis-7.4"), ("redis-8.8", "redis-7.4"), ("valkey-9.1", "valkey-9")])
def test_every_type_arrives(filled, tmp_path, release, format_):
    source, expected = filled
    is_old = format_ == "redis-7.0"
    done = export(source, tmp_path / "a.rdb", "--json", "--format", format_,
                  *["--drop-field-ttls"] * is_old)
    result = json.loads(done.stdout)
    assert (result["keys"], result["without_field_ttls"]) == (len(expected), 2 * is_old)
    assert ("hashes that lost their field TTLs: 2" in done.stderr) == is_old
    assert ("lost the time `inactive`" in done.stderr) == is_old
    assert os.listdir(tmp_path) == ["a.rdb"]
    assert os.stat(tmp_path / "a.rdb").st_mode & 0o077 == 0
    with Redis(release, "--sanitize-dump-payload", "yes", load=tmp_path / "a.rdb") as redis:
        with redis.conn() as c:
            assert [(key, what) for key, what in differing(expected, contents(c))
                    if not (is_old and what.startswith(("field TTLs", "active-time")))] == []
            assert c("FCALL", "filled", 0) == b"here"


def test_field_ttls_need_a_decision(filled, tmp_path):
    error = export(filled[0], tmp_path / "a.rdb", code=1).stderr
    assert "key 'hash-ttl-" in error and "--drop-field-ttls" in error and "valkey-9" in error
    assert os.listdir(tmp_path) == []


def test_a_stream_that_would_crash_valkey_needs_a_decision(server, tmp_path):
    server.ask("XADD", "s\x1b", "1-0", "f", "x" * 16378)
    assert "key 's\\x1b' is a stream" in export(server, tmp_path / "a.rdb", code=1).stderr
    export(server, tmp_path / "a.rdb", "--old-stream-encoding")
    with Redis(DEBIAN, load=tmp_path / "a.rdb") as redis:
        assert redis.ask("XREVRANGE", "s\x1b", "+", "-") == [[b"1-0", [b"f", b"x" * 16378]]]


def test_every_mode_and_database(make_cluster, tmp_path):
    s = make_cluster(1)[0]
    with s.conn() as c:
        for mode in ("primary", "multi", "paxos"):
            run_all(c, [("KEYSPACE", "CREATE", mode, "MODE", mode, "SHARDS", 2)])
            run_all(c, [("SET", f"{mode}:s", "v", "PXAT", FAR), ("INCRBY", f"{mode}:n", 5),
                        ("RPUSH", f"{mode}:l", "b", "a"), ("SADD", f"{mode}:set", 1, "x"),
                        ("HSET", f"{mode}:h", "f", "v"), ("ZADD", f"{mode}:z", 1.5, "m")])
        run_all(c, [("KEYSPACE", "CREATE", "cache", "MODE", "primary")])
        run_all(c, [("SET", "cache:a", 1), ("SET", "{cache:tag}", 2), ("SET", "a", 3),
                    ("LOCK", "ACQUIRE", "held", 600000), ("ACL", "SETUSER", "app")])
        run_all(c, [("SELECT", 3), ("SET", "three", 3), ("SELECT", 0)])
        done = export(s, tmp_path / "a.rdb")
        assert "exported: 22 keys" in done.stdout
        assert "locks (LOCK ACQUIRE) that are not exported: 1" in done.stderr
        assert "users are not exported" in done.stderr
        with Redis(DEBIAN, load=tmp_path / "a.rdb") as redis, redis.conn() as r:
            assert differences(c, r) == []
            assert keys_by_database(redis)[3] == [b"three"]

        run_all(c, [("KEYSPACE", "FLUSH", mode) for mode in ("primary", "paxos")])
        export(s, tmp_path / "b.rdb", "--db", "1=cache", "--db", "20=3", "--db", "2=multi")
        with Redis(DEBIAN, "--databases", 21, load=tmp_path / "b.rdb") as redis:
            assert keys_by_database(redis) == {0: [b"a", b"{cache:tag}"], 1: [b"a"], 20: [b"three"],
                                               2: [b"h", b"l", b"n", b"s", b"set", b"z"]}
        assert "would mix" in export(s, tmp_path / "c.rdb", "--db", "0=cache", code=1).stderr
        assert "no such keyspace" in export(s, tmp_path / "c.rdb", "--db", "1=no", code=1).stderr

        run_all(c, [("KEYSPACE", "CREATE", "cart", "MODE", "multi", "CONFLICT", "siblings")])
        run_all(c, [("VSET", "cart:1", "", value) for value in ("x" * 300000, "y", "latest")])
        error = export(s, tmp_path / "c.rdb", code=1).stderr
        assert "key 'cart:1' has concurrent values" in error
        assert "latest sibling: 1" in export(s, tmp_path / "c.rdb", "--latest-sibling").stderr
        with Redis(DEBIAN, load=tmp_path / "c.rdb") as redis:
            assert redis.ask("GET", "cart:1") == b"latest"


@pytest.mark.parametrize("options", [(), ("CONFLICT", "lww")], ids=["crdt", "lww"])
def test_save_writes_the_winner_of_concurrent_writes(make_cluster, options):
    cluster = make_cluster(3, partitions=True)
    assert cluster[0].ask("KEYSPACE", "CREATE", "m", "MODE", "multi", *options) == "OK"
    cluster.wait_ready()
    for s in cluster.servers:
        cluster.wait_writes(s, f"m:{s.name}")
    cluster.isolate(cluster[2])
    for n, s in enumerate(cluster.servers):
        with s.conn() as c:
            run_all(c, [("SET", "m:text", s.name), ("SET", "m:count", 10 * n), ("INCR", "m:count")])
    cluster.heal()
    cluster.wait_ready()
    cluster.wait_equal_digests("m")
    with cluster[0].conn(timeout=60) as c:
        assert c("SAVE") == "OK"
        with Redis(DEBIAN, load=f"{cluster[0].data}/dump.rdb") as redis, redis.conn() as r:
            assert differences(c, r) == []


def test_expired_keys_and_fields_are_left_out(server, tmp_path):
    with server.conn() as c:
        # A mirror keeps expired data until its import deletes the data.
        run_all(c, [("KEYSPACE", "CREATE", "m", "MODE", "raft", "MIRROR", "yes"),
                    ("CLIENT", "IMPORT", "ON"), ("SET", "m:key", "v", "PXAT", 1000),
                    ("HSET", "m:some", "a", 1, "b", 2), ("HSET", "m:all", "a", "x" * 2_000_000),
                    *[("HPEXPIREAT", key, 1000, "FIELDS", 1, "a") for key in ("m:some", "m:all")]])
    try:
        assert "1 keys" in (out := export(server, tmp_path / "a.rdb").stdout)
        assert "2 skipped as expired" in out
    finally:
        assert server.ask("KEYSPACE", "ALTER", "m", "MIRROR", "no") == "OK"
    with Redis(DEBIAN, load=tmp_path / "a.rdb") as redis:
        assert (redis.ask("DBSIZE"), redis.ask("HGETALL", "m:some")) == (1, [b"b", b"2"])


@pytest.mark.long
@pytest.mark.parametrize("release,format_", [
    (DEBIAN, "redis-7.0"), ("redis-8.8", "redis-7.4"), ("valkey-9.1", "valkey-9")])
def test_import_and_export_are_a_round_trip(make_cluster, tmp_path, release, format_):
    s = make_cluster(1)[0]
    assert s.ask("KEYSPACE", "CREATE", "cache", "MODE", "primary", "SHARDS", 3) == "OK"
    with Redis(release) as source, source.conn(timeout=60) as a:
        for database in (0, 1):
            a("SELECT", database)
            fill(a)
        done = run("import", "--server", f"127.0.0.1:{s.port}", "--db", "1=cache", source.save())
        assert done.returncode == 0, done.stderr
        export(s, tmp_path / "a.rdb", "--db", "1=cache", "--format", format_)
        with Redis(release, load=tmp_path / "a.rdb") as back, back.conn() as b:
            for database in (0, 1):
                assert a("SELECT", database) == b("SELECT", database)
                assert differences(a, b) == []
        # The import also reads the file, and finds that every key is unchanged.
        done = run("import", "--server", f"127.0.0.1:{s.port}", "--db", "1=cache",
                   tmp_path / "a.rdb")
        assert "imported: 0 keys" in done.stdout, done.stderr


def test_a_backup_is_converted_without_a_server_and_verified(server, tmp_path):
    server.ask("SET", "a", "some value")
    assert run("backup", "--server", f"127.0.0.1:{server.port}", tmp_path / "b").returncode == 0
    server.ask("SET", "a", "later")
    export(server, "--backup", tmp_path / "b", tmp_path / "a.rdb")
    with Redis(DEBIAN, load=tmp_path / "a.rdb") as redis:
        assert redis.ask("GET", "a") == b"some value"
    for shard in (tmp_path / "b").glob("shard-*"):
        shard.write_bytes(shard.read_bytes().replace(b"some", b"same"))
    error = export(server, "--backup", tmp_path / "b", tmp_path / "c.rdb", code=1).stderr
    assert "is corrupt" in error
    assert sorted(os.listdir(tmp_path)) == ["a.rdb", "b"]


def test_an_existing_file_survives_failures(server, tmp_path):
    path = tmp_path / "a.rdb"
    path.write_text("old")
    assert "--overwrite" in export(server, path, code=1).stderr
    assert "not a regular file" in export(server, tmp_path, "--overwrite", code=1).stderr
    assert "No such file" in export(server, tmp_path / "no" / "a.rdb", code=1).stderr

    server.ask("SET", "a", "x" * 3_000_000)
    assert run("backup", "--server", f"127.0.0.1:{server.port}", tmp_path / "b").returncode == 0
    for source in ([], ["--backup", tmp_path / "b"]):
        error = export(server, path, "--overwrite", *source, code=1, preexec_fn=lambda:
                       resource.setrlimit(resource.RLIMIT_FSIZE, (2_000_000, 2_000_000))).stderr
        assert "File too large" in error and "a.rdb was not written" in error
    assert (sorted(os.listdir(tmp_path)), path.read_text()) == (["a.rdb", "b"], "old")

    os.rename(tmp_path / "b", tmp_path / "a.rdb.partial")
    assert "is in the way" in export(server, path, "--overwrite", code=1).stderr
    os.rename(tmp_path / "a.rdb.partial", tmp_path / "b")
    assert run("backup", "--verify", tmp_path / "b").returncode == 0
    export(server, path, "--overwrite")
    assert path.read_bytes().startswith(b"REDIS0010")


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_an_interrupted_export_leaves_no_file(server, tmp_path, number):
    path = tmp_path / "a.rdb"
    server.pause()
    try:
        process = subprocess.Popen([SENNIT, "export", "--server", f"127.0.0.1:{server.port}", path])
        # The export connects after it has prepared its directory.
        wait_until(lambda: any("socket" in os.readlink(entry.path)
                               for entry in list(os.scandir(f"/proc/{process.pid}/fd"))[3:]))
        assert "is in the way" in export(server, path, code=1).stderr
        process.send_signal(number)
        assert process.wait(10) == -number
    finally:
        server.resume()
    assert os.listdir(tmp_path) == ["a.rdb.partial"] * (number == signal.SIGKILL)
    export(server, path)
    assert os.listdir(tmp_path) == ["a.rdb"]


@pytest.mark.long
def test_transactions_are_exported_whole(three, tmp_path):
    with three[0].conn() as c:
        run_all(c, [("KEYSPACE", "CREATE", "bank", "MODE", "raft", "SHARDS", 4)])
    accounts, stop = [f"bank:{i}" for i in range(8)], threading.Event()

    def write():
        with three[1].conn() as c:
            while not stop.is_set():
                c.transaction(*[("INCR", key) for key in accounts])

    writer = threading.Thread(target=write)
    writer.start()
    try:
        wait_until(lambda: three[0].ask("GET", accounts[0]))
        for _ in range(5):
            export(three[2], tmp_path / "a.rdb", "--overwrite")
            with Redis(DEBIAN, load=tmp_path / "a.rdb") as redis:
                value, = set(redis.ask("MGET", *accounts))
                assert int(value) > 0
    finally:
        stop.set()
        writer.join()


@pytest.mark.long
def test_memory_does_not_grow_with_a_value(server, tmp_path):
    n = 300_000
    with server.conn(timeout=120) as c:
        run_all(c, [("SET", "string", "x" * 60_000_000), ("RPUSH", "list", "y" * 60_000_000)])
        run_all(c, (("HSET", "hash", i, "v" * 200) for i in range(n)))
        run_all(c, (("XADD", "stream", "*", "f", "v" * 200) for _ in range(n)))
        run_all(c, [("HPEXPIREAT", "hash", FAR, "FIELDS", 1, 7),
                    ("XGROUP", "CREATE", "stream", "g", 0)])
        for i in range(30):
            run_all(c, [("XREADGROUP", "GROUP", "g", i % 2, "COUNT", 10000,
                         "STREAMS", "stream", ">")])
    done = subprocess.run(["/usr/bin/time", "-f", "%M", SENNIT, "export", "--format", "valkey-9",
                           "--server", f"127.0.0.1:{server.port}", tmp_path / "a.rdb"],
                          capture_output=True, text=True, check=True)
    print(done.stdout, done.stderr)
    assert int(done.stderr.split()[-1]) < 40_000
    with Redis("valkey-9.1", load=tmp_path / "a.rdb") as redis:
        for command in (("STRLEN", "string"), ("HLEN", "hash"), ("XLEN", "stream"),
                        ("XPENDING", "stream", "g"), ("HPEXPIRETIME", "hash", "FIELDS", 2, 7, 8)):
            assert redis.ask(*command) == server.ask(*command)
