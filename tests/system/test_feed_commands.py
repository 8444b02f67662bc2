# SPDX-License-Identifier: Apache-2.0
"""A reader that applies the change feed has the same data as the keyspace, for every write command.

Each test compares a reader of the log tail and a reader of a snapshot with ordinary commands. In
the keyspace `raft`, the raw form is also applied to a mirror, which must then have the same data.
"""
import collections
import random
import time

import pytest

from cluster import Cluster, wait_until
from feed_reader import Reader, Stream, member, read_keys
from redis_data import FAR, fill, run_all
from replication_cases import BITS, CASES, HASH, LIST, SETS, STREAM, ZSETS
from wire import Error, table, text

KEYSPACES = {  # Name -> database and options.
    "raft": (4, "MODE raft"),
    "sharded": (5, "MODE raft SHARDS 3"),
    "primary": (6, "MODE primary"),
    "multi": (7, "MODE multi"),
}
MIRROR_DATABASE = 8
LIBRARY = ("#!lua name=feed\n"
           "redis.register_function('push', function(k) return redis.call('rpush', k[1], 1) end)")
JSON = 'json.set j@ $ {"a":[1,2,3],"o":{"b":true},"n":1,"s":"x"}'

# The cases of the migration, and these. The syntax is that of replication_cases.py.
ALL_CASES = [case for case in CASES if "select" not in case] + f"""
{HASH} ; set h@ string ; {LIST} ; sunionstore a@ x@ ; {SETS} ; sort a@ alpha store b@
{ZSETS} ; set c@ 1 ex 900 ; zunionstore c@ 1 a@ ; expire a@ 900 ; rename a@ b@ ; rename c@ b@
{LIST} ; ltrim a@ 1 0 ; {ZSETS} ; zremrangebyscore a@ -inf inf ; {HASH} ; hdel h@ a b c d
{LIST} ; linsert a@ after 1 x ; linsert a@ after 1 y ; linsert a@ before x z ; ltrim a@ 2 5
zadd a@ -inf a inf b 1e-300 c 0.1 d -0 e 1e22 f 1 g ; zremrangebyrank a@ 0 1 ; zpopmax a@ 2
{BITS} ; expire a@ 900 ; setrange a@ 70000 x ; append a@ y ; setbit a@ 3 1 ; rename a@ b@
setrange a@ 70000 x ; copy a@ b@ ; set a@ short ; getex b@ ex 900 ; bitfield b@ set u8 900000 0
{HASH} ; hpexpire h@ 10 fields 2 a b ; sleep ; hset h@ e 5 ; hpexpire h@ 10 fields 3 c d e ; sleep
{STREAM} ; copy s@ t@ ; xtrim s@ maxlen 0 ; xadd t@ 5-1 a 007 a -1 b 18446744073709551615
{HASH} ; move h@ 9 ; select 9 ; move h@ DB ; select DB ; copy h@ i@ db DB
{JSON} ; json.arrappend j@ $.a 4 5 ; json.arrinsert j@ $.a 1 [6] ; json.arrpop j@ $.a 0
{JSON} ; json.arrtrim j@ $.a 1 1 ; json.clear j@ $.o ; json.del j@ $.n ; json.forget j@ $.a[0]
{JSON} ; json.numincrby j@ $.n 2 ; json.nummultby j@ $.n 3 ; json.strappend j@ $.s "y"
{JSON} ; json.toggle j@ $.o.b ; json.merge j@ $ {{"o":null,"p":1}} ; json.mset j@ $.q 1 k@ $ []
{JSON} ; expire j@ 900 ; copy j@ k@ ; rename j@ l@ ; json.del k@
multi ; incr a@ ; lpush b@ 1 ; sadd c@ 1 ; del a@ ; hset a@ f 1 ; exec
evalsha SHA 1 a@ ; fcall push 1 b@
set a@ 1 ; vset a@ CONTEXT:a@ 2 ; vdel a@ CONTEXT:a@
lock acquire a@ 900000 ; lock renew a@ TOKEN 900000 ; lock release a@ TOKEN
set a@ 1 ; lock acquire a@ 900000 ; lock attach a@ TOKEN a@ ; lock release a@ TOKEN
{SETS} ; flushdb ; {LIST} ; keyspace flush NAME ; {HASH} ; flushall ; {ZSETS}
""".strip().splitlines()

