# SPDX-License-Identifier: Apache-2.0
"""Scripts can use KEYS, SCAN and DBSIZE wherever every possible match is in their shard."""
import pytest

import sites
from cluster import Cluster, scaled_script_limit
from wire import Conn

KEYS = "local keys = redis.call('KEYS', ARGV[1]) table.sort(keys) return keys"
SCAN = """
    local cursor, keys = 0, {}
    repeat
        local page = redis.call('SCAN', cursor, 'MATCH', ARGV[1], 'COUNT', 7)
        cursor = tonumber(page[1])
        for _, key in ipairs(page[2]) do keys[#keys + 1] = key end
    until cursor == 0
    table.sort(keys)
    return keys"""
OTHER_SHARD = "ERR a script can list only the keys of its own shard"
OTHER_SLOT = "ERR in MODE paxos, a script can list only the keys of its own hash slot"


@pytest.fixture(scope="module")
def cluster():
    """Three servers with prefixed keyspaces beside `default`, as `sennit up` has them."""
    with Cluster(3, args=sites.ARGS) as servers:
        for options in ("cache MODE primary", "many MODE multi", "agreed MODE paxos",
                        "wide MODE raft SHARDS 4"):
            assert servers[0].ask("KEYSPACE", "CREATE", *options.split()) == "OK"
        servers.wait_ready()
        yield servers


@pytest.mark.parametrize("script", [KEYS, SCAN], ids=["KEYS", "SCAN"])
@pytest.mark.parametrize("prefix", ["page:", "cache:", "many:", "agreed:{t}", "wide:{t}"])
def test_a_script_lists_the_matches_and_sees_its_own_writes(cluster, prefix, script):
    keys = sorted(f"{prefix}k{i}".encode() for i in range(40))
    with cluster[1].conn() as c:
        assert c.pipeline([("SET", key, 1) for key in keys + [f"{prefix}other"]]) == ["OK"] * 41
        for command in ("EVAL", "EVAL_RO"):
            assert c(command, script, 1, keys[0], f"{prefix}k*") == keys
        writes = "redis.call('DEL', KEYS[1]) redis.call('SET', KEYS[2], 1) "
        new = f"{prefix}knew".encode()
        assert c("EVAL", writes + script, 2, keys[0], new, f"{prefix}k*") == keys[1:] + [new]
        assert c("DEL", new) == 1


@pytest.mark.parametrize("key,pattern,error", [
    ("k", "*", OTHER_SHARD), ("k", "cache:*", OTHER_SHARD), ("k", "ca*", OTHER_SHARD),
    ("cache:k", "page:*", OTHER_SHARD), ("wide:{t}", "wide:*", OTHER_SHARD),
    ("agreed:{t}", "agreed:*", OTHER_SLOT), ("agreed:{t}", "agreed:{u}*", OTHER_SLOT)])
def test_a_pattern_that_can_match_elsewhere_is_an_error(cluster, key, pattern, error):
    for script in (KEYS, SCAN):
        assert cluster[2].ask("EVAL", script, 1, key, pattern).startswith(error)
    assert cluster[2].ask("EVAL", "return redis.pcall('DBSIZE')", 1, key).startswith(error)


def test_randomkey_picks_from_the_shard_except_in_mode_paxos(cluster):
    script = "redis.call('SET', KEYS[1], 1) return redis.call('RANDOMKEY')"
    assert cluster[0].ask("EVAL", script, 1, "cache:random").startswith(b"cache:")
    assert cluster[0].ask("EVAL", script, 1, "agreed:random").startswith(OTHER_SLOT)


