# SPDX-License-Identifier: Apache-2.0
"""/readyz and the health gauges agree with what happens to real writes."""
import contextlib
import errno
import re
import signal
import threading

import pytest

from cluster import Cluster, wait_until
from preload import build_preload
from retries import retry_unless
from test_errnos import Refusals
from wire import table, text

ARGS = ("--request-timeout", "1s")
# The options of each keyspace, and its number of voters if that is not 3.
KEYSPACES = {
    "raft": ("MODE raft SHARDS 3", 3),
    "primary": ("MODE primary ACK 1", 3),
    "all": ("MODE primary ACK all", 3),
    "manual": ("MODE primary ACK 1 FAILOVER manual", 1),
    "multi": ("MODE multi CONFLICT lww", 3),
    "paxos": ("MODE paxos", 3),
    "single": ("MODE raft REPLICAS 1", 1),
}


def create(cluster, names):
    for name in names:
        options, cluster.voters[name] = KEYSPACES[name]
        assert cluster[0].ask("KEYSPACE", "CREATE", name, *options.split()) == "OK"
    cluster.wait_ready()


def get(server, path):
    response = server.http_get(path)
    return response.status, response.text.strip()


def gauge(server, name):
    """Returns the values of a metric by keyspace."""
    found = re.findall(rf'^sennit_{name}{{keyspace="(.*)"}} (.*)$', get(server, "/metrics")[1],
                       re.M)
    return {keyspace: float(value) for keyspace, value in found}


def expect(function, expected):
    def equal():
        retry_unless((actual := function()) == expected, actual)
        return True
    wait_until(equal, what=f"{expected}", every_s=0.2)


def expect_writable(server, keyspaces, writable):
    """Waits until /readyz reports exactly `writable`, and checks that real writes agree."""
    def is_ready(keyspace):
        return get(server, f"/readyz?keyspace={keyspace}")[0] == 200

    def accepts_writes(keyspace):
        return all(server.ask("SET", f"{keyspace}:{i}", "x") == "OK" for i in range(12))
    expect(lambda: set(filter(is_ready, keyspaces)), set(writable))
    expect(lambda: set(filter(accepts_writes, keyspaces)), set(writable))


def expect_nonzero(server, name, keyspaces):
    expect(lambda: {k for k, value in gauge(server, name).items() if value}, set(keyspaces))


@pytest.fixture(scope="module")
def shared():
    with Cluster(3, args=ARGS, partitions=True, http=True) as cluster:
        create(cluster, KEYSPACES)
        yield cluster


@pytest.fixture
def servers(shared):
    """The cluster, then the server that leads `manual` and stores `single`, then the others."""
    first = shared.wait_leader("single")
    assert first.ask("FAILOVER", "manual", "TO", first.name) == "OK"
    shared.wait_ready()
    yield shared, first, *shared.others(first)
    shared.heal()
    for server in shared:
        server.resume()
    for server in shared:
        if not server.is_running:
            server.start()
    shared.wait_ready()


@contextlib.contextmanager
def always_ready(servers, keyspaces):
    """Polls /readyz while the block runs, and fails if a reply is not 200."""
    paths = ["/readyz"] + [f"/readyz?keyspace={keyspace}" for keyspace in keyspaces]
    replies, done = set(), threading.Event()

    def poll():
        while True:
            for server in servers:
                replies.update(get(server, path) for path in paths)
            if done.wait(0.1):
                replies.add("finished")
                return
    thread = threading.Thread(target=poll)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
    assert replies == {(200, "ok"), "finished"}


@pytest.mark.slow
def test_a_healthy_idle_cluster_has_no_lag_and_agrees_with_keyspace_health(servers):
    cluster = servers[0]
    health = {"(meta)": 1, "default": 1, "raft": 1, "primary": 1, "multi": 2, "paxos": 1}

    def reported():  # The leaders of the new keyspaces may still be moving.
        return {text(h["name"]): h["failures_left"]
                for h in map(table, cluster[0].ask("KEYSPACE", "HEALTH")) if h["failures_most"]}
    expect(reported, health)
    for server in cluster:
        expect_writable(server, KEYSPACES, KEYSPACES)
        expect(lambda: gauge(server, "failures_tolerated"), health)
    wait_until(lambda: all(int(s.info()["shards_idle"]) >= 8 for s in cluster), every_s=0.2)
    for server in cluster:
        expect_nonzero(server, "replica_lag_seconds", [])
        expect_nonzero(server, "shards_leaderless", [])


