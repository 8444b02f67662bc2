# SPDX-License-Identifier: Apache-2.0
"""HOTKEYS matches Redis 8.8 and the traffic that was sent, and the note of `sennit status` about a
hot shard leads to the key."""
import collections
import contextlib
import json
import random
import re
import threading
import time

import pytest
from redis.crc import key_slot

from cluster import Cluster, free_port, run, wait_until
from redis_servers import Redis
from remedies import remedied, status_problems
from retries import retry_unless
from test_permissions import login, new_user
from wire import Closed, encode, table

MODES = ("raft", "primary", "multi", "paxos")
NET, CPU = "by-net-bytes", "by-cpu-time-us"


def start(c, *options):
    c("HOTKEYS", "STOP")
    assert c("HOTKEYS", "START", "METRICS", 2, "CPU", "NET", *options) == "OK"


def results(c):
    found, = map(table, c("HOTKEYS", "GET"))
    return {name: table(value) if name in (NET, CPU) else value for name, value in found.items()}


def traffic(command, reply):
    return len(encode(*command)) + len(reply)


def create_keyspaces(cluster, shards):
    for mode in MODES:
        assert cluster.ask(cluster[0], "KEYSPACE", "CREATE", mode, "MODE", mode, "SHARDS",
                           shards) == "OK"
    cluster.wait_ready()


@pytest.fixture(scope="module")
def three():
    with Cluster(3) as cluster:
        create_keyspaces(cluster, 1)
        yield cluster


# ---- the comparison with Redis ----

SESSION = """HOTKEYS; HOTKEYS NOSUCH; HOTKEYS STOP; HOTKEYS RESET; HOTKEYS GET; HOTKEYS GET x
    INFO hotkeys; START; START METRICS; START METRICS 1; START OTHER 1 CPU; START METRICS 0 CPU
    START METRICS x CPU; START METRICS 3 CPU NET CPU; START METRICS 2 CPU
    START METRICS 2 CPU CPU; START METRICS 2 NET net; START METRICS 1 OTHER; OPTIONS COUNT
    OPTIONS COUNT 0; OPTIONS COUNT 65; OPTIONS COUNT x; OPTIONS DURATION 0
    OPTIONS DURATION 1000001; OPTIONS SAMPLE 0; OPTIONS SAMPLE 2147483648; OPTIONS SLOTS
    OPTIONS OTHER 1; OPTIONS SLOTS 0 5; OPTIONS SLOTS 16385 5; OPTIONS SLOTS 2 5
    OPTIONS SLOTS 1 16384; OPTIONS SLOTS 1 x; OPTIONS SLOTS 2 5 5; OPTIONS SLOTS 1 5 SLOTS 1 6
    START METRICS 2 CPU OTHER; HOTKEYS GET; START METRICS 0; HOTKEYS RESET; HOTKEYS STOP
    HOTKEYS STOP; OPTIONS COUNT 1 COUNT 5 DURATION 1000000; SET a 0123456789; MSET {b}1 1 {b}22 2
    GET absent; PING; LPUSH a 1; GET a; EVAL return(7) 1 script-key; GET c; HOTKEYS GET
    INFO hotkeys; HOTKEYS STOP; SET a 1; HOTKEYS GET; INFO hotkeys; START METRICS 1 NET SAMPLE 2
    HOTKEYS GET; HOTKEYS STOP; OPTIONS SLOTS 4 15495 3 2 1; SET a 1; SET b 1; HOTKEYS GET
    HOTKEYS STOP; OPTIONS SLOTS 1 3300 SAMPLE 3; SET a 1; HOTKEYS GET; HOTKEYS STOP
    HOTKEYS RESET; HOTKEYS GET; INFO hotkeys; MULTI; HOTKEYS GET; EXEC"""


def without_times(command, reply):
    if command == ["INFO", "hotkeys"]:
        return re.sub(rb"cpu-time:\d+", b"cpu-time:", reply)
    if command != ["HOTKEYS", "GET"] or not isinstance(reply, list):
        return reply
    fields = table(reply[0])
    for name, value in fields.items():
        if name == NET:  # The order of equal figures is not defined.
            fields[name] = value[1::2], table(value)
        elif name.endswith(("-us", "-ms")):
            fields[name] = type(value)
    return len(reply), type(reply[0]), list(fields.items())


