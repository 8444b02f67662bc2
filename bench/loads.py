# SPDX-License-Identifier: Apache-2.0
"""Loads: their makers, and their results.

benchmark() is the one way in which clients as fast as they can are made.  The rest does what no
such tool does: keys to begin with, writes at a steady pace.
"""
import contextlib
import ctypes
import http.client
import json
import multiprocessing
import random
import re
import signal
import socket
import string
import subprocess
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import IO

from systems import Cluster, Etcd, EtcdClient, Sennit, Server, fail

# Not all the same letter: Redis compresses what it writes to files and sends to replicas.
VALUE = "".join(random.Random(1).choices(string.ascii_letters, k=100)).encode()


@dataclass(frozen=True)
class Load:
    """`clients` connections, each with `at_once` requests under way."""
    title: str
    test: str  # set, get or incr; or commands, and what etcd does then is a transaction
    clients: int
    at_once: int = 1
    at_follower: bool = False
    everywhere: bool = False  # at all servers that take writes
    keyspace: str = ""  # keys begin with it, if it is named
    drawn_keys: bool = False  # of commands: at random, not in turn


def benchmark(cluster: Cluster, load: Load, keys: int, n: int) -> dict[str, float]:
    """n requests; operations a second, latencies in ms, the servers' processor time for each."""
    servers = [cluster.follower()] if load.at_follower else cluster.writers(load.keyspace)
    if isinstance(cluster, Etcd):
        return h2load(cluster, servers[0], load, keys, n)
    return sennit_bench(cluster, servers if load.everywhere else servers[:1], load, keys, n)


def run_tool(cluster: Cluster, words: list[str], n: int) -> tuple[str, dict[str, float]]:
    """Its output, and the microseconds of processor time that the servers needed for each of n.

    Of all, and of the busiest thread of any server, which is the limit where each has processors
    enough.  Work that they still do when the answers have gone, a checkpoint say, is a part of the
    price, and must not disturb the next measurement.
    """
    before = [(s.cpu_s(), s.threads_s()) for s in cluster.running()]
    done = subprocess.run(words, capture_output=True, text=True, check=False, timeout=600)
    cluster.wait_idle()
    if done.returncode != 0:
        fail(f"{words[0]}: {done.stdout[-500:]} {done.stderr[-500:]}")
    used = [s.cpu_s() - total for s, (total, _) in zip(cluster.running(), before)]
    threads = [now - were.get(tid, 0) for s, (_, were) in zip(cluster.running(), before)
               for tid, now in s.threads_s().items()]
    return done.stdout, {"cpu": sum(used) * 1e6 / n, "busiest": max(threads) * 1e6 / n}


def sennit_bench_words(servers: list[Server], load: Load, keys: int, n: int) -> list[str]:
    """Of commands in turn each has keys that no other one under way has."""
    order = "uniform" if load.drawn_keys else "sequential"
    what = (["--commands", load.test, "--distribution", order] if " " in load.test
            else ["--mix", load.test])
    return [Sennit.program, "bench", "--server", ",".join(f"127.0.0.1:{s.port}" for s in servers),
            *(["--keyspace", load.keyspace] if load.keyspace else []), *what,
            "--clients", str(load.clients), "--pipeline", str(load.at_once), "--keys", str(keys),
            "--value", str(len(VALUE)), "--requests", str(n), "--json"]


def sennit_bench(cluster: Cluster, servers: list[Server], load: Load, keys: int,
                 n: int) -> dict[str, float]:
    """For all that speak Redis' protocol."""
    output, cpu_us = run_tool(cluster, sennit_bench_words(servers, load, keys, n), n)
    done = json.loads(output)[0]
    if done["errors"] > 0 or done["requests"] != n:
        fail(f"{servers[0].name} did not answer all of {n} requests well: {output}")
    return {"ops": done["rate"], "p50": done["latency_us"]["p50"] / 1e3,
            "p99": done["latency_us"]["p99"] / 1e3, **cpu_us}


