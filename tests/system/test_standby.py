# SPDX-License-Identifier: Apache-2.0
"""`sennit mirror` applies whole cuts: --all, --promote, --switch, the journal and old cursors."""
import contextlib
import os
import random
import re
import threading

import pytest

import releases
from cluster import SENNIT, run, wait_until
from live_migration import Fault, Link, address
from mirror_process import Mirror, dump, fields, kill_mirror_before, run_mirror, shards, wait_equal
from wire import Closed

LIBRARY = "#!lua name=%s\nredis.register_function('%s', function() return 7 end)"
ACCOUNTS = [f"{name}:{i}" for name in ("bank", "till") for i in range(12)]


@pytest.fixture
def pair(make_cluster):
    return make_cluster(1)[0], make_cluster(1)[0]


def keyspace(server, *words):
    assert server.ask("KEYSPACE", *words) == "OK"


def info(server, name):
    return fields(server.ask("KEYSPACE", "INFO", name))


def promote(target, *names, code=0):
    done = run("mirror", "--to", address(target), "--promote", *names)
    assert done.returncode == code, done.stderr
    return done.stdout + done.stderr


def wait_arrived(source, target, key="marker"):
    """Waits until the target has every write that the source has acknowledged."""
    value = os.urandom(8)
    assert source.ask("SET", key, value) == "OK"
    wait_until(lambda: target.ask("GET", key) == value, 60, "the mirror has caught up")


def balance(server):
    return sum(int(value or 0) for value in server.ask("MGET", *ACCOUNTS))


@contextlib.contextmanager
def transfers(server):
    done = threading.Event()

    def transfer():
        with contextlib.suppress(OSError, Closed), server.conn() as c:
            while not done.wait(0.002):
                amount, (a, b) = random.randrange(1, 1000), random.sample(ACCOUNTS, 2)
                c.transaction(("DECRBY", a, amount), ("INCRBY", b, amount))
    threads = [threading.Thread(target=transfer, daemon=True) for _ in range(3)]
    for thread in threads:
        thread.start()
    yield
    done.set()
    for thread in threads:
        thread.join(60)


@pytest.mark.slow
def test_readers_and_a_promotion_see_whole_transactions(pair):
    a, b = pair
    keyspace(a, "CREATE", "bank", "MODE", "raft", "SHARDS", 4)
    keyspace(a, "CREATE", "till", "MODE", "primary")
    keyspace(b, "CREATE", "bank", "MODE", "raft", "SHARDS", 3, "MIRROR", "yes")
    with transfers(a), Mirror(a, b, "bank", "till") as mirror:
        mirror.wait_for("following the source", 2)
        for _ in range(4):
            seen = set()
            while len(seen) < 5:
                seen.add(tuple(b.ask("MGET", *ACCOUNTS)))
                assert balance(b) == 0 and mirror.process.poll() is None
            mirror.kill()
            assert balance(b) == 0
            mirror.start()
        a.kill9()
        assert "bank: promoted with the source's writes before 20" in promote(b)
    assert balance(b) == 0 and b.ask("INCR", "till:new") == 1 and info(b, "bank")["shards"] == 3
    assert "nothing to promote" in promote(b)


