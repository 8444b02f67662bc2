# SPDX-License-Identifier: Apache-2.0
"""CLIENT PAUSE postpones the commands of one server's clients, and nothing else."""
import select
import time

import pytest

import permission_cases
from cluster import wait_until
from redis_servers import Redis
from wire import Conn

LONG_MS = 600000


@pytest.fixture
def leader(three):
    yield three.wait_leader()
    for server in three.servers:
        assert server.ask("CLIENT", "UNPAUSE") == "OK"


def has_reply(conn, within_s=0.0):
    return bool(select.select([conn.sock], [], [], within_s)[0])


def wait_postponed(server, count):
    wait_until(lambda: server.info()["blocked_clients"] == str(count), 10)


@pytest.mark.parametrize("args", ["x", "-1", "1 x", "1.5 WRITE", "0", "0 write", "0 ALL"])
def test_arguments_are_checked_as_in_redis(one, redis_port, args):
    with Conn(redis_port) as redis:
        expected = redis("CLIENT", "PAUSE", *args.split())
    assert one[0].ask("CLIENT", "PAUSE", *args.split()) == expected


def test_a_timeout_that_would_overflow_is_refused(one):
    assert one[0].ask("CLIENT", "PAUSE", 2 ** 63 - 1) == "ERR timeout is out of range"
    assert one[0].info()["paused_actions"] == "none"


def test_a_write_pause_postpones_writes_and_serves_reads(leader):
    writes = [("SET", "w", 1), ("PUBLISH", "ch", "m"), ("EVAL", "return 1", 0),
              ("MSET", "w1", 1, "w2", 2), ("BLPOP", "list", 0), ("FUNCTION", "FLUSH")]
    conns = [leader.conn() for _ in writes]
    with leader.conn() as admin, leader.conn() as multi:
        assert admin("RPUSH", "list", "a") == 1
        assert multi.pipeline([("MULTI",), ("INCR", "n")]) == ["OK", "QUEUED"]
        assert admin("CLIENT", "PAUSE", LONG_MS, "WRITE") == "OK"
        multi.send("EXEC")
        for conn, write in zip(conns, writes):
            conn.send(*write)
        conns[0].send("GET", "w")
        wait_postponed(leader, len(writes) + 1)
        assert admin.transaction(("MGET", "w", "n"), ("LLEN", "list")) == [[None, None], 1]
        assert admin("SET", "too-few-arguments").code == "ERR"
        assert not any(map(has_reply, [multi, *conns]))

        assert admin("CLIENT", "UNPAUSE") == "OK"
        assert [c.read() for c in conns] == ["OK", 0, 1, "OK", [b"list", b"a"], "OK"]
        assert conns[0].read() == b"1" and multi.read() == [1]
    for conn in conns:
        conn.close()


def postponed_calls(server, blocked_clients, calls):
    """Returns those of the calls that a write pause postpones. A call is a list of commands, of
    which only the last is sent during the pause."""
    conns = [server.conn() for _ in calls]
    for conn, call in zip(conns, calls):
        conn.pipeline(call[:-1])
    assert server.ask("CLIENT", "PAUSE", LONG_MS, "WRITE") == "OK"
    for conn, call in zip(conns, calls):
        conn.send(*call[-1])

    def waiting():
        return [call for conn, call in zip(conns, calls) if not has_reply(conn)]

    # A blocking command that was not postponed would time out after a millisecond.
    wait_until(lambda: len(waiting()) == blocked_clients())
    found = waiting()
    for conn in conns:
        conn.close()
    assert server.ask("CLIENT", "UNPAUSE") == "OK"
    return found