def open_loop(cluster: Cluster, load: Load, keys: int, rate: int,
              seconds: float) -> dict[str, float]:
    """Returns the latencies in ms of a client that sends at a fixed rate without waiting."""
    server = cluster.writers(load.keyspace)[0]
    n = int(rate * seconds)
    output, _ = run_tool(cluster, [
        Sennit.program, "bench", "--server", f"127.0.0.1:{server.port}", "--mix", load.test,
        "--clients", str(load.clients), "--keys", str(keys), "--value", str(len(VALUE)),
        "--rate", str(rate), "--open-loop", "--requests", str(n), "--json"], n)
    latency_us = json.loads(output)[0]["latency_us"]
    return {"p50": latency_us["p50"] / 1e3, "p99": latency_us["p99"] / 1e3}


def resp(*words: bytes) -> bytes:
    """A command in Redis' protocol."""
    return b"*%d\r\n%s" % (len(words), b"".join(b"$%d\r\n%s\r\n" % (len(word), word)
                                                for word in words))


def protobuf(*fields: bytes) -> bytes:
    """Strings as the fields 1, 2 ... of a message, each shorter than 128 bytes."""
    return b"".join(bytes([number << 3 | 2, len(field)]) + field
                    for number, field in enumerate(fields, 1))


def etcd_call(test: str) -> tuple[str, bytes]:
    """Its name and message; a transaction has operations in field 2, with a put in theirs."""
    keys = [b"key:%012d" % i for i in range(2)]
    if test == "get":
        return "Range", protobuf(keys[0])
    if test == "set":
        return "Put", protobuf(keys[0], VALUE)
    puts = (protobuf(key, VALUE) for key in keys)
    return "Txn", b"".join(b"\x12%c\x12%c%s" % (len(put) + 2, len(put), put) for put in puts)


def h2load_words(server: Server, load: Load, n: int, body: IO[bytes]) -> list[str]:
    """etcd's API is gRPC: a request is a POST with five bytes before the message."""
    call, message = etcd_call(load.test)
    body.write(b"\0" + len(message).to_bytes(4, "big") + message)
    body.flush()
    return ["h2load", "-n", str(n), "-c", str(load.clients), "-m", str(load.at_once), "-d",
            body.name, "-H", "content-type: application/grpc",
            f"http://127.0.0.1:{server.port}/etcdserverpb.KV/{call}"]


def answered_well(server: Server) -> int:
    """Calls of etcd's KV service that ended with grpc-status 0; h2load does not look at it."""
    connection = http.client.HTTPConnection("127.0.0.1", server.port, timeout=10)
    connection.request("GET", "/metrics")
    text = connection.getresponse().read().decode()
    connection.close()
    return sum(int(float(x)) for x in re.findall(
        r'^grpc_server_handled_total{grpc_code="OK",grpc_method="(?:Put|Range|Txn)",.* (\S+)$',
        text, re.MULTILINE))


def h2load(cluster: Cluster, server: Server, load: Load, _keys: int, n: int) -> dict[str, float]:
    """Its log has a line for each request: when it began in us, the status, how many us it took."""
    before = answered_well(server)
    with tempfile.NamedTemporaryFile() as body, tempfile.NamedTemporaryFile() as log:
        _, cpu_us = run_tool(cluster, h2load_words(server, load, n, body) +
                             [f"--log-file={log.name}"], n)
        rows = [[int(x) for x in line.split()] for line in log]
    if len(rows) != n or answered_well(server) - before != n:
        fail(f"etcd did not answer all of {n} requests well")
    took = sorted(us for _, _, us in rows)
    seconds = (max(began + us for began, _, us in rows) - min(rows)[0]) / 1e6
    return {"ops": n / seconds, "p50": percentile(took, 50) / 1e3,
            "p99": percentile(took, 99) / 1e3, **cpu_us}


