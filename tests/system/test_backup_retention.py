# SPDX-License-Identifier: Apache-2.0
"""Backups under a bucket's retention and lifecycle rules, and with rotated keys."""
import json
import os
import shutil
import signal

import pytest

from cluster import Cluster, run, wait_until
from continuous_backup import (PATIENCE_S, Follower, contents, moment, names, refused, stamp,
                               write)
from releases import level_4
from s3_mock import S3Mock
from test_cluster_jobs import wait_past

DAY_S = 86400


@pytest.fixture(scope="module")
def source():
    with Cluster(1) as cluster:
        write(cluster[0], "KEYSPACE CREATE shop MODE raft")
        yield cluster[0]


@pytest.fixture
def s3():
    with S3Mock() as bucket:
        yield bucket


class Backup:
    """A continuous backup with small segments, in the mock's bucket or in a directory."""

    def __init__(self, server, tmp_path, s3=None):
        self.server, self.dir = server, tmp_path
        self.location, self.env = (s3.url("b"), s3.env()) if s3 else (tmp_path / "b", None)

    def follow(self, *args, until="restorable from"):
        """Runs the backup until it has all changes and has printed `until`. Returns the output."""
        time_ms = moment(self.server)
        keys = args[:2] if args[:1] == ("--key-file",) else ()

        def is_done():
            if follower.process.poll() is not None:
                pytest.fail(follower.output())
            write(self.server, ("SET", "fills a segment", os.urandom(5000)))
            listed = self.run("backup", "--list", "--json", *keys).stdout
            return until in follower.output() and listed and any(
                span["to_ms"] >= time_ms for span in json.loads(listed)["spans"])

        with Follower(self.server, self.location, "--segment-size", "4kb", *args,
                      log=self.dir / next(names), env=self.env) as follower:
            wait_until(is_done, PATIENCE_S, every_s=0.3)
            follower.stop()
        return follower.output()

    def change(self):
        """Writes a new key, and returns the keys after that."""
        write(self.server, ("SET", f"shop:{next(names)}", os.urandom(5000)))
        return contents(self.server, "shop")

    def run(self, *args):
        return run(*args, self.location, env=self.env, timeout=120)

    def spans(self, *args):
        done = self.run("backup", "--list", "--json", *args)
        assert done.returncode == 0, done.stderr
        return [(span["from_ms"], span["to_ms"]) for span in json.loads(done.stdout)["spans"]]

    def restore(self, *args, name="never"):
        return self.run("restore", "--server", f"127.0.0.1:{self.server.port}", "--keyspace",
                        "shop", "--as", name, *args)

    def restored(self, *args):
        name = next(names)
        done = self.restore(*args, name=name)
        assert done.returncode == 0, done.stderr
        found = contents(self.server, name)
        write(self.server, f"KEYSPACE DROP {name}")
        return found


@pytest.fixture(scope="module")
def stored_history(source, tmp_path_factory):
    """The objects of at least three full backups, the keys in the last, and the first time."""
    with S3Mock() as s3:
        backup = Backup(source, tmp_path_factory.mktemp("history"), s3)
        expected = backup.change()
        backup.follow("--full-every", "1s", until="full backup 3: complete")
        return s3.objects, expected, backup.spans()[0][0]


@pytest.fixture
def history(source, stored_history, s3, tmp_path):
    objects, expected, first_ms = stored_history
    s3.objects = {key: type(stored)(**vars(stored)) for key, stored in objects.items()}
    return Backup(source, tmp_path, s3), expected, first_ms


# ---- without the right to delete ----

def test_a_continuous_backup_restarts_without_deleting(source, s3, tmp_path):
    s3.may_delete = False
    backup = Backup(source, tmp_path, s3)
    backup.follow()
    expected = backup.change()
    assert "warning" not in backup.follow()
    assert len(s3.keys("writer-")) == 2 and len(backup.spans()) == 1
    assert backup.restored() == expected


