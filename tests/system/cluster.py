# SPDX-License-Identifier: Apache-2.0
"""Servers as processes: start them, join them, hurt them, and always end them."""
import base64
import collections
import contextlib
import functools
import http.client
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

import redis

import exits
from certs import Authority
from corrupt import allow_flips
from distance import DistantNetwork
from partition import Network
from retries import NotYet, WrongData, hides_assertion, require, retry_unless
from wire import Closed, Conn, Error, table, text

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
SENNIT = os.path.abspath(os.environ.get("SENNIT", os.path.join(ROOT, "build", "sennit")))
# No test may use the connection profile of the person who runs the tests.
os.environ["SENNIT_PROFILE"] = "none"
# All servers inherit this variable, so SENNIT_IO_THREADS=4 runs any test with four threads.
IO_THREADS = int(os.environ.get("SENNIT_IO_THREADS", "1"))
IO_THREAD_FILES = 10 * (IO_THREADS - 1)  # The descriptors that a server reserves for its threads.

# Answers that say that nothing was applied and the same may be sent again.
RETRYABLE = ("NOLEADER", "NOQUORUM", "STALE", "TXNABORT", "LOADING", "TRYAGAIN")
VOTING = ("leader", "follower", "site", "acceptor")  # roles in SHARD LIST

Response = collections.namedtuple("Response", "status headers text")

live = []  # clusters that a failing test should show the logs of


given = set()


def worker_ports():
    """Below the range from which the kernel picks ports for others; tests that run side by side
    have a part of it each."""
    number = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0")[2:])
    count = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    each = 20000 // count
    return range(12000 + number * each, 12000 + (number + 1) * each)


def free_port():
    """Free now, and not given out before, since that one may not be listened on yet."""
    while True:
        port = random.choice(worker_ports())
        with socket.socket() as s:
            try:
                s.bind(("127.0.0.1", port))
            except OSError:
                continue
        if port not in given:
            given.add(port)
            return port


def wait_until(condition, within_s=20.0, what="", every_s=0.02):
    """The first true answer of condition(). A failed request or retry_unless() only causes another
    attempt, but a failed assertion ends the wait."""
    within_s *= slowdown()
    deadline = time.monotonic() + within_s
    last, handled = None, sys.exc_info()[1]
    while time.monotonic() < deadline:
        try:
            last = condition()
            if last:
                return last
        except (OSError, Closed, redis.RedisError, NotYet) as e:
            if hides_assertion(e, handled):
                raise
            last = e
        time.sleep(every_s)
    exits.raise_if_port_was_taken()
    raise AssertionError(f"not within {within_s} s: {what or condition}; last: {last!r}")


def run(*args, timeout=30, **kwargs):
    """The binary with these arguments, to its end."""
    done = subprocess.run([SENNIT, *map(str, args)], capture_output=True, text=True,
                          timeout=timeout * slowdown(), check=False, **kwargs)
    exits.note_command(done)
    return done


@functools.cache
def has_symbol(name):
    if not os.path.exists(SENNIT):  # The packaging tests build their own server.
        return False
    with open(SENNIT, "rb") as f:
        return name in f.read()


def uses_thread_sanitizer():
    return has_symbol(b"__tsan_init")


def uses_address_sanitizer():
    return has_symbol(b"__asan_init")


def slowdown():
    """Returns the factor by which time limits grow for a server with a sanitizer."""
    return 8 if uses_thread_sanitizer() else 4 if uses_address_sanitizer() else 1


@contextlib.contextmanager
def scaled_script_limit(servers):
    """Multiplies the default time limit of scripts by slowdown()."""
    def set_limit(ms):
        for s in servers:
            assert s.ask("CONFIG", "SET", "busy-reply-threshold", ms) == "OK"
    set_limit(400 * slowdown())
    try:
        yield
    finally:
        set_limit(400)


def copy_data(source, target):
    """Copies a data directory without its admin socket, on which copytree() would fail."""
    shutil.copytree(source, target, ignore=shutil.ignore_patterns("admin.sock"))