def test_all_repeats_the_catalog_and_switches_over(pair):
    a, b = pair
    keyspace(a, "ALTER", "default", "MAXMEMORY", "100mb", "EVICT", "lru")
    assert a.ask("MSET", "moved:1", 1, "stays", 2) == "OK"
    assert a.ask("FUNCTION", "LOAD", LIBRARY % ("old", "f")) == b"old"
    assert a.ask("ACL", "SETUSER", "gone", "on") == "OK"
    with Mirror(a, b, "--all") as mirror:
        mirror.wait_for("following the source")
        keyspace(a, "CREATE", "moved", "MODE", "raft", "ADOPT")
        keyspace(a, "CREATE", "brief", "MODE", "raft")
        assert a.ask("MSET", "brief:1", 1, "moved:2", 2) == "OK"
        wait_arrived(a, b)
        mirror.kill()
        keyspace(a, "DROP", "brief")
        keyspace(a, "ALTER", "default", "EVICT", "none")
        with a.conn() as c:
            c.pipeline([("SET", "brief:2", 2), ("FUNCTION", "DELETE", "old"),
                        ("FUNCTION", "LOAD", LIBRARY % ("new", "f")), ("ACL", "DELUSER", "gone"),
                        ("ACL", "SETUSER", "bob", "on", ">secret"), ("SELECT", 3), ("SET", "k", 3),
                        ("SWAPDB", 3, 4)])
        mirror.start()
        wait_arrived(a, b)
        keyspace(b, "CREATE", "extra", "MODE", "raft")
        assert "differ in the keyspace 'extra'" in run_mirror(a, b, "--all", "--switch", code=1)
        keyspace(b, "DROP", "extra")
        assert "switched over" in run_mirror(a, b, "--all", "--switch", code=0)
        assert mirror.wait() == 0 and mirror.text.count("snapshot") == 1
    assert sorted(b.ask("KEYSPACE", "LIST")) == [b"db3", b"default", b"moved"]
    assert b.ask("MGET", "moved:1", "moved:2", "brief:1", "brief:2") == [b"1", b"2", None, b"2"]
    assert info(b, "default")["maxmemory"] == 100 << 20 and "evict" not in info(b, "default")
    assert b.ask("FCALL", "f", 0) == 7 and b.ask("ACL", "USERS") == [b"bob", b"default"]
    with b.conn() as c:
        assert c.pipeline([("SELECT", 4), ("INCR", "k")])[1] == 4
    assert a.ask("SET", "moved:3", 1).code == "READONLY"


def test_all_stops_at_a_key_of_a_keyspace_that_only_the_target_has(pair):
    a, b = pair
    keyspace(b, "CREATE", "local", "MODE", "raft")
    assert a.ask("SET", "local:1", "source") == b.ask("SET", "local:1", "target") == "OK"
    assert "stopped:" in run_mirror(a, b, "--all", code=1)
    assert b.ask("GET", "local:1") == b"target"


def test_a_switchover_keeps_locks_and_request_ids(pair):
    a, b = pair
    keyspace(a, "CREATE", "jobs", "MODE", "raft", "SHARDS", 2)
    keyspace(b, "CREATE", "jobs", "MODE", "raft", "SHARDS", 3, "MIRROR", "yes")
    once = [("CLIENT", "REQUEST", "payment-1"), ("INCR", "jobs:paid")]
    early = a.ask("LOCK", "ACQUIRE", "jobs:early", 600000)
    with Mirror(a, b, "jobs") as mirror, a.conn() as c:
        mirror.wait_for("following the source")
        late = c("LOCK", "ACQUIRE", "jobs:late", 600000)
        assert c.pipeline(once) == ["OK", 1]
        assert "switched over" in run_mirror(a, b, "jobs", "--switch", code=0)
    with b.conn() as c:
        assert [c("LOCK", "ACQUIRE", name, 1000) for name in ("jobs:early", "jobs:late")] == [
            None, None]
        assert c("LOCK", "RELEASE", "jobs:early", early) in (1, "OK")
        assert c("LOCK", "ACQUIRE", "jobs:early", 1000) > late
        assert c.pipeline(once) == ["OK", 1]


def test_an_adopted_keyspace_passes_on_request_ids_without_other_keys_replies(pair):
    a, b = pair
    old, new = ([("CLIENT", "REQUEST", name), ("INCR", "o:n")] for name in ("old", "new"))
    with a.conn(timeout=60) as c:
        c.pipeline([("SET", "k", "secret"), ("CLIENT", "REQUEST", "k"), ("GETDEL", "k"), *old])
        assert c("KEYSPACE", "CREATE", "o", "MODE", "raft", "ADOPT") == "OK"
        assert c.pipeline(old + new) == ["OK", 1, "OK", 2]
        stream = c("KEYSPACE", "FEED", "o")[0] + b":full"
        for start in ("0", "1-0"):
            assert "secret" not in repr(c("XREAD", "STREAMS", stream, start))
    assert "switched over" in run_mirror(a, b, "o", "--switch", code=0)
    with b.conn() as c:
        assert c.pipeline(old)[1].code == "DONE" and c.pipeline(new) == ["OK", 2]
        assert c("GET", "o:n") == b"2"


