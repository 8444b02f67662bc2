# SPDX-License-Identifier: Apache-2.0
"""With a single writer, a keyspace in MODE multi replies as redis-server does."""
import random

import pytest

import command_examples as examples
import test_bits
import test_collections
import test_events
import test_field_deadlines
import test_scripts
import test_streams
import test_type_input
import test_waiting
from cluster import Cluster
from redis_servers import Redis
from sites import create
from test_differential import compare, script
from test_newer_differential import FAR_MS, REDIS, VALKEY, assert_same_replies, wrapped
from wire import Conn, Error, Marked, table

KEYSPACES = {"crdt": ("crdt",), "lww": ("lww",), "siblings": ("siblings",),
             "merge": ("merge", "SCRIPT", "return values[1]")}
DB = 1  # a database in MODE multi, for tests whose keys have no prefix
DATABASES = {rule: DB + i for i, rule in enumerate(KEYSPACES)}
NUMBERS = ["0", "-0", "1", "-1", "3", "0.1", "0.2", "-0.3", "1.1", "1e-5", "1e-20", "5.0e3",
           "9007199254740993", "1e17", "-1e17", "1e300", "-1e300", "1e400", "-1e400", "inf"]


@pytest.fixture(scope="module")
def server():
    with Cluster(1, args=("--request-timeout", "60s", "--busy-reply-threshold", "60s")) as cluster:
        for name, options in KEYSPACES.items():
            create(cluster, name, "CONFLICT", *options)
            assert cluster[0].ask("KEYSPACE", "CREATE", f"db-{name}", "MODE", "multi", "DATABASE",
                                  DATABASES[name], "CONFLICT", *options) == "OK"
        cluster.wait_ready()
        yield cluster[0]


def as_number(reply):
    """Redis 7.0 prints doubles with other digits than later versions do."""
    return float(reply.value) if isinstance(reply, Marked) and reply.mark == b"," else reply


def run_both(server, redis_port, commands, resp=2):
    replies = []
    for port in (redis_port, server.port):
        with Conn(port, resp, timeout=60, exact=True) as c:
            replies.append([as_number(reply) for i in range(0, len(commands), 50)
                            for reply in c.pipeline(commands[i:i + 50])])
    compare(commands, *replies)


@pytest.mark.parametrize("keyspace", KEYSPACES)
@pytest.mark.parametrize("seed", range(4))
def test_random_string_commands(server, redis_port, keyspace, seed):
    keys = [f"{keyspace}:{{d}}{i}" for i in range(6)]
    commands = script(random.Random(f"{keyspace}{seed}"), 1500, keys)
    # SCAN takes several calls where there are several keyspaces.
    commands = [["FLUSHALL"]] + [c for c in commands if c[0] != "SCAN"]
    run_both(server, redis_port, commands, 2 + seed % 2)


@pytest.mark.parametrize("keyspace", ["lww", "merge"])  # test_bits.py has `crdt`
@pytest.mark.parametrize("kind", [test_bits.bits, test_bits.sketches, test_bits.places])
def test_random_bits_sketches_and_places(server, redis_port, keyspace, kind):
    test_bits.compare(server, redis_port, kind, 3, f"{keyspace}:")


@pytest.mark.parametrize("kind", [test_bits.long_bits, test_bits.subsequences, test_bits.sorts])
def test_long_bitmaps_lcs_and_sort(server, redis_port, kind):
    test_bits.compare(server, redis_port, kind, 2, database=DB)


@pytest.mark.parametrize("span", [8, pytest.param(200, marks=pytest.mark.long)])
def test_random_stream_commands(server, redis_port, span):
    draw = test_streams.Draw(span, span)
    commands = [["SELECT", DB], ["SET", "{s}text", "v"], *(draw.command() for _ in range(2000)),
                *map(test_streams.full, test_streams.KEYS)]
    test_streams.compare(server, redis_port, commands)


@pytest.fixture
def both(server, redis_port):
    with Conn(redis_port, 3, timeout=60, exact=True) as theirs, \
            server.conn(3, timeout=60, exact=True) as ours:
        for c in theirs, ours:
            assert c.pipeline([("SELECT", DB), ("FLUSHDB",)]) == ["OK", "OK"]
        yield theirs, ours


@pytest.mark.parametrize("group", test_type_input.EXAMPLES)
def test_commands_with_wrong_arguments(both, group):
    t = test_type_input
    old = t.is_old(both[0])
    cases = [cmd for words in t.examples(group) for cmd in t.spoilt(words)
             if not (old and t.is_new_in_7_2(cmd) or t.is_undefined(cmd))]
    wrong = [f"{cmd}: redis {a}, sennit {b}"
             for cmd, a, b in zip(cases, *(t.outcomes(c, cases, old) for c in both))
             if a != b]
    assert not wrong, f"{len(wrong)} of {len(cases)}\n" + "\n".join(wrong[:8])


