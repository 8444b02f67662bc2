# SPDX-License-Identifier: Apache-2.0
"""The parts that measure replication over distance: beside etcd, beside Redis, and beside targets.

Values are random bytes unless a row says otherwise, so compression does not help them.
"""
import base64
import json
import os
import random
import signal
import socket
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import redis

from distant import DistantCluster, DistantEtcd, DistantRedis, DistantSennit
from loads import Load, benchmark, resp
from parts import Part, Run, measure_loads
from report import LESS, MORE
from security import terms
from systems import Sennit, Server, fail, redis_client, wait_until

THREE = ("eu", "us", "ap")
SPREAD = "REGIONS eu:1,us:1,ap:1 SURVIVE region"
VALUE_BYTES = 200
KEYS, CHANGED = 200_000, 1000
MB = 1e6


@contextmanager
def own_cluster(run: Run, regions: Sequence[str], rtt_ms: float, keyspaces: dict[str, str],
                flags: Sequence[str] = ()) -> Iterator[DistantSennit]:
    """Runs a cluster for one measurement, beside those of the part."""
    directory = f"{next(iter(run.systems.values())).directory}-{time.monotonic_ns()}"
    cluster = DistantSennit(directory, regions, rtt_ms, keyspaces, flags)
    try:
        yield cluster
    finally:
        cluster.stop()


def distant_sennit(run: Run) -> DistantSennit:
    cluster = run.systems["sennit"]
    assert isinstance(cluster, DistantSennit)
    return cluster


def add_target(run: Run, title: str, unit: str, better: str, value: float, target: float) -> None:
    run.add(title, unit, better, {"sennit": [value], "target": [target]}, drawn=False)


def seconds_of(action: Callable[[], object]) -> float:
    began = time.monotonic()
    action()
    return time.monotonic() - began


def set_all(server: Server, keys: Sequence[str], value_bytes: int = VALUE_BYTES) -> float:
    """Writes random values on one connection without waiting for replies. Returns the seconds."""
    requests = b"".join(resp(b"SET", key.encode(), os.urandom(value_bytes)) for key in keys)
    with socket.create_connection(("127.0.0.1", server.port), timeout=300) as s:
        sender = threading.Thread(target=s.sendall, args=(requests,), daemon=True)
        began = time.monotonic()
        sender.start()
        replies = s.makefile("rb")
        for _ in keys:
            if (reply := replies.readline()) != b"+OK\r\n":
                fail(f"{server.name} replied {reply[:200]!r}")
        return time.monotonic() - began


def set_distance(cluster: DistantSennit, rtt_ms: float, mbit: float = 0) -> None:
    """Changes the links and restarts the servers, which then measure the new round trip."""
    for server in cluster.servers:
        server.stop(signal.SIGKILL)
    cluster.distance(rtt_ms, mbit)
    for server in cluster.servers:
        cluster.proxy.start(server)
    cluster.wait_whole()


# ---- the latency of each mode ----

# Each keyspace's options, and the round trips of a write and a read in eu, then in us.
MODES = {
    "raft-zone": ("MODE raft REGIONS eu:3,us:1", (0, 0, 1, 1)),
    "raft-region": (f"MODE raft {SPREAD}", (1, 1, 2, 2)),
    "primary": ("MODE primary ACK async READ any REGIONS eu:3,us:1", (0, 0, 1, 0)),
    "paxos": (f"MODE paxos {SPREAD}", (1, 1, 1, 1)),
    "multi": ("MODE multi REGIONS eu:1,us:1,ap:1", (0, 0, 0, 0)),
}
# A request meets its target if it takes at most this many round trips more than it must.
SLACK_RTT = 0.3


def median_ms(server: Server, *command: str) -> float:
    with redis_client(server) as c:
        return 1e3 * statistics.median(seconds_of(lambda: c.execute_command(*command))
                                       for _ in range(9))


