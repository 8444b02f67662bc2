# SPDX-License-Identifier: Apache-2.0
"""A source goes back in time or is cloned. Its feed, its standby and its backup must notice."""
import os
import re
import shutil

import pytest

from cluster import copy_data, run, wait_until
from continuous_backup import Follower, moment, restore, write
from mirror_process import Mirror, run_mirror
from s3_servers import S3Server
from test_cluster_jobs import (PATIENCE_S, configure, jobs, start_with_env, wait_past, wait_problem,
                               wait_status)
from test_restored_directory import restore_copy, save_copy
from wire import Error

MODES = ["raft", "primary", "multi", "paxos"]
REWOUND = "the source has gone back in time"


def start(cluster):
    for server in cluster.servers:
        server.start()
    cluster.wait_ready()


def restart(cluster):
    cluster[0].terminate()
    start(cluster)


def rewind(cluster):
    for server in cluster.servers:
        restore_copy(server)
    start(cluster)


def restart_with_copy(cluster):
    """The original and the copy then start from the same term."""
    for server in cluster.servers:
        server.terminate()
    for server in cluster.servers:
        copy_data(server.data, server.data + ".copy")
    start(cluster)


def fill(server, prefix, n):
    write(server, *(f"SET k:{prefix}{i} v" for i in range(n)))
    return {f"k:{prefix}{i}".encode() for i in range(n)}


def keys(server):
    reply = server.ask("KEYS", "k:*")
    return None if isinstance(reply, Error) else set(reply)


def read(server, stream, cursor):
    def has_result():
        reply = server.ask("XREAD", "STREAMS", stream, cursor)
        return None if isinstance(reply, Error) and reply.code == "NOLEADER" else [reply]
    return wait_until(has_result)[0]


def end_of(server, stream):
    return read(server, stream, "$")[0][1][-1][0]


def create(make_cluster, mode, n=1, args=()):
    cluster = make_cluster(n, args=args)
    write(cluster[0], f"KEYSPACE CREATE k MODE {mode}")
    cluster.wait_ready()
    return cluster, fill(cluster[0], "old", 3)


def run_advice(problem, option):
    """Runs the command that a job's problem offers."""
    words = re.search(r"`sennit (mirror --to \S+)`", problem)[1].split()
    assert option in problem
    done = run(*words, option, timeout=PATIENCE_S)
    assert done.returncode == 0, done.stderr


# ---- the feed ----

@pytest.mark.parametrize("mode", MODES)
def test_old_disk_refuses_a_cursor_that_it_has_written_past(make_cluster, mode):
    cluster, _ = create(make_cluster, mode)
    server = cluster[0]
    [stream] = server.ask("KEYSPACE", "FEED", "k")
    shared = end_of(server, stream)
    restart(cluster)
    save_copy(server)
    fill(server, "lost", 5)
    lost = end_of(server, stream)
    rewind(cluster)
    fill(server, "new", 20)
    assert read(server, stream, lost).code == "FUTURE"
    assert "k:new0" in str(read(server, stream, shared))


def test_single_server_skips_terms_at_each_start(make_cluster):
    cluster, _ = create(make_cluster, "raft")
    [stream] = cluster[0].ask("KEYSPACE", "FEED", "k")
    for _ in range(3):
        restart(cluster)
    assert int(end_of(cluster[0], stream).split(b"-")[0]) > 3 * 1000


@pytest.mark.slow
def test_restarts_of_a_sole_multi_replica_do_not_grow_its_cursor_forever(make_cluster):
    cluster, _ = create(make_cluster, "multi")
    server, lengths = cluster[0], []
    [stream] = server.ask("KEYSPACE", "FEED", "k")
    for i in range(20):
        restart(cluster)
        fill(server, f"run{i}-", 1)
        lengths.append(len(end_of(server, stream)))
    assert lengths[-1] - lengths[-5] < 20  # A further writer adds 25 digits.

    for n_new in (5, 20):
        shared = end_of(server, stream)
        save_copy(server)
        fill(server, "lost", 5)
        lost = end_of(server, stream)
        rewind(cluster)
        fill(server, f"new{n_new}-", n_new)
        assert read(server, stream, lost).code == "FUTURE"
        assert f"k:new{n_new}-0" in str(read(server, stream, shared))


# ---- standbys ----

