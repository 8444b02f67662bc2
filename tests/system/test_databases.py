# SPDX-License-Identifier: Apache-2.0
"""Numbered databases: as those of Redis, made by their first write, and kept through crashes."""
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import run, wait_until
from wire import Conn, Error, table


def ask(server, database, *command):
    with server.conn() as c:
        assert c("SELECT", database) == "OK"
        return c(*command)


def draw(r):
    def number():
        return r.choice([0, 1, 2, 3] * 6 + [16, -1, "x"])

    def on_keys():
        k, other = r.choices(["a", "b", "db1:c"], k=2)
        return r.choice([
            ["SELECT", number()], ["SELECT", number()], ["INCR", k], ["GET", k], ["DEL", k],
            ["RPUSH", k, "x"], ["LRANGE", k, 0, -1], ["MOVE", k, number()], ["MGET", k, other],
            ["COPY", k, other, "DB", number()] + r.choice([[], ["REPLACE"], ["BOGUS"]]),
            ["EXPIREAT", k, 2 ** 33], ["EXPIRETIME", k],
            ["EVAL", "return redis.call('TYPE', KEYS[1])", 1, k]])
    if r.random() < 0.15:
        return [["MULTI"], *(on_keys() for _ in range(r.randrange(6))),
                [r.choice(["EXEC", "EXEC", "EXEC", "DISCARD"])]]
    if r.random() < 0.15:
        return [r.choice([["SWAPDB", number(), number()], ["DBSIZE"], ["KEYS", "*"], ["FLUSHDB"],
                          ["DBSIZE"], ["KEYS", "*"], ["RESET"]])]
    return [on_keys()]


@pytest.mark.slow
def test_databases_answer_as_those_of_redis(make_cluster, redis_port):
    for seed, server in enumerate(make_cluster(3)):
        r = random.Random(seed)
        commands = [["FLUSHALL"]] + [c for _ in range(300) for c in draw(r)]
        with Conn(redis_port) as theirs, server.conn() as ours:
            replies = zip(commands, theirs.pipeline(commands), ours.pipeline(commands))
        for i, (command, a, b) in enumerate(replies):
            if command[0] == "KEYS":
                a, b = sorted(a), sorted(b)
            assert a == b, commands[max(0, i - 8):i + 1]


def test_reads_make_no_keyspace(three, redis_port):
    commands = [c.split() for c in (
        "SELECT 15", "GET a", "MGET a b", "HGETALL a", "ZRANGE a x 1", "TTL a", "SUNION a b", "GET",
        "DBSIZE", "KEYS *", "SCAN 0", "SCAN x", "SCAN 0 COUNT 0", "RANDOMKEY", "FLUSHDB", "PING",
        "FLUSHDB x", "MULTI", "EXEC")]
    for resp, server in zip((2, 3, 3), three):
        with Conn(redis_port, resp) as theirs, server.conn(resp) as ours:
            assert ours.pipeline(commands) == theirs.pipeline(commands)
            assert b" db=15 " in ours("CLIENT", "INFO")
    assert b"db15" not in three[0].ask("KEYSPACE", "LIST")
    assert three[0].ask("CONFIG", "GET", "databases") == [b"databases", b"16"]


def test_first_writes_at_all_servers_keep_their_order(three):
    def push(i):
        with three[i % 3].conn() as c:
            return c.pipeline([("SELECT", 1)] + [("RPUSH", i, n) for n in range(50)])
    with ThreadPoolExecutor(6) as pool:
        assert list(pool.map(push, range(6))) == [["OK", *range(1, 51)]] * 6
    assert ask(three[0], 1, "DBSIZE") == 6
    assert b"db1:keys=6," in three[0].ask("INFO", "keyspace")


def test_watches_stay_in_their_database(three):
    with three[1].conn() as c:
        for changed, reply in ((3, ["OK", "OK"]), (2, None)):
            assert set(c.pipeline([("SELECT", 2), ("WATCH", "w"), ("SELECT", 3)])) == {"OK"}
            assert ask(three[2], changed, "SET", "w", 1) == "OK"
            assert c.transaction(("SET", "x", 1), ("SELECT", 4)) == reply
            assert b" db=%d " % (4 if reply else 3) in c("CLIENT", "INFO")
        assert c("WATCH", "w") == "OK"
        assert three[0].ask("SWAPDB", 2, 3) == "OK"
        assert c.transaction(("SET", "x", 2)) is None


def test_a_blocked_client_waits_for_its_number(three):
    with three[1].conn() as c:
        assert c.pipeline([("SELECT", 10), ("BLPOP", "q", 0.01)]) == ["OK", None]
        c.send("BLPOP", "q", 0)
        assert three[0].ask("SWAPDB", 10, 11) == "OK"
        assert ask(three[2], 11, "BLPOP", "q", 0.3) is None
        assert ask(three[2], 11, "RPUSH", "q", "b") == ask(three[2], 10, "RPUSH", "q", "a") == 1
        assert c.read() == [b"q", b"a"]
        c.send("BLPOP", "q", 0)
        assert three[0].ask("SWAPDB", 10, 11) == "OK"
        assert c.read() == [b"q", b"b"]


