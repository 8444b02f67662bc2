# SPDX-License-Identifier: Apache-2.0
"""The rows: PARTS says what is measured of which systems; the functions above it, how.

Each part has both systems started, and filled with the same keys, before its functions are called.
"""
import binascii
import functools
import itertools
import os
import signal
import statistics
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TypeVar

import elements
import failover
import heavy
from loads import VALUE, Load, Pace, benchmark, fill, open_loop, percentile, resp
from locks import take_locks
from peers import NullCluster, NullServer, current_peers
from report import LESS, MORE, NULL, Row
from systems import Cluster, Etcd, Redis, Sennit, Sentinels, fail, redis_client, wait_until

CACHE = "primary ACK async DURABILITY memory"
ASYNC = f"MODE {CACHE}"
WRITES_A_SECOND = 20000
WRITTEN = ("key", "count")  # keyspaces for SET and INCR

READ_TURN_S = 2  # reads bring no checkpoints, which longer turns are for
NULL_TURN_S = 0.5

T = TypeVar("T")


@dataclass(frozen=True)
class Part:
    name: str
    strategy: str
    title: str
    systems: dict[str, Callable[[str], Cluster]]  # name -> what starts it in a directory
    keys: tuple[int, int]  # of the quick form, of the full one; 0: the part is not in it
    measures: tuple[Callable[["Run"], object], ...]
    loads: tuple[Load, ...] = ()
    turn_s: int = 5  # in the full form
    counts_pauses: bool = False  # processor time until a system's next turn belongs to its last one


@dataclass
class Run:
    """A part under way."""
    part: Part
    quick: bool
    systems: dict[str, Cluster]
    keys: int
    rounds: int
    rows: list[Row] = field(default_factory=list)

    def add(self, title: str, unit: str, better: str, runs: Mapping[str, Sequence[float]],
            drawn: bool = True) -> Row:
        """Adds a row to the report."""
        self.rows.append(Row(title, unit, better, runs, drawn))
        return self.rows[-1]

    def times(self, quick: T, full: T) -> T:
        return quick if self.quick else full

    def order(self, number: int) -> list[tuple[str, Cluster]]:
        """Systems take turns, also in being first: other work of the machine hits all."""
        systems = list(self.systems.items())
        first = number % len(systems)
        return systems[first:] + systems[:first]

    def each(self, times: int, measure: Callable[[Cluster], T]) -> dict[str, list[T]]:
        """name -> what measure(cluster) returned in its turns."""
        found: dict[str, list[T]] = {name: [] for name in self.systems}
        for number in range(times):
            for name, cluster in self.order(number):
                found[name].append(measure(cluster))
        return found


# ---- loads ----

Rounds = dict[str, list[dict[str, float]]]  # system -> the figures of each round


def measure_null_server(run: Run, load: Load) -> Rounds:
    """Returns the null server's figures for a load, or nothing if that server is not built."""
    if not os.path.exists(NullServer.PROGRAM):
        return {}
    null = NullCluster(run.systems["sennit"].directory)
    rounds = [benchmark(null, load, run.keys, 200 * load.clients * load.at_once)]
    for _ in range(run.rounds):
        rounds.append(benchmark(null, load, run.keys, int(rounds[-1]["ops"] * NULL_TURN_S)))
    null.stop()
    return {NULL: rounds[1:]}


def add_load_rows(run: Run, load: Load, found: Rounds) -> None:
    figures = [("ops", "op/s", MORE), ("p50", "p50 ms", LESS), ("p99", "p99 ms", LESS),
               ("cpu", "CPU us/op", LESS)]
    if any(len(cluster.running()) > 1 for cluster in run.systems.values()):
        figures.append(("busiest", "busiest us", LESS))
    for what, unit, better in figures:
        row = run.add(load.title, unit, better,
                      {name: [r[what] for r in rounds] for name, rounds in found.items()},
                      drawn=what == ("ops" if load.clients > 1 else "p50"))
        row.generator_limited = what == "ops" and row.is_near_null_server()


