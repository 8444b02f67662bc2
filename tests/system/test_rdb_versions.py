# SPDX-License-Identifier: Apache-2.0
"""Moves every type and encoding between sennit and each release of Redis and Valkey, by DUMP and
RESTORE and by RDB files."""
import glob
import os

import pytest

from cluster import free_port, run, wait_until
from redis_data import (AMBIGUOUS, FAR, contents, differences, differing, fill, load_library,
                        run_all, supports)
from redis_servers import ALL, CURRENT, Redis
from wire import Error

# These releases write the short form of an ambiguous back-length (src/data/rdb/listpack.h).
SHORT_FORM = ["redis-8.8", "valkey-9.1"]
REFUSALS = ["ERR Bad data format", "ERR DUMP payload version or checksum are wrong"]


def releases(names=ALL):
    return [pytest.param(x, marks=[] if x in CURRENT else pytest.mark.long) for x in names]


@pytest.fixture
def ours(one):
    with one[0].conn(timeout=120) as c:
        assert c("FLUSHALL") == "OK" and c("FUNCTION", "FLUSH") == "OK"
        yield c


@pytest.fixture(scope="module", params=releases())
def filled(request):
    """A filled server, its release, and its contents."""
    with Redis(request.param) as server, server.conn(timeout=120) as c:
        fill(c, ambiguous=True)
        load_library(c)
        yield server, request.param, contents(c)


def move(source, target, keys):
    """Copies keys by DUMP and RESTORE. Returns the keys that the target refuses."""
    refused = set()
    for key in keys:
        ttl = source("PTTL", key)
        expiry_ms = source("PEXPIRETIME", key) if supports(source, "PEXPIRETIME") else FAR
        reply = target("RESTORE", key, expiry_ms if ttl > 0 else 0, source("DUMP", key), "ABSTTL")
        if reply != "OK":
            assert reply in REFUSALS
            refused.add(key)
    return refused


def run_import(one, path):
    return run("import", path, "--server", f"127.0.0.1:{one[0].port}", timeout=300)


@pytest.mark.slow
def test_payloads_come_in_and_go_back(filled, ours):
    server, release, wanted = filled
    with server.conn(timeout=120) as theirs:
        assert move(theirs, ours, wanted) == set()
        assert differing(wanted, contents(ours)) == []
        if release == "redis-6.2":
            return
        assert ours("FUNCTION", "RESTORE", theirs("FUNCTION", "DUMP")) == "OK"
        assert ours("FCALL", "filled", 0) == b"here"
    with Redis(release) as other, other.conn(timeout=120) as back:
        refused = move(ours, back, wanted)
        expected = {b"stream-ambiguous"} if release in SHORT_FORM else set()
        if release == "valkey-9.1":
            expected |= {b"hash-ttl-small", b"hash-ttl-many"}
        assert refused == expected
        assert differing({k: wanted[k] for k in wanted.keys() - refused}, contents(back)) == []
        for key in wanted.keys() - refused:
            if wanted[key]["type"] == "stream":
                assert back("XREVRANGE", key, "+", "-")[::-1] == wanted[key]["entries"]
        assert back("FUNCTION", "RESTORE", ours("FUNCTION", "DUMP")) == "OK"
        assert back("FCALL", "filled", 0) == b"here"


def test_a_file_is_imported(filled, one, ours):
    server, release, wanted = filled
    done = run_import(one, server.save())
    assert done.returncode == 0, done.stderr
    assert differing(wanted, contents(ours)) == []
    assert release == "redis-6.2" or ours("FCALL", "filled", 0) == b"here"


@pytest.mark.long
def test_a_stream_with_many_groups_and_consumers_is_imported(one, ours):
    """The parts of this stream end within its entries, groups, consumers and pending entries."""
    with Redis("redis-8.8") as server, server.conn(timeout=120) as theirs:
        run_all(theirs, [["XADD", "k", f"{i}-0", "f", i] for i in range(1, 20001)])
        run_all(theirs, [["XGROUP", "CREATE", "k", f"g{i}", 0] for i in range(9000)])
        run_all(theirs, [["XGROUP", "CREATECONSUMER", "k", "g1", i] for i in range(9000)])
        run_all(theirs, [["XREADGROUP", "GROUP", group, i % 7, "COUNT", 20, "STREAMS", "k", ">"]
                         for group in ("g1", "g2", "g8999") for i in range(1000)])
        run_all(theirs, [["XDEL", "k", *[f"{i}-0" for i in range(4000, 4500)]]])
        done = run_import(one, server.save())
        assert done.returncode == 0, done.stderr
        assert differences(theirs, ours) == []


# ---- payloads that a server could misread ----

LENIENT = {"valkey-9.1": ["--rdb-version-check", "relaxed"]}


