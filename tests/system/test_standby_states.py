# SPDX-License-Identifier: Apache-2.0
"""One keyspace does not stop a standby, and a standby that has stopped stays a problem."""
import re
import threading
from datetime import datetime

import pytest

import releases
from cluster import SENNIT, run, wait_until
from continuous_backup import moment
from live_migration import Link, address
from mirror_process import Mirror, dump, run_mirror
from test_cluster_jobs import info, jobs, wait_job, wait_problem, wait_status
from test_mirror_diff import create, send, set_mirror
from test_standby import LIBRARY, keyspace, promote, wait_arrived


@pytest.fixture
def pair(make_cluster):
    return make_cluster(1)[0], make_cluster(1)[0]


def start_standby(make_cluster, source):
    standby = make_cluster(1, args=["--mirror-from", address(source[0])])
    wait_job(standby, "mirror-from", lambda job: job["state"] == "running")
    return standby


def status_text(cluster):
    done = run("status", "--json", "--server", address(cluster[0]))
    assert done.stdout, done.stderr
    return done.stdout


def wait_running(source, standby):
    [name] = jobs(source)
    for cluster, job in ((source, name), (standby, "mirror-from")):
        wait_job(cluster, job, lambda job: job["state"] == "running")


def test_a_restarted_mirror_continues_without_a_dropped_keyspace(make_cluster):
    source = make_cluster(1)
    a, b = source[0], make_cluster(1)[0]
    for name in ("scratch", "orders"):
        create(a, name, "raft")
    assert "NOKEYSPACE" in run_mirror(a, b, "orders", "misspelled", code=1)
    assert b.ask("KEYSPACE", "LIST") == [b"default"]
    with Mirror(a, b, "scratch", "orders") as mirror:
        mirror.wait_for("following the source", 2)
        wait_arrived(a, b, "scratch:kept")
        mirror.kill()
        keyspace(a, "DROP", "scratch")
        mirror.start()
        wait_arrived(a, b, "orders:1")
        wait_status(source, "keyspace scratch has stopped: source: NOKEYSPACE")
    assert b.ask("EXISTS", "scratch:kept") == 1


@pytest.mark.slow
def test_a_promoted_keyspace_is_a_problem_while_the_others_follow(make_cluster):
    source = make_cluster(1)
    a = source[0]
    create(a, "orders", "raft")
    standby = start_standby(make_cluster, source)
    b = standby[0]
    set_mirror(b, "orders", "no")
    send(b, [("SET", "orders:1", "standby")])
    send(a, [("SET", "orders:1", "source")])
    for cluster in (source, standby):
        wait_status(cluster, "keyspace orders has stopped: the target has been promoted")
    wait_arrived(a, b)
    assert b.terminate() == 0
    standby.restart(b)
    create(a, "later", "raft")
    wait_arrived(a, b, "later:1")
    assert b.ask("GET", "orders:1") == b"standby"

    keyspace(b, "DROP", "orders")
    wait_running(source, standby)
    wait_arrived(a, b, "orders:2")
    assert dump(b, "orders") == dump(a, "orders")


@pytest.mark.slow
def test_a_standby_follows_again_after_each_drill(make_cluster):
    source = make_cluster(1)
    a, modes = source[0], ("raft", "primary", "multi", "paxos")
    for mode in modes:
        create(a, mode, mode)
    standby = start_standby(make_cluster, source)
    b = standby[0]
    for drill in range(2):
        run_mirror(a, b, "--all", "--switch", code=0)
        wait_status(source, "the standby has been promoted")
        wait_problem(standby, "mirror-from", "has been promoted")
        create(b, f"new{drill}", "raft")
        names = [*modes, f"new{drill}"]
        send(b, [("SET", f"{name}:{key}{drill}", 1) for name in names for key in ("a", "b")])
        run_mirror(b, a, "--all", "--replace", "--switch", code=0)
        send(a, [("DEL", f"{name}:a{drill}") for name in names])
        wait_arrived(a, b)
        wait_until(lambda: all(dump(a, name) == dump(b, name) for name in names), 60, every_s=0.2)
        assert all(a.ask("GET", f"{name}:b{drill}") == b"1" for name in names)
        wait_running(source, standby)
        assert list(jobs(standby)) == ["mirror-from"]


