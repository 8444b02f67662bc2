#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Measures disaster recovery against its targets: a standby, a failback, a continuous backup to S3,
and a restore. The S3 server is rclone on 127.0.0.1, which scripts/s3-servers.sh installs."""
import argparse
import contextlib
import json
import os
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

from feed import add_targets
from loads import Load, fill, percentile, sennit_bench_words
from mirror import RTT_MS, Mirror, Source, count_differences
from parts import Part, Run
from report import LESS, MORE
from run import ROOT, check_disk, measure
from scaling import add_target
from systems import Cluster, Sennit, Server, fail, redis_client, wait_until

Figures = dict[str, float]

SET_RATE, TRANSACTION_RATE, CHANGES = 8000, 1000, 1000
LAG_TARGET_MS, PROMOTION_TARGET_S, FAILBACK_TARGET_MB = 500, 5, 5
BACKUP_RATE_TARGET_PERCENT, BEHIND_TARGET_S = 90, 15
PATIENCE_S = 300


# ---- processes ----

def address(server: Server) -> str:
    return f"127.0.0.1:{server.port}"


def run_sennit(*words: str, env: dict[str, str] | None = None) -> str:
    done = subprocess.run([Sennit.program, *words], capture_output=True, text=True, env=env,
                          check=False, timeout=PATIENCE_S)
    if done.returncode != 0:
        fail(f"sennit {words[0]}: {done.stdout[-500:]} {done.stderr[-500:]}")
    return done.stdout


@contextlib.contextmanager
def background(words: list[str], output: int = subprocess.DEVNULL,
               env: dict[str, str] | None = None) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(words, stdout=output, env=env) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def writes(server: Server, load: Load, keys: int, rate: int = 0) -> Iterator[Figures]:
    """Runs a load during the `with` block. The figures then have its `rate` and `requests`."""
    words = sennit_bench_words([server], load, keys, 10**10) + ["--rate", str(rate)] * (rate > 0)
    found: Figures = {}
    with background(words, subprocess.PIPE) as process:
        yield found
        process.send_signal(signal.SIGINT)
        output = process.communicate(timeout=PATIENCE_S)[0]
    if process.returncode != 0:
        fail(f"the load has failed: {output[-1000:]!r}")
    found.update({name: json.loads(output)[0][name] for name in ("rate", "requests")})


def keyspace_command(server: Server, *words: str) -> None:
    with redis_client(server, 60) as c:
        wait_until(lambda: bool(c.execute_command("KEYSPACE", *words)), 60, " ".join(words))


def count_keys(server: Server) -> int:
    with redis_client(server, 60) as c:
        return c.dbsize()


# ---- the standby ----

SETS = Load("", "set", 20, 8, keyspace="bank")
TRANSACTIONS = Load("", "MULTI; SET __key__:a __data__; SET __key__:b __data__; EXEC", 20, 4,
                    keyspace="bank")


def promotion_s(standby: Server, key: str) -> float:
    """Returns the time from the start of the command until the standby has accepted a write."""
    began = time.monotonic()
    run_sennit("mirror", "--to", address(standby), "--promote")
    with redis_client(standby) as c:
        wait_until(lambda: c.set(key, "promoted"), 60, "a write to the promoted standby")
    return time.monotonic() - began


def measure_lag(run: Run, mirror: Mirror) -> Figures:
    """With four shards, three of four transactions span two shards. Each counts as two writes."""
    writer = mirror.source.wait_leader()
    for key in ("lag", "bank:lag", "lag"):  # The first snapshots must be complete.
        mirror.lag_ms(writer, key)
    with writes(writer, SETS, run.keys, SET_RATE) as sets, \
            writes(writer, TRANSACTIONS, run.keys, TRANSACTION_RATE) as transactions:
        lags = mirror.lags_ms(writer, run.times(3, 8))
    return {"rate": sets["rate"] + 2 * transactions["rate"], "p50": percentile(lags, 50),
            "max": lags[-1]}


def measure_standby(run: Run) -> None:
    """The source dies during a load, so the promotion also has to stop a busy mirror process."""
    source = run.systems["sennit"]
    assert isinstance(source, Source)
    writer = source.wait_leader()
    keyspace_command(writer, "CREATE", "bank", "MODE", "raft", "SHARDS", "4")
    target = Sennit(os.path.join(source.directory, "target"), 3, "MODE raft")
    mirror = Mirror(source, target.wait_leader(), "--all")
    mirror.start()
    try:
        turns = [measure_lag(run, mirror) for _ in range(run.rounds)]
        mirror.lag_ms(writer)
        if count_keys(writer) != count_keys(mirror.target):
            fail("the standby has another number of keys than its source")
        with background(sennit_bench_words([writer], TRANSACTIONS, run.keys, 10**10)):
            time.sleep(1)
            for server in source.servers:
                server.stop(signal.SIGKILL)
        seconds = promotion_s(mirror.target, "bank:probe")
    finally:
        mirror.kill()
        target.stop()
    for what, unit, better, goal in (("rate", "writes/s", MORE, SET_RATE + 2 * TRANSACTION_RATE),
                                     ("p50", "p50 lag ms", LESS, LAG_TARGET_MS),
                                     ("max", "max lag ms", LESS, LAG_TARGET_MS)):
        add_targets(run, "SET and transactions", unit, better, goal, [t[what] for t in turns])
    add_target(run, "promotion after a load", "s", LESS, seconds, PROMOTION_TARGET_S)


# ---- the failback ----

def client_mb(cluster: Cluster) -> float:
    """Returns how much the servers have exchanged with their clients, in both directions."""
    total = 0
    for server in cluster.running():
        with redis_client(server) as c:
            info = c.info("stats")
        total += info["total_net_input_bytes"] + info["total_net_output_bytes"]
    return total / 1e6


def fail_over(old: Cluster, new: Cluster) -> float:
    """Mirrors `old`, kills it and promotes `new`. Returns the duration of the promotion."""
    source, standby = old.wait_leader(), new.wait_leader()

    def is_following() -> bool:
        time.sleep(0.2)
        with redis_client(standby) as c:
            return b"following" in c.execute_command("MIRROR", "STATUS", "default")[0]

    with background([Sennit.program, "mirror", "--from", address(source), "--to", address(standby),
                     "--all"]):
        wait_until(is_following, PATIENCE_S, "the standby's first snapshot")
        for server in old.servers:
            server.stop(signal.SIGKILL)
        return promotion_s(standby, "probe")


def measure_failback(run: Run) -> None:
    """The mirror process runs beside its target, so only its traffic with its source is distant."""
    old = run.systems["sennit"]
    new = Sennit(os.path.join(old.directory, "standby"), 3, "MODE raft")
    add_target(run, "promotion", "s", LESS, fail_over(old, new), PROMOTION_TARGET_S)
    with redis_client(new.wait_leader()) as c, c.pipeline(transaction=False) as changes:
        for number in range(0, run.keys, run.keys // CHANGES):
            changes.set("key:%012d" % number, os.urandom(100))
        changes.execute()
    for server in old.servers:
        server.start()
    old.wait_whole()
    source, target = new.wait_leader(), old.wait_leader()
    keyspace_command(target, "ALTER", "default", "MIRROR", "yes")
    before, began = (client_mb(new), client_mb(old)), time.monotonic()
    run_sennit("mirror", "--from", address(source), "--to", address(target), "--all", "--replace",
               "--switch")
    title, seconds = f"failback after {CHANGES:,} changes", time.monotonic() - began
    add_target(run, title, "source MB", LESS, client_mb(new) - before[0], FAILBACK_TARGET_MB)
    run.add(title, "target MB", LESS, {"sennit": [client_mb(old) - before[1]]})
    run.add(title, "s", LESS, {"sennit": [seconds]})
    if differences := count_differences(source, target, run.keys):
        fail(f"{differences} keys differ after the failback")
    new.stop()


# ---- the continuous backup ----

class Rclone(Server):
    """An S3 server with the bucket `backups`."""

    PROGRAM = os.path.join(os.environ.get("SENNIT_S3_SERVERS") or
                           os.path.expanduser("~/.cache/sennit/s3"), "bin", "rclone")
    ACCESS_KEY, SECRET_KEY = "bench", "bench-secret"

    def command(self) -> list[str]:
        os.makedirs(os.path.join(self.data, "backups"), exist_ok=True)
        return [self.PROGRAM, "serve", "s3", self.data, "--addr", address(self), "--config",
                os.devnull, "--auth-key", f"{self.ACCESS_KEY},{self.SECRET_KEY}"]

    def answers(self, _key: str | None) -> bool:
        socket.create_connection(("127.0.0.1", self.port)).close()
        return True

    def client_env(self) -> dict[str, str]:
        """Returns an environment without the user's own credentials and proxies."""
        return {"AWS_ENDPOINT_URL": f"http://{address(self)}", "AWS_REGION": "us-east-1",
                "AWS_ACCESS_KEY_ID": self.ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": self.SECRET_KEY,
                "AWS_SHARED_CREDENTIALS_FILE": os.devnull, "AWS_CONFIG_FILE": os.devnull}


