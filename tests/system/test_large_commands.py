# SPDX-License-Identifier: Apache-2.0
"""Single commands that read, store or remove a whole large collection."""
import threading
import time

import pytest

from cluster import run, slowdown
from wire import Conn, Error, encode

SIZE = 5000  # Several batch effects, and several steps of a range removal.

# Creates the sources in Redis. ARGV[1] is the key prefix, and ARGV[2] the number of elements.
FILL = """
local p, n = ARGV[1], tonumber(ARGV[2])
for first = 0, n - 1, 1000 do
    local l, s, t, z, h = {}, {}, {}, {}, {}
    for i = first, first + 999 do
        local k = i - first
        l[k + 1] = i % 3 == 0 and '7' or i * 7919 % n
        s[k + 1], t[k + 1] = 'm' .. i, 'm' .. i + n / 2
        z[2 * k + 1], z[2 * k + 2] = 3479e12 + i * 7919 % n - i * 7919 % 4, 'm' .. i
        h[2 * k + 1], h[2 * k + 2] = 'f' .. i, i
        redis.call('XADD', p .. 'x', i + 1 .. '-1', 'f', i)
    end
    redis.call('RPUSH', p .. 'l', unpack(l))
    redis.call('SADD', p .. 's', unpack(s))
    redis.call('SADD', p .. 't', unpack(t))
    redis.call('ZADD', p .. 'z', unpack(z))
    redis.call('HSET', p .. 'h', unpack(h))
end
"""
SOURCES = "lstzhx"
AREA = "FROMLONLAT 13 38 BYRADIUS 900 km"


def words(command, prefix, n):
    """Splits a command. "@k" is a key, and "#0.5" is that fraction of the elements."""
    def word(text):
        if text[0] == "@":
            return prefix + text[1:]
        return int(float(text[1:]) * n) if text[0] == "#" and text != "#" else text
    return [word(text) for text in command.split()]


def contents(c, key):
    kind = c("TYPE", key)
    if kind == "hash":
        pairs = c("HGETALL", key)
        return sorted(zip(pairs[::2], pairs[1::2]))
    if kind == "zset":
        ranked = c("ZRANGE", key, 0, -1, "WITHSCORES")
        # ZMSCORE reads the index by name, and ZRANGE the index by score.
        by_name = c("ZMSCORE", key, *(f"m{i}" for i in range(0, SIZE, 9)))
        return ranked[::2], [None if s is None else float(s) for s in ranked[1::2] + by_name]
    if kind == "stream":
        return c("XRANGE", key, "-", "+"), c("XLEN", key), c("XPENDING", key, "group")
    return sorted(c("SMEMBERS", key)) if kind == "set" else c("LRANGE", key, 0, -1)


def comparable(command, reply):
    if command.split()[0] in ("SUNION", "SINTER", "SDIFF", "SPOP"):
        return sorted(reply)
    return reply


STORES = [
    *(f"COPY @{key} @to REPLACE" for key in SOURCES),
    "SUNIONSTORE @to @s @t", "SINTERSTORE @to @s @t", "SDIFFSTORE @to @s @t",
    "ZUNIONSTORE @to 2 @z @t WEIGHTS 1 -2", "ZINTERSTORE @to 2 @z @t AGGREGATE MAX",
    "ZDIFFSTORE @to 2 @z @t", "ZRANGESTORE @to @z 5 -5", f"GEOSEARCHSTORE @to @z {AREA}",
    "SORT @l DESC STORE @to", "SORT @s ALPHA STORE @to", "SORT @z ALPHA DESC GET # GET x STORE @to",
]
READS = [
    "SUNION @s @t", "SINTER @s @t", "SDIFF @s @t", "SINTERCARD 2 @s @t", "ZUNION 2 @z @t",
    "ZINTER 2 @z @t", "ZDIFF 2 @z @t", "ZINTERCARD 2 @z @t", "SORT @l", "LPOS @l 7 COUNT 0",
]
# Each removal runs on a copy of the source that is named first.
REMOVALS = [
    ("z", "ZREMRANGEBYRANK @to 0 -2"), ("z", "ZREMRANGEBYRANK @to #0.3 #0.8"),
    ("z", "ZREMRANGEBYRANK @to #0.97 -1"), ("z", "ZREMRANGEBYSCORE @to (3479000000000400 +inf"),
    ("z", "ZPOPMAX @to #0.6"), ("z", "ZMPOP 1 @to MIN COUNT #0.6"),
    ("l", "LTRIM @to #0.4 #0.45"), ("l", "LREM @to 0 7"), ("l", "LREM @to #-0.2 7"),
    ("l", "LPOP @to #0.9"), ("l", "RPOP @to #0.9"), ("s", "SPOP @to #1"),
    ("x", "XTRIM @to MAXLEN 10"), ("x", "XADD @to MINID #0.9 99999999-1 f v"),
]


