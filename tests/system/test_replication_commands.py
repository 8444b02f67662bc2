# SPDX-License-Identifier: Apache-2.0
"""Everything that Redis and Valkey put into a replication stream gives the same data in sennit.

The data is compared here, independently of `--compare`, which must then agree.
"""
import contextlib
import signal
import time

import pytest

from cluster import Cluster, wait_until
from live_migration import Fault, Import, Link, info, run_import
from redis_servers import ALL, DEBIAN, Redis
from replication_cases import CASES, REFUSED, WITHOUT_CASE
from wire import Error, table, text

FAR_S = int(time.time()) + 86400
LIBRARY = "#!lua name=%s\nredis.register_function('%s', function() return %d end)"


@contextlib.contextmanager
def migration(release, shards=1, flags=(), options=()):
    """Yields Redis, sennit and an import that has loaded the empty snapshot."""
    with Cluster(1) as cluster, Redis(release, *options) as redis:
        sennit = cluster[0]
        assert sennit.ask("KEYSPACE", "CREATE", "wide", "MODE", "raft", "SHARDS", shards) == "OK"
        with Import(redis, sennit, "--follow", *flags) as process:
            wait_until(lambda: position(sennit, flags), 60, "the snapshot is loaded")
            yield redis, sennit, process


def position(sennit, flags=()):
    """Returns the stored offset as a list of one number, or [] before the snapshot is loaded."""
    with sennit.conn() as c:
        c("SELECT", table(c("KEYSPACE", "INFO", "default")).get("database", 0))
        words = c("MIRROR", "POSITION", ("wide:" if "0=wide" in flags else "") + "import redis")
        is_following = isinstance(words, bytes) and not words.startswith(b"loading")
        return [int(word) for word in words.split()[1:2] if is_following]


def catch_up(redis, sennit, process, flags=()):
    offset = int(info(redis)["master_repl_offset"])
    wait_until(lambda: position(sennit, flags) >= [offset] or process.process.poll(), 60)
    assert process.process.poll() is None, process.text


def run_case(c, case, number, prefix=""):
    """Runs the commands of a case, and returns the names of those that succeeded."""
    def argument(word):
        if word.startswith("DUMP:"):
            return c("DUMP", argument(word[5:])) or ""
        if word.endswith("@"):
            return f"{prefix}{word[:-1]}{number}"
        return {"FAR": FAR_S * 1000, "FARS": FAR_S}.get(word, word)

    names = set()
    for words in map(str.split, case.split(" ; ")):
        if words == ["sleep"]:
            time.sleep(0.03)
        elif not isinstance(c(*map(argument, words)), Error):
            names |= {words[0], "|".join(words[:2])}
    return names


def stream_of(c, key):
    groups = [table(group) for group in c("XINFO", "GROUPS", key)]
    return (c("XRANGE", key, "-", "+"), table(c("XINFO", "STREAM", key))["last-generated-id"],
            [(g["name"], g["last-delivered-id"],
              [p[:2] + p[3:] for p in c("XPENDING", key, g["name"], "-", "+", 1000)],
              [table(one)["name"] for one in c("XINFO", "CONSUMERS", key, g["name"])])
             for g in groups])