def measure_loads(run: Run) -> dict[Load, Rounds]:
    """Measures the part's loads. A short first run determines the number of requests in a round.

    All rounds of GET come last, so that the background work of the writes reaches only one of them.
    """
    found = {load: {name: [benchmark(cluster, load, run.keys, 20 * load.clients * load.at_once)]
                    for name, cluster in run.systems.items()} for load in run.part.loads}
    last: dict[str, tuple[dict[str, float], int, float]] = {}
    for number, load in sorted(itertools.product(range(run.rounds), found),
                               key=lambda step: step[1].test == "get"):
        runs = found[load]
        turn_s = run.times(0.7, READ_TURN_S if load.test == "get" else run.part.turn_s)
        for name, cluster in run.order(number):
            n = max(4 * load.clients * load.at_once, int(runs[name][-1]["ops"] * turn_s))
            if run.part.counts_pauses and name in last:
                turn, requests, ended_s = last[name]
                turn["cpu"] += (cluster.cpu_s() - ended_s) * 1e6 / requests
            runs[name].append(benchmark(cluster, load, run.keys, n))
            last[name] = runs[name][-1], n, cluster.cpu_s()
    for load, runs in found.items():
        found[load] = {name: rounds[1:] for name, rounds in runs.items()}
        add_load_rows(run, load, found[load] | measure_null_server(run, load))
    return found


def add_rates(run: Run, title: str, found: Mapping[str, Sequence[Mapping[str, float]]]) -> None:
    """Adds the rate and the CPU time.

    A Python client reports its own CPU time as `client_cpu`. The client counts as the limit if it
    needs more CPU time than sennit.
    """
    def values(what: str) -> dict[str, list[float]]:
        return {name: [r.get(what, 0) for r in rounds] for name, rounds in found.items()}
    rates = run.add(title, "op/s", MORE, values("ops"))
    cpu = run.add(title, "CPU us/op", LESS, values("cpu"), drawn=False)
    rates.generator_limited = (rates.is_near_null_server() or
                               statistics.median(values("client_cpu")["sennit"])
                               > cpu.median("sennit"))


def measure_idle(run: Run) -> None:
    def percent(cluster: Cluster) -> float:
        cluster.wait_idle()
        before, began = cluster.cpu_s(), time.monotonic()
        time.sleep(run.times(2, 5))
        return (cluster.cpu_s() - before) / (time.monotonic() - began) * 100
    run.add("all servers, without load", "% of a CPU", LESS, run.each(1, percent))


# ---- clients that do not wait for replies ----

OPEN_LOOP_RATE = 5000
OPEN_LOOPS = (Load("SET", "set", 1), Load("GET and SET", "get=1,set=1", 1))


def measure_open_loop(run: Run) -> None:
    """Measures the latency of one connection that sends at a fixed rate."""
    for load in run.part.loads:
        found = run.each(run.rounds, lambda cluster:
                         open_loop(cluster, load, run.keys, OPEN_LOOP_RATE, run.times(1, 3)))
        for what in ("p50", "p99"):
            run.add(f"{load.title}, {OPEN_LOOP_RATE:,}/s, open loop", f"{what} ms", LESS,
                    {name: [r[what] for r in turns] for name, turns in found.items()},
                    drawn=what == "p50")


def open_loop_part(strategy: str, policy: str, appendfsync: str) -> Part:
    """Returns the part that compares a policy on three servers with Redis and two replicas."""
    return Part(f"open-{strategy}", strategy,
                f"{policy} on three servers; redis with two replicas, appendfsync {appendfsync}",
                {"sennit": lambda d: Sennit(d, 3, f"MODE {policy}", keyspaces=("key",)),
                 "redis": lambda d: Redis(d, 3, appendfsync)},
                keys=(10000, 100000), loads=OPEN_LOOPS, measures=(measure_open_loop,))


# ---- several shards ----

SHARDS = 16
SHARDED = f"MODE raft SHARDS {SHARDS}"
SHARD_TAGS = {binascii.crc_hqx(b"%d" % i, 0) % 16384 * SHARDS // 16384: "{%d}" % i
              for i in range(100 * SHARDS)}
