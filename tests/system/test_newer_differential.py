# SPDX-License-Identifier: Apache-2.0
"""The commands and options of Redis 8 and Valkey 9 give the same replies, events and data here."""
import itertools
import random
import time

import pytest

import permission_cases
from cluster import SENNIT, Cluster, wait_until
from redis_servers import Redis
from releases import level_4
from test_events import sorted_events
from test_upgrade import level_of
from wire import Error, table

REDIS, VALKEY = "redis-8.8", "valkey-9.1"
FAR_MS = (int(time.time()) + 86400) * 1000
VALUES = ["v", "", "get", "keepttl", "ifne", b"\xf0\x0f\xaa", "abcdefgh" * 40]
DIGESTS = ["f7042be43fb80714", "F7042BE43FB80714", "2d06800538d394c2", "0" * 16]
POLICIES = [[], ["KEEPREF"], ["DELREF"], ["ACKED"], ["acked"]]
KEYSPACES = {"raft": "MODE raft", "primary": "MODE primary", "wide": "MODE raft SHARDS 4",
             "multi": "MODE multi", "paxos": "MODE paxos"}


def string_command(r, keys, release):
    k, v = r.choice(keys), r.choice(VALUES)
    some = r.choices(keys, k=r.randint(1, 3))
    ttl = r.choice([[], [], ["KEEPTTL"], ["PXAT", FAR_MS + r.randrange(9)],
                    ["EXAT", FAR_MS // 1000], ["EX", 0], ["PX", "x"], ["GET"]])
    condition = r.choice([["IFEQ", r.choice(VALUES)], ["IFNE", r.choice(VALUES)],
                          ["IFDEQ", r.choice(DIGESTS)], ["IFDNE", r.choice(DIGESTS)]])
    pairs = [x for key in some for x in (key, r.choice(VALUES))]
    msetex = ["MSETEX", len(some), *pairs, *r.choice([[], ["NX"], ["XX"], ["NX", "XX"]]), *ttl]
    choices = [msetex, msetex, ["SET", k, v], ["DEL", k], ["PEXPIRETIME", k], ["MGET", *keys],
               ["SADD", k, 1]]
    if release == VALKEY:
        return r.choice(choices + [["DELIFEQ", k, v]] * 3)
    operator = r.choice(["DIFF", "diff1", "ANDOR", "ONE"])
    return r.choice(choices + [
        ["SET", k, v, *condition, *ttl], ["SET", k, v, *condition, *ttl], ["DIGEST", k],
        ["DELEX", k, *condition], ["DELEX", k, *condition], ["BITOP", operator, k, *some],
        ["BITOP", operator, k, *some, r.choice(keys)],
        r.choice([["DELEX", k], ["DELEX", k, "IFEQ"], ["DELEX", k, "NX", "x"],
                  ["DELEX", k, "IFDEQ", "short"], ["SET", k, v, "IFDNE", "short"],
                  ["SET", k, v, "IFEQ", v, "IFNE", v], ["MSETEX", r.choice([0, "x", 9]), k, v]])])


def stream_command(r, keys, counter):
    k, group, policy = r.choice(keys[:2]), r.choice("gh"), r.choice(POLICIES)
    newest = next(counter) // 4
    ids = [max(0, newest - r.randrange(25)) for _ in range(r.randint(1, 5))]
    options = r.choice([[*policy, "IDS", len(ids), *ids]] * 8 + [
        ["IDS", len(ids), *ids, *policy], ["IDS", r.choice([0, "x", 7]), *ids],
        ["IDS", 2, ids[0], "bad"], ["ACKED", "DELREF", "IDS", 1, 1]])
    trim = r.choice([["MAXLEN", r.randrange(9)], ["MINID", "=", ids[0]]])
    return r.choice([["XADD", k, newest, "f", 1]] * 6 + [
        ["XADD", k, *policy, *trim, newest, "f", 2], ["XTRIM", k, *trim, *policy],
        ["XGROUP", "CREATE", k, group, 0], ["XREADGROUP", "GROUP", group, "c", "STREAMS", k, ">"],
        ["XREADGROUP", "GROUP", group, "c", "COUNT", 2, "STREAMS", k, ">"],
        ["XACK", k, group, *ids], ["XDELEX", k, *options], ["XACKDEL", k, group, *options],
        ["XACKDEL", k, group, *options], ["XRANGE", k, "-", "+"], ["XPENDING", k, group]])


def wrapped(r, command, keys, may_script):
    """Returns the command alone, in a transaction, or in a script."""
    script = "return redis.pcall(unpack(ARGV))"
    return r.choice([[command]] * 6 + [[["MULTI"], command, ["EXEC"]]] +
                    [[["EVAL", script, len(keys), *keys, *command]]] * may_script)


@pytest.fixture(scope="module")
def sennit():
    with Cluster(1) as cluster:
        for name, policy in KEYSPACES.items():
            assert cluster[0].ask("KEYSPACE", "CREATE", name, *policy.split()) == "OK"
            cluster.wait_writes(cluster[0], f"{name}:ready")
        yield cluster[0]


@pytest.fixture(scope="module")
def others():
    with Redis(REDIS) as redis, Redis(VALKEY) as valkey:
        yield {REDIS: redis, VALKEY: valkey}


def assert_same_replies(theirs, ours, commands, resp=2):
    with theirs.conn(resp) as a, ours.conn(resp, timeout=60) as b:
        for number, pair in enumerate(zip(a.pipeline(commands), b.pipeline(commands))):
            assert pair[0] == pair[1], f"number {number}: {commands[number]}"


def keys_in(keyspace, test):
    tag = "" if keyspace == "wide" else "{t}"
    return [f"{keyspace}:{tag}{test}{i}" for i in range(4)]


@pytest.mark.parametrize("keyspace", KEYSPACES)
@pytest.mark.parametrize("release", [REDIS, VALKEY])
def test_string_commands_in_every_mode(sennit, others, release, keyspace):
    r, keys = random.Random(keyspace), keys_in(keyspace, release)
    commands = [c for _ in range(500 if release == REDIS else 150)
                for c in wrapped(r, string_command(r, keys, release), keys, keyspace != "wide")]
    assert_same_replies(others[release], sennit, commands)


@pytest.mark.parametrize("keyspace", ["raft", "primary"])
def test_stream_commands(sennit, others, keyspace):
    r, keys, counter = random.Random(keyspace), keys_in(keyspace, "s"), itertools.count(4)
    commands = [c for _ in range(2000)
                for c in wrapped(r, stream_command(r, keys, counter), keys, True)]
    assert_same_replies(others[REDIS], sennit, commands)
    for key in keys[:2]:
        a, b = (table(server.ask("XINFO", "STREAM", key)) for server in (others[REDIS], sennit))
        for field in "length", "entries-added", "max-deleted-entry-id", "first-entry":
            assert a[field] == b[field]


@pytest.mark.parametrize("keyspace", ["raft", "wide"])
def test_keyspace_events(sennit, others, keyspace):
    r, keys, counter = random.Random(keyspace), keys_in(keyspace, "e"), itertools.count(4)
    for release in REDIS, VALKEY:
        commands = [string_command(r, keys, release) for _ in range(150)]
        commands += [["DEL", *keys]]
        commands += [stream_command(r, keys, counter) for _ in range(400 * (release == REDIS))]
        wanted, found = (sorted_events(s.port, commands, keys) for s in (others[release], sennit))
        assert found == wanted


def test_digest_and_bitop_read_long_values(sennit, others):
    r = random.Random(1)
    commands = [["SET", f"long{i}", r.randbytes(n)] for i, n in enumerate([70000, 200000, 3])]
    commands += [["SETRANGE", "long1", 300000, "in chunks"], ["DIGEST", "long0"]]
    for operator, sources in itertools.product(["DIFF", "DIFF1", "ANDOR", "ONE"], ["012", "120"]):
        commands += [["BITOP", operator, "long", *("long" + i for i in sources)],
                     ["DIGEST", "long"]]
    assert_same_replies(others[REDIS], sennit, commands)


def test_approximate_trimming_removes_only_acknowledged_entries(sennit):
    with sennit.conn() as c:
        c.pipeline([("XADD", "capped", i, "f", i) for i in range(1, 351)])
        c("XGROUP", "CREATE", "capped", "g", 0)
        c("XREADGROUP", "GROUP", "g", "c", "STREAMS", "capped", ">")
        c("XACK", "capped", "g", *range(2, 351, 2))
        assert c("XTRIM", "capped", "MAXLEN", "~", 200, "LIMIT", 100, "ACKED") == 100
        kept = [int(entry[0][:-2]) for entry in c("XRANGE", "capped", "-", "+")]
        assert kept == [i for i in range(1, 351) if i % 2 or i > 200]
        assert c("XTRIM", "capped", "MAXLEN", "~", 150, "DELREF") == 100
        assert c("XPENDING", "capped", "g")[0] == 75


def test_getkeysandflags_of_every_command(sennit, others):
    calls = list(permission_cases.calls(permission_cases.WITH_KEYS).values())
    calls += map(str.split, ["set K v get", "set K v ifne x", "delex K ifeq v", "msetex 9 K v",
                             "bitfield K get u8 0", "bitfield K set u8 0 1", "eval x 0", "sort K",
                             "get", "ping"])
    known = {name.decode().lower() for name in others[REDIS].ask("COMMAND", "LIST")}
    # In Redis, PFCOUNT stores the count in the key, and the flags of XREADGROUP omit its writes.
    commands = [["COMMAND", "GETKEYSANDFLAGS", *call] for call in calls
                if call[0] in known and call[0] not in ("pfcount", "xreadgroup")]
    with others[REDIS].conn() as a, sennit.conn() as b:
        pairs = zip(commands, a.pipeline(commands), b.pipeline(commands))
        assert not "\n".join(str(pair) for pair in pairs if pair[1] != pair[2])


@pytest.mark.parametrize("resp", [2, 3])
def test_scripts_of_valkey(sennit, others, resp):
    library = ("#!lua name=lib\nlocal level = server.LOG_DEBUG\n"
               "server.register_function('f', function(k) return server.call('INCR', k[1]) end)\n"
               "local server = 7\nredis.register_function('own', function() return server end)")
    scripts = ["return server == redis", "return server.call('ECHO', 'x')",
               "return {type(server.SERVER_NAME), type(server.VALKEY_VERSION),"
               " type(server.VALKEY_VERSION_NUM)}",
               "local server = 'own' return {server, redis.call('PING')}",
               "local function server() return 1 end return server()",
               "return {big_number = '123456789012345678901234567890'}",
               "return {{big_number = '\\r\\n12'}, {big_number = 1}, 3}",
               "return {{verbatim_string = {format = 'txt', string = 'a\\r\\nb'}}, 1}",
               "return {{verbatim_string = {format = 'txt'}}, {verbatim_string = {string = 's'}}}"]
    commands = [["FUNCTION", "LOAD", "REPLACE", library], ["FCALL", "f", 1, f"n{resp}"],
                ["FCALL", "own", 0], *(["EVAL", script, 0] for script in scripts)]
    assert_same_replies(others[VALKEY], sennit, commands, resp)


def test_a_script_that_declares_writes_does_not_start_while_memory_is_full(make_cluster):
    library = ("#!lua name=lib\nlocal function f() return 1 end\n"
               "redis.register_function('plain', f)\n"
               "redis.register_function{function_name='oom', callback=f, flags={'allow-oom'}}\n"
               "redis.register_function{function_name='ro', callback=f, flags={'no-writes'}}")
    heads = ["", "#!lua\n", "#!lua flags=allow-oom\n", "#!lua flags=no-writes\n"]
    commands = [["EVAL", head + body, 1, "k"] for head in heads
                for body in ["return 1", "return redis.call('DEL', KEYS[1])"]]
    commands += [["FCALL", name, 0] for name in ("plain", "oom", "ro")]
    results = []
    with Redis(REDIS) as redis:
        for server, limit in [(redis, "CONFIG SET maxmemory 1mb"),
                              (make_cluster(1)[0], "KEYSPACE ALTER default MAXMEMORY 1mb")]:
            assert server.ask("FUNCTION", "LOAD", library) == b"lib"
            assert server.ask("SET", "large", "x" * (3 << 20)) == "OK"
            assert server.ask(*limit.split()) == "OK"
            wait_until(lambda: server.ask("SET", "other", 1) != "OK")
            replies = [server.ask(*command) for command in commands]
            results.append([r.code if isinstance(r, Error) else r for r in replies])
    assert results[0] == results[1] and results[0].count("OOM") == 3


@pytest.mark.long
def test_the_commands_wait_for_the_end_of_a_rolling_upgrade(make_cluster):
    cluster = make_cluster(3, binary=level_4())
    commands = [c.split() for c in [
        "MSETEX 2 a 1 b 2", "DELEX c", "DELIFEQ c 1", "DIGEST a", "SET a 1 IFNE 2", "BITOP ONE d a",
        "XADD s ACKED MAXLEN 1 * f v", "XTRIM s MAXLEN = 1 DELREF", "XDELEX s IDS 1 1",
        "XACKDEL s g IDS 1 1", "JSON.SET j $ 1", "JSON.MGET j a $", "ACL SETUSER u +@JSON"]]
    for server in cluster:
        server.terminate()
        server.binary = SENNIT
        cluster.restart(server)
        cluster.wait_writes(server)
        if server is cluster[0]:
            for command in commands:
                assert "until all servers run a version" in server.ask(*command), command
            assert server.ask("SET", "a", "ifne", "IFEQ", "ifne") is None
            assert isinstance(server.ask("XADD", "s", "MAXLEN", 1, "*", "acked", 1), bytes)
    wait_until(lambda: all(level_of(cluster, s) == 6 for s in cluster))
    for server, command in itertools.product(cluster, commands):
        assert not isinstance(server.ask(*command), Error), command