@pytest.mark.parametrize("mode", ["multi", "paxos"])
def test_leaderless_modes_are_mirrored_and_switched_over(pair, mode):
    a, b = pair
    keyspace(a, "CREATE", "x", "MODE", mode, "SHARDS", 2)
    with a.conn() as c:
        c.pipeline([("SET", f"x:{i}", i) for i in range(20)] + [("SADD", "x:set", 1, 2)])
        with Mirror(a, b, "x") as mirror:
            mirror.wait_for("following the source")
            assert dump(b, "x") == dump(a, "x")
            assert c("KEYSPACE", "FLUSH", "x") == "OK"
            c.pipeline([("HSET", "x:h", "f", 1), ("INCR", "x:n"), ("SET", "x:1", 1, "EX", 900)])
            assert "switched over" in run_mirror(a, b, "x", "--switch", code=0)
    assert dump(b, "x") == dump(a, "x") and b.ask("INCR", "x:n") == 2


def test_flushes_and_renames_that_do_not_fit_the_shards(pair):
    a, b = pair
    keyspace(a, "CREATE", "o", "MODE", "raft", "SHARDS", 2)
    keyspace(b, "CREATE", "o", "MODE", "raft", "SHARDS", 3, "MIRROR", "yes")
    with Mirror(a, b, "o") as mirror, a.conn() as c:
        mirror.wait_for("following the source")
        c.pipeline([("SET", f"o:{i}", i) for i in range(50)])
        assert c("KEYSPACE", "FLUSH", "o") == "OK"
        c.pipeline([("RPUSH", "o:0", *range(300)), ("LPOP", "o:0", 5), ("LPUSH", "o:0", "a")])
        for i in range(12):
            c.pipeline([("RENAME", f"o:{i}", f"o:{i + 1}"), ("LSET", f"o:{i + 1}", i, "x"),
                        ("LPUSH", f"o:{i + 1}", i)])
        wait_equal(a, b, "o")


@pytest.mark.long
def test_a_promotion_finishes_a_committed_journal(make_cluster):
    a, b = (make_cluster(1, args=["--memory", "128mb"])[0] for _ in range(2))
    keyspace(a, "CREATE", "o", "MODE", "raft")
    value = os.urandom(1 << 20) * 30
    with Link(b) as link, Mirror(a, link, "o") as mirror:
        mirror.wait_for("following the source")
        link.watch = Fault(b"LOAD\r\n$14\r\no:{3}journal/o", "before", lambda: mirror)
        assert a.ask("SET", "o:large", value, "EX", 900) == "OK"
        mirror.wait()
    assert "--promote" in b.ask("KEYSPACE", "ALTER", "o", "MIRROR", "no")
    assert "finishing the last cut" in promote(b)
    assert b.ask("GET", "o:large") == value and b.ask("TTL", "o:large") > 0
    assert b.ask("MIRROR", "LOAD", "o:{1}journal/o") == b""


@pytest.mark.long
def test_a_promotion_that_finishes_a_journal_reports_one_time(pair):
    a, b = pair
    keyspace(a, "CREATE", "idle", "MODE", "raft")
    keyspace(a, "CREATE", "x", "MODE", "multi")
    with Link(b) as link, Mirror(a, link, "--all") as mirror:
        mirror.wait_for("following the source", 3)
        link.watch = Fault(b"MIRROR\r\n$5\r\nWRITE", "before", lambda: mirror)
        assert a.ask("SET", "x:1", 1) == "OK"
        mirror.wait()
    output = promote(b)
    times = re.findall(r"writes before (\S+)", output)
    assert "finishing the last cut" in output and times == [times[0]] * 3, output
    assert b.ask("GET", "x:1") == b"1"


def test_the_old_keys_stay_promotable_during_a_new_snapshot(pair):
    a, b = pair
    keyspace(a, "CREATE", "o", "MODE", "raft")
    with Mirror(a, b, "o") as mirror:
        mirror.wait_for("following the source")
        wait_arrived(a, b, "o:old")
    before = dump(b, "o")
    assert a.ask("MSET", *(w for i in range(90) for w in (f"o:{i}", "x" * 100000))) == "OK"
    kill_mirror_before(b"o:{3}journal/o", a, b, "o", "--replace")
    assert dump(b, "o") == before and shards(b, "o")[0]["state"] == "following"
    assert "promoted" in promote(b, "o")
    assert dump(b, "o") == before and b.ask("MIRROR", "LOAD", "o:{1}journal/o") == b""

    # Keys may have expired in between, so the positions no longer count.
    keyspace(b, "ALTER", "o", "MIRROR", "yes")
    assert "--resnapshot" in run_mirror(a, b, "o", code=1)
    assert "already been promoted" in run_mirror(a, b, "o", "--switch", code=1)
    assert "switched over" in run_mirror(a, b, "o", "--switch", "--resnapshot", code=0)
    assert dump(b, "o") == dump(a, "o")


