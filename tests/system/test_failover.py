# SPDX-License-Identifier: Apache-2.0
"""The leader dies, stops, or is cut off: the others go on, and nothing is lost or stale."""
import contextlib
import re
import statistics
import threading
import time

import pytest

from cluster import wait_until
from load import Load, seconds_until_write, wait_idle_shards
from wire import Closed, Conn, Error

ELECTION_S = 1.0  # the election timeout is at least this
QUICK = ["--request-timeout", "2s"]
CUT_OFF = ("NOQUORUM", "NOLEADER", "UNCERTAIN")


def write(server, key, value, timeout=12):
    """The reply; an exception's name if there is none."""
    try:
        with Conn(server.port, timeout=timeout) as c:
            return c("SET", key, value)
    except (OSError, Closed) as e:
        return Error(type(e).__name__)


def has_transferred_leadership(server):
    """Returns whether a stopped server gave up the leadership of `default` before it exited."""
    roles = re.findall(r"now (\S+) of shard \d+ \(keyspace 'default'\)", server.log_text())
    return roles[-1] != "leader"


def test_writes_go_on_soon_after_kill9_of_the_leader(make_cluster):
    cluster = make_cluster(3)
    times = []
    for i in range(3):
        leader = cluster.leader()
        other = cluster.others(leader)[i % 2]
        assert other.ask("SET", "a", i) == "OK"
        leader.kill9()
        times.append(seconds_until_write(other))
        assert other.ask("GET", "a") == b"%d" % i
        cluster.restart(leader)
        cluster.wait_ready()
    print(f"median {statistics.median(times):.2f} s, all {[round(t, 2) for t in times]}")
    cluster.wait_equal_digests()


def test_writes_go_on_at_once_after_sigterm_of_the_leader(make_cluster):
    """Leadership is handed over before the leader ends: no election timeout is waited for."""
    cluster = make_cluster(3)
    times = []
    for i in range(3):
        leader = cluster.leader()
        other = cluster.others(leader)[i % 2]
        assert other.ask("SET", "a", i) == "OK"
        leader.process.terminate()
        slowest = 0.0
        while leader.is_running:
            slowest = max(slowest, seconds_until_write(other))
        slowest = max(slowest, seconds_until_write(other))
        assert leader.process.wait(10) == 0
        assert has_transferred_leadership(leader)
        times.append(slowest)
        cluster.restart(leader)
        cluster.wait_ready()
    print([round(t, 3) for t in times])


def test_an_idle_leader_hands_over(make_cluster):
    """Nothing is asked of its shards for so long that they have fallen silent."""
    cluster = make_cluster(3)
    cluster.wait_ready()
    wait_idle_shards(cluster.servers, 2)
    leader = cluster.leader()
    assert leader.ask("FAILOVER", "default") == "OK"
    assert cluster.wait_leader(other_than=leader) is not leader
    wait_idle_shards(cluster.servers, 2)
    leader = cluster.leader()
    assert leader.terminate() == 0
    assert has_transferred_leadership(leader)
    assert "stopped" in leader.log_text()


def test_failover_command_moves_the_lead(make_cluster):
    cluster = make_cluster(3)
    with Load(cluster.servers, threads=3) as load:
        load.wait_acked(50)
        for _ in range(4):
            leader = cluster.leader()
            target = cluster.others(leader)[0]
            assert leader.ask("FAILOVER", "default", "TO", target.name) == "OK"
            wait_until(lambda t=target: cluster.leader() is t, 5, "the lead has moved")
            load.wait_acked(20)
        assert isinstance(cluster[0].ask("FAILOVER", "default", "TO", "nobody"), Error)
        assert isinstance(cluster[0].ask("FAILOVER", "nosuch"), Error)
    for s in cluster.servers:
        load.check(s)