@pytest.mark.slow
@pytest.mark.parametrize("mode", ["raft", "multi", "paxos"])
def test_mirror_keeps_the_only_copy_until_it_may_overwrite_it(make_cluster, mode):
    source, old = create(make_cluster, mode)
    target = make_cluster(1)[0]
    save_copy(source[0])
    lost = fill(source[0], "lost", 5)
    with Mirror(source[0], target, "--all"):
        time_ms = moment(source[0])
        wait_until(lambda: any(job["time_ms"] > time_ms for job in jobs(source).values()),
                   PATIENCE_S, every_s=0.2)
    rewind(source)
    new = fill(source[0], "new", 20)
    for _ in range(2):
        output = run_mirror(source[0], target, "--all", "--resnapshot", code=1)
        assert REWOUND in output and keys(target) == old | lost
    run_advice(output, "--accept-source")
    with Mirror(source[0], target, "--all"):
        wait_until(lambda: keys(target) == old | new, PATIENCE_S)


@pytest.mark.slow
@pytest.mark.parametrize("disk, option", [("old", "--promote"), ("old", "--accept-source"),
                                          ("empty", "--accept-source")])
def test_mirror_from_offers_both_ways_out(make_cluster, disk, option):
    source, old = create(make_cluster, "raft")
    standby = make_cluster(1, args=["--mirror-from", f"127.0.0.1:{source[0].port}"])
    restart_with_copy(source)
    lost = fill(source[0], "lost", 5)
    wait_past(standby, "mirror-from", moment(source[0]))
    if disk == "empty":
        shutil.rmtree(source[0].data + ".copy")
        os.mkdir(source[0].data + ".copy")
        old, lost = set(), old | lost
    rewind(source)
    problem = wait_problem(standby, "mirror-from", "--accept-source to overwrite it")["problem"]
    wait_status(standby, "--promote")
    new = fill(source[0], "new", 20)
    assert keys(standby[0]) == old | lost
    run_advice(problem, option)
    if option == "--promote":
        write(standby[0], "SET writable 1")
    else:
        wait_past(standby, "mirror-from", moment(source[0]))
    assert keys(standby[0]) == old | (lost if option == "--promote" else new)


@pytest.mark.slow
@pytest.mark.parametrize("n_rewound, writes_early", [(3, False), (3, True), (2, False)])
def test_copies_survive_old_disks_of_several_multi_replicas(make_cluster, tmp_path, n_rewound,
                                                            writes_early):
    """A replica that writes before its peers are back takes a new writer id."""
    source, old = create(make_cluster, "multi", 3)
    target, archive, rewound = make_cluster(1)[0], tmp_path / "archive", source.servers[:n_rewound]
    source.wait_equal_digests("k")
    with Mirror(source[0], target, "--all"), Follower(source[0], archive) as backup:
        backup.wait_past(moment(source[0]))
        wait_until(lambda: keys(target) == old and len(jobs(source)) == 2, PATIENCE_S)
        for server in source.servers[n_rewound:]:
            server.kill9()
        source.wait_writes(source[0], "marker")
        wait_until(lambda: keys(source[0]) == old and target.ask("EXISTS", "marker"), PATIENCE_S)
        for server in rewound:
            save_copy(server)
        lost = fill(source[0], "lost", 5)
        [stream] = source[0].ask("KEYSPACE", "FEED", "k")
        cursor = end_of(source[0], stream)
        backup.wait_past(moment(source[0]))
        wait_until(lambda: keys(target) == old | lost, PATIENCE_S)
    for server in rewound:
        restore_copy(server)
    for server in source.servers[:2]:
        server.start()
    if writes_early:
        source.wait_writes(source[0], "k:early")
    source[2].start()
    source.wait_ready()
    source.wait_equal_digests("k")
    fill(source[0], "new", 20)
    source.wait_equal_digests("k")
    assert read(source[0], stream, cursor).code == "FUTURE"
    for server in source[1], source[0]:
        assert REWOUND in run_mirror(server, target, "--all", "--resnapshot", code=1)
        with Follower(server, archive) as backup:
            assert backup.process.wait(PATIENCE_S) == 1 and REWOUND in backup.output()
    assert keys(target) == restored_keys(make_cluster, archive) == old | lost


# ---- backups ----

def restored_keys(make_cluster, archive, *options, **kwargs):
    server = make_cluster(1)[0]
    done = restore(server, archive, *options, **kwargs)
    assert done.returncode == 0, done.stderr
    return keys(server)


