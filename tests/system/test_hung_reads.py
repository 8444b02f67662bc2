# SPDX-License-Identifier: Apache-2.0
"""No request blocks the event loop while it reads the disk: src/store/fetch.h."""
import random
import select

import pytest

from cluster import wait_until
from test_failed_disk import HANGS
from test_store_space import (MODES, checkpoint, key, keys_for, library, start,  # noqa: F401
                              store, value)
from wire import encode

MEMBERS = [b"%06d" % i + b"." * 60 for i in range(8000)]
LARGE = random.Random(1).randbytes(3 << 20)
HUGE = random.Random(2).randbytes(20 << 20)
KEYS = sorted(key(n).encode() for n in keys_for(2))
READS = {
    "keys": ([("KEYS", "k:[0-9]*")], lambda replies: sorted(replies[0]) == KEYS),
    "large": ([("GET", "k:large")], lambda replies: replies == [LARGE]),
    "huge": ([("GET", "k:huge")], lambda replies: replies == [HUGE]),
    "range": ([("GETRANGE", "k:huge", 1, -1)], lambda replies: replies == [HUGE[1:]]),
    "list": ([("LRANGE", "k:{l}", 0, -1)], lambda replies: replies == [MEMBERS]),
    "watch": ([("WATCH", key(100))], lambda replies: replies == ["OK"]),
    "blpop": ([("BLPOP", "k:{l}", 0)], lambda replies: replies == [[b"k:{l}", MEMBERS[0]]]),
    "del": ([("DEL", "k:{l}")], lambda replies: replies == [1]),
    "multi": ([("MULTI",), ("INCR", "k:{l}n"), ("LINDEX", "k:{l}", 4000), ("EXEC",)],
              lambda replies: replies[-1] == [1, MEMBERS[4000]]),
    "script": ([("EVAL", "redis.call('INCR', KEYS[2]); return {redis.call('GET', KEYS[2]), "
                 "redis.call('LINDEX', KEYS[1], 4000)}", 2, "k:{l}", "k:{l}n")],
               lambda replies: replies == [[b"1", MEMBERS[4000]]]),
}


def start_cold(make_cluster, preload, mode, timeout):
    """Returns a server whose table files hang. Only k:hot and the list's record are in memory."""
    cluster = make_cluster(0, args=["--request-timeout", timeout])
    server, disk = start(cluster, mode, preload)
    with server.conn(timeout=60) as c:
        assert c("RPUSH", "k:{l}", *MEMBERS) == len(MEMBERS)
        assert c("SET", "k:large", LARGE) == "OK" and c("SET", "k:huge", HUGE) == "OK"
    store(server, keys_for(2))
    assert server.terminate() == 0
    cluster.restart(server)
    cluster.wait_writes(server, "k:hot")
    assert server.ask("EXISTS", "k:{l}", "k:{l}n") == 1
    assert server.ask("STRLEN", "k:large") == len(LARGE)
    assert server.ask("STRLEN", "k:huge") == len(HUGE)
    disk.order(HANGS, ".sst", "read")
    return server, disk


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("name", READS)
@pytest.mark.long_except("keys-raft", "range-primary", "script-multi", "multi-paxos",
                         "watch-raft", "del-raft")
