# SPDX-License-Identifier: Apache-2.0
"""Runs real Redis and Valkey servers. scripts/redis-versions.sh installs most of them."""
import functools
import os
import shutil
import socket
import subprocess
import tempfile

import pytest

from cluster import free_port, wait_until
from wire import Conn

DEBIAN = "redis-7.0"  # The release in Debian 12.
CURRENT = [DEBIAN, "redis-8.8", "valkey-9.1"]
ALL = ["redis-6.2", DEBIAN, "redis-7.2", "redis-7.4", "redis-8.8", "valkey-9.1"]


@functools.cache
def system_has_redis_7_0():
    return b" v=7.0." in subprocess.check_output(["redis-server", "--version"])


def program_of(release, name=None):
    """Returns the server program of a release, or skips the test if it is not installed."""
    if release == DEBIAN and system_has_redis_7_0():
        return "redis-server"
    root = os.environ.get("SENNIT_REDIS_VERSIONS", os.path.expanduser("~/.cache/sennit"))
    path = os.path.join(root, release, "bin", name or release.split("-")[0] + "-server")
    if not os.path.exists(path):
        pytest.skip(f"{release} is not installed; run scripts/redis-versions.sh")
    return path


def compile_json_module(path):
    """Builds json_module.c, with which Redis can load documents and return their text."""
    source = os.path.join(os.path.dirname(__file__), "json_module.c")
    subprocess.run(["cc", "-w", "-shared", "-fPIC", "-o", path, source], check=True)
    return path


class Redis:
    """One server on a free port of 127.0.0.1. It starts with the RDB file `load`, if given."""

    def __init__(self, release, *options, load=None):
        self.command = [program_of(release), "--bind", "127.0.0.1", "--save", "",
                        "--repl-diskless-sync-delay", "0"]
        if release != "redis-6.2":
            self.command += ["--enable-debug-command", "yes"]
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.dir = tempfile.mkdtemp(prefix="sennit-test-redis-")
        self.rdb = os.path.join(self.dir, "dump.rdb")
        self.log = os.path.join(self.dir, "log")
        self.command += ["--port", str(self.port), "--dir", self.dir, "--logfile", self.log,
                         *map(str, options)]
        if load is not None:
            shutil.copy(load, self.rdb)
        self.start()

    def start(self):
        self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL)
        try:
            wait_until(self._has_loaded, 60)
            assert self.process.poll() is None, self.log_text()
        except BaseException:
            self.close()
            raise

    def _has_loaded(self):
        if self.process.poll() is not None:
            return True
        with socket.create_connection(("127.0.0.1", self.port)) as s:
            s.sendall(b"PING\r\n")
            return not s.recv(100).startswith(b"-LOADING")

    def log_text(self):
        with open(self.log, errors="replace") as f:
            return f.read()

    def conn(self, *args, **options):
        return Conn(self.port, *args, **options)

    def ask(self, *command):
        with self.conn() as c:
            return c(*command)

    def save(self):
        """Writes an RDB file and returns its path."""
        assert self.ask("SAVE") == "OK"
        return self.rdb

    def kill(self):
        self.process.kill()
        self.process.wait(10)

    def close(self):
        self.kill()
        shutil.rmtree(self.dir, ignore_errors=True)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()
