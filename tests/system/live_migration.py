# SPDX-License-Identifier: Apache-2.0
"""The parts of a live migration test: the import's process, a writer, and a faulty link."""
import contextlib
import select
import socket
import subprocess
import tempfile
import threading
import time

from cluster import SENNIT, free_port, wait_until
from wire import Error, table


def address(server):
    return server if isinstance(server, str) else f"127.0.0.1:{server.port}"


def info(redis, section="replication"):
    lines = redis.ask("INFO", section).decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


def is_mirror(server):
    return table(server.ask("KEYSPACE", "INFO", "default")).get("mirror") in ("yes", b"yes")


def has_imported(redis, sennit, name="import redis"):
    """Returns a function that says whether sennit has the writes that Redis has now."""
    offset = int(info(redis)["master_repl_offset"])

    def check():
        position = sennit.ask("MIRROR", "POSITION", name)
        words = position.split() if isinstance(position, bytes) else []
        return len(words) >= 3 and int(words[1]) >= offset
    return check


def wait_imported(redis, sennit, name="import redis"):
    """WAIT cannot do this, because the import acknowledges no write."""
    wait_until(has_imported(redis, sennit, name), 60, "the import to catch up")


class Import:
    """One process of `sennit import --from`. `source` and `target` are addresses or have a port."""

    def __init__(self, source, target, *flags, **options):
        self.command = [SENNIT, "import", "--from", address(source), "--server", address(target),
                        *map(str, flags)]
        self.options = options
        self.output = tempfile.NamedTemporaryFile("a")
        self.start()

    def start(self):
        self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL,
                                        stdout=self.output, stderr=self.output, **self.options)

    def keep_running(self):
        """Starts the process again if it has ended, as a supervisor would."""
        if self.process.poll() is not None:
            self.start()

    @property
    def text(self):
        with open(self.output.name, errors="replace") as f:
            return f.read()

    def wait_for(self, text, times=1):
        def is_printed():
            has_ended = self.process.poll() is not None
            found = self.text.count(text) >= times
            if has_ended and not found:
                raise RuntimeError(f"the import ended without {text!r}:\n{self.text}")
            return found
        wait_until(is_printed, 60, text)

    def wait(self):
        return self.process.wait(90)

    def kill(self):
        self.process.kill()
        self.process.wait(10)

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.kill()
        if kind is not None:
            print(" ".join(self.command), self.text[-3000:], sep="\n")
        self.output.close()


def run_import(source, target, *flags, code=0, **options):
    """Runs an import to its end, checks the exit code and returns the output."""
    with Import(source, target, *flags, **options) as process:
        assert process.wait() == code
        return process.text


class Writer(threading.Thread):
    """Sends INCR and LPUSH to Redis, and counts the acknowledgements. After READONLY, the writer
    moves to the server `successor`, or else tries Redis again."""

    def __init__(self, redis, successor=None):
        super().__init__(daemon=True)
        self.server, self.successor = redis, successor
        self.increments = self.pushes = 0
        self.lock = threading.Lock()  # Hold the lock to stop the writes.
        self.must_stop = False
        self.failure = None
        self.start()

    def run(self):
        try:
            while not self.must_stop:
                with self.server.conn(timeout=90) as c:
                    while not self.must_stop and self.write(c):
                        time.sleep(0.005)
                self.server = self.successor or self.server
                time.sleep(0.005)
        except Exception as failure:
            self.failure = failure

    def write(self, c):
        with self.lock:
            count, length = c.pipeline([("INCR", "count"), ("LPUSH", "list", self.pushes)])
            errors = [r for r in (count, length) if isinstance(r, Error)]
            assert all(e.code == "READONLY" for e in errors), errors
            self.increments += not isinstance(count, Error)
            self.pushes += not isinstance(length, Error)
            assert count in (self.increments, *errors) and length in (self.pushes, *errors)
            return not errors

    def wait_writes(self, n=10):
        goal = self.increments + n
        wait_until(lambda: self.increments >= goal or self.failure, 60, "more writes", 0.005)
        assert self.failure is None

    def wait_applied(self, server, meanwhile=lambda: None):
        """Waits until `server` has each acknowledged write exactly once."""
        def has_count():
            meanwhile()
            return (server.ask("GET", "count") == b"%d" % self.increments and
                    server.ask("LLEN", "list") == self.pushes)
        with self.lock:
            assert self.failure is None
            wait_until(has_count, 60, f"{self.increments} increments")
            assert server.ask("LRANGE", "list", 0, -1) == [
                b"%d" % i for i in reversed(range(self.pushes))]

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.must_stop = True
        if kind is None:
            self.join(60)
            assert self.failure is None


class Link(threading.Thread):
    """A TCP proxy in front of `server`, which passes each piece of data to `watch(data,
    is_request)` first. If that function returns "before" or "after", the link closes all
    connections before or after it has forwarded the piece."""

    def __init__(self, server):
        super().__init__(daemon=True)
        self.server = server
        self.port = free_port()
        self.listener = socket.create_server(("127.0.0.1", self.port))
        self.peers = {}  # socket -> (the other socket, whether the first one is the client's)
        self.watch = lambda data, is_request: None
        self.is_down = self.must_stop = False
        self.start()

    def run(self):
        while not self.must_stop:
            ready = select.select([self.listener, *self.peers], [], [], 0.02)[0]
            if self.is_down:
                self.close(*self.peers)
            for s in ready:
                if s is self.listener:
                    self.accept()
                elif s in self.peers:
                    self.forward(s)
        self.close(*self.peers)
        self.listener.close()

    def accept(self):
        client = self.listener.accept()[0]
        if self.is_down:
            client.close()
            return
        server = socket.create_connection(("127.0.0.1", self.server.port))
        for s in (client, server):
            s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.peers.update({client: (server, True), server: (client, False)})

    def forward(self, s):
        other, is_request = self.peers[s]
        with contextlib.suppress(ConnectionError):
            data = s.recv(16384)
            cut = self.watch(data, is_request) if data else None
            if cut != "before":
                other.sendall(data)
            if cut:
                self.close(*self.peers)
            if data:
                return
        self.close(s, other)

    def close(self, *sockets):
        for s in sockets:
            self.peers.pop(s, None)
            s.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.must_stop = True
        self.join(10)


class Fault:
    """A `watch` function for Link that acts once, on the piece that `step` names: the piece with
    this number, or the first piece that contains these bytes. The fault kills the process of
    `victim`, if that is set, and cuts the link `when` ("before" or "after") the piece."""

    def __init__(self, step, when, victim=None):
        self.step, self.when, self.victim = step, when, victim
        self.seen = 0
        self.has_struck = False

    def __call__(self, data, is_request):
        self.seen += 1
        if self.has_struck or not (self.step in data if isinstance(self.step, bytes)
                                   else self.seen == self.step):
            return None
        if self.victim is not None:
            self.victim().process.kill()
        self.has_struck = True
        return self.when
