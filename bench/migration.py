# SPDX-License-Identifier: Apache-2.0
"""The part `migration`: importing an RDB file, and following a running Redis (follow.py).

sennit receives the file's keys over the network and logs them durably. Redis and Valkey read the
same file into their own memory at startup, which is much less work. Debian's Redis writes the file,
because the current releases of the two cannot read each other's files.
"""
import os
import subprocess
import tempfile
import time

from follow import measure_follow
from parts import Part, Run
from peers import current_peers
from report import LESS, MORE
from systems import RedisServer, Sennit, Server, fail, redis_client

Figures = dict[str, float]

# Each file has a title, a unit, and a Lua statement that Redis runs for every number i.
FILES = (("strings", "keys/s", "redis.call('SET', 'key:' .. i, VALUE)"),
         ("hashes of 4 fields", "keys/s",
          "redis.call('HSET', 'key:' .. i, 'a', i, 'b', i, 'c', 'text', 'd', VALUE)"),
         ("one hash", "fields/s", "redis.call('HSET', 'key', i, VALUE)"))


class SnapshotServer(RedisServer):
    """A Redis server that starts from dump.rdb and has no append-only file."""

    def __init__(self, directory: str, program: str = ""):
        super().__init__("redis", directory, None, "no", program)

    def command(self) -> list[str]:
        return [*super().command(), "--appendonly", "no", "--rdbcompression", "no"]


def peak_mb(pid: int) -> float:
    """Returns the highest resident size of a process, or 0 once the process has ended."""
    with open(f"/proc/{pid}/status") as f:
        return next((int(line.split()[1]) / 1024 for line in f if line.startswith("VmHWM")), 0)


def write_file(server: Server, statement: str, count: int) -> str:
    server.start()
    server.wait_ready()
    with redis_client(server, 120) as c:
        c.execute_command("EVAL", f"local VALUE = string.rep('x', 100) "
                                  f"for i = 1, {count} do {statement} end", 0)
        c.save()
    server.stop()
    return os.path.join(server.data, "dump.rdb")


def redis_load(server: Server) -> Figures:
    began = time.monotonic()
    server.start()
    server.wait_ready()
    found = {"seconds": time.monotonic() - began, "cpu_s": server.cpu_s(),
             "peak": peak_mb(server.process.pid)}
    server.stop()
    return found


def sennit_import(directory: str, path: str) -> Figures:
    with tempfile.TemporaryDirectory(dir=directory) as place:
        cluster = Sennit(place, 1, "MODE raft")
        address = f"127.0.0.1:{cluster.servers[0].port}"
        began, peak = time.monotonic(), 0.0
        cpu_s = cluster.cpu_s() + sum(os.times()[2:4])
        with subprocess.Popen([Sennit.program, "import", "--server", address, path],
                              stdout=subprocess.DEVNULL) as process:
            while process.poll() is None:
                peak = max(peak, peak_mb(process.pid))
                time.sleep(0.01)
        found = {"seconds": time.monotonic() - began, "peak": peak,
                 "cpu_s": cluster.cpu_s() + sum(os.times()[2:4]) - cpu_s}
        cluster.stop()
    return found if process.returncode == 0 else fail(f"the import of {path} failed")


def measure_import(run: Run) -> None:
    """The memory is that of the process that reads the file: the import, or the Redis server."""
    count = run.times(300000, 1000000)
    for title, unit, statement in FILES:
        with tempfile.TemporaryDirectory(dir=run.systems["sennit"].directory) as directory:
            path = write_file(SnapshotServer(directory), statement, count)
            found = run.each(run.times(1, run.rounds),
                             lambda cluster: sennit_import(directory, path)
                             if isinstance(cluster, Sennit)
                             else redis_load(SnapshotServer(directory, cluster.program)))
        for turn in (turn for turns in found.values() for turn in turns):
            turn.update(rate=count / turn["seconds"], cpu=turn["cpu_s"] * 1e6 / count)
        for what, row_unit, better in (("rate", unit, MORE), ("cpu", "CPU us/op", LESS),
                                       ("peak", "reader MB", LESS)):
            run.add(f"import {title}, {count:,}", row_unit, better,
                    {name: [turn[what] for turn in turns] for name, turns in found.items()},
                    drawn=what == "rate")


PARTS = (
    Part("migration", "raft", "import into raft on one server; redis loading the same file",
         {"sennit": lambda d: Sennit(d, 1, "MODE raft"), **current_peers(1, "no")},
         keys=(1, 1), measures=(measure_import, measure_follow)),  # Both start their own servers.
)
