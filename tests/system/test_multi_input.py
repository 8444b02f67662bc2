# SPDX-License-Identifier: Apache-2.0
"""Contexts of something else, rules that fail, too many values, wrong clocks: keyspaces that every
server writes answer clearly, and no data changes.
"""
import time

import pytest

from cluster import Cluster, wait_until
from sites import ARGS, alone, create, let_time_pass, meet
from wire import Error, table, text

POLICIES = {"lww": ("lww",), "siblings": ("siblings",), "crdt": ("crdt",),
            "merge": ("merge", "SCRIPT", "return #values")}


@pytest.fixture(scope="module")
def servers():
    with Cluster(3, args=ARGS, partitions=True) as cluster:
        for name, options in POLICIES.items():
            create(cluster, name, "CONFLICT", *options)
        yield cluster


@pytest.fixture
def three(servers):
    yield servers
    servers.heal()
    meet(servers, POLICIES)


# ---- contexts ----

@pytest.mark.parametrize("keyspace", POLICIES)
def test_a_context_of_something_else_is_refused(three, keyspace):
    a = three[0].conn()
    key = f"{keyspace}:k"
    a.pipeline([("SET", key, "x"), ("SET", f"{keyspace}:other", "x"), ("SET", "siblings:k2", "x")])
    context, _ = before = a("VGET", key)
    strange = [a("VGET", f"{keyspace}:other")[0], a("VGET", "siblings:k2")[0], context[:-2],
               context + b"00", context.replace(b"0", b"1"), b"\xff\x00", "00", "x", " ",
               "0" * 99999]
    for one in strange:
        for command in (("VSET", key, one, "y"), ("VDEL", key, one)):
            assert a(*command) == \
                "ERR invalid context; use a context that VGET returned for this key"
    assert a("VGET", key) == before
    assert a("VSET", key, context, "y") == "OK"


def test_a_context_from_a_server_that_is_cut_off_is_waited_for(three):
    """VV13"""
    a, c = three[0].conn(), three[2].conn()
    alone(three)
    a("SET", "siblings:ahead", "v")
    context, _ = a("VGET", "siblings:ahead")
    assert c("VSET", "siblings:ahead", context, "w").code == "STALE"
    assert c("VDEL", "siblings:ahead", context).code == "STALE"
    assert c("VGET", "siblings:ahead")[1] == []
    c.send("VSET", "siblings:ahead", context, "w")
    three.heal()
    assert c.read() == "OK"
    wait_until(lambda: a("VGET", "siblings:ahead")[1] == [b"w"], 5)


@pytest.mark.slow
def test_there_are_no_more_values_than_clients_that_write(three):
    """VV7, VV8: each reads, and later writes in place of what it has read."""
    clients = [server.conn() for server in three for _ in range(2)]
    contexts = [""] * len(clients)
    most = 0
    for i in range(100):
        for n, client in enumerate(clients):
            assert client("VSET", "siblings:hot", contexts[n], f"{n}.{i}") == "OK"
            contexts[n], values = client("VGET", "siblings:hot")
            most = max(most, len(values))
    assert 1 <= most <= len(clients)


def test_a_key_has_a_hundred_values_from_clients(three):
    """VV14; what comes from other servers is taken all the same, and one VSET settles it."""
    alone(three)
    for server in three:
        with server.conn() as c:
            many = [("VSET", "siblings:many", "", f"{server.name}.{i}") for i in range(101)]
            *answers, last = c.pipeline(many)
            assert answers == ["OK"] * 100
            assert last.startswith("ERR key 'siblings:many' already has 100 concurrent values")
    three.heal()
    meet(three, ["siblings"])
    a = three[0].conn()
    context, values = a("VGET", "siblings:many")
    assert len(values) == 300
    assert a("VSET", "siblings:many", "", "one more").startswith("ERR key 'siblings:many'")
    assert a("VSET", "siblings:many", context, "one") == "OK"
    assert a("VGET", "siblings:many")[1] == [b"one"]


def test_a_counter_has_no_versions(three):
    a = three[0].conn()
    a("INCRBY", "crdt:count", 5)
    context, values = a("VGET", "crdt:count")
    assert values == [b"5"]
    for one in ("", context):
        assert a("VSET", "crdt:count", one, "1").code == "MODE"
        assert a("VDEL", "crdt:count", one).code == "MODE"
    assert a("GET", "crdt:count") == b"5"


