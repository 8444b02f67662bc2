# SPDX-License-Identifier: Apache-2.0
"""No glob pattern holds the event loop. With plain backtracking, each command here would take
minutes, and exceed the timeout of the connection."""
import random

import pytest

from cluster import wait_until
from test_permissions import login, new_user, scan
from wire import Error

LONG = 65000
NAMES = [b"%03d" % i + b"a" * LONG for i in range(40)] + [b"a" * LONG + b"b"]
PATTERNS = {
    "literal": b"*" + b"a" * 32000 + b"b",
    "inside": b"*" + b"a?" * 16000 + b"b*",
    "classes": b"*" + b"[^b]" * 32000 + b"b*",
    "long class": b"*[" + b"b" * 2_000_000 + b"]*",
    "stars": b"*" * 2_000_000 + b"b",
}


@pytest.fixture(scope="module")
def server(one):
    with one[0].conn() as c:
        c.pipeline([("SET", name, 1) for name in NAMES] + [("SADD", "set", *NAMES)])
    return one[0]


@pytest.mark.parametrize("kind", PATTERNS)
def test_every_command_with_a_pattern(server, kind):
    pattern, match = PATTERNS[kind], NAMES[-1:]
    with server.conn() as c, server.conn() as subscriber:
        assert c("KEYS", pattern) == scan(c, "MATCH", pattern, "COUNT", 1000) == match
        assert c.transaction(("KEYS", pattern)) == [match]
        cursor, members = c("SSCAN", "set", 0, "MATCH", pattern, "COUNT", 1000)
        while cursor != b"0":
            cursor, more = c("SSCAN", "set", cursor, "MATCH", pattern, "COUNT", 1000)
            members += more
        assert members == match
        for command in (("CONFIG", "GET"), ("COMMAND", "LIST", "FILTERBY", "PATTERN"),
                        ("FUNCTION", "LIST", "LIBRARYNAME")):
            assert not isinstance(c(*command, pattern), Error)
        subscriber("PSUBSCRIBE", pattern)
        assert c.pipeline([("PUBLISH", name, 1) for name in NAMES]) == [0] * 40 + [1]
        assert subscriber.read()[1:3] == [pattern, NAMES[-1]]
    with server.conn() as c, server.conn() as subscriber:
        subscriber.pipeline([("SUBSCRIBE", name) for name in NAMES])
        assert c("PUBSUB", "CHANNELS", pattern) == match


def test_the_patterns_of_a_user(one, server):
    rules = [b"~*" + b"a?" * (2000 - i) + b"b*" for i in range(15)]
    with login(server, new_user(one, "+keys", *rules)) as c:
        assert c("KEYS", "*") == NAMES[-1:]


def test_a_scan_returns_early_if_matching_is_expensive(make_cluster):
    rng = random.Random(1)
    names = [bytes(rng.choices(b"ab", (47, 1), k=LONG)) for _ in range(4)]
    pattern = b"*" + bytes(rng.choices(b"?a", (47, 1), k=32000)) + b"*"
    with make_cluster(1)[0].conn() as c:
        c.pipeline([("SET", name, 1) for name in names] + [("SADD", "set", *names)])
        assert c("SSCAN", "set", 0, "MATCH", pattern, "COUNT", 1000)[0] != b"0"
        assert c("SCAN", 0, "MATCH", pattern, "COUNT", 1000)[0] != b"0"
        assert c("KEYS", pattern) == [] and c.transaction(("KEYS", pattern)) == [[]]


def scattered(rng, choices, length):
    """Every position of such a text fails at another element of such a pattern. One match of
    32,000 elements against LONG bytes takes most of an event loop iteration's budget."""
    return bytes(rng.choices(choices, (47, 1), k=length))


def iterations(server):
    return int(server.info()["loop_iterations"])


def test_publish_yields_between_patterns_and_keeps_the_order(make_cluster):
    rng = random.Random(2)
    name = scattered(rng, b"ab", LONG)
    patterns = [b"*" + scattered(rng, b"?a", 32000) + b"x*" for _ in range(24)] + [b"*?"]
    servers = make_cluster(2)
    with servers[0].conn() as c, servers[1].conn() as subscriber:
        subscriber.pipeline([("PSUBSCRIBE", pattern) for pattern in patterns])
        wait_until(lambda: c("PUBSUB", "NUMPAT") == len(patterns))
        before = iterations(servers[0])
        assert c.pipeline([("PUBLISH", name, 1), ("PUBLISH", "short", 2)]) == [1, 1]
        assert iterations(servers[0]) - before >= 10
        assert subscriber.read()[1:] == [b"*?", name, b"1"]
        assert subscriber.read()[1:] == [b"*?", b"short", b"2"]


def test_pubsub_channels_yields_between_channels(server):
    rng = random.Random(3)
    names = [scattered(rng, b"ab", LONG) for _ in range(24)] + [b"a" * LONG + b"x"]
    pattern = b"*" + scattered(rng, b"?a", 32000) + b"x*"
    with server.conn() as c, server.conn() as subscriber:
        subscriber.pipeline([("SUBSCRIBE", name) for name in names])
        before = iterations(server)
        assert c("PUBSUB", "CHANNELS", pattern) == names[-1:]
        assert iterations(server) - before >= 10
        assert c.transaction(("PUBSUB", "CHANNELS", pattern)) == [names[-1:]]


def test_scans_and_pipelines_count_the_patterns_of_a_user(make_cluster):
    cluster = make_cluster(1)
    rules = [b"~*aaaaaaaa?aaaaaaaaaaaa%04d*" % i for i in range(1900)]
    names = [b"a" * 1000 + b"x%d" % i for i in range(20)] + [b"a" * 1000 + b"0950"]
    with cluster[0].conn() as c:
        c.pipeline([("SET", name, 1) for name in names])
    with login(cluster[0], new_user(cluster, "+keys", "+scan", "+get", *rules)) as c:
        assert c("SCAN", 0, "COUNT", 1000)[0] != b"0"
        assert c("KEYS", "*") == names[-1:]
        before = iterations(cluster[0])
        assert c.pipeline([("GET", names[-1])] * 200) == [b"1"] * 200
        assert iterations(cluster[0]) - before >= 10
