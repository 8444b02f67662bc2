# SPDX-License-Identifier: Apache-2.0
"""The server works on systems that differ from ours, or names the resource that it lacks."""
import errno
import glob
import os
import re
import subprocess

import pytest

from cluster import wait_until
from preload import build_preload, skip_if_sanitized

NO_URING = "io_uring is not available"
WAITS = "continues when there is space"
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
    assert server.ask("SET", "k", "w") == "OK"
    wait_until(lambda: server.ask("KEYSPACE", "DIGEST", "default")[0][9], what="a checkpoint")


def assert_refused(server, cause):
    log = server.log_text()
    assert server.process.returncode == 1 and not MISLEADING.search(log), log
    assert re.search(cause, log.splitlines()[-1], re.IGNORECASE), log


@pytest.mark.parametrize("fresh", [True, False], ids=["new", "existing"])
@pytest.mark.parametrize("option, limits, cause", [
    ("--nofile", range(4, 21), "open files"),
    # With less address space, the libraries fail to initialize before sennit's code runs.
    ("--as", [mb << 20 for mb in range(40, 136, 8)], "memory|address space"),
    ("--fsize", [1000, 5000, 50000], "large|full")], ids=["files", "memory", "file size"])
def test_a_resource_limit_is_reported_as_such(server, fresh, option, limits, cause):
    skip_if_sanitized("the sanitizer's runtime needs descriptors and address space")
    if not fresh:
        create_data(server)
    refusals = 0
    for limit in limits:
        has_started = try_start(server, "prlimit", f"{option}={limit}")
        server.process.is_exit_expected = True  # A ready server may reach the limit a moment later.
        if has_started:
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
@pytest.mark.parametrize("free_kb", [0, 8, 16, 32, 64])
def test_a_first_start_on_a_full_disk_can_be_repeated(server, free_kb):
    os.mkdir(server.data)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={free_kb + 4}k", "none", server.data],
                   check=True)
    try:
        with open(os.path.join(server.data, ".filler"), "wb") as f:
            f.write(bytes(4096))
        server.start()
        server.process.expect_exit()
        wait_until(lambda: not server.is_running or WAITS in server.log_text())
        is_waiting = server.is_running
        if not is_waiting:
            assert_refused(server, "space|full")
        subprocess.run(["mount", "-o", "remount,size=512m", server.data], check=True)
        if not is_waiting:
            start(server)
        wait_until(lambda: server.ask("SET", "k", "v") == "OK")
        assert not MISLEADING.search(server.log_text())
        assert server.terminate() == 0
        assert_data_is_intact(server)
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
    for part in ("..", ".", "FORMAT", "IDENTITY", "store", "store/db", "store/db/CURRENT",
                 "store/db/MANIFEST-*", "store/db/*.sst", "wal", segment):
        path = os.path.normpath(max(glob.glob(os.path.join(server.data, part))))
        mode = os.stat(path).st_mode
        os.chmod(path, 0)
        ready = try_start(server, "setpriv", "--bounding-set=-dac_override,-dac_read_search")
        os.chmod(path, mode)
        assert not ready, part
        assert_refused(server, "permission denied|may not")
    assert_data_is_intact(server)
