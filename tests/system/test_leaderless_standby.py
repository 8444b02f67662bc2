# SPDX-License-Identifier: Apache-2.0
"""Standbys of MODE multi and MODE paxos: the fence, the loss of a server, and the status."""
import signal
import threading

import pytest

from cluster import run, wait_until
from live_migration import Link, address
from mirror_process import Mirror, dump, fields

MODES = ["multi", "paxos"]


def create(server, mode, *options):
    assert server.ask("KEYSPACE", "CREATE", "x", "MODE", mode, *options) == "OK"


def info(server):
    return fields(server.ask("KEYSPACE", "INFO", "x"))


def write_and_wait(source, target, key, value):
    assert source.ask("SET", key, value) == "OK"
    wait_until(lambda: target.ask("GET", key) == value, 60, "the mirror has caught up")


@pytest.mark.parametrize("mode", MODES)
def test_a_claim_invalidates_earlier_tokens(make_cluster, mode):
    server = make_cluster(1)[0]
    create(server, mode, "MIRROR", "yes")
    with server.conn() as c:
        assert c("MIRROR", "CLAIM", "x").startswith("ERR only an import")
        assert c("CLIENT", "IMPORT", "ON") == "OK"
        assert c("MIRROR", "CLAIM", "default").code == "READONLY"
        assert c("MIRROR", "CLAIM", "absent").code == "NOKEYSPACE"
        old, new = c("MIRROR", "CLAIM", "x"), c("MIRROR", "CLAIM", "x")
        for token in ((), (old,), (new + 1,)):
            assert c("MIRROR", "WRITE", "x:k", "", *token).startswith("ERR the token")
        for bad in (("", "word"), ("", new, "word"), ("effects", new, 1), ("", new, 1, 1)):
            assert c("MIRROR", "WRITE", "x:k", *bad).code == "ERR"
        assert c("MIRROR", "WRITE", "x:k", "", new) == "OK"

        assert c("MIRROR", "WRITE", "x:k", "", new, 0) == "OK"
        assert info(server)["mirror_state"] == "snapshot"
        assert c("MIRROR", "WRITE", "x:k", "", new, 1000) == "OK"
        assert info(server)["mirror_state"] == "following" and info(server)["mirror_lag_ms"] > 1e9

        for value in ("no", "yes"):
            assert server.ask("KEYSPACE", "ALTER", "x", "MIRROR", value) == "OK"
        assert c("MIRROR", "WRITE", "x:k", "", new).startswith("ERR the token")


@pytest.mark.long
@pytest.mark.parametrize("mode", MODES)
def test_a_delayed_write_of_a_replaced_process_is_refused(make_cluster, mode):
    a, b = make_cluster(1)[0], make_cluster(1)[0]
    create(a, mode)
    is_held, may_continue, is_refused = (threading.Event() for _ in range(3))

    def hold(data, _):
        if b"ERR the token" in data:
            is_refused.set()
        if b"old value" in data and b"WRITE" in data and not is_held.is_set():
            is_held.set()
            may_continue.wait(120)

    with Link(b) as link, Mirror(a, link, "x") as first:
        first.wait_for("following the source")
        link.watch = hold
        assert a.ask("SET", "x:k", "old value") == "OK"
        assert is_held.wait(60)
        first.process.send_signal(signal.SIGSTOP)
        with Mirror(a, b, "x"):
            write_and_wait(a, b, "x:k", b"new value")
            may_continue.set()
            assert is_refused.wait(60)
            assert b.ask("GET", "x:k") == b"new value"
        first.kill()


@pytest.mark.long
@pytest.mark.parametrize("mode", MODES)
def test_a_standby_follows_and_is_promoted_with_a_server_down(make_cluster, mode):
    a, target = make_cluster(1)[0], make_cluster(3, args=("--request-timeout", "2s"))
    create(a, mode, "SHARDS", 2)
    create(target[2], mode, "SHARDS", 2, "MIRROR", "yes")
    target.wait_metadata()
    with Mirror(a, target[2], "x") as mirror:
        mirror.wait_for("following the source")
        for i, victim in enumerate((target[0], target[1], target[0])):
            write_and_wait(a, target[2], f"x:before{i}", b"1")
            victim.kill9()
            assert a.ask("DEL", f"x:before{i}") == 1
            for n in range(6):
                write_and_wait(a, target[2], f"x:{i}:{n}", b"2")
            if i == 2:
                break
            target.restart(victim)
            target.wait_ready()
            wait_until(lambda: info(target[2])["unsettled"] == 0 and
                       len(target.shard_rows(target[2], "x")) == 6, 90)
            wait_until(lambda: 0 <= info(target[2]).get("mirror_lag_ms", -1) < 60000)
        done = run("mirror", "--to", address(target[2]), "--promote")
        assert done.returncode == 0, done.stderr
        assert mirror.wait() == 0 and mirror.text.count("snapshot") == 1
    assert target[2].ask("SET", "x:new", 1) == a.ask("SET", "x:new", 1) == "OK"
    target.restart(target[0])
    target.wait_ready()
    for server in target:
        wait_until(lambda server=server: info(server)["unsettled"] == 0 and
                   dump(server, "x") == dump(a, "x"), 90)


@pytest.mark.long
@pytest.mark.parametrize("mode", MODES)
def test_a_standby_repeats_a_drop_and_reports_its_contact(make_cluster, mode):
    a, target = make_cluster(1)[0], make_cluster(1, http=True)
    b = target[0]
    create(a, mode, "SHARDS", 2)
    with Mirror(a, b, "--all") as mirror:
        mirror.wait_for("following the source", 2)
        write_and_wait(a, b, "x:old", b"1")
        assert a.ask("KEYSPACE", "DROP", "x") == "OK"
        create(a, mode)
        write_and_wait(a, b, "x:new", b"2")
        assert b.ask("KEYS", "x:*") == [b"x:new"]
        wait_until(lambda: info(b).get("mirror_state") == "following")
    b.kill9()
    target.restart(b)
    wait_until(lambda: info(b).get("mirror_contact_ms", -1) >= 0)
    for metric in ("lag", "last_contact"):
        assert f'sennit_mirror_{metric}_seconds{{keyspace="x"}}' in b.http_get("/metrics").text