class Archive:
    """The location of a continuous backup."""

    def __init__(self, location: str, env: dict[str, str] | None = None):
        self.location, self.env = location, env

    def newest_s(self) -> float:
        """Returns the newest restorable time as a Unix time, or 0 if there is none yet."""
        done = subprocess.run([Sennit.program, "backup", "--list", "--json", self.location],
                              capture_output=True, env=self.env, check=False)
        spans: list[Figures] = json.loads(done.stdout)["spans"] if done.returncode == 0 else []
        return spans[-1]["to_ms"] / 1e3 if spans else 0

    def wait_past(self, time_s: float) -> None:
        def is_past() -> bool:
            time.sleep(0.2)
            return self.newest_s() > time_s
        wait_until(is_past, PATIENCE_S, f"a restorable time in {self.location}")

    @contextlib.contextmanager
    def following(self, server: Server) -> Iterator[None]:
        """Runs the backup. The `with` block starts when the full backup is complete."""
        words = [Sennit.program, "backup", "--server", address(server), "--follow", self.location]
        with background(words, env=self.env) as process:
            self.wait_past(0)
            yield
            if process.poll() is not None:
                fail("the continuous backup has stopped")
        with redis_client(server) as c:  # Otherwise the servers would keep their logs for it.
            for row in c.execute_command("BACKUP", "LIST"):
                c.execute_command("BACKUP", "UNREGISTER", dict(zip(row[::2], row[1::2]))[b"name"])