def test_other_clients_go_on_while_a_read_hangs(make_cluster, library, mode, name):  # noqa: F811
    commands, is_correct = READS[name]
    server, disk = start_cold(make_cluster, library, mode, "60s")
    with server.conn(timeout=60) as waiting, server.conn() as other:
        waiting.send_raw(b"".join(encode(*command) for command in commands))
        wait_until(lambda: int(server.info()["store_fetches_running"]) > 0, what="a fetch")
        for n in range(20):
            assert other("SET", "k:hot", n) == "OK"
            assert other("GET", "k:hot") == b"%d" % n
        disk.order(0)
        assert is_correct([waiting.read() for _ in commands])


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.long_except("raft", "paxos")
def test_a_repeated_request_waits_for_its_id(make_cluster, library, mode):  # noqa: F811
    cluster = make_cluster(0, args=["--request-timeout", "60s"])
    server, disk = start(cluster, mode, library)
    request = [("CLIENT", "REQUEST", "first"), ("INCR", "k:hot")]
    with server.conn() as c:
        assert c.pipeline(request) == ["OK", 1]
        for n in range(300):  # Other ids fill the blocks that the server reads at its start.
            assert c.pipeline([("CLIENT", "REQUEST", n), ("SET", key(n), n, "GET")])[0] == "OK"
    checkpoint(server)
    assert server.terminate() == 0
    cluster.restart(server)
    cluster.wait_writes(server, "k:hot")
    disk.order(HANGS, ".sst", "read")
    with server.conn(timeout=60) as waiting:
        waiting.send_raw(b"".join(encode(*command) for command in request))
        wait_until(lambda: int(server.info()["store_fetches_running"]) > 0, what="a fetch")
        assert server.ask("GET", "k:hot") == b"1"
        disk.order(0)
        assert [waiting.read() for _ in request] == ["OK", 1]
    assert server.ask("GET", "k:hot") == b"1"


def test_a_lock_command_waits_for_its_lock(make_cluster, library):  # noqa: F811
    cluster = make_cluster(0, args=["--request-timeout", "60s", "--memory", "64mb"])
    server, disk = start(cluster, "raft", library)
    with server.conn(timeout=60) as c:
        token = c("LOCK", "ACQUIRE", "k:lock", 600_000)
        # The other locks keep this one out of the blocks that background work reads.
        c.pipeline([("LOCK", "ACQUIRE", key(n), 600_000, "OWNER", "o" * 200) for n in range(1000)])
        for n in range(200):
            assert c("SET", f"filler{n}", b"x" * 100_000) == "OK"
    checkpoint(server)
    assert server.terminate() == 0
    cluster.restart(server)
    cluster.wait_writes(server, "k:hot")
    with server.conn(timeout=60) as c:
        assert c("SET", "k:lock", "a key of the same name, which needs no fetch") == "OK"
        for n in range(200):  # These reads evict the lock, which the new leader has listed.
            assert c("GETRANGE", f"filler{n}", 0, 0) == b"x"
    disk.order(HANGS, ".sst", "read")
    with server.conn(timeout=60) as waiting:
        waiting.send_raw(encode("LOCK", "RELEASE", "k:lock", token))
        wait_until(lambda: int(server.info()["store_fetches_running"]) > 0, what="a fetch")
        assert server.ask("GET", "k:hot") == b"1"
        disk.order(0)
        assert waiting.read() == 1


@pytest.mark.parametrize("mode", ("multi", "paxos"))
def test_a_write_waits_for_the_pages_that_its_mode_reads(make_cluster, library, mode):  # noqa: F811
    """MODE multi updates the field's cell, and MODE paxos measures the hash."""
    cluster = make_cluster(0, args=["--request-timeout", "60s"])
    server, disk = start(cluster, mode, library)
    assert server.ask("HSET", "k:h", *[word for m in MEMBERS for word in (m, "old")]) == 8000
    checkpoint(server)
    assert server.terminate() == 0
    cluster.restart(server)
    cluster.wait_writes(server, "k:hot")
    assert server.ask("HGET", "k:h", MEMBERS[9]) == b"old"
    disk.order(HANGS, ".sst", "read")
    with server.conn(timeout=60) as waiting:
        waiting.send_raw(encode("HSET", "k:h", MEMBERS[9], "new"))
        wait_until(lambda: int(server.info()["store_fetches_running"]) > 0, what="a fetch")
        assert server.ask("GET", "k:hot") == b"1"
        disk.order(0)
        assert waiting.read() == 0
    assert server.ask("HMGET", "k:h", *MEMBERS[8:11]) == [b"old", b"new", b"old"]


