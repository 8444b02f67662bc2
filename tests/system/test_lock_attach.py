# SPDX-License-Identifier: Apache-2.0
"""LOCK ATTACH: no attached key outlives its lock, and no other key ends with the lock."""
import itertools
import json
import re

import pytest

from cluster import is_retryable, run, wait_until
from continuous_backup import Follower, contents, moment, restored, write
from feed_reader import Reader
from mirror_process import Mirror, run_mirror, shards
from test_standby import promote, wait_arrived
from wire import Error, table

HOUR = 3600000
NUMBERS = itertools.count()
LONG = "x" * 300000

# The commands that create the key K, and those that follow its attachment. O is another key of the
# shard, and "far" is a key of another keyspace.
STAYS_ATTACHED = """
    SET K 1 : INCR K; INCRBYFLOAT K 0.5; APPEND K x; SETRANGE K 0 y; SETBIT K 1 1
    SET K 1 : EXPIRE K 9000; PERSIST K; GETEX K EX 9000; SET K 2 NX; COPY K O; RENAME K K
    SET K LONG : APPEND K x; SETBIT K 9 1; SETRANGE K 0 LONGER
    PFADD K a : PFADD K b; PFADD O c; PFMERGE K O
    HSET K a 1 : HSET K b 2; HDEL K a; HINCRBY K b 1
    RPUSH K a : LMOVE K K LEFT RIGHT; RPOPLPUSH K K; BLMOVE K K LEFT RIGHT 1; LSET K 0 b
    SADD K a : SMOVE K K a; SADD K b; SREM K a
    ZADD K 1 a : ZADD K 2 a; ZINCRBY K 1 a
    XADD K 1-1 a b : XDEL K 1-1; XTRIM K MAXLEN 0
    JSON.SET K $ [1] : JSON.ARRAPPEND K $ 2; JSON.SET K $ {}
    SET K 1 : MULTI; INCR K; SET far 1; EXEC
    SET K LONG : MULTI; APPEND K x; SET far 1; EXEC
    SET K 1 : MULTI; SET K 2; LOCK ATTACH L 1 K; EXEC
"""
IS_DETACHED = """
    SET K 1 : SET K 1
    SET K 1 : SET K 2 KEEPTTL
    SET K 1 : SET K LONG
    SET K 1 : GETSET K 2
    SET K 1 : MSET K 2 far 2
    SET K 1 : DEL K; INCR K
    SET K 1 : GETDEL K; RPUSH K a
    SET K 1 : PEXPIREAT K 1; APPEND K a
    SET K 1 : SET O 2; RENAME O K
    SET K 1 : SET O 2; COPY O K REPLACE
    SET K 1 : SET O 2; BITOP NOT K O
    SET K 1 : SET far 2; RENAME far K
    SET K 1 : RENAME K O; INCR K
    SET K 1 : RENAME K far; INCR K
    SET K 1 : EVAL redis.call('set',KEYS[1],2) 1 K
    SET K 1 : FLUSHALL; INCR K
    SET K 1 : RESTORE K 0 DUMP REPLACE
    HSET K a 1 : SET K 1
    HSET K a 1 : HDEL K a; HSET K a 1
    HSET K a 1 : RENAME K O; HSET K a 1
    HSET K a 1 : HSET O a 1; RENAME O K
    HSET K a 1 : RESTORE K 0 DUMP REPLACE
    SADD K a : SUNIONSTORE K K
    RPUSH K a : LMOVE K O LEFT LEFT; RPUSH K b
    RPUSH K 1 : SORT K STORE K
"""


def acquire(c, name, ttl=HOUR):
    token = c("LOCK", "ACQUIRE", name, ttl)
    assert isinstance(token, int), token
    return token


def register(c, name, *keys, ttl=HOUR):
    """Creates keys that end with a new lock, and returns the lock's token."""
    token = acquire(c, name, ttl)
    reply = c.transaction(*(("SET", key, 1) for key in keys),
                          ("LOCK", "ATTACH", name, token, *keys))
    if isinstance(reply, Error) and reply.code == "FENCED":  # A short lock may expire too early.
        return register(c, name, *keys, ttl=2 * ttl)
    assert reply[-1] == len(keys), reply
    return token


def count_keys(c, name):
    return table(c("LOCK", "INFO", name)).get("keys", 0)


