# SPDX-License-Identifier: Apache-2.0
"""Acknowledged writes are there after kill -9 and after SIGTERM, of one server or of all."""
import os
import random
import time

import pytest

from cluster import wait_until
from load import Load, fill
from wire import Conn


@pytest.mark.slow
def test_kill9_of_the_only_server_loses_nothing_acknowledged(make_cluster):
    """R112: several rounds, at random moments under load."""
    cluster = make_cluster(1)
    s = cluster[0]
    rounds = []
    for i in range(4):
        with Load([s], threads=6, prefix=f"r{i}w", batch=1 + i * 4) as load:
            load.wait_acked(50)
            time.sleep(random.uniform(0.0, 0.5))
            s.kill9()
        rounds.append(load)
        cluster.restart(s)
        cluster.wait_writes(s)
        for each in rounds:
            each.check(s)
    print([len(each.acked) for each in rounds])


def test_kill9_of_all_three_loses_nothing_acknowledged(make_cluster):
    """R104 as far as processes go, R5: all restart at once."""
    cluster = make_cluster(3)
    rounds = []
    for i in range(2):
        with Load(cluster.servers, threads=6, prefix=f"r{i}w", batch=1 + i * 8) as load:
            load.wait_acked(100)
            time.sleep(random.uniform(0.0, 0.4))
            for s in random.sample(cluster.servers, 3):
                s.kill9()
        rounds.append(load)
        for s in random.sample(cluster.servers, 3):
            s.start()
        cluster.wait_ready()
        for s in cluster.servers:
            cluster.wait_writes(s)
            for each in rounds:
                each.check(s)
    cluster.wait_equal_digests()


@pytest.mark.parametrize("victim", ["leader", "follower"])
def test_kill9_of_one_of_three_loses_nothing_acknowledged(make_cluster, victim):
    cluster = make_cluster(3)
    with Load(cluster.servers, threads=6) as load:
        for _ in range(2):
            load.wait_acked(100)
            s = cluster.leader() if victim == "leader" else cluster.followers()[0]
            s.kill9()
            load.wait_acked(100)
            cluster.restart(s)
            cluster.wait_ready()
            load.wait_acked(100)
    for s in cluster.servers:
        load.check(s)
    cluster.wait_equal_digests()
    if victim == "follower":
        # Clients of the others hear nothing of it; those of the dead one only UNCERTAIN.
        assert set(load.errors) <= {"ConnectionResetError", "BrokenPipeError", "Closed",
                                    "UNCERTAIN"}, load.errors


@pytest.mark.slow
def test_sigterm_of_each_in_turn_loses_nothing_and_exits_0(make_cluster):
    """P32: a rolling restart under load.  Leadership is handed over first."""
    cluster = make_cluster(3)
    with Load(cluster.servers, threads=6) as load:
        load.wait_acked(100)
        for s in list(cluster.servers):
            began = time.monotonic()
            assert s.terminate() == 0, s.log_text()[-2000:]
            print(f"{s.name} ended after {time.monotonic() - began:.2f} s")
            load.wait_acked(50)
            cluster.restart(s)
            cluster.wait_ready()
            load.wait_acked(50)
    for s in cluster.servers:
        load.check(s)
    cluster.wait_equal_digests()
    print(load.errors)


def test_sigterm_of_the_only_server_under_load(make_cluster):
    cluster = make_cluster(1)
    s = cluster[0]
    with Load([s], threads=4, batch=10) as load:
        load.wait_acked(500)
        assert s.terminate() == 0
    cluster.restart(s)
    cluster.wait_writes(s)
    load.check(s)


def test_sigint_stops_as_cleanly(make_cluster):
    cluster = make_cluster(1)
    s = cluster[0]
    assert s.ask("SET", "a", "1") == "OK"
    s.process.send_signal(2)
    assert s.process.wait(10) == 0
    cluster.restart(s)
    assert s.ask("GET", "a") == b"1"


def restart_with(cluster, n, how):
    s = cluster[0]
    fill(s, n)
    if how == "kill":
        s.kill9()
    else:
        assert s.terminate() == 0
    serves_s = cluster.restart(s)
    writes_s = cluster.wait_writes(s)
    with Conn(s.port) as c:
        assert c("DBSIZE") == n + 1
        assert c("GET", f"f{n - 1}") == b"x" * 100
    print(f"{n} keys, {how}: serves after {serves_s:.2f} s, writes after {writes_s:.2f} s more")


@pytest.mark.parametrize("how", ["term", "kill"])
def test_a_server_with_100000_keys_is_back_with_all(make_cluster, how):
    restart_with(make_cluster(1), 100000, how)


@pytest.mark.long
@pytest.mark.parametrize("how", ["term", "kill"])
def test_a_server_with_1000000_keys_is_back_with_all(make_cluster, how):
    restart_with(make_cluster(1), 1000000, how)


def test_deadlines_survive_a_restart(make_cluster):
    cluster = make_cluster(1)
    s = cluster[0]
    with s.conn() as c:
        c("SET", "long", "1", "EX", "1000")
        c("SET", "short", "1", "PX", "300")
        at = c("PEXPIRETIME", "long")
    s.kill9()
    time.sleep(0.4)
    cluster.restart(s)
    cluster.wait_writes(s)
    with s.conn() as c:
        assert c("PEXPIRETIME", "long") == at
        assert c("GET", "short") is None


@pytest.mark.slow
def test_old_log_segments_are_dropped_or_recycled(make_cluster):
    """Writing for long does not fill the disk: the log is cut at checkpoints."""
    cluster = make_cluster(1, args=["--wal-keep", "64mb"])
    s = cluster[0]
    for _ in range(12):
        fill(s, 500, value_bytes=100000, batch=50)
    wal = os.path.join(s.data, "wal")

    def wal_bytes():
        return sum(os.path.getsize(os.path.join(wal, f)) for f in os.listdir(wal))
    wait_until(lambda: s.ask("SET", "a", "1") == "OK" and wal_bytes() <= 484 << 20, 60)
    print(f"log of {wal_bytes() >> 20} MB after 600 MB of writes")
