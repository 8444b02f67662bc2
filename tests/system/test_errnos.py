# SPDX-License-Identifier: Apache-2.0
"""The system refuses a server's writes: each call, on the log and on the store, with errors that
can pass and with others.  errnos.c refuses them; the simulator's plan `errnos` has them all."""
import errno
import glob
import os
import re
import struct
import subprocess

import pytest

import cluster as clusters
from cluster import wait_until
from wire import Closed, Conn

PASSES = {
    errno.ENOSPC: "no space is left on the disk",
    errno.EDQUOT: "the disk quota is exceeded",
}
BROKEN = {errno.EIO: "input/output error"}
PLACES = [("wal/wal-", "write"), ("wal/wal-", "sync"), ("store/db", "write"),
          ("store/db", "sync")]


class Refusals:
    def __init__(self, shim, server):
        self.path = server.log + ".errnos"
        self.order(0)
        server.env.update(LD_PRELOAD=shim, ERRNOS_FILE=self.path)

    def order(self, error, part="", call=""):
        with open(self.path, "r+b" if os.path.exists(self.path) else "w+b") as f:
            f.write(struct.pack("=i12s48s", error, call.encode(), part.encode()))


@pytest.fixture(scope="module")
def shim(tmp_path_factory):
    if b"__asan_init" in open(clusters.SENNIT, "rb").read():
        pytest.skip("the sanitizers' runtime must be loaded first")
    made = str(tmp_path_factory.mktemp("errnos") / "errnos.so")
    source = os.path.join(os.path.dirname(os.path.abspath(__file__)), "errnos.c")
    # With the tail calls of -O2, ThreadSanitizer still sees which calls come from RocksDB.
    subprocess.run(["cc", "-shared", "-fPIC", "-O2", "-o", made, source, "-ldl"], check=True)
    return made


@pytest.fixture
def refused(make_cluster, shim):
    """A server with some keys, and its refusals."""
    cluster = make_cluster(0, args=["--request-timeout", "1s"])
    server = cluster.new_server()
    refusals = Refusals(shim, server)
    server.start()
    cluster.wait_ready()
    cluster.wait_writes(server)
    with server.conn() as c:
        assert c("MSET", "a", "1", "b", "2") == "OK"
    return cluster, server, refusals


def write_some(server):
    """Enough for a checkpoint; what was answered OK."""
    acked = []
    try:
        with Conn(server.port, timeout=10) as c:
            for i in range(150):
                if c("MSET", f"k{i}", i, f"large{i % 10}", bytes(1000000)) != "OK":
                    break
                acked.append(f"k{i}")
    except (Closed, OSError):
        pass
    return acked


@pytest.mark.parametrize("error", PASSES)
@pytest.mark.parametrize("part,call", PLACES)
@pytest.mark.long_except("wal/wal--write-28",
                         "wal/wal--sync-122",
                         "store/db-write-28",
                         "store/db-sync-122")
def test_what_lacks_is_waited_for(refused, part, call, error):
    cluster, server, refusals = refused
    refusals.order(error, part, call)
    acked = write_some(server)
    wait_until(lambda: PASSES[error] in server.log_text(), 10, "the operator is told why")
    assert server.ask("GET", "a") == b"1"
    refusals.order(0)
    wait_until(lambda: server.ask("SET", "later", "1") == "OK", 10, "writes go on")
    assert server.is_running
    server.kill9()
    cluster.restart(server)
    assert server.ask("EXISTS", "a", "b", "later", *acked) == 3 + len(acked)


@pytest.mark.parametrize("error", BROKEN)
@pytest.mark.parametrize("part,call", PLACES)
def test_what_is_broken_ends_the_server(refused, part, call, error):
    cluster, server, refusals = refused
    refusals.order(error, part, call)
    acked = write_some(server)
    assert server.process.wait(20) == 1
    text = server.log_text()
    assert BROKEN[error] in text and os.path.join(server.data, part.split("/")[0]) in text
    refusals.order(0)
    cluster.restart(server)
    cluster.wait_writes(server)
    assert server.ask("EXISTS", "a", "b", *acked) == 2 + len(acked)


TEXT = r'"(?:[^"\\]|\\.)*"'


def numbers_of_errors(source):
    """Formats that print what is called errno or error, or a member of that name, as a number."""
    source = re.sub(r"/\*.*?\*/", "", source, flags=re.S)
    for call in re.finditer(rf"((?:{TEXT}\s*)+),([^;]*)", source):
        kinds = re.findall(r"%[-+0#]*(?:[0-9]+|\*)?(?:\.[0-9*]+)?[hlzj]*([a-zA-Z])", call[1])
        flat = call[2]
        while re.search(r"\([^()]*\)", flat):
            flat = re.sub(r"\([^()]*\)", "", flat)
        for kind, value in zip(kinds, flat.split(",")):
            if kind in "dui" and re.fullmatch(r"\s*-?(\w+(->|\.))*(errno|error)\s*\)*\s*", value):
                yield call[0]


def test_no_text_has_the_number_of_an_error():
    """Nobody knows what errno 28 is: base/file_error.h, strerror()."""
    assert list(numbers_of_errors('say("%s: %d", name(a, b), (int)errno);'))
    assert not list(numbers_of_errors('say("%d: %s", n, strerror(errno));'))
    for path in glob.glob(os.path.join(clusters.ROOT, "src", "**", "*.[ch]"), recursive=True):
        with open(path, encoding="utf-8") as f:
            source = f.read()
        assert not list(numbers_of_errors(source)), path
