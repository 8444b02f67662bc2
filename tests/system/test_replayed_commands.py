# SPDX-License-Identifier: Apache-2.0
"""A live import stores the same data as Redis, even for commands whose result Redis leaves open."""
import random
import signal
import threading

import pytest

from cluster import Cluster, wait_until
from live_migration import Fault, Import, Link, info, run_import
from redis_servers import ALL, DEBIAN, Redis
from test_replication_commands import assert_equal, catch_up, contents, migration, position
from wire import Error

SEARCH = "GEOSEARCHSTORE near places FROMLONLAT 13.5 52.5 BYRADIUS 40 km COUNT 5 ANY".split()
PLACES = [("GEOADD", "places", 13 + i * 37 % 100 / 100, 52 + i * 53 % 97 / 100, f"p{i}")
          for i in range(200)]


def sources(r):
    """Returns the commands that create the keys that the random commands read."""
    commands = [("GEOADD", "wide:geo", 13 + r.randrange(9) / 9, 52 + r.randrange(9) / 9, f"m{i}")
                for i in range(300)]
    for name, size in enumerate([20, 20, 90, 200, 1500, 1200]):
        special = [0.1, "inf", "-inf"][:1 + name % 3]
        scores = [r.choice([r.random() * 10 ** r.randrange(-3, 17), *special]) for _ in range(size)]
        commands.append(("ZADD", f"wide:z{name}",
                         *(x for i, score in enumerate(scores) for x in (score, f"m{i}"))))
    commands += [("SADD", "wide:many", *(f"m{i}" for i in range(100, 1300))),
                 ("SADD", "wide:set", *(f"m{i}" for i in range(150))),
                 ("RPUSH", "wide:list", *r.choices(["m1", "M1", "é", "m22", "_"], k=30)),
                 ("RPUSH", "wide:numbers", *r.choices([1, "1.0", "01", "1e0", 2], k=30))]
    commands += [("SET", f"wide:weight:m{i}", r.randrange(3)) for i in range(100)]
    return commands + [("PFADD", f"wide:hll{i}", *range(i, 9 ** i, 3)) for i in range(1, 5)]


def geo_command(r, to):
    count = r.choice([[], ["COUNT", r.randint(1, 30)], ["COUNT", r.randint(1, 30), "ANY"]])
    options = [*count, *r.choice([[], ["ASC"], ["DESC"]])]
    centre, km = (13 + r.random(), 52 + r.random()), r.randint(1, 60)
    store = r.choice(["STORE", "STOREDIST"])
    area = r.choice([["BYRADIUS", km, "km"], ["BYBOX", km, km * 2, "km"]])
    return r.choice([
        ["GEOSEARCHSTORE", to, "wide:geo", "FROMLONLAT", *centre, *area, *options,
         *r.choice([[], ["STOREDIST"]])],
        ["GEORADIUS", "wide:geo", *centre, km, "km", *options, store, to],
        ["GEORADIUSBYMEMBER", "wide:geo", "m7", km, "km", *options, store, to]])


def sort_command(r, to):
    by = r.choice([[], [], ["BY", "nosort"], ["BY", "wide:weight:*"]])
    return ["SORT", r.choice(["wide:set", "wide:list", "wide:numbers", "wide:z2"]), *by,
            *r.choice([[], ["LIMIT", r.randrange(9), r.randrange(-1, 20)]]),
            *r.choice([[], [], ["GET", "#", "GET", "wide:weight:*"]]),
            *r.choice([[], ["DESC"]]), *r.choice([[], ["ALPHA"]]), "STORE", to]


def zset_command(r, to):
    keys = r.choices([f"wide:z{i}" for i in range(6)] + ["wide:set"], k=r.randint(2, 5))
    weights = ["WEIGHTS", *(r.choice([0, 1, -0.3, 1e-7, 3]) for _ in keys)]
    combine = [r.choice(["ZUNIONSTORE", "ZINTERSTORE"]), to, len(keys), *keys,
               *r.choice([[], weights]),
               *r.choice([[], [], ["AGGREGATE", r.choice(["MIN", "MAX", "COUNT"])]])]
    lex = [f"[m{r.randrange(5)}", f"(m{r.randrange(5, 10)}"]
    sets = [r.choice(["SINTERSTORE", "SDIFFSTORE"]), to, *r.sample(["wide:set", "wide:many"], 2)]
    return r.choice([combine] * 4 + [sets, ["ZRANGESTORE", to, keys[0], *lex, "BYLEX"],
                                     ["ZREMRANGEBYLEX", to, *lex]])


def later_command(r, key, other):
    """Returns a command that uses the result of an earlier one."""
    return r.choice([["RENAME", key, other], ["COPY", key, other, "REPLACE"], ["DEL", key],
                     ["COPY", key, other, "DB", 1, "REPLACE"], ["MOVE", key, 2], ["ZPOPMIN", key],
                     ["LMOVE", key, other, "LEFT", "RIGHT"], ["LSET", key, 0, "x"],
                     ["ZUNIONSTORE", other, 2, key, other], ["EXPIRE", key, 9000], ["INCR", "n"],
                     ["PFMERGE", "wide:hll", f"wide:hll{r.randint(1, 4)}"]])