BACKUP_LOAD = Load("SET, 50 clients", "set", 50)


def measure_writes(run: Run, cluster: Cluster) -> Figures:
    """A full turn includes at least one upload."""
    cpu_s = cluster.cpu_s()
    with writes(cluster.wait_leader(), BACKUP_LOAD, run.keys) as found:
        time.sleep(run.times(2, 11))
    return {"rate": found["rate"], "cpu": (cluster.cpu_s() - cpu_s) * 1e6 / found["requests"]}


def behind_s(run: Run, cluster: Cluster, archive: Archive) -> float:
    """Returns the highest age of the newest restorable time. Listing takes CPU time, so this turn
    does not count for the rate."""
    ages, end = [], time.monotonic() + run.times(3, 22)
    with writes(cluster.wait_leader(), BACKUP_LOAD, run.keys):
        while time.monotonic() < end:
            time.sleep(0.25)
            newest_s = archive.newest_s()
            ages.append(time.time() - newest_s)
    return max(ages)


def measure_backup(run: Run) -> None:
    """The backup and rclone share the machine with the servers, which lowers the rate further."""
    cluster = run.systems["sennit"]
    s3 = Rclone("s3", cluster.directory)
    s3.start()
    s3.wait_ready()
    turns: dict[str, list[Figures]] = {"sennit": [], "no backup": []}
    for number in range(run.rounds):
        turns["no backup"].append(measure_writes(run, cluster))
        archive = Archive(f"s3://backups/{number}", s3.client_env())
        with archive.following(cluster.wait_leader()):
            turns["sennit"].append(measure_writes(run, cluster))
            if number == run.rounds - 1:
                behind = behind_s(run, cluster, archive)
    s3.stop()
    for what, unit, better in (("rate", "op/s", MORE), ("cpu", "CPU us/op", LESS)):
        run.add(BACKUP_LOAD.title, unit, better,
                {name: [turn[what] for turn in found] for name, found in turns.items()})
    rates = [statistics.median(turn["rate"] for turn in found) for found in turns.values()]
    add_target(run, "write rate with the backup", "%", MORE, 100 * rates[0] / rates[1],
               BACKUP_RATE_TARGET_PERCENT)
    add_target(run, "age of the newest restorable time", "max s", LESS, behind, BEHIND_TARGET_S)


# ---- the restore ----

def memory_mb(pid: int) -> Figures:
    """Returns the fields of /proc/PID/status that are sizes. An ended process has none."""
    with open(f"/proc/{pid}/status") as f:
        return {words[0].rstrip(":"): int(words[1]) / 1024
                for words in map(str.split, f) if words[-1] == "kB"}


