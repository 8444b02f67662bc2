#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""run.py - sennit beside etcd and Redis on one machine, in one run.

The systems take turns, so that whatever else the machine does hits all of them.  The results are
medians over the turns, and their ratio.  See bench/README.md.
"""
import argparse
import dataclasses
import json
import multiprocessing
import os
import platform
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from typing import Any

import chart
import documents
import eviction
import feed
import migration
import mirror
import parts
import peers
import regions
import scaling
import security
from loads import fill, percentile
from parts import Part, Run
from report import tell
from systems import Cluster, Etcd, Redis, Sennit, Server, fail, say, start_with

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
PARTS = (parts.PARTS + security.PARTS + regions.PARTS + migration.PARTS + eviction.PARTS
         + scaling.PARTS + feed.PARTS + mirror.PARTS + documents.PARTS)
HEADLINE = ("raft", "alone", "primary", "primary-many", "followers", "types", "types-small")
# The parts from which docs/performance.md takes its figures.
MANUAL = ("raft", "txn", "shards", "failover", "alone", "primary", "types", "types-small",
          "multi-hash", "modes", "open-raft", "migration", "reshard")
AGAINST = ("alone", "primary", "primary-few", "primary-many", "types", "types-small",
           "types-followers")
GROUPS = {"security": security.PARTS, "regions": regions.PARTS, "scaling": scaling.PARTS,
          "headline": tuple(part for part in PARTS if part.name in HEADLINE),
          "manual": tuple(part for part in PARTS if part.name in MANUAL)}


# ---- the machine itself ----

def sync_floor(directory: str, times: int) -> list[float]:
    """Microseconds that fdatasync of 4 KB takes, over blocks that were written before."""
    path, blocks, took = os.path.join(directory, "floor"), 256, []
    fd = os.open(path, os.O_RDWR | os.O_CREAT)
    try:
        os.pwrite(fd, b"\0" * 4096 * blocks, 0)
        os.fsync(fd)
        for i in range(times):
            began = time.perf_counter()
            os.pwrite(fd, os.urandom(4096), i % blocks * 4096)
            os.fdatasync(fd)
            took.append((time.perf_counter() - began) * 1e6)
    finally:
        os.close(fd)
        os.unlink(path)
    return sorted(took)


def echo(listener: socket.socket, times: int) -> None:
    conn, _ = listener.accept()
    conn.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    for _ in range(times):
        conn.sendall(conn.recv(64))


def loopback_floor(times: int) -> list[float]:
    """Microseconds that a byte to another process and back takes, Python's own share included."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        other = multiprocessing.Process(target=echo, args=(listener, times), daemon=True)
        other.start()
        took = []
        with socket.create_connection(listener.getsockname()) as s:
            s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for _ in range(times):
                began = time.perf_counter()
                s.sendall(b"x")
                s.recv(64)
                took.append((time.perf_counter() - began) * 1e6)
        other.join()
    return sorted(took)


def measure_floor(directory: str) -> dict[str, dict[str, float]]:
    found = {}
    for name, took in (("fdatasync of 4 KB", sync_floor(directory, 500)),
                       ("a byte to another process and back", loopback_floor(5000))):
        found[name] = {"p50_us": percentile(took, 50), "p99_us": percentile(took, 99)}
        say(f"{name}: {found[name]['p50_us']:.0f} us, p99 {found[name]['p99_us']:.0f} us")
    return found


def machine() -> dict[str, object]:
    with open("/proc/cpuinfo") as f:
        model = next((line.split(":", 1)[1].strip() for line in f
                      if line.startswith("model name")), platform.machine())
    return {"cpu": model, "processors": os.cpu_count(), "kernel": platform.release(),
            "load": os.getloadavg()}


def version_of(cluster: type[Cluster]) -> str:
    output = subprocess.run([cluster.program, "--version"], capture_output=True, text=True,
                            check=True).stdout
    return f"{cluster.__name__.lower()} {re.findall(r'[0-9]+[.][0-9.]+', output)[0]}"


# ---- the run ----

def measure(part: Part, quick: bool, rounds: int, directory: str) -> Run:
    began = time.monotonic()
    place = os.path.join(directory, part.name)
    systems = {name: start(os.path.join(place, name)) for name, start in part.systems.items()}
    run = Run(part, quick, systems, part.keys[0 if quick else 1], rounds)
    for cluster in systems.values():
        fill(cluster, run.keys)
    for function in part.measures:
        function(run)
    for cluster in systems.values():
        cluster.stop()
    shutil.rmtree(place)
    tell(part.title + (f"; {run.keys:,} keys" if run.keys > 1 else ""), run.rows)
    say(f"  ({part.name} took {time.monotonic() - began:.0f} s)")
    return run