class Server:
    """One process, or the place of one: ports, data directory, log."""

    def __init__(self, name, directory, zone=None, args=(), network=None, binary=SENNIT,
                 http=False):
        self.name = name
        self.binary = binary
        self.host = network.host(name) if network is not None else "127.0.0.1"
        self.port = free_port()
        self.peer_port = free_port()
        self.http_port = free_port() if http else None
        self.proxy_port = free_port() if network is not None and network.is_proxy else None
        self.data = os.path.join(directory, name)
        self.log = os.path.join(directory, name + ".log")
        self.zone = zone
        self.region = None
        self.args = list(args)
        self.env = {}
        self.network = network
        self.process = None
        self.paused = False
        self.certificate = None  # The following three are set by use_tls().
        self.ssl_context = None
        self.tls_files = {}
        if self.proxy_port is not None:
            network.listen(name, self.proxy_port, self.peer_port)

    def use_tls(self, authority, client=None):
        """Gives the server a certificate. Its helpers then connect with TLS, and present the
        certificate `client` if there is one."""
        self.certificate = authority.issue(self.name, hosts=(self.host, "localhost"))
        self.ssl_context = authority.ssl_context(client)
        self.tls_files = {"cacert": authority.root.cert}
        if client is not None:
            self.tls_files.update(cert=client.cert, key=client.key)

    @property
    def tls_cli_flags(self):
        """The options with which sennit and redis-cli connect. Empty without TLS."""
        flags = [word for name, path in self.tls_files.items() for word in (f"--{name}", path)]
        return ["--tls", *flags] if flags else []

    @property
    def tls_redis_options(self):
        """The keyword arguments with which redis-py connects. Empty without TLS."""
        names = {"cacert": "ssl_ca_certs", "cert": "ssl_certfile", "key": "ssl_keyfile"}
        options = {names[name]: path for name, path in self.tls_files.items()}
        return {"ssl": True, "ssl_check_hostname": True, **options} if options else {}

    @property
    def advertised(self):
        return f"{self.host}:{self.proxy_port or self.peer_port}"

    def command(self, join=None):
        command = [self.binary, "server", "--name", self.name, "--data", self.data,
                   "--client", f"{self.host}:{self.port}",
                   "--peer", f"{self.host}:{self.peer_port}",
                   "--http", f"{self.host}:{self.http_port}" if self.http_port else "off"]
        if self.proxy_port is not None:
            command += ["--advertise-peer", self.advertised]
        if self.zone is not None:
            command += ["--zone", self.zone]
        if self.region is not None:
            command += ["--region", self.region]
        if join is not None:
            command += ["--join", join]
        if self.certificate is not None:
            command += self.certificate.server_flags()
        if "cert" in self.tls_files:
            command += ["--tls-auth-clients", "yes"]
        if self.network is not None:
            command = self.network.place(self.name) + command
        return command + self.args

    def start(self, join=None):
        assert not self.is_running
        self.process = exits.ServerProcess(self.name, self.log, self.command(join),
                                           {**os.environ, **self.env})
        if self.network is not None:
            self.network.pid_of[self.name] = self.process.pid
        return self

    @property
    def is_running(self):
        return self.process is not None and self.process.poll() is None

    @property
    def pid(self):
        return self.process.pid

    def kill9(self):
        self.process.stop(signal.SIGKILL, 10)

    def terminate(self, within_s=15):
        """SIGTERM; the exit code."""
        self.resume()
        return self.process.stop(signal.SIGTERM, within_s * slowdown())

    def pause(self):
        os.kill(self.pid, signal.SIGSTOP)
        self.paused = True

    def resume(self):
        if self.paused and self.is_running:
            os.kill(self.pid, signal.SIGCONT)
        self.paused = False

    def end(self):
        if self.is_running:
            self.kill9()

    # ---- clients ----

    def conn(self, resp=2, timeout=15.0, **kwargs):
        kwargs.setdefault("ssl_context", self.ssl_context)
        # A test that sets a shorter timeout may expect that timeout to occur.
        if timeout is not None and timeout >= 15:
            timeout = max(timeout, 15.0 * slowdown())
        return Conn(self.port, resp, host=self.host, timeout=timeout, **kwargs)

    def redis(self, **kwargs):
        kwargs.setdefault("socket_timeout", 15)
        kwargs.setdefault("socket_connect_timeout", 5)
        return redis.Redis(self.host, self.port, **{**self.tls_redis_options, **kwargs})

    def ask(self, *args):
        with self.conn() as c:
            return c(*args)

    @property
    def http_url(self):
        return f"{'https' if self.ssl_context else 'http'}://{self.host}:{self.http_port}"

    def http_get(self, path, password=None, headers=None, method="GET"):
        """Returns the Response to one HTTP request, whatever its status is."""
        headers = dict(headers or {})
        if password is not None:
            credentials = base64.b64encode(f"default:{password}".encode()).decode()
            headers["Authorization"] = f"Basic {credentials}"
        if self.ssl_context is None:
            conn = http.client.HTTPConnection(self.host, self.http_port, timeout=15)
        else:
            conn = http.client.HTTPSConnection(self.host, self.http_port, timeout=15,
                                               context=self.ssl_context)
        try:
            conn.request(method, path, headers=headers)
            response = conn.getresponse()
            return Response(response.status, response.headers, response.read().decode())
        finally:
            conn.close()

    # ---- what the system says about it ----

    def rss_bytes(self):
        """Of its own: pages of the store that it has mapped are the kernel's to take back."""
        if slowdown() > 1:  # A sanitizer's own memory would exceed every limit.
            return 0
        with open(f"/proc/{self.pid}/status", encoding="ascii") as f:
            return next(int(line.split()[1]) for line in f if line.startswith("RssAnon:")) << 10

    def cpu_s(self):
        """Of a processor, since it started."""
        with open(f"/proc/{self.pid}/stat", encoding="ascii") as f:
            field = f.read().rsplit(")", 1)[1].split()
        return (int(field[11]) + int(field[12])) / os.sysconf("SC_CLK_TCK")

    def sockets(self):
        folder = f"/proc/{self.pid}/fd"
        count = 0
        for fd in os.listdir(folder):
            try:
                count += os.readlink(os.path.join(folder, fd)).startswith("socket:")
            except OSError:
                continue
        return count

    def log_text(self):
        try:
            with open(self.log, encoding="utf-8", errors="replace") as f:
                return f.read()
        except OSError:
            return ""

    def info(self):
        reply = self.ask("INFO")
        retry_unless(isinstance(reply, bytes), reply)
        lines = reply.decode().splitlines()
        return dict(line.split(":", 1) for line in lines if line and not line.startswith("#"))


