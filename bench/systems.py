# SPDX-License-Identifier: Apache-2.0
"""The systems that are measured: clusters of sennit, etcd and Redis, as processes on this machine.

The classes of clusters answer the same questions, so that one measurement serves them all.
A client of any of them has set, get and close.
"""
import base64
import contextlib
import http.client
import json
import os
import random
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NoReturn, TypeVar, Union

import redis
import redis.sentinel

TICKS = os.sysconf("SC_CLK_TCK")
TROUBLE = (OSError, redis.RedisError, http.client.HTTPException)

T = TypeVar("T")
Client = Union["redis.Redis[bytes]", "EtcdClient"]


def say(text: str = "") -> None:
    print(text, flush=True)


def fail(text: str) -> NoReturn:
    raise SystemExit(f"bench: {text}")


def free_port() -> int:
    """Below the range from which the kernel draws, with the port 10,000 above it free too."""
    while True:
        port = random.randrange(12000, 22000)
        try:
            for p in (port, port + 10000):
                with socket.socket() as s:
                    s.bind(("127.0.0.1", p))
            return port
        except OSError:
            continue


def wait_until(condition: Callable[[], T | None], within_s: float, what: str) -> T:
    deadline, trouble = time.monotonic() + within_s, ""
    while time.monotonic() < deadline:
        try:
            found = condition()
            if found:
                return found
        except TROUBLE as e:
            trouble = f": {e}"
        time.sleep(0.01)
    fail(f"{what} did not happen within {within_s} s{trouble}")


# ---- one process ----

class Server:
    """One process and its place: a port, a data directory, a log."""

    live: list["Server"] = []
    process: subprocess.Popen[bytes]  # while it is among `live`

    def __init__(self, name: str, directory: str):
        self.name = name
        self.port = free_port()
        self.data = os.path.join(directory, name)
        self.log = os.path.join(directory, name + ".log")

    def command(self) -> list[str]:
        raise NotImplementedError

    def files(self) -> str:
        """The directory of the data themselves, where the log is not."""
        raise NotImplementedError

    def start(self) -> None:
        """Ctrl-C does not reach it: in a session of its own, it ends when we say so."""
        os.makedirs(self.data, exist_ok=True)
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(self.command(), stdout=log, stderr=log,
                                            stdin=subprocess.DEVNULL, start_new_session=True)
        Server.live.append(self)

    def wait_ready(self, key: str | None = None) -> None:
        """Until it answers a read, and if a key is named, has it."""
        wait_until(lambda: self.answers(key), 300, f"an answer of {self.name}")

    def answers(self, key: str | None) -> bool:
        if self.process.poll() is not None:
            with open(self.log, errors="replace") as log:
                fail(f"{self.name} ended, code {self.process.returncode}\n{log.read()[-2000:]}")
        with self.client() as c:
            return c.get(key or "nothing") is not None or key is None

    def client(self, timeout_s: float = 15) -> Client:
        return redis_client(self, timeout_s)

    def stop(self, number: int = signal.SIGTERM) -> None:
        if self not in Server.live:
            return
        self.process.send_signal(number)
        try:
            self.process.wait(60)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        Server.live.remove(self)

    def processes(self) -> list[str]:
        """It, and the children that it has now; Redis writes its files anew in one."""
        pid = self.process.pid
        with open(f"/proc/{pid}/task/{pid}/children") as f:
            return [str(pid)] + f.read().split()

    def cpu_s(self) -> float:
        """User and system time, that of children included."""
        ticks = 0
        for pid in self.processes():
            with contextlib.suppress(OSError), open(f"/proc/{pid}/stat") as f:
                ticks += sum(int(x) for x in f.read().rsplit(")", 1)[1].split()[11:15])
        return ticks / TICKS

    def threads_s(self) -> dict[str, float]:
        """User and system time of each of its own threads."""
        found = {}
        for tid in os.listdir(f"/proc/{self.process.pid}/task"):
            with contextlib.suppress(OSError), \
                    open(f"/proc/{self.process.pid}/task/{tid}/stat") as f:
                found[tid] = sum(int(x) for x in f.read().rsplit(")", 1)[1].split()[11:13]) / TICKS
        return found

    def resident_bytes(self) -> tuple[int, int]:
        """Of its own memory, and of files that it has mapped."""
        found = {}
        with open(f"/proc/{self.process.pid}/status") as f:
            for line in f:
                name, _, rest = line.partition(":")
                if name in ("RssAnon", "RssFile"):
                    found[name] = int(rest.split()[0]) * 1024
        return found["RssAnon"], found["RssFile"]

    def own_bytes(self) -> int:
        """Of its own memory and that of its children; pages that they share count once."""
        total = 0
        for pid in self.processes():
            with contextlib.suppress(OSError), open(f"/proc/{pid}/smaps_rollup") as f:
                total += sum(int(line.split()[1]) * 1024 for line in f
                             if line.startswith("Pss_Anon:"))
        return total

    def file_bytes(self) -> int:
        """The room that its data take on disk."""
        return sum(os.stat(os.path.join(place, name)).st_blocks * 512
                   for place, _, names in os.walk(self.files()) for name in names)