def measure_modes(run: Run) -> None:
    options = {name: mode[0] for name, mode in MODES.items()}
    with own_cluster(run, (*THREE, "eu", "eu"), 80, options) as cluster:
        for name, (_, expected) in MODES.items():
            trips = iter(expected)
            for region in ("eu", "us"):
                for command in (("SET", f"{name}:{region}", "v"), ("GET", f"{name}:{region}")):
                    took_ms = median_ms(cluster.in_region(region)[0], *command)
                    add_target(run, f"{name}, {command[0]} in {region}", "p50 RTT", LESS,
                               took_ms / 80, next(trips) + SLACK_RTT)


# ---- timeouts and windows ----

def open_loop_result(server: Server, rate: int, seconds: int) -> dict[str, Any]:
    done = subprocess.run(
        [Sennit.program, "bench", "--server", f"127.0.0.1:{server.port}", "--clients", "1",
         "--value", str(VALUE_BYTES), "--rate", str(rate), "--open-loop", "--seconds",
         str(seconds), "--json"], capture_output=True, text=True, check=False, timeout=120)
    if done.returncode != 0:
        fail(f"requests at {rate}/s failed: {done.stdout[-500:]} {done.stderr[-500:]}")
    result: dict[str, Any] = json.loads(done.stdout)[0]
    return result


def measure_steady_writes(run: Run) -> None:
    cluster = distant_sennit(run)
    for rtt_ms in (80, 250):
        set_distance(cluster, rtt_ms)
        wait_until(lambda: cluster.writers("key") == cluster.in_region("eu"), 60, "a leader in eu")
        for rate in (50, 500, 5000):
            result = open_loop_result(cluster.servers[0], rate, run.times(2, 5))
            add_target(run, f"{rate:,} SET/s at {rtt_ms} ms", "p99 RTT", LESS,
                       result["latency_us"]["p99"] / 1e3 / rtt_ms, 1.3)
    keys = [f"key:{i}" for i in range(KEYS)]
    add_target(run, "remote pipeline at 250 ms", "op/s", MORE,
               KEYS / set_all(cluster.in_region("us")[0], keys), 20_000)


def count_replies(server: Server, seconds: float) -> tuple[int, int]:
    """Increments one key for a while. Returns the numbers of OK replies and of errors."""
    good = bad = 0
    with redis_client(server, 60) as c:
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            try:
                c.incr("paxos:hot")
                good += 1
            except redis.ResponseError:
                bad += 1
    return good, bad


def measure_paxos(run: Run) -> None:
    cluster = distant_sennit(run)
    with ThreadPoolExecutor(3) as pool:
        counts = list(pool.map(lambda s: count_replies(s, run.times(8, 20)), cluster.servers))
    good = [count[0] for count in counts]
    title = "paxos, three writers at 250 ms"
    add_target(run, title, "% OK", MORE, 100 * sum(good) / sum(a + b for a, b in counts), 95)
    add_target(run, title, "% slowest", MORE, 100 * min(good) / max(good), 50)

    writer, _, reader = cluster.servers
    reader.stop(signal.SIGKILL)
    set_all(writer, ["paxos:missed"])
    writer.stop(signal.SIGKILL)
    cluster.proxy.start(reader)
    wait_until(lambda: redis_client(reader), 30, "the restart")
    with redis_client(reader) as c:
        wait_until(lambda: c.set("paxos:other", 1), 60, "a majority after the restart")
        took_s = seconds_of(lambda: c.get("paxos:missed") or fail("the missed write is lost"))
    add_target(run, "paxos, missed write at 250 ms", "RTT", LESS, took_s / 0.25, 5)
    cluster.proxy.start(writer)


def measure_burst(run: Run) -> None:
    cluster = distant_sennit(run)
    set_distance(cluster, 80, 10)
    home = cluster.in_region("eu")
    wait_until(lambda: cluster.writers("key") == cluster.writers("burst") == home, 60,
               "leaders in eu")
    megabytes = run.times(10, 50)
    before, slowest_s = terms(cluster), 0.0
    with ThreadPoolExecutor(1) as pool, redis_client(home[0]) as c:
        burst = pool.submit(set_all, home[0], [f"burst:{i}" for i in range(megabytes * 10)],
                            100_000)
        while not burst.done():
            slowest_s = max(slowest_s, seconds_of(lambda: c.set("key:small", 1)))
    title = f"{megabytes} MB burst at 10 Mbit/s"
    add_target(run, title, "elections", LESS, terms(cluster) - before, 0)
    add_target(run, title, "s, others", LESS, slowest_s, 0.6)
    add_target(run, title, "Mbit/s", MORE, megabytes * 8 / burst.result(), 9)


