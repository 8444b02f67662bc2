# SPDX-License-Identifier: Apache-2.0
"""Keyspace events and MONITOR."""
import itertools
import random
import re

import pytest

import test_bits as bits
import test_collections as collections
import test_differential as strings
import test_streams as streams
from cluster import Cluster, wait_until
from wire import Conn, Error

MODES = {"r": "raft SHARDS 4", "p": "primary ACK async", "m": "multi", "x": "paxos"}


def cluster_of_all_modes():
    with Cluster(3, args=["--max-clock-skew", "200ms"]) as cluster:
        for name, mode in MODES.items():
            assert cluster[0].ask("KEYSPACE", "CREATE", name, "MODE", *mode.split()) == "OK"
        cluster.wait_ready()
        for name in MODES:
            for server in cluster.servers:
                cluster.wait_writes(server, f"{name}:ready")
        yield cluster


@pytest.fixture(scope="module")
def modes():
    yield from cluster_of_all_modes()


def listen(conn, letters="EA", pattern="__keyevent@*"):
    if letters is not None:
        assert conn("CONFIG", "SET", "notify-keyspace-events", letters) == "OK"
    assert conn("PSUBSCRIBE", pattern)[0] == b"psubscribe"
    return conn


def hear(conn, n):
    """The next events, each as "name key"."""
    messages = [conn.read() for _ in range(n)]
    return [(m[2].split(b":", 1)[1] + b" " + m[3]).decode() for m in messages]


def events_of(port, commands, letters="KEAn"):
    """Returns each command's reply and events. All keys must be in the shard of the key `next`."""
    with Conn(port, timeout=60) as c, Conn(port, timeout=60) as listener:
        c("FLUSHALL")
        listen(listener, letters, "__key*")
        replies = c.pipeline([x for cmd in commands for x in (cmd, ("APPEND", "next", "x"))])
        events = [[]]
        while len(events) <= len(commands):
            channel, message = listener.read()[2:]
            if channel.endswith(b":append") and message == b"next":
                events.append([])
            else:
                events[-1].append((channel, message))
        c("CONFIG", "SET", "notify-keyspace-events", "")
    return zip(replies[::2], events)


def sorted_events(port, commands, keys):
    """Returns the events of commands that write `keys`, which may be in any shards. Events are in
    order only within a shard, so an APPEND to each key marks the end of that key's events."""
    with Conn(port, timeout=60) as c, Conn(port, timeout=60) as listener:
        c("FLUSHALL")
        listen(listener)
        c.pipeline([*commands, ("DEL", *keys), *(("APPEND", key, "x") for key in keys)])
        events, markers = [], {(b"__keyevent@0__:append", key.encode()) for key in keys}
        while markers:
            events.append(tuple(listener.read()[2:]))
            markers.discard(events[-1])
        c("CONFIG", "SET", "notify-keyspace-events", "")
    return sorted(events)


def compare(redis_port, server, commands, letters="KEAn", settled=list):
    theirs, ours = (events_of(port, commands, letters) for port in (redis_port, server.port))
    for number, (cmd, (reply, a), (_, b)) in enumerate(zip(commands, theirs, ours)):
        assert settled(a) == settled(b), f"{cmd}, number {number}, answered {reply!r}"


def texts(d, k):
    """Without SET of a key that has expired already, which Redis removes some time later."""
    cmd = strings.command(d.r, collections.KEYS)
    return ["GET", k] if cmd[0] == "SET" and {"EXAT", "PXAT"} & set(cmd) else cmd


KINDS = [texts, collections.hashes, collections.sets, collections.zsets, collections.members,
         collections.lists]


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("n", [800, pytest.param(20000, marks=pytest.mark.long)])
def test_random_commands_have_the_events_of_redis(one, redis_port, kind, n):
    d = collections.Draw(kind.__name__, 2)
    commands = [(collections.others if d.r.random() < 0.15 else kind)(
        d, d.r.choice(collections.KEYS)) for _ in range(n)]
    compare(redis_port, one[0], commands)


@pytest.mark.parametrize("kind", [bits.bits, bits.long_bits, bits.sketches, bits.places,
                                  bits.sorts])
def test_so_have_bits_places_and_sort(one, redis_port, kind):
    """Without OVERFLOW FAIL, by which Redis lengthens a string unannounced."""
    commands = itertools.islice(kind(random.Random(1), collections.KEYS[:4]), 300)
    compare(redis_port, one[0], [cmd for cmd in commands if "FAIL" not in cmd])