def test_a_blocking_stream_read_waits_for_its_pages(make_cluster, library):  # noqa: F811
    cluster = make_cluster(0, args=["--request-timeout", "60s"])
    server, disk = start(cluster, "raft", library)
    with server.conn() as c:
        c.pipeline([("XADD", "k:s", n + 1, "f", member) for n, member in enumerate(MEMBERS)])
    store(server, keys_for(2))
    assert server.terminate() == 0
    cluster.restart(server)
    cluster.wait_writes(server, "k:hot")
    assert server.ask("XLEN", "k:s") == len(MEMBERS)
    disk.order(HANGS, ".sst", "read")
    with server.conn(timeout=60) as waiting:
        waiting.send_raw(encode("XREAD", "COUNT", 1, "BLOCK", 0, "STREAMS", "k:s", 4000))
        wait_until(lambda: int(server.info()["store_fetches_running"]) > 0, what="a fetch")
        assert server.ask("GET", "k:hot") == b"1"
        disk.order(0)
        assert waiting.read() == [[b"k:s", [[b"4001-0", [b"f", MEMBERS[4000]]]]]]


def test_a_read_waits_for_an_index_partition(make_cluster, library):  # noqa: F811
    """RocksDB reads an index partition despite the read tier: src/host/os/read_guard.h."""
    cluster = make_cluster(0, args=["--request-timeout", "60s", "--memory", "64mb"])
    server, disk = start(cluster, "raft", library)
    values = {key(n): random.Random(n).randbytes(100) for n in range(60_000)}
    with server.conn(timeout=60) as c:
        assert c.pipeline([("SET", *pair) for pair in values.items()]) == ["OK"] * len(values)
        for n in range(200):
            assert c("SET", f"filler{n}", b"x" * 100_000) == "OK"
    checkpoint(server)
    assert server.terminate() == 0
    cluster.restart(server)
    cluster.wait_writes(server, "k:hot")
    with server.conn(timeout=60) as c:
        for n in range(200):  # These reads evict the partitions from the cache.
            assert c("GETRANGE", f"filler{n}", 0, 0) == b"x"
    disk.order(HANGS, ".sst", "read")
    with server.conn(timeout=60) as waiting:
        waiting.send_raw(encode("MGET", *map(key, range(500))))
        wait_until(lambda: int(server.info()["store_fetches_running"]) > 0, what="a fetch")
        disk.order(0)
        assert waiting.read() == [values[key(n)] for n in range(500)]


def test_a_large_request_frees_its_shard_when_a_read_hangs(make_cluster, library):  # noqa: F811
    server, disk = start_cold(make_cluster, library, "raft", "60s")
    fields = [word for n in range(30_000) for word in (n, n)]
    commands = [("MULTI",), ("HSET", "k:{l}n", *fields), ("LINDEX", "k:{l}", 4000), ("EXEC",)]
    with server.conn(timeout=60) as waiting, server.conn() as other:
        waiting.send_raw(b"".join(encode(*command) for command in commands))
        assert [waiting.read() for _ in range(3)] == ["OK", "QUEUED", "QUEUED"]
        wait_until(lambda: int(server.info()["store_fetches_running"]) > 0, what="a fetch")
        assert int(server.info()["requests_split"]) > 0
        assert other("INCR", "k:hot") == 2 and other("HLEN", "k:{l}n") == 0
        assert select.select([waiting.sock], [], [], 0)[0] == []
        disk.order(0)
        assert waiting.read() == [30_000, MEMBERS[4000]]


def test_a_hung_read_times_out_and_is_reported(make_cluster, library):  # noqa: F811
    server, disk = start_cold(make_cluster, library, "raft", "2s")
    with server.conn(timeout=60) as c:
        assert "the disk has not returned" in str(c("GET", key(10)))
        wait_until(lambda: "reading the store makes no progress" in server.log_text())
        assert c("GET", "k:hot") == b"1"
        disk.order(0)
        assert c("GET", key(10)) == value(10)
    checkpoint(server)