@pytest.mark.slow
def test_failed_full_backups_that_remain_leave_no_gap(make_cluster, s3, tmp_path):
    """The first segment of a large full backup restores nothing, as a failed attempt does."""
    source = make_cluster(1)[0]
    write(source, "KEYSPACE CREATE shop MODE raft",
          *(("SET", f"shop:{i}", os.urandom(1 << 19)) for i in range(16)))
    s3.may_delete = False
    backup = Backup(source, tmp_path, s3)
    backup.follow()
    first = s3.keys("segment-")[0]
    for number in "23":
        s3.objects[first.replace("full-000001", "full-00000" + number)] = s3.objects[first]
    expected = backup.change()
    assert "full backup" not in backup.follow()
    assert len(backup.spans()) == 1 and backup.restored() == expected


@pytest.mark.slow
def test_a_one_time_backup_starts_again_without_deleting(make_cluster, s3, tmp_path):
    """The data exceeds the upload queue, so the first attempt waits for the new keyspace."""
    source = make_cluster(1)[0]
    write(source, "KEYSPACE CREATE shop MODE raft", "KEYSPACE CREATE bulk MODE raft",
          *(("SET", f"bulk:{i}", os.urandom(1 << 20)) for i in range(50)))

    def create_keyspace(request):
        if request.method == "HEAD":
            s3.rule = lambda _: None
            write(source, "KEYSPACE CREATE late MODE raft")

    s3.may_delete, s3.rule = False, create_keyspace
    backup = Backup(source, tmp_path, s3)
    expected = backup.change()
    done = backup.run("backup", "--server", f"127.0.0.1:{source.port}")
    refused(done, "restarting the backup", code=0)
    assert any(request.method == "DELETE" for request in s3.requests)
    assert backup.run("backup", "--verify").returncode == 0
    assert backup.restored() == expected


# ---- lifecycle rules ----

@pytest.mark.slow
@pytest.mark.parametrize("reach", ["full-000001/segment-00000001", "full-000001"])
@pytest.mark.parametrize("action", ["delete", "archive"])
def test_an_age_rule_costs_only_old_times(history, s3, action, reach):
    backup, expected, first_ms = history
    for key in s3.keys(reach) + s3.keys("continuous") + s3.keys("writer-"):
        if action == "delete":
            del s3.objects[key]
        else:
            s3.objects[key].is_archived = True
    assert backup.spans()[0][0] > first_ms
    assert backup.restored() == expected
    refused(backup.restore("--to", stamp(first_ms)), "nearest restorable",
            "is archived" if action == "archive" else "")
    assert backup.run("backup", "--verify").returncode == bool(s3.keys("full-000001"))
    expected = backup.change()
    backup.follow()
    assert backup.restored() == expected


@pytest.mark.slow
def test_archived_full_backups_are_deleted_by_their_age(history, s3):
    backup, _, _ = history
    for word, days in ("full-000001", 9), ("full-000002", 5):
        for key in s3.keys(word):
            s3.objects[key].is_archived = True
            s3.objects[key].time -= days * DAY_S
    kept = s3.keys("full-000002")
    backup.follow("--keep", "7d", until="full backup 1: deleted")
    assert s3.keys("full-000001") == [] and s3.keys("full-000002") == kept


@pytest.mark.slow
def test_a_backup_that_is_all_archived_is_an_error_and_starts_again(history, s3):
    backup, _, _ = history
    for stored in s3.objects.values():
        stored.is_archived = True
    refused(backup.run("backup", "--list"), "is archived")
    refused(backup.restore(), "is archived")
    expected = backup.change()
    backup.follow()
    assert backup.restored() == expected


def test_a_directory_is_recognized_by_its_segments(source, tmp_path):
    backup = Backup(source, tmp_path)
    (backup.location / "full-202601/base").mkdir(parents=True)
    refused(backup.run("backup", "--follow", "--server", f"127.0.0.1:{source.port}"), "not empty")
    shutil.rmtree(backup.location)
    expected = backup.change()
    backup.follow()
    for file in backup.location.glob("[cw]*"):
        file.unlink()
    assert backup.restored() == expected


# ---- keys ----

def key_file(tmp_path, *digits):
    path = tmp_path / "".join(["key", *digits])
    path.write_text("".join(digit * 64 + "\n" for digit in digits))
    return "--key-file", path


