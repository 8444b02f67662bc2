# SPDX-License-Identifier: Apache-2.0
"""`sennit import` from real Redis and Valkey servers that forbid PSYNC, as managed services do."""
import contextlib
import json
import os
import random
import resource
import signal
import threading
import time
import types

import pytest

from certs import Authority
from cluster import free_port, uses_address_sanitizer, wait_until
from live_migration import Fault, Import, Link, Writer, info, is_mirror, run_import
from redis_data import FAR, LIBRARY, differences, fill, load_library, run_all
from redis_servers import DEBIAN, Redis
from wire import Error

FOLLOWING = "following: lag"
SETTING = "notify-keyspace-events"
EVENTS, PASSES = "through keyspace events", "by repeated passes"
DATABASES = (0, 1, 2)


def without(*commands):
    return [word for command in commands for word in ("--rename-command", command, "")]


NO_PSYNC = without("PSYNC", "SYNC")
NO_REPLICAS = NO_PSYNC + without("REPLCONF", "REPLICAOF", "SLAVEOF", "DEBUG", "CLIENT")
MANAGED = NO_REPLICAS + without("CONFIG")
# The options of a source, and how the import follows it.
SERVICES = {
    "configurable": (NO_REPLICAS, EVENTS),
    "preset": (MANAGED + ["--" + SETTING, "KEAm"], PASSES),
    "silent": (MANAGED, PASSES),
    "acl": (["--user", "default", "on", "nopass", "~*", "resetchannels", "+@all", "-@admin"],
            PASSES),
}


@pytest.fixture
def sennit(make_cluster):
    return make_cluster(1)[0]


@pytest.fixture
def redis():
    with Redis(DEBIAN, *NO_PSYNC) as server:
        yield server


@contextlib.contextmanager
def following(source, target, *flags):
    with Import(source, target, "--follow", *flags) as follower:
        follower.wait_for(FOLLOWING)
        yield follower


def setting(redis):
    return set(redis.ask("CONFIG", "GET", SETTING)[1].decode())


def calls(redis, command):
    stats = info(redis, "commandstats").get("cmdstat_" + command, "calls=0")
    return int(stats.split(",")[0].split("=")[1])


def all_differences(redis, sennit):
    with redis.conn() as source, sennit.conn() as target:
        found = []
        for database in DATABASES:
            assert source("SELECT", database) == target("SELECT", database) == "OK"
            found += differences(source, target)
        return found


def wait_equal(redis, sennit):
    def is_equal():
        with contextlib.suppress(AssertionError, TypeError, KeyError):  # A key has just changed.
            return not all_differences(redis, sennit)
    wait_until(is_equal, 60, "equal data", 0.1)


def last_json(text):
    return json.loads([line for line in text.splitlines() if line.startswith("{")][-1])


