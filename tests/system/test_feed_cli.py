# SPDX-License-Identifier: Apache-2.0
"""`sennit feed`: its lines, its cursor file, and how it ends."""
import itertools
import json
import os
import resource
import select
import signal
import subprocess

import pytest

from cluster import SENNIT, free_port, run, wait_until
from feed_process import FeedProcess, changes_of, values_of
from load import fill

numbers = itertools.count()


def create(cluster, options="MODE raft"):
    """Returns the name of a new keyspace."""
    name = f"k{next(numbers)}"
    assert cluster[0].ask("KEYSPACE", "CREATE", name, *options.split()) == "OK"
    cluster.wait_ready()
    return name


def words(server, keyspace, *options):
    return ["feed", keyspace, "--server", f"127.0.0.1:{server.port}", *map(str, options)]


def follow(server, keyspace, *options):
    return FeedProcess(SENNIT, *words(server, keyspace, *options))


def once(server, keyspace, *options):
    """Returns the entries that `sennit feed --once` prints."""
    done = run(*words(server, keyspace, "--once", *options), timeout=120)
    assert done.returncode == 0, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


def fails(server, keyspace, *options):
    """Returns the error of a run that must print no line."""
    done = run(*words(server, keyspace, "--once", *options))
    assert (done.returncode, done.stdout) == (1, ""), done.stderr
    return done.stderr


def keys_of(entries):
    return sorted(c["key"] for c in changes_of(entries) if "key" in c)


def reshard(server, keyspace, shards):
    done = run("keyspace", "alter", keyspace, "SHARDS", shards, "--server",
               f"127.0.0.1:{server.port}", timeout=120)
    assert done.returncode == 0, done.stderr


@pytest.fixture
def cursor(tmp_path):
    return tmp_path / "feed.pos"


# ---- lines ----

@pytest.mark.parametrize("mode", ["raft", "primary ACK async", "multi"])
def test_a_second_run_continues_after_the_snapshot(one, cursor, mode):
    s, k = one[0], create(one, f"MODE {mode} SHARDS 3")
    fill(s, 50, prefix=f"{k}:")
    first = once(s, k, "--cursor-file", cursor)
    assert keys_of(first) == sorted(f"{k}:{i}" for i in range(50))
    for end in ("begin", "end"):
        assert len({e["shard"] for e in first if e.get("snapshot") == end}) == 3
    assert changes_of(once(s, k, "--cursor-file", cursor)) == []

    assert s.ask("SET", f"{k}:007", 'Zoë "007"\n') == "OK"
    second = once(s, k, "--cursor-file", cursor)
    assert changes_of(second) == [
        {"op": "put", "key": f"{k}:007", "type": "string", "value": 'Zoë "007"\n'}]
    assert second[-1]["id"] in cursor.read_text().split()
    assert second[-1].get("current") is (True if mode == "multi" else None)
    assert os.listdir(cursor.parent) == [cursor.name]


def test_from_now_applies_only_without_a_cursor_file(one, cursor):
    s, k = one[0], create(one, "MODE raft SHARDS 3")
    fill(s, 10, prefix=f"{k}:old")
    assert changes_of(once(s, k, "--from", "now", "--cursor-file", cursor)) == []
    assert s.ask("MSET", *[word for i in range(10) for word in (f"{k}:{i}", i)]) == "OK"
    entries = [e for e in once(s, k, "--from", "now", "--cursor-file", cursor) if e["changes"]]
    assert keys_of(entries) == [f"{k}:{i}" for i in range(10)]
    assert len({e["txn"] for e in entries}) == 1
    assert {shard for e in entries for shard in e["shards"]} == {e["shard"] for e in entries}
    assert all(isinstance(e["time"], int) for e in entries)


def test_reshardings_keep_the_order_of_each_key_across_restarts(one, cursor):
    s, k = one[0], create(one, "MODE raft SHARDS 2")
    keys = [f"{k}:{i}" for i in range(12)]
    entries = once(s, k, "--cursor-file", cursor)
    with follow(s, k) as live, s.conn() as c:
        live.wait_snapshots(2)
        for shards in (3, 1, None):
            c.pipeline([("INCR", key) for key in keys * 5])
            if shards is not None:
                reshard(s, k, shards)
        for key in keys:
            live.wait_value(key, "15")
    entries += once(s, k, "--cursor-file", cursor)
    for found in (entries, live.entries):
        assert sum("next" in entry for entry in found) == 5
        for key in keys:
            assert values_of(found, key) == [str(n) for n in range(1, 16)]
    assert cursor.read_text().count("__feed__") == 1


@pytest.mark.long
def test_an_entry_may_be_larger_than_other_replies(one, cursor):
    s, k = one[0], create(one)
    once(s, k, "--cursor-file", cursor)
    assert s.ask("SET", f"{k}:large", b"\x01" * (12 << 20)) == "OK"  # 72 MB as JSON.
    values = values_of(once(s, k, "--cursor-file", cursor), f"{k}:large")
    assert "".join(values) == "\x01" * (12 << 20)