def test_a_rotated_key_encrypts_the_next_full_backup(source, tmp_path):
    backup = Backup(source, tmp_path)
    old, new, both = key_file(tmp_path, "a"), key_file(tmp_path, "b"), key_file(tmp_path, "a", "b")
    follow = "backup", "--follow", "--server", f"127.0.0.1:{source.port}"
    before = backup.change()
    backup.follow(*old)
    then = "--to", stamp(backup.spans(*old)[0][1])
    refused(backup.run(*follow, *new), "another key")
    after = backup.change()
    assert "gap" not in backup.follow(*both, until="full backup 2: complete")
    assert len(backup.spans(*both)) == 1
    assert "verified: 2" in backup.run("backup", "--verify", *both).stdout

    assert backup.restored(*both, *then) == backup.restored(*old, *then) == before
    assert backup.restored(*both) == backup.restored(*new) == after
    refused(backup.restore(*new, *then), "another key")
    refused(backup.restore(*old), "another key", "latest time is unknown")
    refused(backup.run("backup", "--list", *new), "1 of 2 full backups")

    # Neither the claim nor the old key is needed to refuse a wrong key, or to delete old files.
    next(backup.location.glob("writer-*")).unlink()
    refused(backup.run(*follow, *old), "another key")
    for file in backup.location.glob("full-000001/*"):
        os.utime(file, (DAY_S, DAY_S))
    backup.follow(*new, "--keep", "1d", until="full backup 1: deleted")
    assert backup.restored(*new) == after


@pytest.mark.slow
def test_a_reload_rotates_the_key_of_the_running_job(make_cluster, tmp_path):
    old, new, both = key_file(tmp_path, "a"), key_file(tmp_path, "b"), key_file(tmp_path, "a", "b")
    in_use = shutil.copy(old[1], tmp_path / "key")
    cluster = make_cluster(1, args=["--backup-to", str(tmp_path / "b"), "--backup-key-file",
                                    str(in_use), "--verify-every", "1s"])
    backup = Backup(cluster[0], tmp_path)
    write(cluster[0], "KEYSPACE CREATE shop MODE raft")
    wait_past(cluster, "backup-to", 0)
    before, then_ms = backup.change(), moment(cluster[0])
    wait_past(cluster, "backup-to", then_ms)

    shutil.copy(both[1], in_use)
    os.kill(cluster[0].pid, signal.SIGHUP)
    wait_until(lambda: "full backup 2: verified" in cluster[0].log_text(), PATIENCE_S)
    after = backup.change()
    wait_past(cluster, "backup-to", moment(cluster[0]))
    assert len(backup.spans(*both)) == 1
    assert backup.restored(*both) == backup.restored(*new) == after
    assert backup.restored(*old, "--to", stamp(then_ms)) == before
    refused(backup.restore(*old), "another key")


def test_an_unencrypted_one_time_backup_must_be_allowed(source, tmp_path):
    backup, key = Backup(source, tmp_path), key_file(tmp_path, "a")
    expected = backup.change()
    assert backup.run("backup", "--server", f"127.0.0.1:{source.port}").returncode == 0
    refused(backup.restore(*key), "--allow-unencrypted")
    assert backup.run("backup", "--verify", *key, "--allow-unencrypted").returncode == 0
    assert backup.restored(*key, "--allow-unencrypted") == expected
    export = "export", "--backup", backup.location, *key, tmp_path / "dump.rdb"
    refused(run(*export), "--allow-unencrypted")
    assert run(*export, "--allow-unencrypted").returncode == 0


@pytest.mark.parametrize("is_format_1", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_an_unencrypted_full_backup_must_be_allowed(source, make_cluster, tmp_path, is_format_1):
    backup, key = Backup(source, tmp_path), key_file(tmp_path, "a")
    genuine = backup.change()
    backup.follow(*key)
    then = "--to", stamp(backup.spans(*key)[0][1])
    release = {"binary": level_4()} if is_format_1 else {}
    other = make_cluster(1, **release)[0]
    write(other, "KEYSPACE CREATE shop MODE raft", "SET shop:foreign 1")
    with Follower(other, tmp_path / "foreign", **release) as follower:
        follower.wait_past(moment(other))
        follower.stop()
    shutil.copytree(tmp_path / "foreign/full-000001", backup.location / "full-000002")

    for done in backup.restore(*key), backup.run("backup", "--verify", *key):
        refused(done, "full-000002", "cannot authenticate", "--allow-unencrypted")
    assert b"never" not in source.ask("KEYSPACE", "LIST")
    assert backup.restored(*key, *then) == genuine
    assert list(backup.restored(*key, "--allow-unencrypted")) == [b":foreign"]