def test_so_have_streams(one, redis_port):
    """Redis 7.0 makes consumers at other times than 7.2."""
    d = streams.Draw(1, 8)
    with Conn(redis_port) as c:
        old = streams.is_old(c)
    compare(redis_port, one[0], [d.command() for _ in range(2000)],
            settled=lambda events: [e for e in events if not (old and b"consumer" in e[0] + e[1])])


def test_so_have_commands_over_shards_and_databases(modes, redis_port):
    """Each shard announces its own part, so the order is not compared."""
    commands = [("SADD", "from", 1, 2), ("RENAME", "from", "r:to"), ("COPY", "r:to", "copy"),
                ("SUNIONSTORE", "copy", "r:to"), ("SMOVE", "r:to", "one", 1),
                ("SDIFFSTORE", "r:to", "one", "copy"), ("MOVE", "one", 3), ("SELECT", 3),
                ("DEL", "one"), ("PUBLISH", "__keyevent@", "end")]
    with listen(Conn(redis_port), "EAn") as listener, Conn(redis_port) as c:
        c.pipeline([("FLUSHALL",), *commands])
        theirs = list(itertools.takewhile(lambda m: m[3] != b"end", iter(listener.read, None)))
    with listen(modes[0].conn(), "EAn") as listener, modes[1].conn() as c:
        c.pipeline(commands[:-1])
        assert sorted(listener.read() for _ in theirs) == sorted(theirs)


def test_a_pop_that_has_waited_is_heard_once(modes):
    with listen(modes[0].conn()) as listener, modes[1].conn() as c:
        c.send("BLMOVE", "jobs", "taken", "LEFT", "RIGHT", 0)
        wait_until(lambda: int(modes[1].info()["blocked_clients"]) == 1)
        modes[2].ask("LPUSH", "jobs", 1)
        assert c.read() == b"1" and c("DEL", "taken") == 1
        assert hear(listener, 5) == ["lpush jobs", "rpush taken", "lpop jobs", "del jobs",
                                     "del taken"]


def test_so_have_misses_scripts_and_large_values(one, redis_port):
    large = "x" * 600000
    compare(redis_port, one[0], [
        ("GET", "a"), ("MGET", "a", "b"), ("HGET", "a", "f"), ("EXISTS", "a"), ("TTL", "a"),
        ("SETEX", "a", 1000, large), ("SET", "a", large, "KEEPTTL"), ("RENAME", "a", ""),
        ("MSET", "a", large, "b", large), ("SADD", "s", 1), ("SPOP", "s"),
        ("XGROUP", "CREATE", "x", "g", 0, "MKSTREAM"), ("XADD", "x", 1, "f", 1),
        ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "x", ">"), ("XCLAIM", "x", "g", "c", 0, 1),
        ("XGROUP", "DELCONSUMER", "x", "g", "c"), ("ZADD", "z", 1, "a", 2, "b"),
        ("BZMPOP", 0, 1, "z", "MAX", "COUNT", 1), ("BZPOPMIN", "z", 0),
        ("EVAL", "redis.call('DEL', 'a') redis.call('LPUSH', 'a', 1) redis.call('GET', 'c') "
         "redis.call('INCR', 'a')", 0)], "KEAnm")


def test_the_letters_are_read_as_redis_reads_them(one, redis_port):
    with one[0].conn() as ours, Conn(redis_port) as theirs:
        for letters in ("KEA", "xE", "g$lshzxetd", "Kmn$", "K?", "a", ""):
            got = [(c("CONFIG", "SET", "notify-keyspace-events", letters) == "OK",
                    c("CONFIG", "GET", "notify-keyspace-events")) for c in (ours, theirs)]
            assert got[0] == got[1]
    compare(redis_port, one[0], [("SETEX", "a", 99, 1), ("SADD", "s", 1), ("DEL", "a")], "E$")


@pytest.mark.parametrize("name", MODES)
def test_each_write_is_heard_once_at_every_server(modes, name):
    listeners = [listen(s.conn(), "EA" if s is modes[0] else None) for s in modes.servers]
    for number, server in enumerate(modes.servers):
        key = f"{name}:{number}"
        with server.conn() as c:
            c.transaction(("SET", key, 1), ("INCR", key))
            c("EVAL", "redis.call('DEL', KEYS[1])", 1, key)
        for listener in listeners:
            assert hear(listener, 3) == [f"set {key}", f"incrby {key}", f"del {key}"]
    modes[1].ask("SET", key, 1, "PX", 20)
    for listener in listeners:
        assert hear(listener, 3) == [f"set {key}", f"expire {key}", f"expired {key}"]
    modes[1].ask("SET", key, 1)
    for listener in listeners:
        assert hear(listener, 1) == [f"set {key}"]
        listener.close()