@pytest.mark.long
def test_transfers_and_elections_do_not_make_a_server_unready(servers):
    cluster, first, second, third = servers
    with always_ready(cluster.servers, KEYSPACES):
        for target in (first, second, third):
            for keyspace in ("raft", "primary"):
                assert first.ask("FAILOVER", keyspace, "TO", target.name) == "OK"
    with always_ready([first, second], ["raft", "primary", "multi", "paxos"]):
        third.pause()
        expect_writable(first, KEYSPACES, set(KEYSPACES) - {"all"})
        expect_nonzero(first, "failures_tolerated", ["multi"])
        expect_nonzero(first, "shards_leaderless", [])


@pytest.mark.slow
def test_killed_servers(servers):
    cluster, first, second, third = servers
    with always_ready([second, third], ["raft", "primary", "multi", "paxos"]):
        first.kill9()
        expect_writable(second, KEYSPACES, ["raft", "primary", "multi", "paxos"])
    expect_nonzero(second, "shards_leaderless", ["manual", "single"])
    expect_nonzero(second, "failures_tolerated", ["multi"])

    third.kill9()
    expect_writable(second, KEYSPACES, ["multi"])
    expect_nonzero(second, "shards_leaderless", {*KEYSPACES, "default", "(meta)"} - {"multi"})
    expect_nonzero(second, "failures_tolerated", [])
    assert gauge(second, "shards_leaderless")["raft"] == 3
    assert get(second, "/readyz") == (503, "no quorum")
    assert get(second, "/livez")[0] == 200


@pytest.mark.long
def test_a_server_that_restarts_without_a_quorum_is_never_ready(servers):
    cluster, first, second, third = servers
    for server in cluster:
        server.kill9()
    first.start()
    seen = set()

    def has_given_up():
        seen.update(get(first, path) for path in ("/readyz", "/readyz?keyspace=raft"))
        return get(first, "/readyz") == (503, "no quorum")
    wait_until(has_given_up, every_s=0.05)
    assert {status for status, _ in seen} == {503}
    second.start()
    expect(lambda: get(first, "/readyz"), (200, "ok"))


@pytest.mark.long
def test_a_partitioned_server_is_unready_and_its_data_ages(servers):
    cluster, first, second, third = servers
    with always_ready([second, third], ["raft", "multi", "paxos"]):
        cluster.isolate(first)
        expect_writable(first, KEYSPACES, ["multi", "single"])
    assert get(first, "/readyz") == (503, "no quorum")
    expect_writable(second, KEYSPACES, ["raft", "primary", "multi", "paxos"])
    before = gauge(first, "replica_lag_seconds")
    for keyspace in ("raft", "primary", "multi"):
        wait_until(lambda: gauge(first, "replica_lag_seconds")[keyspace] > before[keyspace] > 0)
    expect_nonzero(second, "replica_lag_seconds", ["manual"])

    cluster.heal()
    expect_writable(first, KEYSPACES, KEYSPACES)
    expect_nonzero(first, "replica_lag_seconds", [])


@pytest.mark.long
def test_a_relayed_link_leaves_no_failure_to_tolerate(servers):
    cluster, first, second, third = servers
    cluster.network.cut((first.name, second.name), (second.name, first.name))
    wait_until(lambda: b"relays" in table(third.ask("KEYSPACE", "HEALTH", "raft")[0])["why"],
               every_s=0.2)
    for server in cluster:
        expect_writable(server, KEYSPACES, KEYSPACES)
        expect_nonzero(server, "failures_tolerated", ["multi"])


@pytest.mark.long
def test_a_stopping_server_is_unready(servers):
    cluster, first, second, third = servers
    assert first.ask("FAILOVER", "raft", "TO", first.name) == "OK"
    # The shutdown lasts while the server tries to transfer its leadership.
    second.pause()
    third.pause()
    first.process.send_signal(signal.SIGTERM)
    wait_until(lambda: get(first, "/readyz") == (503, "stopping"), 10)
    assert get(first, "/readyz?keyspace=multi") == (503, "stopping")
    assert first.process.wait(15) == 0