MULTI_ONLY = {"vset", "vdel"}
REFUSALS = {"MODE", "CROSSSLOT"}
# Write commands that change no key of a keyspace. SWAPDB changes the numbers of two keyspaces.
WITHOUT_CASE = {"swapdb", "function|load", "function|restore", "function|delete", "function|flush"}
# Only an import or a mirror uses the subcommands of MIRROR. Their own tests cover them.
WITHOUT_CASE_PREFIX = "mirror|"


class Mirror:
    """Applies the raw feed of a keyspace with one shard to the keyspace `standby` of `c`."""

    def __init__(self, c, stream):
        self.c, self.stream = c, Stream(stream.c, stream.name + ":raw")
        assert c("SELECT", MIRROR_DATABASE) == c("CLIENT", "IMPORT", "ON") == "OK"
        status = table(c("MIRROR", "STATUS", "standby")[0])
        self.name, self.cursor = status["name"], status["cursor"] or ""

    def read_keys(self):
        for entry_id, fields in self.stream.catch_up():
            assert self.c("MIRROR", "APPLY", self.name, self.cursor, entry_id,
                          fields["effects"]) == "OK"
            self.cursor = entry_id
        return read_keys(self.c)


class Keyspace:
    """An empty keyspace, a connection to its database, and a reader of its feed."""

    def __init__(self, server, standby, name):
        self.name, self.database = name, KEYSPACES[name][0]
        self.c = server.conn()
        assert self.c("SELECT", self.database) == "OK"
        wait_until(lambda: self.c("FLUSHDB") == "OK")
        self.readers = []
        self.mirror = None
        self.add_reader()
        if name == "raft":
            self.mirror = Mirror(standby.conn(), self.readers[0].streams[0])
            self.compare_mirror()

    def add_reader(self):
        """Adds a reader that starts with a snapshot. The mirror also takes a new snapshot."""
        self.readers.append(Reader(self.c, self.name))
        self.compare()
        if self.mirror is not None:
            self.compare_mirror()
            self.mirror.stream.cursor = "0"
            self.compare_mirror()

    def compare_mirror(self):
        assert self.mirror.read_keys() == read_keys(self.c)

    def compare(self, pattern="*", matches=lambda key: True):
        """Compares all readers with the keyspace. Returns the last reader's new changes."""
        changes = []

        def differences():
            # In MODE multi, a reader hides expired keys itself.
            now_ms = time.time() * 1000 if self.name == "multi" else None
            expected = read_keys(self.c, pattern)
            for reader in self.readers:
                new = reader.catch_up()
                changes.extend(new if reader is self.readers[-1] else [])
                actual = {k: v for k, v in reader.model.contents(now_ms).items() if matches(k)}
                yield from (f"{key[:40]}: {str(actual.get(key))[:200]} instead of "
                            f"{str(expected.get(key))[:200]}" for key in {*actual, *expected}
                            if actual.get(key) != expected.get(key))

        # A key can expire, or a transaction can be resolved, between the two reads.
        deadline = time.monotonic() + 20
        while found := list(differences()):
            assert time.monotonic() < deadline, found[:3]
            time.sleep(0.01)
        return changes

    def run(self, *commands):
        """Runs commands that must succeed, and returns their changes."""
        run_all(self.c, commands)
        return self.compare()


@pytest.fixture(scope="module")
def server(one):
    for name, (database, options) in KEYSPACES.items():
        assert one[0].ask("KEYSPACE", "CREATE", name, *options.split(), "DATABASE",
                          database) == "OK"
    assert one[0].ask("FUNCTION", "LOAD", LIBRARY) == b"feed"
    one.wait_ready()
    return one[0]


@pytest.fixture(scope="module")
def standby():
    with Cluster(1) as cluster:
        assert cluster[0].ask("KEYSPACE", "CREATE", "standby", "MODE", "raft", "MIRROR", "yes",
                              "DATABASE", MIRROR_DATABASE) == "OK"
        cluster.wait_ready()
        yield cluster[0]