def test_lua_scripts(both):
    for source in test_scripts.SCRIPTS:
        theirs, ours = (c("EVAL", source, 2, "{s}a", "{s}b", 1, "two") for c in both)
        assert theirs == ours, source


@pytest.mark.parametrize("keyspace", ["crdt", "lww"])
def test_increments_round_as_in_redis(server, redis_port, keyspace):
    r = random.Random(keyspace)
    string, hash_, zset = (f"{keyspace}:{name}" for name in ("string", "hash", "zset"))
    commands = [["FLUSHALL"]]
    for _ in range(600):
        n = r.choice(NUMBERS[:r.choice([9, 9, len(NUMBERS)])])
        commands += r.choice([
            [["INCRBYFLOAT", string, n], ["HINCRBYFLOAT", hash_, "f", n]]] * 6 + [
            [["INCRBY", string, n], ["HINCRBY", hash_, "f", n]],
            [["SET", string, n], ["HSET", hash_, "f", n]],
            [["DEL", string, hash_, zset]]])
        if "400" not in n and n != "-0":  # Redis 7.0 reads and prints these scores differently
            commands.append(["ZINCRBY" if r.random() < 0.9 else "ZADD", zset, n, "m"])
        commands += [["GET", string], ["HGET", hash_, "f"], ["ZSCORE", zset, "m"]]
    run_both(server, redis_port, commands, 3)


@pytest.mark.parametrize("resp", [2, 3])
def test_blocking_commands(server, redis_port, resp):
    ours, theirs = (test_waiting.transcript(port, resp, DB, streams=False)
                    for port in (server.port, redis_port))
    assert ours == theirs


def test_field_ttl_commands_with_wrong_arguments(both):
    for line, expected in test_field_deadlines.REPLIES:
        reply = both[1](*line.split())
        assert (str(reply) if isinstance(reply, Error) else reply) == expected, line


@pytest.fixture(scope="module")
def redis_8():
    with Redis(REDIS) as redis:
        yield redis


def field_ttl_command(r, keys):
    k, names = r.choice(keys), r.sample("abcd", r.randint(1, 3))
    fields = ["FIELDS", len(names), *names]
    values = ["FIELDS", len(names), *(x for name in names for x in (name, r.randrange(9)))]
    at = r.choice([FAR_MS + r.randrange(5)] * 9 + [1])
    return r.choice([
        ["HSET", k, names[0], 1], ["HSETNX", k, names[0], 2], ["HDEL", k, names[0]],
        ["HINCRBY", k, names[0], 2], ["HINCRBY", k, names[0], 3], ["HLEN", k],
        ["HPEXPIREAT", k, at, *r.choice([[], [], ["NX"], ["XX"], ["GT"], ["LT"]]), *fields],
        ["HPERSIST", k, *fields], ["HGETDEL", k, "FIELDS", 1, names[0]],
        ["HGETEX", k, *r.choice([[], ["PERSIST"], ["PXAT", at]]), *fields],
        ["HSETEX", k, *r.choice([[], ["KEEPTTL"], ["PXAT", FAR_MS], ["PXAT", FAR_MS]]), *values],
        r.choice([["COPY", k, keys[0], "REPLACE"], ["RENAME", k, keys[1]], ["DEL", k]])])


@pytest.mark.parametrize("keyspace", KEYSPACES)
def test_random_field_ttl_commands(server, redis_8, keyspace):
    r, keys = random.Random(keyspace), [f"{keyspace}:{{f}}{i}" for i in range(3)]
    reads = [[name, key, *rest, *"abcd"] for key in keys
             for name, *rest in (["HMGET"], ["HPEXPIRETIME", "FIELDS", 4])]
    commands = [["DEL", *keys]]
    for _ in range(400):
        commands += wrapped(r, field_ttl_command(r, keys), keys, True) + r.sample(reads, 2)
    assert_same_replies(redis_8, server, commands)


def test_events_of_field_ttl_commands(server, redis_8):
    r, keys = random.Random(1), [f"crdt:{{e}}{i}" for i in range(3)]
    commands = [field_ttl_command(r, keys) for _ in range(300)]
    wanted, found = (test_events.sorted_events(s.port, commands, keys) for s in (redis_8, server))
    assert found == wanted


@pytest.mark.parametrize("kind", test_events.KINDS)
def test_events_of_random_commands(server, redis_port, kind):
    keys = test_collections.KEYS
    d = test_collections.Draw(kind.__name__, 2)
    commands = [(test_collections.others if d.r.random() < 0.15 else kind)(d, d.r.choice(keys))
                for _ in range(300)]
    commands = [c for c in commands if "DB" not in c]
    test_events.compare(redis_port, server, [["SELECT", DB], *commands])


