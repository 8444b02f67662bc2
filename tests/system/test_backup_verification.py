# SPDX-License-Identifier: Apache-2.0
"""A continuous backup reports success only after it has stored and checked its data."""
import contextlib
import itertools
import os
import random
import re
import signal
import socket
import threading
import time

import pytest

from cluster import wait_until
from continuous_backup import (FAR_MS, PATIENCE_S, Follower, contents, flip, moment, registration,
                               restored, write)
from s3_servers import S3Proxy, S3Server, error
from test_cluster_jobs import wait_job, wait_status
from test_full import small_disk  # noqa: F401 (a fixture)

MODES = ["raft", "primary", "multi", "paxos"]
OFTEN = ("--verify-every", "1s", "--verify-rate", "0")


def encrypted(tmp_path):
    (tmp_path / "key").write_text("5a" * 32)
    return "--key-file", tmp_path / "key"


def results(follower):
    """Returns the generation, the equal keys and the exempt keys of each verification."""
    return [tuple(map(int, found)) for found in
            re.findall(r"full backup (\d+): verified; \D+(\d+)\D+(\d+)", follower.output())]


def wait_for_verification(server, follower, after_ms=0):
    """Waits until the cluster shows a verification that began after this time."""
    try:
        wait_until(lambda: registration(server, follower.path).get(b"verified_ms", 0) > after_ms,
                   PATIENCE_S)
    except AssertionError:
        pytest.fail(follower.output())


def wait_for_problem(server, path, text):
    wait_until(lambda: text in registration(server, path).get(b"problem", b""), PATIENCE_S,
               every_s=0.01)


class LyingProxy:
    """Forwards connections to a server, and replaces the texts in `lies` in its replies. A backup
    through the proxy has valid checksums and wrong contents."""

    def __init__(self, server):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port, self.target, self.lies = self.listener.getsockname()[1], server.port, {}
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                near = self.listener.accept()[0]
                far = socket.create_connection(("127.0.0.1", self.target))
                for args in (near, far, False), (far, near, True):
                    threading.Thread(target=self.pump, args=args, daemon=True).start()

    def pump(self, source, sink, is_reply):
        address = {b":%d" % self.target: b":%05d" % self.port}
        with contextlib.suppress(OSError), source:
            while data := source.recv(1 << 20):
                for old, new in (address | self.lies).items() if is_reply else ():
                    data = data.replace(old, new)
                sink.sendall(data)
            sink.shutdown(socket.SHUT_RDWR)


def every_type(k, mode, suffix):
    """Returns commands that create keys of every type and form, and the number of those keys."""
    k, rng = f"{k}:{suffix}", random.Random(suffix)
    commands = [
        f"SET {k}string x PXAT {FAR_MS}", ("SET", f"{k}empty", ""), f"INCRBY {k}counter 5",
        f"PFADD {k}hll a b", f"SETBIT {k}bits 100 1", ("SET", f"{k}long", rng.randbytes(300000)),
        f"SETRANGE {k}long 200000 changed", f"HSET {k}hash b 1 a 2 c 3", f"HINCRBY {k}hash a 2",
        f"HDEL {k}hash b", f"HPEXPIREAT {k}hash {FAR_MS} FIELDS 1 a", f"SADD {k}set x y z",
        f"SREM {k}set y", f"PEXPIREAT {k}set {FAR_MS}", f"ZADD {k}zset 1 a 2 b 3 c",
        f"ZINCRBY {k}zset 5 a", f"ZREMRANGEBYSCORE {k}zset 2 2", f"GEOADD {k}geo 13 38 p",
        ("RPUSH", f"{k}list", *range(6000)), f"LINSERT {k}list BEFORE 7 x", f"LPOP {k}list",
        f"LTRIM {k}list 2 -3", f"PEXPIREAT {k}list {FAR_MS}", f"XADD {k}stream * f v",
        f"XADD {k}stream * g w", f"XGROUP CREATE {k}stream group 0",
        f"XREADGROUP GROUP group reader COUNT 1 STREAMS {k}stream >",
        f'JSON.SET {k}json $ {{"a":[1,2],"b":{{"c":"d"}},"n":1}}', f"JSON.ARRAPPEND {k}json $.a 3",
        f"JSON.NUMINCRBY {k}json $.n 2", f"JSON.DEL {k}json $.b.c",
        f"SET {k}deleted 1", f"DEL {k}deleted", f"SET {k}expired 1 PX 1",
        f"SADD {k}expired_set 1", f"PEXPIRE {k}expired_set 1"]
    if mode == "paxos":  # This mode has no streams.
        return [c for c in commands if c[0] != "X"], 12
    if "siblings" in mode:
        return commands + [("VSET", f"{k}both", "", "x"), ("VSET", f"{k}both", "", "y")], 14
    return commands, 13