def test_replies_and_errors_are_those_of_redis(one, redis_port):
    calls = ["'KEYS', 's*'", "'KEYS', 'none'", "'KEYS', 'expired'", "'KEYS'",
             "'SCAN', 0, 'TYPE', 'hash'", "'SCAN', 0, 'match', 'h', 'count', 1e6", "'SCAN', 'x'",
             "'SCAN', 0, 'COUNT', 0", "'SCAN', 0, 'COUNT', 'x'", "'SCAN', 0, 'MATCH'",
             "'SCAN', 0, 'NO', 'x'"]
    replies = []
    for port in (redis_port, one[0].port):
        with Conn(port) as c:
            c.pipeline([("FLUSHALL",), ("SET", "s", 1), ("HSET", "h", "f", 1)])
            # DBSIZE counts an expired key until the server removes the key.
            assert c("EVAL", "return redis.pcall('DBSIZE')", 0) == 2
            assert c("SET", "expired", 1, "PXAT", 1) == "OK"
            replies.append([c("EVAL", f"return redis.pcall({call})", 0) for call in calls])
    assert replies[1] == replies[0]


def test_one_call_lists_more_keys_than_a_client_gets_in_one_part(one):
    with scaled_script_limit(one), one[0].conn() as c:
        assert c("MSET", *(word for i in range(10000) for word in (f"big:{i}", 1))) == "OK"
        assert c("EVAL", "return #redis.call('KEYS', 'big:*')", 0) == 10000
        assert c("EVAL", "local r = redis.call('SCAN', 0, 'MATCH', 'big:*', 'COUNT', 1e5) "
                 "return {r[1], #r[2]}", 0) == [b"0", 10000]


def test_dramatiq_recovers_the_messages_of_a_worker_that_has_left(cluster):
    """Dramatiq's broker runs such a maintenance step inside ordinary enqueue and fetch calls."""
    maintain = """
        local heartbeats = KEYS[1] .. ':__heartbeats__'
        for _, worker in ipairs(redis.call('ZRANGEBYSCORE', heartbeats, 0, ARGV[2])) do
            local acks = KEYS[1] .. ':__acks__.' .. worker
            for _, id in ipairs(redis.call('SMEMBERS', acks .. '.' .. ARGV[1])) do
                redis.call('RPUSH', KEYS[1] .. ':' .. ARGV[1], id)
            end
            redis.call('DEL', acks .. '.' .. ARGV[1])
            if #redis.call('KEYS', acks .. '*') == 0 then redis.call('ZREM', heartbeats, worker) end
        end
        return redis.call('ZRANGE', heartbeats, 0, -1)"""
    with cluster[2].conn() as c:
        c.pipeline([("ZADD", "dramatiq:__heartbeats__", 1, "gone", 100, "alive"),
                    ("SADD", "dramatiq:__acks__.gone.mail", "m1"),
                    ("SADD", "dramatiq:__acks__.gone.video", "v1")])
        assert c("EVAL", maintain, 1, "dramatiq", "mail", 50) == [b"gone", b"alive"]
        assert c("EVAL", maintain, 1, "dramatiq", "video", 50) == [b"alive"]
        assert c("LRANGE", "dramatiq:mail", 0, -1) == [b"m1"]
        assert c("LRANGE", "dramatiq:video", 0, -1) == [b"v1"]


@pytest.mark.parametrize("queue", ["bull:mail:", "wide:{mail}:"])
def test_bull_removes_jobs_by_pattern(cluster, queue):
    """Bull's removeJobs scans one page in each script call, and the client passes the cursor on."""
    remove_page = """
        local page, removed = redis.call('SCAN', ARGV[3], 'MATCH', ARGV[1] .. ARGV[2]), {}
        for _, key in ipairs(page[2]) do
            local id = key:sub(#ARGV[1] + 1)
            redis.call('LREM', KEYS[1], 0, id)
            redis.call('DEL', key)
            removed[#removed + 1] = id
        end
        return {page[1], removed}"""
    old, new = ([f"{age}-{i}".encode() for i in range(60)] for age in ("old", "new"))
    with cluster[0].conn() as c:
        c.pipeline([("HSET", queue + job.decode(), "data", 1) for job in old + new])
        c("RPUSH", f"{queue}wait", *old, *new)
        cursor, removed = 0, []
        while cursor != b"0":
            cursor, page = c("EVAL", remove_page, 1, f"{queue}wait", queue, "old-*", cursor)
            removed += page
        assert sorted(removed) == sorted(old)
        assert c("LRANGE", f"{queue}wait", 0, -1) == new
