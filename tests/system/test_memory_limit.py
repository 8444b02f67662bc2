# SPDX-License-Identifier: Apache-2.0
"""At --memory, writers wait, and reads and deletes keep working."""
import concurrent.futures
import time

import pytest

from cluster import wait_until
from wire import Error, encode

MB = 1 << 20
MEMORY_MB = 64
ARGS = ["--memory", f"{MEMORY_MB}mb"]
TARGET_BYTES = (MEMORY_MB * 5 // 4 + 32) * MB
SCRIPT = "return redis.pcall(unpack(ARGV))"


def batch(path, tag, count, value):
    sets = [("SET", f"t:{{{tag}}}{i}", value) for i in range(count)]
    if path == "multi":
        return [("MULTI",), *sets, ("EXEC",)]
    if path == "script":
        return [("EVAL", SCRIPT, 1, command[1], *command) for command in sets]
    if path == "across":
        return [("MSET", f"t:{tag}.{i}", value, f"t:{tag}.{i}b", "v") for i in range(count)]
    return sets


def write_fast(servers, paths, value_bytes, total_mb):
    """Runs one writer for each path. Returns the distinct replies and the peak memory."""
    value = b"x" * value_bytes
    count = max(1, min(1000, 2 * MB // value_bytes))
    batches = max(1, total_mb * MB // len(paths) // count // value_bytes)
    replies, peak = set(), 0

    def write(i):
        with servers[i % len(servers)].conn(timeout=120) as c:
            for n in range(batches):
                for reply in c.pipeline(batch(paths[i], f"{i}.{n}", count, value)):
                    replies.update(reply if isinstance(reply, list) else [reply])

    with concurrent.futures.ThreadPoolExecutor(len(paths)) as pool:
        writers = [pool.submit(write, i) for i in range(len(paths))]
        while not all(writer.done() for writer in writers):
            peak = max(peak, *(server.rss_bytes() for server in servers))
            time.sleep(0.02)
        for writer in writers:
            writer.result()
    return replies - {"QUEUED"}, peak


def make_keyspace(make_cluster, servers, options):
    cluster = make_cluster(servers, args=ARGS)
    assert cluster[0].ask("KEYSPACE", "CREATE", "t", *options.split()) == "OK"
    cluster.wait_ready()
    return cluster


@pytest.mark.slow
def test_fast_writers_wait_on_every_path(make_cluster):
    cluster = make_keyspace(make_cluster, 3, "MODE raft SHARDS 3")
    paths = ["plain", "plain", "multi", "script", "across"]
    replies, peak = write_fast(cluster.servers, paths, 300000, 90)
    assert replies == {"OK"}
    assert peak < TARGET_BYTES


@pytest.mark.parametrize("pause_ms", [0, 2000])
def test_large_requests_are_admitted_in_turn(make_cluster, pause_ms):
    """During a pause, the requests that have arrived wait in the input buffers."""
    cluster = make_keyspace(make_cluster, 1, "MODE raft")
    assert cluster[0].ask("CLIENT", "PAUSE", pause_ms, "WRITE") == "OK"
    replies, peak = write_fast(cluster.servers, ["plain"] * 8, 20 * MB, 160)
    assert replies == {"OK"}
    assert peak < TARGET_BYTES


@pytest.mark.long
@pytest.mark.parametrize("options,value_bytes,total_mb", [
    ("MODE raft", 100, 20),
    ("MODE raft SHARDS 64", 10000, 100),
    ("MODE primary DURABILITY memory", 10000, 150),
    ("MODE multi", 300000, 150),
    ("MODE paxos", 300000, 150),
    ("MODE raft SHARDS 3", 8 * MB, 150),
])
def test_fast_writers_wait_in_every_mode(make_cluster, options, value_bytes, total_mb):
    cluster = make_keyspace(make_cluster, 3, options)
    replies, peak = write_fast(cluster.servers, ["plain"] * 3, value_bytes, total_mb)
    assert replies == {"OK"}
    assert peak < TARGET_BYTES


def test_a_command_that_can_never_fit_is_skipped(make_cluster):
    server = make_cluster(1, args=ARGS)[0]
    command = encode("MSET", "a", b"x" * (70 * MB), "b", "1")
    with server.conn(timeout=60) as c:
        c.send_raw(command[:100])
        assert c.read().startswith("FULL the command or MULTI is larger than this server's memory")
        c.send_raw(command[100:])
        assert c("EXISTS", "a", "b") == 0
        assert c("MULTI") == "OK"
        c.send_raw(command)
        assert c.read().code == "FULL"
        assert c("EXEC").code == "EXECABORT"
    assert server.rss_bytes() < 32 * MB


def test_a_stalled_upload_does_not_hold_other_clients(make_cluster):
    server = make_cluster(1, args=ARGS)[0]
    value = b"x" * (20 * MB)
    command = encode("SET", "slow", value)
    with server.conn(timeout=60) as slow, server.conn(timeout=60) as c:
        slow.send_raw(command[:10 * MB])
        assert c("SET", "fast", value) == "OK"
        slow.send_raw(command[10 * MB:])
        assert slow.read() == "OK"


# Each row has the command that creates the key K, and a command that only reads or frees.
FREES = [row.split(" | ") for row in (
    "SET K v | DEL K", "SET K v | UNLINK K", "SET K v | EXPIRE K 100", "SET K v | GETDEL K",
    "SET K v | GETEX K EX 100", "SET K v | BITFIELD K GET u8 0", "RPUSH K 2 1 | SORT K",
    "RPUSH K a b | LPOP K", "RPUSH K a b | LTRIM K 0 0", "RPUSH K a b | LREM K 0 a",
    "RPUSH K a b | BLPOP K 1", "RPUSH K a b | LMPOP 1 K LEFT", "SADD K a b | SPOP K",
    "SADD K a b | SREM K a", "HSET K f v | HDEL K f", "HSET K f v | HEXPIRE K 100 FIELDS 1 f",
    "ZADD K 1 a | ZREMRANGEBYSCORE K 0 5", "ZADD K 1 a | BZPOPMIN K 1",
    "GEOADD K 1 1 a | GEORADIUS K 1 1 5 km", "XADD K 1 f v | XTRIM K MAXLEN 0",
    "XADD K 1 f v | XDEL K 1", "XGROUP CREATE K g 0 MKSTREAM | XGROUP DESTROY K g")]
LIBRARY = ("#!lua name=any\nredis.register_function{function_name='any', flags={'allow-oom'}, "
           "callback=function(keys, args) return redis.pcall(unpack(args)) end}")
PATHS = {
    "plain": lambda key, words: [words],
    "multi": lambda key, words: [("MULTI",), words, ("EXEC",)],
    "across": lambda key, words: [("MULTI",), ("DEL", "t:a", "t:b", "t:c"), words, ("EXEC",)],
    "script": lambda key, words: [("EVAL", SCRIPT, 1, key, *words)],
    "function": lambda key, words: [("FCALL", "any", 1, key, *words)],
    "request": lambda key, words: [("CLIENT", "REQUEST", key), words],
}


def test_reads_and_deletes_work_when_no_memory_can_be_freed(make_cluster):
    cluster = make_keyspace(make_cluster, 3, "MODE raft SHARDS 3")
    cases = [(f"t:{path}{i}", path, *row) for path in PATHS for i, row in enumerate(FREES)]
    with cluster[0].conn(timeout=60) as c:
        assert c("FUNCTION", "LOAD", LIBRARY) == b"any"
        for mode in ("multi", "paxos"):
            assert c("KEYSPACE", "CREATE", mode, "MODE", mode) == "OK"
            wait_until(lambda: c("SET", f"{mode}:k", "v") == "OK")
        c.pipeline([create.replace(" K", f" {key}").split() for key, _, create, _ in cases])
        for server in cluster.servers:
            assert server.ask("CONFIG", "SET", "maxmemory", 1) == "OK"
        wait_until(lambda: isinstance(c("SET", "t:a", "v"), Error))
        for key, path, _, free in cases:
            reply = c.pipeline(PATHS[path](key, free.replace(" K", f" {key}").split()))[-1]
            reply = reply[-1] if path in ("multi", "across") else reply
            assert reply and not isinstance(reply, Error), (path, free, reply)
        assert c("FCALL", "any", 1, "t:a", "SET", "t:a", "v").code == "FULL"
        assert c("DEL", *[f"t:{i:0100}" for i in range(2000)]) == 0
        assert c("DEL", "paxos:k") == c("DEL", "multi:k") == 1
        wait_until(lambda: not any(s.ask("EXISTS", "multi:k") for s in cluster.servers))
        assert c("FLUSHALL") == "OK"