@pytest.mark.parametrize("mode, has_key", [("raft", True), ("multi", False), *(
    pytest.param(*case, marks=pytest.mark.slow)
    for case in (("primary", False), ("multi CONFLICT siblings", True), ("paxos", True)))])
def test_every_key_of_the_full_backup_and_its_changes_is_compared(
        make_cluster, tmp_path, mode, has_key):
    server = make_cluster(1)[0]
    before, n_keys = every_type("k", mode, "a")
    write(server, f"KEYSPACE CREATE k MODE {mode} SHARDS 2", *before)
    work_dir = tmp_path / "work"
    work_dir.mkdir()
    with Follower(server, tmp_path / "backup", *OFTEN, *encrypted(tmp_path) * has_key,
                  env=os.environ | {"TMPDIR": str(work_dir)}) as follower:
        wait_for_verification(server, follower)
        write(server, *every_type("k", mode, "b")[0])
        wait_for_verification(server, follower, moment(server) + 1000)
        follower.stop()
    assert results(follower)[-1] == (1, 2 * n_keys, 0), follower.output()
    assert "warning" not in follower.output() and not list(work_dir.iterdir())


@pytest.mark.parametrize("mode, command, old, new", [
    ("raft", "SET k:key right", b"right", b"wrong"),
    pytest.param("primary", f"SET k:key 1 PXAT {FAR_MS}", b"\0" + FAR_MS.to_bytes(8, "little")[1:] +
                 b"\0\x011", b"\1" + FAR_MS.to_bytes(8, "little")[1:] + b"\0\x011",
                 marks=pytest.mark.slow, id="ttl"),
    pytest.param("multi", "HSET k:key a right", b"right", b"wrong", marks=pytest.mark.slow),
    pytest.param("paxos", "RPUSH k:key a right", b"right", b"wrong", marks=pytest.mark.slow)])
def test_wrong_contents_are_reported_and_replaced(make_cluster, tmp_path, mode, command, old, new):
    server, path = make_cluster(1)[0], tmp_path / "backup"
    write(server, f"KEYSPACE CREATE k MODE {mode}", "SET k:other 1")
    proxy = LyingProxy(server)
    with proxy.listener, Follower(proxy, path, *OFTEN) as follower:
        follower.wait_past(0)
        proxy.lies = {old: new}
        write(server, command)
        follower.wait_past(moment(server))
        proxy.lies = {}
        wait_for_problem(server, path, b"full backup 1 differs from the cluster in keyspace k")
        wait_until(lambda: (2, 2, 0) in results(follower), PATIENCE_S)
        wait_until(lambda: registration(server, path)[b"state"] == b"running", PATIENCE_S)
        follower.stop()
    assert restored(server, path, "k") == contents(server, "k")


LIBRARY = "#!lua name=lib\nredis.register_function('f', function() return 'right' end)"


@pytest.mark.parametrize("command, old, new, part", [
    (("FUNCTION", "LOAD", LIBRARY), b"right", b"wrong", "function library lib"),
    pytest.param(("FUNCTION", "LOAD", LIBRARY), b"function/", b"functian/", "function library lib",
                 marks=pytest.mark.slow),
    pytest.param("ACL SETUSER app on ~right", b"right", b"wrong", "the users",
                 marks=pytest.mark.slow),
    pytest.param("KEYSPACE ALTER k MAXMEMORY 77777777 EVICT lru", b"77777777", b"77777778",
                 "the options of keyspace k", marks=pytest.mark.slow)],
    ids=["code", "lost", "users", "options"])