@pytest.mark.slow
def test_the_job_awaits_a_switch_back_without_a_restart_delay(make_cluster):
    source = make_cluster(1)
    standby = start_standby(make_cluster, source)
    a, b = source[0], standby[0]
    run_mirror(a, b, "--all", "--switch", code=0)
    wait_problem(standby, "mirror-from", "remove the setting")
    may_promote = threading.Event()

    def hold_promotion(data, _):
        if b"FENCE" in data:
            may_promote.wait(60)
    with Link(a) as link:
        link.watch = hold_promotion
        with Mirror(b, link, "--all", "--replace", "--switch") as switch_back:
            wait_problem(standby, "mirror-from", "has been promoted, but is read-only")
            pid = info(b, "mirror_from_pid")
            may_promote.set()
            assert switch_back.wait() == 0
    wait_arrived(a, b)
    assert info(b, "mirror_from_pid") == pid


@pytest.mark.slow
def test_a_promoted_standby_that_is_only_made_read_only_keeps_its_data(make_cluster):
    source = make_cluster(1)
    standby = start_standby(make_cluster, source)
    b = standby[0]
    promote(b)
    send(b, [("SET", "only", "copy")])
    wait_problem(standby, "mirror-from", "remove the setting")
    set_mirror(b, "default", "yes")
    wait_problem(standby, "mirror-from", "has been promoted, but is read-only")
    wait_status(source, "the standby has been promoted")
    assert b.ask("GET", "only") == b"copy"


@pytest.mark.parametrize("promotes", [True, False])
def test_writes_after_a_drill_are_not_overwritten(pair, promotes):
    a, b = pair
    run_mirror(a, b, "--all", "--switch", code=0)
    run_mirror(b, a, "--all", "--replace", "--switch", code=0)
    if promotes:
        promote(b)
    else:
        set_mirror(b, "default", "no")
    send(b, [("SET", "only", "copy")])
    set_mirror(b, "default", "yes")
    assert "--replace" in run_mirror(a, b, "--all", "--resnapshot", code=1)
    assert b.ask("GET", "only") == b"copy"


@pytest.mark.parametrize("mode", ["raft", pytest.param("multi", marks=pytest.mark.slow)])
def test_a_switchover_refuses_a_promoted_target_that_lacks_writes(pair, mode):
    a, b = pair
    create(a, "k", mode)
    with Mirror(a, b, "k") as mirror:
        mirror.wait_for("following the source")
        send(a, [("SET", "k:early", 1)])
        wait_until(lambda: b.ask("GET", "k:early") == b"1")
    promote(b)
    send(a, [("SET", "k:late", 1)])
    set_mirror(a, "k", "yes")
    for options in (), ("--replace",):
        assert "may lack the source's" in run_mirror(a, b, "k", "--switch", *options, code=1)
    set_mirror(b, "k", "yes")
    run_mirror(a, b, "k", "--switch", "--replace", code=0)
    assert b.ask("GET", "k:late") == b"1"


def test_a_switch_back_deletes_the_users_and_functions_that_the_standby_deleted(pair):
    a, b = pair
    library = "#!lua name=old\nredis.register_function('f', function() return 1 end)"
    assert a.ask("FUNCTION", "LOAD", library) == b"old"
    send(a, [("ACL", "SETUSER", name, "on", ">pw") for name in ("gone", "stays")])
    run_mirror(a, b, "--all", "--switch", code=0)
    assert b.ask("ACL", "DELUSER", "gone") == 1 and b.ask("FUNCTION", "DELETE", "old") == "OK"
    assert a.ask("ACL", "SETUSER", "own") == "OK"
    output = run_mirror(b, a, "--all", "--replace", "--switch", code=0)
    assert sorted(a.ask("ACL", "USERS")) == [b"default", b"own", b"stays"]
    assert a.ask("FUNCTION", "LIST") == [] and "keeps its user 'own'" in output


@pytest.mark.slow
def test_a_switchover_continues_from_a_frozen_source_that_was_just_a_target(pair):
    a, b = pair
    run_mirror(a, b, "--all", "--switch", code=0)
    run_mirror(b, a, "--all", "--replace", "--switch", code=0)
    send(a, [("SET", "last", 1)])
    set_mirror(a, "default", "yes")
    run_mirror(a, b, "--all", "--switch", code=0)
    assert b.ask("INCR", "last") == 2


