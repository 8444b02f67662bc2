# SPDX-License-Identifier: Apache-2.0
"""The null server, and the current releases of Redis, Valkey and Kvrocks.

scripts/redis-versions.sh installs those releases.
"""
import functools
import os
import re
import subprocess
from collections.abc import Callable, Sequence

from systems import Cluster, Redis, Server, say

ROOT = os.environ.get("SENNIT_REDIS_VERSIONS", os.path.expanduser("~/.cache/sennit"))
PROGRAMS = {f"{product} {release}": f"{ROOT}/{product}-{release}/bin/{product}-server"
            for product, release in (("redis", "8.8"), ("valkey", "9.1"))}
INSTALLED = {name: path for name, path in PROGRAMS.items() if os.path.exists(path)}


def current_peers(count: int, fsync: str,
                  flags: Sequence[str] = ()) -> dict[str, Callable[[str], Cluster]]:
    """Returns the systems for a part: each installed release, or else Debian's Redis."""
    return {name: functools.partial(Redis, count=count, fsync=fsync, program=program, flags=flags)
            for name, program in (INSTALLED or {"redis": ""}).items()}


def versions() -> list[str]:
    """Returns the product and the exact version of each installed release."""
    found = []
    for name, program in INSTALLED.items():
        output = subprocess.check_output([program, "--version"], text=True)
        found.append(f"{name.split()[0]} {re.findall(r'[0-9]+[.][0-9.]+', output)[0]}")
    return found


def report_missing() -> None:
    if not os.path.exists(NullServer.PROGRAM):
        say("The null server is not built and is skipped; bench/run.sh builds it.")
    for name in PROGRAMS.keys() - INSTALLED.keys():
        say(f"{name} is not installed and is skipped; scripts/redis-versions.sh installs it.")
    if not INSTALLED:
        say("All parts compare with Debian's Redis instead.")


class NullServer(Server):
    """Runs null_server.c."""

    PROGRAM = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))),
                           "build", "null-server")

    def command(self) -> list[str]:
        return [self.PROGRAM, str(self.port)]


class NullCluster(Cluster):
    """One null server, which also takes the loads that are meant for a follower."""

    def __init__(self, directory: str):
        super().__init__(directory)
        self.servers.append(NullServer("null", directory))
        self.servers[0].start()
        self.servers[0].wait_ready()

    def leader(self) -> Server | None:
        return self.servers[0]

    def follower(self) -> Server:
        return self.servers[0]


class KvrocksServer(Server):
    """Half of the memory is for the block cache, and half is for four write buffers."""

    def __init__(self, directory: str, program: str, memory_mb: int):
        super().__init__("kvrocks", directory)
        self.program, self.memory_mb = program, memory_mb

    def command(self) -> list[str]:
        settings = {"bind": "127.0.0.1", "port": self.port, "dir": self.data, "log-dir": "stdout",
                    "workers": min(8, os.cpu_count() or 1),
                    "rocksdb.block_cache_size": self.memory_mb // 2,
                    "rocksdb.write_buffer_size": self.memory_mb // 8,
                    "rocksdb.max_write_buffer_number": 4,
                    "rocksdb.write_options.sync": "no",
                    "rocksdb.compression": "lz4",
                    # By default, Kvrocks keeps three hours of its log for replicas.
                    "rocksdb.wal_ttl_seconds": 0, "rocksdb.wal_size_limit_mb": 0}
        config = os.path.join(self.data, "kvrocks.conf")
        with open(config, "w") as f:
            f.writelines(f"{name} {value}\n" for name, value in settings.items())
        return [self.program, "-c", config]

    def files(self) -> str:
        return os.path.join(self.data, "db")


class Kvrocks(Cluster):
    def __init__(self, directory: str, program: str, memory_mb: int):
        super().__init__(directory)
        self.servers.append(KvrocksServer(directory, program, memory_mb))
        self.servers[0].start()
        self.servers[0].wait_ready()

    def leader(self) -> Server | None:
        return self.servers[0]