def parse_args() -> argparse.Namespace:
    p = argparse.ArgumentParser(
        prog="bench/run.sh", description="sennit beside etcd and Redis",
        epilog="parts: " + "; ".join(f"{part.name} ({part.title})" for part in PARTS))
    p.add_argument("--quick", action="store_true", help="short rounds, fewer keys")
    p.add_argument("--only", metavar="PART", action="append",
                   choices=[*(part.name for part in PARTS), *GROUPS],
                   help="this part; may be repeated; security means tls, acl and handshakes, "
                        "regions means the three parts regions-*, scaling means io-threads, "
                        "reshard, mode-change and slots, manual means the parts of "
                        "docs/performance.md, and headline means " + ", ".join(HEADLINE))
    p.add_argument("--rounds", type=int, choices=range(1, 100), metavar="N",
                   help="the number of rounds of each load (5, or 3 with --quick)")
    p.add_argument("--json", metavar="FILE", help="also all numbers, for programs")
    p.add_argument("--svg", metavar="DIR", help="also a chart for each strategy")
    p.add_argument("--dir", help="where the data directories are made (the system's default)")
    p.add_argument("--sennit", metavar="PROGRAM", default=os.path.join(ROOT, "build", "sennit"),
                   help="another build than build/sennit")
    p.add_argument("--baseline", metavar="PROGRAM", help="an earlier sennit for acl and feed")
    p.add_argument("--against", metavar="PROGRAM",
                   help="an earlier sennit that replaces Redis and Valkey in " + ", ".join(AGAINST))
    return p.parse_args()


def against_earlier(part: Part, program: str | None) -> Part:
    """Returns the part with an earlier sennit as its other system, if --against applies to it."""
    if program is None or part.name not in AGAINST:
        return part
    start = part.systems["sennit"]
    return dataclasses.replace(
        part, title=part.title.partition(";")[0] + "; an earlier sennit",
        systems={"sennit": start, "earlier": lambda d: start_with(program, start, d)})


def chosen_parts(args: argparse.Namespace) -> list[Part]:
    return [against_earlier(part, args.against) for part in PARTS
            if part.keys[0 if args.quick else 1] > 0
            and (not args.only or part.name in args.only
                 or any(part in GROUPS.get(name, ()) for name in args.only))]


def needs_etcd(args: argparse.Namespace) -> bool:
    return any("etcd" in part.systems for part in chosen_parts(args))


def find_programs(args: argparse.Namespace) -> None:
    Sennit.program, Redis.program, Etcd.program = args.sennit, "redis-server", "etcd"
    security.Baseline.program = args.baseline
    for program in (Sennit.program, Redis.program, *[Etcd.program, "h2load"] * needs_etcd(args)):
        if shutil.which(program) is None:
            fail(f"{program} is not there; bench/run.sh installs and builds what is missing")


def check_disk(directory: str) -> None:
    """In memory fdatasync costs nothing, and who is careful would look as fast as who is not."""
    kind = subprocess.run(["stat", "-f", "-c", "%T", directory], capture_output=True, text=True,
                          check=True).stdout.strip()
    if kind in ("tmpfs", "ramfs"):
        fail(f"{directory} is in memory ({kind}); name a directory on a disk with --dir")


def measure_all(args: argparse.Namespace, directory: str) -> tuple[dict[str, Any], list[Run]]:
    began = time.monotonic()
    result: dict[str, Any] = {
        "machine": machine(), "form": "quick" if args.quick else "full",
        "versions": [version_of(c) for c in (Sennit, Etcd, Redis)
                     if c is not Etcd or needs_etcd(args)] + peers.versions(),
        "rounds": args.rounds or (3 if args.quick else 5)}
    result["origin"] = (f"{', '.join(result['versions'])}; {result['machine']['processors']} x "
                        f"{result['machine']['cpu']}; {result['form']} form")
    say(f"{result['origin']}; data in {directory}")
    peers.report_missing()
    result["floor"] = measure_floor(directory)
    say("\nMedians, and how far the rounds are from them.  A ratio above 1: sennit is better by "
        "that factor.\nWith several other systems, the ratio refers to the best one in each row."
        "\nA * marks a rate that the load generator limits; compare the CPU times there.")
    measured = [measure(part, args.quick, result["rounds"], directory)
                for part in chosen_parts(args)]
    result["parts"] = [{"name": run.part.name, "strategy": run.part.strategy,
                        "title": run.part.title, "rows": [row.as_json() for row in run.rows]}
                       for run in measured]
    result["took_s"] = time.monotonic() - began
    say(f"\n{result['took_s']:.0f} s in all")
    return result, measured


def print_server_logs() -> None:
    for server in Server.live:
        with open(server.log, errors="replace") as log:
            print(f"---- {server.log}\n{''.join(log.readlines()[-30:])}", end="", file=sys.stderr)


def main() -> None:
    args = parse_args()
    find_programs(args)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(1))
    directory = tempfile.mkdtemp(prefix="sennit-bench-", dir=args.dir)
    try:
        check_disk(directory)
        result, measured = measure_all(args, directory)
        if args.json:
            with open(args.json, "w") as f:
                json.dump(result, f, indent=1)
                f.write("\n")
        if args.svg:
            chart.write_all(measured, result["origin"], args.svg)
    except KeyboardInterrupt:
        sys.exit("bench: interrupted")
    except (SystemExit, Exception):
        print_server_logs()  # The logs are deleted below.
        raise
    finally:
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        for server in list(Server.live):
            server.stop(signal.SIGKILL)
        shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main()
