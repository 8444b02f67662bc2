# SPDX-License-Identifier: Apache-2.0
"""Transactions over several shards, with real clients and servers that die."""
import hashlib
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from cluster import wait_until
from wire import table

KEYSPACES = [("a", "raft"), ("b", "raft"), ("p", "primary")]
ACCOUNTS = [f"{'abp'[i % 3]}:{i}" for i in range(60)]
EACH = 100
TRIES = (redis.ConnectionError, redis.TimeoutError, redis.ResponseError)


@pytest.fixture
def bank(make_cluster):
    return make_bank(make_cluster)


def make_bank(make_cluster, **kwargs):
    cluster = make_cluster(3, args=["--request-timeout", "3s"], **kwargs)
    for name, mode in KEYSPACES:
        assert cluster[0].ask("KEYSPACE", "CREATE", name, "MODE", mode,
                              *(["ACK", "1"] if mode == "primary" else [])) == "OK"
    cluster.wait_ready()
    return cluster


@pytest.mark.parametrize("resp", [2, 3])
def test_a_client_meets_no_bounds_of_shards(bank, resp):
    for i, server in enumerate(bank.servers):
        with server.conn(resp=resp) as c:
            x, y, z, plain = f"a:x{i}", f"b:y{i}", f"p:z{i}", f"plain{i}"
            assert c("MSET", x, "1", y, "2", z, "3", plain, "4") == "OK"
            assert c("MGET", plain, z, "a:none", y, x) == [b"4", b"3", None, b"2", b"1"]
            assert c("EXISTS", x, y, "b:none", z, x) == 4
            assert c("TOUCH", x, "b:none") == 1
            assert c("MULTI") == "OK"
            assert [c("INCR", x), c("GET", y), c("APPEND", z, "3"), c("DEL", y, plain),
                    c("MGET", x, y)] == ["QUEUED"] * 5
            assert c("EXEC") == [2, b"2", 2, 2, [b"2", None]]
            assert c("UNLINK", x, z, y) == 2
            assert c("MGET", x, y, z, plain) == [None] * 4


def test_keys_move_between_shards(bank):
    with bank[2].conn() as c:
        assert c("SET", "a:1", "one", "PX", "100000") == "OK"
        assert c("RENAME", "a:1", "b:1") == "OK"
        assert c("MGET", "a:1", "b:1") == [None, b"one"]
        assert 90000 < c("PTTL", "b:1") <= 100000
        assert c("COPY", "b:1", "p:1") == 1
        assert c("COPY", "b:1", "p:1") == 0
        assert c("SET", "b:1", "two") == "OK"
        assert c("COPY", "b:1", "p:1", "REPLACE") == 1
        assert c("RENAMENX", "b:1", "p:1") == 0
        assert c("RENAMENX", "b:1", "a:1") == 1
        assert c("MGET", "a:1", "b:1", "p:1") == [b"two", None, b"two"]
        assert c("TTL", "p:1") == -1
        assert str(c("RENAME", "b:none", "a:1")) == "ERR no such key"
        assert c("COPY", "b:none", "a:1") == 0
        assert c("MSETNX", "b:2", "x", "a:1", "y") == 0
        assert c("GET", "b:2") is None
        assert c("MSETNX", "b:2", "x", "a:2", "y") == 1
        assert c("MGET", "b:2", "a:2") == [b"x", b"y"]
        for words in (["MSET", "a:1", "1", "b:1"], ["MSETNX", "a:1", "1", "b:1"]):
            assert str(c(*words)).startswith("ERR wrong number of arguments")


def test_an_error_of_one_command_leaves_the_others(bank):
    with bank[1].conn() as c:
        assert c("MSET", "a:text", "x", "b:n", "1") == "OK"
        for words in (["MULTI"], ["INCR", "a:text"], ["INCR", "b:n"]):
            c(*words)
        first, second = c("EXEC")
        assert str(first).startswith("ERR value is not an integer") and second == 2


def test_a_watched_key_in_any_shard_counts(bank):
    with bank[0].conn() as c, bank[1].conn() as other:
        assert c("MSET", "a:w", "1", "b:w", "1", "p:w", "1") == "OK"
        assert c("WATCH", "a:w", "b:w") == "OK"
        assert c("WATCH", "p:w") == "OK"
        assert other("SET", "b:w", "2") == "OK"
        c("MULTI")
        c("SET", "a:w", "lost")
        c("SET", "p:w", "lost")
        assert c("EXEC") is None
        assert c("MGET", "a:w", "b:w", "p:w") == [b"1", b"2", b"1"]
        assert c("WATCH", "a:w", "b:w", "p:w") == "OK"
        c("MULTI")
        c("SET", "a:w", "kept")
        assert c("EXEC") == ["OK"]