@pytest.mark.parametrize("release", releases(ALL[1:]))
@pytest.mark.parametrize("size", [AMBIGUOUS, pytest.param(2**21 - 6, marks=pytest.mark.long)])
def test_an_ambiguous_stream_is_read_or_refused(ours, release, size):
    ambiguous = {b"value": ["f", "x" * size], b"name": ["x" * size, "v"],
                 b"middle": ["f", "x" * size, "g", 1]}
    plain = {b"shorter": ["f", "x" * (size - 1)], b"longer": ["f", "x" * (size + 1)]}
    for key, fields in {**ambiguous, **plain}.items():
        # The entry is neither in the first node of its stream nor in the last.
        run_all(ours, [["XADD", key, f"{i}-0", *(fields if i == 150 else ["f", i])]
                       for i in range(1, 300)])
    with Redis(release, *LENIENT.get(release, [])) as server, server.conn() as theirs:
        refused = move(ours, theirs, [*ambiguous, *plain])
        assert refused == (set(ambiguous) if release in SHORT_FORM else set())
        for key in {*ambiguous, *plain} - refused:
            for command in (("XRANGE", key, "-", "+"), ("XREVRANGE", key, "+", "-")):
                assert theirs(*command) == ours(*command)
    for key in ambiguous:
        assert ours("RESTORE", "copy", 0, ours("DUMP", key), "REPLACE") == "OK"
        assert ours("XRANGE", "copy", "-", "+") == ours("XRANGE", key, "-", "+")


def test_valkey_refuses_field_ttls_in_both_modes(ours):
    run_all(ours, [["HSET", "h", "f", "v"], ["HPEXPIREAT", "h", FAR, "FIELDS", 1, "f"]])
    with Redis("valkey-9.1") as server, server.conn() as theirs:
        for mode in ("strict", "relaxed"):
            assert theirs("CONFIG", "SET", "rdb-version-check", mode) == "OK"
            assert move(ours, theirs, [b"h"]) == {b"h"}
        assert theirs("DBSIZE") == 0


# ---- data that sennit cannot store ----

READ = [["XADD", "k", "1-0", "f", "v"], ["XGROUP", "CREATE", "k", "g", 0],
        ["XREADGROUP", "GROUP", "g", "c", "STREAMS", "k", ">"]]
# The commands that create the key, a part of the error, and the remedy that the error names.
UNSUPPORTED = [
    ([["ARSET", "k", 0, "v"]], "the array type", None),
    ([["VADD", "k", "VALUES", 2, 1, 2, "e"]], "the module type 'vectorset'", None),
    ([["XADD", "k", "IDMP", "producer", "id", "*", "f", "v"]], "XADD IDMP", None),
    ([*READ, ["XNACK", "k", "g", "FAIL", "IDS", 1, "1-0"]], "XNACK",
     ["XCLAIM", "k", "g", "c", 0, "1-0"]),
    ([*READ, ["XCFGSET", "k", "IDMP-MAXSIZE", 5]], "IDMP settings",
     ["XCFGSET", "k", "IDMP-DURATION", 100, "IDMP-MAXSIZE", 100]),
]


def test_what_sennit_lacks_is_refused_by_name(one, ours):
    with Redis("redis-8.8") as server, server.conn() as theirs:
        for commands, name, remedy in UNSUPPORTED:
            run_all(theirs, [["FLUSHALL"], ["SET", "other", 1], *commands])
            reply = ours("RESTORE", "k", 0, theirs("DUMP", "k"))
            assert isinstance(reply, Error) and name in reply
            done = run_import(one, server.save())
            assert done.returncode != 0
            assert name in done.stderr and "'k'" in done.stderr and "offset" in done.stderr
            assert ours("DBSIZE") == 0
            if remedy is not None:
                run_all(theirs, [remedy])
                assert move(theirs, ours, [b"k", b"other"]) == set()
                assert differences(theirs, ours) == []
                assert ours("FLUSHALL") == "OK"


# ---- the settings that change a file ----

SETTINGS = {
    "idle-times-no-checksum": ["--maxmemory-policy", "allkeys-lru", "--rdbchecksum", "no",
                               "--rdbcompression", "no"],
    "frequencies-slots": ["--maxmemory-policy", "allkeys-lfu", "--cluster-enabled", "yes"],
    "aof-base": ["--appendonly", "yes", "--list-compress-depth", 1],
}


@pytest.mark.parametrize("release",
                         ["redis-8.8", pytest.param("valkey-9.1", marks=pytest.mark.long)])
@pytest.mark.parametrize("name", SETTINGS)
def test_every_form_of_a_file_is_imported(one, ours, release, name):
    port = ["--cluster-port", free_port()] if "slots" in name else []
    with Redis(release, *SETTINGS[name], *port) as server, server.conn() as theirs:
        if "slots" in name:
            assert theirs("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == "OK"
            wait_until(lambda: b"cluster_state:ok" in theirs("CLUSTER", "INFO"))
        fill(theirs, many=600)
        path = server.save()
        if name == "aof-base":
            assert not isinstance(theirs("BGREWRITEAOF"), Error)
            wait_until(lambda: b"aof_rewrite_in_progress:0" in theirs("INFO", "persistence"))
            path = max(glob.glob(os.path.join(server.dir, "appendonlydir", "*.base.rdb")))
        done = run_import(one, path)
        assert done.returncode == 0, done.stderr
        assert differences(theirs, ours) == []