class Chaos(threading.Thread):
    """Writes every type to a few keys, including the commands that publish no keyspace event."""

    def __init__(self, redis):
        super().__init__(daemon=True)
        self.redis, self.random = redis, random.Random(os.environ.get("SENNIT_SEED"))
        self.count, self.must_stop, self.failure = 0, False, None
        self.start()

    def command(self):
        r = self.random
        n, database = r.randrange(20), r.choice(DATABASES)
        key, other = (f"{r.choice('slhezx')}{r.randrange(8)}" for _ in range(2))
        s, q, h, e, z, x = (f"{kind}{r.randrange(8)}" for kind in "slhezx")
        if r.random() < 0.002:
            return r.choice([["FLUSHDB"], ["FLUSHALL"], ["SWAPDB", database, r.choice(DATABASES)]])
        return r.choice([
            ["SELECT", database], ["SET", s, n], ["INCR", s], ["APPEND", s, n], ["SETBIT", s, n, 1],
            ["SET", f"brief{n}", n, "PX", 1 + n], ["RPUSH", q, n, n], ["LPOP", q],
            ["LMOVE", q, other, "LEFT", "RIGHT"], ["HSET", h, n, self.count], ["HDEL", h, n],
            ["HPEXPIREAT", h, FAR + n, "FIELDS", 1, n], ["SADD", e, n], ["SPOP", e],
            ["ZINCRBY", z, 0.5, n], ["ZPOPMIN", z], ["ZUNIONSTORE", key, 1, z], ["PFADD", "p", n],
            ["XADD", x, "MAXLEN", 20, "*", "f", n], ["XGROUP", "CREATE", x, "g", 0],
            ["XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", x, ">"],
            ["XAUTOCLAIM", x, "g", "d", 0, 0], ["RENAME", key, other], ["MOVE", key, database],
            ["COPY", key, other, "DB", database, "REPLACE"], ["DEL", key], ["PERSIST", key],
            ["PEXPIREAT", key, FAR + n], ["EVAL", "redis.call('SET', KEYS[1], 1)", 1, s]])

    def run(self):
        try:
            with self.redis.conn() as c:
                while not self.must_stop:
                    c.pipeline([self.command() for _ in range(20)])
                    self.count += 20
                    time.sleep(0.005)
        except Exception as failure:
            self.failure = failure

    def wait_writes(self, n=1000):
        goal = self.count + n
        wait_until(lambda: self.count >= goal or self.failure, 60)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.must_stop = True
        self.join(60)
        assert self.failure is None


# ---- one copy ----

@pytest.mark.parametrize("release", ["redis-6.2", DEBIAN, "redis-7.4", "redis-8.8", "valkey-9.1"])
@pytest.mark.long_except("redis-8.8")
def test_every_type_is_copied_and_compared(sennit, release):
    with Redis(release, *MANAGED) as redis, redis.conn() as c:
        n_keys = len(fill(c, many=4200))
        has_library = load_library(c)
        run_all(c, [["SELECT", 2], ["SET", "", ""], ["SET", "two", 2, "PXAT", FAR]])
        assert last_json(run_import(redis, sennit, "--dry-run", "--json"))["imported"] == n_keys + 2
        assert sennit.ask("DBSIZE") == 0
        text = run_import(redis, sennit, "--json")
        result = last_json(text)
        assert "weaker than with PSYNC" in text and result["method"] == "scan"
        assert result["comparison"] == {"keys": n_keys + 2, "different": 0, "changing": 0}
        assert not has_library or sennit.ask("FCALL", "filled", 0) == b"here"
        assert all_differences(redis, sennit) == []
        assert last_json(run_import(redis, sennit, "--json"))["already_present"] == n_keys + 2


def test_the_options_work_as_with_psync(sennit, redis):
    assert sennit.ask("KEYSPACE", "CREATE", "cache", "MODE", "raft") == "OK"
    with redis.conn() as c:
        run_all(c, [["SET", "a", 1], ["SELECT", 3], ["SADD", "b", 1]])
    assert sennit.ask("SET", "a", "own") == sennit.ask("SET", "other", "own") == "OK"
    assert "PSYNC" in run_import(redis, sennit, "--method", "psync", "--overwrite", code=1)
    assert "--method must be" in run_import(redis, sennit, "--method", "sync", code=2)
    assert "--overwrite" in run_import(redis, sennit, code=1)
    assert "--overwrite" in run_import(redis, sennit, "--follow", code=1)
    assert "--spool-dir" in run_import(redis, sennit, "--method", "scan", "--spool-dir",
                                       "/nonexistent", code=1)
    assert sennit.ask("DBSIZE") == 2 and setting(redis) == set()
    assert "different: 0" in run_import(redis, sennit, "--overwrite", "--db", "3=cache")
    assert sorted(sennit.ask("KEYS", "*")) == [b"a", b"cache:b", b"other"]