class Case:
    """Runs one line of the tables above in the keyspace `own`, and keeps the lock."""

    def __init__(self, c, line):
        tag = f"own:{{{next(NUMBERS)}}}"
        self.line, self.lock, self.key = line, tag + "lock", tag + "key"
        self.token = acquire(c, self.lock)
        words = {"K": self.key, "O": tag + "other", "L": self.lock, "LONG": LONG,
                 "LONGER": LONG * 2}
        before, after = line.split(" : ")
        for command in [before, f"LOCK ATTACH L {self.token} K", *after.split("; ")]:
            if "DUMP" in command:
                words["DUMP"] = c("DUMP", self.key)
            reply = c(*(words.get(word, word) for word in command.split()))
            assert not isinstance(reply, Error) or reply.code == "FENCED", (line, command, reply)
        assert c("EXISTS", self.key) == 1, line

    def check_release(self, c):
        is_attached = self.line in STAYS_ATTACHED.splitlines()
        assert count_keys(c, self.lock) == is_attached, self.line
        assert c("LOCK", "RELEASE", self.lock, self.token) == 1
        assert c("EXISTS", self.key) == (not is_attached), self.line


def lines(*tables):
    return [line for cases in tables for line in cases.splitlines() if line]


def test_an_edit_keeps_a_key_attached_and_an_overwrite_does_not(one):
    write(one[0], "KEYSPACE CREATE own MODE raft SHARDS 2")
    with one[0].conn() as c:
        for line in lines(STAYS_ATTACHED, IS_DETACHED):
            Case(c, line).check_release(c)


def test_a_failed_attach_undoes_its_transaction(one):
    write(one[0], "KEYSPACE CREATE sites MODE multi", "KEYSPACE CREATE px MODE paxos",
          "KEYSPACE CREATE apart MODE raft")
    many = [f"{{a}}{i}" for i in range(257)]
    with one[0].conn() as c:
        token = acquire(c, "{a}")
        assert c("MSET", *(word for key in many for word in (key, 1))) == "OK"
        for key, arguments, error in [
                ("{a}k", ("{a}", token - 1, "{a}k"), "FENCED"),
                ("{a}k", ("{a}", "x", "{a}k"), "invalid fencing token"),
                ("{a}k", ("{a}", token, "{a}k", "{a}" + "k" * 253), "1 to 255 bytes"),
                ("{a}k", ("{a}", token, *many), "at most 256"),
                ("apart:k", ("{a}", token, "apart:k"), "same shard"),
                ("apart:k", ("{a}", token, "{a}0"), "cross-shard"),
                ("sites:k", ("sites:k", token, "sites:k"), "MODE"),
                ("px:k", ("px:k", token, "px:k"), "MODE")]:
            c("MULTI"), c("SET", key, 1)
            replies = c("LOCK", "ATTACH", *arguments), c("EXEC")
            assert isinstance(replies[1], Error) and error in " ".join(replies), replies
            assert c("EXISTS", key) == 0 and count_keys(c, "{a}") == 0, error
        assert c("LOCK", "ATTACH", "{a}", token, "absent", *many[:256]) == 256
        assert c("LOCK", "ATTACH", "{a}", token, many[0]) == 1
        assert c("LOCK", "RELEASE", "{a}", token) == 1
        assert c("EXISTS", *many) == 1


def test_a_key_moves_to_a_second_lock(one):
    with one[0].conn() as c:
        first, second = register(c, "first", "k1", "k2"), acquire(c, "second")
        assert c("LOCK", "ATTACH", "second", second, "k2") == 1
        done = run("lock", "list", "--json", "--server", f"127.0.0.1:{one[0].port}")
        assert {row["name"]: row.get("keys") for row in json.loads(done.stdout)}["second"] == 1
        assert c("LOCK", "RELEASE", "first", first) == 1
        assert c("MGET", "k1", "k2") == [None, b"1"]
        assert c.transaction(("LOCK", "RELEASE", "second", second), ("GET", "k2")) == [1, None]


def test_events_and_the_feed_report_the_end(one):
    write(one[0], "KEYSPACE CREATE seen MODE raft", "CONFIG SET notify-keyspace-events Egx")
    with one[0].conn() as c, one[0].conn() as events, one[0].conn() as feed:
        events("PSUBSCRIBE", "__keyevent@0__:*")
        reader = Reader(feed, "seen")
        reader.catch_up()
        released = register(c, "seen:a", "seen:released")
        register(c, "seen:b", "seen:expired", ttl=200)
        assert c("LOCK", "RELEASE", "seen:a", released) == 1
        assert {tuple(events.read()[2:]) for _ in range(2)} == {
            (b"__keyevent@0__:del", b"seen:released"), (b"__keyevent@0__:expired", b"seen:expired")}
        assert c("LOCK", "INFO", "seen:b") is None
        assert {change["key"]: change.get("expired") for change in reader.catch_up()
                if change["op"] == "delete"} == {"seen:released": None, "seen:expired": True}


