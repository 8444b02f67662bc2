# SPDX-License-Identifier: Apache-2.0
"""A server frees the memory of keyspaces, shards, users, functions and servers that are gone."""
import itertools
import time

import pytest

from cluster import is_retryable, wait_until
from wire import Error

# These settings keep the history of the metadata out of memory.
ARGS = ["--log-bytes-checkpoint", "1mb", "--wal-keep", "0", "--read-cache-bytes-max", "0"]
SHARDS = 128
SLACK_BYTES = 200_000  # Buffers grow in steps of 64 KB. The states of 512 shards take 350 KB.

numbers = itertools.count()


def execute(c, *command):
    """Repeats a command until the shards of its keyspace are ready."""
    def attempt():
        reply = c(*command)
        return not (isinstance(reply, Error) and is_retryable(reply)) and [reply]
    [reply] = wait_until(attempt)
    assert not isinstance(reply, Error), (command, reply)


def use_keyspace(server, c, mode):
    def n_removed():
        return server.log_text().count("removed the replica of shard")
    name, n_before = f"k{next(numbers):04}", n_removed()
    execute(c, "KEYSPACE", "CREATE", name, "MODE", mode, "SHARDS", SHARDS)
    execute(c, "SET", f"{name}:1", 1)
    execute(c, "KEYSPACE", "DROP", name)
    wait_until(lambda: n_removed() == n_before + SHARDS, 60)


def use_users_and_functions(_server, c, _mode):
    for name in [f"n{next(numbers):04}" for _ in range(10)]:
        execute(c, "ACL", "SETUSER", name, "on", "nopass", "+@all", "~a*")
        execute(c, "FUNCTION", "LOAD",
                f"#!lua name={name}\nredis.register_function('{name}', function() return 1 end)")
        assert c("FCALL", name, 0) == 1
        execute(c, "FUNCTION", "DELETE", name)
        execute(c, "ACL", "DELUSER", name)


def memory_after_checkpoint(server, c):
    """Returns the least of a few samples. Buffers make the result vary in cycles of some calls."""
    for _ in range(20):
        execute(c, "SET", "filler", "x" * 60000)
    execute(c, "DEL", "filler")
    samples = []
    for _ in range(10):
        time.sleep(0.1)
        samples.append(int(server.info()["used_memory"]))
    return min(samples)


@pytest.mark.parametrize("use, mode", [
    (use_keyspace, "raft"), pytest.param(use_keyspace, "multi", marks=pytest.mark.long),
    pytest.param(use_keyspace, "paxos", marks=pytest.mark.long),
    pytest.param(use_users_and_functions, None, marks=pytest.mark.long)])
def test_memory_returns(make_cluster, use, mode):
    server = make_cluster(1, args=ARGS)[0]
    with server.conn() as c:
        use(server, c, mode)
        before = min(memory_after_checkpoint(server, c) for _ in range(2))
        for _ in range(3):
            use(server, c, mode)

        def has_returned():
            # Another use moves the buffers on in their cycle, but only makes a leak larger.
            use(server, c, mode)
            return memory_after_checkpoint(server, c) < before + SLACK_BYTES
        wait_until(has_returned, 90)


def test_the_subscriptions_of_a_removed_server_are_freed(make_cluster):
    cluster = make_cluster(3)
    server, gone = cluster[0], cluster[2]
    before = int(server.info()["used_memory"])
    with gone.conn() as subscriber:
        subscriber.pipeline([("SUBSCRIBE", b"%d" % i + b"x" * 10000) for i in range(1000)])
        wait_until(lambda: int(server.info()["used_memory"]) > before + 9_000_000)
        gone.kill9()
    wait_until(lambda: server.ask("SERVER", "REMOVE", gone.name, "SHRINK") == "OK")
    wait_until(lambda: int(server.info()["used_memory"]) < before + 5_000_000, 40)
