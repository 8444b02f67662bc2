# SPDX-License-Identifier: Apache-2.0
"""A client that keeps sending without waiting for replies gets each reply after a few round trips.

The simulator's open-* plans check the exact number of round trips. These tests use real servers,
and check the replies and their order."""
import itertools
import threading
import time

import pytest

from cluster import Cluster, wait_until

ONE_WAY_S = 0.03
COMMANDS = 150
POLICIES = {"raft": ("MODE", "raft"), "primary": ("MODE", "primary", "ACK", 1),
            "multi": ("MODE", "multi"), "paxos": ("MODE", "paxos")}


def add_distance(cluster):
    names = [s.name for s in cluster.servers]
    cluster.network.delay(ONE_WAY_S, *itertools.permutations(names, 2))


@pytest.fixture(scope="module")
def distant():
    """Three servers that are 60 ms apart, with a keyspace of each mode."""
    with Cluster(3, partitions=True) as cluster:
        for name, policy in POLICIES.items():
            wait_until(lambda: cluster[0].ask("KEYSPACE", "CREATE", name, *policy) == "OK")
        cluster.wait_ready()
        add_distance(cluster)
        yield cluster


def mixed_commands(prefix):
    """Returns commands with their replies: writes of new keys, reads, no-ops and messages."""
    rounds = [[(("SET", f"{prefix}{i}", i), "OK"), (("GET", f"{prefix}{i}"), b"%d" % i),
               (("SET", f"{prefix}{i}", "again"), "OK"), (("DEL", f"{prefix}{i}-absent"), 0),
               (("PUBLISH", "nobody", i), 0)] for i in range(COMMANDS // 5)]
    return list(itertools.chain(*rounds))


def send_steadily(server, commands):
    """Sends a command every 5 ms. Returns the replies."""
    with server.conn(timeout=30) as c:
        def send():
            for command in commands:
                c.send(*command)
                time.sleep(0.005)
        sender = threading.Thread(target=send)
        sender.start()
        replies = [c.read() for _ in commands]
        sender.join()
    return replies


@pytest.mark.parametrize("mode", POLICIES)
def test_a_stream_of_mixed_commands_gets_its_replies_in_order(distant, mode):
    for server in distant.servers:
        commands, expected = zip(*mixed_commands(f"{mode}:{server.name}-"))
        assert send_steadily(server, commands) == list(expected)


def test_the_first_reply_arrives_while_the_client_is_still_sending(distant):
    """The client sends until the first reply arrives, which must not be a timeout."""
    with distant.wait_leader("raft").conn() as c:
        replies = []
        reader = threading.Thread(target=lambda: replies.append(c.read()))
        reader.start()
        while reader.is_alive():
            c.send("SET", "raft:steady", "x")
            reader.join(0.002)
    assert replies == ["OK"]


def test_a_message_waits_for_the_earlier_write_and_later_commands_do_not(distant):
    leader = distant.wait_leader("raft")
    with leader.conn() as c, leader.conn() as subscriber, leader.conn() as observer:
        subscriber("SUBSCRIBE", "news")
        distant.network.cut(*[(s.name, leader.name) for s in distant.others(leader)])
        try:
            c.send("SET", "raft:announced", 1)
            c.send("PUBLISH", "news", "first")
            c.send("PUBLISH", "news", "second")
            c.send("SET", "multi:later", 1)
            wait_until(lambda: observer("GET", "multi:later") == b"1", every_s=0.005)
            assert subscriber("PING") == [b"pong", b""]  # No message has arrived before it.
        finally:
            distant.heal()
            add_distance(distant)
        c.send("EVAL", "return redis.call('PUBLISH', 'news', 'third')", 1, "multi:later")
        assert [subscriber.read()[2] for _ in range(3)] == [b"first", b"second", b"third"]