def test_a_single_server_is_ready_and_reports_no_tolerance(make_cluster):
    cluster = make_cluster(1, http=True)
    expect(lambda: get(cluster[0], "/readyz"), (200, "ok"))
    assert gauge(cluster[0], "failures_tolerated") == {}
    assert gauge(cluster[0], "shards_leaderless") == {"(meta)": 0, "default": 0}


def test_a_mirror_is_not_writable_but_its_server_is_ready(make_cluster):
    cluster = make_cluster(1, http=True)
    server, names = cluster[0], ["default", "other"]
    assert server.ask("KEYSPACE", "CREATE", "other", "MODE", "multi", "MIRROR", "yes") == "OK"
    assert server.ask("KEYSPACE", "ALTER", "default", "MIRROR", "yes") == "OK"
    expect_writable(server, names, [])
    assert get(server, "/readyz?keyspace=default") == (503, "the keyspace is a read-only mirror")
    assert get(server, "/readyz") == (200, "ok")
    assert server.ask("KEYSPACE", "ALTER", "default", "MIRROR", "no") == "OK"
    expect_writable(server, names, ["default"])


@pytest.mark.long
def test_a_full_disk_is_visible_on_servers_that_forward_to_it(make_cluster, tmp_path_factory):
    cluster = make_cluster(0, args=ARGS, http=True)
    full = cluster.new_server()
    refusals = Refusals(build_preload(tmp_path_factory, "errnos"), full)
    full.start()
    cluster.wait_ready()
    other, _ = cluster.add(), cluster.add()
    cluster.wait_ready()
    names = ["raft", "primary", "multi", "paxos", "single"]
    create(cluster, names)
    for keyspace, leader in (("raft", full), ("primary", other)):
        assert full.ask("FAILOVER", keyspace, "TO", leader.name) == "OK"
    expect_writable(full, names, names)
    elsewhere = {"single"} if cluster.wait_leader("single") is not full else set()

    refusals.order(errno.ENOSPC, "store/db", "write")
    with contextlib.ExitStack() as connections:
        for keyspace in names:  # A digest needs a checkpoint, which fails.
            connections.enter_context(full.conn()).send("KEYSPACE", "DIGEST", keyspace)
        wait_until(lambda: "cannot write the store" in full.log_text())
        for server in (full, other):
            expect_writable(server, names, {"raft", "primary", "multi", "paxos"} | elsewhere)
        expect_nonzero(other, "failures_tolerated", ["multi"])
        refusals.order(0)
        expect_writable(other, names, names)


@pytest.mark.long
def test_a_wrong_clock_stops_only_last_writer_wins(make_cluster, wall_clock):
    cluster = make_cluster(2, args=ARGS, http=True)
    wrong = cluster.new_server()
    clock = wall_clock(wrong)
    wrong.start(join=cluster[0].advertised)
    cluster.wait_ready()
    names = ["raft", "multi", "paxos"]
    create(cluster, names)
    clock.jump(3600)
    expect_writable(wrong, names, ["raft", "paxos"])
    expect_writable(cluster[0], names, names)
    assert get(wrong, "/readyz") == (200, "ok")
    expect(lambda: gauge(cluster[0], "failures_tolerated")["multi"], 1)


@pytest.mark.long
def test_a_primary_with_a_small_quorum_outlives_the_majority(make_cluster):
    """Two of five voters can commit with ACK 1, but cannot elect. The sixth server has no
    replica, so it has to ask whether a leader exists."""
    cluster = make_cluster(6, args=ARGS, http=True)
    cluster.voters["wide"] = 5
    assert cluster[0].ask(*"KEYSPACE CREATE wide MODE primary REPLICAS 5 ACK 1".split()) == "OK"
    cluster.wait_ready()
    members = {row["name"] for row in cluster.shard_rows(keyspace="wide")}
    outsider, = (server for server in cluster if server.name not in members)
    leader = cluster.wait_leader("wide")
    followers = [server for server in cluster.others(leader) if server is not outsider]
    expect(lambda: gauge(outsider, "failures_tolerated")["wide"], 1)
    for server in followers[:3]:
        server.kill9()
    wait_until(lambda: "is unreachable" in outsider.log_text())
    for server in (leader, followers[3], outsider):
        expect_writable(server, ["wide"], ["wide"])
    leader.kill9()
    for server in (followers[3], outsider):
        expect_writable(server, ["wide"], [])
