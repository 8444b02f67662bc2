# SPDX-License-Identifier: Apache-2.0
"""Runs `sennit backup --follow`, and restores and damages its archives."""
import datetime
import itertools
import json
import os
import subprocess

import pytest

from cluster import SENNIT, run, wait_until
from feed_reader import read_keys
from retries import retry_unless
from wire import Error

FAR_MS = 4102444800000
PATIENCE_S = 90
names = (f"old{i}" for i in itertools.count())


def stamp(time_ms, hours=0):
    zone = datetime.timezone(datetime.timedelta(hours=hours))
    epoch = datetime.datetime.fromtimestamp(0, zone)
    return (epoch + datetime.timedelta(milliseconds=time_ms)).isoformat(timespec="milliseconds")


def now_ms(c):
    seconds, micros = c("TIME")
    return int(seconds) * 1000 + int(micros) // 1000


def moment(server):
    """Returns a time between the earlier and the later writes, even if the clocks differ."""
    with server.conn() as c:
        time_ms = now_ms(c) + 100
        wait_until(lambda: now_ms(c) > time_ms + 100)
    return time_ms


class Follower:
    """A running `sennit backup --follow`."""

    def __init__(self, server, path, *args, binary=SENNIT, log=None, **kwargs):
        self.path, self.log = str(path), log or f"{path}.log"
        with open(self.log, "ab") as output:
            self.process = subprocess.Popen(
                [binary, "backup", "--server", f"127.0.0.1:{server.port}", "--follow",
                 *args, self.path], stdout=output, stderr=output, **kwargs)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def output(self):
        with open(self.log) as log:
            return log.read()

    def wait_past(self, time_ms):
        """Waits until a time at or after time_ms can be restored."""
        def reached():
            if self.process.poll() is not None:
                pytest.fail(self.output())
            return any(to_ms >= time_ms for _, to_ms in spans(self.path))
        wait_until(reached, PATIENCE_S, every_s=0.2)

    def stop(self):
        self.process.terminate()
        assert self.process.wait(PATIENCE_S) == 0, self.output()


def registration(server, path):
    """Returns the row of BACKUP LIST for a backup in a directory, or an empty one."""
    rows = [dict(zip(row[::2], row[1::2])) for row in server.ask("BACKUP", "LIST")]
    return next((row for row in rows if row[b"name"] == str(path).encode()), {})


def spans(path):
    done = run("backup", "--list", "--json", path)
    retry_unless(done.returncode == 0, done.stderr)
    return [(s["from_ms"], s["to_ms"]) for s in json.loads(done.stdout)["spans"]]


def restore(server, path, *args, **kwargs):
    return run("restore", "--server", f"127.0.0.1:{server.port}", *args, path, timeout=300,
               **kwargs)


def refused(done, *words, code=1):
    assert done.returncode == code, (done.stdout, done.stderr)
    assert all(word in done.stderr for word in words), done.stderr


def contents(server, keyspace):
    """Returns the keys of a keyspace, without its name."""
    with server.conn(timeout=60) as c:
        keys = read_keys(c, f"{keyspace}:*") | read_keys(c, f"{{{keyspace}:*")
    return {key.replace(keyspace.encode(), b"", 1): value for key, value in keys.items()}


def restored(server, path, keyspace, time_ms=None):
    """Restores a keyspace under a new name, and returns its keys."""
    name = next(names)
    to = () if time_ms is None else ("--to", stamp(time_ms))
    done = restore(server, path, "--keyspace", keyspace, "--as", name, *to)
    assert done.returncode == 0, done.stderr
    found = contents(server, name)
    assert server.ask("KEYSPACE", "DROP", name) == "OK"
    return found


def write(server, *commands):
    with server.conn(timeout=60) as c:
        for command in commands:
            reply = c(*(command.split() if isinstance(command, str) else command))
            assert not isinstance(reply, Error), (command, reply)


def flip(file):
    with open(file, "r+b") as f:
        f.seek(os.path.getsize(file) // 3)
        byte = f.read(1)[0]
        f.seek(-1, os.SEEK_CUR)
        f.write(bytes([byte ^ 1]))


def halve(file):
    os.truncate(file, os.path.getsize(file) // 2)