TAGS = [SHARD_TAGS[shard] for shard in range(SHARDS)]  # keys with it lie in this shard
# Keys of the last shard are with the leader that is asked.
TWO_KEYS = ("MULTI; SET key:{}__key__ __data__; SET key:{}__key__ __data__; EXEC"
            .format(*TAGS[-2:]))


def measure_locks(run: Run) -> None:
    """Each client has a lock of its own, in the shard of the leader that is asked."""
    for clients, title in ((64, "64 clients"), (1, "one client")):
        names = [f"key:{TAGS[-1]}lock{number}" for number in range(clients)]
        found = run.each(run.rounds, lambda cluster:
                         take_locks(cluster, names, run.times(1, run.part.turn_s)))
        add_rates(run, f"lock and unlock, {title}", found)


# ---- followers ----

def seen_after(cluster: Cluster, seconds: float) -> list[float]:
    """Milliseconds from the answer to a write until a reader at a follower sees it."""
    took = []
    with cluster.wait_leader().client() as w, cluster.follower().client() as r:
        until, number = time.monotonic() + seconds, 0
        while time.monotonic() < until:
            number += 1
            w.set("key:seen", number)
            answered = time.perf_counter()
            while int(r.get("key:seen") or 0) < number:
                if time.perf_counter() - answered > 10:
                    fail("a follower does not show a write")
            took.append((time.perf_counter() - answered) * 1e3)
            time.sleep(0.003)
    return sorted(took)


def confirmed(cluster: Cluster, seconds: float) -> list[float]:
    """Milliseconds of a write that a follower has: ACK 1, and SET with WAIT 1 in one packet."""
    took = []
    with redis_client(cluster.wait_leader()) as c:
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            began = time.perf_counter()
            pipe = c.pipeline(transaction=False).set("confirmed", VALUE)
            if isinstance(cluster, Redis):
                pipe.wait(1, 0)
            pipe.execute()
            took.append((time.perf_counter() - began) * 1e3)
    return sorted(took)


def add_percentiles(run: Run, title: str, found: dict[str, list[list[float]]]) -> None:
    for percent in (50, 99):
        run.add(title, f"p{percent} ms", LESS,
                {name: [percentile(took, percent) for took in turns]
                 for name, turns in found.items()}, drawn=percent == 50)


def measure_visible(run: Run) -> None:
    """At half of what the slower one reached with the first load."""
    loads = measure_loads(run)
    reached = [r["ops"] for runs in next(iter(loads.values())).values() for r in runs]
    half, seconds = int(min(reached) / 2), run.times(1, run.part.turn_s)

    def beside_writes(cluster: Cluster) -> list[float]:
        with Pace(cluster.wait_leader(), run.keys, half):
            return seen_after(cluster, seconds)
    add_percentiles(run, "answered until a follower shows it",
                    run.each(run.rounds, beside_writes))


def measure_followers(run: Run) -> None:
    measure_visible(run)
    seconds = run.times(1, run.part.turn_s)
    sennit = run.systems["sennit"]
    assert isinstance(sennit, Sennit)
    sennit.alter("ACK 1")
    add_percentiles(run, "ACK 1 (WAIT 1), one client",
                    run.each(run.rounds, lambda cluster: confirmed(cluster, seconds)))


def copy_once(cluster: Cluster, keys: int, rate: int) -> dict[str, float]:
    """A follower is lost for good, and an empty one takes its place."""
    leader = cluster.wait_leader()
    cluster.follower().stop(signal.SIGKILL)
    time.sleep(2)
    cluster.wait_idle()
    before = peak = leader.own_bytes()
    with Pace(leader, keys, rate) as pace:
        began = time.monotonic()
        new = cluster.add()

        def is_ready() -> bool:
            nonlocal peak
            peak = max(peak, leader.own_bytes())
            time.sleep(0.05)
            return cluster.has(new) and new.answers(last_key(keys))
        wait_until(is_ready, 600, "a new follower")
        return {"s": time.monotonic() - began, "MB more": (peak - before) / 1e6,
                "writes/s": pace.reached()}


