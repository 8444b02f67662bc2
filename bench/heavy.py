# SPDX-License-Identifier: Apache-2.0
"""Heavy operations on large collections, beside a bystander that writes to another keyspace.

The bystander sends one SET at a time to each server, and its longest wait shows how long an event
loop was held. A measurement lasts until the servers are idle again, so it includes the work of the
replicas and the background work.
"""
import re
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from loads import resp
from systems import TROUBLE, Cluster, Sennit, Server, fail, redis_client, text

KEYSPACE = "big"
SOURCE, TARGET = f"{KEYSPACE}:source", f"{KEYSPACE}:target"
FILL_STEP = 1000
TIMEOUT_S = 300
BYSTANDER_PAUSE_S = 0.005
# Leader balancing ends within this time after a restart. Its transfers would count as elections.
BALANCING_S = 7
ERROR = re.compile(rb"\r\n-[A-Z]{3}")  # The binary reply of DUMP contains shorter patterns.

Command = tuple[str | bytes, ...]


@dataclass(frozen=True)
class Operation:
    title: str
    fill: str  # The command that fills SOURCE, or "" for none.
    commands: Callable[[Server, int], list[Command]]  # Gets the leader and the number of elements.


def command(line: str) -> Callable[[Server, int], list[Command]]:
    return lambda _, n: [tuple(line.format(s=SOURCE, t=TARGET, n=n - 1).split())]


def transaction(_: Server, n: int) -> list[Command]:
    return [("MULTI",), *(("SET", f"{KEYSPACE}:{i}", "1") for i in range(n)), ("EXEC",)]


def many_arguments(_: Server, n: int) -> list[Command]:
    return [("SADD", TARGET, *map(str, range(n)))]


def restore(leader: Server, _: int) -> list[Command]:
    with redis_client(leader, TIMEOUT_S) as c:
        return [("RESTORE", TARGET, "0", c.execute_command("DUMP", SOURCE))]


OPERATIONS = (
    Operation("DEL", "SADD", command("DEL {s}")),
    Operation("expiry", "SADD", command("PEXPIRE {s} 1")),
    Operation("RENAME", "SADD", command("RENAME {s} {t}")),
    Operation("COPY", "SADD", command("COPY {s} {t}")),
    Operation("SPOP", "SADD", command("SPOP {s} {n}")),
    Operation("SUNIONSTORE", "SADD", command("SUNIONSTORE {t} {s}")),
    Operation("ZREMRANGEBYRANK", "ZADD", command("ZREMRANGEBYRANK {s} 1 -1")),
    Operation("ZUNIONSTORE", "ZADD", command("ZUNIONSTORE {t} 1 {s}")),
    Operation("LTRIM", "RPUSH", command("LTRIM {s} 0 0")),
    Operation("LPOP", "RPUSH", command("LPOP {s} {n}")),
    Operation("SORT STORE", "RPUSH", command("SORT {s} DESC STORE {t}")),
    Operation("RESTORE", "SADD", restore),
    Operation("DUMP", "SADD", command("DUMP {s}")),
    Operation("XTRIM", "XADD", command("XTRIM {s} MAXLEN 1")),
    Operation("XGROUP DESTROY", "XREADGROUP", command("XGROUP DESTROY {s} group")),
    Operation("XGROUP DELCONSUMER", "XREADGROUP", command("XGROUP DELCONSUMER {s} group reader")),
    Operation("SADD", "", many_arguments),
    Operation("EXEC of SETs", "", transaction),
)


