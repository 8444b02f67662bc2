# SPDX-License-Identifier: Apache-2.0
"""Measures the cost of TLS and of ACL checks, and the effect of many simultaneous handshakes.

Each server accepts both plain text and TLS, so that one process with the same data is measured
both ways. The variants of a load take turns, and each share compares two turns of one round.
"""
import contextlib
import json
import os
import resource
import selectors
import signal
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from heavy import BALANCING_S
from loads import VALUE, Load, fill
from parts import ASYNC, CACHE, Part, Run
from report import LESS, MORE
from systems import (Cluster, Redis, RedisServer, Sennit, Server, fail, redis_client, text,
                     wait_until)

LOADS = (Load("SET", "set", 50), Load("GET", "get", 50), Load("GET, pipeline 16", "get", 50, 16))
PATTERNS = 100
HANDSHAKES = 1000
HANDSHAKES_TIMEOUT_S = 25

Turns = dict[str, list[dict[str, float]]]


class Baseline:
    """The program of --baseline: an earlier sennit, to compare with a server without users."""
    program: str | None = None


# ---- servers with certificates ----

def create_certificates(directory: str) -> list[str]:
    """Returns the TLS flags that sennit and Redis have in common."""
    certs = os.path.join(directory, "certs")
    os.makedirs(directory, exist_ok=True)
    for words in (["ca"], ["server", "bench"]):
        subprocess.run([Sennit.program, "cert", *words, "--dir", certs], check=True,
                       stdout=subprocess.DEVNULL)
    return ["--tls-cert-file", f"{certs}/bench.crt", "--tls-key-file", f"{certs}/bench.key",
            "--tls-ca-cert-file", f"{certs}/ca.crt", "--tls-auth-clients", "no"]


def authority(cluster: Cluster) -> str:
    return os.path.join(cluster.directory, "certs", "ca.crt")


def tls_port(server: Server) -> int:
    return server.port + (10000 if isinstance(server, RedisServer) else 0)


class TlsRedisServer(RedisServer):
    def command(self) -> list[str]:
        # A rewrite would run in a child process, whose CPU time cpu_ns() does not see.
        return [*super().command(), "--tls-port", str(tls_port(self)),
                "--auto-aof-rewrite-percentage", "0"]


class TlsRedis(Redis):
    def __init__(self, directory: str, count: int, fsync: str):
        super().__init__(directory, count, fsync, flags=create_certificates(directory))

    def add(self) -> Server:
        server = TlsRedisServer(f"r{len(self.servers) + 1}", self.directory,
                                next(iter(self.servers), None), self.fsync, flags=self.flags)
        self.servers.append(server)
        server.start()
        return server


def tls_sennit(directory: str, count: int, options: str) -> Sennit:
    return Sennit(directory, count, options,
                  [*create_certificates(directory), "--tls-clients", "allow"])


# ---- throughput and CPU time ----

@dataclass(frozen=True)
class Variant:
    """A server, and the options with which `sennit bench` connects."""
    server: Server
    options: Sequence[str]


def plain(server: Server, *options: str) -> Variant:
    return Variant(server, ["--server", f"127.0.0.1:{server.port}", *options])


def encrypted(cluster: Cluster) -> Variant:
    server = cluster.wait_leader()
    return Variant(server, ["--server", f"127.0.0.1:{tls_port(server)}", "--tls",
                            "--cacert", authority(cluster)])


def cpu_ns(server: Server) -> int:
    """Returns the CPU time of all threads. Clock ticks would be too coarse for a short turn."""
    total, tasks = 0, f"/proc/{server.process.pid}/task"
    for thread in os.listdir(tasks):
        with contextlib.suppress(OSError), open(f"{tasks}/{thread}/schedstat") as f:
            total += int(f.read().split()[0])
    return total


def commands_processed(server: Server) -> int:
    with redis_client(server) as c:
        return int(c.info("stats")["total_commands_processed"])


@contextlib.contextmanager
def under_load(variant: Variant, load: Load, keys: int) -> Iterator[dict[str, Any]]:
    """Runs `sennit bench` during the block, which starts after all handshakes and logins. The
    dictionary receives the results of `sennit bench` when the block ends."""
    words = [Sennit.program, "bench", *variant.options, "--mix", load.test, "--keys", str(keys),
             "--clients", str(load.clients), "--pipeline", str(load.at_once),
             "--value", str(len(VALUE)), "--seconds", "120", "--json"]
    result: dict[str, Any] = {}

    def calls() -> int:
        with redis_client(variant.server) as c:
            return int(c.info("commandstats").get(f"cmdstat_{load.test}", {}).get("calls", 0))

    before = calls()
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as process:
        try:
            wait_until(lambda: process.poll() is not None or calls() > before, 30, "the load")
            yield result
        finally:
            process.send_signal(signal.SIGINT)
        output = process.communicate()[0]
    if not output:
        fail("sennit bench did not start")
    result.update(json.loads(output)[0])