def measure_copy(run: Run) -> None:
    for rate, when in ((0, "idle"), (WRITES_A_SECOND, f"{WRITES_A_SECOND:,} writes/s")):
        found = run.each(run.times(1, 3), lambda cluster: copy_once(cluster, run.keys, rate))
        for unit, better in (("s", LESS), ("MB more", LESS)) + (("writes/s", MORE),) * (rate > 0):
            run.add(f"a new follower, {when}", unit, better,
                    {name: [r[unit] for r in turns] for name, turns in found.items()},
                    drawn=unit == "s")


# ---- data at rest ----

def last_key(keys: int) -> str:
    return "key:%012d" % (keys - 1)


def without_kept(run: Run, resident: Mapping[str, tuple[int, int]]) -> dict[str, list[float]]:
    """sennit's memory when its data are in files alone; Redis has them in memory."""
    sennit = run.systems["sennit"]
    server = sennit.wait_leader()
    with redis_client(server) as c:
        usual = c.config_get("kept-bytes-max")["kept-bytes-max"]
        c.config_set("kept-bytes-max", 0)
        sennit.wait_idle()
        own = server.resident_bytes()[0]
        c.config_set("kept-bytes-max", usual)
    return {name: [(own if name == "sennit" else other) / 1e6]
            for name, (other, _) in resident.items()}


def measure_data(run: Run) -> None:
    """Memory, files, and how soon a server with all these keys serves again."""
    servers = {name: cluster.wait_leader() for name, cluster in run.systems.items()}
    resident = {name: s.resident_bytes() for name, s in servers.items()}
    run.add("resident memory of its own", "MB", LESS,
            {name: [own / 1e6] for name, (own, _) in resident.items()})
    run.add("with mapped files", "MB", LESS,
            {name: [(own + mapped) / 1e6] for name, (own, mapped) in resident.items()})
    run.add("of its own, kept-bytes-max 0", "MB", LESS, without_kept(run, resident))
    for cluster in run.systems.values():
        fill(cluster, run.keys)
    data_bytes = run.keys * (len(last_key(run.keys)) + len(VALUE))
    run.add("files, each key written twice", "x data", LESS,
            {name: [s.file_bytes() / data_bytes] for name, s in servers.items()})

    def serves_again(cluster: Cluster, number: int, rate: int) -> float:
        server = cluster.wait_leader()
        with Pace(server, run.keys, rate, until_killed=True):
            server.stop(number)
        began = time.monotonic()
        server.start()
        server.wait_ready(last_key(run.keys))
        return time.monotonic() - began
    for title, number, rate in (("serves again after SIGTERM", signal.SIGTERM, 0),
                                ("after kill -9 under load", signal.SIGKILL, WRITES_A_SECOND)):
        run.add(title, "s", LESS, run.each(run.times(2, 5), lambda cluster:
                                           serves_again(cluster, number, rate)))


# ---- servers that all take writes ----

def between(cluster: Cluster, load: Load, keys: int, n: int) -> float:
    """Bytes that the first server and another exchange for each byte of command."""
    assert isinstance(cluster, Sennit)
    writer = cluster.wait_leader()
    before = cluster.between_bytes(writer)
    benchmark(cluster, load, keys, n)
    command = len(resp(b"SET", last_key(keys).encode(), VALUE))
    return (cluster.between_bytes(writer) - before) / (len(cluster.running()) - 1) / (n * command)


def heal(cluster: Cluster, keys: int, changes: int) -> dict[str, float]:
    """A server is away for some changes, and back."""
    assert isinstance(cluster, Sennit)
    away = cluster.follower()
    away.stop()
    with redis_client(cluster.wait_leader()) as c:
        pipe = c.pipeline(transaction=False)
        for i in range(changes):
            pipe.set("key:%012d" % (i * 7919 % keys), VALUE)
        pipe.set("key:healed", changes).execute()
    began = time.monotonic()
    away.start()
    away.wait_ready("key:healed")
    took_s = time.monotonic() - began
    with redis_client(cluster.wait_leader()) as c:
        c.delete("key:healed")
    return {"s": took_s, "MB": cluster.between_bytes(away) / 1e6}