def hash_of(c, key):
    flat = c("HGETALL", key)
    times = c("HPEXPIRETIME", key, "FIELDS", len(flat) // 2, *flat[::2])
    if isinstance(times, Error):  # The release has no TTLs on fields.
        times = [-1] * len(flat)
    return sorted(zip(flat[::2], flat[1::2], times))


def string_of(c, key):
    value = c("GET", key)
    return c("PFCOUNT", key) if value.startswith(b"HYLL") else value


def zset_of(c, key):
    flat = c("ZRANGE", key, 0, -1, "WITHSCORES")
    return list(zip(flat[::2], map(float, flat[1::2])))


READERS = {"string": string_of, "hash": hash_of, "zset": zset_of, "stream": stream_of,
           "list": lambda c, key: c("LRANGE", key, 0, -1),
           "set": lambda c, key: sorted(c("SMEMBERS", key))}


def contents(server):
    """Returns {(database, key): (type, whether the key has a TTL, value)}."""
    found = {}
    with server.conn() as c:
        for database in range(16):
            c("SELECT", database)
            for key in c("KEYS", "*"):
                kind = c("TYPE", key)
                found[database, key] = (kind, c("PTTL", key) > 0, READERS[kind](c, key))
    return found


def assert_equal(redis, sennit, process):
    catch_up(redis, sennit, process)
    ours, theirs = contents(sennit), contents(redis)
    wrong = [f"{key}: {ours.get(key)} != {theirs.get(key)}" for key in ours.keys() | theirs.keys()
             if ours.get(key) != theirs.get(key)]
    assert not wrong, "\n".join(wrong)
    assert "different: 0" in run_import(redis, sennit, "--compare")


def write_commands(c):
    rows = c("COMMAND")
    rows += [sub for row in rows if len(row) > 9 for sub in row[9]]
    return {text(row[0]).lower() for row in rows if "write" in row[2]}


@pytest.mark.long_except("redis-8.8-1", "valkey-9.1-4")
@pytest.mark.parametrize("shards", [1, 4])
@pytest.mark.parametrize("release", ALL)
def test_every_write_command_gives_the_same_data(release, shards):
    with migration(release, shards) as (redis, sennit, process), redis.conn() as c:
        tested = set()
        for number, case in enumerate(CASES):
            # Since Redis 7.0, claiming a deleted entry removes it from the pending entries.
            if release == "redis-6.2" and "xdel s@ 1-1 ; xautoclaim" in case:
                continue
            tested |= run_case(c, case, number, "wide:" if shards > 1 else "")
        assert_equal(redis, sennit, process)
        assert len(contents(sennit)) > len(CASES)
        refused = {word for case in REFUSED for word in case.split()}
        assert write_commands(c) - tested - refused - WITHOUT_CASE == set()


@pytest.mark.long
def test_database_rules_apply_to_every_command():
    flags = ("--db", "0=wide", "--db", "1=7", "--db", "2=wide2", "--db", "3=9")
    with Cluster(1) as cluster, Redis("redis-8.8") as redis, redis.conn() as c:
        sennit = cluster[0]
        for name in ("wide", "wide2"):
            assert sennit.ask("KEYSPACE", "CREATE", name, "MODE", "raft") == "OK"
        for database in (7, 9, 0):
            with sennit.conn() as own:
                own.pipeline([("SELECT", database), ("DEL", "creates the keyspace")])
        with Import(redis, sennit, "--follow", *flags) as process:
            wait_until(lambda: position(sennit, flags), 60)
            assert sennit.ask("SET", "unrelated", 1) == "OK"
            for number, case in enumerate(CASES):
                run_case(c, case, number)
            c.pipeline([("SELECT", 2), ("SET", "flushed", 1), ("FLUSHDB",), ("SET", "kept", 1)])
            catch_up(redis, sennit, process, flags)
            places = {0: (0, b"wide:"), 1: (7, b""), 2: (0, b"wide2:"), 3: (9, b"")}
            assert contents(sennit) == {(0, b"unrelated"): ("string", False, b"1")} | {
                (places[database][0], places[database][1] + key): value
                for (database, key), value in contents(redis).items()}
            assert "different: 0" in run_import(redis, sennit, "--compare", *flags)


def test_flushes_swaps_functions_and_messages():
    with migration(DEBIAN, 2) as (redis, sennit, process), redis.conn() as c, sennit.conn() as sub:
        def fill(database):
            c.pipeline([("SELECT", database),
                        ("MSET", *(f"{p}{i}" for p in ("wide:", "k") for i in range(2400)))])

        fill(0)
        fill(1)
        c.transaction(("INCR", "n"), ("FLUSHALL",), ("INCR", "n"), ("SELECT", 0),
                      ("INCR", "wide:n"))
        assert_equal(redis, sennit, process)
        fill(2)
        c.pipeline([("FLUSHDB",), ("INCR", "two"), ("SWAPDB", 0, 2), ("INCR", "wide:n"),
                    ("SWAPDB", 1, 5), ("SWAPDB", 8, 9), ("SWAPDB", 2, 3), ("INCR", "after")])
        assert_equal(redis, sennit, process)

        sub("SUBSCRIBE", "news")
        c.pipeline([("FUNCTION", "LOAD", LIBRARY % ("a", "one", 1)), ("FUNCTION", "FLUSH"),
                    ("FUNCTION", "LOAD", LIBRARY % ("b", "two", 2))])
        c.pipeline([("FUNCTION", "RESTORE", c("FUNCTION", "DUMP"), "FLUSH"),
                    ("FUNCTION", "LOAD", LIBRARY % ("c", "three", 3)), ("FUNCTION", "DELETE", "c"),
                    ("FUNCTION", "LOAD", LIBRARY % ("d", "four", 0)),
                    ("FUNCTION", "LOAD", "REPLACE", LIBRARY % ("d", "four", 4)),
                    ("PUBLISH", "news", "hello")])
        assert sub.read() == [b"message", b"news", b"hello"]
        results = [sennit.ask("FCALL", name, 0) for name in ("one", "two", "three", "four")]
        assert [None if isinstance(r, Error) else r for r in results] == [None, 2, None, 4]


@pytest.mark.long
def test_redis_6_may_replicate_scripts_instead_of_their_effects():
    with migration("redis-6.2") as (redis, sennit, process), redis.conn() as c:
        assert c("DEBUG", "LUA-ALWAYS-REPLICATE-COMMANDS", 0) == "OK"
        sha = c("SCRIPT", "LOAD", "redis.call('expire', KEYS[1], 900) redis.call('incr', KEYS[1])")
        c.pipeline([("EVALSHA", sha, 1, "a")] * 3 + [("SCRIPT", "FLUSH")] +
                   [("EVAL", "redis.call('rpush', KEYS[1], ARGV[1])", 1, "b", "x")] * 2)
        assert_equal(redis, sennit, process)
        assert "cmdstat_eval" in text(sennit.ask("INFO", "commandstats"))


@pytest.mark.long_except("0")
@pytest.mark.parametrize("which", range(len(REFUSED)))
def test_an_untranslatable_command_stops_the_import_and_keeps_the_position(which):
    case = REFUSED[which]
    with migration("redis-8.8") as (redis, sennit, process), redis.conn() as c:
        *preparation, last = case.split(" ; ")
        process.process.send_signal(signal.SIGSTOP)  # The commands arrive as one batch.
        c.pipeline([("INCR", "n")] * 100)
        run_case(c, " ; ".join(["ping", *preparation]), 0)
        before = contents(redis)
        assert run_case(c, last, 0)
        c("INCR", "n")
        process.process.send_signal(signal.SIGCONT)
        for attempt in (1, 2):
            assert process.wait() == 1
            assert process.text.lower().count(f"command '{last.split()[0]}") == attempt
            assert contents(sennit) == before
            process.start()


@pytest.mark.long
@pytest.mark.parametrize("when", ["before", "after"])
@pytest.mark.parametrize("step", [b"SWAPDB", b"UNLINK", b"FUNCTION"])
def test_a_command_outside_of_a_batch_is_applied_once_after_a_crash(step, when):
    with migration(DEBIAN) as (redis, sennit, first), redis.conn() as c, Link(sennit) as link:
        first.kill()
        c.pipeline([("INCR", "a"), ("SWAPDB", 0, 1), ("INCR", "b"), ("FLUSHDB",), ("INCR", "c"),
                    ("FUNCTION", "LOAD", LIBRARY % ("a", "one", 1)), ("INCR", "c")])
        link.watch = Fault(step, when, lambda: second)
        with Import(redis, link, "--follow") as second:
            assert second.wait() == -signal.SIGKILL
        first.start()
        assert_equal(redis, sennit, first)
        assert sennit.ask("FCALL", "one", 0) == 1


@pytest.mark.long
def test_large_commands_and_transactions():
    with migration(DEBIAN, 4) as (redis, sennit, process), redis.conn(timeout=90) as c:
        c("SET", "wide:large", b"x" * (70 << 20))
        c("RPUSH", "wide:list", *range(300000))
        c.pipeline([("XADD", "s", "MAXLEN", "~", 150, "*", "f", i) for i in range(1000)])
        c.transaction(*(("INCR", f"wide:{i % 100}") for i in range(50000)))
        catch_up(redis, sennit, process)
        assert "keys compared: 103; different: 0" in run_import(redis, sennit, "--compare")
