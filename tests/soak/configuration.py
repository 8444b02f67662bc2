# SPDX-License-Identifier: Apache-2.0
"""Chooses the settings of a soak run from its seed, and starts a cluster with them."""
import asyncio
import collections
import contextlib
import os
import shutil
import subprocess
import threading
import time
from dataclasses import dataclass

from cluster import ROOT, Cluster, uses_address_sanitizer, uses_thread_sanitizer, wait_until
from corrupt import allow_flips
from observers import OBSERVERS
from restore_observers import PointInTime
from test_errnos import Refusals
from testbed import PATIENCE_S, Testbed, add_server

REGIONS = ("eu", "us", "ap")
DISK_BYTES = 4 << 30
PASSWORD = "soak-password"
STALL_S = 0.6  # Most of the shortest election timeout.
ROUND_TRIP_ITERATIONS = 6  # The proxy's loop needs three iterations to forward a message.
PERMANENT_OBSERVERS = ("clients", "feed", "mirror", "point_in_time")
OTHER_OBSERVERS = [o.name for o in OBSERVERS if o.name not in PERMANENT_OBSERVERS]
# The values of each field of Configuration. A repeated value is chosen more often.
CHOICES = {"servers": (4, 4, 5), "tls": (False, True, "mutual"), "has_password": (False, True),
           "has_client_user": (False, True), "io_threads": (1, 1, 2, 4),
           "has_regions": (False, False, False, True, True),
           "present": ("auto", "single", "cluster", "sentinel"), "has_read_cache": (False, True),
           "has_frequent_checkpoints": (False, True, True)}


@dataclass
class Configuration:
    servers: int
    tls: object  # False, True or "mutual"
    has_password: bool
    has_client_user: bool
    io_threads: int
    has_regions: bool
    present: str
    has_read_cache: bool
    has_frequent_checkpoints: bool
    observers: list  # Besides the permanent ones. With all of them, a run does little but compare.

    @classmethod
    def choose(cls, rng):
        return cls(**{field: rng.choice(values) for field, values in CHOICES.items()},
                   observers=rng.sample(OTHER_OBSERVERS, 2))

    def server_flags(self, directory):
        flags = ["--io-threads", str(self.io_threads), "--present", self.present,
                 "--notify-keyspace-events", "EA"]
        if self.has_password:
            path = os.path.join(directory, "password")
            with open(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600), "w") as f:
                f.write(PASSWORD + "\n")
            flags += ["--password-file", path]
        if not self.has_read_cache:
            flags += ["--read-cache-bytes-max", "0"]
        if self.has_frequent_checkpoints:
            flags += ["--log-bytes-checkpoint", "1mb", "--scrub-interval", "1m"]
        return flags


def build_disk_library(directory):
    """Compiles errnos.c. Returns None for a sanitized server, whose runtime must load first."""
    if uses_address_sanitizer() or uses_thread_sanitizer():
        return None
    library = os.path.join(directory, "errnos.so")
    source = os.path.join(ROOT, "tests", "system", "errnos.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl"], check=True)
    return library


def can_mount():
    return os.geteuid() == 0