def test_an_evicted_key_is_detached(one):
    write(one[0], "KEYSPACE CREATE cache MODE raft MAXMEMORY 1mb EVICT random")
    with one[0].conn() as c:
        token = register(c, "cache:lock", "cache:k")
        for i in itertools.takewhile(lambda _: c("EXISTS", "cache:k"), itertools.count()):
            assert c("SET", f"cache:{i}", LONG) == "OK"
        assert count_keys(c, "cache:lock") == 0
        assert c("LOCK", "RELEASE", "cache:lock", token) == 1


def test_with_tls_users_and_a_killed_leader(make_cluster):
    cluster = make_cluster(3, tls=True)
    write(cluster[0], "ACL SETUSER app on >word +@all ~app:* %R~other:*", "SET other:k 1")
    cluster.wait_metadata()
    leader = cluster.wait_leader()
    survivor = cluster.others(leader)[0]
    with survivor.conn() as c:
        def ask(*args):
            return wait_until(lambda: not is_retryable(reply := c(*args)) and [reply], 60)[0]

        assert c("AUTH", "app", "word") == "OK"
        token = register(c, "app:held", "app:a", "app:b")
        assert c("LOCK", "ATTACH", "app:held", token, "other:k").code == "NOPERM"
        register(c, "app:abandoned", "app:c", ttl=1000)
        with leader.conn() as admin:
            foreign = register(admin, "app:foreign", "other:attached")
            assert admin("AUTH", "app", "word") == "OK"
            for app in (c, admin):
                release = ("LOCK", "RELEASE", "app:foreign", foreign)
                assert app(*release).code == app.transaction(release)[0].code == "NOPERM"
                assert app("GET", "other:attached") == b"1"
        leader.kill9()
        cluster.wait_writes(survivor)
        assert ask("SET", "app:b", 2) == "OK"
        wait_until(lambda: c("LOCK", "INFO", "app:abandoned") is None, 60)
        assert ask("MGET", "app:a", "app:b", "app:c") == [b"1", b"2", None]
        assert ask("LOCK", "RELEASE", "app:held", token) == 1
        assert ask("MGET", "app:a", "app:b", "other:k") == [None, b"2", b"1"]


def test_attachments_survive_reshardings_and_a_restart(make_cluster):
    cluster = make_cluster(1)
    server, keys = cluster[0], [f"own:{i}" for i in range(20)]
    with server.conn(timeout=120) as c:
        tagged = register(c, "own:{t}", "own:{t}ends", "own:{t}stays")
        outside = register(c, "outside", "own:k")
        assert "('own:k')" in c("KEYSPACE", "CREATE", "own", "MODE", "raft", "ADOPT")
        assert c("LOCK", "RELEASE", "outside", outside) == 1
        spread = register(c, "own:spread", *keys)
        assert c("KEYSPACE", "CREATE", "own", "MODE", "raft", "ADOPT") == "OK"
        assert "hash tag of its lock" in c("KEYSPACE", "ALTER", "own", "SHARDS", 4)
        assert c("EXISTS", *keys) == 20 and c("LOCK", "RELEASE", "own:spread", spread) == 1
        assert c("KEYSPACE", "ALTER", "own", "SHARDS", 4) == "OK"
        assert c("SET", "own:{t}stays", 2) == "OK"
        assert "held lock" in c("KEYSPACE", "ALTER", "own", "MODE", "multi")
    assert server.terminate() == 0
    cluster.restart(server)
    cluster.wait_writes(server, "own:{t}stays")
    with server.conn() as c:
        assert c("LOCK", "RELEASE", "own:{t}", tagged) == 1
        assert c("KEYS", "own:*") == [b"own:{t}stays"]


@pytest.mark.slow
def test_backups_omit_attached_keys(make_cluster, tmp_path):
    server = make_cluster(1)[0]
    write(server, "KEYSPACE CREATE own MODE raft SHARDS 2")
    with server.conn() as c:
        cases = [Case(c, line) for line in lines(STAYS_ATTACHED)]
        register(c, "moved:{t}", "moved:{t}ends", "moved:{t}stays")
        with Follower(server, tmp_path / "continuous") as follower:
            follower.wait_past(0)
            cases += [Case(c, line) for line in lines(STAYS_ATTACHED, IS_DETACHED)
                      if "FLUSH" not in line]
            write(server, "KEYSPACE CREATE moved MODE raft ADOPT", "SET moved:{t}stays 2")
            follower.wait_past(moment(server))
        done = run("backup", "--server", f"127.0.0.1:{server.port}", tmp_path / "full")
        assert done.returncode == 0, done.stderr
        for case in cases:
            case.check_release(c)
    for path in tmp_path / "full", tmp_path / "continuous":
        assert restored(server, path, "own") == contents(server, "own")
        assert list(restored(server, path, "moved")) == [b":{t}stays"]