@pytest.mark.parametrize("choice", ["default", "--all"])
def test_a_database_that_a_client_has_touched_is_writable_after_a_switchover(pair, choice):
    a, b = pair
    with Mirror(a, b, choice) as mirror, b.conn() as reader, b.conn() as writer:
        mirror.wait_for("following the source")
        assert reader("SELECT", 2) == writer("SELECT", 3) == "OK"
        assert reader.transaction(("GET", "k")) == [None]
        assert writer("SET", "k", 1).code == "READONLY"
        run_mirror(a, b, choice, "--switch", code=0)
        assert reader("SET", "k", 1) == writer("SET", "k", 1) == "OK"


def upgrade(cluster):
    assert cluster[0].terminate() == 0
    cluster[0].binary = SENNIT
    cluster.restart(cluster[0])


@pytest.mark.slow
def test_a_standby_that_is_older_than_its_source_says_so(make_cluster):
    source = make_cluster(1)
    standby = make_cluster(1, binary=releases.level_5(), args=["--mirror-from", address(source[0])])
    wait_status(source, "the standby is older than its source")
    upgrade(standby)
    wait_until(lambda: "older" not in status_text(source), 60, every_s=0.3)

    target = make_cluster(1, binary=releases.level_5())
    with Mirror(source[0], target[0], "--all") as mirror:
        mirror.wait_for("the standby is older than its source (feature level 5, against 6)")
        wait_status(source, "upgrade the standby's servers")
        wait_arrived(source[0], target[0])
        upgrade(target)
        wait_until(lambda: "older" not in status_text(source), 60, every_s=0.3)


@pytest.mark.slow
def test_an_upgraded_standby_follows_and_verifies_an_older_source(make_cluster):
    source, b = make_cluster(1, binary=releases.level_5()), make_cluster(1)[0]
    with Mirror(source[0], b, "--all", "--verify-every", "1s") as mirror:
        mirror.wait_for("default: verified")
        wait_job(source, *jobs(source), lambda job: job["state"] == "running")
        upgrade(source)
        wait_job(source, *jobs(source), lambda job: job["verified_ms"])
        assert "older" not in status_text(source) + mirror.text


def test_a_process_continues_if_another_has_just_created_its_keyspace(pair):
    a, b = pair
    create(a, "k", "raft")
    send(a, [("SET", "k:1", 1)])
    is_held, may_continue = threading.Event(), threading.Event()

    def hold_first_report(data, _):
        if b"REPORT" in data:  # The process has admitted the target, but has created nothing.
            is_held.set()
            may_continue.wait(60)
    with Link(a) as link:
        link.watch = hold_first_report
        with Mirror(link, b, "k") as slow:
            assert is_held.wait(60)
            with Mirror(a, b, "k") as fast:
                fast.wait_for("following the source")
            may_continue.set()
            slow.wait_for("following the source")
            wait_arrived(a, b, "k:2")


# ---- the loss of `default`, and unavailable shards ----

@pytest.mark.slow
def test_the_others_follow_after_default_is_promoted(make_cluster):
    source = make_cluster(1)
    a = source[0]
    for mode in ("raft", "multi"):
        create(a, mode, mode)
    standby = start_standby(make_cluster, source)
    b = standby[0]
    wait_arrived(a, b, "multi:1")
    promote(b, "default")
    send(b, [("SET", "only", "standby")])
    create(a, "later", "raft")
    send(a, [("SET", "only", "source"), ("FUNCTION", "LOAD", LIBRARY % ("new", "f"))])
    for mode in ("raft", "multi"):
        wait_arrived(a, b, f"{mode}:2")
    for cluster in (source, standby):
        wait_status(cluster, "keyspace default has stopped: the target has been promoted")
    assert b.ask("GET", "only") == b"standby" and b.ask("FUNCTION", "LIST") == []
    promote(b)
    wait_problem(standby, "mirror-from", "remove the setting")


def make_source(make_cluster, *names):
    """Each keyspace in `names` depends on the third server."""
    source = make_cluster(3, regions=("eu", "us", "ap"))
    for name, mode in names:
        verb = ("ALTER", name) if name == "default" else ("CREATE", name, "MODE", mode)
        keyspace(source[0], *verb, "REGIONS", "ap:1")
    for name in ("bank", "till", "free"):
        keyspace(source[0], "CREATE", name, "MODE", "raft", "SHARDS", 2, "REGIONS", "eu:1")
    for name, _ in names:
        wait_until(lambda: {row["name"] for row in source.shard_rows(source[0], name)} ==
                   {source[2].name}, 60)
    return source


