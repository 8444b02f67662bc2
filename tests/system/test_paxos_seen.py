# SPDX-License-Identifier: Apache-2.0
"""Operators see of keyspaces that servers agree on without a leader who reaches whom, what writes
cost, and duels; and of one that has lost its majority what to do."""
import json
import re
import threading
import time

import pytest

from cluster import run, wait_until
from test_status import REFUSES, WEAK, WELL, dict_of, health, look
from wire import text

WRITES = 30
CALM_S = 0.2  # a server that has had its keys for so long gives them away without a duel


@pytest.fixture
def three(make_cluster):
    cluster = make_cluster(3)
    assert cluster[0].ask("KEYSPACE", "CREATE", "px", "MODE", "paxos") == "OK"
    cluster.wait_ready()
    return cluster


def acceptors(server):
    """Rows of SHARD LIST by their servers' names."""
    return {text(r["name"]): r for r in map(dict_of, server.ask("SHARD", "LIST", "px"))}


def info(server):
    lines = server.ask("INFO", "paxos").decode().split("\r\n")
    return {name: float(value) for name, value in
            (line.split(":") for line in lines if ":" in line)}


def screen(server, *command):
    return run(*command, "--server", f"127.0.0.1:{server.port}").stdout


def test_round_trips_of_writes(three):
    first, second, _ = three
    for i in range(WRITES):
        assert first.ask("SET", "px:a", i) == "OK"
    rows = acceptors(first)
    assert {r["role"] for r in rows.values()} == {"acceptor"} and len(rows) == 3
    assert not {"leader", "term", "lag", "conflicts", "to-forget"} & set(rows["s1"])
    assert [text(n) for n in rows["s1"]["reaches"]] == ["s2", "s3"]
    assert (rows["s1"]["buckets"], rows["s1"]["ballots"], rows["s1"]["keys"]) == (1, 1, 1)
    assert (rows["s1"]["writes"], rows["s1"]["round-trips"]) == (WRITES, WRITES + 1)
    assert info(first)["paxos_round_trips_per_write"] == 1.03

    time.sleep(CALM_S)
    assert second.ask("SET", "px:a", "mine") == "OK"
    rows = acceptors(first)
    assert (rows["s1"]["buckets"], rows["s2"]["buckets"]) == (0, 1)
    assert (rows["s2"]["writes"], rows["s2"]["round-trips"]) in [(1, 2), (1, 3)]
    assert [r["duels"] for r in rows.values()] == [0, 0, 0]
    assert second.ask("GET", "px:a") == b"mine" and info(second)["paxos_reads"] == 1

    assert first.ask("CONFIG", "RESETSTAT") == "OK"
    assert info(first)["paxos_writes"] == 0 and "paxos_round_trips_per_write" not in info(first)


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [2, pytest.param(60, marks=pytest.mark.long)])
def test_a_key_that_all_servers_write_at_once(three, seconds):
    """A write that was on its way when its server lost the key may have been applied or not."""
    ends, replies = time.monotonic() + seconds, {s.name: [] for s in three}

    def write(server):
        with server.conn() as c:
            while time.monotonic() < ends:
                replies[server.name].append(c("INCR", "px:n"))
    writers = [threading.Thread(target=write, args=(s,)) for s in three]
    for writer in writers:
        writer.start()
    for writer in writers:
        writer.join()
    done = {name: [r for r in all_ if isinstance(r, int)] for name, all_ in replies.items()}
    others = [r for all_ in replies.values() for r in all_ if not isinstance(r, int)]
    n = sum(map(len, done.values()))
    print(n, len(others), [info(s) for s in three])
    assert all(done.values()) and len({v for all_ in done.values() for v in all_}) == n
    assert all(r.startswith("UNCERTAIN") for r in others)
    assert n <= int(three[0].ask("GET", "px:n")) <= n + len(others)
    for server in three:
        seen = info(server)
        assert 0 < seen["paxos_duels_minute"] <= seen["paxos_duels"]
        assert seen["paxos_writes"] >= len(done[server.name]) and seen["paxos_waiting"] == 0
        assert seen["paxos_round_trips_per_write"] > 1
    assert re.search(r"s1 +px +s2, s3 .* [1-9]\d*/min", screen(three[0], "status", "--all"))
    told = json.loads(screen(three[0], "keyspace", "info", "px", "--json"))
    assert [r["role"] for r in told["acceptors"]] == ["acceptor"] * 3


def test_losses_one_after_the_other(three):
    first, second, third = three
    assert health(first, "px") == (WELL, 1, 1, 1)
    assert look(first)["attention"] == []
    third.kill9()
    wait_until(lambda: health(first, "px") == (WEAK, 1, 1, 0), 20)
    wait_until(lambda: acceptors(first)["s1"]["reaches"] == [b"s2"], 20)
    assert acceptors(first)["s3"]["writes"] == -1
    assert first.ask("SET", "px:a", "1") == "OK"
    second.kill9()
    wait_until(lambda: health(first, "px") == (REFUSES, 0, 0, 0), 20)
    assert "UTC: s1 (the server queried) cannot reach" in look(first)["summary"]
    assert re.search(r"s1 +px +none", screen(first, "status", "--all"))
    three.restart(second)
    wait_until(lambda: health(first, "px") == (WEAK, 1, 1, 0), 20)
    assert first.ask("GET", "px:a") == b"1"


def test_without_a_majority_every_server_refuses_soon(make_cluster):
    """Also one that has no replica, and asks the last one that is left."""
    cluster = make_cluster(5)
    assert cluster[0].ask("KEYSPACE", "CREATE", "px", "MODE", "paxos") == "OK"
    cluster.wait_ready()
    members = acceptors(cluster[0])
    left, *lost = [s for s in cluster if s.name in members]
    other = next(s for s in cluster if s.name not in members)
    for server in lost:
        server.kill9()
    names = ", ".join(sorted(s.name for s in lost))
    wait_until(lambda: look(other)["summary"].startswith("Reads and writes to px have failed"), 20)
    assert f"2 of 3 replicas are unreachable ({names})" in look(other)["summary"]
    assert f"restart {names}; the keyspace is available as soon as 2" in look(other)["help"]

    def refused_soon(server, *command):
        start = time.monotonic()
        return text(server.ask(*command)).startswith("NOQUORUM") and time.monotonic() < start + 1
    for server in other, left:
        for command in ("SET", "px:a", "1"), ("GET", "px:a"):
            wait_until(lambda s=server, c=command: refused_soon(s, *c), 20)
    cluster.restart(lost[0])
    wait_until(lambda: other.ask("SET", "px:a", "1") == "OK", 20)
