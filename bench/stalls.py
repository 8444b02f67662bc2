#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Measures the longest event loop iteration that each command causes, in CPU time, beside Redis.

Needs root. bench/README.md explains the method. Lists are separated by commas.
"""
import argparse
import contextlib
import functools
import glob
import itertools
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import asdict, dataclass
from unittest import mock

import loop_trace
import peers
from loads import resp
from stall_cases import (DATA_SETS, FIRST, KEYSPACE, MODES, PAXOS_ELEMENTS, Case, DataSet,
                         command_names, long_value, variables)
from systems import (TROUBLE, Cluster, Redis, Sennit, Server, fail, redis_client, say, text,
                     wait_until)

TARGET_MS = 20
STATES = ("warm", "deleted", "cold", "hung")
ROLES = ("leader", "follower")
BATCH = 1000
SURVIVORS = 100  # Elements that remain after the mass delete.
TIMEOUT_S = 300
HUNG_TIMEOUT_S = 3
# A timeout would end a long command early. A short log is faster to copy.
FLAGS = "--request-timeout 5m --busy-reply-threshold 5m --hang-timeout 0 --wal-keep 1mb".split()
# The replies to a million subscriptions exceed the default limit of both systems.
NO_OUTPUT_LIMIT = ["--client-output-buffer-limit", "pubsub 0 0 0"]
CHECKPOINT_SETTINGS = {"memtable-bytes-max": "64mb", "log-bytes-checkpoint": "128mb"}
ERROR = re.compile(rb"\n-[A-Z]{3}[ -~]*\r\n")
QUADRATIC_IN_REDIS = {"watch"}  # A million keys would take longer than TIMEOUT_S.
LEADER_CHANGED = "the leader changed during the command"
SLOW_DISK = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/system/slow_disk.c")


class WrongReply(Exception):
    pass


# ---- requests ----

def bulks(words: list[bytes]) -> bytes:
    return resp(*words).partition(b"\n")[2]


def repeat(encoded: bytes, elements: range) -> bytes:
    """Repeats encoded words, with each element in place of ########."""
    pieces = encoded.split(b"#" * 8)
    return b"".join([(b"%d" % i).join(pieces) for i in elements])


@functools.lru_cache(maxsize=8)
def encode(commands: str, elements: range, dump: bytes = b"") -> bytes:
    """Translates the notation of stall_cases.py into the Redis protocol."""
    if ";" in commands:
        return b"".join(encode(part.strip(), elements, dump) for part in commands.split(";"))
    if commands.startswith("BATCH "):
        return b"".join(encode.__wrapped__(commands[6:], elements[i:i + BATCH])
                        for i in range(0, len(elements), BATCH))
    values = variables(elements)

    def words(line: str) -> list[bytes]:
        found = []
        for word in line.replace("#", "#" * 8).split():
            word, times = word.split("*") if re.search(r"\*\d+$", word) else (word, "1")
            value = dump if word == "{dump}" else long_value(word, elements)
            found += [word.format(**values).encode() if value is None else value] * int(times)
        return found

    if commands.startswith("EACH "):
        return repeat(resp(*words(commands[5:])), elements)
    match = re.fullmatch(r"(.*)<(.*)>(.*)", commands)
    if not match:
        return resp(*words(commands)) if commands else b""
    before, each, after = map(words, match.groups())
    return b"*%d\r\n%s%s%s" % (len(before) + len(each) * len(elements) + len(after),
                               bulks(before), repeat(bulks(each), elements), bulks(after))


def connect(server: Server, timeout_s: float = TIMEOUT_S) -> socket.socket:
    return socket.create_connection(("127.0.0.1", server.port), timeout=timeout_s)


def exchange(connection: socket.socket, request: bytes) -> bytes:
    """Sends the request and returns all replies. Raises WrongReply if one is an error."""
    def send() -> None:
        with contextlib.suppress(OSError):  # The receiver reports a broken connection.
            connection.sendall(request + resp(b"ECHO", b"the end"))

    end, replies = b"$7\r\nthe end\r\n", bytearray(b"\n")
    threading.Thread(target=send, daemon=True).start()
    while not replies.endswith(end):
        received = connection.recv(1 << 20)
        replies += received
        error = ERROR.search(replies, max(0, len(replies) - len(received) - 1000))
        if error or not received:
            raise WrongReply(text(error[0].strip()) if error else "the connection was closed")
    return bytes(replies[1:-len(end)])