class SennitServer(Server):
    def __init__(self, name: str, directory: str, join: Server | None, flags: Iterable[str]):
        super().__init__(name, directory)
        self.join, self.flags, self.program = join, list(flags), Sennit.program

    def command(self) -> list[str]:
        words = [self.program, "server", "--name", self.name, "--data", self.data,
                 "--client", f"127.0.0.1:{self.port}", "--http", "off"] + self.flags
        if self.join is not None:
            words += ["--join", f"127.0.0.1:{self.join.port + 10000}"]
        return words

    def files(self) -> str:
        return os.path.join(self.data, "store")


class RedisServer(Server):
    def __init__(self, name: str, directory: str, primary: Server | None, fsync: str,
                 program: str = "", flags: Iterable[str] = ()):
        super().__init__(name, directory)
        self.primary, self.fsync, self.program = primary, fsync, program or Redis.program
        self.flags = list(flags)

    def command(self) -> list[str]:
        words = [self.program, "--port", str(self.port), "--dir", self.data, "--bind",
                 "127.0.0.1", "--appendonly", "yes", "--appendfsync", self.fsync, "--save", "",
                 "--repl-diskless-sync-delay", "0", *self.flags]
        if self.primary is not None:
            words += ["--replicaof", "127.0.0.1", str(self.primary.port)]
        return words

    def files(self) -> str:
        return os.path.join(self.data, "appendonlydir")


class SentinelServer(Server):
    """Watches `watched`, and whoever takes its place."""

    def __init__(self, name: str, directory: str, watched: Server):
        super().__init__(name, directory)
        self.watched = watched

    def command(self) -> list[str]:
        config = os.path.join(self.data, "sentinel.conf")
        with open(config, "w") as f:
            f.write(f"port {self.port}\nbind 127.0.0.1\ndir {self.data}\n"
                    f"sentinel monitor {Sentinels.NAME} 127.0.0.1 {self.watched.port} 2\n"
                    f"sentinel down-after-milliseconds {Sentinels.NAME} {Sentinels.DOWN_MS}\n")
        return [Redis.program, config, "--sentinel"]


class EtcdServer(Server):
    """Its settings are etcd's own, but for the addresses."""

    def __init__(self, name: str, directory: str):
        super().__init__(name, directory)
        self.members: list[EtcdServer] = []
        self.peer = f"http://127.0.0.1:{self.port + 10000}"

    def command(self) -> list[str]:
        client = f"http://127.0.0.1:{self.port}"
        return [Etcd.program, "--name", self.name, "--data-dir", self.data,
                "--listen-client-urls", client, "--advertise-client-urls", client,
                "--listen-peer-urls", self.peer, "--initial-advertise-peer-urls", self.peer,
                "--initial-cluster", ",".join(f"{m.name}={m.peer}" for m in self.members)]

    def client(self, timeout_s: float = 15) -> Client:
        return EtcdClient(self, timeout_s)


