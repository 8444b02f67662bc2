# SPDX-License-Identifier: Apache-2.0
"""Each observer accepts a correct cluster, and detects a planted difference."""
import contextlib
import io
import json
import os
import signal

import pytest

from cluster import wait_until
from feed_observer import Feed
from matrix import attach, new_testbed
from mirror_observer import Mirror
from observers import OBSERVERS
from operations import drop_scratch, prepare_scratch
from restore_observers import PointInTime
from state import fields
from status_observer import Status
from testbed import PATIENCE_S

pytestmark = pytest.mark.long


def change_a_key(testbed):
    testbed.execute("INCR", "raft:public-planted")


def set_everywhere(testbed, setting, value):
    for server in testbed.members:
        testbed.ask("CONFIG", "SET", setting, value, server=server)


def suspend(process):
    process.send_signal(signal.SIGSTOP)
    os.waitpid(process.pid, os.WUNTRACED)


def change_after(monkeypatch, owner, method, testbed):
    """Changes a key after each call of the method, so that the method's result is outdated."""
    original = getattr(owner, method)

    def call_and_change(*args):
        result = original(*args)
        change_a_key(testbed)
        return result
    monkeypatch.setattr(owner, method, call_and_change)


# Each function plants a difference for one observer, and returns a part of the expected failure.

def plant_restricted_user(testbed, observer, _):
    testbed.execute("ACL", "SETUSER", observer.user, "%R~*private-hash")
    return "sample-private-hash"


def plant_audit(testbed, *_):
    set_everywhere(testbed, "audit-events", "admin")
    return "not in the audit log"


def plant_events(testbed, *_):
    set_everywhere(testbed, "notify-keyspace-events", "")
    change_a_key(testbed)
    return "public-planted' has changed without an event"


def plant_tracking(testbed, observer, _):
    observer.catch_up()
    assert observer.caches[0].conn("CLIENT", "TRACKING", "OFF") == "OK"
    testbed.execute("INCR", "raft:cached")
    return "outdated keys.*raft:cached"


def plant_feed(testbed, observer, _):
    suspend(observer.copies["raft"].process)
    change_a_key(testbed)
    return "public-planted"


plant_prefix_feed = plant_feed


def plant_mirror(testbed, observer, _):
    suspend(observer.process.process)
    change_a_key(testbed)
    return "public-planted"


def plant_backup(testbed, _, monkeypatch):
    change_after(monkeypatch, testbed, "cli_output", testbed)
    return "public-planted"


plant_export = plant_backup


def plant_save(testbed, observer, monkeypatch):
    change_after(monkeypatch, observer, "write_file", testbed)
    return "public-planted"


def plant_point_in_time(testbed, observer, monkeypatch):
    change_after(monkeypatch, observer, "wait_restorable", testbed)
    return "public-planted"


def plant_status(testbed, _, monkeypatch):
    change_after(monkeypatch, testbed, "read_state", testbed)
    testbed.execute("DEL", "raft:public-planted")
    return "key counts"


def plant_hot_keys(testbed, observer, monkeypatch):
    monkeypatch.setattr(observer, "restart_tracking", lambda c: c("HOTKEYS", "STOP"))
    monkeypatch.setattr(observer, "client_keyspaces", lambda: ["unseen"])
    return "raft:hot-"


def plant_clients(testbed, observer, _):
    testbed.execute("INCR", observer.counters[0].key)
    return "wrong data"


@pytest.fixture(scope="module")
def testbed():
    with new_testbed("raft", 1) as testbed:
        yield testbed


@pytest.mark.parametrize("observer_class", OBSERVERS, ids=lambda c: c.name)
def test_a_planted_difference_is_detected(testbed, observer_class, monkeypatch):
    observer = attach(observer_class, testbed)
    try:
        if observer.name == "clients":
            observer.wait_progress()
            observer.pause()
        observer.check()
        expected = globals()[f"plant_{observer.name}"](testbed, observer, monkeypatch)
        if observer.name != "point_in_time":  # That observer waits only for its backup.
            observer.patience_s = 1
        with pytest.raises(AssertionError, match=expected):
            observer.check()
    finally:
        observer.close()


# ---- logical copies ----

def unregister_all(testbed):
    """Status would report the backups and mirrors of earlier tests."""
    for row in map(fields, testbed.ask("BACKUP", "LIST")):
        testbed.ask("BACKUP", "UNREGISTER", row["name"])


@pytest.fixture
def observe(testbed):
    """Returns a function that attaches an observer until the end of the test."""
    unregister_all(testbed)
    with contextlib.ExitStack() as stack:
        stack.callback(drop_scratch, testbed)
        yield lambda cls: stack.enter_context(contextlib.closing(attach(cls, testbed)))


def change_mode(testbed, name, mode, noted_name):
    """Makes a logical copy of `name`, which the observers take for a copy of `noted_name`."""
    with testbed.resharding(noted_name, "multi") if noted_name else contextlib.nullcontext():
        testbed.administer("keyspace", "alter", name, "MODE", mode)


def test_the_feed_is_strict_again_after_leaving_mode_multi(testbed, observe, monkeypatch):
    def delete_missing_key():
        line = {"shard": min(copy.shards), "changes": [{"op": "delete", "key": f"{name}:missing"}]}
        with monkeypatch.context() as patch:
            patch.setattr(copy, "lines", io.BytesIO(json.dumps(line).encode() + b"\n"))
            copy.read()

    feed = observe(Feed)
    name = prepare_scratch(testbed, testbed.keyspaces["raft"]._replace(mode="multi"))
    copy = feed.copies[name]
    for mode in "raft", "multi":
        change_mode(testbed, name, mode, name)
    feed.check()
    delete_missing_key()
    change_mode(testbed, name, "raft", name)
    feed.check()
    with pytest.raises(RuntimeError, match="does not fit"):
        delete_missing_key()


@pytest.mark.parametrize("noted_name", [None, "raft"], ids=["earlier", "other_keyspace"])
def test_a_logical_copy_excuses_only_its_keyspace_and_time(testbed, observe, noted_name):
    name = prepare_scratch(testbed, testbed.keyspaces["raft"]._replace(mode="multi"))
    fault_ms = testbed.note_fault()  # An earlier fault excuses nothing.
    feed, mirror, archive, status = map(observe, (Feed, Mirror, PointInTime, Status))
    change_mode(testbed, name, "raft", name)
    archive.wait_restorable()
    for observer in feed, mirror, status:
        observer.check()
    assert not archive.unexplained_gaps(archive.earlier_ms)

    change_mode(testbed, name, "multi", noted_name)
    for observer, failure in (feed, "new snapshots"), (mirror, "new snapshots"), (archive, "gaps"):
        with pytest.raises(AssertionError, match=failure):
            observer.check()
    if noted_name is None:
        def has_unexpected_gap():
            report = json.loads(testbed.cli_output("status", "--json"))
            return not all(map(status.is_expected_gap, report["attention"]))
        wait_until(has_unexpected_gap, PATIENCE_S, every_s=0.5)
        status.patience_s = 1
        with pytest.raises(AssertionError, match="gap in the backup"):
            status.check()
    testbed.note_fault(fault_ms)
    assert not archive.unexplained_gaps(archive.earlier_ms)
