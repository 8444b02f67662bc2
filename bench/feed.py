# SPDX-License-Identifier: Apache-2.0
"""The part `feed`: what a reader of the change feed costs, and how fast `sennit feed` reads."""
import contextlib
import os
import shutil
import statistics
import subprocess
import threading
import time
from collections.abc import Iterator

from loads import Load, Pace, benchmark, fill, percentile
from parts import Part, Run
from report import LESS, MORE
from scaling import add_target
from security import Baseline
from systems import Cluster, Sennit, Server, fail, redis_client

FLAGS = ("--wal-keep", "4gb")  # The catch-up reads all writes of the part.
LOADS = tuple(Load(f"SET, pipeline {depth}", "set", 50, depth) for depth in (1, 16))
RUNS_PER_ROUND = 8
DELAY_RATE = 2000  # Other writes per second while the delay is measured.
RATE_TARGET_PERCENT, DELAY_TARGET_MS, READ_TARGET, ITERATION_TARGET_MS = 90, 5, 200_000, 10
PUT = b'"op":"put"'


def feed_words(cluster: Cluster, *options: str) -> list[str]:
    return [Sennit.program, "feed", "default", "--server",
            f"127.0.0.1:{cluster.wait_leader().port}", *options]


@contextlib.contextmanager
def tail(cluster: Cluster, output: int) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a reader at the end of the feed."""
    with subprocess.Popen(feed_words(cluster, "--from", "now"), stdout=output) as reader:
        try:
            time.sleep(0.2)
            yield reader
            if reader.poll() is not None:
                fail("sennit feed has stopped")
        finally:
            reader.kill()


def info_sum(server: Server, *names: str) -> int:
    with redis_client(server) as c:
        info = c.info("all")
    return sum(int(info[name]) for name in names)


# ---- a reader at the end of the feed ----

def start_baseline(run: Run, program: str) -> Cluster:
    current, Sennit.program = Sennit.program, program
    try:
        return Sennit(os.path.join(run.systems["sennit"].directory, "baseline"), 3, "MODE raft",
                      FLAGS)
    finally:
        Sennit.program = current


def measure_round(variants: dict[str, Cluster], load: Load, keys: int,
                  requests: int) -> dict[str, dict[str, float]]:
    """Returns each variant's medians of several short runs. The variants alternate, because a
    checkpoint slows the writes more than a reader does, and would distort a single long run."""
    results: dict[str, list[dict[str, float]]] = {name: [] for name in variants}
    for number in range(RUNS_PER_ROUND):
        for name in list(variants)[::-1 if number % 2 else 1]:
            with (tail(variants[name], subprocess.DEVNULL) if name == "sennit"
                  else contextlib.nullcontext()):
                results[name].append(benchmark(variants[name], load, keys, requests))
    return {name: {what: statistics.median(result[what] for result in found)
                   for what in ("ops", "cpu")} for name, found in results.items()}


def measure_writes(run: Run) -> None:
    """With --baseline, also compares the writes without a reader with an earlier sennit."""
    cluster = run.systems["sennit"]
    variants = {"sennit": cluster, "no reader": cluster}
    if Baseline.program is not None:
        variants["baseline"] = start_baseline(run, Baseline.program)
        fill(variants["baseline"], run.keys)
    for load in LOADS:
        n = int(benchmark(cluster, load, run.keys, 40 * load.clients * load.at_once)["ops"]
                * run.times(0.1, 0.5)) + load.clients * load.at_once
        rounds = [measure_round(variants, load, run.keys, n) for _ in range(run.rounds)]
        turns = {name: [found[name] for found in rounds] for name in variants}
        pairs = {"one reader": {"sennit": turns["sennit"], "no reader": turns["no reader"]}}
        if "baseline" in turns:
            pairs["no reader"] = {"sennit": turns["no reader"], "baseline": turns["baseline"]}
        for title, pair in pairs.items():
            for what, unit, better in (("ops", "op/s", MORE), ("cpu", "CPU us/op", LESS)):
                run.add(f"{load.title}, {title}", unit, better,
                        {name: [turn[what] for turn in found] for name, found in pair.items()},
                        drawn=False)
        shares = [100 * a["ops"] / b["ops"] for a, b in zip(turns["sennit"], turns["no reader"])]
        add_targets(run, f"{load.title}, one reader", "% of rate", MORE, RATE_TARGET_PERCENT,
                    shares)
    if "baseline" in variants:
        variants["baseline"].stop()


def add_targets(run: Run, title: str, unit: str, better: str, target: float,
                values: list[float]) -> None:
    run.add(title, unit, better, {"sennit": values, "target": [target]}, drawn=False)


def delays_ms(cluster: Cluster, keys: int, seconds: float) -> list[float]:
    """Returns the sorted times from the reply to a write until `sennit feed` has printed it."""
    leader, delays = cluster.wait_leader(), []
    with Pace(leader, keys, DELAY_RATE), tail(cluster, subprocess.PIPE) as reader, \
            redis_client(leader) as c:
        assert reader.stdout is not None
        reader.stdout.readline()
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            c.incr("delay")
            replied = time.monotonic()
            if not any(b'"key":"delay"' in line for line in reader.stdout):
                fail("sennit feed has stopped")
            delays.append((time.monotonic() - replied) * 1e3)
    return sorted(delays[len(delays) // 10:])  # The reader starts with a backlog.


def measure_delay(run: Run) -> None:
    turns = [delays_ms(run.systems["sennit"], run.keys, run.times(1, 2)) for _ in range(run.rounds)]
    for percent in (50, 99):
        add_targets(run, f"delay beside {DELAY_RATE:,} SET/s", f"p{percent} ms", LESS,
                    DELAY_TARGET_MS, [percentile(turn, percent) for turn in turns])


def measure_idle(run: Run) -> None:
    """The reader repeats its XREAD when BLOCK expires, which is once in 5 seconds."""
    cluster = run.systems["sennit"]
    with tail(cluster, subprocess.DEVNULL), redis_client(cluster.wait_leader()) as c:
        stream, = c.execute_command("KEYSPACE", "FEED", "default")

        def log_index() -> int:
            info = c.execute_command("XINFO", "STREAM", stream)
            return int(info[info.index(b"last-generated-id") + 1].split(b"-")[1])
        cluster.wait_idle()
        index, commands = log_index(), int(c.info("stats")["total_commands_processed"])
        time.sleep(2)
        commands = int(c.info("stats")["total_commands_processed"]) - commands - 1
        add_target(run, "an idle reader, 2 s", "entries", LESS, log_index() - index, 0)
        add_target(run, "an idle reader, 2 s", "commands", LESS, commands, 1)


# ---- catch-up and snapshot ----

class Pings(threading.Thread):
    """Records the slowest PING. Any longer event loop iteration would have delayed a PING."""

    def __init__(self, server: Server):
        super().__init__(daemon=True)
        self.server, self.stopping, self.longest_ms = server, threading.Event(), 0.0

    def run(self) -> None:
        with redis_client(self.server) as c:
            replied = time.monotonic()
            while not self.stopping.wait(0.001):
                c.ping()
                before, replied = replied, time.monotonic()
                self.longest_ms = max(self.longest_ms, (replied - before) * 1e3)


def read_all(cluster: Cluster, *options: str) -> dict[str, float]:
    """Reads up to the end of the feed."""
    leader, words = cluster.wait_leader(), feed_words(cluster, "--once", *options)
    slow = ("loop_iterations_100ms", "loop_iterations_longer")
    cluster.wait_idle()
    pings, slow_before, began = Pings(leader), info_sum(leader, *slow), time.monotonic()
    cpu_before = cluster.cpu_s()
    pings.start()
    with subprocess.Popen(words, stdout=subprocess.PIPE) as reader:
        assert reader.stdout is not None
        changes, rest = 0, b""
        while data := os.read(reader.stdout.fileno(), 1 << 20):
            data = rest + data
            changes, rest = changes + data.count(PUT), data[1 - len(PUT):]
    seconds = time.monotonic() - began
    pings.stopping.set()
    pings.join()
    if reader.returncode != 0 or changes == 0:
        fail(f"sennit feed ended with code {reader.returncode} after {changes} changes")
    return {"rate": changes / seconds, "ping": pings.longest_ms,
            "cpu": (cluster.cpu_s() - cpu_before) * 1e6 / changes,
            "slow": info_sum(leader, *slow) - slow_before}


def measure_feed(run: Run) -> None:
    cluster = run.systems["sennit"]
    start, cursor = (os.path.join(cluster.directory, name) for name in ("start", "cursor"))
    subprocess.run(feed_words(cluster, "--once", "--from", "now", "--cursor-file", start),
                   stdout=subprocess.DEVNULL, check=True)
    measure_writes(run)
    measure_delay(run)
    measure_idle(run)
    for title, turns in (
            ("catch-up", [read_all(cluster, "--cursor-file", shutil.copy(start, cursor))
                          for _ in range(run.rounds)]),
            ("snapshot", [read_all(cluster) for _ in range(run.rounds)])):
        for what, unit, better, target in (("rate", "changes/s", MORE, READ_TARGET),
                                           ("ping", "longest ms", LESS, ITERATION_TARGET_MS),
                                           ("slow", "over 10 ms", LESS, 0)):
            add_targets(run, title, unit, better, target, [turn[what] for turn in turns])
        run.add(title, "CPU us/op", LESS, {"sennit": [turn["cpu"] for turn in turns]}, drawn=False)


PARTS = (Part("feed", "raft", "the change feed of raft on three servers, read by sennit feed",
              {"sennit": lambda d: Sennit(d, 3, "MODE raft", FLAGS)},
              keys=(20_000, 500_000), measures=(measure_feed,)),)