def take_turn(variant: Variant, load: Load, keys: int, length_ms: int) -> dict[str, float]:
    """Reads the server's counters during the load, so that no handshake is included."""
    def sample() -> tuple[int, int, float]:
        return commands_processed(variant.server), cpu_ns(variant.server), time.monotonic()

    with under_load(variant, load, keys) as result:
        time.sleep(0.05)
        first = sample()
        time.sleep(length_ms / 1000)
        requests, used_ns, seconds = (new - old for new, old in zip(sample(), first))
    if result["errors"] > 0:
        fail(f"{variant.server.name} replied with errors: {result}")
    return {"ops": requests / seconds, "cpu": used_ns / 1e3 / requests}


def take_turns(run: Run, load: Load, variants: Mapping[str, Variant]) -> Turns:
    turns: Turns = {name: [] for name in variants}
    for number in range(run.times(1, 5)):
        for name, variant in list(variants.items())[::-1 if number % 2 else 1]:
            turns[name].append(take_turn(variant, load, run.keys, run.times(200, 600)))
    return turns


def add_figures(run: Run, title: str, turns: Turns) -> None:
    for figure, unit, better in (("ops", "op/s", MORE), ("cpu", "CPU us/op", LESS)):
        run.add(title, unit, better,
                {name: [turn[figure] for turn in own] for name, own in turns.items()},
                drawn=figure == "ops")


def percent(turns: Turns, name: str, base: str, figure: str) -> list[float]:
    return [100 * turn[figure] / other[figure] for turn, other in zip(turns[name], turns[base])]


def measure_tls(run: Run) -> None:
    variants = {}
    for name, cluster in run.systems.items():
        variants[f"{name} plain text"] = plain(cluster.wait_leader())
        variants[f"{name} TLS"] = encrypted(cluster)
    for load in LOADS:
        turns = take_turns(run, load, variants)
        for kind in ("plain text", "TLS"):
            add_figures(run, f"{load.title}, {kind}",
                        {name: turns[f"{name} {kind}"] for name in run.systems})
        for figure, unit, better in (("ops", "% of op/s", MORE), ("cpu", "% of CPU", LESS)):
            run.add(f"{load.title}, TLS / plain", unit, better,
                    {name: percent(turns, f"{name} TLS", f"{name} plain text", figure)
                     for name in run.systems}, drawn=False)


def start_baseline(run: Run, program: str) -> Cluster:
    current, Sennit.program = Sennit.program, program
    cluster = Sennit(run.systems["sennit"].directory + "-baseline", 1, ASYNC)
    Sennit.program = current
    fill(cluster, run.keys)
    return cluster


def measure_acl(run: Run) -> None:
    """Compares each variant with the default user of the server that has the restricted user."""
    server = run.systems["sennit"].wait_leader()
    patterns = [*(f"~tenant{i}:*" for i in range(PATTERNS - 1)), "~key:*"]
    with redis_client(server) as c:
        c.execute_command("ACL", "SETUSER", "app", "on", "nopass", "+@read", "+@write", *patterns)
    variants = {"default": plain(server),
                f"{PATTERNS} patterns": plain(server, "--user", "app"),
                "no users": plain(run.systems["no users"].wait_leader())}
    if Baseline.program is not None:
        run.systems["baseline"] = start_baseline(run, Baseline.program)
        variants["baseline"] = plain(run.systems["baseline"].wait_leader())
    for load in LOADS:
        turns = take_turns(run, load, variants)
        for name in list(variants)[1:]:
            title = f"{load.title}, {name}"
            add_figures(run, title, {"sennit": turns[name], "default": turns["default"]})
            for figure, unit, better in (("ops", "% of op/s", MORE), ("cpu", "% of CPU", LESS)):
                run.add(title, unit, better, {"sennit": percent(turns, name, "default", figure),
                                              "default": [100]}, drawn=False)


# ---- handshakes ----

