# SPDX-License-Identifier: Apache-2.0
"""MONITOR shows the commands of scripts, and read-only scripts cannot publish."""
import re

import pytest

from wire import Conn

SCRIPT = "redis.call('set', KEYS[1], 'a\\n') redis.pcall('none') return redis.call('GET', KEYS[1])"
SCRIPT_LINES = ['[0 lua] "set" "k" "a\\n"', '[0 lua] "GET" "k"']


def read_lines(monitor, n):
    """Returns the next lines without their times and client addresses."""
    return [re.sub(r"^[\d.]+ |127\.0\.0\.1:\d+", "", monitor.read()) for _ in range(n)]


def test_a_monitor_shows_the_commands_of_a_script_as_redis_does(one, redis_port):
    shown = []
    for port in (redis_port, one[0].port):
        with Conn(port) as monitor, Conn(port) as c:
            c("FUNCTION", "LOAD", "REPLACE", "#!lua name=l\nredis.register_function('f', "
              "function(keys) return redis.call('INCR', keys[1]) end)")
            c("SELECT", 3)
            c("SET", "k", 1)
            assert monitor("MONITOR") == "OK"
            c.pipeline([("EVAL", SCRIPT, 1, "k"), ("FCALL", "f", 1, "n"), ("PING",)])
            shown.append(read_lines(monitor, 6))
    assert shown[1] == shown[0]
    assert shown[1][2] == '[3 lua] "GET" "k"'


@pytest.mark.parametrize("client_at", range(3))
@pytest.mark.parametrize("monitor_at", range(3))
def test_the_script_may_run_on_any_server(three, monitor_at, client_at):
    with three[monitor_at].conn() as monitor, three[client_at].conn() as c:
        assert monitor("MONITOR") == "OK"
        assert c("EVAL", SCRIPT, 1, "k") == b"a\n"
        if monitor_at == client_at:
            assert '"EVAL"' in monitor.read()
        assert read_lines(monitor, 2) == SCRIPT_LINES
        assert c("EVAL_RO", "return redis.call('TYPE', KEYS[1])", 1, "k") == "string"
        assert read_lines(monitor, 1 + (monitor_at == client_at))[-1] == '[0 lua] "TYPE" "k"'


def test_a_script_in_a_transaction_over_several_shards_is_shown(three):
    assert three[0].ask("KEYSPACE", "CREATE", "other", "MODE", "raft") == "OK"
    three.wait_ready()
    with three[1].conn() as monitor, three[2].conn() as c:
        assert monitor("MONITOR") == "OK"
        assert c.transaction(("SET", "other:k", 1), ("EVAL", SCRIPT, 1, "k")) == ["OK", b"a\n"]
        assert read_lines(monitor, 2) == SCRIPT_LINES


def test_a_flood_of_script_commands_is_counted_instead_of_buffered(three):
    for server in three:
        assert server.ask("CONFIG", "SET", "busy-reply-threshold", "20s") == "OK"
    flood = "for i = 1, 100 do redis.call('SISMEMBER', 'absent', ARGV[1]) end"
    with three[1].conn() as monitor, three[0].conn() as c:
        assert monitor("MONITOR") == "OK"
        assert c("EVAL_RO", flood, 0, "x" * 2**17) is None
        # The limit applies to each event loop iteration, and the script may take several.
        n = 0
        while n < 100:
            omitted = re.search(r"\((\d+) more commands\)\"$", monitor.read())
            n += int(omitted[1]) if omitted else 1
        assert n == 100


@pytest.mark.parametrize("publish", ["PUBLISH", "SPUBLISH"])
def test_read_only_scripts_cannot_publish(one, redis_port, publish):
    body = f"return redis.pcall('{publish}', 'channel', 'message')"
    replies = []
    for port in (redis_port, one[0].port):
        with Conn(port) as c:
            c("FUNCTION", "LOAD", "REPLACE", "#!lua name=p\nredis.register_function{function_name="
              f"'reads', callback=function() {body} end, flags={{'no-writes'}}}}")
            replies.append(c.pipeline([
                ("EVAL", body, 0), ("EVAL_RO", body, 0), ("FCALL", "reads", 0),
                ("FCALL_RO", "reads", 0), ("EVAL", f"#!lua flags=no-writes\n{body}", 0)]))
    assert replies[1] == replies[0]
    assert replies[1][1] == "ERR Write commands are not allowed from read-only scripts."