@pytest.mark.parametrize("n_keys, change, result", [
    (4096, "unrelated", ["OK"]), (4097, "none", ["OK"]), (4097, "unrelated", None),
    (4096, "watched", None), (4097, "watched", None)])
@pytest.mark.long_except("4096-unrelated-result0", "4097-watched-None")
def test_a_shard_tracks_4096_absent_watched_keys(make_cluster, n_keys, change, result):
    """Beyond the limit, EXEC may abort without need, but still misses no change."""
    server = make_cluster(1)[0]
    with server.conn() as c, server.conn() as other:
        assert other("SET", "from", 1) == "OK"
        assert c("WATCH", *[f"absent{i}" for i in range(n_keys)]) == "OK"
        if change == "unrelated":
            assert other("RENAME", "from", "to") == "OK"
        elif change == "watched":
            assert [other("RENAME", "from", "absent0"), other("DEL", "absent0")] == ["OK", 1]
        assert [c("MULTI"), c("SET", "done", 1), c("EXEC")] == ["OK", "QUEUED", result]
        assert other("GET", "done") == (b"1" if result else None)


def test_a_request_with_an_id_is_carried_out_once(bank):
    """R63, over several shards: the answer is the first one's, from whichever server."""
    for server in (*bank.servers, bank[0]):
        with server.conn() as c:
            assert c("CLIENT", "REQUEST", "transfer-7") == "OK"
            for words in (["MULTI"], ["INCRBY", "a:n", "5"], ["INCRBY", "b:n", "-5"]):
                c(*words)
            assert c("EXEC") == [5, -5]
            assert c("CLIENT", "REQUEST", "transfer-7") == "OK"
            assert "used for a different command" in str(c("MSET", "a:n", "1", "b:n", "1"))
            assert c("MGET", "a:n", "b:n") == [b"5", b"-5"]


def test_so_is_one_that_moves_keys(bank):
    with bank[0].conn() as c:
        assert c("MSET", "a:old", "1", "b:x", "y") == "OK"
    for server in (*bank.servers, bank[0]):
        with server.conn() as c:
            assert c("CLIENT", "REQUEST", "move-1") == "OK"
            assert c("RENAME", "a:old", "b:new") == "OK"
            assert c("CLIENT", "REQUEST", "move-2") == "OK"
            for words in (["MULTI"], ["APPEND", "b:x", "z"], ["COPY", "b:x", "p:x"],
                          ["RENAME", "b:x", "a:x"], ["MSETNX", "a:1", "1", "b:1", "1"]):
                c(*words)
            assert c("EXEC") == [2, 1, "OK", 1]
            assert c("MGET", "a:old", "b:new", "b:x", "a:x", "p:x") == [
                None, b"1", None, b"yz", b"yz"]


def test_keys_move_within_multi_as_what_came_before_left_them(bank):
    """test_differential.py compares many more with Redis."""
    with bank[1].conn() as c:
        for words in (["MULTI"], ["SET", "a:k", "1", "PX", "90000"], ["RENAME", "a:k", "b:k"],
                      ["INCR", "b:k"], ["RENAMENX", "b:k", "p:k"], ["RENAME", "b:k", "a:k"],
                      ["COPY", "p:k", "a:k"], ["COPY", "p:k", "a:k"], ["PTTL", "a:k"],
                      ["COPY", "p:k", "b:k", "BOGUS"], ["MSETNX", "b:k", "x", "p:k", "x"],
                      ["MGET", "a:k", "b:k", "p:k"]):
            assert c(*words) in ("OK", "QUEUED")
        replies = c("EXEC")
        assert replies[:4] == ["OK", "OK", 2, 1]
        assert str(replies[4]) == "ERR no such key"
        assert replies[5:8] == [1, 0, 90000]
        assert str(replies[8]) == "ERR syntax error"
        assert replies[9:] == [0, [b"2", None, b"2"]]