def test_any_server_takes_the_failover_command(make_cluster):
    """R98: it is answered when the other one leads, whoever was asked."""
    cluster = make_cluster(3)
    assert cluster[0].ask("KEYSPACE", "CREATE", "wide", "MODE", "raft", "SHARDS", "7") == "OK"
    cluster.wait_ready()
    with Load(cluster.servers, threads=3, prefix="wide:") as load:
        load.wait_acked(30)
        for asked, target in ((0, 1), (1, 2), (2, 2), (2, 0)):
            name = cluster[target].name
            assert cluster[asked].ask("FAILOVER", "wide", "TO", name) == "OK"
            leaders = {r["name"] for r in cluster.shard_rows(cluster[target], "wide")
                       if r["role"] == "leader"}
            assert leaders == {name}
        load.wait_acked(30)
    for s in cluster.servers:
        load.check(s)
    follower = cluster.followers()[0]
    assert follower.ask("FAILOVER", "default") == "OK"


def test_a_hand_over_that_can_not_be_says_why_and_changes_nothing(make_cluster):
    """R98: the target is away: given up after an election timeout, and writes go on."""
    cluster = make_cluster(4)
    leader = cluster.leader()
    rows, = cluster.own_shards("default").values()
    voters = {r["name"] for r in rows if r["role"] in ("leader", "follower")}
    asked, away = (s for s in cluster.others(leader) if s.name in voters)
    stranger, = (s for s in cluster.servers if s.name not in voters)
    reply = asked.ask("FAILOVER", "default", "TO", stranger.name)
    assert isinstance(reply, Error) and "not a voter" in reply, reply
    away.pause()
    reply = asked.ask("FAILOVER", "default", "TO", away.name)
    assert isinstance(reply, Error) and "is still the leader" in reply, reply
    assert asked.ask("SET", "a", "1") == "OK"
    assert cluster.leader(server=asked) is leader
    away.resume()


def test_a_paused_leader_neither_answers_stale_nor_loses(make_cluster):
    """R26, P4: SIGSTOP for three election timeouts with requests queued, then SIGCONT."""
    cluster = make_cluster(3)
    leader = cluster.leader()
    other = cluster.others(leader)[0]
    assert other.ask("SET", "a", "old") == "OK"
    queued = [leader.conn(timeout=30) for _ in range(4)]
    for c in queued:
        assert c("PING") == "PONG"
    leader.pause()
    for i, c in enumerate(queued):  # they wait in the paused process' sockets
        c.send("SET", f"queued{i}", "1")
        c.send("GET", "a")
    seconds_until_write(other, "a-probe")
    assert write(other, "a", "new") == "OK"
    time.sleep(3 * ELECTION_S)
    leader.resume()
    for i, c in enumerate(queued):
        wrote, read = c.read(), c.read()
        assert read == b"new" or isinstance(read, Error), f"stale read: {read!r}"
        if wrote == "OK":
            assert other.ask("GET", f"queued{i}") == b"1"
        c.close()
    cluster.wait_ready()
    for s in cluster.servers:
        assert s.ask("GET", "a") == b"new"
    cluster.wait_equal_digests()


def test_a_paused_follower_changes_nothing_for_the_others(make_cluster):
    cluster = make_cluster(3)
    leader = cluster.leader()
    paused = cluster.others(leader)[0]
    with Load([leader], threads=4) as load:
        load.wait_acked(100)
        paused.pause()
        load.wait_acked(500)
        paused.resume()
        load.wait_acked(100)
    assert not load.errors, load.errors
    load.check(paused)
    cluster.wait_equal_digests()