# ---- clients ----

def redis_client(server: Server, timeout_s: float = 15) -> "redis.Redis[bytes]":
    """For sennit, too."""
    return redis.Redis(host="127.0.0.1", port=server.port, socket_timeout=timeout_s,
                       single_connection_client=True)


class EtcdClient:
    """By etcd's JSON gateway: slow, and good for a request now and then."""

    def __init__(self, server: Server, timeout_s: float = 15):
        self.http = http.client.HTTPConnection("127.0.0.1", server.port, timeout=timeout_s)

    def ask(self, path: str, **message: object) -> dict[str, Any]:
        try:
            self.http.request("POST", path, json.dumps(message))
            reply = self.http.getresponse()
            body = reply.read()
        except TROUBLE:
            self.close()
            raise
        if reply.status != 200:
            raise OSError(f"etcd answered {body[:200]!r}")
        answer: dict[str, Any] = json.loads(body)
        return answer

    @staticmethod
    def put(key: str, value: str | int) -> dict[str, str]:
        return {"key": base64.b64encode(key.encode()).decode(),
                "value": base64.b64encode(str(value).encode()).decode()}

    def set(self, key: str, value: str | int) -> None:
        self.ask("/v3/kv/put", **self.put(key, value))

    def get(self, key: str) -> bytes | None:
        found = self.ask("/v3/kv/range", key=self.put(key, "")["key"]).get("kvs")
        return base64.b64decode(found[0]["value"]) if found else None

    def close(self) -> None:
        self.http.close()

    def __enter__(self) -> "EtcdClient":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


# ---- clusters ----

class Cluster:
    """Servers that replicate to each other, or one alone."""

    program = ""  # find_programs() names that of each system

    def __init__(self, directory: str):
        self.directory = directory
        self.servers: list[Server] = []

    def running(self) -> list[Server]:
        return [s for s in self.servers if s in Server.live]

    def add(self) -> Server:
        """Starts one more."""
        raise NotImplementedError

    def has(self, server: Server) -> bool:
        """Does it follow, or lead?"""
        raise NotImplementedError

    def leader(self) -> Server | None:
        """The server that leads, or None while nobody does."""
        raise NotImplementedError

    def wait_leader(self) -> Server:
        return wait_until(self.leader, 30, "a leader")

    def client_at(self, server: Server, timeout_s: float) -> Client:
        """A client that writes through `server`, and goes on when the leader is another."""
        return server.client(timeout_s)

    def rejoin(self, server: Server) -> None:
        """It was lost as leader, and is back."""

    def follower(self) -> Server:
        leader = self.wait_leader()
        return next(s for s in self.running() if s is not leader)

    def is_whole(self) -> bool:
        """Do all that run take part?"""
        raise NotImplementedError

    def hand_over(self, target: Server) -> None:
        raise NotImplementedError

    def wait_whole(self) -> None:
        wait_until(self.is_whole, 120, f"a whole cluster of {type(self).__name__}")

    def writers(self, _keyspace: str) -> list[Server]:
        """Those that take its writes without asking another one."""
        return [self.wait_leader()]

    def cpu_s(self) -> float:
        return sum(s.cpu_s() for s in self.running())

    def wait_idle(self) -> None:
        """Until what the last load left to do is done: at most a tenth of a processor is used."""
        used, deadline = self.cpu_s(), time.monotonic() + 60
        while time.monotonic() < deadline:
            time.sleep(0.2)
            before, used = used, self.cpu_s()
            if used - before <= 0.02:
                return

    def stop(self) -> None:
        for s in self.servers:
            s.stop(signal.SIGKILL)