def execute(server: Server, commands: str, elements: range = range(1)) -> bytes:
    with connect(server) as connection:
        return exchange(connection, encode(commands, elements))


def check_reply(case: Case, elements: range, replies: bytes) -> None:
    if case.commands.startswith(("MULTI", "WATCH")):
        replies = replies.removeprefix(b"+OK\r\n").replace(b"+QUEUED\r\n", b"")
    expected = case.reply.format(**variables(elements))
    pattern = r"\s+".join(r"\S+" if word == "..." else re.escape(word).replace(r"\?", r"[1-9]\d*")
                          for word in expected.split())
    if not re.match(pattern.encode() + rb"\s", replies):
        raise WrongReply(f"expected {expected}, but received {replies[:60]!r}")


# ---- servers ----

def wait_idle(cluster: Cluster, for_s: float) -> None:
    """Waits until the servers' threads neither run nor wait for a processor or the disk."""
    def activity() -> tuple[int, bool]:
        total_ns, is_active = 0, False
        for server in cluster.servers:
            is_active |= len(server.processes()) > 1
            for task in glob.glob(f"/proc/{server.process.pid}/task/*"):
                with contextlib.suppress(OSError), open(f"{task}/schedstat") as times, \
                        open(f"{task}/stat") as stat:
                    total_ns += int(times.read().split()[0])
                    is_active |= stat.read().rpartition(") ")[2][0] in "RD"
        return total_ns, is_active

    step_s, quiet_s, (used_ns, _) = 0.05, 0.0, activity()
    deadline = time.monotonic() + TIMEOUT_S
    while quiet_s < for_s:
        if time.monotonic() > deadline:
            raise WrongReply(f"the servers are still busy after {TIMEOUT_S} s")
        time.sleep(step_s)
        before_ns, (used_ns, is_active) = used_ns, activity()
        if abs(used_ns - before_ns) > step_s * 1e9 / 10:
            quiet_s = 0
        elif not is_active:
            quiet_s += step_s


def copy_file(source: str, target: str) -> None:
    """Links the storage engine's table files, which never change, and copies other files."""
    if source.endswith(".sst"):
        os.link(source, target)
    elif os.path.basename(source).startswith("wal-"):  # Most of a log file can be zeros.
        subprocess.run(["cp", "--sparse=always", "--preserve=mode", source, target], check=True)
    else:
        shutil.copy2(source, target)


