# SPDX-License-Identifier: Apache-2.0
"""Corrupts a file of one server's store, and waits until the cluster has repaired itself."""
import contextlib
import glob
import os
import time

import store_files
from cluster import slowdown
from retries import retry_unless
from state import checked
from testbed import PATIENCE_S, eventually

# A graceful stop writes a table file, so the later states can corrupt one too.
SERVER_STATES = ("stopped", "running", "killed")


def info_number(conn, field):
    lines = checked(conn("INFO")).decode().splitlines()
    return next(int(line.split(":")[1]) for line in lines if line.startswith(field + ":"))


def scrub(testbed, server):
    """Makes the background scrub read the server's whole store now."""
    def set_interval(value):
        testbed.ask("CONFIG", "SET", "scrub-interval", value, server=server)

    def run_pass():
        """The restart that repairs a file closes the connection, and so repeats this function."""
        deadline = time.monotonic() + PATIENCE_S * slowdown()
        with testbed.conn(server) as c:
            wanted = info_number(c, "scrub_passes") + 2  # A pass may be running already.
            set_interval("1ms")
            while info_number(c, "scrub_passes") < wanted:
                assert time.monotonic() < deadline, f"the scrub of {server.name} does not end"
                time.sleep(0.05)
    _, interval = eventually(lambda: testbed.ask("CONFIG", "GET", "scrub-interval", server=server))
    eventually(run_pass)
    eventually(lambda: set_interval(interval))


def wait_repaired(testbed, server):
    def check():
        with testbed.conn(server) as c:
            for field in "replicas_unhealthy", "corrupt_records":
                retry_unless(info_number(c, field) == 0, f"{server.name} has {field}")
        retry_unless(not glob.glob(os.path.join(server.data, "store", "corrupt*")), server.name)
    eventually(check)
    testbed.wait_healthy()
    assert "replace this server" not in server.log_text(), f"{server.name} needs an operator"


def stop(server, is_graceful):
    assert server.is_running, f"{server.name} has exited with {server.process.returncode}"
    if is_graceful:
        code = server.terminate(PATIENCE_S)
        assert code == 0, f"{server.name} has exited with {code} after SIGTERM"
    else:
        server.kill9()


@contextlib.contextmanager
def restoring_table_files(testbed, server):
    """After the `with` block, undoes the changes to those table files that still exist."""
    with contextlib.ExitStack() as stack:
        originals = {}
        for path in store_files.files(server.data, "*.sst"):
            with contextlib.suppress(FileNotFoundError):
                f = stack.enter_context(open(path, "r+b", buffering=0))
                originals[f] = f.read()
        yield
        for f, data in originals.items():
            if os.fstat(f.fileno()).st_nlink > 0 and os.pread(f.fileno(), len(data), 0) != data:
                testbed.log(f"undoing the damage to {f.name}, which the scrub has not read")
                os.pwrite(f.fileno(), data, 0)


@contextlib.contextmanager
def corrupt_file(testbed, victim, rng, server_state, **choices):
    """Corrupts a file while the victim is in one of SERVER_STATES, and runs the `with` block.
    `choices` are passed to store_files.damage().

    The victim then reads its whole store, so that no damage remains to coincide with a later fault
    of another server. RocksDB reads its log and its manifest only at a start.

    The scrub skips the records of deleted shards, so this function undoes any damage to them.
    Otherwise a later compaction would find that damage and restart the victim unexpectedly."""
    since_ms = testbed.note_fault()
    testbed.damaged.add(victim)
    if server_state != "running":
        stop(victim, is_graceful=server_state == "stopped")
    with restoring_table_files(testbed, victim):
        description = store_files.damage(victim.data, rng, **choices)
        testbed.log(f"store of {victim.name} ({server_state}): {description}")
        yield
        if server_state == "running":
            scrub(testbed, victim)
            wait_repaired(testbed, victim)
            stop(victim, is_graceful=rng.random() < 0.5)
        testbed.cluster.restart(victim, PATIENCE_S)
        scrub(testbed, victim)
        wait_repaired(testbed, victim)
    testbed.note_fault(since_ms)
