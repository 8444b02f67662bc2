# SPDX-License-Identifier: Apache-2.0
"""SHUTDOWN stops a server as SIGTERM does."""
import itertools
import subprocess
import time

import pytest

from cluster import wait_until
from test_cli import up  # noqa: F401 (a fixture)
from wire import Closed, Conn


def shut_down(conn, *options):
    with pytest.raises((Closed, ConnectionError)):
        conn("SHUTDOWN", *options)


@pytest.mark.parametrize("args", ["ABORT", "ABORT NOW", "SAVE NOSAVE", "LATER"])
def test_errors_are_those_of_redis(one, redis_port, args):
    with Conn(redis_port) as redis:
        assert one[0].ask("SHUTDOWN", *args.split()) == redis("SHUTDOWN", *args.split())


def test_shutdown_is_refused_inside_multi(one):
    with one[0].conn() as c:
        assert c.transaction(("SHUTDOWN",)).code == "EXECABORT"
        assert c("PING") == "PONG"


def test_each_option_exits_with_0_and_keeps_the_data(make_cluster):
    cluster = make_cluster(1)
    server = cluster[0]
    for count, options in enumerate([[], ["NOSAVE"], ["save", "now", "force"]], 1):
        with server.conn() as c:
            c.send_raw(b"INCR n\r\n" + " ".join(["SHUTDOWN", *options]).encode() + b"\r\n")
            assert c.read() == count
            assert c.is_closed()
        assert server.process.wait(15) == 0
        cluster.restart(server)
        cluster.wait_writes()
    done = subprocess.run(["redis-cli", "-p", str(server.port), "SHUTDOWN"], check=False)
    assert done.returncode == 0 and server.process.wait(15) == 0


def test_shutdown_needs_the_password(make_cluster, tmp_path):
    (tmp_path / "password").write_text("hunter2\n")
    cluster = make_cluster(1, args=["--password-file", tmp_path / "password"], password="hunter2")
    assert cluster[0].ask("SHUTDOWN").code == "NOAUTH"
    assert cluster.ask(cluster[0], "PING") == "PONG"


def test_a_shutdown_can_be_aborted_and_a_leader_transfers_leadership(make_cluster):
    cluster = make_cluster(3)
    leader = cluster.wait_leader()
    others = cluster.others(leader)
    with leader.conn() as first, leader.conn() as second:
        for server in others:  # the transfer of leadership now has to wait
            server.pause()
        first.send("SHUTDOWN")
        wait_until(lambda: second("SHUTDOWN", "ABORT") == "OK", 10, every_s=0.002)
        for server in others:
            server.resume()
        assert first.read() == "ERR Errors trying to SHUTDOWN. Check logs."
        assert second("SHUTDOWN", "ABORT") == "ERR No shutdown in progress."
    cluster.wait_writes(leader)
    cluster.wait_ready()

    leader = cluster.wait_leader()
    with leader.conn() as c:
        shut_down(c)
    assert leader.process.wait(15) == 0
    assert "stopping: transferring leadership" in leader.log_text()
    for server in cluster.others(leader):
        assert server.ask("SET", "after", 1) == "OK"


def test_clients_of_distant_servers_get_no_error_when_the_leader_stops(make_cluster):
    cluster = make_cluster(3, partitions=True)
    leader = cluster.wait_leader()
    cluster.network.delay(0.07, *itertools.permutations([s.name for s in cluster.servers], 2))
    first, second = cluster.others(leader)
    with first.conn() as a, second.conn() as b:
        sent = 0
        while leader.is_running:  # Some write is always on its way to the leader.
            a.send("INCR", "a")
            b.send("INCR", "b")
            sent += 1
            if sent == 5:
                leader.process.terminate()
            time.sleep(0.065)
        for c in a, b:
            assert [c.read() for _ in range(sent)] == list(range(1, sent + 1))


def test_up_reports_a_shutdown_and_exits_with_0_after_the_last(up):  # noqa: F811
    cluster = up(nodes=2)
    wait_until(lambda: "Ctrl-C stops the cluster" in cluster.text(), 60)
    with Conn(cluster.port + 1) as c:
        shut_down(c)
    wait_until(lambda: "1 of 2 servers are still running" in cluster.text(), 15)
    assert "was shut down" in cluster.text() and "last lines of" not in cluster.text()
    with Conn(cluster.port) as c:
        shut_down(c)
    assert cluster.process.wait(15) == 0, cluster.text()
