# SPDX-License-Identifier: Apache-2.0
"""Transactions that are too large, too many or too late: clear errors, and nothing applied."""
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import Cluster, wait_until
from wire import encode

WIDE = [f"wide:{i}" for i in range(1000)]


@pytest.fixture(scope="module")
def shops(three):
    """a and b, of one shard each, and one of more shards than feature level 3 allows."""
    for name, shards in (("a", 1), ("b", 1), ("wide", 65)):
        assert three[0].ask("KEYSPACE", "CREATE", name, "MODE", "raft", "SHARDS", shards) == "OK"
    three.wait_ready()
    return three


def use_all_shards(cluster, keys):
    """Runs each multi-key command on `keys`. Three clients then overwrite them concurrently."""
    def pairs(value):
        return [word for key in keys for word in (key, value)]

    def overwrite(i):
        with cluster[i].conn(timeout=60) as c:
            written, values = c("MSET", *pairs(i)), c("MGET", *keys)
        return written, len(set(values)) if isinstance(values, list) else values
    with cluster[1].conn(timeout=60) as c:
        assert c("MSETNX", *pairs("new")) == 1
        assert c("MSETNX", *pairs("again")) == 0
        assert c("MGET", *keys) == [b"new"] * len(keys)
        assert c("WATCH", *keys) == "OK"
        assert c.transaction(*(("APPEND", key, "!") for key in keys)) == [4] * len(keys)
        with ThreadPoolExecutor(3) as pool:
            assert list(pool.map(overwrite, range(3))) == [("OK", 1)] * 3
        assert (c("EXISTS", *keys), c("TOUCH", *keys)) == (len(keys), len(keys))
        assert (c("UNLINK", *keys[::2]), c("DEL", *keys)) == (len(keys) // 2, len(keys) // 2)


@pytest.mark.slow
def test_a_transaction_has_keys_of_any_number_of_shards(shops):
    use_all_shards(shops, ["a:x", "b:x", *WIDE])


@pytest.mark.long
def test_a_transaction_has_keys_of_1024_shards():
    with Cluster(3) as cluster:
        assert cluster[0].ask("KEYSPACE", "CREATE", "wide", "MODE", "raft", "SHARDS", 1024) == "OK"
        cluster.wait_ready()
        use_all_shards(cluster, [f"wide:{i}" for i in range(10000)])
        # A keyspace is dropped only after its shards have removed all transaction records.
        assert cluster[0].ask("FLUSHALL") == "OK"
        wait_until(lambda: cluster[0].ask("KEYSPACE", "DROP", "wide") == "OK", 60)


@pytest.mark.slow
def test_a_transaction_moves_more_than_16_mb(shops):
    with shops[1].conn() as c:
        assert c.transaction(("SET", "a:y", 1), ("SET", "b:y", b"x" * (17 << 20))) == ["OK", "OK"]
        assert c("RENAME", "b:y", "a:y") == "OK"
        assert c.transaction(("STRLEN", "a:y"), ("DEL", "a:y", "b:y")) == [17 << 20, 1]


def test_a_transaction_moves_256_mb_at_most(shops):
    with shops[1].conn() as c:
        assert c("SETRANGE", "b:large", 256 << 20, "x") == (256 << 20) + 1
        for command in (("RENAME", "b:large", "a:x"), ("RENAMENX", "b:large", "a:x"),
                        ("BITOP", "NOT", "a:x", "b:large")):
            assert "at most 256 MB" in c.transaction(("SET", "b:x", 1), command)
        assert c("MGET", "a:x", "b:x") == [None, None]
        assert c("SET", "a:taken", 1) == "OK"
        assert c("RENAMENX", "b:large", "a:taken") == 0
        assert c("DEL", "b:large", "a:taken") == 2


@pytest.mark.parametrize("script,why", [
    ("while true do end", "ERR the script was stopped, and nothing is applied: "),
    ("return redis.call('GET', 'a:x')", "ERR Script attempted to access a non local key ")])
def test_a_script_that_is_stopped_stops_all_shards(shops, script, why):
    with shops[1].conn() as c:
        script = f"redis.call('SET', KEYS[1], 5) {script}"
        answer = c.transaction(("SET", "a:x", 1), ("EVAL", script, 1, "b:x"))
        assert answer.startswith(why)
        assert c("MGET", "a:x", "b:x") == [None, None]


def test_100000_keys_are_watched(shops):
    keys = [f"{'ab'[i % 2]}:watched{i}" for i in range(100_000)]
    with shops[1].conn() as c, shops[2].conn() as other:
        assert c("WATCH", *keys) == "OK"
        assert c.transaction(("SET", "a:w", "kept"), ("SET", "b:w", "kept")) == ["OK", "OK"]
        assert c("WATCH", *keys) == "OK"
        assert other("SET", keys[-1], "changed") == "OK"
        assert c.transaction(("SET", "a:w", "lost"), ("SET", "b:w", "lost")) is None
        assert c("MGET", "a:w", "b:w") == [b"kept", b"kept"]


def test_a_thousand_transactions_are_open(shops):
    """Some clients go away; of the others half are ahead of a change of what they watch."""
    conns = [shops[i % 3].conn() for i in range(1000)]
    for i, c in enumerate(conns):
        c.send_raw(encode("WATCH", f"a:seen{i}") + encode("MULTI") + encode("INCR", f"a:n{i}") +
                   encode("INCR", f"b:n{i}"))
    for c in conns:
        assert [c.read() for _ in range(4)] == ["OK", "OK", "QUEUED", "QUEUED"]
    gone, ahead, behind = conns[::2], conns[1::4], conns[3::4]
    for c in gone:
        c.close()
    for some, answer in (ahead, [1, 1]), (behind, None):
        for c in some:
            c.send("EXEC")
        assert [c.read() for c in some] == [answer] * 250
        for c in some:
            c.close()
        changed = (word for i in range(1000) for word in (f"a:seen{i}", 1))
        assert shops[0].ask("MSET", *changed) == "OK"
    for name in "ab":
        counts = shops[0].ask("MGET", *(f"{name}:n{i}" for i in range(1000)))
        assert counts == [None, b"1", None, None] * 250


def test_who_waits_too_long_for_keys_of_others_has_done_nothing(shops):
    """The only replica of solo is paused, so the first transaction stays in doubt."""
    assert shops[0].ask("KEYSPACE", "CREATE", "solo", "MODE", "raft", "SHARDS", 1,
                        "REPLICAS", 1) == "OK"
    silent = shops.wait_leader("solo")

    def placed():
        leaders = [(shops.leader(name), f"{name}:t") for name in ("default", "a", "b")]
        leaders = [pair for pair in leaders if pair[0] not in (None, silent)]
        return len(leaders) >= 2 and leaders[:2]
    (one, free), (other, locked) = wait_until(placed)
    assert one.ask("MSET", locked, "old", "solo:t", "old", free, "old") == "OK"
    wait_until(lambda: other.info()["transactions_prepared"] == "0")
    for server in shops:
        assert server.ask("CONFIG", "SET", "request-timeout", "300") == "OK"
    with one.conn() as first, other.conn() as second:
        silent.pause()
        first.send("MSET", locked, "new", "solo:t", "new")
        wait_until(lambda: other.info()["transactions_prepared"] == "1")
        assert second("MSET", locked, "late", free, "late").code == "TXNABORT"
        assert second("SET", locked, "late").code == "TRYAGAIN"
        assert first.read().code == "UNCERTAIN"
        silent.resume()
        after = wait_until(lambda: (found := second("MGET", locked, "solo:t", free)) and
                           isinstance(found, list) and found)
        assert after in ([b"old"] * 3, [b"new", b"new", b"old"])