def test_tls_and_a_user_who_may_read_some_keys(make_cluster, tmp_path):
    s = make_cluster(1, tls=True)[0]
    assert s.ask("ACL", "SETUSER", "search", "on", ">pw", "%R~public:*", "+xread", "+xinfo",
                 "+keyspace|feed") == "OK"
    (tmp_path / "password").write_text("pw\n")
    login = [*s.tls_cli_flags, "--user", "search", "--password-file", tmp_path / "password"]
    fill(s, 3000, prefix="public:")
    assert s.ask("SET", "secret", 1) == "OK"
    assert keys_of(once(s, "default", *login)) == sorted(f"public:{i}" for i in range(3000))
    assert s.ask("ACL", "SETUSER", "search", "-xread") == "OK"
    assert "NOPERM" in fails(s, "default", *login)


# ---- failures of servers ----

@pytest.mark.long
def test_the_reader_leaves_a_server_that_hangs(three):
    k = create(three)
    with follow(three[0], k) as reader:
        reader.wait_snapshots(1)
        three[0].pause()
        try:
            three.wait_writes(three[1], f"{k}:after", 60)
            reader.wait_value(f"{k}:after", "1")
        finally:
            three[0].resume()


def assert_gap(server, keyspace, cursor, *options):
    """Checks that only --resnapshot continues. Returns the entries of the new snapshot."""
    saved = cursor.read_bytes()
    error = fails(server, keyspace, "--cursor-file", cursor, *options)
    assert "GONE" in error and "--resnapshot" in error and cursor.read_bytes() == saved
    entries = once(server, keyspace, "--cursor-file", cursor, "--resnapshot", *options)
    assert changes_of(once(server, keyspace, "--cursor-file", cursor, *options)) == []
    return entries


def test_a_gap_is_an_error_unless_a_new_snapshot_is_allowed(one, cursor):
    """A collection that is renamed from a hidden key causes a gap without a long log."""
    s, k = one[0], create(one)
    assert s.ask("ACL", "SETUSER", "some", "on", "nopass", f"~{k}:public", "+@all") == "OK"
    assert s.ask("SADD", f"{k}:hidden", "a") == 1
    once(s, k, "--cursor-file", cursor, "--user", "some")
    assert s.ask("RENAME", f"{k}:hidden", f"{k}:public") == "OK"
    entries = assert_gap(s, k, cursor, "--user", "some")
    assert [c["op"] for c in changes_of(entries)] == ["flush", "put", "snapshot_end"]


@pytest.mark.long
def test_a_gap_in_a_resharded_stream_restarts_all_streams(make_cluster, cursor):
    s = make_cluster(1, args=["--wal-keep", "1mb"])[0]
    once(s, "default", "--cursor-file", cursor)
    position = cursor.read_text().splitlines()[1].split()
    reshard(s, "default", 2)

    def is_gone():
        fill(s, 4, 1 << 20)
        return str(s.ask("XREAD", "COUNT", 1, "STREAMS", *position)).startswith("GONE")
    wait_until(is_gone, 120, "the log is trimmed")
    entries = assert_gap(s, "default", cursor)
    assert set(keys_of(entries)) == {f"f{i}" for i in range(4)}
    assert sum(c["op"] == "flush" for c in changes_of(entries)) == 2


def test_a_dropped_keyspace_ends_the_command(one, cursor):
    s, k = one[0], create(one)
    with follow(s, k, "--cursor-file", cursor) as reader:
        reader.wait_snapshots(1)
        assert s.ask("KEYSPACE", "DROP", k) == "OK"
        assert reader.wait() == 1
    assert "NOKEYSPACE" in fails(s, k)
    wait_until(lambda: s.ask("KEYSPACE", "CREATE", k, "MODE", "raft") == "OK")
    assert f"remove {cursor}" in fails(s, k, "--cursor-file", cursor)


def test_errors_before_the_first_line(one, cursor):
    s = one[0]
    assert "NOKEYSPACE" in fails(s, "missing", "--cursor-file", cursor)
    assert not cursor.exists()
    assert "cannot write the cursor file" in fails(s, "default", "--cursor-file", cursor / "x")
    assert "not a regular file" in fails(s, "default", "--cursor-file", cursor.parent)
    done = run("feed", "default", "--server", f"127.0.0.1:{free_port()}")
    assert done.returncode == 1 and "is a server running there?" in done.stderr
    for args in ([], ["a", "b"], ["a", "--from", "0"], ["a", "--cursor-file"]):
        assert run("feed", *args).returncode == 2


# ---- the cursor file ----