@pytest.mark.parametrize("change", [["SET", "a", 2], ["DEL", "a"], ["SET", "b", 1]])
@pytest.mark.long_except("change1")
def test_a_write_during_the_copy_fails_the_comparison(sennit, redis, change):
    def write_once_loaded(data, is_request):
        if is_request and b"$3\r\nSET\r\n" in data:
            redis.ask(*change)
    redis.ask("SET", "a", 1)
    with Link(sennit) as link:
        link.watch = write_once_loaded
        assert "different: 1" in run_import(redis, link, code=1)


@pytest.mark.long
def test_a_broken_link_restarts_the_pass(sennit, redis):
    with redis.conn() as c, Link(redis) as link:
        run_all(c, (["SET", i, i] for i in range(3000)))
        link.watch = Fault(b"DUMP\r\n$4\r\n2999", "before")
        assert "reading the keys again" in run_import(link, sennit)
    assert sennit.ask("DBSIZE") == 3000


@pytest.mark.long
def test_keys_that_scan_repeats_are_imported_once(sennit, redis):
    """A table that shrinks during a scan can make Redis return keys again."""
    def shrink(data, is_request):
        if is_request and b"SCAN" in data and b"$1\r\n0\r\n" not in data and redis.ask("GET", "x0"):
            redis.ask("EVAL", "for i = 0, 59999 do redis.call('DEL', 'x' .. i) end", 0)
    with redis.conn() as c, Link(redis) as link:
        run_all(c, (["SET", f"x{i}", i] for i in range(60000)))
        run_all(c, (["SET", i, i] for i in range(3000)))
        link.watch = shrink
        result = last_json(run_import(link, sennit, "--json", code=1))
    assert result["imported"] == sennit.ask("DBSIZE") == 3000 + result["comparison"]["different"]


@pytest.mark.long
def test_large_values_need_little_memory_on_both_sides(sennit):
    def limit_memory():
        if not uses_address_sanitizer():
            resource.setrlimit(resource.RLIMIT_DATA, (96 << 20, 96 << 20))
    with Redis(DEBIAN, *MANAGED, "--client-output-buffer-limit", "normal 200mb 0 0") as redis:
        with redis.conn() as c:
            for i in range(130):
                run_all(c, [["RPUSH", "list", *(os.urandom(1 << 14) for _ in range(64))],
                            ["SET", i, os.urandom(2 << 20)]])
        assert "again" not in run_import(redis, sennit, preexec_fn=limit_memory)
    assert sennit.ask("LLEN", "list") == 130 * 64


@pytest.mark.long
def test_a_list_of_huge_elements_is_compared(sennit, redis):
    redis.ask("RPUSH", "list", *[b"x" * (1 << 20)] * 70)
    assert "different: 0" in run_import(redis, sennit)


# ---- following ----

@pytest.mark.parametrize("service", SERVICES)
@pytest.mark.parametrize("release", [DEBIAN, "redis-8.8", "valkey-9.1", "redis-6.2"])
@pytest.mark.long_except("valkey-9.1-configurable")
def test_a_killed_import_converges_under_writes_of_all_types(sennit, release, service):
    options, method = SERVICES[service]
    with Redis(release, *options) as redis:
        with Chaos(redis) as chaos, following(redis, sennit) as follower:
            assert method in follower.text and "weaker than with PSYNC" in follower.text
            chaos.wait_writes()
            follower.kill()
            chaos.wait_writes()
            follower.start()
            follower.wait_for(FOLLOWING, follower.text.count(FOLLOWING) + 1)
            assert "still changes" in run_import(redis, sennit, "--switch", code=1)
            assert is_mirror(sennit)
            chaos.must_stop = True
            chaos.join()
            result = last_json(run_import(redis, sennit, "--switch", "--json"))
            assert (result["state"], result["source_read_only"]) == ("switched", False)
            assert follower.wait() == 0
        assert all_differences(redis, sennit) == []
        assert service != "configurable" or setting(redis) == set()
        assert "rolled back" in run_import(redis, sennit, "--rollback") and is_mirror(sennit)