def measure_sites(run: Run) -> None:
    for cluster in run.systems.values():
        with redis_client(cluster.wait_leader()) as c:
            c.execute_command("KEYSPACE", "DIGEST", "key")  # of files, so they are written
        cluster.wait_idle()
    own = {name: sum(s.own_bytes() for s in cluster.running()) / len(cluster.running())
           for name, cluster in run.systems.items()}
    run.add("memory of a server for each key", "bytes", LESS,
            {name: [n / run.keys] for name, n in own.items()}, drawn=False)
    run.add("its files", "bytes", LESS,
            {name: [cluster.wait_leader().file_bytes() / run.keys]
             for name, cluster in run.systems.items()}, drawn=False)
    measure_visible(run)
    load, n = Load("", "set", 50, 16), run.times(20000, 200000)
    run.add("sent to each other server", "x command", LESS,
            run.each(3, lambda cluster: between(cluster, load, run.keys, n)))
    found = run.each(run.rounds, lambda cluster: heal(cluster, run.keys, 5000))
    for unit in ("s", "MB"):
        run.add("a server was away for 5,000 writes", unit, LESS,
                {name: [r[unit] for r in turns] for name, turns in found.items()})


def measure_hash_writes(run: Run) -> None:
    """Compares HSET with SET on the same servers."""
    def measure(commands: str) -> dict[str, float]:
        load = Load("", commands, 50, 16, keyspace="key", drawn_keys=True)
        return benchmark(run.systems["sennit"], load, run.keys, run.keys * run.times(1, 4))
    benchmark(run.systems["sennit"], Load("", elements.SMALL_FILLS[0], 4, 64, keyspace="key"),
              run.keys, run.keys)
    for title, hset in (("small hashes", f"HSET h__key__ {elements.SMALL_NAMES[3]} __number__"),
                        ("one large hash", "HSET key:hash __key__ 0123456789abcdef")):
        commands = {"sennit": hset, "SET": "SET __key__ 0123456789abcdef"}
        # The first round creates the keys and is not counted.
        rounds = [{name: measure(text) for name, text in commands.items()}
                  for _ in range(1 + run.rounds)][1:]
        add_rates(run, f"HSET, {title}, pipeline 16",
                  {name: [r[name] for r in rounds] for name in commands})


# ---- collections ----

def measure_element_memory(run: Run) -> None:
    """Each collection has as many elements as there are keys."""
    run.each(1, lambda cluster: elements.fill_bytes(cluster, elements.WARM_UP, run.keys))
    for kind, commands in elements.FILLS.items():
        run.add(f"memory for an element of a {kind}", "bytes", LESS,
                run.each(1, lambda cluster: elements.fill_bytes(cluster, commands, run.keys)))
    run.add("memory for a hash of five fields", "bytes", LESS,
            run.each(1, lambda cluster:
                     elements.fill_bytes(cluster, elements.SMALL_HASHES, run.keys)))


def measure_elements(run: Run) -> None:
    """Each collection has as many elements as there are keys."""
    run.each(1, lambda cluster: elements.fill_collections(cluster, run.keys))
    run.each(1, elements.load_script)
    measure_loads(run)


def measure_small_collections(run: Run) -> None:
    """Each type has as many collections as there are keys."""
    run.each(1, lambda cluster: elements.fill_small_collections(cluster, run.keys))
    measure_loads(run)


def measure_messages(run: Run) -> None:
    for title, load in (("BLPOP hand-over", elements.hand_over),
                        (f"PUBLISH to {elements.SUBSCRIBERS}", elements.publish)):
        for at_once in (1, 16):
            found = run.each(run.rounds, lambda cluster:
                             load(cluster, at_once, run.times(0.7, run.part.turn_s)))
            add_rates(run, f"{title}, pipeline {at_once}", found)


# ---- leaders that are lost ----

# Its name; its function, which tells the outage and the writes lost; how often, in each form.
Fault = tuple[str, Callable[[Cluster], tuple[float, int]], tuple[int, int]]