def check_minority(cluster, alone, rest):
    """The cut off leader's clients hear that it cannot; the majority goes on."""
    seconds_until_write(rest[0], "probe")
    assert write(rest[0], "a", "majority") == "OK"
    deadline = time.monotonic() + 15
    while True:
        reply = write(alone, "lonely", "1")
        assert isinstance(reply, Error) and reply.code in CUT_OFF, f"cut off, and: {reply!r}"
        if reply.code != "UNCERTAIN":
            break
        assert time.monotonic() < deadline, "it goes on to be uncertain"
    with alone.conn(timeout=15) as c:
        read = c("GET", "a")
        assert isinstance(read, Error) and read.code in (*CUT_OFF, "STALE"), \
            f"a read at the server cut off: {read!r}"
    for s in rest:
        assert s.ask("GET", "a") == b"majority"


def test_a_leader_cut_off_both_ways_steps_down(make_cluster):
    """R17, R51, P3: no acknowledgement and no read on the minority's side."""
    cluster = make_cluster(3, partitions=True, args=QUICK)
    alone = cluster.leader()
    rest = cluster.others(alone)
    assert alone.ask("SET", "a", "before") == "OK"
    cluster.isolate(alone)
    check_minority(cluster, alone, rest)
    cluster.heal()
    cluster.wait_ready()
    assert alone.ask("GET", "a") == b"majority"
    assert alone.ask("SET", "a", "healed") == "OK"
    cluster.wait_equal_digests()


@pytest.mark.parametrize("inbound,outbound", [(True, False), (False, True)],
                         ids=["hears-nobody", "nobody-hears-it"])
def test_a_leader_cut_off_one_way_steps_down(make_cluster, inbound, outbound):
    """R17: it can send and not receive, or receive and not send."""
    cluster = make_cluster(3, partitions=True, args=QUICK)
    alone = cluster.leader()
    rest = cluster.others(alone)
    assert alone.ask("SET", "a", "before") == "OK"
    cluster.isolate(alone, inbound, outbound)
    took = seconds_until_write(rest[0], "probe", 30)
    print(f"writes go on after {took:.2f} s")
    assert write(rest[0], "a", "majority") == "OK"
    for s in rest:
        assert s.ask("GET", "a") == b"majority"
    assert cluster.leader(server=rest[0]) is not alone
    reply = write(alone, "lonely", "1")
    assert reply == "OK" or reply.code in CUT_OFF
    with alone.conn(timeout=15) as c:
        read = c("GET", "a")
        assert read == b"majority" or (isinstance(read, Error) and
                                       read.code in (*CUT_OFF, "STALE")), f"stale: {read!r}"
    cluster.heal()
    cluster.wait_ready()
    assert alone.ask("GET", "a") == b"majority"
    if reply == "OK":
        assert rest[0].ask("GET", "lonely") == b"1"
    cluster.wait_equal_digests()


@pytest.mark.slow
def test_a_leader_that_stepped_down_is_not_asked_without_end(make_cluster):
    """Two of five are cut off together: the follower still takes the other for the leader."""
    cluster = make_cluster(5, partitions=True)
    assert cluster[0].ask("KEYSPACE", "CREATE", "k", "MODE", "raft", "REPLICAS", "5") == "OK"
    cluster.voters["k"] = 5
    cluster.wait_ready()
    leader = cluster.leader("k")
    follower, *rest = cluster.others(leader)
    over = threading.Event()

    def work():
        with follower.conn(timeout=30) as c:
            while not over.is_set():
                c("SET", "k:a", "1")

    threads = [threading.Thread(target=work, daemon=True) for _ in range(20)]
    for t in threads:
        t.start()
    for s in (leader, follower):
        cluster.network.isolate(s.name, [r.name for r in rest], True, True)
    before = int(follower.info()["forwarded_requests"])
    wait_until(lambda: cluster.leader("k", follower) is None, 10)
    assert int(follower.info()["forwarded_requests"]) - before < 2000
    over.set()
    cluster.heal()
    for t in threads:
        t.join(15)