class System:
    """Three sennit servers in one mode, or one Redis, with a saved copy of each data set."""

    def __init__(self, name: str, directory: str, start: Callable[[str], Cluster]):
        self.name, self.saved = name, os.path.join(directory, name)
        self.state: tuple[object, ...] = ()  # Empty if the running servers cannot be used again.
        running = os.path.join(self.saved, "running")
        shutil.rmtree(running, ignore_errors=True)
        os.makedirs(running)
        self.cluster = start(running)
        ports = os.path.join(self.saved, "ports.json")  # The saved data contains the addresses.
        if not os.path.exists(ports):
            self.save("empty")
            with open(ports, "w") as f:
                json.dump([server.port for server in self.cluster.servers], f)
        self.cluster.stop()
        with open(ports) as f:
            for server, port in zip(self.cluster.servers, json.load(f)):
                server.port = port

    def save(self, name: str) -> None:
        if isinstance(self.cluster, Redis):
            wait_idle(self.cluster, 0.1)
            execute(self.cluster.servers[0], "BGREWRITEAOF")
        wait_idle(self.cluster, 0.3)
        for server in self.cluster.servers:
            server.stop()
        partial = tempfile.mkdtemp(dir=self.saved)
        for server in self.cluster.servers:
            os.rename(server.data, os.path.join(partial, server.name))
        os.rename(partial, os.path.join(self.saved, name))

    def restore(self, name: str, is_cold: bool = False) -> None:
        self.cluster.stop()
        self.state = ()
        for server in self.cluster.servers:
            shutil.rmtree(server.data, ignore_errors=True)
            shutil.copytree(os.path.join(self.saved, name, server.name), server.data,
                            copy_function=copy_file)
            for path in glob.glob(f"{server.data}/**/*.sst", recursive=True) if is_cold else ():
                with open(path) as f:
                    os.posix_fadvise(f.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        for server in self.cluster.servers:
            server.start()
        for server in self.cluster.servers:
            server.wait_ready()
        self.cluster.wait_whole()
        if self.name in ("raft", "primary"):
            wait_until(self.pin_leader, 60, "a leadership transfer")

    def pin_leader(self) -> bool:
        """FAILOVER exempts the shard from leader balancing, which would interrupt a command."""
        with contextlib.suppress(WrongReply):
            execute(self.server("leader"), f"FAILOVER {KEYSPACE} TO {self.server('follower').name}")
            return True
        return False

    def prepare(self, data: DataSet, state: str, elements: range) -> range:
        """Brings the servers into the state, and returns the elements that exist."""
        name = f"{data.name}-{len(elements)}"
        if not os.path.exists(os.path.join(self.saved, name)):
            self.restore("empty")
            execute(self.cluster.wait_leader(), data.fill, elements)
            self.save(name)
        if self.state != (name, state) or state == "cold":
            self.restore(name, state == "cold")
            if state == "deleted":
                execute(self.cluster.wait_leader(), data.delete, elements[:-SURVIVORS])
            elif state != "cold" and isinstance(self.cluster, Sennit):
                for server in self.cluster.servers:
                    execute(server, data.warm, elements)
            self.state = (name, state)
        return elements[-SURVIVORS:] if state == "deleted" else elements

    def server(self, role: str) -> Server:
        return self.cluster.follower() if role == "follower" else self.cluster.wait_leader()

    @functools.cached_property
    def commands(self) -> dict[str, bool]:
        """Maps the name of each command to whether the command only reads."""
        if not self.cluster.running():
            self.restore("empty")
        with redis_client(self.cluster.servers[0]) as c:
            c.response_callbacks.clear()
            return {text(row[0]): b"readonly" in row[2] for row in c.execute_command("COMMAND")}

    def set_checkpoint_thresholds(self, is_low: bool) -> None:
        for server in self.cluster.servers if isinstance(self.cluster, Sennit) else ():
            for setting, default in CHECKPOINT_SETTINGS.items():
                execute(server, f"CONFIG SET {setting} {'1mb' if is_low else default}")


# ---- measurements ----

@dataclass
class Result:
    """The longest iterations in ms: until the reply at the leader and followers, and after it."""
    leader: float = 0
    follower: float = 0
    after: float = 0
    error: str = ""

    def longest(self) -> float:
        return max(self.leader, self.follower, self.after)


@contextlib.contextmanager
def traced(cluster: Cluster) -> Iterator[Callable[[], dict[Server, float]]]:
    """Yields a function that returns each server's longest iteration since its previous call."""
    with contextlib.ExitStack() as stack:
        traces = {s: stack.enter_context(contextlib.closing(loop_trace.LoopTrace(s.process.pid)))
                  for s in cluster.servers}
        connections = [stack.enter_context(connect(s)) for s in cluster.servers]

        def longest() -> dict[Server, float]:
            for connection in connections * 2:  # The second reply comes from a later iteration.
                exchange(connection, b"")
            return {server: trace.longest_ms() for server, trace in traces.items()}

        longest()
        yield longest


def measure(system: System, case: Case, role: str, elements: range) -> Result:
    cluster, leader, server = system.cluster, system.server("leader"), system.server(role)
    is_read = not case.setup and all(system.commands.get(name, True) for name in case.names())
    state, system.state = system.state, ()
    dump = b""
    if "{dump}" in case.commands:
        dump = execute(leader, "DUMP {k}").partition(b"\n")[2][:-2]
    request = encode(case.commands, elements, dump)
    with connect(server) as connection:
        exchange(connection, encode(case.setup, elements))
        wait_idle(cluster, 0.05)
        with traced(cluster) as longest:
            replies = exchange(connection, request)
            until_reply = longest()
            check_reply(case, elements, replies)
            if not case.commands.startswith("KEYSPACE") and system.server("leader") is not leader:
                raise WrongReply(LEADER_CHANGED)
            connection.close()
            system.set_checkpoint_thresholds(is_low=not is_read)
            wait_idle(cluster, 0.05 if is_read else 0.3)
            after = max(longest().values())
    if is_read:
        system.state = state
    elif case.writes_only_target() and "warm" in state:
        execute(leader, "DEL {t}")
        system.set_checkpoint_thresholds(is_low=False)
        system.state = state
    return Result(until_reply.pop(leader), max(until_reply.values(), default=0), after)


def measure_hung(system: System, role: str) -> Iterator[tuple[str, Result]]:
    """Hangs fdatasync() on all servers while a write is pending, and sends other commands."""
    library, switch = (os.path.join(system.saved, name) for name in ("slow_disk.so", "hung"))
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, SLOW_DISK, "-ldl"], check=True)
    with mock.patch.dict(os.environ, LD_PRELOAD=library, SLOW_DISK_FILE=switch):
        system.restore("empty")
    server, one = system.server(role), range(1)
    execute(server, "SET {space}:cached 1; GET {space}:cached")
    wait_idle(system.cluster, 0.1)
    with contextlib.ExitStack() as stack:
        stack.enter_context(open(switch, "w"))
        stack.callback(os.remove, switch)
        writer = stack.enter_context(connect(server, HUNG_TIMEOUT_S))
        try:
            exchange(writer, encode("SET {t} 1", one))
            yield "SET {t} 1", Result(error="the write was acknowledged although the disk hangs")
        except (TimeoutError, WrongReply):
            pass
        for commands, reply in (("PING", "+PONG"), ("INFO", "$?"), ("GET {space}:cached", "$1 1")):
            try:
                with connect(server, HUNG_TIMEOUT_S) as connection:
                    replies = exchange(connection, encode(commands, one))
                check_reply(Case("", commands, reply, MODES), one, replies)
                yield commands, Result()
            except TimeoutError:
                yield commands, Result(error=f"no reply within {HUNG_TIMEOUT_S} s")
            except (WrongReply, *TROUBLE) as e:
                yield commands, Result(error=str(e))