# ---- placement, relaying and compression ----

def measure_learner(run: Run) -> None:
    """Compares two keyspaces on the same servers, of which one has a learner in us."""
    options = {"far": "MODE raft REGIONS eu:3,us:1", "near": "MODE raft REGIONS eu:3"}
    with own_cluster(run, ("eu", "eu", "eu", "us"), 80, options) as cluster:
        for clients, n in ((1, 2000), (50, 50_000)):
            rates: dict[str, list[float]] = {name: [] for name in options}
            for _ in range(run.times(3, 7)):
                for name, found in rates.items():
                    load = Load("", "set", clients, keyspace=name)
                    found.append(benchmark(cluster, load, 100_000, n)["ops"])
            add_target(run, f"eu:3,us:1 / eu:3, {clients} writing", "% of op/s", MORE,
                       100 * statistics.median(rates["far"]) / statistics.median(rates["near"]), 90)


def measure_relay(run: Run) -> None:
    with own_cluster(run, ("eu", "us") * 3, 80, {"six": "MODE multi REGIONS eu:3,us:3"}) as cluster:
        keys, value_bytes = [f"six:{i}" for i in range(5000)], 2000
        cluster.proxy.call("reset_counters")
        set_all(cluster.servers[0], keys, value_bytes)
        for server in cluster.in_region("us"):
            server.wait_ready(keys[-1])
        sent = cluster.proxy.call("bytes_sent", "eu", "us")
        add_target(run, "multi, three replicas per region", "copies", LESS,
                   sent / (len(keys) * value_bytes), 1.1)


# ---- anti-entropy ----

def fall_behind(cluster: DistantCluster, keyspace: str) -> None:
    """Stops the replica in us and changes keys until the log no longer covers that replica."""
    writer = cluster.servers[0] if isinstance(cluster, DistantRedis) else \
        cluster.writers(keyspace)[0]
    cluster.in_region("us")[0].stop()
    set_all(writer, [f"{keyspace}:{i}" for i in random.sample(range(KEYS), CHANGED)])
    set_all(writer, [f"{keyspace}:filler"] * (1600 if isinstance(cluster, Sennit) else 20), 100_000)
    with redis_client(writer, 60) as c:
        c.delete(f"{keyspace}:filler")
        if isinstance(cluster, Sennit):
            c.execute_command("KEYSPACE", "DIGEST", keyspace)  # This writes a checkpoint.
    cluster.wait_idle()


def catch_up(cluster: DistantCluster, keyspace: str, rtt_ms: int, mbit: int) -> tuple[float, float]:
    """Returns the seconds from the replica's start until it serves current data, and the MB."""
    replica, marker = cluster.in_region("us")[0], f"{keyspace}:{time.monotonic_ns()}"
    fall_behind(cluster, keyspace)
    set_all(cluster.servers[0], [marker])
    cluster.distance(rtt_ms, mbit)
    before, began = cluster.bytes_between("eu", "us"), time.monotonic()
    cluster.proxy.start(replica)

    def is_current() -> bool:
        with redis_client(replica) as c:
            if isinstance(cluster, Sennit) and not c.info().get("snapshots_installed"):
                return False
            return c.get(marker) is not None
    wait_until(is_current, 300, "the replica's catch-up")
    took_s, sent = time.monotonic() - began, cluster.bytes_between("eu", "us") - before
    cluster.distance(0)
    return took_s, sent / MB


LINKS = {"250 ms": (250, 0), "10 Mbit/s": (80, 10)}
CATCH_UP_MODES = {"primary": "MODE primary ACK async READ any", "raft": "MODE raft READ any",
                  "multi": "MODE multi"}


