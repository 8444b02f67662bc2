# SPDX-License-Identifier: Apache-2.0
"""Commands with very many channels, patterns or arguments take many event loop iterations."""
import contextlib
import select

import pytest

from cluster import wait_until
from test_steps import cluster, counters, in_steps  # noqa: F401 (a fixture)
from wire import encode

pytestmark = pytest.mark.slow

N = 40_000
NAMES = [b"{t}%d" % i for i in range(N)]
FIRST, LAST = NAMES[0], NAMES[-1]
LISTINGS = {"": "CHANNELS", "S": "SHARDCHANNELS", "P": "NUMPAT"}


@contextlib.contextmanager
def many_iterations(server, at_least=N // 2000):
    before = counters([server], "loop_iterations")
    yield
    assert counters([server], "loop_iterations") - before >= at_least


def confirmations(command, names, counts):
    return [[command.lower().encode(), name, n] for name, n in zip(names, counts)]


def read(conn, n):
    return [conn.read() for _ in range(n)]


def subscribe(conn, prefix=""):
    conn.send(prefix + "SUBSCRIBE", *NAMES)
    assert read(conn, N) == confirmations(prefix + "SUBSCRIBE", NAMES, range(1, N + 1))


def subscribers(conn, name):
    return conn("PUBSUB", "NUMSUB", name)[1]


def wait_no_subscribers(servers):
    for server in servers:
        for listing in LISTINGS.values():
            wait_until(lambda: not server.ask("PUBSUB", listing))


def interrupt(conn, first_count, *commands):
    """Runs the commands once FIRST has `first_count` subscribers. Returns whether the large command
    had not reached LAST by then, followed by the replies."""
    wait_until(lambda: subscribers(conn, FIRST) == first_count, every_s=0)
    *replies, (_, last_count) = conn.pipeline([*commands, ("PUBSUB", "NUMSUB", LAST)])
    return last_count != first_count, *replies


@pytest.fixture
def server(cluster):  # noqa: F811
    yield cluster[0]
    wait_no_subscribers(cluster)


@pytest.mark.parametrize("prefix", LISTINGS)
def test_subscribe_list_and_unsubscribe(cluster, server, prefix):  # noqa: F811
    def lists_all(lister):
        with lister.conn() as c:
            before = counters([lister], "loop_iterations")
            listed = c("PUBSUB", LISTINGS[prefix])
            is_complete = listed == N if prefix == "P" else sorted(listed) == sorted(NAMES)
            assert not is_complete or counters([lister], "loop_iterations") - before >= N // 10_000
            return is_complete

    command, half = prefix + "UNSUBSCRIBE", N // 2
    with server.conn() as subscriber, cluster[1].conn() as other:
        subscribe(subscriber, prefix)
        assert other(prefix + "SUBSCRIBE", LAST)[2] == 1
        for lister in cluster:
            wait_until(lambda: lists_all(lister))
        subscriber.send(command, b"{t}none", *NAMES[:half])
        assert read(subscriber, half + 1) == confirmations(command, [b"{t}none", *NAMES],
                                                           range(N, half - 1, -1))
        with many_iterations(server, half // 2000):
            subscriber.send(command)
            assert read(subscriber, half) == confirmations(command, NAMES[::-1],
                                                           range(half - 1, -1, -1))


def test_messages_in_the_middle_of_subscribe_follow_the_confirmations(server):
    def attempt():
        wait_no_subscribers([server])
        with server.conn() as subscriber, server.conn() as c:
            subscriber.send("SUBSCRIBE", *NAMES)
            is_in_middle, count = interrupt(c, 1, ("PUBLISH", FIRST, 0))
            assert [count] + [c("PUBLISH", FIRST, i) for i in range(1, 300)] == [1] * 300
            assert read(subscriber, N) == confirmations("SUBSCRIBE", NAMES, range(1, N + 1))
            assert read(subscriber, 300) == [[b"message", FIRST, b"%d" % i] for i in range(300)]
            return is_in_middle
    wait_until(attempt, 120)


def test_a_message_during_the_confirmations_does_not_overtake_them(make_cluster):
    server = make_cluster(1)[0]

    def attempt():
        with server.conn() as subscriber, server.conn() as c:
            info = "CLIENT", "LIST", "ID", subscriber("CLIENT", "ID")
            subscriber.send("SUBSCRIBE", *NAMES)
            wait_until(lambda: b" sub=0 " not in c(*info), every_s=0)
            count, line = c.pipeline([("PUBLISH", FIRST, "x"), info])
            assert read(subscriber, N) == confirmations("SUBSCRIBE", NAMES, range(1, N + 1))
            assert (count, subscriber.read()) == (1, [b"message", FIRST, b"x"])
            assert subscriber("RESET") == "RESET"
            return b" sub=%d " % N not in line
    wait_until(attempt, 120)


def test_a_message_in_the_middle_of_unsubscribe_precedes_the_confirmations(server):
    def attempt():
        with server.conn() as subscriber, server.conn() as c:
            subscribe(subscriber)
            subscriber.send("UNSUBSCRIBE", *NAMES)
            is_in_middle, gone, count = interrupt(c, 0, ("PUBLISH", FIRST, 1), ("PUBLISH", LAST, 2))
            assert gone == 0 and read(subscriber, count) == [[b"message", LAST, b"2"]] * count
            assert read(subscriber, N) == confirmations("UNSUBSCRIBE", NAMES, range(N - 1, -1, -1))
            return is_in_middle
    wait_until(attempt, 120)


@pytest.mark.parametrize("command", ["SUBSCRIBE", "UNSUBSCRIBE"])
def test_a_disconnect_in_the_middle_ends_all_subscriptions(cluster, server, command):  # noqa: F811
    def attempt():
        wait_no_subscribers(cluster)
        with server.conn() as subscriber, server.conn() as c:
            kill = "CLIENT", "KILL", "ID", subscriber("CLIENT", "ID")
            if command == "UNSUBSCRIBE":
                subscribe(subscriber)
            subscriber.send(command, *NAMES)
            is_in_middle, _, killed = interrupt(c, int(command == "SUBSCRIBE"),
                                                ("PUBLISH", FIRST, "held"), kill)
            assert killed == 1
            return is_in_middle
    wait_until(attempt, 120)


def test_messages_skip_a_subscriber_whose_subscriptions_are_being_freed(server):
    def attempt():
        with server.conn() as gone, server.conn() as stays, server.conn() as c:
            wait_no_subscribers([server])
            subscribe(gone)
            assert stays("SUBSCRIBE", FIRST)[2] == 1
            gone.close()
            wait_until(lambda: subscribers(c, LAST) == 0, every_s=0)
            count = c("PUBLISH", FIRST, "x")
            assert stays.read() == [b"message", FIRST, b"x"]
            return count == 2
    wait_until(attempt, 120)


def test_reset_replies_after_the_last_subscription_has_ended(server):
    with server.conn() as c:
        subscribe(c)
        with many_iterations(server):
            assert c.pipeline([("RESET",), ("PUBSUB", "CHANNELS"), ("SUBSCRIBE", FIRST)]) == [
                "RESET", [], [b"subscribe", FIRST, 1]]


def test_a_channel_that_is_denied_in_the_middle_is_not_subscribed(server):
    def attempt():
        wait_no_subscribers([server])
        assert server.ask("ACL", "SETUSER", "u", "on", ">p", "+@all", "allchannels") == "OK"
        with server.conn() as subscriber, server.conn() as c:
            assert subscriber("AUTH", "u", "p") == "OK"
            subscriber.send("SUBSCRIBE", *NAMES, "secret")
            if not interrupt(c, 1, ("ACL", "SETUSER", "u", "resetchannels", "&{t}*"))[0]:
                return False
            assert read(subscriber, N) == confirmations("SUBSCRIBE", NAMES, range(1, N + 1))
            last = subscriber.read()
            if last == [b"subscribe", b"secret", N + 1]:
                # The rule came too late, and LAST had no subscriber because of the disconnect.
                wait_no_subscribers([server])
                return False
            assert last.code == "NOPERM" and subscribers(c, "secret") == 0
            return True
    wait_until(attempt, 120)


def test_subscribe_in_a_transaction(server):
    with server.conn(resp=3) as c:
        c.send_raw(encode("MULTI") + encode("SUBSCRIBE", *NAMES) + encode("UNSUBSCRIBE") +
                   encode("EXEC"))
        assert read(c, 3) == ["OK", "QUEUED", "QUEUED"]
        assert c.read() + read(c, 2 * N - 2) == (
            confirmations("SUBSCRIBE", NAMES, range(1, N + 1)) +
            confirmations("UNSUBSCRIBE", NAMES[::-1], range(N - 1, -1, -1)))


def test_a_long_listing_in_a_transaction(server):
    with server.conn() as subscriber, server.conn() as c:
        subscribe(subscriber)
        listed, pong = c.transaction(("PUBSUB", "CHANNELS"), ("PING",))
        assert sorted(listed) == sorted(NAMES) and pong == "PONG"


def test_numsub_counts_in_steps(server):
    with server.conn() as subscriber, server.conn() as c:
        assert subscriber("SUBSCRIBE", LAST)[2] == 1
        with many_iterations(server):
            assert c("PUBSUB", "NUMSUB", *NAMES) == [
                word for name in NAMES for word in (name, int(name == LAST))]


def test_publish_matches_many_patterns_in_steps(server):
    with server.conn() as subscriber, server.conn() as c:
        subscribe(subscriber, "P")
        with many_iterations(server, 20):
            assert c.pipeline([("PUBLISH", FIRST, i) for i in range(20)]) == [1] * 20
        assert read(subscriber, 20) == [[b"pmessage", FIRST, FIRST, b"%d" % i] for i in range(20)]


def test_a_transaction_counts_its_messages_subscribers_in_steps(cluster, server):  # noqa: F811
    patterns = [b"p%d*" % i for i in range(2000)]
    messages = [("PUBLISH", b"x%d" % i, "m") for i in range(2000)]
    with server.conn() as subscriber, server.conn(timeout=60) as c:
        subscriber.send("PSUBSCRIBE", *patterns)
        assert read(subscriber, len(patterns))[-1][2] == len(patterns)
        for other in cluster:
            wait_until(lambda s=other: s.ask("PUBSUB", "NUMPAT") == len(patterns))
        before = counters(cluster, "requests_split")
        replies = c.transaction(("SET", "k", "v"), *messages, ("PUBLISH", "p0", "last"))
        assert replies == ["OK"] + [0] * len(messages) + [1]
        assert counters(cluster, "requests_split") > before
        assert subscriber.read() == [b"pmessage", b"p0*", b"p0", b"last"]


def test_long_replies_of_a_transaction_without_keys_take_many_iterations(server):
    with server.conn(timeout=60) as c:
        docs = c("COMMAND", "DOCS")
        c.send_raw(encode("MULTI") + encode("COMMAND", "DOCS") * 120)
        assert read(c, 121)[-1] == "QUEUED"
        before = counters([server], "loop_iterations")
        c.send("EXEC")
        assert select.select([c.sock], [], [], 60)[0]
        assert counters([server], "loop_iterations") - before >= 20
        assert c.read() == [docs] * 120


def test_config_get_and_command_getkeys(server):
    with server.conn() as c:
        patterns = "MAXMEM*", "*pass", "maxmemory", "*timeout*"
        command = "CONFIG", "GET", *patterns[:2], *NAMES[:5000], *patterns[2:]
        expected = c("CONFIG", "GET", *patterns)
        assert in_steps([server], lambda: c(*command)) == expected
        assert c.transaction(command, ("CONFIG", "GET", *NAMES[:5000])) == [expected, []]
        assert in_steps([server], lambda: c("COMMAND", "GETKEYS", "DEL", *NAMES)) == NAMES
        (_, flags), = c("COMMAND", "GETKEYSANDFLAGS", "DEL", FIRST)
        assert in_steps([server], lambda: c("COMMAND", "GETKEYSANDFLAGS", "DEL", *NAMES)) == [
            [name, flags] for name in NAMES]
        before = counters([server], "requests_split")
        c.send("CONFIG", "GET", *NAMES)
        wait_until(lambda: counters([server], "requests_split") > before, every_s=0)
    assert in_steps([server], lambda: server.ask(*command)) == expected