def run_case(system: System, data: DataSet, case: Case, state: str, role: str, n: int) -> Result:
    """Repeats the case once after a change of leader, which other load can cause."""
    for _ in range(2):
        try:
            elements = system.prepare(data, state, range(FIRST, FIRST + n))
            return measure(system, case, role, elements)
        except (WrongReply, *TROUBLE) as e:
            system.state, error = (), str(e) or type(e).__name__
            if not error.startswith(("-UNCERTAIN", LEADER_CHANGED)):
                break
    return Result(error=error)


# ---- the report ----

@dataclass
class Row:
    mode: str
    state: str
    role: str
    data: str
    commands: str
    sennit: Result
    redis: Result | None = None

    HEADER = (f"{'mode':8}{'state':8}{'sent to':9}{'leader':>8}{'follower':>9}{'after':>8}"
              f"{'redis':>8}    data: command")

    def __str__(self) -> str:
        ours, theirs = self.sennit, self.redis
        figures = f"{ours.leader:8.1f}{ours.follower:9.1f}{ours.after:8.1f}"
        if ours.error or self.state == "hung":
            figures = f"{'FAILED' if ours.error else 'replies':>25}"
        redis = "-" if theirs is None else "failed" if theirs.error else f"{theirs.longest():.1f}"
        errors = "".join(f"\n    {name}: {result.error}" for name, result in
                         (("sennit", ours), ("redis", theirs)) if result and result.error)
        return (f"{self.mode:8}{self.state:8}{self.role:9}{figures}{redis:>8} "
                f"{'!' if ours.longest() > TARGET_MS else ' '}  {self.data}: "
                f"{re.sub('[{}]', '', self.commands)}{errors}")


