# SPDX-License-Identifier: Apache-2.0
"""The part `mirror`: the lag of `sennit mirror` over a long distance, also after kills.

The mirror process runs beside the target. The source's servers advertise the ports of the delay
proxy, so the process stays behind the proxy when it changes to another server.
"""
import os
import signal
import subprocess
import time

from distant import Proxy
from feed import add_targets
from loads import Load, percentile, sennit_bench_words
from parts import Part, Run
from report import LESS, MORE
from scaling import add_target, count_commands
from systems import Sennit, SennitServer, Server, fail, redis_client, wait_until

RATE, RTT_MS, LAG_TARGET_MS = 10_000, 80, 1000


class Source(Sennit):
    """Three servers whose client ports are also reachable through the proxy."""

    def __init__(self, directory: str):
        self.proxy = Proxy()
        self.proxy.call("distance", RTT_MS, 0)
        self.distant: dict[Server, str] = {}
        super().__init__(directory, 3, "MODE raft", ("--wal-keep", "1gb"))

    def add(self) -> Server:
        server = SennitServer(f"s{len(self.servers) + 1}", self.directory,
                              next(iter(self.running()), None), self.flags)
        self.distant[server] = f"127.0.0.1:{self.proxy.front(server, 'eu', server.port)}"
        server.flags += ["--advertise-client", self.distant[server]]
        self.servers.append(server)
        server.start()
        return server

    def stop(self) -> None:
        super().stop()
        self.proxy.stop()


class Mirror:
    """The mirror process, which can be killed and started again."""

    process: subprocess.Popen[bytes]

    def __init__(self, source: Source, target: Server, selection: str = "default"):
        self.source, self.target, self.selection = source, target, selection

    def start(self) -> None:
        """The proxy recognizes a process by its id, so a shell waits until the id is registered."""
        self.process = subprocess.Popen(
            ["sh", "-c", 'read -r _; exec "$@"', "sh", Sennit.program, "mirror", "--from",
             self.source.distant[self.source.wait_leader()], "--to",
             f"127.0.0.1:{self.target.port}", self.selection],
            stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
        self.source.proxy.call("register", "mirror", "us", self.process.pid)
        assert self.process.stdin is not None
        self.process.stdin.close()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def lag_ms(self, writer: Server, key: str = "lag") -> float:
        """Returns the time from the reply to a write until the target shows that write."""
        with redis_client(writer) as source, redis_client(self.target) as target:
            value = wait_until(lambda: source.incr(key), 60, "a write to the source")
            began = time.monotonic()
            while int(target.get(key) or 0) < value:
                if self.process.poll() is not None or time.monotonic() - began > 120:
                    fail("the mirror has stopped, or is more than 120 s behind")
                time.sleep(0.005)
            return (time.monotonic() - began) * 1e3

    def lags_ms(self, writer: Server, seconds: float) -> list[float]:
        lags, end = [self.lag_ms(writer)], time.monotonic() + seconds
        while time.monotonic() < end:
            lags.append(self.lag_ms(writer))
        return sorted(lags)


def measure_round(run: Run, mirror: Mirror) -> dict[str, float]:
    """The load writes through a follower, and so continues when the leader is killed."""
    source, seconds = mirror.source, run.times(1, 4)
    leader, writer = source.wait_leader(), source.follower()
    words = sennit_bench_words([writer], Load("", "set", 20, 8), run.keys, 10**10)
    with subprocess.Popen([*words, "--rate", str(RATE)], stdout=subprocess.DEVNULL,
                          stderr=subprocess.DEVNULL) as load:
        try:
            mirror.lag_ms(writer)
            before, began = count_commands(writer), time.monotonic()
            steady = mirror.lags_ms(writer, 2 * seconds)
            found = {"rate": (count_commands(writer) - before) / (time.monotonic() - began),
                     "p50": percentile(steady, 50), "steady": steady[-1]}
            leader.stop(signal.SIGKILL)
            found["leader"] = mirror.lags_ms(writer, seconds)[-1]
            mirror.kill()
            mirror.start()
            found["process"] = mirror.lags_ms(writer, seconds)[-1]
            if load.poll() is not None:
                fail("the load has stopped")
        finally:
            load.kill()
    leader.start()
    source.wait_whole()
    return found


def count_differences(source: Server, target: Server, keys: int) -> int:
    with redis_client(source, 60) as a, redis_client(target, 60) as b:
        differences = abs(a.dbsize() - b.dbsize())
        for first in range(0, keys, 1000):
            names = ["key:%012d" % i for i in range(first, first + 1000)]
            differences += sum(x != y for x, y in zip(a.mget(names), b.mget(names)))
    return differences


def measure_mirror(run: Run) -> None:
    source = run.systems["sennit"]
    assert isinstance(source, Source)
    target = Sennit(os.path.join(source.directory, "target"), 3, "MODE raft")
    mirror = Mirror(source, target.wait_leader())
    mirror.start()
    try:
        mirror.lag_ms(source.wait_leader())
        turns = [measure_round(run, mirror) for _ in range(run.rounds)]
        mirror.lag_ms(source.wait_leader())
        differences = count_differences(source.wait_leader(), mirror.target, run.keys)
    finally:
        mirror.kill()
        target.stop()
    for title, what, unit, better, goal in (
            ("steady writes", "rate", "op/s", MORE, RATE),
            ("steady writes", "p50", "p50 lag ms", LESS, LAG_TARGET_MS),
            ("steady writes", "steady", "max lag ms", LESS, LAG_TARGET_MS),
            ("the source's leader is killed", "leader", "max lag ms", LESS, LAG_TARGET_MS),
            ("the mirror process is killed", "process", "max lag ms", LESS, LAG_TARGET_MS)):
        add_targets(run, title, unit, better, goal, [turn[what] for turn in turns])
    add_target(run, "keys that differ at the end", "keys", LESS, differences, 0)
    if differences > 0:
        fail(f"{differences} keys of the mirror differ from the source")


PARTS = (Part("mirror", "raft", f"a mirror; two clusters of three servers, {RTT_MS} ms apart",
              {"sennit": Source}, keys=(10_000, 100_000), measures=(measure_mirror,)),)
