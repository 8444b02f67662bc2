# SPDX-License-Identifier: Apache-2.0
"""Each observer accepts a correct cluster, and detects a planted difference."""
import os
import signal

import pytest

from matrix import attach, new_testbed
from observers import OBSERVERS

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