def test_changes_without_a_keyspace_event_arrive(sennit, redis):
    def change(*commands):
        run_all(c, commands)
        wait_equal(redis, sennit)
    with following(redis, sennit) as follower, redis.conn() as c:
        change(["MSET", "a", 1, "b", 2], ["XADD", "x", "1-1", "f", "v"],
               ["XGROUP", "CREATE", "x", "g", 0], ["RPUSH", "many", *range(9000)])
        change(["RENAME", "a", "c"], ["PEXPIRE", "b", 1], ["LSET", "many", 8000, "new"])
        change(["XREADGROUP", "GROUP", "g", "c", "STREAMS", "x", ">"])
        change(["XACK", "x", "g", "1-1"])
        c("FUNCTION", "LOAD", LIBRARY)
        wait_until(lambda: sennit.ask("FUNCTION", "LIST") != [])
        c("FUNCTION", "FLUSH")
        wait_until(lambda: sennit.ask("FUNCTION", "LIST") == [])
        assert calls(redis, "scan") == 0 and EVENTS in follower.text
        change(["SWAPDB", 0, 1])
        change(["SET", "d", 1], ["SELECT", 1], ["FLUSHDB"])
        change(["FLUSHALL"])
        change(["MULTI"], ["CLIENT", "KILL", "TYPE", "pubsub"], ["SET", "lost", 1], ["EXEC"])
        change(["CONFIG", "SET", SETTING, ""], ["SET", "off", 1], ["CONFIG", "SET", SETTING, "EA"])
        change(["CONFIG", "SET", SETTING, "Ex"], ["SET", "narrow", 1])
        c("SET", "last", 1)
        follower.process.terminate()
        assert follower.wait() == 0 and "keys compared: 4; different: 0" in follower.text
    assert setting(redis) == {"E", "x"} and is_mirror(sennit)


@pytest.mark.long
def test_other_subscribers_get_no_more_events(sennit, redis):
    redis.ask("CONFIG", "SET", SETTING, "Ex")
    with redis.conn() as subscriber:
        subscriber("PSUBSCRIBE", "__keyevent@0__:*")
        with following(redis, sennit) as follower:
            assert "other subscribers" in follower.text and setting(redis) == {"E", "x"}
            redis.ask("SET", "a", 1)
            assert "different: 0" in run_import(redis, sennit, "--compare")
            assert subscriber("PING") == [b"pong", b""]
            redis.ask("CONFIG", "SET", SETTING, "EA")
            follower.wait_for(EVENTS)
            follower.process.terminate()
            assert follower.wait() == 0
    assert setting(redis) == {"E", "A"}


@pytest.mark.parametrize("saves", [False, True])
@pytest.mark.long_except("True")
def test_a_restarted_source_does_not_replace_the_copy(sennit, redis, saves):
    with following(redis, sennit) as follower:
        assert not saves or redis.save()
        redis.ask("SET", "a", 1)
        wait_until(lambda: sennit.ask("GET", "a") == b"1")
        redis.kill()
        redis.start()
        assert follower.wait() == 1 and "keeps its copy" in follower.text
    assert "keeps its copy" in run_import(redis, sennit, "--follow", code=1)
    assert "keeps its copy" in run_import(redis, sennit, "--switch", code=1)
    assert sennit.ask("GET", "a") == b"1"
    with following(redis, sennit, "--overwrite"):
        assert sennit.ask("DBSIZE") == 0


@pytest.mark.long
def test_a_second_import_takes_over_and_restores_the_setting(sennit, redis):
    sennit.ask("FUNCTION", "LOAD", LIBRARY)
    with following(redis, sennit) as first, following(redis, sennit) as second:
        assert "library 'filled', which the source lacks" in second.text
        assert first.wait() == 1 and "taken over" in first.text and setting(redis) == {"E", "A"}
        second.process.send_signal(signal.SIGINT)
        assert second.wait() == 0 and setting(redis) == set()


