# SPDX-License-Identifier: Apache-2.0
"""Clusters of sennit, etcd and Redis whose servers are in different regions.

All three systems run behind the delay proxy of the system tests, so they use the same links.
Clients connect directly, as if they were in the region of their server.
"""
import json
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from typing import Any

from systems import (Cluster, Etcd, EtcdServer, Redis, RedisServer, Sennit, SennitServer, Server,
                     free_port, redis_client, text, wait_until)

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))


class Proxy:
    """The process that delays the traffic between the regions of one cluster."""

    def __init__(self) -> None:
        self.process = subprocess.Popen(
            [sys.executable, os.path.join(ROOT, "tests", "system", "distance.py")],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True)
        self.regions: dict[str, str] = {}

    def call(self, *method_and_arguments: object) -> Any:
        assert self.process.stdin is not None and self.process.stdout is not None
        print(json.dumps(method_and_arguments), file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())

    def front(self, server: Server, region: str, port: int) -> int:
        """Returns a new port that leads to `port` of the server."""
        proxy_port = free_port()
        self.regions[server.name] = region
        self.call("register", server.name, region, 0)
        self.call("listen", server.name, proxy_port, port)
        return proxy_port

    def start(self, server: Server) -> None:
        """Starts the server. The proxy recognizes its connections by the process id."""
        server.start()
        self.call("register", server.name, self.regions[server.name], server.process.pid)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()


class DistantCluster(Cluster):
    proxy: Proxy

    def distance(self, rtt_ms: float, mbit: float = 0) -> None:
        self.proxy.call("distance", rtt_ms, mbit)

    def bytes_between(self, a: str, b: str) -> int:
        """Returns the bytes that have crossed the link between two regions in both directions."""
        return int(self.proxy.call("bytes_sent", a, b) + self.proxy.call("bytes_sent", b, a))

    def in_region(self, region: str) -> list[Server]:
        return [s for s in self.servers if self.proxy.regions[s.name] == region]

    def stop(self) -> None:
        super().stop()
        self.proxy.stop()


class DistantSennit(DistantCluster, Sennit):
    """Server i is in regions[i]. `keyspaces` maps each name to its options."""

    SERVES = (*Sennit.SERVES, "learner")

    def __init__(self, directory: str, regions: Sequence[str], rtt_ms: float,
                 keyspaces: Mapping[str, str], flags: Sequence[str] = ()):
        Cluster.__init__(self, directory)
        self.proxy = Proxy()
        self.keyspaces = tuple(keyspaces)
        self.distance(rtt_ms)
        # A server may keep its connection to the --join address, so that must be a proxy too.
        join: list[str] = []
        for number, region in enumerate(regions, 1):
            server = SennitServer(f"s{number}", directory, None, [*flags, *join])
            port = self.proxy.front(server, region, server.port + 10000)
            server.flags += ["--region", region, "--advertise-peer", f"127.0.0.1:{port}"]
            join = join or ["--join", f"127.0.0.1:{port}"]
            self.servers.append(server)
            self.proxy.start(server)
            server.wait_ready()
        for name, options in keyspaces.items():
            wait_until(lambda: self.choose("CREATE", name, options), 60, f"keyspace {name}")
        self.wait_whole()

    def shard_rows(self) -> list[dict[str, Any]]:
        with redis_client(self.running()[0]) as c:
            return [{text(k): v for k, v in zip(row[::2], row[1::2])}
                    for row in c.execute_command("SHARD", "LIST")]

    def is_whole(self) -> bool:
        return all(text(row["role"]) in self.SERVES and row.get("settled", 1) and
                   not row["trouble"] for row in self.shard_rows())


class DistantEtcdServer(EtcdServer):
    """`peer` is the proxy's address, and the server listens behind the proxy."""

    def command(self) -> list[str]:
        words = super().command()
        words[words.index("--listen-peer-urls") + 1] = f"http://127.0.0.1:{self.port + 10000}"
        return words


class DistantEtcd(DistantCluster, Etcd):
    def __init__(self, directory: str, regions: Sequence[str], rtt_ms: float):
        Cluster.__init__(self, directory)
        self.proxy = Proxy()
        self.distance(rtt_ms)
        members: list[EtcdServer] = []
        for number, region in enumerate(regions, 1):
            member = DistantEtcdServer(f"e{number}", directory)
            port = self.proxy.front(member, region, member.port + 10000)
            member.peer, member.members = f"http://127.0.0.1:{port}", members
            members.append(member)
        self.servers += members
        for server in members:
            self.proxy.start(server)
        self.wait_whole()


class DistantRedis(DistantCluster, Redis):
    """A primary in region eu and a replica in region us."""

    def __init__(self, directory: str):
        Cluster.__init__(self, directory)
        self.proxy = Proxy()
        primary = RedisServer("r1", directory, None, "everysec")
        front = Server("front", directory)
        front.port = self.proxy.front(primary, "eu", primary.port)
        replica = RedisServer("r2", directory, front, "everysec")
        self.proxy.front(replica, "us", replica.port)
        self.servers += [primary, replica]
        for server in self.servers:
            self.proxy.start(server)
            server.wait_ready()
        self.wait_whole()
