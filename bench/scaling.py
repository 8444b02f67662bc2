# SPDX-License-Identifier: Apache-2.0
"""The parts `io-threads`, `reshard`, `mode-change` and `slots`, which measure how a cluster grows
and changes under load."""
import json
import os
import signal
import socket
import subprocess
import threading
import time

from loads import VALUE, Load, benchmark, resp, run_tool, sennit_bench, sennit_bench_words
from parts import ASYNC, CACHE, Part, Run
from peers import current_peers
from report import LESS, MORE
from systems import Cluster, Sennit, Server, fail, redis_client, wait_until

Figures = dict[str, float]


def add_target(run: Run, title: str, unit: str, better: str, value: float, target: float) -> None:
    run.add(title, unit, better, {"sennit": [value], "target": [target]}, drawn=False)


# ---- I/O threads ----

THREADS = ("--io-threads", "3")
ONE_THREAD = "one thread"
THREAD_LOADS = tuple(Load(f"{test.upper()}, pipeline {depth}", test, 50, depth)
                     for test in ("set", "get") for depth in (1, 16))


def measure_threads(run: Run) -> None:
    """Two cores cannot show a gain in throughput, so the rows show CPU time per request."""
    found = {load: run.each(run.rounds, lambda cluster: benchmark(
        cluster, load, run.keys, run.times(40_000, 100_000) * (5 if load.at_once > 1 else 1)))
        for load in THREAD_LOADS}
    for others, figures in (([name for name in run.systems if name != ONE_THREAD], ["busiest"]),
                            (["sennit", ONE_THREAD], ["busiest", "cpu"])):
        for load, turns in found.items():
            for figure in figures:
                run.add(load.title, "busiest us" if figure == "busiest" else "CPU us/op", LESS,
                        {name: [turn[figure] for turn in turns[name]] for name in others},
                        drawn=figure == "busiest")


# ---- resharding ----

MIXED = Load("", "get=1,set=1", 50)
PROBE_DEPTH, PROBE_REST_S = 16, 0.01
PROBE_RATE = int(PROBE_DEPTH / PROBE_REST_S)
# The servers remove the old shards within two seconds after a resharding has finished.
REMOVAL_S = 2.5
PAUSE_TARGET_MS, THROUGHPUT_TARGET_PERCENT = 100, 70


class Probe(threading.Thread):
    """Sends pipelines of writes, and records the errors and the longest time without a reply."""

    def __init__(self, server: Server):
        super().__init__(daemon=True)
        self.socket = socket.create_connection(("127.0.0.1", server.port), timeout=60)
        self.stopping = threading.Event()
        self.longest_ms, self.errors = 0.0, 0

    def run(self) -> None:
        pipeline = b"".join(resp(b"SET", b"probe:%d" % i, VALUE) for i in range(PROBE_DEPTH))
        with self.socket, self.socket.makefile("rb") as replies:
            replied = time.monotonic()
            while not self.stopping.wait(PROBE_REST_S):
                self.socket.sendall(pipeline)
                self.errors += sum(replies.readline() != b"+OK\r\n" for _ in range(PROBE_DEPTH))
                before, replied = replied, time.monotonic()
                self.longest_ms = max(self.longest_ms, (replied - before) * 1e3)


class IdleThread(threading.Thread):
    """Only sleeps, and records its longest delay as "stall ms". That is a stall of the whole
    machine, which the probe counts as a pause too."""

    def __init__(self, stopping: threading.Event):
        super().__init__(daemon=True)
        self.stopping, self.longest_ms = stopping, 0.0

    def run(self) -> None:
        woke = time.monotonic()
        while not self.stopping.wait(PROBE_REST_S):
            before, woke = woke, time.monotonic()
            self.longest_ms = max(self.longest_ms, (woke - before - PROBE_REST_S) * 1e3)