def test_a_follower_cut_off_does_not_depose_the_leader(make_cluster):
    """R11: with PreVote the term does not grow while it is alone."""
    cluster = make_cluster(3, partitions=True)
    leader = cluster.leader()
    alone = cluster.others(leader)[0]

    def term():
        return next(int(r["term"]) for r in cluster.shard_rows(leader, "default")
                    if r["role"] == "leader")
    before = term()
    cluster.isolate(alone)
    time.sleep(4 * ELECTION_S)
    assert leader.ask("SET", "a", "1") == "OK"
    cluster.heal()
    cluster.wait_equal_digests()
    assert cluster.leader() is leader
    assert term() == before


def test_without_a_majority_nothing_is_acknowledged(make_cluster):
    cluster = make_cluster(3, args=QUICK)
    leader = cluster.leader()
    for s in cluster.others(leader):
        s.kill9()
    deadline = time.monotonic() + 15
    while True:
        reply = write(leader, "a", "1")
        assert isinstance(reply, Error) and reply.code in CUT_OFF, reply
        if reply.code != "UNCERTAIN" or time.monotonic() > deadline:
            break
    for s in cluster.others(leader):
        s.start()
    cluster.wait_ready()
    assert write(leader, "a", "2") == "OK"


def test_a_follower_that_loses_the_leader_says_uncertain_or_no(make_cluster):
    """R40: a write forwarded to a leader that dies is never sent twice."""
    cluster = make_cluster(3)
    leader = cluster.leader()
    follower = cluster.others(leader)[0]
    counts = {"acked": 0, "unknown": 0}
    stop = threading.Event()

    def work():
        with follower.conn(timeout=30) as c:
            while not stop.is_set():
                reply = c("INCR", "n")
                if isinstance(reply, int):
                    counts["acked"] += 1
                else:
                    assert reply.code in CUT_OFF, reply
                    counts["unknown"] += reply.code == "UNCERTAIN"
    threads = [threading.Thread(target=work) for _ in range(4)]
    for t in threads:
        t.start()
    try:
        wait_until(lambda: counts["acked"] >= 200)
        leader.kill9()
        seconds_until_write(follower)
        goal = counts["acked"] + 200
        wait_until(lambda: counts["acked"] >= goal)
    finally:
        stop.set()
    for t in threads:
        t.join(30)
    n = int(follower.ask("GET", "n"))
    print(counts, n)
    assert counts["acked"] <= n <= counts["acked"] + counts["unknown"]


def test_slow_links_slow_down_but_do_not_break(make_cluster):
    cluster = make_cluster(3, partitions=True)
    names = [s.name for s in cluster.servers]
    cluster.network.delay(0.05, *[(a, b) for a in names for b in names if a != b])
    leader = cluster.leader()
    with Load(cluster.servers, threads=6) as load:
        load.wait_acked(100)
        time.sleep(2 * ELECTION_S)
    assert cluster.leader() is leader
    assert not load.errors, load.errors
    for s in cluster.servers:
        load.check(s)


# ---- a majority is away ----

# Each needs a leader: of the keyspace, of all of them, or of the meta shard.
NEED_A_LEADER = [
    [("SET", "a", "1")], [("GET", "a")], [("DEL", "a", "{a}b")], [("WATCH", "a")],
    [("MULTI",), ("SET", "a", "1"), ("GET", "a"), ("EXEC",)],
    [("SCAN", "0")], [("KEYS", "*")], [("DBSIZE",)], [("RANDOMKEY",)], [("FLUSHALL",)],
    [("KEYSPACE", "CREATE", "new", "MODE", "raft")], [("KEYSPACE", "DROP", "own")],
    [("KEYSPACE", "ALTER", "own", "READ", "any")], [("SERVER", "DRAIN", "s1")],
    [("FAILOVER", "default")],
]


def voters(cluster):
    """The leader of default, then its followers, then who has no replica."""
    leader = cluster.leader()
    names = {r["name"] for r in cluster.shard_rows(leader, "default")}
    return (leader, [s for s in cluster.others(leader) if s.name in names],
            [s for s in cluster.servers if s.name not in names])