def measure_all(args: argparse.Namespace, directory: str) -> Iterator[Row]:
    redis = None if args.redis == "none" else System(
        "redis", directory, lambda d: Redis(d, 1, "everysec", args.redis,
                                            ["--busy-reply-threshold", "300000",
                                             *NO_OUTPUT_LIMIT]))

    @functools.cache
    def run_redis(data: DataSet, case: Case, state: str, n: int) -> Result | None:
        names = command_names(";".join((data.fill, case.setup, case.commands)))
        if redis is None or names & QUADRATIC_IN_REDIS or \
                any("|" not in name and name not in redis.commands for name in names):
            return None
        return run_case(redis, data, case, state, "leader", n)

    for mode in args.modes:
        system = System(mode, directory,
                        lambda d: Sennit(d, 3, f"MODE {mode}", FLAGS + NO_OUTPUT_LIMIT,
                                         (KEYSPACE,)))
        for data, state in itertools.product(DATA_SETS, args.states):
            if data.name not in args.data or state == "hung" or \
                    (state == "deleted" and not data.delete) or (state == "cold" and not data.fill):
                continue
            is_limited = mode == "paxos" and data.is_limited_in_paxos
            n = min(args.size, PAXOS_ELEMENTS) if is_limited else args.size
            for case, role in itertools.product(data.cases(), args.at):
                if mode in case.modes and (not args.commands or case.names() & set(args.commands)):
                    yield Row(mode, state, role, data.name, case.commands,
                              run_case(system, data, case, state, role, n),
                              run_redis(data, case, "warm" if state == "cold" else state, n))
        for role in args.at if "hung" in args.states else ():
            for commands, result in measure_hung(system, role):
                yield Row(mode, "hung", role, "string", commands, result)
        system.cluster.stop()


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)

    def add_list(flag: str, choices: tuple[str, ...], is_all: bool = True) -> None:
        def parse(value: str) -> list[str]:
            if unknown := set(value.lower().split(",")) - set(choices):
                raise argparse.ArgumentTypeError(f"no case for {', '.join(sorted(unknown))}")
            return value.lower().split(",")
        parser.add_argument(flag, type=parse, default=choices if is_all else (), metavar="LIST",
                            help=f"default: {','.join(choices)}" if is_all else
                            "only the cases of these commands, such as scan,xgroup")

    parser.add_argument("program", help="the sennit binary")
    add_list("--modes", MODES)
    add_list("--states", STATES)
    add_list("--at", ROLES)
    add_list("--data", tuple(data.name for data in DATA_SETS))
    add_list("--commands", tuple(name for data in DATA_SETS for case in data.cases()
                                 for name in case.names()), is_all=False)
    parser.add_argument("--size", type=int, default=1_000_000, help="elements (default: 1000000)")
    parser.add_argument("--redis", default=peers.INSTALLED.get("redis 8.8", "redis-server"),
                        metavar="PROGRAM", help="the Redis binary, or none")
    parser.add_argument("--keep", metavar="DIR", help="keep the loaded data there for later runs")
    parser.add_argument("--worst", type=int, default=25, help="rows in the summary (default: 25)")
    parser.add_argument("--json", metavar="FILE", help="also write all rows to this file")
    args = parser.parse_args()
    if args.size % 2 or not 2 * SURVIVORS <= args.size <= FIRST:
        parser.error(f"--size must be an even number from {2 * SURVIVORS} to {FIRST}")
    return args


def main() -> int:
    args = parse_arguments()
    if not loop_trace.is_available():
        fail(f"cannot read {loop_trace.TRACEPOINT}; run as root, with tracefs mounted")
    Sennit.program = args.program
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    rows, is_complete = [], False
    say(f"The longest event loop iteration in ms of CPU time; ! marks more than {TARGET_MS} ms.")
    say(Row.HEADER)
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        try:
            for row in measure_all(args, os.path.abspath(args.keep or directory)):
                rows.append(row)
                say(str(row))
            is_complete = True
        except KeyboardInterrupt:
            say("The run was interrupted.")
        finally:
            for server in list(Server.live):
                server.stop(signal.SIGKILL)
    if args.json:
        with open(args.json, "w") as f:
            json.dump([asdict(row) for row in rows], f, indent=1)
    failed = [row for row in rows if row.sennit.error]
    slow = sorted((row for row in rows if row.sennit.longest() > TARGET_MS),
                  key=lambda row: -row.sennit.longest())
    say(f"\n{len(rows)} rows: {len(slow)} over {TARGET_MS} ms, {len(failed)} failed")
    for row in slow[:args.worst] + failed:
        say(str(row))
    return 0 if is_complete and rows and not failed else 1


if __name__ == "__main__":
    sys.exit(main())