@pytest.mark.long
def test_only_the_keyspaces_of_the_import_are_changed(sennit, redis):
    for name in ("zero", "one"):
        assert sennit.ask("KEYSPACE", "CREATE", name, "MODE", "raft") == "OK"
    assert sennit.ask("SET", "own", 1) == "OK"
    with following(redis, sennit, "--db", "0=zero", "--db", "1=one"), redis.conn() as c:
        run_all(c, [["SET", "a", 1], ["SET", "b", 1], ["MOVE", "b", 1]])
        wait_until(lambda: sorted(sennit.ask("KEYS", "*")) == [b"one:b", b"own", b"zero:a"])
        c("SWAPDB", 0, 1)
        wait_until(lambda: sorted(sennit.ask("KEYS", "*")) == [b"one:a", b"own", b"zero:b"])


@pytest.mark.long
def test_too_many_events_and_a_lost_leader_end_in_the_right_data(make_cluster, redis):
    cluster = make_cluster(3)
    leader = cluster.wait_leader()
    with following(redis, leader) as follower:
        with Chaos(redis) as chaos:
            chaos.wait_writes()
            leader.kill9()
            chaos.wait_writes()
        redis.ask("EVAL", "for i = 1, 300000 do redis.call('SET', i, 1) redis.call('DEL', i) end "
                  "redis.call('SET', 'last', 1)", 0)
        wait_equal(redis, cluster.any_running())
        run_import(redis, cluster.any_running(), "--switch")
        assert follower.wait() == 0


@pytest.mark.long
def test_a_user_with_the_documented_permissions_migrates_over_tls(sennit, tmp_path):
    authority = Authority(str(tmp_path))
    own, secure = authority.issue("redis"), types.SimpleNamespace(port=free_port())
    (tmp_path / "password").write_text("secret")
    login = ["--from-cacert", authority.root.cert, "--from-user", "mover", "--from-password-file",
             tmp_path / "password"]
    with Redis(DEBIAN, "--tls-port", secure.port, "--tls-cert-file", own.cert, "--tls-key-file",
               own.key, "--tls-auth-clients", "no") as redis, redis.conn() as c:
        c("ACL", "SETUSER", "mover", "on", ">secret", "+@read", "+@connection", "+info", "~*")
        c("SET", "large", os.urandom(3 << 20))
        assert "libraries are not imported" in run_import(secure, sennit, *login)
        c("ACL", "SETUSER", "mover", "+psubscribe", "allchannels", "+config|get", "+config|set",
          "+pubsub")
        with following(secure, sennit, "--overwrite", *login) as follower:
            run_all(c, (["SET", i, i] for i in range(5000)))
            run_import(secure, sennit, "--switch", *login)
            assert follower.wait() == 0 and EVENTS in follower.text and setting(redis) == set()
    assert sennit.ask("DBSIZE") == 5001


@pytest.mark.long
def test_a_forced_failover_causes_a_new_copy(make_cluster, redis):
    cluster = make_cluster(3)
    assert cluster[0].ask("KEYSPACE", "CREATE", "p", "MODE", "primary", "FAILOVER", "manual",
                          "ACK", "async") == "OK"
    primary = cluster.wait_leader("p")
    other = cluster.others(primary)[0]
    redis.ask("SET", "p:k", 1)
    with following(redis, primary) as follower:
        primary.kill9()
        wait_until(lambda: other.ask("FAILOVER", "p", "FORCE").startswith("OK"), 60)
        follower.wait_for("imported:", 2)
        follower.wait_for("enabled all keyspace events", 2)
        redis.ask("SET", "p:k", 2)
        follower.process.terminate()
        assert follower.wait() == 0 and setting(redis) == set()
    assert other.ask("GET", "p:k") == b"2"


# ---- the switch ----