def until_refused(server, within_s=20):
    """The first refusal that says that nothing was applied; requests before it may wait."""
    def refused():
        reply = write(server, "a", "1")
        return isinstance(reply, Error) and reply.code in ("NOLEADER", "NOQUORUM")
    wait_until(refused, within_s, "it is known that there is no majority")


@contextlib.contextmanager
def without_request_timeout(server):
    """A request that waits for the server's timeout then outlasts the client's timeout."""
    before = server.ask("CONFIG", "GET", "request-timeout")[1]
    assert server.ask("CONFIG", "SET", "request-timeout", "10m") == "OK"
    yield
    assert server.ask("CONFIG", "SET", "request-timeout", before) == "OK"


@pytest.mark.parametrize("hurt", ["kill9", "pause"])
@pytest.mark.parametrize("asked", ["leader", "follower", "without-replica"])
def test_without_a_majority_everything_is_refused_soon(make_cluster, hurt, asked):
    """The first request may wait; later ones do not, and succeed once it is back."""
    cluster = make_cluster(4 if asked == "without-replica" else 3)
    assert cluster[0].ask("KEYSPACE", "CREATE", "own", "MODE", "raft") == "OK"
    cluster.wait_ready()
    leader, followers, strangers = voters(cluster)
    server = {"leader": [leader], "follower": followers, "without-replica": strangers}[asked][0]
    away = [s for s in (leader, *followers) if s is not server][-2:]
    if asked == "without-replica":
        away = [leader, followers[0]]
    for s in away:
        getattr(s, hurt)()
    if asked == "leader":  # who has led knows by the first one
        assert isinstance(write(server, "a", "1"), Error)
        with without_request_timeout(server):
            assert server.ask("SET", "a", "1").code in CUT_OFF
    until_refused(server)
    for commands in NEED_A_LEADER:
        if asked == "without-replica" and commands[0][0] in ("KEYSPACE", "SERVER"):
            continue  # the meta shard's servers may be others
        with server.conn() as first, server.conn() as later:
            replies = [first.pipeline(commands)[-1]]
            with without_request_timeout(server):
                replies.append(later.pipeline(commands)[-1])
        for reply in replies:
            assert isinstance(reply, Error), (commands, reply)
            assert reply.code in ("NOLEADER", "NOQUORUM", "UNCERTAIN"), (commands, reply)
    for s in away:
        if hurt == "pause":
            s.resume()
        else:
            s.start()
    back = seconds_until_write(server)
    print(f"{hurt}, {asked}: the first write {back:.2f} s after they were back")
    assert server.ask("SET", "a", "2") == "OK"


def test_who_is_refused_and_repeats_at_once_loads_nobody(make_cluster):
    """Also where it is known at once: ACK 1, and no follower."""
    cluster = make_cluster(3)
    assert cluster[0].ask("KEYSPACE", "CREATE", "k", "MODE", "primary", "FAILOVER", "manual",
                          "ACK", "1") == "OK"
    leader = cluster.wait_leader("k")
    wait_until(lambda: leader.ask("SET", "k:a", "1") == "OK", 20, "it has its followers")
    for s in cluster.others(leader):
        s.pause()
    with leader.conn() as c:
        wait_until(lambda: getattr(c("SET", "k:a", "1"), "code", "") == "NOQUORUM", 20)
        began = time.monotonic()
        for _ in range(10):
            reply = c("SET", "k:a", "1")
            assert reply.code == "NOQUORUM", reply
    assert time.monotonic() - began > 10 * 0.04
    for s in cluster.others(leader):
        s.resume()
    wait_until(lambda: leader.ask("SET", "k:a", "1") == "OK", 20)


