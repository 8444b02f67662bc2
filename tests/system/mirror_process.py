# SPDX-License-Identifier: Apache-2.0
"""Runs `sennit mirror`, and compares the two sides of a mirror."""
import contextlib
import queue
import signal
import socket
import tempfile
import threading
import time
from concurrent.futures import Future

from cluster import SENNIT, free_port, wait_until
from live_migration import Fault, Import, Link, address
from retries import require, retry_unless
from wire import Closed, Error, table, text


class Mirror(Import):
    """One process of `sennit mirror`. `source` and `target` need a port."""

    def __init__(self, source, target, *args):
        self.command = [SENNIT, "mirror", "--from", address(source), "--to", address(target),
                        *map(str, args)]
        self.options = {}
        self.output = tempfile.NamedTemporaryFile("a")
        self.start()


def run_mirror(source, target, *args, code):
    """Runs the command to its end, checks the exit code and returns the output."""
    with Mirror(source, target, *args) as process:
        assert process.wait() == code
        return process.text


def kill_mirror_before(piece, source, target, *args):
    """Runs the command, and kills it just before the bytes `piece` would reach the target."""
    started = Future()
    with Link(target) as link:
        link.watch = Fault(piece, "before", started.result)
        with Mirror(source, link, *args) as process:
            started.set_result(process)
            assert process.wait() == -signal.SIGKILL


def fields(reply):
    retry_unless(not isinstance(reply, Error), reply)
    return {name: text(value) for name, value in table(reply).items()}


def shards(server, keyspace):
    reply = server.ask("MIRROR", "STATUS", keyspace)
    retry_unless(isinstance(reply, list), reply)
    return [fields(row) for row in reply]


def dump(server, keyspace):
    """Returns the contents and the expiry time of each key with the keyspace's prefix."""
    with server.conn() as c:
        keys = c("KEYS", f"{keyspace}:*")
        retry_unless(isinstance(keys, list), keys)
        replies = c.pipeline([(name, key) for key in keys for name in ("DUMP", "PEXPIRETIME")])
    retry_unless(not any(isinstance(reply, Error) for reply in replies), replies)
    return dict(zip(keys, zip(replies[::2], replies[1::2])))


def wait_equal(source, target, keyspace):
    def is_equal():
        return (all(shard["state"] == "following" for shard in shards(target, keyspace)) and
                dump(source, keyspace) == dump(target, keyspace))
    wait_until(is_equal, 90, "the mirror equals its source", 0.1)


class Pusher(threading.Thread):
    """Pushes numbers to several lists through any running server, and records the
    acknowledged numbers. Also writes two new keys in a cross-shard transaction after each push."""

    def __init__(self, cluster, keyspace):
        super().__init__(daemon=True)
        self.cluster, self.keyspace = cluster, keyspace
        self.acknowledged, self.acknowledged_pairs = set(), set()
        self.sent = 0
        self.must_stop = False
        self.start()

    def run(self):
        while not self.must_stop:
            with contextlib.suppress(OSError, Closed), self.cluster.any_running().conn() as c:
                while not self.must_stop:
                    self.sent += 1
                    if isinstance(c("RPUSH", f"{self.keyspace}:{self.sent % 16}", self.sent), int):
                        self.acknowledged.add(self.sent)
                    first, second = self.pair(self.sent)
                    if c("MSET", first, self.sent, second, self.sent) == "OK":
                        self.acknowledged_pairs.add(self.sent)
                    time.sleep(0.002)
            time.sleep(0.05)

    def pair(self, n):
        return f"{self.keyspace}:{{a}}{n}", f"{self.keyspace}:{{b}}{n}"

    def wait_writes(self, n=20):
        goal = len(self.acknowledged) + n
        wait_until(lambda: len(self.acknowledged) >= goal, 60, "more writes")

    def assert_stored_once(self, server):
        stored = [int(n) for i in range(16)
                  for n in server.ask("LRANGE", f"{self.keyspace}:{i}", 0, -1)]
        require(len(stored) == len(set(stored)), "a write was applied twice")
        require(self.acknowledged <= set(stored), "an acknowledged write is lost")
        numbers = range(1, self.sent + 1)
        with server.conn() as c:
            pairs = c.pipeline([("MGET", *self.pair(n)) for n in numbers])
        for n, values in zip(numbers, pairs):
            may_be_absent = n not in self.acknowledged_pairs
            require(values == [b"%d" % n] * 2 or (may_be_absent and values == [None] * 2),
                    f"transaction {n} has left {values}")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.must_stop = True
        self.join(60)


class DelayedLink(threading.Thread):
    """A TCP proxy in front of `server`, which adds a round trip of `rtt_s`."""

    def __init__(self, server, rtt_s):
        super().__init__(daemon=True)
        self.server, self.rtt_s = server, rtt_s
        self.port = free_port()
        self.listener = socket.create_server(("127.0.0.1", self.port))
        self.start()

    def run(self):
        with contextlib.suppress(OSError):
            while True:
                near = self.listener.accept()[0]
                far = socket.create_connection(("127.0.0.1", self.server.port))
                for a, b in ((near, far), (far, near)):
                    b.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    pieces = queue.Queue()
                    threading.Thread(target=self.receive, args=(a, pieces), daemon=True).start()
                    threading.Thread(target=self.deliver, args=(b, pieces), daemon=True).start()

    def receive(self, sock, pieces):
        with contextlib.suppress(OSError):
            while data := sock.recv(1 << 20):
                pieces.put((time.monotonic() + self.rtt_s / 2, data))
        pieces.put(None)

    @staticmethod
    def deliver(sock, pieces):
        with contextlib.suppress(OSError):
            for due, data in iter(pieces.get, None):
                time.sleep(max(0, due - time.monotonic()))
                sock.sendall(data)
            sock.shutdown(socket.SHUT_RDWR)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