def test_the_switch_makes_the_source_read_only_if_it_can(sennit, redis):
    with Writer(redis) as writer:
        with following(redis, sennit) as follower:
            writer.wait_writes()
            assert "READONLY" in run_import(redis, sennit, "--switch") and follower.wait() == 0
        assert redis.ask("SET", "late", 1).code == "READONLY" and setting(redis) == set()
        writer.wait_applied(sennit)
        run_import(redis, sennit, "--rollback")
        writer.wait_writes()
        with following(redis, sennit):
            writer.successor = sennit
            run_import(redis, sennit, "--switch")
        writer.wait_writes()
        writer.wait_applied(sennit)
    assert "sennit export" in run_import(redis, sennit, "--rollback", code=1)
    assert "already happened" in run_import(redis, sennit, "--switch")


@pytest.mark.long
def test_a_difference_undoes_the_switch(sennit, redis):
    redis.ask("SET", "a", 1)
    with following(redis, sennit), sennit.conn() as c:
        run_all(c, [["CLIENT", "IMPORT", "ON"], ["SET", "a", "wrong"]])
        assert "the values differ" in run_import(redis, sennit, "--switch", code=1)
    assert is_mirror(sennit) and redis.ask("SET", "b", 1) == "OK"
    assert "makes no progress" in run_import(redis, sennit, "--switch", code=1)
    with following(redis, sennit):
        run_import(redis, sennit, "--switch")
    assert sennit.ask("MGET", "a", "b") == [b"1", b"1"]


@pytest.mark.long
@pytest.mark.parametrize("release", ["redis-8.8", "valkey-9.1"])
def test_expiry_does_not_count_as_a_write(sennit, release):
    with Redis(release, *NO_REPLICAS) as redis, following(redis, sennit), redis.conn() as c:
        for i in range(1, 500):
            run_all(c, [["SET", i, i, "PX", 20 * i],
                        ["HSETEX", "h", "PX", 20 * i, "FIELDS", 1, i, i]])
        run_import(redis, sennit, "--switch")


@pytest.mark.long
def test_a_write_during_the_promotion_undoes_the_switch(sennit):
    def write_late(data, is_request):
        if is_request and b"MIRROR\r\n$2\r\nno" in data:
            assert not isinstance(redis.ask("INCR", "late"), Error)
    with Redis(DEBIAN, *MANAGED) as redis, Link(sennit) as link, following(redis, sennit):
        link.watch = write_late
        assert "still changes" in run_import(redis, link, "--switch", code=1)
        assert is_mirror(sennit)


@pytest.mark.long
def test_a_redis_cluster_is_followed_and_switched_as_a_whole(sennit):
    buses = free_port(), free_port()
    options = [*NO_REPLICAS, "--cluster-enabled", "yes", "--cluster-port"]
    with Redis(DEBIAN, *options, buses[0]) as low, Redis(DEBIAN, *options, buses[1]) as high:
        low.ask("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        high.ask("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
        low.ask("CLUSTER", "MEET", "127.0.0.1", high.port, buses[1])
        wait_until(lambda: all(b"state:ok" in r.ask("CLUSTER", "INFO") for r in (low, high)))
        assert (low.ask("INCR", "b"), high.ask("INCR", "a")) == (1, 1)
        run_import(low, sennit, "--all-masters")
        assert sennit.ask("MGET", "a", "b") == [b"1", b"1"]
        with Import(low, sennit, "--all-masters", "--follow", "--overwrite") as follower:
            follower.wait_for(FOLLOWING, 2)
            follower.process.terminate()
            assert follower.wait() == 0 and setting(low) == setting(high) == set()
        with Import(low, sennit, "--all-masters", "--follow") as follower:
            follower.wait_for(FOLLOWING, 2)
            assert (low.ask("FLUSHALL"), high.ask("INCR", "a")) == ("OK", 2)
            run_import(low, sennit, "--switch")
            assert follower.wait() == 0
        assert sennit.ask("MGET", "a", "b") == [b"2", None]
        run_import(low, sennit, "--rollback")