class Handshake:
    """A client whose first message is computed in advance, so that many can start together."""

    def __init__(self, context: ssl.SSLContext, port: int):
        self.port = port
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context.wrap_bio(self.incoming, self.outgoing, server_hostname="127.0.0.1")
        self.socket = socket.socket()
        self.has_sent_ping = self.has_succeeded = False
        with contextlib.suppress(ssl.SSLWantReadError):
            self.tls.do_handshake()

    def start(self) -> None:
        self.socket.setblocking(False)
        self.socket.connect_ex(("127.0.0.1", self.port))

    def advance(self, is_readable: bool) -> bool:
        """Continues until the server has replied to PING. Returns whether the client is done."""
        try:
            if is_readable:
                received = self.socket.recv(65536)
                if not received:
                    return True
                self.incoming.write(received)
            with contextlib.suppress(ssl.SSLWantReadError):
                if not self.has_sent_ping:
                    self.tls.write(b"PING\r\n")
                    self.has_sent_ping = True
                self.has_succeeded = self.tls.read(64) == b"+PONG\r\n"
                return True
            self.socket.sendall(self.outgoing.read())
            return False
        except OSError:
            return True


def shake_hands(cluster: Cluster, count: int) -> dict[str, float]:
    """Opens `count` connections at the same time, spread over all servers."""
    context = ssl.create_default_context(cafile=authority(cluster))
    clients = [Handshake(context, tls_port(cluster.servers[i % len(cluster.servers)]))
               for i in range(count)]
    began = time.monotonic()
    with selectors.DefaultSelector() as selector:
        for client in clients:
            client.start()
            selector.register(client.socket, selectors.EVENT_WRITE, client)
        while selector.get_map() and time.monotonic() < began + HANDSHAKES_TIMEOUT_S:
            for key, _ in selector.select(1):
                if key.data.advance(key.events == selectors.EVENT_READ):
                    selector.unregister(key.fileobj)
                else:
                    selector.modify(key.fileobj, selectors.EVENT_READ, key.data)
    took_ms = (time.monotonic() - began) * 1000
    for client in clients:
        client.socket.close()
    return {"took": took_ms, "failed": sum(not client.has_succeeded for client in clients)}


def terms(cluster: Cluster) -> int:
    """Returns the sum of all shards' Raft terms, which grows with each election."""
    if not isinstance(cluster, Sennit):
        return 0
    latest: dict[int, int] = {}
    with redis_client(cluster.servers[0]) as c:
        for pairs in c.execute_command("SHARD", "LIST"):
            row: dict[str, Any] = {text(k): v for k, v in zip(pairs[::2], pairs[1::2])}
            latest[row["shard"]] = max(latest.get(row["shard"], 0), row.get("term") or 0)
    return sum(latest.values())


def shake_hands_beside_writer(cluster: Cluster, count: int, keys: int) -> dict[str, float]:
    """The writer is another process, so that the work of the handshakes does not delay it."""
    before = terms(cluster)
    with under_load(encrypted(cluster), Load("writer", "set", 1), keys) as result:
        figures = shake_hands(cluster, count)
        time.sleep(0.3)
    return {**figures, "wait": result["latency_us"]["max"] / 1e3, "errors": result["errors"],
            "elections": terms(cluster) - before}


def measure_handshakes(run: Run) -> None:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    time.sleep(BALANCING_S)
    found = run.each(1, lambda cluster: shake_hands_beside_writer(cluster, HANDSHAKES, run.keys))
    for figure, unit in (("elections", "elections"), ("wait", "ms, wait"), ("errors", "errors"),
                         ("failed", "failed"), ("took", "ms in all")):
        run.add(f"{HANDSHAKES:,} handshakes", unit, LESS,
                {name: [turn[figure] for turn in turns] for name, turns in found.items()},
                drawn=figure == "wait")


PARTS = (
    Part("tls", "security", f"TLS, 50 clients: {CACHE} on one server; redis, appendfsync everysec",
         {"sennit": lambda d: tls_sennit(d, 1, ASYNC),
          "redis": lambda d: TlsRedis(d, 1, "everysec")},
         keys=(10000, 10000), measures=(measure_tls,)),
    Part("acl", "security", f"users, 50 clients: {CACHE} on one server; the default user",
         {"sennit": lambda d: Sennit(d, 1, ASYNC), "no users": lambda d: Sennit(d, 1, ASYNC)},
         keys=(10000, 10000), measures=(measure_acl,)),
    Part("handshakes", "security", "TLS handshakes beside a writer: raft on three servers; redis "
         "with two replicas, appendfsync always",
         {"sennit": lambda d: tls_sennit(d, 3, "MODE raft"),
          "redis": lambda d: TlsRedis(d, 3, "always")},
         keys=(10000, 10000), measures=(measure_handshakes,)),
)
