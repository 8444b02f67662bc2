# SPDX-License-Identifier: Apache-2.0
"""CLIENT TRACKING: a client's cache follows the writes through all servers."""
import re

import pytest

from cluster import wait_until
from test_events import MODES, cluster_of_all_modes
from wire import Conn


@pytest.fixture(scope="module")
def modes():
    yield from cluster_of_all_modes()


class Cache:
    """A connection that keeps what it has read until that is invalidated."""

    def __init__(self, server, *options):
        self.conn = server.conn(resp=3)
        self.values = {}
        self.told = []
        assert self("CLIENT", "TRACKING", "ON", *options) == "OK"

    def __call__(self, *args):
        self.conn.send(*args)
        while isinstance(reply := self.conn.read(), list) and reply[0] == b"invalidate":
            self.told += reply[1] or []
            for key in reply[1] or list(self.values):
                self.values.pop(key, None)
        return reply

    def get(self, key, command="GET"):
        self("PING")
        if key not in self.values:
            self.values[key] = self(command, key)
        return self.values[key]


def all_see(caches, key, value):
    wait_until(lambda: all(cache.get(key) == value for cache in caches), every_s=0.001)


@pytest.mark.parametrize("name", MODES)
def test_caches_follow_writes_deadlines_and_flushes(modes, name):
    key = name.encode() + b":cached"
    caches = [Cache(s, *options) for s in modes.servers for options in ([], ["BCAST"])]
    for number in range(9):
        assert modes[number % 3].ask("SET", key, number) == "OK"
        all_see(caches, key, b"%d" % number)
    assert all(key in cache.told for cache in caches)
    assert modes[0].ask("KEYSPACE", "FLUSH", name) == "OK"
    all_see(caches, key, None)
    modes[1].ask("SET", key, "short")
    all_see(caches, key, b"short")
    modes[1].ask("PEXPIRE", key, 100)
    all_see(caches, key, None)


def test_so_they_do_for_collections_that_every_server_writes(modes):
    cache = Cache(modes[0], "BCAST")
    for server in modes.servers:
        key = b"m:" + server.name.encode()
        server.ask("SADD", key, 1)
        wait_until(lambda: cache("PING") and key in cache.told)


def test_noloop_spares_the_writer_wherever_it_is(modes):
    for server in modes.servers:
        for options in ([], ["BCAST", "PREFIX", "own"]):
            cache = Cache(server, "NOLOOP", *options)
            cache("MGET", "own1", "own2")
            cache("SET", "own1", 1)
            modes[0].ask("SET", "own2", 1)
            modes[0].ask("SET", "own1", 2)
            wait_until(lambda: cache("PING") and len(cache.told) >= 2)
            assert cache.told == [b"own2", b"own1"]


def test_a_server_that_falls_silent_empties_caches_and_keys_still_expire(modes):
    cache = Cache(modes[0])
    modes[2].ask("SET", "m:any", 1)
    all_see([cache], b"m:any", b"1")
    modes[2].pause()
    try:
        wait_until(lambda: cache("PING") and not cache.values)
        cache("SET", "m:lapses", 1, "PX", 300)
        if cache.get(b"m:lapses") is not None:  # no site can forget it now
            wait_until(lambda: cache("PING") and b"m:lapses" in cache.told)
    finally:
        modes[2].resume()


def transcript(port, resp, lines):
    """All that the client and its target read after each line; one with > is another client's."""
    with Conn(port, resp) as c, Conn(port) as target, Conn(port) as other:
        other("FLUSHALL")
        number = target("CLIENT", "ID")
        target("SUBSCRIBE", "__redis__:invalidate")
        for line in lines.split(";"):
            commands = [cmd.replace("ID", str(number)).split() for cmd in line.split(",")]
            if commands[0][0] == ">":
                other(*commands[0][1:])
            else:
                for cmd in commands:
                    c.send(*cmd)
            got = []
            for conn in (c, c, target):
                conn.send("PING")
                while (reply := conn.read()) not in ("PONG", [b"pong", b""]):
                    got.append("ID" if "GETREDIR" in line and reply == number else reply)
            yield line, got


STORIES = [
    "T ON; GET a; > SET b 1; > SET a 1; > SET a 2; HGET h f; > HSET h f 1 g 2; EXISTS i;"
    "> RENAME h i; MULTI, GET a, EXEC; > DEL a; GET b; > FLUSHALL; GET a; T OFF; > SET a 1",
    "T ON REDIRECT ID; CLIENT GETREDIR; GET a; > SET a 1; GET a; > FLUSHALL; GET a; RESET;"
    "CLIENT GETREDIR; > SET a 1",
    "T ON BCAST PREFIX a PREFIX bb; > SET a1 1; > SET b 1; > SET bb 1; T ON BCAST PREFIX c;"
    "> SET c 1; CLIENT TRACKINGINFO; T ON BCAST PREFIX b; T ON BCAST PREFIX d PREFIX de; T ON",
    "T ON OPTIN NOLOOP; GET a; CLIENT CACHING YES, CLIENT TRACKINGINFO, GET b, GET c;"
    "CLIENT CACHING YES, MULTI, GET d, GET e, EXEC, GET f; > MSET a 1 b 1 c 1 d 1 e 1 f 1;"
    "CLIENT CACHING NO; CLIENT CACHING X; T ON OPTOUT",
    "T ON OPTOUT; CLIENT CACHING NO, GET a, GET b; > MSET a 1 b 1; CLIENT CACHING YES",
    "T; T X; T ON X; T ON PREFIX; T ON PREFIX a; T ON OPTIN OPTOUT; T ON BCAST OPTIN;"
    "T ON REDIRECT x; T ON REDIRECT 999999; T ON REDIRECT ID REDIRECT ID; CLIENT CACHING YES;"
    "CLIENT TRACKINGINFO; T ON BCAST; CLIENT TRACKINGINFO; CLIENT GETREDIR",
]


@pytest.mark.parametrize("resp", [2, 3])
@pytest.mark.parametrize("story", range(len(STORIES)))
def test_replies_and_invalidations_are_those_of_redis(one, redis_port, resp, story):
    lines = re.sub(r"\bT\b", "CLIENT TRACKING", STORIES[story])
    assert list(transcript(one[0].port, resp, lines)) == list(transcript(redis_port, resp, lines))


def test_a_client_is_told_that_its_target_has_gone(one):
    with one[0].conn(resp=3) as c:
        with one[0].conn() as target:
            number = target("CLIENT", "ID")
            assert c("CLIENT", "TRACKING", "ON", "REDIRECT", number) == "OK"
        wait_until(lambda: b"broken_redirect" in c("CLIENT", "TRACKINGINFO")[b"flags"])
        c("GET", "a")
        one[0].ask("SET", "a", 1)
        assert c.read() == [b"tracking-redir-broken", number]


def test_the_table_and_the_prefixes_are_bounded(one):
    keys = [b"bounded%d" % i for i in range(30)]
    cache = Cache(one[0])
    assert cache("CONFIG", "SET", "tracking-table-max-keys", 10) == "OK"
    for key in keys:
        cache.get(key)
    cache("CONFIG", "SET", "tracking-table-max-keys", 1000000)
    assert list(cache.values) == keys[20:]
    cache("CLIENT", "TRACKING", "OFF")
    wait_until(lambda: int(one[0].info()["tracking_total_keys"]) == 0)
    assert "8 KB" in cache("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "p" * 9000)
