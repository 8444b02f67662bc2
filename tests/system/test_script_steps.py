# SPDX-License-Identifier: Apache-2.0
"""A long script is suspended, and holds only its own shard: src/script/execution.h."""
import contextlib
import select

import pytest

from cluster import Cluster, wait_until
from test_script_monitor import read_lines
from test_steps import counters, in_steps
from wire import table

ARGS = ("--request-timeout", "5m", "--busy-reply-threshold", "5m")
KEYSPACES = {"r": "MODE raft", "p": "MODE primary", "m": "MODE multi", "x": "MODE paxos",
             "other": "MODE raft"}
DELAY = "for i = 1, 1e6 do end "
# The script spins unless it has an argument.
SPIN = "redis.call('INCR', KEYS[1]) while not ARGV[1] do end return redis.call('GET', KEYS[1])"
LIBRARY = f"#!lua name=lib\nredis.register_function('spin', function(KEYS, ARGV) {SPIN} end)"


@pytest.fixture(scope="module")
def server():
    with Cluster(1, args=ARGS) as cluster:
        for name, options in KEYSPACES.items():
            assert cluster[0].ask("KEYSPACE", "CREATE", name, *options.split()) == "OK"
        cluster.wait_ready()
        yield cluster[0]


def running_function(server):
    return table(server.ask("FUNCTION", "STATS"))["running_script"]


@contextlib.contextmanager
def suspended(server, *commands):
    """Sends the commands, and yields their connection once the server has suspended one."""
    before = counters([server], "requests_split")
    with server.conn(timeout=120) as c:
        for command in commands:
            c.send(*command)
        wait_until(lambda: counters([server], "requests_split") > before, what="a suspension")
        yield c


@pytest.mark.parametrize("name", ["r", "p", "m", "x"])
def test_other_shards_run_the_same_script_until_it_is_killed(server, name):
    key, other = f"{name}:killed", f"other:{name}"
    with suspended(server, ("EVAL", SPIN, 1, key)) as spinner, server.conn() as waiter:
        waiter.send("GET", key)
        assert server.ask("PING") == "PONG"
        assert server.ask("EVAL", SPIN, 1, other, "end") == b"1"
        assert server.ask("SCRIPT", "FLUSH") == "OK"
        assert server.ask("EVAL", SPIN, 1, other, "end") == b"2"
        assert server.ask("FUNCTION", "KILL").code == "NOTBUSY"
        assert server.ask("SCRIPT", "KILL") == "OK"
        assert spinner.read().startswith("ERR Script killed by user with SCRIPT KILL")
        assert waiter.read() is None
    assert server.ask("SCRIPT", "KILL").code == "NOTBUSY"
    assert server.ask("EVAL", SPIN, 1, key, "end") == b"1"


def test_a_function_outlives_its_library_and_a_kill_undoes_its_transaction(server):
    assert server.ask("FUNCTION", "LOAD", LIBRARY) == b"lib"
    commands = ["MULTI"], ["SET", "r:before", 1], ["FCALL", "spin", 1, "r:f"], ["EXEC"]
    with suspended(server, *commands) as spinner:
        assert server.ask("FCALL", "spin", 1, "other:f", "end") == b"1"
        assert server.ask("FUNCTION", "LOAD", "REPLACE", LIBRARY.replace("INCR", "DECR")) == b"lib"
        assert server.ask("FCALL", "spin", 1, "other:f", "end") == b"0"
        assert server.ask("FUNCTION", "FLUSH") == "OK"
        running = table(running_function(server))
        assert running["command"] == [b"fcall", b"spin"]
        assert server.ask("SCRIPT", "KILL").code == "NOTBUSY"
        assert server.ask("FUNCTION", "KILL") == "OK"
        assert "killed by user with FUNCTION KILL" in [spinner.read() for _ in commands][-1]
    assert server.ask("MGET", "r:before", "r:f") == [None, None]
    assert running_function(server) is None


def test_a_kill_undoes_a_transaction_over_several_shards(server):
    commands = ["MULTI"], ["SET", "p:across", 1], ["EVAL", SPIN, 1, "r:across"], ["EXEC"]
    with suspended(server, *commands) as spinner:
        assert server.ask("SCRIPT", "KILL") == "OK"
        assert "killed by user" in [spinner.read() for _ in commands][-1]
    assert server.ask("GET", "p:across") is server.ask("GET", "r:across") is None


@pytest.mark.parametrize("name", ["r", "p", "m"])
def test_a_long_script_writes_and_publishes_once(server, name):
    script = ("redis.call('INCR', KEYS[1]) redis.call('PUBLISH', 'news', 'first') "
              "for i = 1, 5000 do redis.call('RPUSH', KEYS[2], i) end "
              "return redis.call('PUBLISH', 'news', #redis.call('KEYS', ARGV[1]))")
    keys = f"{name}:once:count", f"{name}:once:list"
    with server.conn() as subscriber, server.conn(timeout=120) as c:
        subscriber("SUBSCRIBE", "news")
        assert in_steps([server], lambda: c("EVAL", script, 2, *keys, f"{name}:once:*")) == 1
        assert c("PUBLISH", "news", "last") == 1
        assert [subscriber.read()[2] for _ in range(3)] == [b"first", b"2", b"last"]
        assert c("GET", keys[0]) == b"1"
        assert c("LRANGE", keys[1], 0, -1) == [b"%d" % i for i in range(1, 5001)]