@pytest.mark.slow
def count_logged_orphans(server):
    return sum(map(int, re.findall(r"deleting (\d+) attached keys", server.log_text())))


def test_a_promoted_standby_ends_the_keys(make_cluster):
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    write(source, "KEYSPACE CREATE own MODE raft")
    write(target, "KEYSPACE CREATE own MODE raft SHARDS 4 MIRROR yes")
    spread = [f"own:spread{i}" for i in range(20)]
    with source.conn() as c:
        cases = [Case(c, line) for line in lines(STAYS_ATTACHED)]
        token = register(c, "own:spread", *spread)
        with Mirror(source, target, "own") as mirror:
            mirror.wait_for("following the source")
            cases += [Case(c, line) for line in lines(STAYS_ATTACHED, IS_DETACHED)
                      if "FLUSH" not in line]
            cases.pop(0).check_release(c)
            wait_arrived(source, target, "own:marker")
            assert contents(target, "own") == contents(source, "own")
    output = promote(target)
    with target.conn() as c:
        for case in cases:
            case.check_release(c)
        assert 0 < count_keys(c, "own:spread") == c("EXISTS", *spread) < len(spread)
        n_deleted = len(spread) - c("EXISTS", *spread)
        assert f"own: the promotion deletes {n_deleted} attached keys" in output
        wait_until(lambda: count_logged_orphans(target) == n_deleted)
        assert c("LOCK", "RELEASE", "own:spread", token) == 1
        assert c("EXISTS", *spread) == 0


def test_a_promoted_partial_copy_reports_keys_without_their_lock(make_cluster):
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    write(source, "KEYSPACE CREATE own MODE raft")
    with source.conn() as c:
        register(c, "own:us:lock", "own:eu:1", "own:eu:2")
        register(c, "own:eu:lock", "own:eu:3")
    with Mirror(source, target, "own", "--prefix", "own:eu:") as mirror:
        mirror.wait_for("following the source")
        wait_arrived(source, target, "own:eu:marker")
    assert [int(shard["orphaned-keys"]) for shard in shards(target, "own")] == [2]
    assert "own: the promotion deletes 2 attached keys" in promote(target, "own")
    wait_until(lambda: target.ask("MGET", "own:eu:1", "own:eu:2", "own:eu:3") == [None, None, b"1"])
    wait_until(lambda: count_logged_orphans(target) == 2)


@pytest.mark.parametrize("resharded", ["source", "target"])
def test_a_switchover_keeps_the_keys(make_cluster, resharded):
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    spread = [f"own:spread{i}" for i in range(20)]
    write(source, f"KEYSPACE CREATE own MODE raft SHARDS {4 if resharded == 'source' else 1}")
    with Mirror(source, target, "own") as mirror:
        mirror.wait_for("following the source")
        wait_arrived(source, target, "own:marker")
    if resharded == "source":
        write(source, "KEYSPACE ALTER own SHARDS 1")
    else:
        write(target, "KEYSPACE ALTER own SHARDS 4")
    with source.conn() as c:
        token = register(c, "own:spread", *spread)
    if resharded == "target":
        output = run_mirror(source, target, "own", "--switch", code=1)
        assert "KEYSPACE ALTER own SHARDS 1" in output and "nothing was switched" in output
        assert source.ask("SET", "own:marker", 1) == "OK"
        write(target, "KEYSPACE ALTER own SHARDS 1")
    run_mirror(source, target, "own", "--switch", code=0)
    with target.conn() as c:
        assert count_keys(c, "own:spread") == c("EXISTS", *spread) == len(spread)
        assert c("LOCK", "RELEASE", "own:spread", token) == 1
        assert c("EXISTS", *spread) == 0
    assert count_logged_orphans(target) == 0


def test_the_error_of_another_mode_names_the_command(make_cluster):
    server = make_cluster(1)[0]
    write(server, "KEYSPACE CREATE p MODE primary")
    with server.conn() as c:
        attach = ("LOCK", "ATTACH", "p:lock", 5, "p:key")
        assert "LOCK" in c(*attach)
        assert c.transaction(("SET", "p:key", 1), attach) == c(*attach)
        assert "FENCE requires MODE raft" in str(c.transaction(("FENCE", "p:lock", 5)))