def load_new_cluster(directory: str, keys: int, *words: str) -> Figures:
    """Runs a restore or an import. `own` omits mapped files, which the kernel can take back."""
    with tempfile.TemporaryDirectory(dir=directory) as place:
        cluster = Sennit(place, 1, "MODE raft")
        server, found = cluster.servers[0], {"own": 0.0, "resident": 0.0}
        began = time.monotonic()
        with background([Sennit.program, *words, "--server", address(server)]) as process:
            while process.poll() is None:
                memory = memory_mb(process.pid)
                found["own"] = max(found["own"], memory.get("RssAnon", 0))
                found["resident"] = memory.get("VmHWM", found["resident"])
                time.sleep(0.02)
        found["seconds"] = time.monotonic() - began
        if process.returncode != 0 or count_keys(server) != keys:
            fail(f"sennit {words[0]} has not loaded all {keys} keys")
        cluster.stop()
    return found


def measure_restore(run: Run) -> None:
    """Each archive has a full backup, and changes to a tenth of its keys."""
    cluster = run.systems["sennit"]
    server, directory = cluster.wait_leader(), cluster.directory
    for keys in (run.keys, 4 * run.keys):
        fill(cluster, keys)
        archive, rdb = Archive(f"{directory}/archive-{keys}"), f"{directory}/{keys}.rdb"
        with archive.following(server):
            run_sennit(*sennit_bench_words([server], Load("", "set", 10, 16), keys, keys // 10)[1:])
            archive.wait_past(time.time())
        run_sennit("export", "--server", address(server), rdb)
        cluster.wait_idle()
        found = {"sennit": load_new_cluster(directory, keys, "restore", "--work-dir", directory,
                                            archive.location),
                 "import": load_new_cluster(directory, keys, "import", rdb)}
        for what, unit in (("seconds", "s"), ("own", "own MB"), ("resident", "peak MB")):
            run.add(f"restore {keys:,} keys", unit, LESS,
                    {name: [figures[what]] for name, figures in found.items()})


def three_servers(directory: str) -> Cluster:
    return Sennit(directory, 3, "MODE raft")


PARTS = (
    Part("standby", "raft", f"a standby; two clusters of three servers, {RTT_MS} ms apart",
         {"sennit": Source}, keys=(10_000, 100_000), measures=(measure_standby,)),
    Part("failback", "raft", "a promotion and a failback; two clusters of three servers",
         {"sennit": three_servers}, keys=(20_000, 1_000_000), measures=(measure_failback,)),
    Part("backup", "raft", "a continuous backup of three servers to S3",
         {"sennit": three_servers}, keys=(10_000, 100_000), measures=(measure_backup,)),
    Part("restore", "raft", "a restore into one server, beside an import of the same keys",
         {"sennit": lambda d: Sennit(d, 1, "MODE raft")}, keys=(10_000, 400_000),
         measures=(measure_restore,)),
)


def parse_args() -> argparse.Namespace:
    p = argparse.ArgumentParser(description=__doc__)
    p.add_argument("--quick", action="store_true", help="one short round, fewer keys")
    p.add_argument("--only", action="append", choices=[part.name for part in PARTS],
                   help="this part; may be repeated")
    p.add_argument("--dir", help="where the data directories are made (the system's default)")
    p.add_argument("--sennit", metavar="PROGRAM", default=os.path.join(ROOT, "build", "sennit"),
                   help="another build than build/sennit")
    return p.parse_args()


def main() -> None:
    args = parse_args()
    Sennit.program = args.sennit
    parts = [part for part in PARTS if not args.only or part.name in args.only]
    if shutil.which(Sennit.program) is None:
        fail(f"{Sennit.program} is missing; run scripts/build.sh release sennit")
    if any(part.name == "backup" for part in parts) and shutil.which(Rclone.PROGRAM) is None:
        fail(f"{Rclone.PROGRAM} is missing; run scripts/s3-servers.sh")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory(prefix="sennit-bench-", dir=args.dir) as directory:
        try:
            check_disk(directory)
            for part in parts:
                measure(part, args.quick, 1 if args.quick else 3, directory)
        finally:
            for server in list(Server.live):
                server.stop(signal.SIGKILL)


if __name__ == "__main__":
    main()
