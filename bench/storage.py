#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Measures one server whose data is larger than its memory, beside Kvrocks and an earlier sennit.

The values are loaded first, and the chosen rows then use them. bench/README.md has the method.
"""
import argparse
import contextlib
import json
import os
import random
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import cycle, islice

from elements import connect, expect
from loads import Load, benchmark, percentile, resp, sennit_bench_words
from migration import peak_mb
from parts import ASYNC, Part, Run, add_rates
from peers import Kvrocks
from report import LESS, MORE, tell
from run import ROOT, check_disk, machine
from systems import Cluster, Sennit, Server, fail, redis_client, say, start_with

Figures = dict[str, float]

KEY = b"key:%012d"  # `sennit bench` reads keys with these names.
VALUE_BYTES = 1000
RECORD_BYTES = len(KEY % 0) + VALUE_BYTES
CLIENTS, PIPELINE = 50, 16
COLD_READ_PART = 100  # A cold round reads 1 key in 100, so most of its reads reach the disk.
KEPT_PART = 10  # The delete keeps 1 key in 10.
SIZE_TARGET = 1.3
QUIET_BYTES = 256 << 10


# ---- files and memory of a server ----

def open_files(directory: str) -> Iterator[int]:
    """Yields a descriptor for each file, and skips files that a compaction has just deleted."""
    for place, _, names in os.walk(directory):
        for path in filter(os.path.isfile, (os.path.join(place, name) for name in names)):
            with contextlib.suppress(FileNotFoundError), open(path, "rb") as f:
                yield f.fileno()


def disk_bytes(directory: str) -> int:
    return sum(os.fstat(fd).st_blocks * 512 for fd in open_files(directory))


def read_into_page_cache(server: Server) -> None:
    for fd in open_files(server.files()):
        while os.read(fd, 1 << 20):
            pass


def evict_from_page_cache(server: Server) -> None:
    """Restarts the server, because the kernel does not evict pages that a process has mapped."""
    server.stop()
    for fd in open_files(server.data):
        os.fdatasync(fd)
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
    server.start()
    server.wait_ready()


def io_bytes(server: Server, counter: str) -> int:
    with open(f"/proc/{server.process.pid}/io") as f:
        return next(int(line.split()[1]) for line in f if line.startswith(counter + ":"))


def wait_for_compactions(server: Server, quiet_s: float) -> None:
    """Waits until the server has written almost nothing for `quiet_s` seconds."""
    written, since = io_bytes(server, "write_bytes"), time.monotonic()
    while time.monotonic() - since < quiet_s:
        time.sleep(0.2)
        if (now := io_bytes(server, "write_bytes")) - written > QUIET_BYTES:
            written, since = now, time.monotonic()


@contextlib.contextmanager
def watch_memory(server: Server, figures: Figures) -> Iterator[None]:
    """Stores the peak of the resident memory without mapped files in figures["memory"], in MB."""
    done = threading.Event()

    def sample() -> None:
        while True:
            figures["memory"] = max(figures.get("memory", 0), server.resident_bytes()[0] / 2**20)
            if done.wait(0.05):
                return
    thread = threading.Thread(target=sample, daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


# ---- writes ----

class Values:
    """Creates a different value for each key. `sennit bench` repeats one value, which an engine
    would compress to almost nothing."""

    POOL_BYTES = 64 << 20

    def __init__(self, compressible_percent: int):
        self.padding = b"x" * (VALUE_BYTES * compressible_percent // 100)
        self.random_bytes = VALUE_BYTES - len(self.padding)
        self.pool = os.urandom(self.POOL_BYTES + VALUE_BYTES)

    def of(self, number: int) -> bytes:
        at = number * 1000003 % self.POOL_BYTES
        return self.pool[at:at + self.random_bytes] + self.padding

    def set_commands(self, numbers: Iterable[int]) -> Iterator[bytes]:
        command = b"*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%%s\r\n" % (len(KEY % 0), KEY,
                                                                       VALUE_BYTES)
        return (command % (number, self.of(number)) for number in numbers)


def send_all(cluster: Cluster, commands: Iterator[bytes], reply: bytes) -> float:
    """Sends the commands in pipelines over all connections, and returns commands per second."""
    with contextlib.ExitStack() as stack:
        pending = dict.fromkeys(connect(cluster, stack, CLIENTS), 0)
        for s in pending:
            s.settimeout(300)  # A server may stall its writers during a compaction.
            s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        began, sent = time.monotonic(), 0
        for s in cycle(list(pending)):
            expect(s, reply * pending[s])
            batch = list(islice(commands, PIPELINE))
            pending[s] = len(batch)
            sent += len(batch)
            if batch:
                s.sendall(b"".join(batch))
            elif not any(pending.values()):
                break
    return sent / (time.monotonic() - began)


def shuffled(numbers: Iterable[int]) -> list[int]:
    order = list(numbers)
    random.Random(1).shuffle(order)
    return order


# ---- the rows ----

class Rows:
    """Has one measure_* method for each name that --only accepts."""

    def __init__(self, run: Run, args: argparse.Namespace):
        self.run, self.values = run, Values(args.compressible)
        self.seconds: float = args.seconds
        self.quiet_s: float = args.quiet
        self.wait_s: float = args.wait

    def add(self, title: str, found: Mapping[str, Sequence[Figures]],
            columns: Iterable[tuple[str, str, str]]) -> None:
        for figure, unit, better in columns:
            self.run.add(title, unit, better, {name: [turn[figure] for turn in turns]
                                               for name, turns in found.items()})

    def verify(self, server: Server, numbers: Sequence[int]) -> None:
        with redis_client(server) as c:
            for number in random.choices(numbers, k=200):
                if c.get(KEY % number) != self.values.of(number):
                    fail(f"{server.data} returned a wrong value for key {number}")

    def load(self, cluster: Cluster) -> Figures:
        server, keys = cluster.servers[0], self.run.keys
        commands = self.values.set_commands(shuffled(range(keys)))
        found: Figures = {}
        with watch_memory(server, found):
            found["ops"] = send_all(cluster, commands, b"+OK\r\n")
            wait_for_compactions(server, self.quiet_s)
        self.verify(server, range(keys))
        return {**found, "cpu": server.cpu_s() * 1e6 / keys,
                "written": io_bytes(server, "write_bytes") / 1e9,
                "resident": peak_mb(server.process.pid),
                "store": disk_bytes(server.files()) / (keys * RECORD_BYTES),
                "all": disk_bytes(server.data) / (keys * RECORD_BYTES)}

    def measure_load(self) -> None:
        found = self.run.each(1, self.load)
        self.add("load", found, (("ops", "op/s", MORE), ("cpu", "CPU us/op", LESS),
                                 ("written", "GB written", LESS), ("memory", "MB, peak", LESS)))
        self.add("load, with mapped files", found, [("resident", "MB, peak", LESS)])
        self.add("size of the store", found, [("store", "x data", LESS)])
        self.add("size of the data directory", found, [("all", "x data", LESS)])

    def warm_get(self, cluster: Cluster, load: Load) -> Figures:
        read_into_page_cache(cluster.servers[0])
        found: Figures = {}
        with watch_memory(cluster.servers[0], found):
            rate = benchmark(cluster, load, self.run.keys, 20 * CLIENTS * PIPELINE)["ops"]
            found.update(benchmark(cluster, load, self.run.keys, int(rate * self.seconds)))
        return found

    def measure_get(self) -> None:
        for at_once in (1, PIPELINE):
            load = Load(f"GET, page cache, pipeline {at_once}", "get", CLIENTS, at_once)
            found = self.run.each(self.run.rounds, lambda cluster: self.warm_get(cluster, load))
            add_rates(self.run, load.title, found)
            self.add(load.title, found, [("memory", "MB, peak", LESS)])

    def cold_get(self, cluster: Cluster) -> Figures:
        server, n = cluster.servers[0], max(4 * CLIENTS, self.run.keys // COLD_READ_PART)
        evict_from_page_cache(server)
        request, reply = resp(b"GET", KEY % 0), b"$%d\r\n%s\r\n" % (VALUE_BYTES, self.values.of(0))
        words = sennit_bench_words([server], Load("", "get", CLIENTS), self.run.keys, n)
        with socket.create_connection(("127.0.0.1", server.port), timeout=60) as hot:
            def read_hot_key() -> float:
                time.sleep(0.001)
                began = time.perf_counter()
                hot.sendall(request)
                expect(hot, reply)
                return (time.perf_counter() - began) * 1e3
            for _ in range(10):
                read_hot_key()
            read_before, cpu_before = io_bytes(server, "read_bytes"), server.cpu_s()
            with subprocess.Popen(words, stdout=subprocess.PIPE) as readers:
                took_ms = [read_hot_key()]
                while readers.poll() is None:
                    took_ms.append(read_hot_key())
                output = readers.communicate()[0]
        if readers.returncode != 0:
            fail(f"the cold reads of {server.data} failed: {output[-500:]!r}")
        took_ms.sort()
        return {"ops": json.loads(output)[0]["rate"],
                "cpu": (server.cpu_s() - cpu_before) * 1e6 / n,
                "read": (io_bytes(server, "read_bytes") - read_before) / 1024 / n,
                "p50": percentile(took_ms, 50), "p99": percentile(took_ms, 99)}

    def measure_cold(self) -> None:
        found = self.run.each(self.run.rounds, self.cold_get)
        add_rates(self.run, "GET, cold page cache", found)
        self.add("GET, cold page cache", found, [("read", "KB/op", LESS)])
        self.add("one hot key beside those reads", found,
                 (("p50", "p50 ms", LESS), ("p99", "p99 ms", LESS)))

    def warm_set(self, cluster: Cluster) -> Figures:
        server, found = cluster.servers[0], {"n": 0.0}
        read_into_page_cache(server)
        cpu_s, until = server.cpu_s(), time.monotonic() + self.seconds

        def numbers() -> Iterator[int]:
            while time.monotonic() < until:
                found["n"] += 1000
                yield from random.choices(range(self.run.keys), k=1000)
        with watch_memory(server, found):
            found["ops"] = send_all(cluster, self.values.set_commands(numbers()), b"+OK\r\n")
            wait_for_compactions(server, self.quiet_s)
        return {**found, "cpu": (server.cpu_s() - cpu_s) * 1e6 / found["n"]}

    def measure_set(self) -> None:
        title = f"SET, page cache, pipeline {PIPELINE}"
        found = self.run.each(self.run.rounds, self.warm_set)
        add_rates(self.run, title, found)
        self.add(title, found, [("memory", "MB, peak", LESS)])

    def delete(self, cluster: Cluster) -> Figures:
        server, kept = cluster.servers[0], range(0, self.run.keys, KEPT_PART)
        read_into_page_cache(server)
        doomed = shuffled(number for number in range(self.run.keys) if number % KEPT_PART != 0)

        def size() -> float:
            return disk_bytes(server.files()) / (len(kept) * RECORD_BYTES)
        cpu_before = server.cpu_s()
        found = {"ops": send_all(cluster, (resp(b"DEL", KEY % n) for n in doomed), b":1\r\n"),
                 "first": size()}
        began = time.monotonic()
        while (last := size()) > SIZE_TARGET and time.monotonic() - began < self.wait_s:
            time.sleep(0.2)
        found.update(s=time.monotonic() - began, last=last)
        wait_for_compactions(server, self.quiet_s)
        found["cpu"] = (server.cpu_s() - cpu_before) * 1e6 / (self.run.keys - len(kept))
        self.verify(server, kept)
        return {**found, "settled": size()}

    def measure_delete(self) -> None:
        found = self.run.each(1, self.delete)
        add_rates(self.run, f"DEL of {KEPT_PART - 1} keys in {KEPT_PART}", found)
        self.add("store after the last DEL", found, [("first", "x data", LESS)])
        self.add(f"wait for {SIZE_TARGET} x data, at most {self.wait_s:g} s", found,
                 [("s", "s", LESS)])
        self.add("store after that wait", found, [("last", "x data", LESS)])
        self.add("store when the server is idle", found, [("settled", "x data", LESS)])


MEASURES: dict[str, Callable[[Rows], None]] = {
    "load": Rows.measure_load, "get": Rows.measure_get, "cold": Rows.measure_cold,
    "set": Rows.measure_set, "delete": Rows.measure_delete}


# ---- the run ----

def parse_args() -> argparse.Namespace:
    p = argparse.ArgumentParser(description=__doc__)
    p.add_argument("--sennit", metavar="PROGRAM", default=os.path.join(ROOT, "build", "sennit"),
                   help="the build to measure, which also generates the reads (build/sennit)")
    p.add_argument("--baseline", metavar="PROGRAM", help="also measure this earlier sennit")
    p.add_argument("--kvrocks", metavar="PROGRAM", help="also measure this Kvrocks")
    p.add_argument("--server", action="append", choices=("sennit", "baseline", "kvrocks"),
                   help="measure only this server; may be repeated")
    p.add_argument("--only", action="append", choices=MEASURES,
                   help="measure only these rows after the load; may be repeated")
    p.add_argument("--values", type=int, default=2500000, metavar="N",
                   help=f"number of values of {VALUE_BYTES} bytes (%(default)s)")
    p.add_argument("--compressible", type=int, default=50, choices=range(101), metavar="PERCENT",
                   help="part of each value that is one repeated byte (%(default)s)")
    p.add_argument("--memory", type=int, default=256, metavar="MB",
                   help="memory limit of each server (%(default)s)")
    p.add_argument("--rounds", type=int, default=3, choices=range(1, 100), metavar="N",
                   help="number of rounds of get, cold and set (%(default)s)")
    p.add_argument("--seconds", type=float, default=5,
                   help="duration of a round of get and set (%(default)s)")
    p.add_argument("--quiet", type=float, default=15, metavar="SECONDS",
                   help="time without disk writes after which a server is idle (%(default)s)")
    p.add_argument("--wait", type=float, default=120, metavar="SECONDS",
                   help="maximum wait for disk space after the delete (%(default)s)")
    p.add_argument("--json", metavar="FILE", help="also write every round to this file")
    p.add_argument("--dir", help="where to create the data directories (the system's default)")
    args = p.parse_args()
    if args.values < 1 or args.seconds <= 0:
        p.error("--values and --seconds must be positive")
    for name in args.server or ():
        if getattr(args, name) is None:
            p.error(f"--server {name} requires --{name} PROGRAM")
    return args


def chosen_systems(args: argparse.Namespace) -> dict[str, Callable[[str], Cluster]]:
    def sennit(directory: str) -> Cluster:
        return Sennit(directory, 1, ASYNC, ("--memory", f"{args.memory}mb"))
    systems: dict[str, Callable[[str], Cluster]] = {
        "sennit": sennit, "baseline": lambda d: start_with(args.baseline, sennit, d),
        "kvrocks": lambda d: Kvrocks(d, args.kvrocks, args.memory)}
    return {name: start for name, start in systems.items()
            if getattr(args, name) is not None and name in (args.server or systems)}


def measure_all(args: argparse.Namespace, directory: str) -> None:
    title = (f"{args.values:,} values of {VALUE_BYTES:,} bytes, {args.compressible} % "
             f"compressible; {args.memory} MB of memory; no sync before a reply")
    part = Part("storage", "primary", title, chosen_systems(args), (args.values,) * 2, ())
    systems = {name: start(os.path.join(directory, name)) for name, start in part.systems.items()}
    run = Run(part, False, systems, args.values, args.rounds)
    rows = Rows(run, args)
    say(f"{title}\nA ratio above 1: sennit is better than the best other server by that factor.")
    for name, measure in MEASURES.items():
        if name == "load" or name in (args.only or MEASURES):
            first = len(run.rows)
            measure(rows)
            tell(name, run.rows[first:])
    if args.json:
        with open(args.json, "w") as f:
            json.dump({"machine": machine(), "title": title,
                       "rows": [row.as_json() for row in run.rows]}, f, indent=1)


def main() -> None:
    args = parse_args()
    Sennit.program = args.sennit
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory(prefix="sennit-bench-", dir=args.dir) as directory:
        try:
            check_disk(directory)
            measure_all(args, directory)
        except KeyboardInterrupt:
            sys.exit("bench: interrupted")
        finally:
            for server in list(Server.live):
                server.stop(signal.SIGKILL)


if __name__ == "__main__":
    main()
