#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Measures how long one GET /metrics occupies the event loop of a server with many shards.

A scrape takes several event loop iterations. The results are the CPU time of all of them, and
the longest iteration according to the server's own histogram, which other load inflates.
The CPU's caches are emptied before each request, as they would be after a scrape interval.
"""
import argparse
import re
import statistics
import tempfile
import time
import urllib.request

from systems import Sennit, free_port, redis_client, wait_until

SCRAPES = 15
CACHE_BYTES = 256 << 20


def loop_cpu_ms(pid: int) -> float:
    time.sleep(0.005)  # The kernel updates the number when the thread stops running.
    with open(f"/proc/{pid}/task/{pid}/schedstat") as f:
        return int(f.read().split()[0]) / 1e6


def iterations(text: str) -> dict[float, int]:
    """Maps each limit in ms to the number of event loop iterations that took longer."""
    found = re.findall(r'sennit_event_loop_duration_seconds_bucket{le="(.*)"} (.*)', text)
    return {1000 * float(limit): int(found[-1][1]) - int(n) for limit, n in found}


def measure(cluster: Sennit, url: str) -> None:
    server = cluster.servers[0]

    def is_idle() -> bool:
        time.sleep(1)
        with redis_client(server, 60) as c:
            info = c.info()
        return bool(info["shards_idle"] >= info["cluster_shards"] - 2)

    wait_until(is_idle, 600, "idle shards")
    times_ms, counts, filler = [], [], bytearray(b"x") * CACHE_BYTES
    for _ in range(SCRAPES):
        filler.find(b"y")
        before_ms = loop_cpu_ms(server.process.pid)
        with urllib.request.urlopen(url) as response:
            text = response.read().decode()
        times_ms.append(loop_cpu_ms(server.process.pid) - before_ms)
        counts.append(iterations(text))
    longest_ms = [min(limit for limit in new if new[limit] == old[limit])
                  for old, new in zip(counts, counts[1:])]
    print(f"{len(text):,} bytes, {statistics.median(times_ms):.1f} ms of CPU time (median)")
    print("the longest iteration of each scrape took at most:",
          *(f"{ms:g}" for ms in sorted(longest_ms)), "ms")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the sennit binary")
    parser.add_argument("--keyspaces", type=int, default=10)
    parser.add_argument("--shards", type=int, default=10000, help="of all keyspaces together")
    parser.add_argument("--mode", default="raft")
    args = parser.parse_args()

    Sennit.program = args.program
    address = f"127.0.0.1:{free_port()}"
    with tempfile.TemporaryDirectory() as directory:
        cluster = Sennit(directory, 1, "REPLICAS 1", ["--http", address])
        try:
            for i in range(args.keyspaces):
                cluster.choose("CREATE", f"k{i}",
                               f"MODE {args.mode} SHARDS {args.shards // args.keyspaces}")
            measure(cluster, f"http://{address}/metrics")
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()
