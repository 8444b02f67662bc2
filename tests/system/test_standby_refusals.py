# SPDX-License-Identifier: Apache-2.0
"""A standby follows, and can be promoted, although its target differs from the source."""
import os

import pytest

from cluster import run, wait_until
from live_migration import Fault, Link, address
from mirror_process import Mirror, dump, kill_mirror_before, run_mirror, shards, wait_equal
from test_standby import keyspace, promote, wait_arrived


@pytest.fixture
def pair(make_cluster):
    return make_cluster(1)[0], make_cluster(1)[0]


def test_an_ack_that_the_target_cannot_satisfy(pair):
    a, b = pair
    keyspace(a, "CREATE", "o", "MODE", "primary", "SHARDS", 2)
    keyspace(b, "CREATE", "o", "MODE", "primary", "SHARDS", 2, "ACK", 1, "MIRROR", "yes")
    with Mirror(a, b, "--all") as mirror:
        mirror.wait_for("following the source", 2)
        keyspace(a, "FLUSH", "o")
        assert a.ask("MSET", "o:a", 1, "o:b", 2, "o:c", 3, "o:d", 4) == "OK"
        wait_arrived(a, b)
        promote(b)
    assert b.ask("GET", "o:a") == b"1" and b.ask("SET", "o:a", 2).code == "NOQUORUM"
    keyspace(b, "ALTER", "o", "ACK", "async")
    assert b.ask("INCR", "o:a") == 2


@pytest.mark.long
def test_a_target_with_ack_all_loses_a_server(make_cluster):
    a, target = make_cluster(1)[0], make_cluster(3)
    b = target[0]
    keyspace(a, "CREATE", "o", "MODE", "primary", "ACK", "all")
    with Mirror(a, b, "--all") as mirror:
        mirror.wait_for("following the source", 2)
        target[2].kill9()
        wait_arrived(a, b, "o:marker")
        promote(b)
    assert dump(b, "o") == dump(a, "o")


def test_a_promotion_skips_a_keyspace_that_the_target_refuses(pair):
    a, b = pair
    with Mirror(a, b, "--all") as mirror:
        mirror.wait_for("following the source")
        wait_arrived(a, b)
        keyspace(b, "CREATE", "ours", "MODE", "raft", "DATABASE", 3)
        keyspace(a, "CREATE", "theirs", "MODE", "raft", "DATABASE", 3)
        assert mirror.wait() == 1
    assert "without keyspace theirs" in promote(b)
    assert b.ask("APPEND", "marker", "x") == 9


def test_proto_max_bulk_len_does_not_limit_the_mirror(make_cluster):
    a, b = (make_cluster(1, args=["--proto-max-bulk-len", "1mb"])[0] for _ in range(2))
    keyspace(a, "CREATE", "o", "MODE", "raft")
    with Mirror(a, b, "o") as mirror:
        mirror.wait_for("following the source")
        assert a.ask("SET", "o:large", os.urandom(1 << 20)) == "OK"
        wait_arrived(a, b, "o:marker")
    assert dump(b, "o") == dump(a, "o")


@pytest.mark.long
def test_the_largest_string_arrives_in_mode_multi(pair):
    a, b = pair
    keyspace(a, "CREATE", "x", "MODE", "multi")
    with b.conn(timeout=300) as c:
        assert c("CLIENT", "IMPORT", "ON") == "OK"
        assert "maximum allowed size" in c("SET", "k", bytes((512 << 20) + 1))
    with a.conn(timeout=300) as c, b.conn(timeout=300) as copy, Mirror(a, b, "x"):
        assert c("SET", "x:large", bytes(512 << 20)) == "OK"
        wait_until(lambda: copy("STRLEN", "x:large") == 512 << 20, 600, "the string", 0.5)


def test_a_promotion_of_many_keyspaces(make_cluster):
    b = make_cluster(1)[0]
    names = [f"k{i}" for i in range(6)]
    for name, mode in zip(names, ["raft", "multi", "paxos"] * 2):
        keyspace(b, "CREATE", name, "MODE", mode, "MIRROR", "yes")
    assert promote(b).count("promoted") == len(names)
    assert [b.ask("INCR", name + ":n") for name in names] == [1] * len(names)


# ---- renames between two shards of the target ----

def create_with_other_shards(a, b):
    """Returns two key prefixes that only the target has in different shards."""
    keyspace(a, "CREATE", "o", "MODE", "raft")
    keyspace(b, "CREATE", "o", "MODE", "raft", "SHARDS", 2, "MIRROR", "yes")
    return [shard["name"] for shard in shards(b, "o")]