def run_cli(cluster: Cluster, *words: str) -> float:
    """Runs a subcommand of sennit, and returns the seconds that it took."""
    began = time.monotonic()
    done = subprocess.run([Sennit.program, *words, "--server",
                           f"127.0.0.1:{cluster.servers[0].port}"],
                          capture_output=True, text=True, check=False)
    if done.returncode != 0:
        fail(f"sennit {' '.join(words)}: {done.stderr[-500:]}")
    return time.monotonic() - began


def reshard(cluster: Cluster, shards: int) -> float:
    return run_cli(cluster, "keyspace", "alter", "default", "SHARDS", str(shards))


def count_commands(server: Server) -> int:
    with redis_client(server) as c:
        return int(c.info("stats")["total_commands_processed"])


def alter_under_load(cluster: Cluster, option: tuple[str, str], keys: int, rate: int) -> Figures:
    """The probe's writes are a part of `rate`. The pause includes the removal of the old shards.
    The throughput does not, because the load catches up on its delayed requests by then."""
    leader = cluster.wait_leader() if option[0] == "SHARDS" else cluster.servers[0]
    words = sennit_bench_words([leader], MIXED, keys, 10**10)
    words += ["--rate", str(max(rate - PROBE_RATE, 1))]
    probe = Probe(leader)
    idle = IdleThread(probe.stopping)
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as load:
        try:
            probe.start()
            idle.start()
            before = count_commands(leader)
            seconds = run_cli(cluster, "keyspace", "alter", "default", *option)
            reached = (count_commands(leader) - before) / seconds
            time.sleep(REMOVAL_S)
        finally:
            probe.stopping.set()
            load.send_signal(signal.SIGINT)
        result = json.loads(load.communicate()[0])[0]
    probe.join()
    cluster.wait_idle()
    return {"seconds": seconds, "pause": probe.longest_ms, "rate": 100 * reached / rate,
            "errors": result["errors"] + probe.errors, "stall": idle.longest_ms}


def backup_and_restore(cluster: Cluster) -> float:
    """Returns the seconds that both steps take, with an idle source and an idle new cluster."""
    backup = os.path.join(cluster.directory, "backup")
    seconds = run_cli(cluster, "backup", backup)
    fresh = Sennit(os.path.join(cluster.directory, "restored"), 3, "MODE raft")
    seconds += run_cli(fresh, "restore", backup)
    fresh.stop()
    return seconds


def measure_reshard(run: Run) -> None:
    cluster = run.systems["sennit"]
    sennit_bench(cluster, [cluster.wait_leader()],
                 Load("", "HSET hash __key__ __key__", 4, 64), run.keys, run.keys)
    offline_s = backup_and_restore(cluster)
    for title, shards in (("1 to 8 shards", 8), ("8 to 3 shards", 3)):
        rate = int(benchmark(cluster, MIXED, run.keys, 100_000)["ops"] / 2)
        found = alter_under_load(cluster, ("SHARDS", str(shards)), run.keys, rate)
        title += f", {rate:,} op/s"
        add_target(run, title, "s", LESS, found["seconds"], offline_s)
        add_target(run, title, "pause ms", LESS, found["pause"], PAUSE_TARGET_MS)
        run.add(title, "stall ms", LESS, {"sennit": [found["stall"]]}, drawn=False)
        add_target(run, title, "% of rate", MORE, found["rate"], THROUGHPUT_TARGET_PERCENT)
        add_target(run, title, "errors", LESS, found["errors"], 0)
    add_target(run, "3 to 8 shards, idle", "s", LESS, reshard(cluster, 8), offline_s)


# ---- changes of mode ----

# The keyspace starts in MODE raft. MODE primary copies keys in the same way as that mode.
MODE_SEQUENCE = ("multi", "paxos", "raft", "paxos", "multi", "raft")
MODE_PAUSE_TARGET_MS = 250
MODE_CHANGE_RATE = 4000  # Every mode sustains this number of requests per second.


