# SPDX-License-Identifier: Apache-2.0
"""The server works on systems that differ from ours, or names the resource that it lacks."""
import errno
import os
import random
import re
import shutil
import struct
import subprocess
import sys

import pytest

from cluster import wait_until
from preload import build_preload, skip_if_sanitized

NO_URING = "io_uring is not available"
MISLEADING = re.compile(r"damaged|corrupt|restore|defect|check failed|not a sennit data directory")
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="mounting and changing user need root")


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    return build_preload(tmp_path_factory, "platform")


@pytest.fixture
def server(make_cluster):
    """A server that is not started yet."""
    return make_cluster(0).new_server()


def try_start(server, *wrapper):
    """Starts the server through a wrapper command, with an empty log.  Returns whether it became
    ready."""
    open(server.log, "wb").close()
    command = [*map(str, wrapper), *server.command()]
    server.command = lambda join=None: command
    server.start()
    del server.command
    wait_until(lambda: not server.is_running or "ready: " in server.log_text(), 60, every_s=0.005)
    if "ready: " not in server.log_text():
        server.process.wait()
    return server.is_running


def start(server, *wrapper):
    assert try_start(server, *wrapper), server.log_text()


def create_data(server):
    start(server)
    wait_until(lambda: server.ask("SET", "k", "v") == "OK")
    assert server.terminate() == 0


def assert_data_is_intact(server, *wrapper):
    start(server, *wrapper)
    wait_until(lambda: server.ask("GET", "k") == b"v")


def in_mount_namespace(script):
    return ["unshare", "-m", "sh", "-c", script + ' && exec "$@"', "sh"]


# ---- io_uring ----

def assert_serves_concurrent_clients(server):
    """Requests that arrive in one event loop iteration are read and answered in a batch."""
    conns = [server.conn() for _ in range(4)]
    assert [c("PING") for c in conns] == ["PONG"] * 4
    server.pause()
    for c in conns:
        c.send_raw(b"PING\r\n")
    server.resume()
    assert [c.read() for c in conns] == ["PONG"] * 4
    for c in conns:
        c.close()


@pytest.mark.parametrize("name, value", [
    ("PLATFORM_OLD_URING", "1"), ("PLATFORM_FILTER", "setup:errno"),
    ("PLATFORM_FILTER", "enter:errno"), ("PLATFORM_FILTER", "setup:kill"),
    ("PLATFORM_FILTER", "enter:kill")])
def test_serves_without_a_usable_io_uring(server, library, name, value):
    server.env = {"LD_PRELOAD": library, name: value}
    start(server)
    assert_serves_concurrent_clients(server)
    assert NO_URING in server.log_text()
    assert server.terminate() == 0


def test_a_filter_that_allows_io_uring_changes_nothing(server, library):
    start(server)
    unavailable = NO_URING in server.log_text()
    assert server.terminate() == 0
    server.env = {"LD_PRELOAD": library, "PLATFORM_FILTER": "none:errno"}
    start(server)
    assert_serves_concurrent_clients(server)
    assert (NO_URING in server.log_text()) == unavailable


# ---- page size ----

def data_file(server):
    return os.path.join(server.data, "store", "data.mdb")


def page_bytes(server):
    with open(data_file(server), "rb") as f:
        return struct.unpack("=40xI", f.read(44))[0]


def checkpoint(server):
    """Writes a checkpoint and returns the digest of the data."""
    return wait_until(lambda: server.ask("KEYSPACE", "DIGEST", "default")[0][9])


def write_mixed_sizes(server, count):
    chance = random.Random(1)
    values = {f"m{i}": b"v" * chance.choice([1, 1, 1900, chance.randrange(16000)])
              for i in range(count)}
    wait_until(lambda: server.ask("SET", "k", "v") == "OK")
    with server.conn() as c:
        assert set(c.pipeline([("SET", *pair) for pair in values.items()])) == {"OK"}
    return values


@pytest.mark.parametrize("system_page_bytes", [16384, 65536])
def test_a_new_store_has_small_pages_on_every_system(server, library, system_page_bytes):
    server.env = {"LD_PRELOAD": library, "PLATFORM_PAGE_BYTES": str(system_page_bytes)}
    start(server)
    values = write_mixed_sizes(server, 1000)
    checkpoint(server)
    assert server.terminate() == 0 and page_bytes(server) == 4096
    start(server)
    assert wait_until(lambda: server.ask("MGET", *values) == list(values.values()))
    assert "convert" not in server.log_text()


# mdb_load is linked statically, so the preloaded library cannot change its page size.
CREATE_EMPTY_STORE = """
import ctypes, sys
lmdb, env = ctypes.CDLL("liblmdb.so.0"), ctypes.c_void_p()
sys.exit(lmdb.mdb_env_create(ctypes.byref(env)) or
         lmdb.mdb_env_open(env, sys.argv[1].encode(), 0, 0o600))
"""


def enlarge_pages(server, library):
    """Rewrites the store as an older version created it on a system with 64 KB pages."""
    store = os.path.dirname(data_file(server))
    dump = subprocess.run(["mdb_dump", store], capture_output=True, check=True).stdout
    shutil.rmtree(store)
    os.mkdir(store)
    subprocess.run([sys.executable, "-c", CREATE_EMPTY_STORE, store], check=True,
                   env={**os.environ, "LD_PRELOAD": library, "PLATFORM_PAGE_BYTES": "65536"})
    subprocess.run(["mdb_load", store], input=dump, capture_output=True, check=True)
    os.remove(os.path.join(store, "lock.mdb"))
    assert page_bytes(server) == 32768  # the largest that LMDB supports


