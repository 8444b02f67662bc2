# SPDX-License-Identifier: Apache-2.0
"""Operators work while clients do: nobody gets an error for it."""
import contextlib
import random
import time

import pytest

from cluster import run, slowdown, wait_until
from load import Workers
from wire import Closed, Error

KEYSPACES = {
    "wide": ("MODE", "raft", "SHARDS", "4"),
    "lent": ("MODE", "raft", "READ", "lease"),
    "first": ("MODE", "primary", "SHARDS", "4"),
    "both": ("MODE", "primary", "ACK", "1"),
    "named": ("MODE", "primary", "ACK", "all", "FAILOVER", "manual"),
    "light": ("MODE", "primary", "ACK", "1", "DURABILITY", "memory"),
}
ALTERATIONS = {
    "wide": (("READ", "any"), ("READ", "linearizable")),
    "lent": (("READ", "linearizable"), ("READ", "lease")),
    "first": (("READ", "leader"), ("MODE", "raft"), ("MODE", "primary"), ("READ", "any")),
    "both": (("ACK", "async"), ("ACK", "all"), ("ACK", "1")),
    "named": (("FAILOVER", "auto"), ("FAILOVER", "manual"), ("REPLICAS", "2")),
    "light": (("DURABILITY", "fsync"), ("DURABILITY", "memory")),
}


class Clients(Workers):
    """One of each server and keyspace, each with whatever a program sends."""

    def __init__(self, servers):
        super().__init__(self.work, [(s, k) for s in servers for k in KEYSPACES])
        self.replies, self.errors, self.slowest = 0, [], 0.0

    def work(self, server, keyspace):
        own = f"{keyspace}:{server.name}"
        keys = [f"{own}-{i}" for i in range(20)]
        count = 0
        with server.conn(timeout=30) as c:
            while not self.stopping.is_set():
                for commands in (
                        [("SET", own, count)],
                        [("GET", own)],
                        [("INCR", own + "-n")],
                        [("MULTI",), ("SET", own, count), ("GET", own), ("EXEC",)],
                        [("SET", k, count) for k in keys] + [("GET", k) for k in keys]):
                    began = time.monotonic()
                    try:
                        replies = c.pipeline(commands)
                    except (OSError, Closed) as e:
                        self.errors.append((server.name, keyspace, commands[0], repr(e)))
                        return
                    self.slowest = max(self.slowest, time.monotonic() - began)
                    self.replies += len(replies)
                    self.errors += [(server.name, keyspace, commands[0], r) for r in replies
                                    if isinstance(r, Error)]
                count += 1
                if replies[20:] != [str(count - 1).encode()] * 20:
                    self.errors.append((server.name, keyspace, "read", replies[20:]))
            if c("GET", own + "-n") != str(count).encode():
                self.errors.append((server.name, keyspace, "counted", count))


@pytest.fixture(name="four")
def four_servers(make_cluster):
    # With ACK all, a write waits for a follower's whole restart.
    cluster = make_cluster(4, args=["--request-timeout", f"{5 * slowdown()}s"])
    for name, options in KEYSPACES.items():
        assert cluster[0].ask("KEYSPACE", "CREATE", name, *options) == "OK"
    cluster.voters["named"] = 1
    cluster.wait_ready()
    return cluster


@contextlib.contextmanager
def nobody_hears_at(servers):
    with Clients(servers) as clients:
        wait_until(lambda: clients.errors or clients.replies > 1000)
        yield
        goal = clients.replies + 1000
        wait_until(lambda: clients.errors or clients.replies > goal)
    print(f"{clients.replies} replies, the slowest after {clients.slowest:.2f} s")
    assert not clients.errors, clients.errors[:10]


def operate(cluster, *args):
    done = run(*args, "--server", f"127.0.0.1:{random.choice(cluster.servers).port}",
               timeout=90)
    assert done.returncode == 0, done


@pytest.mark.slow
def test_servers_are_drained(four):
    with nobody_hears_at(four.servers):
        for s in four.servers:
            operate(four, "cluster", "drain", s.name)
            operate(four, "cluster", "activate", s.name)


@pytest.mark.slow
def test_keyspaces_are_altered_made_and_dropped(four):
    with nobody_hears_at(four.servers):
        for name, alterations in ALTERATIONS.items():
            for options in alterations:
                reply = random.choice(four.servers).ask("KEYSPACE", "ALTER", name, *options)
                assert reply == "OK", (name, options, reply)
        assert four[0].ask("KEYSPACE", "CREATE", "more", "MODE", "raft", "SHARDS", "8") == "OK"
        assert four[1].ask("KEYSPACE", "DROP", "more") == "OK"


def test_leads_move(four):
    with nobody_hears_at(four.servers):
        for _ in range(4):
            for name in set(KEYSPACES) - {"named"}:  # which has one voter, and nobody to take over
                reply = random.choice(four.servers).ask("FAILOVER", name)
                assert reply == "OK", (name, reply)


@pytest.mark.slow
def test_other_servers_restart_and_go(four):
    with nobody_hears_at(four.servers[:2]):
        for s in four.servers[2:]:
            assert s.terminate() == 0
            four.restart(s)
            four.wait_ready()
        operate(four, "cluster", "remove", "s4")