@pytest.mark.slow
@pytest.mark.parametrize("disk", ["old", "empty"])
def test_backup_to_stops_until_it_may_accept_the_source(make_cluster, tmp_path, disk):
    archive, key = tmp_path / "archive", tmp_path / "key"
    key.write_text("5a" * 32)
    source, old = create(make_cluster, "raft",
                         args=["--backup-to", str(archive), "--backup-key-file", str(key)])
    restart_with_copy(source)
    lost = fill(source[0], "lost", 5)
    wait_past(source, "backup-to", moment(source[0]))
    if disk == "empty":
        shutil.rmtree(source[0].data + ".copy")
        os.mkdir(source[0].data + ".copy")
        old, lost = set(), old | lost
    rewind(source)
    new = fill(source[0], "new", 20)
    assert "sennit restore" in wait_problem(source, "backup-to", "--accept-source")["problem"]
    assert restored_keys(make_cluster, archive, "--key-file", key) == old | lost
    assert run("backup", "--accept-source", archive).returncode == 0
    wait_past(source, "backup-to", moment(source[0]))
    restart(source)
    wait_past(source, "backup-to", moment(source[0]))
    assert restored_keys(make_cluster, archive, "--key-file", key) == old | new


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["multi", "paxos"])
def test_backup_refuses_a_source_that_lacks_only_leaderless_writes(make_cluster, tmp_path, mode):
    source, old = create(make_cluster, mode)
    with Follower(source[0], tmp_path / "archive") as backup:
        backup.wait_past(moment(source[0]))
        save_copy(source[0])
        lost = fill(source[0], "lost", 5)
        backup.wait_past(moment(source[0]))
    rewind(source)
    fill(source[0], "new", 20)
    with Follower(source[0], tmp_path / "archive") as backup:
        assert backup.process.wait(PATIENCE_S) == 1 and REWOUND in backup.output()
    assert restored_keys(make_cluster, tmp_path / "archive") == old | lost


@pytest.mark.slow
def test_clone_does_not_take_over_the_backup(make_cluster, tmp_path):
    args = ["--backup-to", str(tmp_path / "archive")]
    original, old = create(make_cluster, "raft", args=args)
    wait_past(original, "backup-to", moment(original[0]))
    clone = make_cluster(0, args=args)
    save_copy(original[0])
    shutil.move(original[0].data + ".copy", clone.new_server().data)
    start(clone)
    fill(clone[0], "test", 5)
    wait_problem(clone, "backup-to", "another server is still writing")
    new = fill(original[0], "new", 5)
    wait_problem(clone, "backup-to", REWOUND)
    wait_past(original, "backup-to", moment(original[0]))
    assert restored_keys(make_cluster, tmp_path / "archive") == old | new


@pytest.mark.long
@pytest.mark.parametrize("mode", ["raft", "multi"])
def test_clone_keeps_the_newer_data_of_a_backup_in_s3(make_cluster, mode):
    """S3 has no lock, so only the positions reveal the clone, which has written past them."""
    with S3Server() as s3:
        location = s3.url("live")
        original = start_with_env(make_cluster, s3.env(), "--backup-to", location)
        write(original[0], f"KEYSPACE CREATE k MODE {mode}")
        old = fill(original[0], "old", 3)
        wait_past(original, "backup-to", moment(original[0]))
        save_copy(original[0])
        newer = fill(original[0], "newer", 5)
        wait_past(original, "backup-to", moment(original[0]))
        clone = make_cluster(0)
        server = clone.new_server()
        shutil.move(original[0].data + ".copy", server.data)
        server.env = s3.env()
        start(clone)
        fill(server, "test", 20)
        configure(clone, "backup-to", location)
        wait_problem(clone, "backup-to", REWOUND)
        newest = fill(original[0], "newest", 5)
        wait_past(original, "backup-to", moment(original[0]))
        assert restored_keys(make_cluster, location, env=s3.env()) == old | newer | newest


# ---- status ----

def test_status_asks_to_replace_a_server_without_data(make_cluster):
    cluster = make_cluster(3)
    empty = cluster[2]
    empty.kill9()
    shutil.rmtree(empty.data)
    empty.start(join=cluster[0].advertised)

    def first_lines():
        lines = run("status", "--server", f"127.0.0.1:{cluster[0].port}").stdout.splitlines()
        return (lines and f"{empty.name} is running without data" in lines[0] and
                f"sennit cluster replace {empty.name}" in lines[1])
    wait_until(first_lines, 60, every_s=0.2)


# ---- moved replicas ----

@pytest.mark.parametrize("mode", ["raft", "multi"])
def test_reader_continues_after_a_move_to_another_region(make_cluster, mode):
    cluster = make_cluster(0)
    eu, us, ap = (cluster.add(region=region) for region in ("eu", "us", "ap"))
    cluster.wait_ready()
    write(eu, f"KEYSPACE CREATE k MODE {mode} REGIONS us:1")
    [stream] = eu.ask("KEYSPACE", "FEED", "k")
    cursor = end_of(eu, stream)
    write(eu, "SET k:1 paid", "KEYSPACE DIGEST k", "KEYSPACE ALTER k REGIONS ap:1")
    wait_until(lambda: [row["name"] for row in cluster.shard_rows(eu, "k")] == [ap.name], 60)
    assert "paid" in str(read(eu, stream, cursor))
