# SPDX-License-Identifier: Apache-2.0
"""redis-py, node-redis, ioredis and `sennit feed` read a change feed while leaders are killed."""
import contextlib
import itertools
import json
import os
import sys
import time

import pytest
import redis

from cluster import RETRYABLE, SENNIT
from feed_process import FeedProcess, changes_of
from load import Load

NODE_READER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "node_feed.js")


def read_with_redis_py(stream, *ports):
    """The reader loop of the guide. This file runs the loop when it is started as a program."""
    cursor = "0"
    for port in itertools.cycle(ports):
        client = redis.Redis("127.0.0.1", int(port), decode_responses=True)
        try:
            while True:
                for _, entries in client.xread({stream: cursor}, count=100, block=5000):
                    for cursor, fields in entries:
                        print(json.dumps({"id": cursor, "changes": json.loads(fields["changes"])}),
                              flush=True)
        except redis.RedisError as error:
            if isinstance(error, redis.ResponseError) and not str(error).startswith(RETRYABLE):
                raise
            time.sleep(0.02)


def start_readers(stack, cluster, keyspace):
    stream = cluster[0].ask("KEYSPACE", "FEED", keyspace)[0].decode()
    ports = [s.port for s in cluster.servers]
    commands = {"redis-py": [sys.executable, __file__, stream, *ports],
                "node-redis": ["node", NODE_READER, "node-redis", stream, *ports],
                "ioredis": ["node", NODE_READER, "ioredis", stream, *ports],
                "sennit feed": [SENNIT, "feed", keyspace, "--server", f"127.0.0.1:{ports[0]}"]}
    readers = {name: stack.enter_context(FeedProcess(*words)) for name, words in commands.items()}
    for reader in readers.values():
        reader.wait_snapshots(1)
    return readers


def write_and_kill(cluster, keyspace, kills, choose_victim):
    with Load(cluster.servers, threads=3, prefix=f"{keyspace}:", pause_s=0.01, batch=4) as load:
        for number in range(kills):
            load.wait_acked(40, 60)
            victim = choose_victim(number)
            victim.kill9()
            load.wait_acked(40, 60)
            cluster.restart(victim)
            cluster.wait_ready()
    return load


@pytest.mark.long_except("raft-3")
@pytest.mark.parametrize("mode, kills", [("raft", 3), ("raft", 100), ("primary", 10)])
def test_no_gap_duplicate_or_new_snapshot_while_leaders_are_killed(three, mode, kills):
    keyspace = f"{mode}{kills}"
    assert three[0].ask("KEYSPACE", "CREATE", keyspace, "MODE", mode) == "OK"
    three.wait_ready()
    with contextlib.ExitStack() as stack:
        readers = start_readers(stack, three, keyspace)
        load = write_and_kill(three, keyspace, kills, lambda _: three.wait_leader(keyspace))
        three.wait_writes(key=f"{keyspace}:end")
        for reader in readers.values():
            reader.wait_value(f"{keyspace}:end", "1")
    stored = sorted(key.decode() for key in three[0].ask("KEYS", f"{keyspace}:*:*"))
    assert mode == "primary" or set(load.acked) <= set(stored)
    expected = changes_of(readers["redis-py"].entries)
    assert [c["op"] for c in expected[:2]] == ["flush", "snapshot_end"]
    assert {c["op"] for c in expected[2:]} == {"put"}
    # The load writes each key once, so equal lists of keys mean no gap and no duplicate.
    assert sorted(c["key"] for c in expected[2:] if c["key"] != f"{keyspace}:end") == stored
    for name, reader in readers.items():
        ids = [tuple(map(int, entry["id"].split("-"))) for entry in reader.entries]
        assert ids == sorted(set(ids)), name
        assert changes_of(reader.entries) == expected, name
    print(f"{kills} kills, {len(stored)} changes")


@pytest.mark.long_except("1")
@pytest.mark.parametrize("kills", [1, 9])
def test_the_libraries_carry_a_multi_id_to_another_site(three, kills):
    keyspace = f"multi{kills}"
    assert three[0].ask("KEYSPACE", "CREATE", keyspace, "MODE", "multi") == "OK"
    three.wait_ready()
    with contextlib.ExitStack() as stack:
        readers = start_readers(stack, three, keyspace)
        write_and_kill(three, keyspace, kills, lambda number: three[number % 3])

        def has_all_keys(entries):
            stored = [set(s.ask("KEYS", f"{keyspace}:*")) for s in three.servers]
            return stored == [{c["key"].encode() for c in changes_of(entries)[2:]}] * 3
        for name, reader in readers.items():
            reader.wait_for(has_all_keys, f"{name} has all keys")
            assert {c["op"] for c in changes_of(reader.entries)[2:]} == {"put"}, name


if __name__ == "__main__":
    read_with_redis_py(*sys.argv[1:])
