# SPDX-License-Identifier: Apache-2.0
"""Wall clocks that are hours off: keys with deadlines live as long as they were to, and the server
whose clock it is is named.  R68."""
import json
import re
import time

import pytest

from cluster import run, wait_until
from remedies import remedied

HOURS = [5, -5]


def three(make_cluster, wall_clock, *first):
    """Three servers with clocks of their own; the first begins so many hours off."""
    cluster = make_cluster(0, http=True)
    clocks = []
    for hours in [*first, 0, 0, 0][:3]:
        s = cluster.new_server()
        clocks.append(wall_clock(s))
        clocks[-1].jump(hours * 3600)
        s.start(join=cluster[0].advertised if len(cluster) > 1 else None)
        wait_until(lambda s=s: s.ask("PING") == "PONG", 30)
    cluster.wait_ready()
    return cluster, clocks


def status(server):
    told = run("status", "--server", f"127.0.0.1:{server.port}", "--json")
    return json.loads(told.stdout)["attention"]


def set_keys(server):
    assert server.ask("SET", "short", "v", "PX", "6000") == "OK"
    for i in range(20):
        assert server.ask("SET", f"k{i}", "v", "EX", "3600") == "OK"
    assert server.ask("SET", "until", "v", "EXAT", str(int(time.time()) + 3600)) == "OK"


def check_keys(server):
    for i in range(20):
        assert 3500 < server.ask("TTL", f"k{i}") <= 3600
    assert 3500 < server.ask("TTL", "until") <= 3600
    assert abs(server.ask("EXPIRETIME", "until") - time.time() - 3600) < 100


def state(server):
    return server.info()["clock_state"]


@pytest.mark.slow
@pytest.mark.parametrize("hours", HOURS)
def test_a_leader_whose_clock_jumps_removes_nothing_and_hands_over(make_cluster, wall_clock,
                                                                   hours):
    cluster, clocks = three(make_cluster, wall_clock)
    leader = cluster.wait_leader()
    clock = clocks[cluster.servers.index(leader)]
    began = time.monotonic()
    set_keys(leader)
    clock.jump(hours * 3600)
    wait_until(lambda: state(leader) == "off", 10)
    assert abs(int(leader.info()["clock_offset_ms"]) - hours * 3600000) < 1000
    other = cluster.wait_leader(other_than=leader, within_s=20)
    for s in cluster.servers:
        check_keys(s)
        assert abs(int(s.ask("TIME")[0]) - time.time()) < 5
    wait_until(lambda: other.ask("EXISTS", "short") == 0)
    assert time.monotonic() - began > 5
    way = "ahead of" if hours > 0 else "behind"
    for s in cluster.servers:  # whoever is asked names it
        assert any(re.search(rf"{leader.name}: its clock is . h {way} the other servers'", n)
                   for n in status(s)), status(s)
    said = [line for line in leader.log_text().splitlines() if "clock is" in line]
    assert len(said) == 1 and f"{way} the other servers'" in said[0]

    with remedied(other, "clock_wrong"):
        clock.jump(-hours * 3600)
        wait_until(lambda: state(leader) == "ok", 10)


@pytest.mark.slow
@pytest.mark.parametrize("hours", HOURS)
def test_who_comes_with_a_wrong_clock_brings_no_time(make_cluster, wall_clock, hours):
    """The third server's clock is off as it joins, and as it starts again and is made leader."""
    cluster, clocks = three(make_cluster, wall_clock, 0, 0, hours)
    wrong = cluster[2]
    set_keys(cluster[0])
    wait_until(lambda: state(wrong) == "off", 10)
    wrong.terminate()
    cluster.restart(wrong)
    check_keys(wrong)
    wait_until(lambda: wrong.log_text().count("the other servers' clocks: correct it") == 2, 10)
    assert cluster.wait_leader().ask("FAILOVER", "default", "TO", wrong.name) == "OK"
    cluster.wait_leader(other_than=wrong)  # it gives the lead back
    for s in cluster.servers:
        check_keys(s)
    assert clocks[2].seconds == hours * 3600


@pytest.mark.parametrize("hours", HOURS)
def test_a_server_alone_follows_no_clock_that_jumps(make_cluster, wall_clock, hours):
    """Until it is started again: then it has nothing else to go by."""
    cluster = make_cluster(0)
    server = cluster.new_server()
    clock = wall_clock(server)
    server.start()
    wait_until(lambda: server.ask("PING") == "PONG", 30)
    set_keys(server)
    clock.jump(hours * 3600)
    wait_until(lambda: state(server) == "apart", 10)
    check_keys(server)
    assert any("the cluster time, by which keys expire" in n for n in status(server))
    clock.jump(-hours * 3600)
    wait_until(lambda: state(server) == "ok", 10)
    clock.jump(hours * 3600)
    server.terminate()
    cluster.restart(server)
    assert abs(int(server.ask("TIME")[0]) - time.time() - hours * 3600) < 5


def test_a_leader_with_a_wrong_clock_is_reported_as_writable(make_cluster, wall_clock):
    cluster, clocks = three(make_cluster, wall_clock)
    first = cluster[0]
    assert first.ask("KEYSPACE", "CREATE", "lone", "MODE", "raft", "REPLICAS", "1",
                     "SHARDS", "3") == "OK"
    clocks[2].jump(5 * 3600)
    wait_until(lambda: "remains leader" in str(first.ask("SHARD", "LIST")), 30)
    health = first.ask("KEYSPACE", "HEALTH", "lone")[0]
    assert health[health.index(b"writable") + 1] == 1
    for i in range(20):
        assert first.ask("SET", f"lone:{i}", "v") == "OK"