def test_the_cursors_of_version_0_3_are_continued(pair):
    a, b = pair
    keyspace(a, "CREATE", "o", "MODE", "raft", "SHARDS", 2)
    keyspace(b, "CREATE", "o", "MODE", "raft", "SHARDS", 2, "MIRROR", "yes")
    once = [("CLIENT", "REQUEST", "payment-1"), ("INCR", "o:paid")]
    with a.conn() as source, b.conn() as target:
        assert target("CLIENT", "IMPORT", "ON") == "OK"
        source.pipeline([("RPUSH", f"o:{i}", 1) for i in range(8)] + once)
        held, released = (source("LOCK", "ACQUIRE", name, 600000) for name in ("o:held", "o:free"))
        for stream, shard in zip(source("KEYSPACE", "FEED", "o"), shards(b, "o")):
            entries = source("XREAD", "STREAMS", stream + b":raw", 0)[0][1]
            assert target("MIRROR", "APPLY", shard["name"], "", stream + b":raw " + entries[-1][0],
                          b"".join(entry[1][1] for entry in entries)) == "OK"
        source.pipeline([("RPUSH", f"o:{i}", 2) for i in range(8)])
        assert source("LOCK", "RELEASE", "o:free", released) in (1, "OK")
    assert "snapshot" not in run_mirror(a, b, "o", "--switch", code=0)
    assert dump(b, "o") == dump(a, "o")
    with b.conn() as c:
        assert c("LOCK", "RENEW", "o:held", held, 1000) == "OK"
        assert c("LOCK", "ACQUIRE", "o:free", 1000) > released and c.pipeline(once) == ["OK", 1]


@pytest.mark.long
def test_a_mirror_continues_across_the_upgrade_of_both_sides(make_cluster):
    clusters = [make_cluster(1, binary=releases.level_4()) for _ in range(2)]
    a, b = (cluster[0] for cluster in clusters)
    keyspace(a, "CREATE", "bank", "MODE", "raft", "SHARDS", 3)
    keyspace(a, "CREATE", "till", "MODE", "raft")
    assert "feature level 5" in run_mirror(a, b, "--all", code=1)
    with transfers(a), Mirror(a, b, "bank", "till") as mirror:
        mirror.wait_for("following the source", 2)
        wait_arrived(a, b, "bank:marker")
        mirror.kill()
        wait_until(lambda: dump(a, "bank") != dump(b, "bank"))
    for cluster in clusters:
        cluster[0].kill9()
        cluster[0].binary = SENNIT
        cluster.restart(cluster[0])
        wait_until(lambda: isinstance(cluster[0].ask("KEYSPACE", "FEED", "*"), list), 60)
    output = run_mirror(a, b, "bank", "till", "--switch", code=0)
    assert "snapshot" not in output and "below feature level" not in output
    assert balance(b) == 0 and dump(b, "bank") == dump(a, "bank")


@pytest.mark.long
def test_a_switchover_below_feature_level_5_is_undone_or_completed(make_cluster):
    a, b = (make_cluster(1, binary=releases.level_4())[0] for _ in range(2))
    keyspace(a, "CREATE", "bank", "MODE", "raft", "SHARDS", 3)
    keyspace(a, "CREATE", "till", "MODE", "raft")
    command = ["bank", "till", "--switch"]

    def stop_target(data, is_request):
        if is_request and b"till\r\n$6\r\nMIRROR\r\n$3\r\nyes" in data:
            b.kill9()
    with Link(a) as link:
        link.watch = stop_target
        output = run_mirror(link, b, *command, "--timeout", 2, code=1)
    assert "timed out" in output and "below feature level 5" in output
    assert a.ask("SET", "bank:k", 1) == a.ask("SET", "till:k", 1) == "OK"
    b.start()
    wait_until(lambda: b.ask("SET", "bank:k", 2).code == "READONLY")
    with transfers(a):
        kill_mirror_before(b"till\r\n$6\r\nMIRROR\r\n$2\r\nno", a, b, *command)
    assert a.ask("SET", "bank:k", 2).code == b.ask("SET", "till:k", 2).code == "READONLY"
    assert run_mirror(a, b, *command, code=0).count("switched over") == 2
    assert balance(b) == 0 and all(dump(a, name) == dump(b, name) for name in ("bank", "till"))
    assert b.ask("INCR", "bank:k") == b.ask("INCR", "till:k") == 2