def measure_mode_change(run: Run) -> None:
    cluster, old = run.systems["sennit"], "raft"
    for mode in MODE_SEQUENCE:
        found = alter_under_load(cluster, ("MODE", mode), run.keys, MODE_CHANGE_RATE)
        title = f"{old} to {mode}, {MODE_CHANGE_RATE:,} op/s"
        run.add(title, "s", LESS, {"sennit": [found["seconds"]]}, drawn=False)
        add_target(run, title, "pause ms", LESS, found["pause"], MODE_PAUSE_TARGET_MS)
        add_target(run, title, "errors", LESS, found["errors"], 0)
        old = mode


# ---- cluster clients ----

SLOT_SHARDS = 6


def forwarded(cluster: Cluster) -> int:
    total = 0
    for server in cluster.running():
        with redis_client(server) as c:
            total += int(c.info("all")["forwarded_requests"])
    return total


def leaders_are_even(cluster: Cluster) -> bool:
    with redis_client(cluster.servers[0]) as c:
        rows = [dict(zip(row[::2], row[1::2]))
                for row in c.execute_command("SHARD", "LIST", "default")]
    leaders = [row[b"name"] for row in rows if row[b"role"] == b"leader"]
    return all(leaders.count(s.name.encode()) == SLOT_SHARDS // 3 for s in cluster.servers)


def set_directly(cluster: Cluster, is_sharded: bool, depth: int, keys: int, n: int) -> Figures:
    """Sends each SET to the leader of its shard. `sennit bench` is not a cluster client."""
    before = forwarded(cluster)
    _, cpu_us = run_tool(cluster, [
        "redis-benchmark", "-p", str(cluster.wait_leader().port), "-t", "set", "-q", "-c", "48",
        "-P", str(depth), "-d", str(len(VALUE)), "-r", str(keys), "-n", str(n),
        *["--cluster"] * is_sharded], n)
    return {**cpu_us, "forwarded": forwarded(cluster) - before}


def measure_slots(run: Run) -> None:
    sharded = run.systems["sennit"]
    reshard(sharded, SLOT_SHARDS)
    wait_until(lambda: leaders_are_even(sharded), 120, "an even spread of the leaders")
    for depth, n in ((1, 60_000), (16, 400_000)):
        found = run.each(run.rounds, lambda cluster:
                         set_directly(cluster, cluster is sharded, depth, run.keys, n))
        for figure, unit in (("busiest", "busiest us"), ("cpu", "CPU us/op"),
                             ("forwarded", "forwarded")):
            run.add(f"SET, pipeline {depth}", unit, LESS,
                    {name: [turn[figure] for turn in turns] for name, turns in found.items()},
                    drawn=figure == "busiest")


PARTS = (
    Part("io-threads", "primary", f"{CACHE} on one server; 3 I/O threads in all systems",
         {"sennit": lambda d: Sennit(d, 1, ASYNC, THREADS),
          ONE_THREAD: lambda d: Sennit(d, 1, ASYNC),
          **current_peers(1, "everysec", THREADS)},
         keys=(100_000, 1_000_000), measures=(measure_threads,)),
    Part("reshard", "raft", "resharding raft on three servers at half of the peak load, with one "
         "large hash; the target in seconds is a backup plus a restore",
         {"sennit": lambda d: Sennit(d, 3, "MODE raft")},
         keys=(100_000, 1_000_000), measures=(measure_reshard,)),
    Part("mode-change", "raft", "changes of mode on three servers under load",
         {"sennit": lambda d: Sennit(d, 3, "MODE raft")},
         keys=(100_000, 1_000_000), measures=(measure_mode_change,)),
    Part("slots", "raft", f"a cluster client, {SLOT_SHARDS} shards on three servers; one shard",
         {"sennit": lambda d: Sennit(d, 3, "MODE raft", ("--present", "cluster")),
          "one shard": lambda d: Sennit(d, 3, "MODE raft")},
         keys=(10_000, 100_000), measures=(measure_slots,)),
)
