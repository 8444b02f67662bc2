# SPDX-License-Identifier: Apache-2.0
"""The part `mirror`: the lag of `sennit mirror` over a long distance, also after kills. The part
`verify`: the CPU time that a source spends on the verification of its standby or its backup.

The mirror process runs beside the target. The source's servers advertise the ports of the delay
proxy, so the process stays behind the proxy when it changes to another server.
"""
import contextlib
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator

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


# ---- verification ----

VERIFY_RATE, VERIFY_COST_TARGET = 20_000, 5  # SETs per second; per cent


@contextlib.contextmanager
def running(words: list[str]) -> Iterator[None]:
    """Runs a process, which must neither end nor report a failed verification."""
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True) as process:
        try:
            yield
            has_ended = process.poll() is not None
        finally:
            process.kill()
        output = process.communicate()[0]
    if has_ended or "not verified" in output or "differs" in output:
        fail(f"sennit {words[1]} has failed: {output}")


def wait_copied(source: Server, started_ms: float) -> None:
    """A job starts to verify once its copy is complete."""
    def has_reported() -> bool:
        with redis_client(source) as c:
            rows = [dict(zip(row[::2], row[1::2])) for row in c.execute_command("BACKUP", "LIST")]
        return any(row[b"time_ms"] > started_ms for row in rows)
    wait_until(has_reported, 600, "a report of the job")


def measure_turn(run: Run, jobs: dict[Server, list[str]]) -> list[tuple[float, float]]:
    """Runs each source's job and load. Returns each source's CPU seconds per SET, and its rate."""
    started_ms, seconds = time.time() * 1e3, run.times(30, 120)
    with contextlib.ExitStack() as stack:
        for source, words in jobs.items():
            load = sennit_bench_words([source], Load("", "set", 20, 8), run.keys, 10**10)
            stack.enter_context(running([*load, "--rate", str(VERIFY_RATE)]))
            stack.enter_context(running([Sennit.program, *words]))
        before = [(source.cpu_s(), count_commands(source)) for source in jobs]
        began = time.monotonic()
        for source in jobs:
            wait_copied(source, started_ms)
        time.sleep(seconds)
        used = [(source.cpu_s() - cpu_s, count_commands(source) - n)
                for source, (cpu_s, n) in zip(jobs, before)]
        elapsed_s = time.monotonic() - began
    return [(cpu_s / n, n / elapsed_s) for cpu_s, n in used]


def measure_verification(run: Run) -> None:
    """Two equal sources have the same load and the same job concurrently, so that the machine's
    noise reaches both. One job verifies without a pause, at the default rate. The sources swap
    roles in each round."""
    sources = [cluster.wait_leader() for cluster in run.systems.values()]
    directory = run.systems["sennit"].directory
    with contextlib.ExitStack() as stack:
        standbys = {}
        for i, source in enumerate(sources):
            standby = Sennit(os.path.join(directory, f"standby{i}"), 1, "MODE raft")
            stack.callback(standby.stop)
            standbys[source] = standby.wait_leader()

        def mirror(source: Server) -> list[str]:
            return ["mirror", "--from", f"127.0.0.1:{source.port}", "--to",
                    f"127.0.0.1:{standbys[source].port}", "default"]

        def backup(source: Server) -> list[str]:
            return ["backup", "--server", f"127.0.0.1:{source.port}", "--follow",
                    tempfile.mkdtemp(dir=directory)]

        for title, job in ("a standby is verified", mirror), ("a backup is verified", backup):
            turns = []
            for _ in range(run.rounds):
                sources.reverse()
                turns.append(measure_turn(run, {source: [*job(source), "--verify-every", every]
                                                for source, every in zip(sources, ("1ms", "0"))}))
            run.add(title, "CPU us/SET", LESS,
                    {name: [turn[i][0] * 1e6 for turn in turns]
                     for i, name in enumerate(("sennit", "not verifying"))}, drawn=False)
            add_targets(run, title, "% of a CPU", LESS, VERIFY_COST_TARGET,
                        [100 * (during - without) * rate for (during, rate), (without, _) in turns])


def start_verified_source(directory: str) -> Sennit:
    return Sennit(directory, 1, "MODE raft", ("--wal-keep", "1gb"))


PARTS = (Part("mirror", "raft", f"a mirror; two clusters of three servers, {RTT_MS} ms apart",
              {"sennit": Source}, keys=(10_000, 100_000), measures=(measure_mirror,)),
         Part("verify", "raft", "the cost of a verification for the source; one server each",
              dict.fromkeys(("sennit", "twin"), start_verified_source),
              keys=(200_000, 2_000_000), measures=(measure_verification,)))
