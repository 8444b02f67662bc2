# SPDX-License-Identifier: Apache-2.0
"""Live migration: the lag behind a busy Redis, and how long the switch stops a writer.

sennit follows with `sennit import --follow` and takes over with `--switch`. For comparison, a
Redis replica follows the same load and takes over with FAILOVER.
"""
import contextlib
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import redis

from loads import Pace, fill, percentile
from parts import Run
from peers import INSTALLED
from report import LESS, MORE
from systems import Cluster, Redis, Sennit, Server, fail, redis_client, wait_until

RATE = 50000
KEYS = 100000
DATABASES = 8  # Each becomes a keyspace, which the switch must make writable.

Successor = tuple[Server, Callable[[], object]]  # The following server, and its switch.


@contextlib.contextmanager
def sennit_successor(source: Redis) -> Iterator[Successor]:
    target = Sennit(os.path.join(source.directory, "sennit"), 1, "MODE raft")
    command = [Sennit.program, "import", "--from", f"127.0.0.1:{source.servers[0].port}",
               "--server", f"127.0.0.1:{target.servers[0].port}", "--spool-dir", source.directory]
    with subprocess.Popen([*command, "--follow"], stdout=subprocess.DEVNULL,
                          stderr=subprocess.DEVNULL) as follower:
        try:
            yield target.servers[0], lambda: subprocess.run(
                [*command, "--switch"], stdout=subprocess.DEVNULL, check=True)
        finally:
            follower.kill()
            target.stop()


@contextlib.contextmanager
def redis_successor(source: Redis) -> Iterator[Successor]:
    replica = source.add()
    source.wait_whole()
    with redis_client(source.servers[0]) as c:
        yield replica, lambda: c.execute_command("FAILOVER")


def lag_ms(source: Server, target: Server) -> float:
    """Returns how long one write to the source takes to become readable at the target."""
    with redis_client(source) as writer, redis_client(target) as reader:
        value = b"%d" % writer.incr("lag")
        began = time.monotonic()
        while reader.get("lag") != value:
            if time.monotonic() - began > 60:
                fail(f"{target.name} is more than 60 s behind")
            time.sleep(0.001)
        return (time.monotonic() - began) * 1000


def pause_ms(source: Server, target: Server, switch: Callable[[], object]) -> float:
    """Returns the longest time between two acknowledged writes of a client that moves to the
    target after READONLY. The client writes without a break, because a write that arrives between
    two steps of the switch is not paused. Fails if a write is lost or repeated."""
    with redis_client(source, 60) as old, redis_client(target) as new, \
            ThreadPoolExecutor(1) as pool:
        client, count, longest, last = old, old.incr("pause"), 0.0, time.monotonic()
        switched = pool.submit(switch)
        while True:
            try:
                count, before = client.incr("pause"), count
            except redis.ReadOnlyError:
                client = new
                time.sleep(0.001)
                continue
            if count != before + 1 or (switched.done() and switched.exception()):
                fail(f"the switch failed; the counter went from {before} to {count}")
            longest, last = max(longest, time.monotonic() - last), time.monotonic()
            if client is new:
                return longest * 1000


def migrate(directory: str, system: Cluster, seconds: float) -> dict[str, float]:
    """A peer follows a server of its own release. sennit follows the first of the peers."""
    is_sennit = isinstance(system, Sennit)
    source = Redis(directory, 1, "no",
                   next(iter(INSTALLED.values()), "") if is_sennit else system.program)
    master = source.servers[0]
    fill(source, KEYS)
    with redis_client(master) as c:
        for database in range(1, DATABASES):
            c.copy("key:%012d" % 0, "key", destination_db=str(database))
    with (sennit_successor if is_sennit else redis_successor)(source) as (target, switch):
        wait_until(lambda: target.answers(None), 60, f"a reply of {target.name}")
        lag_ms(master, target)
        with Pace(master, KEYS, RATE, until_killed=True) as pace:
            lags, end = [], time.monotonic() + seconds
            while time.monotonic() < end:
                lags.append(lag_ms(master, target))
                time.sleep(0.05)
            found = {"rate": pace.reached(), "p50": percentile(sorted(lags), 50),
                     "most": max(lags), "pause": pause_ms(master, target, switch)}
    source.stop()
    return found


def measure_follow(run: Run) -> None:
    """Each turn uses new servers, because a switch ends the migration."""
    found: dict[str, list[dict[str, float]]] = {name: [] for name in run.systems}
    for number in range(run.times(1, 3)):
        for name, cluster in run.order(number):
            with tempfile.TemporaryDirectory(dir=cluster.directory) as directory:
                found[name].append(migrate(directory, cluster, run.times(3, 6)))
    following = f"following {RATE:,} SET/s"
    for title, what, unit, better in ((following, "rate", "op/s", MORE),
                                      (following, "p50", "p50 lag ms", LESS),
                                      (following, "most", "max lag ms", LESS),
                                      ("switch under that load", "pause", "pause ms", LESS)):
        run.add(title, unit, better, {name: [turn[what] for turn in turns]
                                      for name, turns in found.items()}, drawn=False)