def test_a_refused_rename_is_copied_in_pieces(pair):
    a, b = pair
    old, new = create_with_other_shards(a, b)
    assert b.ask("ACL", "SETUSER", "default", "-rename") == "OK"
    members = [word for i in range(3000) for word in (i, f"{i:0400}")]
    with a.conn() as c, Link(b) as link, Mirror(a, link, "o") as mirror:
        c.pipeline([("ZADD", old + "z", *members), ("EXPIRE", old + "z", 900),
                    ("RPUSH", old + "l", *range(300)), ("LPOP", old + "l", 5),
                    ("XADD", old + "x", "*", "f", 1), ("XGROUP", "CREATE", old + "x", "g", 0)])
        wait_arrived(a, b, "o:marker")
        link.watch = Fault(b"%0400d" % 2000, "before")
        c.pipeline([("RENAME", old + suffix, new + suffix) for suffix in "zlx"] +
                   [("LSET", new + "l", 7, "x"), ("ZREMRANGEBYRANK", new + "z", 10, 2000)])
        wait_arrived(a, b, "o:marker")
        assert link.watch.has_struck and mirror.process.poll() is None
    assert dump(b, "o") == dump(a, "o")


@pytest.mark.long
def test_a_promotion_finishes_a_rename_above_256_mb(pair):
    a, b = pair
    old, new = create_with_other_shards(a, b)
    value = os.urandom(1 << 20)
    with a.conn(timeout=300) as c, Mirror(a, b, "o"):
        for _ in range(260):
            c("RPUSH", old, value)
        wait_until(lambda: b.ask("LLEN", old) == 260, 300, "the mirror has caught up")
    assert a.ask("RENAME", old, new) == "OK"
    kill_mirror_before(b"\r\nRENAME\r\n", a, b, "o")
    done = run("mirror", "--to", address(b), "--promote", timeout=300)
    assert done.returncode == 0 and "finishing the last cut" in done.stdout, done.stderr
    assert (b.ask("EXISTS", old), b.ask("LLEN", new), b.ask("LINDEX", new, -1)) == (0, 260, value)


# ---- regions ----

def pages(server, name):
    return b"".join(server.ask("MIRROR", "LOAD", f"{name}:{{{n}}}journal/default")
                    for n in range(1, 5))


@pytest.mark.parametrize("ending", ["promote", pytest.param("resume", marks=pytest.mark.long)])
def test_a_journal_keeps_keys_in_their_regions(make_cluster, ending):
    a, b = make_cluster(1)[0], make_cluster(1, regions=["eu"])[0]
    modes = {"o": "raft", "m": "multi"}
    for name, mode in modes.items():
        keyspace(a, "CREATE", name, "MODE", mode)
        keyspace(b, "CREATE", name, "MODE", mode, "REGIONS", "eu:1", "MIRROR", "yes")
    with Mirror(a, b, "--all") as mirror:
        mirror.wait_for("following the source", 3)
        wait_arrived(a, b)
    for prefix, word in (("o:", b"first"), ("m:", b"other"), ("", b"plain")):
        assert a.ask("MSET", *(w for i in range(8) for w in (f"{prefix}{i}", word * 20000))) == "OK"
    kill_mirror_before(b"LOAD\r\n$26\r\ndefault:{1}journal", a, b, "--all", "--replace")
    home, regional = pages(b, "default"), pages(b, "o")
    assert b"plain" in home and b"first" not in home and b"other" not in home
    assert b"first" in regional and b"other" in regional
    if ending == "promote":
        assert "finishing the last cut" in promote(b)
    else:
        assert "switched over" in run_mirror(a, b, "--all", "--switch", code=0)
    assert all(dump(b, name) == dump(a, name) for name in modes)
    assert pages(b, "default") == pages(b, "o") == b""


# ---- a drill during a comparison ----

@pytest.mark.parametrize("was_mirror", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_write_during_the_search_for_a_difference_is_undone(pair, was_mirror):
    a, b = pair
    for server in pair:
        keyspace(server, "CREATE", "o", "MODE", "raft")
    assert a.ask("SET", "o:1", "same") == "OK"
    if was_mirror:
        with Mirror(a, b, "o") as mirror:
            mirror.wait_for("following the source")
        promote(b)
    assert b.ask("SET", "o:1", "same") == "OK"
    keyspace(b, "ALTER", "o", "MIRROR", "yes")
    replies = []

    def drill(data, _):
        if b"EXACTHASH" in data and not replies:
            replies.extend([b.ask("KEYSPACE", "ALTER", "o", "MIRROR", "no"),
                            b.ask("SET", "o:1", "drill"),
                            b.ask("KEYSPACE", "ALTER", "o", "MIRROR", "yes")])
    with Link(a) as link:
        link.watch = drill
        with Mirror(link, b, "o", "--replace") as mirror:
            wait_until(lambda: replies == ["OK"] * 3, 60, "the drill")
            mirror.wait_for("following the source")
            assert b.ask("GET", "o:1") == b"same"
            wait_equal(a, b, "o")