def load(redis, c, prefix, n):
    """Creates the sources in Redis, and restores them into sennit."""
    assert redis("EVAL", FILL, 0, prefix, n) is None
    assert redis("XGROUP", "CREATE", prefix + "x", "group", 0) == "OK"
    redis("XREADGROUP", "GROUP", "group", "reader", "COUNT", 1000, "STREAMS", prefix + "x", ">")
    for key in SOURCES:
        assert c("RESTORE", prefix + key, 0, redis("DUMP", prefix + key), "REPLACE") == "OK"


@pytest.fixture
def redis(redis_port):
    with Conn(redis_port, timeout=600) as c:
        yield c
        c("FLUSHALL")


@pytest.mark.parametrize("mode,first", [("raft", 0), ("primary", 1)])
def test_results_match_redis_on_every_replica(three, redis, mode, first):
    """Each mode runs every second command, because both modes share the code."""
    assert three[0].ask("KEYSPACE", "CREATE", mode, "MODE", mode, "SHARDS", 1) == "OK"
    three.wait_ready()
    prefix = mode + ":"
    with three.wait_leader(mode).conn(timeout=60) as c:
        load(redis, c, prefix, SIZE)
        cases = [(None, command) for command in STORES + READS] + REMOVALS
        for source, command in cases[first::2]:
            steps = [words(command, prefix, SIZE)]
            if source is not None:
                steps.insert(0, ["COPY", prefix + source, prefix + "to", "REPLACE"])
            got, wanted = (comparable(command, each.transaction(*steps)[-1]) for each in (c, redis))
            assert not isinstance(got, Error) and got == wanted, command
            if "@to" in command:
                assert contents(c, prefix + "to") == contents(redis, prefix + "to"), command
        for key in SOURCES[first::2]:
            assert c("RESTORE", prefix + "to", 0, c("DUMP", prefix + key), "REPLACE") == "OK"
            assert contents(c, prefix + "to") == contents(redis, prefix + key), key
    three.wait_equal_digests(mode)