def test_what_guards_an_exec_guards_its_moves(bank):
    with bank[0].conn() as c, bank[1].conn() as other:
        token = int(c("LOCK", "ACQUIRE", "b:lock", "60000"))
        assert c("MSET", "a:gem", "1", "b:w", "1") == "OK"

        def move(fence, meanwhile):
            assert c("WATCH", "b:w") == "OK"
            other(*meanwhile)
            for words in (["MULTI"], ["FENCE", "b:lock", str(fence)], ["RENAME", "a:gem", "p:gem"]):
                c(*words)
            return c("EXEC")

        assert move(token, ["SET", "b:w", "2"]) is None
        assert str(move(token + 1, ["PING"])).startswith("FENCED ")
        assert c("MGET", "a:gem", "p:gem") == [b"1", None]
        assert move(token, ["PING"]) == ["OK", "OK"]
        assert c("MGET", "a:gem", "p:gem") == [None, b"1"]


@pytest.mark.slow
def test_keys_that_many_move_at_once_are_neither_lost_nor_doubled(bank):
    places = [f"{'abp'[i % 3]}:place{i}" for i in range(12)]
    with bank[0].redis() as client:
        client.mset({place: i for i, place in enumerate(places[:6])})

    def move(server, seed):
        rng = random.Random(seed)
        with server.redis() as client:
            for _ in range(60):
                source, target, third = rng.sample(places, 3)
                pipe = client.pipeline(transaction=True)
                pipe.renamenx(source, target).renamenx(target, third)
                try:
                    pipe.execute(raise_on_error=False)
                except redis.ResponseError as e:
                    assert str(e).startswith("TXNABORT")

    threads = [threading.Thread(target=move, args=(bank[i % 3], i)) for i in range(6)]
    for t in threads:
        t.start()
    for t in threads:
        t.join(60)
    with bank[1].redis() as client:
        found = sorted(int(x) for x in client.mget(places) if x is not None)
    assert found == list(range(6))


def test_scripts_of_several_shards_are_known_to_each(bank):
    """Only the server that was asked has heard this text; the others' leaders are told."""
    for number, server in enumerate(bank.servers):
        add = f"return redis.call('INCRBY', KEYS[1], {number + 1})"
        with server.conn() as c:
            assert c("EVAL", add, "1", f"a:s{number}") == number + 1
            sha = hashlib.sha1(add.encode()).hexdigest()
            c("MULTI")
            for keyspace in "abp":
                assert c("EVALSHA", sha, "1", f"{keyspace}:s{number}") == "QUEUED"
            assert c("EXEC") == [2 * number + 2, number + 1, number + 1]


@pytest.mark.slow
def test_scripts_meet_keys_of_transactions_and_wait(bank):
    """They count in keys that they do not name, and that transactions have half the time."""
    add, large = "return redis.call('INCR', 'a:' .. ARGV[1])", b"x" * 300_000
    see = "return redis.call('GET', 'a:' .. ARGV[1])"

    def count(number, server):
        with server.conn(timeout=20) as c:
            for i in range(30):
                assert c.transaction(("INCR", "a:met"), ("INCR", "b:met"),
                                     ("SET", f"a:own{number}", i))[2] == "OK"
                assert c("EVAL_RO", see, "1", "a:any", f"own{number}") == b"%d" % i
                assert isinstance(c("EVAL", add, "1", "a:any", "met"), int)
                answer = c.transaction(("SET", f"a:large{number}", large),
                                       ("EVAL", add, "1", "a:any", "met"))
                assert answer[0] == "OK" and isinstance(answer[1], int)

    with ThreadPoolExecutor() as pool:
        list(pool.map(count, range(6), bank.servers * 2))
    assert bank[0].ask("MGET", "a:met", "b:met") == [b"540", b"180"]
    assert bank[0].ask("MGET", *(f"a:large{i}" for i in range(6))) == [large] * 6


def test_scripts_in_a_transaction_over_shards_touch_what_they_name(bank):
    with bank[0].conn() as c:
        for name, call in (("EVAL", "SET', 'a:2', 1"), ("EVAL_RO", "GET', 'a:2'")):
            script = f"return redis.call('{call})"
            assert "can access only the keys in KEYS" in c.transaction(
                ("GET", "b:1"), (name, script, "1", "a:1"))
            assert c.transaction(("GET", "b:1"), (name, script, "1", "a:2"))[0] is None


def test_a_fence_guards_keys_of_other_shards(bank):
    with bank[0].conn() as c, bank[1].conn() as other:
        old = c("LOCK", "ACQUIRE", "a:lock", "50")
        wait_until(lambda: other("LOCK", "ACQUIRE", "a:lock", "60000"), 10)
        for words in (["MULTI"], ["FENCE", "a:lock", str(old)], ["SET", "b:x", "late"],
                      ["SET", "p:x", "late"]):
            c(*words)
        assert str(c("EXEC")).startswith("FENCED ")
        assert c("MGET", "b:x", "p:x") == [None, None]
        new = table(c("LOCK", "INFO", "a:lock"))["token"]
        for words in (["MULTI"], ["FENCE", "a:lock", str(new)], ["SET", "b:x", "right"]):
            c(*words)
        assert c("EXEC") == ["OK", "OK"]