@pytest.mark.parametrize("is_cluster", [False, True])
def test_replies_match_redis(make_cluster, is_cluster):
    options = ("--cluster-enabled", "yes", "--cluster-port", free_port()) if is_cluster else ()
    session = SESSION.replace("OPTIONS", "START METRICS 2 NET CPU").replace("START",
                                                                            "HOTKEYS START")
    with Redis("redis-8.8", *options) as redis:
        if is_cluster:
            assert redis.ask("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == "OK"
        server = make_cluster(1, args=() if is_cluster else ("--present", "single"))[0]
        wait_until(lambda: redis.ask("DEL", "a") == server.ask("DEL", "a") == 0)
        for resp in (2, 3):
            with redis.conn(resp) as theirs, server.conn(resp) as ours:
                for command in map(str.split, re.split("[;\n]", session)):
                    assert (without_times(command, ours(*command)) ==
                            without_times(command, theirs(*command))), command

        def describe(target):
            """Returns the arity and the ACL categories of each subcommand."""
            return {row[0]: (row[1], set(row[6]))
                    for row in target.ask("COMMAND", "INFO", "hotkeys")[0][9]}
        assert describe(server) == describe(redis)
        for target in (server, redis):
            assert target.ask("EVAL", "return redis.call('HOTKEYS', 'GET')", 0).startswith(
                "ERR This Redis command is not allowed from script")
            assert {line.split()[0] for line in target.ask("HOTKEYS", "HELP")} > {
                "START", "STOP", "GET", "RESET", "HELP"}


# ---- the figures ----

@pytest.mark.parametrize("mode", MODES)
def test_each_server_measures_the_commands_of_its_clients(three, mode):
    for server in three:
        a, b, c, d = (f"{mode}:{{{server.name}}}{name}" for name in "abcd")
        script = ("EVAL", "return redis.call('STRLEN', KEYS[1])", 1, c)
        large = ("SET", d, "x" * 300_000)  # The server builds the log entry over the arguments.
        with server.conn() as conn:
            def measure():
                start(conn)
                assert conn("SET", a, "12345") == "OK"
                assert conn.transaction(("GET", a), ("SET", b, "1")) == [b"12345", "OK"]
                assert conn.pipeline([script, large]) == [0, "OK"]
                found = results(conn)
                retry_unless(found[NET] == {
                    a: traffic(("SET", a, "12345"), "+OK\r\n")
                    + traffic(("GET", a), "$5\r\n12345\r\n"),
                    b: traffic(("SET", b, "1"), "+OK\r\n"), c: traffic(script, ":0\r\n"),
                    d: traffic(large, "+OK\r\n")}, found)
                return found
            # MODE paxos may execute a command twice while it acquires the hash slot.
            found = wait_until(measure) if mode == "paxos" else measure()
        assert set(found[CPU]) == {a, b, c, d}
        assert found["total-net-bytes"] == sum(found[NET].values())


def test_the_leader_measures_forwarded_commands(three):
    leader = three.wait_leader("raft")
    undeclared = ("EVAL", "for i = 1, 9 do redis.call('GET', 'raft:u') end", 1, "raft:s")
    with leader.conn() as admin:
        start(admin)
        for follower in three.others(leader):
            with follower.conn() as c:
                assert c("SET", "raft:k", "v") == "OK" and c(*undeclared) is None
                assert c.transaction(("SET", "raft:t", "v")) == ["OK"]
        half = traffic(undeclared, "$-1\r\n") // 2
        write = traffic(("SET", "raft:k", "v"), "+OK\r\n")
        assert results(admin)[NET] == {"raft:k": 2 * write, "raft:t": 2 * write,
                                       "raft:s": 2 * half, "raft:u": 2 * half}


def test_a_transaction_over_several_shards_is_measured(three):
    with three[0].conn() as c:
        start(c)
        assert c("MSET", "raft:x", "1", "x", "2") == "OK"
        assert set(results(c)[NET]) == {"raft:x", "x"}


def test_a_request_in_steps_counts_once_and_without_its_pauses(one):
    """The pauses of the large request are filled with scripts in another shard."""
    server = one[0]
    assert server.ask("KEYSPACE", "CREATE", "other", "MODE", "raft", "SHARDS", 1) == "OK"
    one.wait_ready()
    large = [("SET", "first", "1"), ("SADD", "large", *range(40_000))]
    scripts = [("EVAL", "for i = 1, 3e5 do end", 1, "other:k")] * 20
    with server.conn() as c, load(server, scripts):
        n_split = int(server.info()["requests_split"])
        started = time.monotonic()
        start(c)
        assert c.transaction(*large) == ["OK", 40_000]
        found = results(c)
        elapsed_us = 1e6 * (time.monotonic() - started)
    assert int(server.info()["requests_split"]) > n_split
    assert found[NET]["first"] == traffic(large[0], "+OK\r\n")
    assert found[NET]["large"] == traffic(large[1], ":40000\r\n")
    assert found[CPU]["first"] < found[CPU]["large"]
    assert sum(found[CPU].values()) <= elapsed_us  # One thread executes all commands.


def test_many_long_keys_need_little_memory_and_hide_no_hot_key(one):
    rng, sent = random.Random(1), collections.Counter()
    keys = [f"{i}-".ljust(3000, "x") for i in range(4000)] + ["hot".ljust(3000, "x"), "warm"] * 500
    rng.shuffle(keys)
    with one[0].conn() as c:
        start(c, "COUNT", 64)
        for at in range(0, len(keys), 100):
            assert set(c.pipeline([("EXISTS", key) for key in keys[at:at + 100]])) == {0}
        for key in keys:
            name = key if len(key) <= 1024 else f"{key[:1024]}... (1976 more bytes)"
            sent[name] += traffic(("EXISTS", key), ":0\r\n")
        found, total = results(c), sum(sent.values())
        assert c("HOTKEYS", "STOP") == "OK"
        used = int(one[0].info()["used_memory"])
        assert c("HOTKEYS", "RESET") == "OK"
        assert used - int(one[0].info()["used_memory"]) < 4 << 20
    assert found["total-net-bytes"] == total and len(found[NET]) == 64
    assert next(iter(found[NET])) == sent.most_common(1)[0][0]
    assert all(0 <= sent[key] - figure <= total / 1024 for key, figure in found[NET].items())


def test_sample_slots_and_duration(one):
    size = traffic(("EXISTS", "a"), ":0\r\n")
    with one[0].conn() as c:
        start(c, "SAMPLE", 4, "SLOTS", 1, key_slot(b"a"))
        c.pipeline([("EXISTS", "a"), ("EXISTS", "b")] * 1000)
        found = results(c)
        assert found["net-bytes-all-commands-all-slots"] == 2000 * size
        assert found["net-bytes-all-commands-selected-slots"] == 1000 * size
        assert found[NET] == {"a": found["net-bytes-sampled-commands-selected-slots"]}
        assert 125 * size < found[NET]["a"] < 375 * size  # Nine standard deviations
        start(c, "DURATION", 1)
        wait_until(lambda: results(c)["tracking-active"] == 0)
        assert c("EXISTS", "a") == 0
        assert results(c)["collection-duration-ms"] >= 1000 and results(c)[NET] == {}


def test_a_user_sees_only_the_keys_that_it_may_read(one):
    long_key = "mine:" + "x" * 2000
    with one[0].conn() as c:
        start(c, "COUNT", 2)
        c.pipeline([("GET", key) for key in [long_key, "mine:1", *["secret"] * 9]])
    for rules, expected in [
            (("%R~*", "+hotkeys"), {f"{long_key[:1024]}... (981 more bytes)", "secret"}),
            (("%R~mine:*", "%W~secret", "+hotkeys"), {"mine:1"}),
            (("+hotkeys", "(~* +get)"), set())]:
        with login(one[0], new_user(one, *rules)) as c:
            assert set(results(c)[NET]) == expected and set(results(c)[CPU]) <= {
                *expected, *["mine:1"] * ("%R~*" in rules)}
    with login(one[0], new_user(one, "~*", "+@all", "-@admin")) as c:
        assert c("HOTKEYS", "GET").code == "NOPERM"


# ---- the note of `sennit status` ----

@contextlib.contextmanager
def load(server, commands, **options):
    """Repeats a pipeline until the block ends. Yields the commands, which may be changed."""
    done = threading.Event()

    def repeat():
        while not done.is_set():
            with contextlib.suppress(OSError, Closed), server.conn(**options) as c:
                while not done.is_set():
                    c.pipeline(list(commands))
    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield commands
    finally:
        done.set()
        thread.join()


def follow(cluster, note):
    """Does what the note says, and returns the results."""
    command, name, port, then = re.fullmatch(
        r"to find the key, send (.*) to (\S+) at \S+:(\d+), and then (.*)", note["remedy"]).groups()
    server, = [s for s in cluster if (s.name, s.port) == (name, int(port))]
    with server.conn() as c:
        c("HOTKEYS", "STOP")
        assert c(*command.split()) == "OK" and then == "HOTKEYS GET"
        wait_until(lambda: results(c)["total-net-bytes"] > 100_000, 60)
        return results(c)


def skewed_reads(mode):
    return [("GET", f"{mode}:planted")] * 900 + [("GET", f"{mode}:{i}") for i in range(100)]


@pytest.mark.slow
def test_the_note_leads_to_the_key_in_every_mode(make_cluster):
    cluster = make_cluster(3, http=True)
    create_keyspaces(cluster, 4)
    # `default` has one shard, and `even` has no hot one.
    assert cluster[0].ask("KEYSPACE", "CREATE", "even", "MODE", "raft", "SHARDS", 2) == "OK"
    cluster.wait_ready()
    others = [("GET", key) for i in range(500) for key in ("single", f"even:{i}")]
    with load(cluster[1], list(others)) as commands:
        for mode in MODES:
            commands[:] = others + skewed_reads(mode) * 3
            note, = wait_until(lambda: (notes := status_problems(cluster[0], "hot_shard")) and [
                n["subject"] for n in notes] == [mode] and notes, 120, every_s=0.3)
            assert f"{mode}:planted" in list(follow(cluster, note)[NET])[:1]
        with remedied(cluster[0], "hot_shard") as note:
            shard = next(row["shard"] for row in cluster.shard_rows(keyspace=mode)
                         if key_slot(b"paxos:planted") <= int(row["slots"].split("-")[1]))
            assert note["severity"] == "info"
            assert note["text"].startswith(f"shard {shard} of paxos executes ")

            def is_healthy_with_note():
                flags = ("status", "--server", f"127.0.0.1:{cluster[0].port}")
                done, report = run(*flags), json.loads(run(*flags, "--json").stdout)
                return (done.returncode == 0 and done.stdout.startswith("healthy: ")
                        and "note: shard " in done.stdout and report["attention"] == [])
            wait_until(is_healthy_with_note, 60, every_s=0.3)
            commands[:] = others * 9 + [("GET", "paxos:planted")]  # The keyspace is nearly idle.


@pytest.mark.slow
def test_the_note_leads_to_the_key_with_tls_users_and_a_killed_leader(make_cluster):
    cluster = make_cluster(3, tls=True)
    assert cluster[0].ask("KEYSPACE", "CREATE", "raft", "MODE", "raft", "SHARDS", 2) == "OK"
    cluster.wait_ready()
    user = new_user(cluster, "%R~raft:*", "+hotkeys")
    slot = key_slot(b"raft:planted")
    leader, = [s for s in cluster for row in cluster.shard_rows(keyspace="raft")
               if (row["name"], row["role"]) == (s.name, "leader")
               and int(row["slots"].split("-")[0]) <= slot <= int(row["slots"].split("-")[1])]
    survivors = cluster.others(leader)
    commands = [*skewed_reads("raft"), ("SET", "raft:planted", "v"), *[("GET", "secret")] * 20]
    with load(survivors[0], commands):
        with leader.conn() as c:
            start(c)
        leader.kill9()
        note, = wait_until(lambda: status_problems(survivors[1], "hot_shard"), 120, every_s=0.3)
        assert next(iter(follow(cluster, note)[NET])) == "raft:planted"
        server, = [s for s in survivors if f" to {s.name} at " in note["remedy"]]
        with login(server, user) as c:
            found = list(results(c)[NET])
    assert found[0] == "raft:planted" and "secret" not in found