def measure_faults(run: Run, faults: Iterable[Fault]) -> None:
    """The worst of all, too: it is what somebody will meet."""
    lost = {name: 0 for name in run.systems}
    for title, fault, times in faults:
        if run.times(*times) == 0:
            continue
        found = run.each(run.times(*times), fault)
        for name, runs in found.items():
            lost[name] += sum(n for _, n in runs)
        took = {name: [outage_s for outage_s, _ in runs] for name, runs in found.items()}
        run.add(f"no write after {title}", "s", LESS, took)
        run.add(f"no write after {title}", "s, worst", LESS,
                {name: [max(all_s)] for name, all_s in took.items()}, drawn=False)
    run.add("acknowledged writes lost", "of all tries", LESS,
            {name: [n] for name, n in lost.items()}, drawn=False)


def measure_failover(run: Run) -> None:
    measure_faults(run, (("kill -9", failover.kill, (3, 2 * run.rounds)),
                         ("SIGSTOP", failover.stand_still, (0, run.rounds)),
                         ("hand-over under load", failover.hand_over, (0, run.rounds))))
    if not run.quick:
        run.add("elections without a failure, CPUs overloaded", "in 60 s", LESS,
                run.each(1, lambda cluster: failover.count_false_elections(cluster, 60)),
                drawn=False)


def measure_lost_server(run: Run) -> None:
    """Where nobody leads, the one that has written all keys."""
    measure_faults(run, (("kill -9", failover.kill, (3, 20)),
                         ("SIGSTOP", failover.stand_still, (1, 5))))


def measure_lost_primary(run: Run) -> None:
    measure_faults(run, (("kill -9", failover.kill, (2, 20)),
                         ("SIGSTOP", failover.stand_still, (0, 20))))


def measure_heavy(run: Run) -> None:
    figures = (("reply", "ms, reply"), ("wait", "ms, wait"), ("errors", "errors"),
               ("elections", "elections"), ("memory", "MB, peak"))
    for operation in heavy.OPERATIONS:
        for n in run.times([100000], [100000, 1000000]):
            found = run.each(1, lambda cluster: heavy.measure(cluster, operation, n))
            for figure, unit in figures:
                run.add(f"{operation.title}, {n:,}", unit, LESS,
                        {name: [r[figure] for r in runs] for name, runs in found.items()},
                        drawn=False)


def heavy_part(strategy: str) -> Part:
    return Part(f"heavy-{strategy}", strategy,
                f"heavy operations: {strategy} on three servers; redis with two replicas",
                {"sennit": lambda d: Sennit(d, 3, f"MODE {strategy}", keyspaces=(heavy.KEYSPACE,)),
                 "redis": lambda d: Redis(d, 3, "always")},
                keys=(1, 1), measures=(measure_heavy,))  # The operations create their own keys.


# ---- the table ----

AGREED = (Load("SET, one client", "set", 1), Load("SET, 64 clients", "set", 64),
          Load("GET, one client", "get", 1), Load("GET, 64 clients", "get", 64))

