# SPDX-License-Identifier: Apache-2.0
"""Transactions that are too large, too many or too late: clear errors, and nothing applied."""
import pytest

from cluster import wait_until
from wire import encode

WIDE = [f"wide:{i}" for i in range(1000)]


@pytest.fixture(scope="module")
def shops(three):
    """a and b, of one shard each, and one of more shards than a transaction may have."""
    for name, shards in (("a", 1), ("b", 1), ("wide", 65)):
        assert three[0].ask("KEYSPACE", "CREATE", name, "MODE", "raft", "SHARDS", shards) == "OK"
    three.wait_ready()
    return three


def test_a_transaction_has_keys_of_64_shards_at_most(shops):
    with shops[1].conn() as c:
        sets = [("SET", key, 1) for key in ["a:x", *WIDE]]
        for answer in (c("MSET", *(word for _, *pair in sets for word in pair)), c("MGET", *WIDE),
                       c("WATCH", *WIDE), c.transaction(*sets)):
            assert answer == "ERR too many shards: a transaction can use keys of at most 64 " \
                             "shards; nothing was applied"
        assert c.transaction(("MGET", "a:x", WIDE[0], WIDE[-1])) == [[None] * 3]


def test_a_transaction_writes_16_mb_in_each_shard_at_most(shops):
    with shops[1].conn() as c:
        sets = ("SET", "a:x", 1), ("SET", "b:x", b"x" * (17 << 20))
        assert "can write at most 16 MB" in c.transaction(*sets)
        assert c("MGET", "a:x", "b:x") == [None, None]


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
    """The leader of b is silent, so nobody can say yet how the first one ends."""
    def placed():
        leaders = [shops.leader(name) for name in ("default", "a", "b")]
        return None not in leaders and len(set(leaders)) == 3 and leaders
    one, other, silent = wait_until(placed)
    assert one.ask("MSET", "a:t", "old", "b:t", "old", "t", "old") == "OK"
    for server in shops:
        assert server.ask("CONFIG", "SET", "request-timeout", "300") == "OK"
    with one.conn() as first, other.conn() as second:
        silent.pause()
        first.send("MSET", "a:t", "new", "b:t", "new")
        wait_until(lambda: other.info()["transactions_prepared"] == "1")
        assert second("MSET", "a:t", "late", "t", "late").code == "TXNABORT"
        assert second("SET", "a:t", "late").code == "TRYAGAIN"
        assert first.read().code == "UNCERTAIN"
        silent.resume()
        after = wait_until(lambda: (found := second("MGET", "a:t", "b:t", "t")) and
                           isinstance(found, list) and found)
        assert after in ([b"old"] * 3, [b"new", b"new", b"old"])