def test_records_are_compared_and_their_names_are_checked(make_cluster):
    with make_cluster(1)[0].conn() as c:
        name, value = "default:{0}test", os.urandom(20000)
        assert c("MIRROR", "STORE", name, value).startswith("ERR only an import")
        assert c("CLIENT", "IMPORT", "ON") == "OK"
        assert c("MIRROR", "STORE", name, value, "") == "OK" and c("MIRROR", "LOAD", name) == value
        for old in ("", b"?" + value[:8]):
            assert "not the expected" in c("MIRROR", "STORE", name, "x", old)
        assert c("MIRROR", "STORE", name, "x", value[:9]) == "OK"
        assert c("MIRROR", "LOAD", name) == b"x" and c("DBSIZE") == 0
        for bad in ("", "default:", "default:{}x", "other:{0}", "default:{0}" + "x" * 200):
            assert "record's name" in c("MIRROR", "LOAD", bad)


@pytest.mark.long
@pytest.mark.parametrize("ending", ["switch", "promote"])
def test_a_busy_mirror_of_all_modes_ends_at_a_cut(make_cluster, ending):
    source, target = make_cluster(3), make_cluster(3)
    a, b, names = source[0], target[0], ("bank", "till", "multi", "paxos")
    for name, mode in zip(names, ("raft", "raft", "multi", "paxos")):
        keyspace(a, "CREATE", name, "MODE", mode, "SHARDS", 2)
    done = threading.Event()

    def count():
        with contextlib.suppress(OSError, Closed), a.conn() as c:
            while not done.wait(0.005):
                c.pipeline([("INCR", f"{name}:n") for name in names[2:]])
    counter = threading.Thread(target=count, daemon=True)
    with transfers(a), Mirror(a, b, "--all") as mirror:
        counter.start()
        mirror.wait_for("following the source", 5)
        for victim in (target[1], target[2], source[1]):
            victim.kill9()
            wait_until(lambda: a.ask("SET", "alive", 1) == "OK", 60)
            wait_arrived(a, b)
            (source if victim is source[1] else target).restart(victim)
            source.wait_ready()
            target.wait_ready()
        if ending == "switch":
            assert "switched over" in run_mirror(a, b, "--all", "--switch", code=0)
        else:
            promote(b)
        assert mirror.wait() == 0 and mirror.text.count("snapshot") == 5
        done.set()
    counter.join(60)
    for name in names if ending == "switch" else ():
        wait_until(lambda: dump(a, name) == dump(b, name), 30, f"{name} is equal")
    assert balance(b) == 0 and b.ask("INCR", "paxos:other") == 1


@pytest.mark.long
def test_the_mirror_follows_while_both_sides_are_resharded(make_cluster):
    a, b = make_cluster(1)[0], make_cluster(1, args=["--transfer-rate", "50kb"])[0]
    keyspace(a, "CREATE", "bank", "MODE", "raft")
    keyspace(a, "CREATE", "till", "MODE", "raft", "SHARDS", 2)
    assert a.ask("MSET", *(w for i in range(500) for w in (f"bank:x{i}", "x" * 10000))) == "OK"
    with transfers(a), Mirror(a, b, "--all") as mirror:
        mirror.wait_for("following the source", 3)
        keyspace(b, "ALTER", "till", "SHARDS", 3)
        keyspace(a, "ALTER", "till", "SHARDS", 5)
        keyspace(a, "ALTER", "bank", "SHARDS", 2)
        wait_until(lambda: "reshard_phase" in info(b, "bank"), 60)
        wait_arrived(a, b, "bank:marker")
        assert info(b, "bank")["shards"] == 1 and balance(b) == 0
        promote(b)
        assert mirror.wait() == 0
    assert balance(b) == 0 and info(b, "till")["shards"] == 3