def percentile(ordered: Sequence[float], percent: int) -> float:
    return ordered[len(ordered) * percent // 100]


class Beside:
    """50 clients that write while something else is measured."""

    def __init__(self, cluster: Cluster, server: Server):
        load, n = Load("beside", "set", 50), 100000000
        self.output, self.body = tempfile.TemporaryFile(), tempfile.NamedTemporaryFile()
        words = (h2load_words(server, load, n, self.body) if isinstance(cluster, Etcd)
                 else sennit_bench_words([server], load, 100000, n))
        self.process = subprocess.Popen(words, stdout=self.output, stderr=subprocess.STDOUT)

    def __enter__(self) -> "Beside":
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        ended = self.process.poll() is not None
        self.process.kill()
        self.process.wait()
        self.output.seek(0)
        if ended and kind is None:
            fail(f"the load beside ended: {self.output.read()[-300:]!r}")


# ---- keys to begin with ----

def fill(cluster: Cluster, keys: int) -> None:
    """Sets keys 0 .. keys - 1, a multiple of 10,000, named as redis-benchmark names them."""
    server = cluster.wait_leader()
    (fill_etcd if isinstance(cluster, Etcd) else fill_redis)(server, keys)
    cluster.wait_idle()


def fill_redis(server: Server, keys: int) -> None:
    """All but the last four digits are put into a batch that is made once."""
    step, digits = 10000, b"@" * 8
    batch = b"".join(b"*3\r\n$3\r\nSET\r\n$16\r\nkey:%s%04d\r\n$%d\r\n%s\r\n" %
                     (digits, i, len(VALUE), VALUE) for i in range(step))
    with socket.create_connection(("127.0.0.1", server.port), timeout=60) as s:
        replies = s.makefile("rb")
        for number in range(keys // step):
            s.sendall(batch.replace(digits, b"%08d" % number))
            got = replies.read(5 * step)
            if got != b"+OK\r\n" * step:
                other = got.replace(b"+OK\r\n", b"")
                fail(f"{server.name} answered, among others, {other[:200]!r}")


def fill_etcd(server: Server, keys: int) -> None:
    step = 128  # as many as etcd takes in one transaction
    with EtcdClient(server, 60) as c:
        for at in range(0, keys, step):
            c.ask("/v3/kv/txn", success=[
                {"request_put": EtcdClient.put("key:%012d" % i, VALUE.decode())}
                for i in range(at, min(at + step, keys))])


# ---- writes at a steady pace ----

def paced_writes(port: int, keys: int, rate: int, counted: ctypes.c_longlong) -> None:
    """A batch each 2 ms, until a write fails."""
    batch = max(1, rate // 500)
    set_one = b"*3\r\n$3\r\nSET\r\n$16\r\nkey:%%012d\r\n$%d\r\n%s\r\n" % (len(VALUE), VALUE)
    with socket.create_connection(("127.0.0.1", port), timeout=60) as s:
        replies = s.makefile("rb")
        began, number = time.monotonic(), 0
        while True:
            s.sendall(b"".join(set_one % ((number + i) * 7919 % keys) for i in range(batch)))
            if replies.read(5 * batch) != b"+OK\r\n" * batch:
                return
            number += batch
            counted.value = number
            time.sleep(max(0.0, began + number / rate - time.monotonic()))


class Pace:
    """paced_writes in a process of its own, while it is entered; a rate of 0 is none."""

    def __init__(self, server: Server, keys: int, rate: int, until_killed: bool = False):
        self.rate, self.until_killed = rate, until_killed
        self.counted, self.began = multiprocessing.RawValue(ctypes.c_longlong, 0), 0.0
        self.process = multiprocessing.Process(
            target=self.run, args=(server.port, keys, rate, self.counted), daemon=True)

    @staticmethod
    def run(port: int, keys: int, rate: int, counted: ctypes.c_longlong) -> None:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # who started it ends it
        with contextlib.suppress(OSError):  # whoever entered finds it ended
            paced_writes(port, keys, rate, counted)

    def __enter__(self) -> "Pace":
        if self.rate > 0:
            self.process.start()
            self.began = time.monotonic()
            time.sleep(0.5)
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if self.rate == 0:
            return
        ended = not self.process.is_alive()
        self.process.terminate()
        self.process.join()
        if ended and kind is None and not self.until_killed:
            fail("a write at a steady pace failed")

    def reached(self) -> float:
        return self.counted.value / (time.monotonic() - self.began) if self.rate > 0 else 0