def test_a_flush_invalidates_all_cached_keys(both):
    for c in both:
        assert c.pipeline([("SET", "k", 1), ("CLIENT", "TRACKING", "ON"), ("GET", "k")])[2] == b"1"
        c.send("FLUSHDB")
        push = next(reply for reply in (c.read(), c.read()) if reply != "OK")
        assert push == Marked(b">", [b"invalidate", Marked(b"_", b"")])


# ---- every data command ----

GROUPS_WITHOUT_DATA = {"cluster", "connection", "lock", "pubsub", "server", "transactions"}
# These commands need agreement between two keyspaces, which MODE multi never waits for.
REFUSED = ["MOVE @t 0", "COPY @t @none DB 0", "SWAPDB 0 DATABASE"]
READS = examples.commands_in("""TYPE; TTL; GET; HGETALL; HTTL FIELDS 3 a b c; SMEMBERS; LRANGE 0 -1;
    ZRANGE 0 -1 WITHSCORES""")


@pytest.fixture(scope="module")
def valkey():
    with Redis(VALKEY) as redis:
        yield redis


def command_names(server):
    return {name.decode().lower() for name in server.ask("COMMAND", "LIST")}


def test_every_data_command_has_an_example(server, redis_8, valkey):
    known = command_names(redis_8) | command_names(valkey)
    names = {name for name in command_names(server) & known
             if not name.startswith(("script", "function")) and not name.endswith("|help") and
             not any(other.startswith(name + "|") for other in known)}
    wanted = {name for name in names if table(server.ask("COMMAND", "DOCS", name)[1])["group"]
              .decode() not in GROUPS_WITHOUT_DATA}
    calls = examples.commands_in(";".join([examples.EXAMPLES, *REFUSED]))
    assert len(wanted) > 190 and wanted - set(map(examples.name_of, calls)) == set()


def outcomes(server, database, calls):
    """Returns for each call its reply, and the contents of its keys afterwards."""
    with server.conn(timeout=60) as c:
        c.pipeline([("SELECT", database), ("FLUSHDB",), ("SCRIPT", "LOAD", examples.SCRIPT),
                    ("FUNCTION", "LOAD", "REPLACE", examples.LIBRARY), ("RPUSH", "@l", "a", "b")])
        values = {"PAYLOAD": c("DUMP", "@l"), "DATABASE": database}
        for words in calls:
            keys = [key for key in examples.KEYS if key in words] or ["@t"]
            setup = [["DEL", *examples.KEYS]] + [
                line for key in keys for line in examples.commands_in(examples.KEYS[key])]
            observed = [words] + [line for key in keys for line in (
                test_streams.full(key), *([name, key, *rest] for name, *rest in READS))]
            replies = c.pipeline(setup + [[values.get(w, w) for w in line] for line in observed])
            yield list(map(examples.comparable, observed, replies[len(setup):]))


def assert_same_outcomes(server, database, redis_8, valkey, calls):
    wrong = []
    for other in redis_8, valkey:
        part = [words for words in calls if (words[0] == "DELIFEQ") == (other is valkey)]
        wrong += [f"{words}: redis {a}, sennit {b}" for words, *results in zip(
            part, outcomes(other, database, part), outcomes(server, database, part))
            for a, b in zip(*results) if a != b]
    assert not wrong, f"{len(wrong)} differences\n" + "\n".join(wrong[:20])


def test_every_command_has_an_example_that_succeeds(redis_8):
    calls = examples.commands_in(examples.EXAMPLES)
    succeeded = {examples.name_of(words) for words, (reply, *_) in zip(
        calls, outcomes(redis_8, DB, calls)) if not isinstance(reply, Error)}
    assert set(map(examples.name_of, calls)) - succeeded == {"delifeq"}  # Only Valkey has it.


@pytest.mark.parametrize("rule", KEYSPACES)
@pytest.mark.long_except("crdt")
def test_every_data_command(server, redis_8, valkey, rule):
    assert_same_outcomes(server, DATABASES[rule], redis_8, valkey,
                         examples.commands_in(examples.EXAMPLES))


@pytest.mark.long
@pytest.mark.parametrize("rule", ["crdt", "lww"])
def test_every_data_command_on_every_type(server, redis_8, valkey, rule):
    calls = [words for example in examples.commands_in(examples.EXAMPLES)
             for words in examples.with_other_keys(example)]
    assert_same_outcomes(server, DATABASES[rule], redis_8, valkey, calls)


def test_commands_between_databases_are_refused_and_change_nothing(server):
    for words in examples.commands_in(";".join(REFUSED)):
        (reply, *after), (_, *unchanged) = outcomes(server, DB, [words, ["EXISTS", *words[1:]]])
        assert "MODE multi" in reply and after == unchanged, words