def text(x: object) -> str:
    return x.decode("utf-8", "replace") if isinstance(x, bytes) else str(x)


class Sennit(Cluster):
    """`options` are those of the keyspace default, or of new ones."""

    WRITES = ("leader", "site", "acceptor")  # a server's role in SHARD LIST
    SERVES: tuple[str, ...] = (*WRITES, "follower")

    def __init__(self, directory: str, count: int, options: str, flags: Iterable[str] = (),
                 keyspaces: tuple[str, ...] = ()):
        super().__init__(directory)
        self.flags = flags
        self.keyspaces = keyspaces or ("default",)
        for _ in range(count):
            self.add().wait_ready()
        for name in keyspaces:
            wait_until(lambda: self.choose("CREATE", name, options), 60, f"keyspace {name}")
        if not keyspaces:
            wait_until(lambda: self.alter(options), 60, f"KEYSPACE ALTER default {options}")
        self.wait_whole()

    def choose(self, what: str, keyspace: str, options: str) -> bool:
        """Refused in the first moments of a new cluster."""
        with redis_client(self.servers[0], 60) as c:
            return bool(c.execute_command("KEYSPACE", what, keyspace, *options.split()))

    def alter(self, options: str) -> bool:
        return self.choose("ALTER", "default", options)

    def add(self) -> Server:
        join = next(iter(self.running()), None)
        self.servers.append(SennitServer(f"s{len(self.servers) + 1}", self.directory, join,
                                         self.flags))
        self.servers[-1].start()
        return self.servers[-1]

    def roles(self, keyspace: str = "") -> dict[str, str]:
        """Name -> role of all replicas that are not in trouble, as the leader or a site says."""
        keyspace = keyspace if keyspace in self.keyspaces else self.keyspaces[0]
        for s in self.running():
            with contextlib.suppress(*TROUBLE), redis_client(s, 5) as c:
                rows = [{text(k): v for k, v in zip(row[::2], row[1::2])}
                        for row in c.execute_command("SHARD", "LIST", keyspace)]
                found = {text(r["name"]): text(r["role"]) for r in rows if not r["trouble"]}
                if found.get(s.name) in self.WRITES:
                    return found
        return {}

    def leader(self) -> Server | None:
        roles = self.roles()
        return next((s for s in self.running() if roles.get(s.name) in self.WRITES), None)

    def writers(self, keyspace: str) -> list[Server]:
        def found() -> list[Server]:
            roles = self.roles(keyspace)
            return [s for s in self.running() if roles.get(s.name) in self.WRITES]
        return wait_until(found, 30, "a leader")

    def has(self, server: Server) -> bool:
        return self.roles().get(server.name) in self.SERVES

    def is_whole(self) -> bool:
        roles = self.roles()
        return all(roles.get(s.name) in self.SERVES for s in self.running())

    def between_bytes(self, server: Server) -> int:
        """Sent between it and other servers, over the connections that there are now."""
        ports = {str(s.port + 10000) for s in self.running()}
        sockets = subprocess.run(["ss", "-HOtinp"], capture_output=True, text=True, check=True)
        return sum(int(n) for line in sockets.stdout.splitlines()
                   if f"pid={server.process.pid}," in line
                   and ports & {end.rpartition(":")[2] for end in line.split()[3:5]}
                   for n in re.findall(r"bytes_(?:sent|received):(\d+)", line))

    def hand_over(self, target: Server) -> None:
        with redis_client(self.wait_leader()) as c:
            c.execute_command("FAILOVER", "default", "TO", target.name)


def start_with(program: str, start: Callable[[str], Cluster], directory: str) -> Cluster:
    """Starts a cluster whose servers run another build of sennit, also after a restart."""
    current, Sennit.program = Sennit.program, program
    try:
        return start(directory)
    finally:
        Sennit.program = current


