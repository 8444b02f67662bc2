# SPDX-License-Identifier: Apache-2.0
"""A running cluster, with the helpers that operations and observers share."""
import collections
import contextlib
import dataclasses
import itertools
import os
import time

import state
from cluster import run, slowdown, wait_until
from retries import NotYet, retry_unless
from state import checked, fields
from wire import Closed, Conn, Error

MODES = ("raft", "primary", "multi", "paxos")
LEADER_MODES = ("raft", "primary")
# The modes of the clients' keyspaces. `whole` has the option DOCUMENTS whole.
KEYSPACES = {**{mode: mode for mode in MODES}, "whole": "multi"}
PATIENCE_S = 90
FAR_MS = 4102444800000  # An expiry time in the year 2100.
SECRET = "not-for-logs"  # A part of the sample values and of the passwords.
# With these options, MODE primary loses no acknowledged write and returns no stale value.
MODE_OPTIONS = {"raft": (), "primary": ("ACK", 1, "READ", "lease"), "multi": (), "paxos": ()}

Keyspace = collections.namedtuple("Keyspace", "name mode")
# A command that the audit log must have. `address` is None for the command line.
Executed = collections.namedtuple("Executed", "command address")
Period = collections.namedtuple("Period", "first_ms last_ms")  # Unix times
# A continuous backup has a state of a MODE multi or paxos shard at least this often.
STATE_INTERVAL_MS = 5000


@dataclasses.dataclass
class LogicalCopy:
    """A resharding from or to MODE multi or paxos, and the Unix times of its command."""

    keyspace: str
    first_ms: float
    last_ms: float = float("inf")


def mode_options(name, mode):
    """Returns the options that give a mode to a clients' keyspace, or to its scratch keyspace."""
    is_whole = mode == "multi" and name.startswith("whole")
    return ("MODE", mode, *MODE_OPTIONS[mode], *("DOCUMENTS", "whole") * is_whole)


def eventually(check, within_s=PATIENCE_S):
    """Calls check() until it raises no error, and returns its result or raises its last error.
    As in wait_until(), a failed assertion ends the wait."""
    deadline = time.monotonic() + within_s * slowdown()
    while True:
        try:
            return check()
        except (NotYet, OSError, Closed):
            if time.monotonic() > deadline:
                raise
        time.sleep(0.1)


def add_server(cluster, member=None, zone=None, region=None):
    """Starts a server that has an audit log. The server joins `member`, or creates a cluster."""
    server = cluster.new_server(zone, region=region)
    server.args += ["--audit-file", server.data + ".audit", "--audit-events", "admin,write"]
    server.start(join=member.advertised if member else None)
    wait_until(lambda: cluster.ask(server, "PING") == "PONG", PATIENCE_S, f"{server.name} serves")
    return server


def sample_writes(prefix, mode):
    """Returns commands that write a public and a private key of each type that the mode has."""
    commands = []
    for name in (f"{prefix}sample-public", f"{prefix}sample-private"):
        commands += [("SET", f"{name}-string", f"{SECRET} {name}"),
                     ("SET", f"{name}-ttl", SECRET, "PXAT", FAR_MS),
                     ("SETRANGE", f"{name}-chunks", 9000, SECRET),
                     ("HSET", f"{name}-hash", "a", SECRET, "b", b"\0\xff"),
                     ("SADD", f"{name}-set", "a", "b", name),
                     ("ZADD", f"{name}-zset", 1.5, "a", -2, name),
                     ("RPUSH", f"{name}-list", "a", name, "a"),
                     ("JSON.SET", f"{name}-json", "$", f'{{"z":"{SECRET}","a":[1,{{"b":2.5}}]}}')]
        if mode != "paxos":
            commands.append(("XADD", f"{name}-stream", "1-1", "field", name))
    return commands