def test_a_wrong_catalog_is_reported_and_replaced(make_cluster, tmp_path, command, old, new, part):
    server, path = make_cluster(1)[0], tmp_path / "backup"
    write(server, "KEYSPACE CREATE k MODE raft", "SET k:key 1")
    proxy = LyingProxy(server)
    with proxy.listener, Follower(proxy, path, *OFTEN) as follower:
        follower.wait_past(0)
        proxy.lies = {old: new}
        write(server, command)
        follower.wait_past(moment(server))
        proxy.lies = {}
        wait_for_problem(server, path, b"backup 1 differs from the cluster in " + part.encode())
        wait_until(lambda: (2, 1, 0) in results(follower), PATIENCE_S)


@pytest.mark.parametrize("denied, options, is_verified", [
    ("acl|dump", (), False), *(pytest.param(*case, marks=pytest.mark.slow) for case in (
        ("function|dump", ("--no-users",), False), ("acl|dump", ("--no-users",), True),
        ("function|dump", ("--keyspace", "default"), True)))])
def test_only_an_option_excuses_missing_functions_or_users(
        make_cluster, tmp_path, denied, options, is_verified):
    server, path = make_cluster(1)[0], tmp_path / "backup"
    write(server, ("FUNCTION", "LOAD", LIBRARY), f"ACL SETUSER copier on >pw ~* +@all -{denied}")
    (tmp_path / "password").write_text("pw\n")
    with Follower(server, path, *OFTEN, *options, "--user", "copier", "--password-file",
                  tmp_path / "password") as follower:
        if is_verified:
            return wait_for_verification(server, follower)
        wait_until(lambda: b"is not verified: a restore would lack the functions or users" in
                   registration(server, path).get(b"warning", b""), PATIENCE_S)
        assert not results(follower) and not registration(server, path).get(b"verified_ms")


@pytest.mark.slow
@pytest.mark.parametrize("has_key", [False, True])
def test_a_killed_verification_leaves_nothing_readable_of_an_encrypted_backup(
        make_cluster, tmp_path, has_key):
    """The case without a key shows that the search would find the data."""
    server, work_dir, rng = make_cluster(1)[0], tmp_path / "work", random.Random(1)
    work_dir.mkdir()
    secrets = [rng.randbytes(16) for _ in range(6000)]  # No compression hides these.
    for first in range(0, len(secrets), 1000):
        a, b, c, *others = secrets[first:first + 1000]
        write(server, ("HSET", a, b, c), ("MSET", *others[1:]),
              ("SET", others[0], others[0] + rng.randbytes(3 << 20), "PXAT", FAR_MS))

    def read_files():
        return b"".join(path.read_bytes() for path in work_dir.glob("*/*"))

    def is_stopped_with_files():
        follower.process.send_signal(signal.SIGSTOP)
        os.waitpid(follower.process.pid, os.WUNTRACED)
        return len(read_files()) > 18 << 20 or follower.process.send_signal(signal.SIGCONT)

    args = server, tmp_path / "backup", *encrypted(tmp_path) * has_key
    env = os.environ | {"TMPDIR": str(work_dir)}
    with Follower(*args, *OFTEN, env=env) as follower:
        wait_for_verification(server, follower)
        wait_until(is_stopped_with_files, PATIENCE_S, every_s=0.005)
    left = read_files()
    assert any(secret in left for secret in secrets[::50] + secrets[1:8]) != has_key
    with Follower(*args, "--verify-every", "0", env=env):
        wait_until(lambda: not list(work_dir.iterdir()), PATIENCE_S)


@pytest.mark.slow
@pytest.mark.parametrize("free_kb", [0, 6000])
def test_a_full_temporary_disk_stops_only_the_verification(
        make_cluster, tmp_path, small_disk, free_kb):  # noqa: F811
    server, path, work_dir = make_cluster(1)[0], tmp_path / "backup", small_disk(64)
    write(server, "KEYSPACE CREATE k MODE raft",
          *(("SET", f"k:{i}", os.urandom(100000)) for i in range(80)))
    with open(f"{work_dir}/ballast", "wb") as ballast:
        os.posix_fallocate(ballast.fileno(), 0, (64 << 20) * (10 - bool(free_kb)) // 10
                           - (free_kb << 10))
    with Follower(server, path, *OFTEN, env=os.environ | {"TMPDIR": work_dir}) as follower:
        wait_until(lambda: b"too little free space; set TMPDIR" in
                   registration(server, path).get(b"warning", b""), PATIENCE_S)
        write(server, "SET k:later 1")
        follower.wait_past(moment(server))
        assert registration(server, path)[b"state"] == b"running" and not results(follower)
        os.remove(f"{work_dir}/ballast")
        wait_for_verification(server, follower)
        follower.stop()
    assert results(follower)[0] == (1, 81, 0) and not os.listdir(work_dir)
    assert restored(server, path, "k") == contents(server, "k")