class Redis(Cluster):
    """A primary and its replicas."""

    def __init__(self, directory: str, count: int, fsync: str, program: str = "",
                 flags: Iterable[str] = ()):
        super().__init__(directory)
        self.fsync, self.program, self.flags = fsync, program or self.program, list(flags)
        for _ in range(count):
            self.add().wait_ready()
        self.wait_whole()

    def add(self) -> Server:
        self.servers.append(RedisServer(f"r{len(self.servers) + 1}", self.directory,
                                        next(iter(self.servers), None), self.fsync, self.program,
                                        self.flags))
        self.servers[-1].start()
        return self.servers[-1]

    def leader(self) -> Server | None:
        return self.servers[0]

    def has(self, server: Server) -> bool:
        with redis_client(server) as c:
            info: Mapping[str, object] = c.info("replication")
        return info["role"] == "master" or (info["master_link_status"] == "up" and
                                            not info["master_sync_in_progress"])

    def is_whole(self) -> bool:
        return all(self.has(s) for s in self.running())


class Sentinels(Redis):
    """One Sentinel runs beside each server. Their timeout is sennit's default hang-timeout,
    instead of their own default of 30 seconds."""

    NAME, DOWN_MS = "bench", 300

    def __init__(self, directory: str, count: int, fsync: str):
        super().__init__(directory, count, fsync)
        self.sentinels = [SentinelServer(f"w{i + 1}", directory, self.servers[0])
                          for i in range(count)]
        for s in self.sentinels:
            s.start()
        wait_until(self.is_watched, 30, "sentinels that know each other")

    def is_watched(self) -> bool:
        for sentinel in self.sentinels:
            with redis_client(sentinel) as c:
                found = c.execute_command("SENTINEL MASTER", self.NAME)
            if (found["num-other-sentinels"], found["num-slaves"]) != \
                    (len(self.sentinels) - 1, len(self.servers) - 1):
                return False
        return True

    def leader(self) -> Server | None:
        with redis_client(self.sentinels[0]) as c:
            _, port = c.execute_command("SENTINEL GET-MASTER-ADDR-BY-NAME", self.NAME)
        leader = next(s for s in self.servers if s.port == int(port))
        if leader not in self.running():
            return None
        with redis_client(leader, 1) as c:
            return leader if c.info("replication")["role"] == "master" else None

    def client_at(self, server: Server, timeout_s: float) -> Client:
        found = redis.sentinel.Sentinel([("127.0.0.1", s.port) for s in self.sentinels],
                                        socket_timeout=timeout_s)
        return found.master_for(self.NAME, socket_timeout=timeout_s)

    def rejoin(self, server: Server) -> None:
        """The sentinels would get to it in ten seconds."""
        leader = self.wait_leader()
        if server is leader:
            return
        with redis_client(server) as c:
            c.replicaof("127.0.0.1", leader.port)

    def stop(self) -> None:
        for s in self.sentinels:
            s.stop(signal.SIGKILL)
        super().stop()


class Etcd(Cluster):
    def __init__(self, directory: str, count: int):
        super().__init__(directory)
        members = [EtcdServer(f"e{i + 1}", directory) for i in range(count)]
        self.servers += members
        for s in members:
            s.members = members
            s.start()
        self.wait_whole()

    @staticmethod
    def status(server: Server) -> dict[str, Any]:
        """The answer that `etcdctl endpoint status` shows."""
        with EtcdClient(server, 2) as c:
            return c.ask("/v3/maintenance/status")

    def leader(self) -> Server | None:
        for s in self.running():
            with contextlib.suppress(*TROUBLE):
                status = self.status(s)
                if status.get("leader") == status["header"]["member_id"]:
                    return s
        return None

    def is_whole(self) -> bool:
        """A linearizable read is answered by who has applied what is committed."""
        return all(s.answers(None) for s in self.running())

    def hand_over(self, target: Server) -> None:
        member = self.status(target)["header"]["member_id"]
        with EtcdClient(self.wait_leader()) as c:
            c.ask("/v3/maintenance/transfer-leadership", targetID=member)