def test_what_is_set_aside_is_told(three):
    """S9"""
    a, b = three[0].conn(), three[1].conn()
    a("SET", "lww:lost", "x")
    meet(three, ["lww"])
    alone(three)
    a("APPEND", "lww:lost", "a")
    let_time_pass(three)
    b("APPEND", "lww:lost", "b")
    three.heal()
    meet(three, ["lww"])
    for server in three:
        told = table(next(row for row in server.ask("CONFLICTS", "lww", "COUNT", 100)
                          if b"lww:lost" in row))
        assert (told["kept"], told["aside"]) == ([b"s2", b"xb"], [[b"s1", b"xa"]])


def test_of_a_large_value_the_beginning_is_told(three):
    """Also of one that is on disk only, in pieces."""
    a, b = three[0].conn(), three[1].conn()
    alone(three)
    assert a("SET", "siblings:large", "x" * 1_200_000) == "OK"
    a("KEYSPACE", "DIGEST", "siblings")  # makes a checkpoint
    assert b("SET", "siblings:large", "b") == "OK"
    three.heal()
    meet(three, ["siblings"])
    told = table(next(row for row in a("CONFLICTS", "siblings") if b"siblings:large" in row))
    assert (told["kept"], told["aside"]) == ([b"s2", b"b"], [[b"s1", b"x" * 256]])


def test_what_needs_many_writers_is_refused_elsewhere(three):
    """O7, O8"""
    a = three[0].conn()
    assert a("SET", "plain", "x") == "OK"
    for command in (("VGET", "plain"), ("VSET", "plain", "", "y"), ("VDEL", "plain", "")):
        assert a(*command).code == "MODE"
    for command in (("SWAPDB", 0, 1), ("MOVE", "crdt:k", 1)):
        assert a(*command).code == "MODE"
    for change in (("lww", "CONFLICT", "crdt"), ("crdt", "CONFLICT", "lww")):
        assert a("KEYSPACE", "ALTER", *change).code == "BADPOLICY"


def test_O5_messages_reach_clients_at_all_sites(three):
    """Also those that are sent with a write."""
    listener = three[2].conn()
    assert listener("SUBSCRIBE", "sites") == [b"subscribe", b"sites", 1]
    for server in three:
        with server.conn() as c:
            assert c.transaction(("SET", "crdt:told", "x"), ("PUBLISH", "sites", server.name)) == \
                ["OK", 1]
            assert listener.read() == [b"message", b"sites", server.name.encode()]
    listener.close()


def test_strict_refuses_what_nobody_can_promise(three):
    """CC10"""
    create(three, "strict", "STRICT", "yes")
    a = three[0].conn()
    for command in (("SET", "strict:k", "1", "NX"), ("SETNX", "strict:k", "1"),
                    ("MSETNX", "strict:k", "1"), ("RENAMENX", "strict:k", "strict:l")):
        assert a(*command).startswith("MODE keyspace 'strict' is STRICT")
    assert a("EXISTS", "strict:k") == 0
    assert a("SET", "strict:k", "1") == "OK"


# ---- rules ----

@pytest.mark.parametrize("script, error", [
    ("while true do end", "too many steps"),
    ("local t = {} while true do t[#t + 1] = ('x'):rep(1e6) end", "too many steps"),
    ("local function f() return f() .. 'x' end return f()", "stack overflow"),
    ("error('no')", "no"),
    ("return nil", "must return a string or a number, not nil"),
    ("return values", "must return a string or a number, not table"),
    ("return os.time()", "attempt to index global 'os'"),
    ("return math.random()", "attempt to"),
    ("for k in pairs({[values] = 1}) do return type(k) end", "a table as a key has no order"),
])
def test_a_rule_that_fails_shows_the_latest_value(three, script, error):
    """VV18, VV19: and keeps all of them."""
    a = three[0].conn()
    create(three, "bad", "CONFLICT", "merge", "SCRIPT", script)
    try:
        a.pipeline([("VSET", "bad:k", "", "v1"), ("VSET", "bad:k", "", "v2")])
        assert a("GET", "bad:k") == b"v2"
        assert a("VGET", "bad:k")[1] == [b"v1", b"v2"]
        told = table(a("CONFLICTS", "bad")[0])
        assert told["key"] == b"bad:k" and error in text(told["error"])
    finally:
        assert a("KEYSPACE", "DROP", "bad") == "OK"