def catch_up_on_links(cluster: DistantCluster) -> dict[str, tuple[float, float]]:
    set_all(cluster.servers[0], [f"key:{i}" for i in range(KEYS)])
    set_all(cluster.servers[0], ["key:last"])
    cluster.in_region("us")[0].wait_ready("key:last")
    return {name: catch_up(cluster, "key", *link) for name, link in LINKS.items()}


def measure_catch_up(run: Run) -> None:
    peer = run.systems["redis"]
    assert isinstance(peer, DistantRedis)
    theirs = catch_up_on_links(peer)
    for mode, options in CATCH_UP_MODES.items():
        with own_cluster(run, ("eu", "us"), 0, {"key": f"{options} REGIONS eu:1,us:1"},
                         ("--wal-keep", "0")) as cluster:
            ours = catch_up_on_links(cluster)
        for link in LINKS:
            for i, unit in enumerate(("s", "MB")):
                run.add(f"{mode}, {link}", unit, LESS,
                        {"sennit": [ours[link][i]], "redis": [theirs[link][i]]}, drawn=i == 0)


def flip_byte(server: Server, value: bytes) -> None:
    """Changes one byte of each copy of `value` in the storage engine of a stopped server."""
    changed = False
    for path in Path(server.files(), "db").glob("*.sst"):
        content = path.read_bytes()
        # Compression may have replaced a few bytes of the value, so any piece of it will do.
        pieces = (value[at:at + 20] for at in range(0, len(value), 20))
        if piece := next((piece for piece in pieces if piece in content), None):
            path.write_bytes(content.replace(piece, b"!" + piece[1:]))
            changed = True
    if not changed:
        fail(f"{server.name} has not stored the value")


def measure_repair(run: Run) -> None:
    value = base64.b64encode(os.urandom(150))
    with own_cluster(run, THREE, 80, {"key": f"MODE raft READ any {SPREAD}"}) as cluster:
        victim = cluster.in_region("us")[0]
        with redis_client(cluster.servers[0], 60) as c:
            c.set("key:flipped", value)
            victim.wait_ready("key:flipped")
            c.execute_command("KEYSPACE", "DIGEST", "key")
            victim.stop()
            flip_byte(victim, value)
            cluster.proxy.start(victim)
            cluster.wait_whole()
            c.execute_command("KEYSPACE", "CHECK", "key")
        with redis_client(victim) as c:
            wrong = sum(c.get("key:flipped") != value for _ in range(100))
        add_target(run, "one changed byte", "wrong GETs", LESS, wrong, 0)
        add_target(run, "one changed byte, after CHECK", "problems", LESS,
                   sum(bool(row["trouble"]) for row in cluster.shard_rows()), 0)


PARTS = (
    Part("regions-etcd", "regions", "raft in three regions, 80 ms apart; etcd on the same links",
         {"sennit": lambda d: DistantSennit(d, THREE, 80, {"key": f"MODE raft {SPREAD}"}),
          "etcd": lambda d: DistantEtcd(d, THREE, 80)},
         keys=(1, 1), measures=(measure_loads,), turn_s=3,
         loads=(Load("SET, one client", "set", 1), Load("GET, one client", "get", 1),
                Load("SET, 256 clients", "set", 256))),
    Part("regions-catch-up", "regions",
         f"a replica that missed {CHANGED:,} of {KEYS:,} keys and the log; full sync of redis",
         {"redis": DistantRedis}, keys=(1, 1), measures=(measure_catch_up,)),
    Part("regions-targets", "regions", "sennit over distance; its targets (RTT: round trips)",
         {"sennit": lambda d: DistantSennit(d, THREE, 80, {
             "key": f"MODE raft {SPREAD}", "burst": f"MODE raft {SPREAD}",
             "paxos": f"MODE paxos {SPREAD}"})},
         keys=(1, 1),
         measures=(measure_steady_writes, measure_paxos, measure_burst, measure_modes,
                   measure_learner, measure_relay, measure_repair)),
)