@pytest.mark.slow
def test_a_damaged_object_of_the_clusters_own_backup_raises_an_alert(make_cluster, tmp_path):
    path = tmp_path / "backup"
    cluster = make_cluster(1, args=["--backup-to", str(path), "--backup-key-file",
                                    str(encrypted(tmp_path)[1]), *OFTEN])
    wait_job(cluster, "backup-to", lambda job: job["verified_ms"])
    flip(min((path / "full-000001").iterdir()))
    wait_status(cluster, "full backup 1 has a corrupt or missing file")


@pytest.mark.parametrize("damage, has_work_dir", [
    (flip, True), pytest.param(flip, False, marks=pytest.mark.slow),
    pytest.param(os.remove, True, marks=pytest.mark.slow)])
def test_damage_is_reported_until_a_new_backup_is_verified(
        make_cluster, tmp_path, damage, has_work_dir):
    server, path, work_dir = make_cluster(1)[0], tmp_path / "backup", tmp_path / "work"
    write(server, "KEYSPACE CREATE k MODE raft", ("SET", "k:a", os.urandom(70000)))
    if has_work_dir:
        work_dir.mkdir()
    with Follower(server, path, "--segment-size", "64kb", *OFTEN,
                  env=os.environ | {"TMPDIR": str(work_dir)}) as follower:
        if has_work_dir:
            wait_for_verification(server, follower)
        else:
            wait_until(lambda: "is not verified" in follower.output(), PATIENCE_S)
            assert not results(follower)
        damage(min((path / "full-000001").iterdir()))
        wait_for_problem(server, path, b"corrupt or missing")
        work_dir.mkdir(exist_ok=True)
        wait_until(lambda: registration(server, path)[b"state"] == b"running", PATIENCE_S)
        assert results(follower)[-1] == (2, 1, 0)
        follower.stop()
    assert restored(server, path, "k") == contents(server, "k")


@pytest.mark.slow
def test_writes_and_layout_changes_cause_no_difference(make_cluster, tmp_path):
    cluster, is_done = make_cluster(3), threading.Event()
    server = cluster[0]
    for mode in MODES:
        write(server, f"KEYSPACE CREATE {mode} MODE {mode} SHARDS 2",
              *(f"SET {mode}:still{i} 1" for i in range(50)))
    write(server, "SET moved:a 1", "RPUSH moved:b 1")

    def keep_writing():
        rng = random.Random(1)
        with cluster[1].conn(timeout=60) as c:
            for i in itertools.takewhile(lambda _: not is_done.wait(0.002), itertools.count()):
                k = f"{rng.choice(MODES)}:{rng.randrange(30)}"
                c(*rng.choice([("INCR", k), ("RPUSH", k + "l", i), ("LPOP", k + "l"), ("DEL", k),
                               ("SET", k + "t", i, "PX", 300), ("RENAME", k + "l", k + "m"),
                               ("MSET", "raft:{a}", i, "raft:{b}", i, "plain", i)]))

    writer = threading.Thread(target=keep_writing)
    with Follower(server, tmp_path / "backup", *OFTEN, *encrypted(tmp_path)) as follower:
        writer.start()
        try:
            for command in ("PING", "KEYSPACE ALTER raft SHARDS 3", "KEYSPACE FLUSH primary",
                            "KEYSPACE CREATE moved MODE raft ADOPT", "KEYSPACE DROP moved",
                            ("FUNCTION", "LOAD", LIBRARY), "FUNCTION FLUSH", "ACL SETUSER app"):
                write(server, command)
                wait_for_verification(server, follower, moment(server))
        finally:
            is_done.set()
            writer.join()
        wait_for_verification(server, follower, moment(server) + 2000)
        follower.stop()
    assert "differs" not in follower.output() and "full backup 2" not in follower.output()
    assert min(n_equal for _, n_equal, _ in results(follower)) > 100
    assert results(follower)[-1][2] == 0