def times_in(text):
    found = re.findall(r"(\w+)(?::[a-z' ]+before| is complete until) (20\S+Z)", text)
    return {name: datetime.fromisoformat(time).timestamp() * 1000 for name, time in found}


@pytest.mark.slow
@pytest.mark.parametrize("name, mode", [("far", "raft"), ("far", "multi"), ("far", "paxos"),
                                        ("default", "raft")])
def test_an_unavailable_shard_delays_only_its_keyspace(make_cluster, name, mode):
    source, b = make_source(make_cluster, (name, mode)), make_cluster(1)[0]
    a, key = source[0], "k" if name == "default" else f"{name}:k"
    with Mirror(a, b, "--all", "--no-regions") as mirror:
        mirror.wait_for("following the source", len(a.ask("KEYSPACE", "LIST")))
        wait_arrived(a, b, key)
        source[2].kill9()
        lost_ms = moment(a)
        for restarts in (False, True):
            if restarts:
                mirror.kill()
                mirror.start()
            send(a, [("MSET", "bank:{a}", restarts + 1, "bank:{b}", 1, "till:1", 1)])
            wait_arrived(a, b, "bank:k")
            wait_status(source, f"{name} is complete until")
            [job] = jobs(source).values()
            assert job["time_ms"] <= times_in(job["problem"])[name] <= lost_ms
        if name != "default":  # KEYSPACE CREATE needs `default`.
            keyspace(a, "CREATE", "later", "MODE", "raft", "REGIONS", "eu:1")
        keyspace(a, "DROP", "till")
        wait_arrived(a, b, "free:k")
        source.restart(source[2])
        source.wait_writes(a, key)
        for marker in (key, "later:k", "till:k"):
            wait_arrived(a, b, marker)
        wait_job(source, *jobs(source), lambda job: job["state"] == "running")
        run_mirror(a, b, "--all", "--compare", code=0)


@pytest.mark.slow
def test_a_transaction_with_a_suspended_keyspace_stays_whole(make_cluster):
    source, b = make_source(make_cluster, ("far", "raft")), make_cluster(1)[0]
    a = source[0]
    with Mirror(a, b, "--all", "--no-regions") as mirror:
        mirror.wait_for("following the source", 5)
        wait_arrived(a, b, "far:k")
        mirror.kill()
        send(a, [("MSET", "far:1", 1, "bank:1", 1), ("MSET", "bank:2", 1, "till:2", 1)])
        source[2].kill9()
        lost_ms = moment(a)
        mirror.start()
        wait_arrived(a, b, "free:k")
        wait_status(source, "till is complete until")
        times = times_in(promote(b))
    assert b.ask("EXISTS", "far:1", "bank:1", "bank:2", "till:2") == 0
    assert max(times[name] for name in ("far", "bank", "till")) < lost_ms < times["free"]


@pytest.mark.slow
def test_dropping_a_suspended_keyspace_ends_its_delay(make_cluster):
    source, b = make_source(make_cluster, ("far", "raft")), make_cluster(1)[0]
    a = source[0]
    with Mirror(source[2], b, "--all", "--no-regions") as mirror:
        mirror.wait_for("following the source", 5)
        wait_arrived(a, b, "far:old")
        source[2].kill9()
        wait_status(source, "far is complete until")
        # The mirror reads these entries again when `far` resumes, and must not repeat them.
        keyspace(a, "CREATE", "brief", "MODE", "raft", "REGIONS", "eu:1", "ADOPT")
        keyspace(a, "DROP", "brief")
        wait_arrived(a, b, "brief:k")
        wait_until(lambda: a.ask("KEYSPACE", "DROP", "far") == "OK" or
                   b"far" not in a.ask("KEYSPACE", "LIST"), 90)
        source.wait_writes(a, "far:new")
        wait_arrived(a, b, "far:new")
        wait_job(source, *jobs(source), lambda job: job["state"] == "running")
        assert sorted(b.ask("KEYS", "*")) == [b"brief:k", b"far:new"]
