# SPDX-License-Identifier: Apache-2.0
"""Failovers, restarts, drains, removals and joins cause no error and lose no event at other
servers."""
import itertools
import threading
import time

import pytest

from cluster import run, wait_until
from load import Load
from retries import WrongData, require
from wire import Closed, Error

MODES = ("raft", "primary", "multi", "paxos")
EVENTS = ["--notify-keyspace-events", "E$"]


def create_keyspaces(cluster, **modes):
    for name, mode in modes.items():
        assert cluster[0].ask("KEYSPACE", "CREATE", name, "MODE", mode) == "OK"
    cluster.wait_ready()


def add_latency(cluster, names, seconds):
    cluster.network.delay(seconds, *itertools.permutations(names, 2))


class Subscriber:
    """Collects the keys of `set` events and the messages of the channel `news`."""

    def __init__(self, server):
        self.received = set()
        self.conn = server.conn(timeout=None)
        for channel in "news", "__keyevent@0__:set":
            assert self.conn("SUBSCRIBE", channel)[0] == b"subscribe"
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        try:
            while True:
                self.received.add(self.conn.read()[2].decode())
        except (Closed, OSError):
            pass

    def wait_for(self, names):
        try:
            wait_until(lambda: self.received >= names, 30)
        except AssertionError:
            raise AssertionError(f"lost: {sorted(names - self.received)}") from None


class Clients:
    """Runs one connection of each kind at a server, and records errors and acknowledged writes.

    With `is_excused`, the server is being stopped or removed, so only wrong data counts.
    """

    def __init__(self, server, tag, is_excused=False):
        self.server, self.tag, self.is_excused = server, tag, is_excused
        self.acknowledged, self.errors = set(), []
        self.is_running = True
        steps = [lambda c, n, mode=mode: self.pipeline(c, n, mode) for mode in MODES]
        steps += [self.transaction, self.publish, self.push, self.pop]
        if not is_excused:  # A lock whose owner has gone would only delay the test.
            steps += [self.lock, self.lock]
        self.rounds = [0] * len(steps)
        self.threads = [threading.Thread(target=self.repeat, args=pair, daemon=True)
                        for pair in enumerate(steps)]
        for thread in self.threads:
            thread.start()

    def repeat(self, index, step):
        try:
            with self.server.conn(timeout=60) as c:
                while self.is_running:
                    step(c, self.rounds[index])
                    self.rounds[index] += 1
                    time.sleep(0.01)
        except (AssertionError, Closed, OSError) as error:
            if isinstance(error, WrongData) or not self.is_excused:
                self.errors.append(repr(error))

    def pipeline(self, c, n, mode):
        keys = [f"{mode}:{{{self.tag}}}{n}-{i}" for i in range(3)]
        replies = c.pipeline([("SET", key, n) for key in keys] + [("GET", keys[0])])
        assert not any(isinstance(reply, Error) for reply in replies), (mode, replies)
        require(replies == ["OK", "OK", "OK", b"%d" % n], (mode, replies))
        self.acknowledged.update(keys)

    def transaction(self, c, n):
        keys = [f"{keyspace}:txn-{self.tag}-{n}" for keyspace in ("raft", "second")]
        reply = c("MSET", keys[0], 1, keys[1], 1)
        assert reply == "OK", ("MSET", reply)
        self.acknowledged.update(keys)

    def publish(self, c, n):
        reply = c("PUBLISH", "news", f"{self.tag}-{n}")
        assert isinstance(reply, int), ("PUBLISH", reply)
        self.acknowledged.add(f"{self.tag}-{n}")

    def push(self, c, n):
        reply = c("RPUSH", f"raft:jobs-{self.tag}", n)
        assert isinstance(reply, int), ("RPUSH", reply)
        time.sleep(0.1)

    def pop(self, c, _):
        reply = c("BLPOP", f"raft:jobs-{self.tag}", 1)
        assert not isinstance(reply, Error), ("BLPOP", reply)

    def lock(self, c, _):
        token = c("LOCK", "ACQUIRE", "raft:lock", 30000, "WAIT", 50000)
        assert isinstance(token, int), ("LOCK ACQUIRE", token)
        time.sleep(0.1)
        reply = c("LOCK", "RELEASE", "raft:lock", token)
        assert reply == 1, ("LOCK RELEASE", reply)

    def wait_progress(self):
        before = list(self.rounds)
        wait_until(lambda: self.errors or all(a > b for a, b in zip(self.rounds, before)), 60)
        assert not self.errors

    def stop(self):
        """Returns the acknowledged keys and messages."""
        self.is_running = False
        for thread in self.threads:
            thread.join()
        assert not self.errors
        return self.acknowledged


