# SPDX-License-Identifier: Apache-2.0
"""How long nobody can write when the leader is lost, or is asked to hand over.

A client writes every 5 ms through a server that survives, and waits 0.1 s for an answer.  An
outage is the longest time between two acknowledged writes.  Every acknowledged write must be there
afterwards.  A fast failover must not cost elections without a failure, so those are counted too.
"""
import os
import signal
import subprocess
import sys
import threading
import time

from loads import Beside
from systems import TROUBLE, Cluster, Etcd, Server, redis_client, wait_until

PACE_S = 0.005
PATIENCE_S = 0.1
# A stopped server stays stopped for at least this long, however soon it is replaced.  sennit takes
# a pause of less than a second for jitter, and waits longer for that server during the next minute.
HANG_S = 1.5
SPINNERS_PER_CPU = 8


class Writer:
    """Each write has a key of its own, so that one that comes late undoes none."""

    numbers = 0

    def __init__(self, cluster: Cluster, server: Server):
        self.cluster, self.server = cluster, server
        self.acked: list[tuple[float, float, str]] = []  # began, answered, key
        self.ended = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)

    def run(self) -> None:
        client = self.cluster.client_at(self.server, PATIENCE_S)
        while not self.ended.is_set():
            Writer.numbers += 1
            began, key = time.monotonic(), f"key:lost{Writer.numbers}"
            try:
                client.set(key, "x")
                self.acked.append((began, time.monotonic(), key))
            except TROUBLE:
                client.close()
            self.ended.wait(max(0.0, PACE_S - (time.monotonic() - began)))
        client.close()

    def __enter__(self) -> "Writer":
        self.thread.start()
        wait_until(lambda: len(self.acked) > 50, 30, "a steady writer")
        return self

    def __exit__(self, *_: object) -> None:
        self.ended.set()
        self.thread.join()

    def wait_write(self) -> None:
        """Until a write that begins from now on is acknowledged."""
        now = time.monotonic()
        wait_until(lambda: self.acked[-1][0] > now, 60, "a write after the leader was lost")
        time.sleep(0.2)

    def outage_s(self, since: float) -> float:
        times = [answered for _, answered, _ in self.acked if answered >= since - 0.1]
        return max(b - a for a, b in zip(times, times[1:]))

    def count_lost(self) -> int:
        """Of the acknowledged writes."""
        with self.cluster.wait_leader().client() as c:
            return sum(c.get(key) is None for _, _, key in self.acked)


def settled_leader(cluster: Cluster) -> Server:
    """The leader, when it has been the same for a second: sennit spreads leaders after a fault."""
    leader, since = cluster.wait_leader(), time.monotonic()
    while time.monotonic() < since + 1.0:
        time.sleep(0.1)
        now = cluster.wait_leader()
        if now is not leader:
            leader, since = now, time.monotonic()
    return leader


def lose_leader(cluster: Cluster, number: int) -> tuple[float, int]:
    """Killed, or stopped; the cluster is whole again afterwards.  How long, and what was lost."""
    leader = settled_leader(cluster)
    with Writer(cluster, cluster.follower()) as writer:
        began = time.monotonic()
        os.kill(leader.process.pid, number)
        writer.wait_write()
    if number == signal.SIGKILL:
        leader.stop(number)
        leader.start()
    else:
        time.sleep(max(0.0, began + HANG_S - time.monotonic()))
        os.kill(leader.process.pid, signal.SIGCONT)
    leader.wait_ready()
    cluster.rejoin(leader)
    cluster.wait_whole()
    return writer.outage_s(began), writer.count_lost()


def kill(cluster: Cluster) -> tuple[float, int]:
    return lose_leader(cluster, signal.SIGKILL)


def stand_still(cluster: Cluster) -> tuple[float, int]:
    return lose_leader(cluster, signal.SIGSTOP)


def hand_over(cluster: Cluster) -> tuple[float, int]:
    """To a follower, beside 50 clients at a third server."""
    leader = settled_leader(cluster)
    target, third = [s for s in cluster.servers if s is not leader]
    with Beside(cluster, third), Writer(cluster, third) as writer:
        began = time.monotonic()
        cluster.hand_over(target)
        wait_until(lambda: cluster.leader() is target, 30, f"{target.name} as leader")
        writer.wait_write()
    return writer.outage_s(began), writer.count_lost()


def sum_terms(cluster: Cluster) -> int:
    """Returns the sum of the Raft terms of all groups, which each election raises."""
    leader = cluster.wait_leader()
    if isinstance(cluster, Etcd):
        return int(cluster.status(leader)["raftTerm"])
    with redis_client(leader) as c:
        rows = [dict(zip(row[::2], row[1::2])) for row in c.execute_command("SHARD", "LIST")]
    return sum(max(row.get(b"term") or 0 for row in rows if row[b"shard"] == shard)
               for shard in {row[b"shard"] for row in rows})


def count_false_elections(cluster: Cluster, seconds: float) -> int:
    """Counts the elections while 50 clients write, and other processes compete for every CPU."""
    leader = settled_leader(cluster)
    before = sum_terms(cluster)
    spinners = [subprocess.Popen([sys.executable, "-c", "while True: pass"])
                for _ in range(SPINNERS_PER_CPU * len(os.sched_getaffinity(0)))]
    try:
        with Beside(cluster, leader):
            time.sleep(seconds)
    finally:
        for spinner in spinners:
            spinner.kill()
            spinner.wait()
    return sum_terms(cluster) - before