@pytest.mark.parametrize("hurt", ["kill9", "pause"])
def test_a_failover_is_waited_out(make_cluster, hurt):
    """One that is asked as the leader goes is answered by the next one, and hears of nothing."""
    cluster = make_cluster(4)
    leader, followers, strangers = voters(cluster)
    assert leader.ask("SET", "a", "1") == "OK"
    getattr(leader, hurt)()
    asked = [s.conn() for s in (*followers, *strangers)]
    for c in asked:
        c.send("GET", "a")
    assert [c.read() for c in asked] == [b"1"] * 3
    for c in asked:
        c.close()
    if hurt == "pause":
        leader.resume()


def test_the_log_says_once_that_a_majority_is_away(make_cluster):
    cluster = make_cluster(3)
    leader, followers, _ = voters(cluster)
    stays = followers[0]
    before = len(stays.log_text())
    away = [s for s in cluster.servers if s is not stays]
    for s in away:
        s.kill9()
    until_refused(stays)
    for _ in range(20):
        write(stays, "a", "1")

    def said(text):
        return stays.log_text()[before:].count(text)
    names = " or ".join(s.name for s in away)
    wait_until(lambda: said(f"no majority of servers is reachable: writes are refused; start "
                            f"{names}") or
               said("no majority of servers is reachable: writes are refused; start "
                    + " or ".join(s.name for s in reversed(away))), 10)
    for s in away:
        s.start()
    wait_until(lambda: said("majority restored for every shard"), 20)
    assert said("no majority") == 1
    assert len(stays.log_text()[before:].splitlines()) - said("role change: ") < 15


# ---- WAIT behind UNCERTAIN ----

def test_wait_counts_nothing_while_the_outcome_is_not_known(make_cluster):
    """The leader is frozen with a write, and nobody else is there to tell."""
    cluster = make_cluster(3, args=[*QUICK, "--hang-timeout", "0"])
    leader, followers, _ = voters(cluster)
    with followers[0].redis(socket_timeout=30) as r, r.client() as one:
        assert one.set("a", 1) and one.execute_command("WAIT", 2, 20000) == 2
        leader.pause()
        followers[1].pause()
        with pytest.raises(Exception, match="UNCERTAIN"):
            one.set("a", 2)
        with without_request_timeout(followers[0]):
            assert one.execute_command("WAIT", 2, 200) == 0
            assert one.execute_command("WAIT", 0, 200) == 0
        leader.resume()
        followers[1].resume()
        cluster.wait_writes(followers[0])
        assert one.execute_command("WAIT", 2, 15000) == 0
        assert one.get("a") in (b"1", b"2")


def test_wait_behind_uncertain_at_the_leader_itself(make_cluster):
    """It was evaluated there, and never confirmed."""
    cluster = make_cluster(3, args=QUICK)
    leader, followers, _ = voters(cluster)
    with leader.conn(timeout=30) as c:
        for s in followers:
            s.pause()
        assert c("SET", "a", "1").code == "UNCERTAIN"
        assert c("WAIT", 2, 200) == 0
        assert c("SESSION", "TOKEN") is not None  # of what it was told, and no more
        for s in followers:
            s.resume()
        cluster.wait_writes(leader)
        assert c("WAIT", 2, 15000) == 0
        seen = c("GET", "a")
        assert c("WATCH", "a") == "OK"
        assert c.transaction(("GET", "a")) == [seen]


def test_hang_up_closes_the_connection_behind_the_answers_that_are_known(make_cluster):
    cluster = make_cluster(3)
    last = cluster.wait_leader()
    for server in cluster.others(last):
        server.kill9()
    with Conn(last.port) as c, Conn(last.port) as idle:
        assert c("SET", "k", "v").code in ("UNCERTAIN", "NOLEADER", "NOQUORUM")
        assert c("CONFIG", "SET", "hang-up", "yes") == "OK"
        c.send_raw(b"ECHO before\r\nSET\r\nSET k v\r\nECHO behind\r\n")
        assert c.read() == b"before"
        assert c.read().code == "ERR"
        with pytest.raises(Closed):
            c.read()
        assert idle("PING") == "PONG"