class Cluster:
    """n servers that have joined each other.  Use it as a context.

    With tls=True, the servers require TLS and have certificates from `authority`. With
    tls="mutual", they also require a client certificate, such as `client_certificate`.

    With `regions`, server i is in regions[i], and the links between regions have a round trip of
    `rtt_ms` and a rate of `mbit` (distance.py).

    With flips=True, a test can corrupt single records (corrupt.py).
    """

    def __init__(self, n=1, zones=None, args=(), partitions=False, directory=None,
                 password=None, network=None, binary=SENNIT, http=False, tls=False,
                 regions=None, rtt_ms=0, mbit=0, flips=False, env=None):
        self.own_directory = directory is None
        self.directory = directory or tempfile.mkdtemp(prefix="sennit-test-")
        self.args = list(args)
        self.password = password
        self.http = http
        self.flips = flips
        self.env = env or {}
        self.binary = binary
        if regions is not None and network is None:
            network = DistantNetwork(rtt_ms, mbit)
        self.network = network or (Network() if partitions else None)
        self.authority = Authority(os.path.join(self.directory, "certs")) if tls else None
        self.client_certificate = (self.authority.issue("client", hosts=(), server=False)
                                   if tls == "mutual" else None)
        self.servers = []
        self.voters = {}  # keyspace -> how many it has, where they are not as usual
        live.append(self)
        try:
            for i in range(n):
                self.add(zone=zones[i] if zones else None, region=regions[i] if regions else None)
            if n > 0:
                self.wait_ready()
        except BaseException:
            self.close(keep=True)
            raise

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def __getitem__(self, i):
        return self.servers[i]

    def __len__(self):
        return len(self.servers)

    @property
    def net(self):
        return self.network

    def in_region(self, region):
        return [s for s in self.servers if s.region == region]

    def close(self, keep=False):
        for s in self.servers:
            s.end()
        exits.examine_ended()
        if self.network is not None:
            self.network.close()
            self.network = None
        if keep:
            return
        if self.own_directory:
            shutil.rmtree(self.directory, ignore_errors=True)
        if self in live:
            live.remove(self)

    # ---- growing ----

    def new_server(self, zone=None, args=None, name=None, region=None):
        s = Server(name or f"s{len(self.servers) + 1}", self.directory, zone,
                   self.args if args is None else args, self.network, self.binary,
                   self.http)
        s.region = region
        s.env.update(self.env)
        if self.flips:
            allow_flips(s)
        if isinstance(self.network, DistantNetwork):
            self.network.region_of[s.name] = region
        if self.authority is not None:
            s.use_tls(self.authority, self.client_certificate)
        self.servers.append(s)
        return s

    def add(self, zone=None, args=None, region=None):
        """One more server, started and joined to the first one that runs."""
        member = next((s for s in self.servers if s.is_running), None)
        s = self.new_server(zone, args, region=region)
        s.start(join=member.advertised if member is not None else None)
        wait_until(lambda: self.ask(s, "PING") == "PONG", 30, f"{s.name} serves")
        return s

    def wait_ready(self, within_s=40):
        """Every server knows every other; each shard has its leader and all its voters."""
        running = [s for s in self.servers if s.is_running]

        def ready():
            for s in running:
                nodes = self.nodes(s)
                if len(nodes) != len(self.servers):
                    return False
                if sum(n["link"] == "connected" for n in nodes) < len(running):
                    return False
            shards = self.own_shards()
            return shards and all(self.is_whole(rows) for rows in shards.values())
        wait_until(ready, within_s, "the cluster is ready", 0.05)

    def wait_metadata(self):
        """Waits until every running server has applied the metadata that any of them has now.
        KEYSPACE CREATE and DROP reply before the other servers have applied the change."""
        def applied(server):
            return max(row["applied"] for row in self.shard_rows(server)
                       if row["keyspace"] == "(meta)" and row["name"] == server.name)
        running = [s for s in self.servers if s.is_running and not s.paused]
        latest = max(map(applied, running))
        wait_until(lambda: min(map(applied, running)) >= latest, what="the metadata has spread")

    def is_whole(self, rows):
        """Of one shard: what each of its replicas says of itself, and its leader of others."""
        voters = [r for r in rows if r["own"] and r["role"] in VOTING]
        n = len(self.servers)
        if rows[0]["role"] in ("site", "acceptor"):  # of MODE multi or paxos: nobody leads
            return (len(voters) == self.voters.get(rows[0]["keyspace"], min(n, 3)) and
                    all(r["settled"] and not r["trouble"] for r in rows))
        wanted = 1 if n < 3 else 5 if n >= 5 and rows[0]["keyspace"] == "(meta)" else 3
        wanted = self.voters.get(rows[0]["keyspace"], wanted)
        # While a membership changes, a shard may still need a server that could go once it has.
        return (len(voters) == wanted and all(r.get("settled", 1) for r in rows) and
                [r["role"] for r in voters].count("leader") == 1 and
                all(r["leader"] for r in rows) and
                not any(r["trouble"] for r in rows))

    # ---- asking ----

    def ask(self, server, *args):
        with server.conn(password=self.password) as c:
            return c(*args)

    def any_running(self):
        return next(s for s in self.servers if s.is_running and not s.paused)

    def nodes(self, server):
        """CLUSTER NODES as that server tells it, whatever it presents itself; names are those of
        SERVER LIST."""
        with server.conn(password=self.password) as c:
            c("CLIENT", "SETINFO", "LIB-NAME", "sennit")
            reply, members = c("CLUSTER", "NODES"), c("SERVER", "LIST")
        retry_unless(isinstance(reply, bytes) and isinstance(members, list), (reply, members))
        names = {f"{row['id']:08x}": text(row["name"]) for row in map(table, members)}
        nodes = []
        for line in reply.decode().splitlines():
            field = line.split(" ")
            nodes.append({"id": field[0], "address": field[1], "name": names.get(field[0][:8]),
                          "flags": field[2].split(","), "master": field[3],
                          "epoch": int(field[6]), "link": field[7], "slots": field[8:]})
        return nodes

    def shard_rows(self, server=None, keyspace=None):
        args = ("SHARD", "LIST") + ((keyspace,) if keyspace else ())
        reply = self.ask(server or self.any_running(), *args)
        retry_unless(isinstance(reply, list), reply)
        return [{k: text(v) for k, v in table(row).items()} for row in reply]

    def own_shards(self, keyspace=None):
        """shard -> rows: each running server's of its own replicas, and the leader's of all."""
        shards = {}
        for s in self.servers:
            if not s.is_running or s.paused:
                continue
            rows = self.shard_rows(s, keyspace)
            led = {r["shard"] for r in rows if r["name"] == s.name and r["role"] == "leader"}
            for r in rows:
                r["own"] = r["name"] == s.name
                if r["own"] or r["shard"] in led:
                    shards.setdefault(r["shard"], []).append(r)
        return shards

    def leader(self, keyspace="default", server=None):
        """The server that leads the (first) shard of a keyspace, None if none is known."""
        for row in self.shard_rows(server, keyspace):
            if row["role"] == "leader":
                return next(s for s in self.servers if s.name == row["name"])
        return None

    def wait_leader(self, keyspace="default", server=None, other_than=None, within_s=15):
        def found():
            leader = self.leader(keyspace, server)
            return leader if leader is not other_than else None
        return wait_until(found, within_s, f"a leader of {keyspace}")

    def followers(self, keyspace="default"):
        leader = self.wait_leader(keyspace)
        return [s for s in self.servers if s is not leader]

    def digests(self, keyspace="default"):
        """shard -> {server: (position, digest)}, of the replicas that each running server got
        an answer from."""
        found = {}
        for s in self.servers:
            if not s.is_running or s.paused:
                continue
            reply = self.ask(s, "KEYSPACE", "DIGEST", keyspace)
            retry_unless(isinstance(reply, list), reply)
            for row in map(table, reply):
                by_replica = found.setdefault(row["shard"], {})
                if row["digest"]:  # empty: it did not answer
                    by_replica[row["server"]] = (row["position"], text(row["digest"]))
        return found

    def wait_equal_digests(self, keyspace="default", replicas=None, within_s=30):
        """All replicas of each shard get to the same position with the same hash."""
        wanted = replicas or min(3, sum(s.is_running for s in self.servers))

        def differ_at_one_position(found):
            return len(set(found.values())) > len({at for at, _ in found.values()})

        def share_one_log(shard):
            """In other shards, one position can stand for different writes for a while."""
            rows = self.own_shards(keyspace).get(shard, [])
            return any(row["role"] == "leader" for row in rows) and all(
                row["ack"] == "majority" and row["epoch"] == 0 for row in rows)

        def equal():
            shards = self.digests(keyspace)
            for shard, found in shards.items():  # A later repair must not hide a difference.
                require(not differ_at_one_position(found) or not share_one_log(shard), found)
            if not shards:
                return False
            for by_replica in shards.values():
                if len(by_replica) < wanted or len(set(by_replica.values())) != 1:
                    return False
            return True
        try:
            wait_until(equal, within_s, "equal digests", 0.1)
        except WrongData:
            raise
        except AssertionError:
            shards = self.digests(keyspace)
            is_wrong = any(map(differ_at_one_position, shards.values()))
            failure = WrongData if is_wrong else AssertionError
            raise failure(f"the replicas differ: {shards}") from None

    def wait_writes(self, server=None, key="ready", within_s=20):
        """A write succeeds; the seconds that took."""
        begin = time.monotonic()
        wait_until(lambda: self.ask(server or self.any_running(), "SET", key, "1") == "OK",
                   within_s, "a write succeeds", 0.01)
        return time.monotonic() - begin

    # ---- hurting ----

    def others(self, server):
        return [s for s in self.servers if s is not server]

    def isolate(self, server, inbound=True, outbound=True):
        self.network.isolate(server.name, [s.name for s in self.others(server)],
                             inbound, outbound)

    def heal(self):
        self.network.heal()

    def restart(self, server, within_s=30):
        """Starts a server that has ended; the seconds until it answers."""
        begin = time.monotonic()
        server.start()
        wait_until(lambda: self.ask(server, "PING") == "PONG", within_s,
                   f"{server.name} serves again", 0.005)
        return time.monotonic() - begin


def is_retryable(reply):
    return isinstance(reply, Error) and reply.code in RETRYABLE