def test_followers_remove_a_long_range_in_steps(three):
    """The log entry is small, but its work exceeds the budget of one iteration."""
    n = 400000
    with three.wait_leader().conn(timeout=60) as c:
        assert c("RPUSH", "{r}part", *range(1000)) == 1000
        assert c("SORT", "{r}part", *["GET", "#"] * (n // 1000), "STORE", "{r}list") == n
        replies = c.transaction(("LTRIM", "{r}list", -3, -1), ("RPUSH", "{r}list", "last"))
        assert replies == ["OK", 4]
        assert c("LRANGE", "{r}list", 0, -1) == [b"999"] * 3 + [b"last"]
    three.wait_equal_digests()


def test_scattered_members_are_removed(one):
    """Redis gives no reference here: SPOP is random, and BYLEX needs equal scores."""
    names = [b"%d" % i for i in range(SIZE)]
    with one[0].conn(timeout=60) as c:
        assert c("SADD", "set", *names) == SIZE
        popped = c("SPOP", "set", 1100) + c("SPOP", "set", 3000)
        assert sorted(popped + c("SMEMBERS", "set")) == sorted(names)
        assert c("SCARD", "set") == SIZE - 4100

        assert c("ZADD", "zset", *(x for name in names for x in (int(name) % 1009, name))) == SIZE
        kept = {name for name in names if not b"2" <= name < b"6"}
        assert c("ZREMRANGEBYLEX", "zset", "[2", "(6") == SIZE - len(kept)
        assert set(c("ZRANGE", "zset", 0, -1)) == kept
        assert [s is not None for s in c("ZMSCORE", "zset", *names)] == [n in kept for n in names]


def test_field_ttls_survive_copy_and_restore(one):
    fields = [b"f%d" % i for i in range(3000)]
    with one[0].conn(timeout=60) as c:
        assert c("HSET", "{h}a", *(x for field in fields for x in (field, field))) == 3000
        assert set(c("HEXPIREAT", "{h}a", 4000000000, "FIELDS", 1000, *fields[::3])) == {1}
        assert c("COPY", "{h}a", "{h}b") == 1
        assert c("RESTORE", "{h}c", 0, c("DUMP", "{h}b")) == "OK"
        assert c("HEXPIRETIME", "{h}c", "FIELDS", 3000, *fields) == [4000000000, -1, -1] * 1000
        assert c("HLEN", "{h}c") == 3000


def test_a_script_trims_a_window_of_any_size(make_cluster):
    """The removal usually takes longer than a script may otherwise run."""
    n, server = 200000 // slowdown(), make_cluster(1)[0]
    with server.conn(timeout=120) as c:
        assert c("CONFIG", "SET", "request-timeout", f"{5 * slowdown()}s") == "OK"
        assert c("SADD", "{w}s", *range(n)) == n
        assert c("ZUNIONSTORE", "{w}", 1, "{w}s") == n
        assert c("ZADD", "{w}", 2, "recent") == 1
        # With a sanitizer, each removal takes longer than the time that it adds to the limit.
        limit = "10ms" if slowdown() == 1 else "100s"
        assert c("CONFIG", "SET", "busy-reply-threshold", limit) == "OK"
        script = "return redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', 1)"
        assert c("EVAL", script, 1, "{w}") == n
        assert c("ZRANGE", "{w}", 0, -1) == [b"recent"]


def test_a_write_that_is_too_large_changes_nothing(make_cluster):
    long_key, server = "{m}" + "k" * 60000, make_cluster(1, args=["--memory", "64mb"])[0]
    with server.conn(timeout=120) as c:
        for _ in range(24):
            assert c("RPUSH", "{m}l", *[b"x" * 100000] * 10) > 0
        assert c("SET", "{m}to", "kept") == "OK"
        for command in (("COPY", "{m}l", "{m}to", "REPLACE"),
                        ("SORT", "{m}l", "BY", "nosort", "STORE", "{m}to")):
            assert c(*command).code == "FULL", command
        assert "at most 1 GB" in c("SADD", long_key, *range(20000))
        assert c.pipeline([("GET", "{m}to"), ("EXISTS", long_key)]) == [b"kept", 0]
        assert c("LTRIM", "{m}l", 0, 0) == "OK"
        assert c("COPY", "{m}l", "{m}to", "REPLACE") == 1


# ---- millions of elements ----

def anonymous_mb(server):
    with open(f"/proc/{server.pid}/status", encoding="ascii") as status:
        return next(int(line.split()[1]) for line in status if line.startswith("RssAnon")) >> 10


def wait_idle(server):
    """Waits for the checkpoints and sweeps that earlier commands have caused."""
    before_s = -1
    while server.cpu_s() - before_s > 0.02:
        before_s = server.cpu_s()
        time.sleep(0.5)


def measure(server, c, title, request):
    """Runs a command, prints its cost, and returns the first line of its reply."""
    wait_idle(server)
    before_mb, before_s = anonymous_mb(server), server.cpu_s()
    peak_mb, done = [before_mb], threading.Event()

    def watch():
        while not done.wait(0.02):
            peak_mb[0] = max(peak_mb[0], anonymous_mb(server))

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        c.send_raw(request)
        c.send("PING", "end of reply")
        first = tail = c.sock.recv(1 << 20)
        while not tail.endswith(b"end of reply\r\n"):
            more = c.sock.recv(1 << 20)
            assert more, title
            tail = tail[-20:] + more
    finally:
        done.set()
        watcher.join()
    print(f"{title:52} {server.cpu_s() - before_s:6.2f} s CPU "
          f"{peak_mb[0] - before_mb:5} MB more, {peak_mb[0]:5} MB peak", flush=True)
    return first.split(b"\r\n")[0].decode()


def numbers(command, key, n, times=1):
    """Encodes a command whose arguments after the key are n numbers, each repeated `times`."""
    head = b"*%d" % (2 + n * times) + encode(command, key)[2:]
    return head + b"".join(b"$8\r\n%d\r\n" % i * times for i in range(10 ** 7, 10 ** 7 + n))


@pytest.mark.long
@pytest.mark.parametrize("n", [1000000, 5000000])
def test_millions_of_elements(make_cluster, n):
    """Checks only the counts. The smaller tests above compare the contents with Redis."""
    # On an overloaded machine, one command can take longer than the default timeouts.
    args = ["--memory", "4gb", "--busy-timeout", "10m", "--request-timeout", "60s"]
    server, half = make_cluster(1, args=args)[0], n // 2
    with server.conn(timeout=1800) as c:
        def expect(command, reply):
            request = encode(*words(command, "{k}", n))
            assert measure(server, c, command, request) == reply, command

        def restore(key):
            request = encode("RESTORE", "{k}to", 0, c("DUMP", "{k}" + key), "REPLACE")
            assert measure(server, c, f"RESTORE of @{key}", request) == "+OK"

        assert measure(server, c, "SADD", numbers("SADD", "{k}s", n)) == f":{n}"
        expect("ZUNIONSTORE @z 2 @s @s WEIGHTS 3479000000000000 0", f":{n}")
        restore("z")
        expect("ZREMRANGEBYRANK @to 1 #0.5", f":{half}")
        expect("SORT @s STORE @l", f":{n}")
        expect("LTRIM @l 0 9", "+OK")
        expect("SINTERSTORE @to @s @s", f":{n}")
        expect("SPOP @to #0.5", f"*{half}")
        expect("COPY @z @to REPLACE", ":1")
        expect("ZUNION 2 @z @s", f"*{n}")
        expect(f"GEOSEARCH @z {AREA} ASC", f"*{n}")
        expect("ZREMRANGEBYRANK @z 1 -1", f":{n - 1}")
        assert c.pipeline([("ZCARD", "{k}z"), ("ZCARD", "{k}to"), ("LLEN", "{k}l")]) == [1, n, 10]

        assert run("bench", "--server", f"127.0.0.1:{server.port}", "--pipeline", 256, "--commands",
                   "XADD {k}x * f v", "--requests", n, timeout=1800).returncode == 0
        restore("x")
        expect("XTRIM @to MAXLEN 1", f":{n - 1}")
        assert measure(server, c, "HSET", numbers("HSET", "{k}h", n, 2)) == f":{n}"
        expect("HGETALL @h", f"*{2 * n}")
        restore("h")