class Testbed:
    """Wraps a Cluster of at least four servers, so that one server can be drained.

    Creates each keyspace of KEYSPACES that is in `names`, unless that keyspace exists.

        keyspaces   name -> Keyspace, for the keyspaces whose data the clients model
        scratch     the names of the keyspaces that belong to the latest operation
        members     the servers to which clients may connect. Operations keep the first one.
        observers   the observers that catch_up_observers() calls
        executed    the writes and administrative commands of the operations, as Executed
        faults      a Period for each call of note_fault()
        mode_cycles the number of times that cycle_modes has begun its twelve changes
        logical_copies  a LogicalCopy for each resharding() from or to MODE multi or paxos
        damaged     the servers in whose store a file was corrupted
        bulk_changes  prefixes of qualified keys that changed without keyspace events
    """
    __test__ = False

    def __init__(self, cluster, rng, log=print, names=tuple(KEYSPACES)):
        self.cluster, self.rng, self.log = cluster, rng, log
        self.members = list(cluster.servers)
        self.keyspaces = {name: Keyspace(name, KEYSPACES[name]) for name in names}
        self.scratch, self.observers, self.executed = [], [], []
        self.mode_cycles = 0
        self.faults, self.logical_copies = [], []
        self.damaged, self.bulk_changes = set(), set()
        self.numbers = itertools.count(1)
        self.directory = os.path.join(cluster.directory, "testbed")
        os.makedirs(self.directory, exist_ok=True)
        self.password_file = self.new_path("password")
        with open(self.password_file, "w", opener=lambda p, f: os.open(p, f, 0o600)) as file:
            file.write(cluster.password or "")
        self.wait_healthy()
        for name, mode in self.keyspaces.values():
            if name.encode() not in self.ask("KEYSPACE", "LIST"):
                self.create_keyspace(name, mode, "SHARDS", 2)
            self.execute_all(sample_writes(f"{name}:", mode))
        self.execute_all(sample_writes("", "raft"))
        self.wait_healthy()

    def new_path(self, name):
        return os.path.join(self.directory, f"{name}-{next(self.numbers)}")

    # ---- connections ----

    def running_members(self):
        return [s for s in self.members if s.is_running and not s.paused]

    def conn(self, server=None, **options):
        """Returns a connection to `server`, or to the first running member."""
        options = {"password": self.cluster.password, "timeout": PATIENCE_S, **options}
        return (server or self.running_members()[0]).conn(**options)

    def ask(self, *command, server=None):
        """Sends a command that changes nothing. An error reply fails."""
        with self.conn(server) as c:
            return checked(c(*command))

    def execute_all(self, commands, server=None):
        """Sends writes or administrative commands through a random member, and records them for
        the audit log. Returns the replies. An error reply fails."""
        with self.conn(server or self.rng.choice(self.running_members())) as c:
            replies = c.pipeline(commands)
            address = "%s:%d" % c.sock.getsockname()
        for command, reply in zip(commands, replies):
            assert not isinstance(reply, Error), f"{command[:5]!s:.200}: {reply}"
            if command[0] not in ("MULTI", "EXEC", "SELECT", "CLIENT", "FENCE"):
                has_subcommand = command[0] in ("KEYSPACE", "SERVER", "ACL", "FUNCTION", "LOCK",
                                                "CONFIG")
                name = "|".join(command[:2 if has_subcommand else 1]).lower()
                self.executed.append(Executed(name, address))
        return replies

    def execute(self, *command, server=None):
        return self.execute_all([command], server)[0]

    # ---- the command line ----

    def cli_flags(self, server=None):
        """Returns the options with which a subcommand connects to the cluster."""
        server = server or self.running_members()[0]
        password = ["--password-file", self.password_file] if self.cluster.password else []
        return ["--server", f"{server.host}:{server.port}", *server.tls_cli_flags, *password]

    def cli(self, *args, server=None):
        """Runs a subcommand to its end, and returns the CompletedProcess."""
        return run(*args, *self.cli_flags(server), timeout=3 * PATIENCE_S)

    def cli_output(self, *args, server=None):
        """Runs a subcommand that must succeed, and returns its standard output."""
        done = self.cli(*args, server=server)
        retry_unless(done.returncode == 0, f"sennit {args}: {done.stdout[-2000:]} {done.stderr}")
        return done.stdout

    def administer(self, *args):
        """Runs `sennit keyspace ...` or `sennit cluster ...`, and records it for the audit log."""
        output = self.cli_output(*args)
        group = "server" if args[0] == "cluster" else args[0]
        self.executed.append(Executed(f"{group}|{args[1]}", None))
        return output

    # ---- changing the cluster ----

    def create_keyspace(self, name, mode, *options):
        self.administer("keyspace", "create", name, *mode_options(name, mode), *options)

    def note_fault(self, since_ms=None):
        """Call this before a fault, and afterwards with the result of the first call. Observers
        then allow what a fault may cause: lost keyspace events and audit lines, a failed backup,
        a new snapshot in the feed, and a gap of the continuous backup at that time."""
        now_ms = time.time() * 1000
        self.faults.append(Period(since_ms or now_ms, now_ms))
        return now_ms

    @contextlib.contextmanager
    def resharding(self, name, *modes):
        """Encloses one command that moves a keyspace's keys between shards of `modes`. If a mode
        has no leader, readers of that keyspace continue with new snapshots."""
        copy = LogicalCopy(name, time.time() * 1000)
        if not set(modes) <= set(LEADER_MODES):
            self.logical_copies.append(copy)
        try:
            yield
        finally:
            copy.last_ms = time.time() * 1000

    def causes_of_gap(self, first_ms, last_ms):
        """Returns the faults and logical copies that explain a gap of a continuous backup. Such a
        gap lasts from the last state before its cause until the new snapshots are complete."""
        causes = [c for c in (*self.faults, *self.logical_copies)
                  if c.first_ms <= last_ms and first_ms <= c.last_ms]
        if (not causes or first_ms < min(c.first_ms for c in causes) - STATE_INTERVAL_MS
                or last_ms > max(c.last_ms for c in causes) + PATIENCE_S * 1000):
            return []
        return causes

    def has_fault_in_gap(self, first_ms, last_ms):
        return any(isinstance(c, Period) for c in self.causes_of_gap(first_ms, last_ms))

    def copied_in_gap(self, first_ms, last_ms):
        return {c.keyspace for c in self.causes_of_gap(first_ms, last_ms)
                if isinstance(c, LogicalCopy)}

    def catch_up_observers(self):
        """Lets the observers follow the keyspaces and keys that an operation has prepared."""
        self.bulk_changes.clear()
        for observer in self.observers:
            observer.catch_up()

    # ---- reading the cluster ----

    def keyspace_info(self, name):
        return fields(self.ask("KEYSPACE", "INFO", name))

    def read_state(self, server=None):
        with self.conn(server) as c:
            return state.read_state(c)

    def dump(self, source=None):
        """Returns {key: (type, expiry time or 0, value)}. Keys of database N start with `N/`.

        `source` is a connection, a member, or a server without a password in another cluster."""
        if isinstance(source, Conn):
            return state.dump(source)
        with self.conn(source) if source in (None, *self.members) else source.conn() as c:
            return state.dump(c)

    def wait_healthy(self):
        """Waits until all members have caught up, and no move or resharding is running."""
        def check():
            self.cli_output("cluster", "wait", "--timeout", "10s")
            with self.conn() as c:
                for info in state.read_keyspace_infos(c).values():
                    retry_unless(info["state"] == "active" and not info["unsettled"], info)
                    retry_unless(not info.get("reshard_phase"), info)
        eventually(check)

    def wait_settled(self):
        """Waits until the cluster is healthy and all replicas are equal. Stop all writes first."""
        self.wait_healthy()
        for name in self.ask("KEYSPACE", "LIST"):
            self.wait_equal_replicas(name)

    def wait_visible(self):
        """Waits until every member returns the latest writes to the clients' keyspaces."""
        for name, mode in self.keyspaces.values():
            if mode == "multi" or self.keyspace_info(name).get("read") == "any":
                self.wait_equal_replicas(name)

    def wait_equal_replicas(self, name):
        def check():
            rows = [fields(row) for row in self.ask("KEYSPACE", "DIGEST", name)]
            digests = {(row["shard"], row["digest"]) for row in rows}
            retry_unless(all(row["digest"] for row in rows), rows)
            retry_unless(len(digests) == len(dict(digests)),
                         f"the replicas of {name} differ: {rows}")
        eventually(check)
