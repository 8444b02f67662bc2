# SPDX-License-Identifier: Apache-2.0
"""MODE errors name the keyspace and the required mode, whichever server receives the command."""
import pytest

from cluster import Cluster, is_retryable, wait_until

LONG = "k" * 64
# Each keyspace has one replica, so the other server must forward the command.
KEYSPACES = {"bank": "raft", "cache": "primary", "cart": "multi", "config": "paxos",
             "strict": "multi STRICT yes", "db": "paxos DATABASE 3", LONG: "raft"}
NO_STREAMS = "MODE streams require MODE raft, primary or multi; keyspace 'config' is MODE paxos"
ONE_SLOT = ("MODE keyspace 'config' is MODE paxos, where all keys of a command or MULTI must be in "
            "one hash slot; nothing was applied; use the same {hash tag} for all keys")


def cross_shard(keyspace):
    return (f"MODE cross-shard transactions require MODE raft or primary; keyspace '{keyspace}' is "
            f"MODE {KEYSPACES[keyspace]}; nothing was applied; use one keyspace and the same "
            "{hash tag} for all keys")


# These commands are also allowed inside MULTI and in scripts. The second word is the key.
ANYWHERE = {
    "VGET bank:a": "MODE VGET requires MODE multi; keyspace 'bank' is MODE raft",
    "VSET config:a x y": "MODE VSET requires MODE multi; keyspace 'config' is MODE paxos",
    "VDEL cache:a x": "MODE VDEL requires MODE multi; keyspace 'cache' is MODE primary",
    "XADD config:x * f v": NO_STREAMS,
    f"VSET {LONG}:a x y": f"MODE VSET requires MODE multi; keyspace '{LONG}' is MODE raft",
    "BLPOP strict:q 0":
        "MODE keyspace 'strict' is STRICT and refuses blocking pops such as BLPOP, because in MODE "
        "multi two servers can pop the same element; use MODE raft",
    "SETNX strict:a 1":
        "MODE keyspace 'strict' is STRICT and refuses set-if-absent writes such as SET NX, because "
        "in MODE multi another server may set the key concurrently; use MODE raft",
}
ALONE = {
    "LOCK ACQUIRE cache:a 1000": "MODE LOCK requires MODE raft; keyspace 'cache' is MODE primary",
    "LOCK INFO config:a": "MODE LOCK requires MODE raft; keyspace 'config' is MODE paxos",
    "LOCK RELEASE cart:a 1": "MODE LOCK requires MODE raft; keyspace 'cart' is MODE multi",
    "LOCK LIST cache": "MODE LOCK requires MODE raft; keyspace 'cache' is MODE primary",
    "CONFLICTS bank": "MODE CONFLICTS requires MODE multi; keyspace 'bank' is MODE raft",
    "FAILOVER cart": "MODE FAILOVER requires MODE raft or primary; keyspace 'cart' is MODE multi",
    "XREAD BLOCK 0 STREAMS config:x $": NO_STREAMS,
    "MSET config:a 1 config:b 2": ONE_SLOT,
    "MSET bank:a 1 cart:a 2": cross_shard("cart"),
}
FENCE = "MODE FENCE requires MODE raft; keyspace 'cache' is MODE primary"
TRANSACTIONS = {
    "FENCE cache:a 1; SET cache:a 1": FENCE,
    "FENCE cache:a 1; SET bank:a 1": FENCE,
    "SET config:a 1; SET config:b 2": ONE_SLOT,
    "SET bank:a 1; SET config:b 2": cross_shard("config"),
}


@pytest.fixture(scope="module")
def pair():
    with Cluster(2) as cluster:
        for name, policy in KEYSPACES.items():
            assert cluster[0].ask("KEYSPACE", "CREATE", name, "MODE", *policy.split(),
                                  "REPLICAS", 1) == "OK"
        for server in cluster:
            wait_until(lambda s=server: len(s.ask("KEYSPACE", "LIST")) == len(KEYSPACES) + 1)
            for name in KEYSPACES:
                wait_until(lambda s=server, n=name: not is_retryable(s.ask("SET", f"{n}:up", 1)))
        yield cluster


@pytest.fixture(params=[0, 1])
def c(pair, request):
    with pair[request.param].conn() as conn:
        yield conn


def test_single_commands(c):
    for command, text in (ANYWHERE | ALONE).items():
        assert c(*command.split()) == text


def test_inside_multi(c):
    for command, text in ANYWHERE.items():
        assert c.transaction(command.split()) == [text]


def test_whole_transactions(c):
    for commands, text in TRANSACTIONS.items():
        assert c.transaction(*(command.split() for command in commands.split(";"))) == text


def test_inside_scripts(c):
    for command, text in ANYWHERE.items():
        words = command.split()
        assert c("EVAL", "return redis.pcall(unpack(ARGV))", 1, words[1], *words) == text
        assert c("EVAL", "return redis.call(unpack(ARGV))", 1, words[1], *words).startswith(text)


def test_script_without_keys_in_paxos(c):
    assert c("SELECT", 3) == "OK"
    assert c("EVAL", "return 1", 0).startswith(
        "MODE keyspace 'db' is MODE paxos, where a write, EVAL or FCALL must name at least one key")


def test_request_id_in_a_strict_keyspace(c):
    assert c("CLIENT", "REQUEST", "id") == "OK"
    assert c("SET", "strict:a", 1).startswith(
        "MODE CLIENT REQUEST is refused because keyspace 'strict' is STRICT")


def test_restore_of_unsupported_values(c):
    assert c("XADD", "bank:x", "*", "f", "v")
    dump = c("DUMP", "bank:x")
    assert c("RESTORE", "config:x", 0, dump) == NO_STREAMS


def test_large_element_in_multi(c):
    assert c("HSET", "cart:h", "f", "v" * (9 << 20)).startswith(
        "MODE element too large: at most 8 MB, because keyspace 'cart' is MODE multi")