@needs_root
def test_a_store_with_large_pages_is_converted_or_left_intact(server, library):
    start(server)
    values = write_mixed_sizes(server, 8000)  # more than one transaction of the conversion
    digest = checkpoint(server)
    assert server.terminate() == 0
    enlarge_pages(server, library)
    store = os.path.dirname(data_file(server))

    size = os.path.getsize(data_file(server)) + (8 << 20)
    start(server, *in_mount_namespace(
        f"cd {store} && mount -t tmpfs -o size={size} none {store} && cp data.mdb {store}"))
    assert re.search("conversion .* failed: (the disk is full|No space)", server.log_text())
    assert wait_until(lambda: server.ask("GET", "k") == b"v")
    assert os.listdir(f"/proc/{server.pid}/root{store}") == ["data.mdb"]
    server.kill9()

    with open(os.path.join(store, "data.new"), "wb") as f:
        f.write(b"left by a crash during a conversion")
    assert_data_is_intact(server)
    assert "from 32 KB pages to 4 KB pages" in server.log_text()
    assert page_bytes(server) == 4096 and os.listdir(store) == ["data.mdb"]
    assert checkpoint(server) == digest
    assert server.ask("MGET", *values) == list(values.values())


# ---- resources ----

@needs_root
@pytest.mark.parametrize("script", [
    "mount -t tmpfs -o size=4k none /dev/shm && head -c 4096 /dev/zero >/dev/shm/full",
    "mount -t tmpfs -o nr_inodes=2 none /dev/shm",
    "mount -t tmpfs -o ro none /dev/shm",
    "mount -t tmpfs none /dev",
    "mount -t tmpfs none /proc",
], ids=["full", "no inodes", "read-only", "missing", "no proc"])
def test_serves_whatever_the_state_of_dev_shm(server, script):
    skip_if_sanitized("the sanitizer's runtime needs /proc")
    create_data(server)
    assert_data_is_intact(server, *in_mount_namespace(script))
    assert server.ask("SET", "k", "w") == "OK" and checkpoint(server)
    assert set(os.listdir(os.path.dirname(data_file(server)))) <= {"data.mdb", "lock.mdb"}


def assert_refused(server, cause):
    log = server.log_text()
    assert server.process.returncode == 1 and not MISLEADING.search(log), log
    assert re.search(cause, log.splitlines()[-1], re.IGNORECASE), log


@pytest.mark.parametrize("fresh", [True, False], ids=["new", "existing"])
@pytest.mark.parametrize("option, limits, cause", [
    ("--nofile", range(4, 21), "open files"),
    ("--as", [mb << 20 for mb in (32, 256, *range(1032, 1080, 4))], "memory|address space"),
    ("--fsize", [1000, 5000, 1 << 20], "large|full")], ids=["files", "memory", "file size"])
def test_a_resource_limit_is_reported_as_such(server, fresh, option, limits, cause):
    skip_if_sanitized("the sanitizer's runtime needs descriptors and address space")
    if not fresh:
        create_data(server)
    refusals = 0
    for limit in limits:
        if try_start(server, "prlimit", f"{option}={limit}"):
            server.end()
            break
        assert_refused(server, cause)
        refusals += 1
    assert refusals > 0
    if fresh:
        create_data(server)  # the failed starts have left nothing behind that is unusable
    assert_data_is_intact(server)


def test_a_log_that_cannot_be_read_for_lack_of_a_resource_is_not_corrupt(server, library):
    create_data(server)
    for error, cause in ((errno.ENOMEM, "memory"), (errno.EMFILE, "open files")):
        server.env = {"LD_PRELOAD": library, "PLATFORM_READ_ERRNO": str(error)}
        assert not try_start(server), server.log_text()
        assert_refused(server, cause)
    server.env = {}
    assert_data_is_intact(server)


@needs_root
@pytest.mark.parametrize("free_kb", [0, 8, 16])
def test_a_first_start_on_a_full_disk_can_be_repeated(server, free_kb):
    os.mkdir(server.data)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={free_kb + 4}k", "none", server.data],
                   check=True)
    try:
        with open(os.path.join(server.data, ".filler"), "wb") as f:
            f.write(bytes(4096))
        assert not try_start(server)
        assert_refused(server, "space|full")
        subprocess.run(["mount", "-o", "remount,size=512m", server.data], check=True)
        create_data(server)
    finally:
        server.end()
        subprocess.run(["umount", "-l", server.data], check=True)


@needs_root
def test_a_read_only_file_system_is_reported_as_such(server):
    create_data(server)
    for part in ("", "store", "wal"):
        path = os.path.join(server.data, part)
        assert not try_start(server, *in_mount_namespace(f"mount --bind -o ro {path} {path}"))
        assert_refused(server, "read-only|only be read")
    assert_data_is_intact(server)


@needs_root
def test_a_missing_permission_is_reported_as_such(server):
    create_data(server)
    segment = "wal/" + min(os.listdir(os.path.join(server.data, "wal")))
    for part in ("..", ".", "FORMAT", "store", "store/data.mdb", "wal", segment):
        path = os.path.normpath(os.path.join(server.data, part))
        mode = os.stat(path).st_mode
        os.chmod(path, 0)
        ready = try_start(server, "setpriv", "--bounding-set=-dac_override,-dac_read_search")
        os.chmod(path, mode)
        assert not ready
        assert_refused(server, "permission denied|may not")
    assert_data_is_intact(server)