def test_a_bad_cursor_file_is_refused_and_kept(one, make_cluster, cursor):
    s, k = one[0], create(one, "MODE raft SHARDS 2")
    once(make_cluster(1)[0], "default", "--cursor-file", cursor)
    foreign = cursor.read_bytes()
    assert "belongs to cluster" in fails(s, "default", "--cursor-file", cursor, "--resnapshot")
    assert cursor.read_bytes() == foreign
    cursor.unlink()
    once(s, k, "--cursor-file", cursor)
    good = cursor.read_bytes()
    head, first, second, end = good.splitlines(keepends=True)
    assert f"belongs to keyspace '{k}'" in fails(s, "default", "--cursor-file", cursor)
    assert cursor.read_bytes() == good
    for content, complaint in [
            (b"", "was not written by"), (b"\0\xff" * 5000, "was not written by"),
            (good.replace(b" 1\n", b" 2\n", 1), "cannot read"), (head, "corrupt"),
            (good[:-3], "corrupt"), (head + first + second, "corrupt"),
            (head + second + end, "corrupt"), (good + first, "corrupt"),
            (head + first[:-1] + b"0\n" + second + end, "corrupt")]:
        cursor.write_bytes(content)
        assert complaint in fails(s, k, "--cursor-file", cursor, "--resnapshot"), content
        assert cursor.read_bytes() == content


def test_a_cursor_file_from_an_editor_means_the_same(one, cursor):
    s, k = one[0], create(one, "MODE raft SHARDS 2")
    once(s, k, "--cursor-file", cursor)
    good = cursor.read_bytes()
    assert s.ask("SET", f"{k}:new", 1) == "OK"
    for content in (good.replace(b"\n", b"\r\n"), b"\xef\xbb\xbf" + good, good.rstrip(),
                    good.replace(b"\n", b" \n\n").replace(b" ", b" \t")):
        cursor.write_bytes(content)
        assert [c["key"] for c in changes_of(once(s, k, "--cursor-file", cursor))] == [f"{k}:new"]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_saves_the_position(one, cursor, number):
    s, k = one[0], create(one)
    with follow(s, k, "--cursor-file", cursor) as reader:
        reader.wait_snapshots(1)
        assert "in use by another process" in fails(s, k, "--cursor-file", cursor)
        assert s.ask("SET", f"{k}:a", 1) == "OK"
        reader.wait_value(f"{k}:a", "1")
        reader.process.send_signal(number)
        assert reader.wait() == 0
    assert changes_of(once(s, k, "--cursor-file", cursor)) == []


def test_kill_9_repeats_lines_but_skips_none(one, cursor):
    s, k = one[0], create(one, "MODE raft SHARDS 2")
    once(s, k, "--cursor-file", cursor)
    seen = set()
    for number in range(5):
        with follow(s, k, "--cursor-file", cursor) as reader:
            fill(s, 300, prefix=f"{k}:{number}:", batch=10)
        seen.update(keys_of(reader.entries))
    seen.update(keys_of(once(s, k, "--cursor-file", cursor)))
    assert len(seen) == 1500


# ---- failures of the output ----

def test_a_closed_pipe_ends_an_idle_reader_quietly(one):
    with subprocess.Popen([SENNIT, *words(one[0], create(one), "--from", "now")],
                          stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            assert json.loads(process.stdout.readline())["changes"] == []
            process.stdout.close()
            assert process.wait(30) == -signal.SIGPIPE and process.stderr.read() == b""
        finally:
            process.kill()


@pytest.mark.long
def test_sigterm_ends_a_reader_whose_consumer_has_stalled(one, cursor):
    s, k = one[0], create(one)
    once(s, k, "--cursor-file", cursor)
    assert s.ask("SET", f"{k}:a", "x" * 500000) == "OK"
    with subprocess.Popen([SENNIT, *words(s, k, "--cursor-file", cursor)], stdout=subprocess.PIPE,
                          stderr=subprocess.PIPE) as process:
        try:
            assert select.select([process.stdout], [], [], 30)[0]
            process.terminate()
            assert process.wait(30) == 1 and b"does not read" in process.stderr.read()
        finally:
            process.kill()
    assert "".join(values_of(once(s, k, "--cursor-file", cursor), f"{k}:a")) == "x" * 500000


def test_a_full_disk_loses_no_line(one, cursor, tmp_path):
    s, k = one[0], create(one)
    once(s, k, "--cursor-file", cursor)
    fill(s, 200, prefix=f"{k}:", batch=5)
    saved, output = cursor.read_bytes(), tmp_path / "lines"

    def run_limited(path, file_bytes):
        with open(path, "ab") as out:
            done = subprocess.run(
                [SENNIT, *words(s, k, "--once", "--cursor-file", cursor)], stdout=out, timeout=30,
                stderr=subprocess.PIPE, text=True, preexec_fn=lambda: resource.setrlimit(
                    resource.RLIMIT_FSIZE, (file_bytes, file_bytes)))
        assert done.returncode == 1 and cursor.read_bytes() == saved
        return done.stderr
    assert "No space left" in run_limited("/dev/full", resource.RLIM_INFINITY)
    assert "cannot write the cursor file" in run_limited("/dev/null", 10)
    assert "cannot write to standard output" in run_limited(output, 5000)
    assert output.read_text().endswith("}\n")  # The incomplete line was removed.
    assert len(keys_of(once(s, k, "--cursor-file", cursor))) == 200
    assert sorted(os.listdir(tmp_path)) == ["feed.pos", "lines"]