def test_keys_of_many_writers_have_no_part(bank):
    """They are refused before anything is done."""
    assert bank[0].ask("KEYSPACE", "CREATE", "m", "MODE", "multi") == "OK"
    bank.wait_ready()
    with bank[0].conn() as c:
        assert str(c("MSET", "a:1", "1", "m:1", "1")).startswith("MODE ")
        assert c("GET", "a:1") is None
        c("MULTI")
        c("SET", "a:1", "1")
        c("SET", "m:1", "1")
        assert str(c("EXEC")).startswith("MODE ")
        assert c("GET", "a:1") is None


# ---- money ----

def transfer(client, rng):
    one, other = rng.sample(ACCOUNTS, 2)
    pipe = client.pipeline(transaction=True)
    pipe.decrby(one, 1)
    pipe.incrby(other, 1)
    pipe.execute()


def total(client):
    return sum(int(x) for x in client.mget(ACCOUNTS))


class Tellers:
    """Clients that move money between accounts, and some that add all of it up."""

    def __init__(self, bank, movers=6, auditors=1):
        self.bank, self.stopped, self.moved, self.torn = bank, False, 0, []
        self.threads = [threading.Thread(target=self.work, args=(i, i < auditors))
                        for i in range(movers + auditors)]
        for t in self.threads:
            t.start()

    def work(self, number, audits):
        rng = random.Random(number)
        client = None
        while not self.stopped:
            try:
                client = client or rng.choice(self.bank.servers).redis(socket_timeout=8)
                if not audits:
                    transfer(client, rng)
                    self.moved += 1
                elif (found := total(client)) != EACH * len(ACCOUNTS):
                    self.torn.append(found)
            except TRIES:
                client = None
                time.sleep(0.02)

    def go_on(self):
        goal = self.moved + 20
        wait_until(lambda: self.moved > goal, 60, "transfers go on")

    def stop(self):
        self.stopped = True
        for t in self.threads:
            t.join(30)


def touch(client):
    """Writes all of them, each for itself."""
    for key in ACCOUNTS:
        client.incrby(key, 0)
    return True


def open_account(bank):
    with bank[0].redis() as client:
        client.mset({key: EACH for key in ACCOUNTS})


def check_balance(bank):
    for server in bank.servers:
        with server.redis() as client:
            wait_until(lambda c=client: answers(lambda: total(c)) == EACH * len(ACCOUNTS), 15,
                       "the sum of all accounts")


def answers(ask):
    try:
        return ask()
    except TRIES as e:
        return e


@pytest.mark.slow
def test_money_is_never_half_moved_whoever_dies(make_cluster):
    """Or stands still, or is cut off."""
    bank = make_bank(make_cluster, partitions=True)
    open_account(bank)
    tellers = Tellers(bank)
    rng = random.Random(5)
    for hurt, heal in (("kill9", "start"), ("pause", "resume")):
        tellers.go_on()
        victim, alone = rng.sample(bank.servers, 2)
        getattr(victim, hurt)()
        time.sleep(1.5)
        getattr(victim, heal)()
        bank.wait_ready()
        bank.isolate(alone)
        time.sleep(1.5)
        bank.heal()
        bank.wait_ready()
    tellers.go_on()
    tellers.stop()
    assert tellers.torn == []
    check_balance(bank)


@pytest.mark.slow
def test_a_transaction_outlives_its_coordinator_and_a_shard_only_until_an_election(bank):
    """Both die at the same moment; what it had claimed is freed while they are still down."""
    open_account(bank)
    for _ in range(3):
        tellers = Tellers(bank, movers=8, auditors=0)
        tellers.go_on()
        victim = bank.wait_leader("a")
        victim.kill9()
        tellers.stopped = True
        rest = bank.others(victim)
        leaders = [bank.wait_leader(name, server=rest[0], other_than=victim)
                   for name, _ in KEYSPACES]
        assert all(leaders)
        with rest[0].redis(socket_timeout=8) as client:
            wait_until(lambda c=client: answers(lambda: touch(c)) is True)
        tellers.stop()
        victim.start()
        bank.wait_ready()
        check_balance(bank)