@pytest.mark.slow
def test_concurrent_writes_of_every_type_are_compared(make_cluster, tmp_path):
    cluster = make_cluster(3)
    options = {"l": "CONFLICT lww", "s": "CONFLICT siblings",
               "w": "CONFLICT siblings DOCUMENTS whole"}
    write(cluster[0], *(f"KEYSPACE CREATE {k} MODE multi {o}" for k, o in options.items()))

    def write_everywhere(suffix):
        """Sends each command to all servers before any reply is read. Errors are expected."""
        with contextlib.ExitStack() as stack:
            conns = [stack.enter_context(server.conn(timeout=60)) for server in cluster]
            for k in options:
                for command in every_type(k, "multi", suffix)[0]:
                    for c in conns:
                        c.send(*(command.split() if isinstance(command, str) else command))
                    for c in conns:
                        c.read()
                cluster.wait_equal_digests(k, 3, PATIENCE_S)

    write_everywhere("a")
    with Follower(cluster[0], tmp_path / "backup", *OFTEN) as follower:
        follower.wait_past(0)
        write_everywhere("b")
        wait_for_verification(cluster[0], follower, moment(cluster[0]) + 2000)
        follower.stop()
    assert results(follower)[-1] == (1, 3 * 2 * 13, 0), follower.output()


@pytest.mark.slow
def test_keys_are_not_rebuilt_outside_their_regions(make_cluster, tmp_path):
    cluster = make_cluster(3, regions=("eu", "us", "ap"))
    write(cluster[0], "KEYSPACE CREATE near MODE raft REGIONS eu:1", "SET near:a 1",
          "KEYSPACE CREATE far MODE raft REGIONS ap:1", "SET far:a 1")
    with Follower(cluster[0], tmp_path / "backup") as follower:
        wait_for_verification(cluster[0], follower)
        warning = registration(cluster[0], follower.path)[b"warning"]
        follower.stop()
    assert results(follower) == [(1, 1, 0)] and b"far, but not compared" in warning


@pytest.mark.slow
def test_the_rate_is_limited_and_a_restart_keeps_the_schedule(make_cluster, tmp_path):
    server, path = make_cluster(1)[0], tmp_path / "backup"
    write(server, *(("SET", f"k{i}", os.urandom(100000)) for i in range(20)))
    began = time.monotonic()
    with Follower(server, path, "--verify-rate", "1mb") as follower:
        wait_for_verification(server, follower)
        assert time.monotonic() - began > 3.5  # The cluster and the job each read 2 MB.
        follower.stop()
    with Follower(server, path, "--verify-rate", "0") as follower:
        follower.wait_past(moment(server) + 3000)
        follower.stop()
    assert results(follower) == [(1, 20, 0)]


@pytest.mark.slow
def test_a_failing_job_runs_again_only_after_a_success(make_cluster, tmp_path):
    server = make_cluster(1)[0]
    with S3Server() as s3, S3Proxy(s3) as proxy:
        url = s3.url("archive")

        def follow():
            return Follower(server, url, log=tmp_path / "log", env=proxy.env())

        def next_report():
            """Waits for a report that is newer than this call."""
            ages = [registration(server, url)[b"report_age_ms"]]

            def is_new():
                ages.append(registration(server, url)[b"report_age_ms"])
                return ages[-1] < ages[-2]
            wait_until(is_new, PATIENCE_S)
            return registration(server, url)

        def refuse_segments(r):
            return error(403, "AccessDenied") if r.method == "PUT" and "segment" in r.key else None

        with follow():
            wait_until(lambda: registration(server, url).get(b"state") == b"running", PATIENCE_S)
            proxy.rule = refuse_segments
            wait_until(lambda: registration(server, url)[b"state"] == b"failing", PATIENCE_S)
        with follow():
            for _ in range(2):
                report = next_report()
                assert report[b"state"] == b"failing" and b"AccessDenied" in report[b"problem"]
            proxy.rule = lambda r: None
            wait_until(lambda: registration(server, url)[b"state"] == b"running", PATIENCE_S)