def random_commands(r, n):
    """Most results get a key of their own, so that a later command does not hide a difference."""
    commands = []
    for i in range(n):
        to = f"wide:result{i}"
        commands.append(r.choice([geo_command, sort_command, zset_command])(r, to))
        keys = [f"wide:result{r.randint(max(0, i - 5), i)}" for _ in range(2)]
        commands += r.choice([[], [later_command(r, *keys)],
                              [["ZREMRANGEBYLEX", to, "[m1", "[m3"]]])
    return commands


@pytest.mark.long_except("redis-8.8-4")
@pytest.mark.parametrize("shards", [1, 4])
@pytest.mark.parametrize("release", ALL)
def test_random_commands_with_open_results(release, shards):
    r = random.Random(f"{release} {shards}")
    with migration(release, shards) as (redis, sennit, process), redis.conn() as c:
        c.pipeline(sources(r))
        for command in random_commands(r, 150):
            c(*command)
        assert_equal(redis, sennit, process)


@pytest.mark.long_except("redis-8.8")
@pytest.mark.parametrize("release", ALL)
def test_random_trims_of_streams(release):
    r = random.Random(release)
    with migration(release, options=["--stream-node-max-entries", 7]) as (redis, sennit, process):
        with redis.conn() as c:
            for number in range(60):
                key, policy = f"s{number}", r.choice([[], ["DELREF"], ["ACKED"], ["ACKED"]])
                c.pipeline([("XADD", key, i, "f", i) for i in range(1, 41)] +
                           [("XGROUP", "CREATE", key, "g", 0),
                            ("XREADGROUP", "GROUP", "g", "c", "COUNT", 35, "STREAMS", key, ">"),
                            ("XACK", key, "g", *r.sample(range(1, 36), r.randint(5, 35))),
                            ("XDEL", key, r.randint(1, 40))])
                trim = [r.choice(["MAXLEN", "MINID"]), *r.choice([[], ["="], ["~"], ["~"]])]
                trim += [r.randint(1, 40), *r.choice([[], ["LIMIT", 15]] if "~" in trim else [[]])]
                c(*r.choice([["XTRIM", key, *trim, *policy],
                             ["XADD", key, *policy, *trim, 50, "f", 1]]))
        assert_equal(redis, sennit, process)


def test_keys_are_copied_while_redis_keeps_changing_them():
    stop = threading.Event()

    def write(redis):
        with redis.conn() as c:
            while not stop.is_set():
                c.pipeline([SEARCH, ("ZUNIONSTORE", "sum", 2, "sum", "near"), ("INCR", "n")])

    with migration(DEBIAN) as (redis, sennit, process), redis.conn() as c:
        c.pipeline(PLACES)
        writer = threading.Thread(target=write, args=[redis])
        writer.start()
        try:
            for _ in range(3):
                catch_up(redis, sennit, process)
        finally:
            stop.set()
            writer.join()
        c.pipeline([SEARCH, ("SWAPDB", 0, 1), ("SELECT", 1), ("ZPOPMIN", "near")])
        assert_equal(redis, sennit, process)


@pytest.mark.long
def test_an_import_that_dies_before_the_copy_is_behind_and_loads_a_new_snapshot():
    with migration(DEBIAN) as (redis, sennit, first), redis.conn() as c, Link(redis) as link:
        first.kill()
        c.pipeline([*PLACES, SEARCH, ("INCR", "n")])
        link.watch = Fault(b"DUMP", "before", lambda: second)
        with Import(link, sennit, "--follow") as second:
            assert second.wait() == -signal.SIGKILL
        assert (sennit.ask("GET", "n"), sennit.ask("EXISTS", "near")) == (b"1", 0)
        assert position(sennit) < [int(info(redis)["master_repl_offset"])]
        first.start()
        first.wait_for("loading a new snapshot")
        assert_equal(redis, sennit, first)


def test_a_switch_waits_for_the_copy():
    with migration(DEBIAN) as (redis, sennit, process), redis.conn() as c:
        c.pipeline([*PLACES, SEARCH])
        run_import(redis, sennit, "--switch")
        assert contents(sennit) == contents(redis)
        assert not isinstance(sennit.ask("INCR", "n"), Error)


def test_the_import_stops_if_it_may_not_copy_the_key():
    with migration(DEBIAN) as (redis, sennit, process), redis.conn() as c:
        c.pipeline([("ACL", "SETUSER", "default", "-dump"), *PLACES, SEARCH])
        assert process.wait() == 1
        assert "can't copy a key" in process.text and "NOPERM" in process.text
        assert sennit.ask("EXISTS", "near") == 0


@pytest.mark.long
def test_a_key_is_copied_from_a_redis_cluster():
    with Cluster(1) as cluster, Redis(DEBIAN, "--cluster-enabled", "yes") as redis:
        assert redis.ask("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == "OK"
        wait_until(lambda: redis.ask("SET", "ready", 1) == "OK")
        with Import(redis, cluster[0], "--follow"), redis.conn() as c:
            wait_until(lambda: cluster[0].ask("GET", "ready") == b"1", 60)
            c.pipeline(PLACES)
            assert c("GEOSEARCHSTORE", "{places}near", *SEARCH[2:]) == 5
            assert c("EXPIRE", "{places}near", 9000) == 1
            wanted = c("ZRANGE", "{places}near", 0, -1), c("PEXPIRETIME", "{places}near")
            wait_until(lambda: wanted == (cluster[0].ask("ZRANGE", "{places}near", 0, -1),
                                          cluster[0].ask("PEXPIRETIME", "{places}near")))
