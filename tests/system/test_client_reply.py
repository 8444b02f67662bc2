# SPDX-License-Identifier: Apache-2.0
"""CLIENT REPLY OFF and SKIP suppress the same replies as in Redis, and no push message."""
import pytest

from cluster import wait_until
from wire import Conn

SEQUENCES = [
    "CLIENT REPLY OFF; SUBSCRIBE a b; PING; PSUBSCRIBE p*; SSUBSCRIBE s; UNSUBSCRIBE a b; "
    "SUNSUBSCRIBE; PUNSUBSCRIBE; UNSUBSCRIBE; PING",
    "CLIENT REPLY SKIP; SUBSCRIBE a; PING; UNSUBSCRIBE; CLIENT REPLY SKIP; UNSUBSCRIBE b; PING",
    "CLIENT REPLY OFF; SUBSCRIBE; SET k 1; UNSUBSCRIBE a; GET k; SUBSCRIBE a; RESET; PING",
    "CLIENT REPLY SKIP; RESET; PING",
]


def replies(port, resp, sequence):
    """Sends the commands in one pipeline and returns all that the server sends for them."""
    commands = [command.split() for command in sequence.split(";")]
    with Conn(port, resp, exact=True) as c:
        for command in [*commands, ["RESET"], ["ECHO", "end"]]:
            c.send(*command)
        return list(iter(c.read, b"end"))


@pytest.mark.parametrize("resp", [2, 3])
@pytest.mark.parametrize("sequence", SEQUENCES, ids=range(len(SEQUENCES)))
def test_replies_are_suppressed_as_in_redis(three, redis_port, resp, sequence):
    expected = replies(redis_port, resp, sequence)
    for server in three.servers:
        assert replies(server.port, resp, sequence) == expected


def test_messages_and_invalidations_arrive_while_replies_are_off(three):
    with three[0].conn(resp=3) as c:
        for command in ("CLIENT REPLY OFF", "CLIENT TRACKING ON", "GET cached", "SUBSCRIBE news"):
            c.send(*command.split())
        assert c.read() == [b"subscribe", b"news", 1]
        assert three[1].ask("PUBLISH", "news", "hello") == 1
        assert c.read() == [b"message", b"news", b"hello"]
        assert three[1].ask("SET", "cached", 1) == "OK"
        assert c.read() == [b"invalidate", [b"cached"]]


def test_a_monitor_gets_no_lines_while_replies_are_off(one, redis_port):
    for port in (redis_port, one[0].port):
        with Conn(port) as monitor, Conn(port) as other:
            assert monitor("MONITOR") == "OK"
            monitor.send("CLIENT", "REPLY", "OFF")
            wait_until(lambda c=other: b"cmd=client|reply" in c("CLIENT", "LIST"))
            assert other("ECHO", "hidden") == b"hidden"
            monitor.send("CLIENT", "REPLY", "ON")
            assert not any("hidden" in line for line in iter(monitor.read, "OK"))