@pytest.fixture
def keyspace(server, standby, request):
    result = Keyspace(server, standby, getattr(request, "param", "raft"))
    with result.c:
        yield result
    if result.mirror is not None:
        result.mirror.c.close()


def in_keyspaces(*names):
    return pytest.mark.parametrize("keyspace", names, indirect=True)


def as_long(*names):
    return [pytest.param(name, marks=pytest.mark.long) for name in names]


def run_case(keyspace, case, number, results):
    """Runs a case, and compares after each command. Adds OK or the error code to `results`."""
    c, suffix = keyspace.c, f"-{number}"
    constants = {"FAR": FAR, "FARS": FAR // 1000, "DB": keyspace.database, "NAME": keyspace.name,
                 "SHA": c("SCRIPT", "LOAD", "return redis.call('incr', KEYS[1])")}

    def argument(word):
        if word.startswith("DUMP:"):
            return c("DUMP", argument(word[5:])) or ""
        if word.startswith("CONTEXT:"):
            reply = c("VGET", argument(word[8:]))
            return "" if isinstance(reply, Error) else reply[0]
        return word[:-1] + suffix if word.endswith("@") else constants.get(word, word)

    for words in map(str.split, case.split(" ; ")):
        if words == ["sleep"]:
            time.sleep(0.03)
        else:
            reply = c(*map(argument, words))
            for name in (words[0], "|".join(words[:2])):
                results[name].add(reply.code if isinstance(reply, Error) else "OK")
            if words[:2] == ["lock", "acquire"]:
                constants["TOKEN"] = reply
        if "multi ;" not in case and "select" not in case:
            keyspace.compare("*" + suffix, lambda key: key.endswith(suffix.encode()))


def write_commands(rows):
    for row in rows:
        if "write" in map(text, row[2]):
            yield text(row[0])
        yield from write_commands(row[9])


@pytest.mark.slow_except("primary")
@in_keyspaces("raft", "primary", "multi", *as_long("sharded"))
def test_every_write_command(keyspace):
    results = collections.defaultdict(set)
    for number, case in enumerate(ALL_CASES):
        if "flush" in case:
            keyspace.add_reader()
        run_case(keyspace, case, number, results)
    keyspace.add_reader()

    missing = {name: results[name] for name in write_commands(keyspace.c("COMMAND"))
               if "OK" not in results[name] and name not in WITHOUT_CASE
               and not name.startswith(WITHOUT_CASE_PREFIX)}
    # A command may be missing only because the mode or the number of shards rules it out.
    assert {name: codes for name, codes in missing.items() if not codes & REFUSALS} == {}
    assert keyspace.name != "raft" or set(missing) == MULTI_ONLY


@in_keyspaces("raft", *as_long("primary", "multi"))
def test_every_type_and_encoding(keyspace):
    has_all_types = keyspace.name != "multi"
    fill(keyspace.c, streams=has_all_types, field_ttls=True, many=600)
    keyspace.compare()
    keyspace.add_reader()