PARTS = (
    Part("raft", "raft", "raft on three servers; etcd on three nodes",
         {"sennit": lambda d: Sennit(d, 3, "MODE raft"), "etcd": lambda d: Etcd(d, 3)},
         keys=(10000, 100000),
         loads=(Load("SET, 256 clients", "set", 256),
                Load("SET, 16 clients, 16 at once", "set", 16, 16),
                Load("SET, one client", "set", 1),
                Load("GET, 256 clients", "get", 256),
                Load("GET, 256 clients, at a follower", "get", 256, at_follower=True)),
         measures=(measure_loads, measure_idle), turn_s=2),
    Part("txn", "raft", f"raft on three servers, {SHARDS} shards; etcd on three nodes",
         {"sennit": lambda d: Sennit(d, 3, SHARDED, keyspaces=("key",)),
          "etcd": lambda d: Etcd(d, 3)},
         keys=(10000, 100000),
         loads=(Load("two keys in two shards, 64 clients", TWO_KEYS, 64),
                Load("two keys in two shards, one client", TWO_KEYS, 1)),
         measures=(measure_loads, measure_locks)),
    Part("shards", "raft", f"raft on three servers, {SHARDS} shards; the same, one shard",
         {"sennit": lambda d: Sennit(d, 3, SHARDED, keyspaces=("key",)),
          "one shard": lambda d: Sennit(d, 3, "MODE raft", keyspaces=("key",))},
         keys=(10000, 100000),
         loads=(Load("EXEC of two keys, 64 clients", TWO_KEYS, 64),
                Load("EXEC of two keys, one client", TWO_KEYS, 1),
                Load("MSET of 16 keys, one client",
                     " ".join(["MSET", *(f"key:{tag} __data__" for tag in TAGS)]), 1),
                Load("MGET of 16 keys, one client",
                     " ".join(["MGET", *(f"key:{tag}" for tag in TAGS)]), 1)),
         measures=(measure_loads,)),
    Part("failover", "raft", "raft on three servers, the leader lost; etcd on three nodes",
         {"sennit": lambda d: Sennit(d, 3, "MODE raft"), "etcd": lambda d: Etcd(d, 3)},
         keys=(10000, 100000), measures=(measure_failover,)),
    Part("alone", "raft", "raft on one server; redis, appendfsync always",
         {"sennit": lambda d: Sennit(d, 1, "MODE raft"), **current_peers(1, "always")},
         keys=(100000, 1000000),
         loads=(Load("SET, 50 clients", "set", 50),
                Load("SET, 50 clients, pipeline 16", "set", 50, 16)),
         measures=(measure_loads,), turn_s=2),
    *(Part(name, "primary", f"{CACHE} on one server; redis, appendfsync everysec",
           {"sennit": lambda d: Sennit(d, 1, ASYNC), **current_peers(1, "everysec")},
           keys=keys,
           loads=tuple(Load(f"{test.upper()}, 50 clients, pipeline {at_once}", test, 50, at_once)
                       for test in ("set", "get") for at_once in pipelines),
           measures=(measure_loads,), turn_s=5)  # The turns together include checkpoints.
      for name, keys, pipelines in (("primary", (100000, 1000000), (1, 16)),
                                    ("primary-few", (0, 100000), (1, 16, 64)),
                                    ("primary-many", (0, 5000000), (16,)))),
    Part("followers", "primary", f"{CACHE} with two followers; redis with two replicas",
         {"sennit": lambda d: Sennit(d, 3, ASYNC), **current_peers(3, "everysec")},
         keys=(100000, 1000000),
         loads=(Load("SET, 50 clients", "set", 50),
                Load("SET, 50 clients, pipeline 16", "set", 50, 16)),
         measures=(measure_followers,), turn_s=2),
    Part("types", "primary", f"collections: {CACHE} on one server; redis, appendfsync everysec",
         {"sennit": lambda d: Sennit(d, 1, ASYNC), **current_peers(1, "everysec")},
         keys=(1000000, 1000000), loads=elements.LOADS, turn_s=1, counts_pauses=True,
         measures=(measure_elements, measure_messages)),
    Part("types-small", "primary", "small collections: the same servers",
         {"sennit": lambda d: Sennit(d, 1, ASYNC), **current_peers(1, "everysec")},
         keys=(100000, 100000), loads=elements.SMALL_LOADS, turn_s=1, counts_pauses=True,
         measures=(measure_small_collections,)),
    Part("types-memory", "primary", "collections: the memory of the same servers",
         {"sennit": lambda d: Sennit(d, 1, ASYNC), **current_peers(1, "everysec")},
         keys=(1000000, 1000000), measures=(measure_element_memory,)),
    Part("types-followers", "primary", "collections: the same with two followers, two replicas",
         {"sennit": lambda d: Sennit(d, 3, ASYNC), **current_peers(3, "everysec")},
         keys=(1000000, 1000000), loads=elements.LOADS, turn_s=1, counts_pauses=True,
         measures=(measure_elements, measure_messages)),
    Part("lost-primary", "primary", "primary ACK 1 on three servers, the primary lost; redis with "
         "two replicas and three sentinels",
         {"sennit": lambda d: Sennit(d, 3, "MODE primary ACK 1"),
          "redis": lambda d: Sentinels(d, 3, "everysec")},
         keys=(10000, 100000), measures=(measure_lost_primary,)),
    Part("copy", "primary", f"{CACHE}, a new follower; redis, a new replica",
         {"sennit": lambda d: Sennit(d, 3, ASYNC, ("--replace-after", "1s")),
          "redis": lambda d: Redis(d, 3, "everysec")},
         keys=(300000, 5000000), measures=(measure_copy,)),
    Part("multi", "multi", "multi on three servers; primary with two followers; 50 clients",
         {"sennit": lambda d: Sennit(d, 3, "MODE multi DURABILITY memory", keyspaces=WRITTEN),
          "primary": lambda d: Sennit(d, 3, ASYNC, keyspaces=WRITTEN)},
         keys=(100000, 300000),
         loads=tuple(Load(f"{test.upper()}{where}, pipeline {at_once}", test, 50,
                          at_once, everywhere=bool(where), keyspace=keyspace)
                     for where in ("", " everywhere")
                     for test, keyspace in (("set", "key"), ("incr", "count"))
                     for at_once in (1, 16)),
         measures=(measure_sites,)),
    Part("multi-hash", "multi", "HSET in multi on three servers; SET on the same servers",
         {"sennit": lambda d: Sennit(d, 3, "MODE multi DURABILITY memory", keyspaces=("key",))},
         keys=(100000, 100000), measures=(measure_hash_writes,)),
    Part("multi-streams", "multi", "XADD and SET in multi on three servers; the same in raft",
         {"sennit": lambda d: Sennit(d, 3, "MODE multi", keyspaces=("key",)),
          "raft": lambda d: Sennit(d, 3, "MODE raft", keyspaces=("key",))},
         keys=(100000, 300000),
         loads=tuple(Load(f"{name}, pipeline {at_once}", command, 50, at_once, keyspace="key")
                     for at_once in (1, 16)
                     for name, command in (("SET", "SET __key__ 0123456789abcdef"),
                                           ("XADD", "XADD key:jobs * f 0123456789abcdef"))),
         measures=(measure_loads,)),
    Part("paxos", "paxos", "paxos on three servers; raft on three",
         {"sennit": lambda d: Sennit(d, 3, "MODE paxos", keyspaces=("key",)),
          "raft": lambda d: Sennit(d, 3, "MODE raft", keyspaces=("key",))},
         keys=(10000, 100000), loads=AGREED, measures=(measure_loads, measure_lost_server)),
    Part("paxos-etcd", "paxos", "paxos on three servers; etcd on three nodes",
         {"sennit": lambda d: Sennit(d, 3, "MODE paxos", keyspaces=("key",)),
          "etcd": lambda d: Etcd(d, 3)},
         keys=(10000, 100000), loads=AGREED, measures=(measure_loads, measure_lost_server)),
    Part("modes", "raft", "raft on three servers; the other modes",
         {name: functools.partial(Sennit, count=3, options=f"MODE {policy}", keyspaces=("key",))
          for name, policy in (("sennit", "raft"), ("paxos", "paxos"), ("ACK 1", "primary ACK 1"),
                               ("ACK async", CACHE), ("multi", "multi DURABILITY memory"))},
         keys=(10000, 100000), turn_s=1, measures=(measure_loads,),
         loads=(Load("SET, one client", "set", 1), Load("SET, 64 clients", "set", 64),
                Load("SET, 64 clients, everywhere", "set", 64, everywhere=True),
                Load("GET, 64 clients", "get", 64))),
    open_loop_part("raft", "raft", "always"),
    open_loop_part("primary", CACHE, "everysec"),
    open_loop_part("multi", "multi", "always"),
    open_loop_part("paxos", "paxos", "always"),
    heavy_part("raft"),
    heavy_part("multi"),
    Part("data", "primary", f"{CACHE}, one server and its data; redis, everysec",
         {"sennit": lambda d: Sennit(d, 1, ASYNC), "redis": lambda d: Redis(d, 1, "everysec")},
         keys=(300000, 5000000), measures=(measure_data,)),
)