def test_a_write_beside_swaps_takes_effect_once(three):
    def count(server):
        replies = []
        with server.conn() as c:
            c("SELECT", 12)
            while not swaps.done():
                replies.append(c("INCR", "n"))
        assert {r.code for r in replies if isinstance(r, Error)} <= {"TRYAGAIN"}
        return sum(isinstance(r, int) for r in replies)
    assert [ask(three[0], n, "SET", "n", 0) for n in (12, 13)] == ["OK"] * 2
    with ThreadPoolExecutor(4) as pool:
        swaps = pool.submit(lambda: {three[i % 3].ask("SWAPDB", 12, 13) for i in range(15)})
        acknowledged = sum(pool.map(count, three))
    assert swaps.result() == {"OK"}
    assert sum(int(ask(three[0], n, "GET", "n")) for n in (12, 13)) == acknowledged


def test_a_script_stays_in_its_database(three):
    script = "redis.call('SELECT', 5) return redis.call('INCR', 's')"
    assert ask(three[0], 5, "EVAL", script, 0) == 1
    for call in ("'SELECT', 0", "'MOVE', 's', 0", "'COPY', 's', 't', 'DB', 0"):
        assert "cannot switch to another" in ask(three[1], 5, "EVAL", f"redis.call({call})", 0)
    assert [ask(three[2], n, "GET", "s") for n in (0, 5)] == [None, b"1"]


def test_a_keyspace_may_have_a_number_in_place_of_a_prefix(three):
    at = three[0]
    made = run("keyspace", "create", "cache", "MODE", "raft", "SHARDS", "2", "DATABASE", "6",
               "--server", f"127.0.0.1:{at.port}")
    assert made.returncode == 0, made.stderr
    for number, code in ((6, "ERR"), (0, "ERR"), (16, "BADPOLICY"), ("x", "BADPOLICY")):
        assert at.ask("KEYSPACE", "CREATE", "n", "MODE", "raft", "DATABASE", number).code == code
    assert at.ask("KEYSPACE", "ALTER", "cache", "DATABASE", 7).code == "BADPOLICY"
    assert at.ask("KEYSPACE", "ALTER", "cache", "MODE", "primary", "READ", "leader") == "OK"
    assert table(at.ask("KEYSPACE", "INFO", "cache"))["database"] == 6
    assert at.ask("SET", "cache:a", 0) == ask(at, 6, "MSET", "a", 6, "b", 6) == "OK"
    assert sorted(at.redis(db=6).scan_iter(count=1)) == [b"a", b"b"]
    assert ask(at, 6, "RANDOMKEY") in (b"a", b"b")
    assert at.ask("KEYSPACE", "DROP", "cache") == "OK"
    assert (at.ask("GET", "cache:a"), ask(at, 6, "GET", "a")) == (b"0", None)


@pytest.mark.parametrize("change, command, reply", [
    (("SET", "late", "v"), ("GET", "late"), b"v"), (("SWAPDB", 8, 9), ("INCR", "n"), 91)])
def test_a_server_that_missed_a_change_does_not_answer_by_its_old_view(three, change, command,
                                                                       reply):
    if change[0] == "SWAPDB":
        assert [ask(three[0], n, "SET", "n", 10 * n) for n in (8, 9)] == ["OK"] * 2
    leaders = {row["name"] for row in three.shard_rows()
               if row["role"] == "leader" and row["keyspace"] in ("(meta)", "db8")}
    late = next(s for s in three if s.name not in leaders)
    with late.conn() as c:
        assert c("SELECT", 8) == "OK"
        late.pause()
        try:
            c.send(*command)
            assert ask(three.others(late)[0], 8, *change) == "OK"
        finally:
            late.resume()
        assert c.read() == reply


def test_keys_on_the_move_survive_kill_9(make_cluster):
    cluster = make_cluster(3)
    keys = range(60)
    with cluster[0].conn() as c:
        c.pipeline([("SELECT", 1)] + [("SADD", k, "x", "y") for k in keys])
        assert c.pipeline([("SWAPDB", 1, 2), ("SELECT", 2)]) == ["OK"] * 2
        for k in keys:
            c.send("MOVE", k, 3)
        assert [c.read() for _ in range(20)] == [1] * 20
        for server in cluster:
            server.kill9()
    for server in cluster:
        server.start()

    def sizes():
        with cluster[1].conn() as c:
            found = [c.pipeline([("SELECT", n)] + [("SCARD", k) for k in keys])[1:]
                     for n in (1, 2, 3)]
        return not any(isinstance(n, Error) for n in sum(found, [])) and list(zip(*found))
    found = wait_until(sizes, 60)
    assert set(found[:20]) == {(0, 0, 2)} and set(found) <= {(0, 0, 2), (0, 2, 0)}


def test_a_backup_is_restored_into_the_same_databases(make_cluster, tmp_path):
    old, new = make_cluster(1)[0], make_cluster(1)[0]
    keys = ["a", "bank:a", "db1:a"]

    def tool(name, server):
        return run(name, "--server", f"127.0.0.1:{server.port}", str(tmp_path / "copy"))
    assert old.ask("KEYSPACE", "CREATE", "bank", "MODE", "raft") == "OK"
    assert {ask(old, n, "SET", k, n) for n in range(3) for k in keys} == {"OK"}
    assert old.ask("SWAPDB", 0, 2) == "OK"
    assert tool("backup", old).returncode == 0
    refused = tool("restore", new)
    assert refused.returncode == 1 and "SWAPDB" in refused.stderr
    assert new.ask("SWAPDB", 0, 2) == "OK"
    restored = tool("restore", new)
    assert restored.returncode == 0, restored.stderr
    for server in (old, new):
        for n in range(3):
            assert ask(server, n, "MGET", *keys) == [b"%d" % (2 - n)] * 3