def fill_commands(name: str, n: int) -> list[Command]:
    if name == "XADD":
        return [(name, SOURCE, "*", "field", str(i)) for i in range(n)]
    if name == "XREADGROUP":
        read = (name, "GROUP", "group", "reader", "COUNT", str(FILL_STEP), "STREAMS", SOURCE, ">")
        return [*fill_commands("XADD", n), ("XGROUP", "CREATE", SOURCE, "group", "0"),
                *[read] * (n // FILL_STEP)]
    repeats = 2 if name == "ZADD" else 1
    return [(name, SOURCE, *(str(i) for i in range(first, first + FILL_STEP)
                             for _ in range(repeats)))
            for first in range(0, n, FILL_STEP)]


def encode(commands: list[Command]) -> bytes:
    return b"".join(resp(*(w if isinstance(w, bytes) else w.encode() for w in words))
                    for words in commands)


def execute(server: Server, request: bytes) -> None:
    """Sends the request and reads all replies. Fails the benchmark if one is an error."""
    end, window = b"$3\r\nend\r\n", b"\r\n"
    with socket.create_connection(("127.0.0.1", server.port), timeout=TIMEOUT_S) as s:
        sender = threading.Thread(target=s.sendall, args=(request + resp(b"ECHO", b"end"),),
                                  daemon=True)
        sender.start()
        while not window.endswith(end):
            received = s.recv(1 << 20)
            window = window[-len(end):] + received
            if not received or ERROR.search(window):
                fail(f"a heavy operation failed: {window[window.find(b'-'):][:200]!r}")
        sender.join()


def terms(cluster: Cluster) -> int:
    """Returns the sum of the keyspaces' Raft terms, which grows with each election."""
    if not isinstance(cluster, Sennit):
        return 0
    total = 0
    with redis_client(cluster.servers[0], TIMEOUT_S) as c:
        for keyspace in ("default", KEYSPACE):
            rows = [{text(k): v for k, v in zip(row[::2], row[1::2])}
                    for row in c.execute_command("SHARD", "LIST", keyspace)]
            total += max(row.get("term") or 0 for row in rows)
    return total


def write_beside(server: Server, done: threading.Event, waits: list[float],
                 errors: list[Exception]) -> None:
    with redis_client(server, TIMEOUT_S) as c:
        while not done.wait(BYSTANDER_PAUSE_S):
            began = time.monotonic()
            try:
                c.set("bystander", "1")
            except TROUBLE as e:
                errors.append(e)
            waits.append(time.monotonic() - began)


def sample_memory(cluster: Cluster, done: threading.Event, samples: list[int]) -> None:
    while not done.wait(0.01):
        samples.append(max(s.resident_bytes()[0] for s in cluster.running()))


@contextmanager
def observed(cluster: Cluster, figures: dict[str, float]) -> Iterator[None]:
    """Runs the bystander during the block, and then stores the observations in `figures`."""
    done = threading.Event()
    waits: list[float] = []
    errors: list[Exception] = []
    memory: list[int] = []
    servers = cluster.running() if isinstance(cluster, Sennit) else [cluster.wait_leader()]
    threads = [threading.Thread(target=write_beside, args=(s, done, waits, errors), daemon=True)
               for s in servers]
    threads.append(threading.Thread(target=sample_memory, args=(cluster, done, memory),
                                    daemon=True))
    before = terms(cluster)
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        done.set()
        for thread in threads:
            thread.join()
    figures.update(wait=max(waits) * 1000, errors=len(errors), memory=max(memory) / 2**20,
                   elections=terms(cluster) - before)


def wait_for_background_work(cluster: Cluster) -> None:
    """Waits until the servers use less than half a processor, which suffices for the bystander."""
    used, deadline = cluster.cpu_s(), time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        time.sleep(0.5)
        before, used = used, cluster.cpu_s()
        if used - before < 0.25:
            return


def measure(cluster: Cluster, operation: Operation, n: int) -> dict[str, float]:
    """Runs the operation on n elements. The servers are restarted first, so that the peak memory
    includes nothing that an earlier operation left allocated."""
    execute(cluster.wait_leader(), encode([("FLUSHALL",)]))
    cluster.wait_idle()
    for server in cluster.servers:
        server.stop()
    for server in cluster.servers:
        server.start()
    for server in cluster.servers:
        server.wait_ready()
    cluster.wait_whole()
    balanced = time.monotonic() + (BALANCING_S if isinstance(cluster, Sennit) else 0)
    leader = cluster.wait_leader()
    if operation.fill:
        execute(leader, encode(fill_commands(operation.fill, n)))
    request = encode(operation.commands(leader, n))
    time.sleep(max(0, balanced - time.monotonic()))
    cluster.wait_idle()
    figures: dict[str, float] = {}
    with observed(cluster, figures):
        began = time.monotonic()
        execute(leader, request)
        figures["reply"] = (time.monotonic() - began) * 1000
        wait_for_background_work(cluster)
    return figures