def test_a_rule_sees_all_values_and_writes_nothing(three):
    """VV17"""
    alone(three)
    for server in three:
        server.ask("SET", "merge:k", "same")
    three.heal()
    meet(three, ["merge"])
    for server in three:
        assert server.ask("GET", "merge:k") == b"3"
        assert server.ask("VGET", "merge:k")[1] == [b"same"]


@pytest.mark.parametrize("options, why", [
    (("merge",), "requires SCRIPT"),
    (("merge", "SCRIPT", "retur 1"), "can't be run"),
    (("merge", "SCRIPT", "-- " + "x" * 20000), "at most 16384"),
    (("crdt", "SCRIPT", "return 1"), "requires CONFLICT merge"),
    (("none",), "is not known"),
])
def test_a_keyspace_that_can_not_be_is_not_made(three, options, why):
    answer = three[0].ask("KEYSPACE", "CREATE", "not", "MODE", "multi", "CONFLICT", *options)
    assert answer.code == "BADPOLICY" and why in answer
    assert three[0].ask("KEYSPACE", "INFO", "not").code == "NOKEYSPACE"


# ---- clocks ----

@pytest.fixture
def clocked(make_cluster, wall_clock):
    """Three servers, and the clock of the first one."""
    cluster = make_cluster(0, args=["--max-clock-skew", "5s"], partitions=True)
    servers = [cluster.new_server() for _ in range(3)]
    clock = wall_clock(servers[0])
    for server in servers:
        server.start(join=servers[0].advertised if server is not servers[0] else None)
        wait_until(lambda s=server: s.ask("PING") == "PONG", 30)
    cluster.wait_ready()
    for policy in ("lww", "siblings", "crdt"):
        create(cluster, policy, "CONFLICT", policy)
    return cluster, clock


def test_the_later_write_wins_though_a_clock_is_ahead(clocked):
    """Q7: within the bound a clock has no say of its own."""
    cluster, clock = clocked
    clock.jump(3)
    wait_until(lambda: int(cluster[0].info()["clock_offset_ms"]) > 2000, 10)
    alone(cluster)
    assert cluster[0].ask("SET", "lww:k", "a") == "OK"
    time.sleep(0.1)
    assert cluster[1].ask("SET", "lww:k", "b") == "OK"
    cluster.heal()
    meet(cluster, ["lww"])
    assert [server.ask("GET", "lww:k") for server in cluster] == [b"b"] * 3


@pytest.mark.slow
@pytest.mark.parametrize("offset_s", [7200, -7200, -int(time.time())], ids=["+2h", "-2h", "1970"])
@pytest.mark.long_except("+2h")
def test_a_server_with_a_wrong_clock_leaves_lww_to_others(clocked, offset_s):
    """Q1, Q3, Q4, MP10"""
    cluster, clock = clocked
    wrong, right = cluster[0].conn(), cluster[1].conn()
    wrong.pipeline([("SET", "lww:k", "a"), ("SET", "lww:short", "a", "EX", "60")])

    clock.jump(offset_s)
    assert wrong("SET", "crdt:k", "a") == "OK"
    wait_until(lambda: isinstance(wrong("SET", "lww:k", "b"), Error), 10)
    cluster[0].kill9()
    cluster.restart(cluster[0])
    wrong = cluster[0].conn()
    wait_until(lambda: isinstance(wrong("SET", "lww:k", "b"), Error), 10)
    for command in (("SET", "lww:k", "b"), ("DEL", "lww:k"), ("INCR", "lww:n"),
                    ("EXPIRE", "lww:k", "1")):
        assert wrong(*command).code == "CLOCKSKEW"
    assert wrong("TTL", "lww:short") > 50
    assert wrong("SET", "siblings:k", "a") == wrong("SET", "crdt:k", "b") == "OK"
    assert wrong("INCR", "crdt:n") == 1
    meet(cluster, ["siblings", "crdt"])
    assert right("SET", "lww:k", "c") == right("SET", "crdt:k", "c") == "OK"
    wait_until(lambda: [c("GET", key) for c in (wrong, right) for key in ("lww:k", "crdt:k")] ==
               [b"c"] * 4, 5)

    clock.jump(-offset_s)
    wait_until(lambda: wrong("SET", "lww:k", "d") == "OK", 10)
    wait_until(lambda: right("GET", "lww:k") == b"d", 5)