@pytest.mark.parametrize("key", ["r:k", "m:k"])
def test_monitor_does_not_show_the_abandoned_start_of_a_script(server, key):
    script = f"redis.call('ECHO', 1) {DELAY} redis.call('ECHO', 2)"
    with server.conn() as monitor:
        assert server.ask("EVAL", "return 1", 1, key) == 1
        assert monitor("MONITOR") == "OK"
        assert in_steps([server], lambda: server.ask("EVAL", script, 1, key)) is None
        assert read_lines(monitor, 4)[2:] == ['[0 lua] "ECHO" "1"', '[0 lua] "ECHO" "2"']


def test_a_suspended_script_keeps_the_permissions_of_its_user(server):
    for user in "ann", "bob":
        assert server.ask("ACL", "SETUSER", user, "on", ">pw", f"~*:{user}*", "+@all") == "OK"
    assert server.ask("MSET", "r:ann", 1, "r:bob", 2) == "OK"
    script = DELAY + "return {redis.call('KEYS', 'r:*'), redis.pcall('GET', 'r:bob')}"
    denied = "while redis.pcall('GET', 'r:bob').err do for i = 1, 1e5 do end end"

    def denials():
        return int(server.info()["acl_access_denied_key"])

    with server.conn() as ann, server.conn() as bob:
        assert ann("AUTH", "ann", "pw") == bob("AUTH", "bob", "pw") == "OK"
        keys, error = in_steps([server], lambda: ann("EVAL", script, 1, "r:ann"))
        assert keys == [b"r:ann"] and "ACL failure in script" in error
        assert b"user=ann" in table(server.ask("ACL", "LOG", 1)[0])["client-info"]

        with suspended(server, ("AUTH", "ann", "pw"), ("EVAL", denied, 1, "r:ann")):
            assert bob("EVAL", "return redis.call('INCR', 'other:bob')", 1, "other:bob") == 1
        assert server.ask("ACL", "DELUSER", "ann") == 1
        before = denials()
        wait_until(lambda: denials() > before + 2, what="the script to go on")
        assert server.ask("SCRIPT", "KILL") == "OK"
    assert server.ask("GET", "r:ann") == b"1"


def test_each_script_has_its_own_time_limit(server):
    with suspended(server, ("EVAL", SPIN, 1, "r:limit")) as spinner:
        assert server.ask("CONFIG", "SET", "busy-reply-threshold", 50) == "OK"
        assert "ran for more than 50 ms" in server.ask("EVAL", SPIN, 1, "other:limit")
        assert server.ask("CONFIG", "SET", "busy-reply-threshold", "5m") == "OK"
        assert server.ask("SCRIPT", "KILL") == "OK"
        assert "killed" in spinner.read()
    assert server.ask("GET", "r:limit") is server.ask("GET", "other:limit") is None


@pytest.mark.slow
def test_followers_and_deposed_leaders_suspend_scripts(make_cluster):
    cluster = make_cluster(3, args=ARGS, partitions=True)
    assert cluster[0].ask("KEYSPACE", "CREATE", "a", "MODE", "raft", "READ", "any") == "OK"
    cluster.wait_ready()
    assert cluster[0].ask("FUNCTION", "LOAD", LIBRARY) == b"lib"
    leader, follower = cluster.wait_leader("a"), cluster.followers("a")[0]
    with follower.conn(timeout=120) as c:
        assert c("SET", "a:k", 7) == "OK"
        read = DELAY + "return redis.call('GET', KEYS[1])"

        def is_read_by_follower():  # A new follower forwards reads until it has caught up.
            assert c("EVAL_RO", read, 1, "a:k") == b"7"
            return counters([follower], "requests_split") > 0
        wait_until(is_read_by_follower)
    with suspended(leader, ("FCALL", "spin", 1, "a:k")) as spinner:
        cluster.isolate(leader)
        cluster.wait_leader("a", server=follower, other_than=leader)
        assert follower.ask("FCALL", "spin", 1, "a:k", "end") == b"8"
        wait_until(lambda: running_function(leader) is None, what="the cancellation")
        cluster.heal()

        def has_reply():  # The request fails, or starts again on a leader.
            for server in cluster:
                server.ask("FUNCTION", "KILL")
            return select.select([spinner.sock], [], [], 0)[0]
        wait_until(has_reply)
        assert "nothing was applied" in spinner.read()
    cluster.wait_equal_digests("a")
    assert leader.ask("EVAL_RO", read, 1, "a:k") == b"8"


def test_a_server_exits_cleanly_with_a_suspended_script(make_cluster):
    server = make_cluster(1, args=ARGS)[0]
    assert server.ask("ACL", "SETUSER", "ann", "on", ">pw", "~k", "+@all") == "OK"
    with suspended(server, ("AUTH", "ann", "pw"), ("EVAL", SPIN, 1, "k")):
        assert server.terminate() == 0