class SoakCluster(Cluster):
    """A cluster whose links can be cut, and whose disks can be made full, also on later servers.

    With root, each server's data directory is a tmpfs of its own."""

    def __init__(self, configuration, directory):
        self.disk_library = build_disk_library(directory)
        self.disks = {}  # server -> Refusals
        self.mounts, self.keeps_data = [], False
        super().__init__(0, args=configuration.server_flags(directory), partitions=True,
                         directory=directory, tls=configuration.tls,
                         password=PASSWORD if configuration.has_password else None,
                         regions=() if configuration.has_regions else None, rtt_ms=20)
        self.stalls = collections.deque()  # Their durations in seconds.
        asyncio.run_coroutine_threadsafe(self.watch_proxy(), self.network.loop)

    async def watch_proxy(self):
        """Records when a busy machine delays a round trip through the proxy by over STALL_S."""
        loop = self.network.loop
        self.network.tasks.add(asyncio.current_task())
        while True:
            due = loop.time() + 0.1
            await asyncio.sleep(0.1)
            for _ in range(ROUND_TRIP_ITERATIONS - 2):  # Waking from the sleep took two.
                await asyncio.sleep(0)
            if loop.time() - due > STALL_S:
                self.stalls.append(loop.time() - due)

    def unavailable_faults(self):
        return {name for name, is_possible in (("full_disk", self.disk_library is not None),
                                               ("fill_disk", can_mount())) if not is_possible}

    def start_servers(self, configuration):
        for i in range(configuration.servers):
            region = REGIONS[i % len(REGIONS)] if configuration.has_regions else None
            add_server(self, self.servers[0] if self.servers else None, region=region)

    def new_server(self, *args, **kwargs):
        server = super().new_server(*args, **kwargs)
        if self.disk_library is not None:
            self.disks[server] = Refusals(self.disk_library, server)
        allow_flips(server)
        if can_mount():
            os.mkdir(server.data)
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES},mode=700", "tmpfs",
                            server.data], check=True)
            self.mounts.append(server.data)
        return server

    @contextlib.contextmanager
    def leaving_free(self, server, free_bytes):
        """Shrinks the server's disk during the `with` block."""
        def resize(size_bytes):
            return subprocess.run(["mount", "-o", f"remount,size={size_bytes}", server.data],
                                  capture_output=True, check=False).returncode == 0
        # The kernel refuses a size below the used space, which the server may increase meanwhile.
        wait_until(lambda: resize(shutil.disk_usage(server.data).used + free_bytes),
                   what="a smaller disk")
        yield
        assert resize(DISK_BYTES)

    def close(self, keep=False):
        super().close(keep)
        while self.mounts:
            path = self.mounts.pop()
            if self.keeps_data:
                shutil.copytree(path, path + ".kept", ignore=shutil.ignore_patterns("*.sock"))
            subprocess.run(["umount", "-l", path], check=True)
            if self.keeps_data:
                os.rename(path + ".kept", path)


class WholePointInTime(PointInTime):
    """Compares all keyspaces, users and functions, but only those of the present."""

    def __init__(self, testbed):
        super().__init__(testbed, is_strict=True)

    def catch_up(self):
        self.earlier_ms, self.scratch = self.wait_restorable(), []


class SoakTestbed(Testbed):
    def __init__(self, *args):
        self.followers_lock = threading.Lock()  # Held while the mirror and the backup are killed.
        self.repeats_refused = False  # True while two operations are running.
        super().__init__(*args)

    def administer(self, *args):
        """The cluster runs one resharding at a time, and refuses another one meanwhile."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            try:
                return super().administer(*args)
            except AssertionError as error:
                if not (self.repeats_refused and time.monotonic() < deadline
                        and "is being resharded; nothing was changed" in str(error)):
                    raise
            self.log(f"repeating the refused command {args}")
            time.sleep(0.3)

    def catch_up_observers(self):
        with self.followers_lock:
            super().catch_up_observers()

    def running_members(self):
        """While all servers are down, an operation fails to connect."""
        return super().running_members() or self.members[:1]

    def conn(self, server=None, **options):
        """With `--present cluster`, KEYS and SCAN cover all servers only under this name."""
        conn = super().conn(server, **options)
        if "cluster" in self.cluster.args:
            conn("CLIENT", "SETINFO", "LIB-NAME", "sennit")
        return conn

    def create_client_user(self):
        """Returns the login of a new user who may use only the clients' keyspaces."""
        self.execute("ACL", "SETUSER", "clients", "on", f">{PASSWORD}", "+@all", "-@dangerous",
                     *[f"~{name}:*" for name in self.keyspaces])
        return {"user": "clients", "password": PASSWORD}