def test_a_write_pause_postpones_the_commands_that_redis_postpones(make_cluster):
    sennit = make_cluster(1)[0]
    library = ("#!lua name=lib\nlocal function f() return 1 end redis.register_function('rw', f)\n"
               "redis.register_function{function_name='ro', callback=f, flags={'no-writes'}}")
    scripts = [head + "return 1" for head in
               ("", "#!lua\n", "#!lua flags=no-writes\n", "#!lua flags=allow-oom\n", "#!js\n")]
    rows = {**permission_cases.calls(permission_cases.WITH_KEYS),
            **permission_cases.calls(permission_cases.ON_ALL_KEYS),
            **permission_cases.calls(permission_cases.WITHOUT_KEYS)}
    for name in "shutdown", "failover", "client|unpause", "monitor", "quit", "script|flush":
        del rows[name]
    del rows["save"], rows["sync"]  # They wait for an export, with or without a pause.
    with Redis("redis-8.8") as redis:
        for server in redis, sennit:
            assert server.ask("FUNCTION", "LOAD", library) == b"lib"
            shas = [server.ask("SCRIPT", "LOAD", script) for script in scripts[:-1]]
        runs = [[name + suffix, script, 0] for suffix in ("", "_ro") for name, choices in
                [("eval", scripts), ("evalsha", shas), ("fcall", ["rw", "ro"])]
                for script in choices]
        known = {name.decode() for name in redis.ask("COMMAND", "LIST")}
        calls = [[call] for name, call in rows.items() if name in known] + [[run] for run in runs]
        calls += [[["multi"], call, ["exec"]] for call in
                  runs + [["get", "k"], ["del", "k"], ["publish", "c", "m"], ["pfcount", "k"]]]
        calls += [[["multi"], ["get", "k"]], [["multi"], ["del", "k"]]]
        wanted = postponed_calls(redis, lambda: int(
            redis.ask("INFO", "clients").split(b"blocked_clients:")[1].split()[0]), calls)

    def postponed_here(calls):
        return postponed_calls(sennit, lambda: int(sennit.info()["blocked_clients"]), calls)

    assert postponed_here(calls) == wanted
    own = [[call] for name, call in rows.items() if name not in known and
           name.split("|")[0] in "vget vset vdel lock fence delifeq mirror conflicts".split()]
    own += [[rows[f"keyspace|{name}"]] for name in ("flush", "drop", "list", "info")]
    assert {"|".join(call[0][:2]).removesuffix("|K") for call in postponed_here(own)} == set(
        "vset vdel delifeq lock|acquire lock|release lock|renew keyspace|flush keyspace|drop "
        "lock|attach "
        "mirror|advance mirror|apply mirror|write mirror|store mirror|fence mirror|swapdb "
        "mirror|reset".split())


def test_a_full_pause_ends_by_timeout_or_unpause(leader):
    with leader.conn() as c:
        begin = time.monotonic()
        assert c.pipeline([("CLIENT", "PAUSE", 300), ("PING",)]) == ["OK", "PONG"]
        assert time.monotonic() - begin >= 0.29
        assert c("CLIENT", "PAUSE", LONG_MS, "ALL") == "OK"
        c.send("PING")
        assert not has_reply(c, 0.2)
        assert leader.ask("CLIENT", "UNPAUSE") == "OK"
        assert c.read() == "PONG"


def test_a_shorter_pause_does_not_end_a_longer_one(leader):
    with leader.conn() as c:
        assert c("CLIENT", "PAUSE", LONG_MS, "WRITE") == c("CLIENT", "PAUSE", 0, "WRITE") == "OK"
    info = leader.info()
    assert info["paused_actions"] == "write"
    assert LONG_MS / 2 < int(info["paused_timeout_milliseconds"]) <= LONG_MS


def test_the_write_of_a_client_that_disconnects_is_dropped(leader):
    assert leader.ask("CLIENT", "PAUSE", LONG_MS, "WRITE") == "OK"
    with leader.conn() as c:
        c.send("SET", "dropped", 1)
        wait_postponed(leader, 1)
    wait_postponed(leader, 0)
    assert leader.ask("CLIENT", "UNPAUSE") == "OK"
    assert leader.ask("GET", "dropped") is None


def test_a_paused_leader_replicates_and_stays_leader(three, leader):
    follower = three.others(leader)[0]
    terms = {row["term"] for row in three.shard_rows(follower, "default")}
    assert leader.ask("CLIENT", "PAUSE", LONG_MS, "ALL") == "OK"
    time.sleep(2.5)  # longer than the election timeout
    with follower.conn() as c:
        assert c("SET", "through-follower", 1) == "OK"
        assert c("WAIT", 2, 10000) == 2
    assert {row["term"] for row in three.shard_rows(follower, "default")} == terms


def test_pause_replies_after_running_writes_and_ignores_blocked_clients(make_cluster):
    cluster = make_cluster(3, args=["--request-timeout", "60s", "--hang-timeout", "0"])
    leader = cluster.wait_leader()
    follower = cluster.others(leader)[0]
    with follower.conn() as writer, follower.conn() as worker, follower.conn() as admin:
        worker.send("BLPOP", "empty", 0)
        wait_postponed(follower, 1)
        leader.pause()
        writer.send("SET", "running", 1)
        wait_until(lambda: b"cmd=set" in admin("CLIENT", "LIST"))
        admin.send("CLIENT", "PAUSE", LONG_MS, "WRITE")
        replied_early = has_reply(admin, 0.1) and not has_reply(writer)
        leader.resume()
        assert not replied_early
        assert admin.read() == "OK" and has_reply(writer, 5)