def test_collections_that_every_server_writes_are_heard(modes):
    with listen(modes[0].conn(), "EAn") as listener:
        for server in modes.servers:
            key = f"m:{server.name}"
            with server.conn() as c:
                c.transaction(("HINCRBY", key, "f", 1), ("PEXPIRE", key, 20))
            assert hear(listener, 4) == [f"{e} {key}" for e in "new hincrby expire expired".split()]


def test_only_transactions_and_scripts_that_take_effect_are_heard(modes):
    keys = [f"r:apart{i}" for i in range(8)]
    with listen(modes[0].conn()) as listener, modes[1].conn() as c:
        c("WATCH", keys[0])
        c("SET", keys[0], 0)
        assert hear(listener, 1) == [f"set {keys[0]}"]
        assert c.transaction(*[("SET", key, 1) for key in keys]) is None
        assert isinstance(c("EVAL", "redis.call('DEL', KEYS[1]) while true do end", 1, keys[0]),
                          Error)
        assert c.transaction(*[("INCR", key) for key in keys]) == [1] * 8
        assert sorted(hear(listener, 8)) == [f"incrby {key}" for key in keys]


def test_the_flag_sets_the_letters_and_a_monitor_sees_no_password(make_cluster):
    cluster = make_cluster(1, args=["--notify-keyspace-events", "E$"])
    server = cluster[0]
    with listen(server.conn(), None) as listener, server.conn() as monitor, server.conn() as c:
        assert monitor("MONITOR") == "OK"
        c.pipeline([("AUTH", "sesame"), ("HELLO", 2, "AUTH", "default", "sesame"),
                    ("HELLO", "sesame"), ("CONFIG", "SET", "requirepass", "sesame"),
                    ("SET", "k", 1)])
        assert hear(listener, 1) == ["set k"]
        assert shown(monitor, 4) == ['"AUTH" "(redacted)"', '"HELLO" "2"' + ' "(redacted)"' * 3,
                                     '"HELLO" "(redacted)"', '"SET" "k" "1"']


def shown(monitor, n):
    line = re.compile(r"\d+\.\d{6} \[0 127\.0\.0\.1:\d+\] (.*)")
    return [line.fullmatch(monitor.read())[1] for _ in range(n)]


def test_a_monitor_is_shown_what_redis_shows(modes, redis_port):
    got = []
    for port in (redis_port, modes[2].port):
        with Conn(port) as monitor, Conn(port) as c:
            assert monitor("MONITOR") == "OK"
            modes[0].ask("GET", "elsewhere")
            c.pipeline([("set", "k", bytes(range(256))), ("GET",), ("NOSUCH",), ("MULTI",),
                        ("DEL", "k"), ("DISCARD",), ("MULTI",), ("GET", ""), ("EXEC",), ("PING",)])
            got.append(shown(monitor, 7))
            assert monitor("RESET") == "RESET"
            c("PING")
            assert monitor("ECHO", "quiet") == b"quiet"
    assert got[0] == got[1]


def test_a_monitor_that_does_not_read_is_disconnected(one):
    with Conn(one[0].port, receive_bytes=4096) as slow, one[0].conn() as c:
        assert slow("MONITOR") == "OK"
        c("ECHO", "x" * 300000)
        assert slow.read().endswith(' more bytes)"')
        assert b"flags=O" in c("CLIENT", "LIST")
        wait_until(lambda: c("ECHO", "x" * 300000) and b"flags=O" not in c("CLIENT", "LIST"),
                   within_s=120, every_s=0)


def test_a_write_that_waits_for_a_page_from_disk_has_its_event(make_cluster):
    cluster = make_cluster(1, args=("--notify-keyspace-events", "EA"))
    server = cluster[0]
    assert server.ask("HSET", "hash", *range(100000)) == 50000
    server.ask("KEYSPACE", "DIGEST", "default")  # Writes a checkpoint.
    assert server.terminate() == 0
    cluster.restart(server)
    with server.conn() as subscriber:
        subscriber("PSUBSCRIBE", "__keyevent@0__:*")
        for field in range(0, 100000, 10000):
            assert server.ask("HSET", "hash", field, "new") == 0
            assert subscriber.read()[2:] == [b"__keyevent@0__:hset", b"hash"]