@pytest.mark.slow
def test_planned_operations_go_unnoticed_at_other_servers(make_cluster):
    cluster = make_cluster(4, partitions=True, args=EVENTS)
    create_keyspaces(cluster, second="raft", **{mode: mode for mode in MODES})
    add_latency(cluster, ["s1", "s2", "s3", "s4", "s5"], 0.01)
    stays, drained, removed, restarted = cluster.servers
    subscriber = Subscriber(stays)
    clients = Clients(stays, "stays")
    expected = set()

    def administer(*words):
        done = run("cluster", *words, "--server", f"{stays.host}:{stays.port}", timeout=120)
        assert done.returncode == 0, done
        clients.wait_progress()

    def restart(server, tag):
        own = Clients(server, tag, is_excused=True)
        own.wait_progress()
        assert server.terminate() == 0
        expected.update(own.stop())
        cluster.restart(server)
        own = Clients(server, tag + "-again")
        own.wait_progress()
        expected.update(own.stop())
        administer("wait")

    # Without replicas, the server has to forward every request.
    administer("drain", stays.name)
    for keyspace in "raft", "second", "primary":
        assert stays.ask("FAILOVER", keyspace) == "OK"
        clients.wait_progress()
    for server in drained, removed, restarted:
        restart(server, server.name)

    joined = Clients(cluster.add(), "joined")
    joined.wait_progress()
    leaving = Clients(removed, "removed", is_excused=True)
    administer("remove", removed.name)
    assert removed.process.wait(30) == 1
    assert stays.ask("SERVER", "ACTIVATE", stays.name) == "OK"
    administer("drain", drained.name)

    expected |= leaving.stop() | joined.stop() | clients.stop()
    subscriber.wait_for(expected)
    with stays.conn() as c:
        keys = [("EXISTS", name) for name in expected if ":" in name]
        wait_until(lambda: set(c.pipeline(keys)) == {1}, 30, "each acknowledged key exists", 0.1)


def test_a_manual_primary_finishes_its_writes_before_it_is_replaced(make_cluster):
    """The membership change needs only the two primaries, so it commits before the distant follower
    has acknowledged the last writes."""
    cluster = make_cluster(4, partitions=True)
    *nearby, distant = cluster.servers
    assert cluster[0].ask("KEYSPACE", "CREATE", "manual", "MODE", "primary", "FAILOVER", "manual",
                          "ACK", "all", "SHARDS", 8) == "OK"
    cluster.voters["manual"] = 1
    cluster.wait_ready()
    cluster.network.delay(0.15, *((server.name, distant.name) for server in nearby))

    with Load(nearby, threads=6, prefix="manual:", batch=32) as load:
        for server, operation in itertools.product(nearby, ("drain", "activate")):
            done = run("cluster", operation, server.name, "--server", f"127.0.0.1:{server.port}",
                       timeout=120)
            assert done.returncode == 0, done
            load.wait_acked(200)
    assert not load.errors
    cluster.wait_equal_digests("manual")
    load.check(distant)


def test_a_transaction_finds_the_new_leader_from_a_server_without_a_replica(make_cluster):
    cluster = make_cluster(4)
    create_keyspaces(cluster, a="raft", b="raft")
    for keyspace in "abab":
        for server in cluster.servers:
            assert server.ask("MSET", "a:1", 1, "b:1", 1) == "OK"
        assert cluster[0].ask("FAILOVER", keyspace) == "OK"


def test_a_waiter_gets_nil_or_the_lock_after_a_failover(make_cluster):
    cluster = make_cluster(3)
    token = cluster[0].ask("LOCK", "ACQUIRE", "job", 100000)
    patient = [server.conn(timeout=60) for server in cluster.servers]
    hasty = [server.conn(timeout=60) for server in cluster.servers]
    for c in patient:
        c.send("LOCK", "ACQUIRE", "job", 1, "WAIT", 100000)
    wait_until(lambda: cluster[0].ask("LOCK", "INFO", "job")[-1] == 3)
    for c in hasty:
        c.send("LOCK", "ACQUIRE", "job", 1, "WAIT", 1500)
    for _ in range(2):
        assert cluster[0].ask("FAILOVER", "default") == "OK"
    assert [c.read() for c in hasty] == [None] * 3
    assert cluster[0].ask("LOCK", "RELEASE", "job", token) == 1
    tokens = [c.read() for c in patient]
    assert all(isinstance(t, int) and t > token for t in tokens), tokens


def test_a_starting_server_knows_monitors_and_subscribers(make_cluster):
    cluster = make_cluster(3, partitions=True, args=EVENTS)
    create_keyspaces(cluster, m="multi")
    subscriber = Subscriber(cluster[0])
    with cluster[0].conn() as monitor:
        assert monitor("MONITOR") == "OK"
        add_latency(cluster, ["s1", "s2", "s3"], 0.04)
        for first in ("PUBLISH", "news", "message"), ("SET", "m:key", 1):
            assert cluster[2].terminate() == 0
            cluster.restart(cluster[2])
            assert cluster[2].ask(*first) in (1, "OK")
        subscriber.wait_for({"message", "m:key"})
        assert cluster[2].terminate() == 0
        cluster.restart(cluster[2])
        assert cluster[2].ask("EVAL", "return redis.call('INCR', KEYS[1])", 1, "m:n") == 1
        while '"m:n"' not in monitor.read():
            pass


def test_every_server_redirects_a_backup_to_the_new_leader(make_cluster):
    cluster = make_cluster(4)
    assert cluster[0].ask("FAILOVER", "default") == "OK"
    shard = cluster.shard_rows(keyspace="default")[0]["shard"]

    def redirects(server):
        leader = cluster.wait_leader()
        return (server is leader or
                str(server.ask("BACKUP", "BEGIN", shard)).endswith(f":{leader.port}"))

    for server in cluster.servers:
        wait_until(lambda server=server: redirects(server))