@pytest.mark.slow
@in_keyspaces("raft", *as_long("sharded", "primary", "multi"))
def test_large_collections(keyspace):
    n = 6000  # One batch effect removes at most 4096 elements.
    names = [f"m{i}" for i in range(n)]
    keyspace.run(["SADD", "set", *names], ["RPUSH", "list", *[i % 3 for i in range(n)]],
                 ["ZADD", "zset", *[x for i, name in enumerate(names) for x in (i // 50, name)]],
                 ["HSET", "hash", *[x for name in names[:1500] for x in (name, 1)]])
    keyspace.add_reader()
    keyspace.run(["ZUNIONSTORE", "range", 1, "zset"], ["COPY", "hash", "hash2"],
                 ["SORT", "list", "STORE", "sorted"], ["SDIFFSTORE", "set2", "set"],
                 ["SPOP", "set", 4500], ["LREM", "list", 0, 1], ["LREM", "list", -100, 2],
                 ["ZREMRANGEBYSCORE", "range", 10, 100], ["ZREMRANGEBYRANK", "range", 700, -1],
                 ["ZREMRANGEBYLEX", "zset", "[m1", "(m3"], ["LTRIM", "sorted", 4500, -100],
                 ["RENAME", "set2", "hash"], ["ZPOPMIN", "zset", 1000])
    keyspace.add_reader()


@in_keyspaces("raft", *as_long("multi"))
def test_restored_collections(keyspace):
    """RESTORE logs a small collection, and each later part of a large one, as batch effects."""
    c = keyspace.c
    for part, names in enumerate(("zyx", "abc")):
        keyspace.run(["SADD", f"set{part}", *names], ["RPUSH", f"list{part}", *names],
                     ["HSET", f"ordered{part}", *[x for name in names for x in (name, 1)]],
                     ["HSET", f"hash{part}", *[x for name in names for x in (name, name * 99)]])
    for kind in ("set", "list", "ordered", "hash"):
        for at in (["REPLACE"], ["REPLACE"], ["AT", 3]):
            keyspace.run(["RESTORE", kind, FAR, c("DUMP", kind + ("1" if "AT" in at else "0")),
                          "ABSTTL", *at])
    assert c("LRANGE", "list", 0, -1) == [b"z", b"y", b"x", b"a", b"b", b"c"]
    assert keyspace.name == "multi" or c("HKEYS", "ordered") == c("LRANGE", "list", 0, -1)
    keyspace.add_reader()


@in_keyspaces("raft", "multi")
def test_long_and_binary_strings(keyspace):
    r = random.Random(1)
    odd = [b"", b"\xff\x00", b'"\\\n\x7f\x1b', "é\u202e😀".encode(), b"\xed\xa0\x80", b"k" * 5000]
    keyspace.run(*[command for key in odd for command in (
        ["SET", key, key], ["HSET", b"h" + key, key, key], ["RPUSH", b"l" + key, key, key],
        ["SADD", b"s" + key, key], ["ZADD", b"z" + key, 1, key, 2, b"\xfe" + key, 3, "last"],
        ["ZPOPMIN", b"z" + key], ["RENAME", b"s" + key, b"t" + key])])
    keyspace.run(["SET", "text", "€" * 800_000], ["SET", "binary", r.randbytes(1_200_001)],
                 ["HSET", "hash", "large", "a" * 1_100_000 + "\"", "medium", "b" * 2000],
                 ["SETRANGE", "sparse", 300_000, "é" * 2000], ["SETRANGE", "sparse", 5, "x"])
    if keyspace.name != "multi":
        keyspace.run(["XADD", "stream", "*", "a", "b" * 1_100_000, b"\xff", 1],
                     ["XADD", "stream", "*", "a", "b" * 300_000], ["XADD", "stream", "*", "", ""])
    keyspace.add_reader()


def test_expiry_names_the_keys_and_fields(keyspace):
    fields = [f"f{i}".encode() for i in range(300)]  # One effect removes at most 128 fields.
    changes = keyspace.run(
        ["SET", "string", 1, "PX", 20], ["HSET", "hash", "stays", 1],
        ["HSETEX", "hash", "PX", 20, "FIELDS", len(fields), *[x for f in fields for x in (f, 1)]])
    wait_until(lambda: keyspace.c("HLEN", "hash") == 1 and not keyspace.c("EXISTS", "string"))
    changes += keyspace.compare()
    assert {"op": "delete", "key": "string", "expired": True} in changes
    assert sorted(member(change, "field") for change in changes
                  if change["op"] == "remove" and change["expired"]) == sorted(fields)


def test_eviction_is_reported(server):
    with server.conn() as c:
        assert c("KEYSPACE", "CREATE", "cache", "MODE", "primary", "MAXMEMORY", "1mb",
                 "EVICT", "allkeys-random") == "OK"
        wait_until(lambda: c("SET", "cache:first", 1) == "OK")
        reader = Reader(c, "cache")
        changes = reader.catch_up()
        for i in range(200):
            assert c("SET", f"cache:{i}", "x" * 10_000) == "OK"

        def is_equal():
            changes.extend(reader.catch_up())
            return reader.model.contents() == read_keys(c, "cache:*")
        wait_until(is_equal)
        deletes = [change for change in changes if change["op"] == "delete"]
        assert deletes and all(change["evicted"] for change in deletes)
