# SPDX-License-Identifier: Apache-2.0
"""The store of an earlier release is converted without loss, also after kills and on a full disk,
and `sennit store downgrade` converts it back."""
import contextlib
import filecmp
import os
import pathlib
import random
import select
import shutil
import subprocess
import tempfile

import pytest

import releases
import store_files
from cluster import SENNIT, Cluster, live, run, wait_until
from preload import build_preload
from retries import require
from test_full import small_disk  # noqa: F401
from test_store_damage import POLICIES, checkpoint, create_filled, fill_disk, send, wait_healthy
from test_upgrade import level_of
from wire import Error

pytestmark = pytest.mark.slow

# The program and the keyspaces of each release. MODE paxos has collections only from level 4 on.
RELEASES = {"level_1": (releases.level_1, ("raft", "primary")),
            "level_3": (releases.level_3, ("raft", "primary", "crdt", "siblings")),
            "level_4": (releases.level_4, tuple(POLICIES))}
BULK_VALUES = 180  # More than one step of the copy, which has 16 MB.
LAST_STEP = b"/store/data.mdb\n"  # The end of the line with which synced.c reports the removal.


def store_entries(server):
    return set(os.listdir(os.path.join(server.data, "store"))) - {"reserve", "metadata", "lock.mdb"}


class OldStore:
    """The data directory of a killed server of an earlier release. Most of the data is in the
    store, and the last writes are only in the log."""

    def __init__(self, cluster, keyspaces, has_collections):
        self.cluster, self.server = cluster, cluster[0]
        policies = {**POLICIES, "primary": ("MODE", "primary")}  # No follower can acknowledge.
        self.model = create_filled(cluster, {name: policies[name] for name in keyspaces},
                                   random.Random(56), has_collections)
        self.model.add_bulk(self.server, "raft", BULK_VALUES)
        checkpoint(cluster, ["raft"])
        self.model.change(self.server)
        self.model.settle(cluster.servers)
        self.n_keys = self.server.ask("DBSIZE")
        self.server.kill9()
        self.original = self.server.data

    def copy(self, directory=None):
        """Returns a stopped server of this build with a new copy of the data directory."""
        server = self.server
        server.end()
        if self.cluster not in live:  # A cluster is unlisted if a test leaves it stopped.
            live.append(self.cluster)
        server.data = os.path.join(directory or self.cluster.directory, "copy")
        server.binary, server.env = SENNIT, {}
        shutil.rmtree(server.data, ignore_errors=True)
        subprocess.run(["cp", "-a", "--sparse=always", self.original, server.data], check=True)
        return server

    def assert_converted(self):
        wait_until(lambda: self.server.ask("PING") == "PONG", 30)
        self.model.settle([self.server])
        assert self.server.ask("DBSIZE") == self.n_keys
        assert store_entries(self.server) == {"db"}


@pytest.fixture(scope="module")
def old_store():
    """old_store(release) returns the OldStore of that release."""
    stores = {}
    with contextlib.ExitStack() as stack:
        def get(release):
            if release not in stores:
                program, keyspaces = RELEASES[release]
                directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="sennit-test-"))
                cluster = stack.enter_context(Cluster(1, binary=program(), directory=directory))
                stores[release] = OldStore(cluster, keyspaces, release != "level_1")
            return stores[release]
        yield get


@pytest.fixture(scope="module")
def synced(tmp_path_factory):
    return build_preload(tmp_path_factory, "synced")


def kill_during_conversion(server, synced, steps):
    """Starts the server, and kills it after it has changed or synced directories `steps` times.
    Returns False if the conversion had ended before."""
    pipe = server.log + ".pipe"
    os.mkfifo(pipe)
    with open(pipe, "r+b", buffering=0) as events:
        server.env = {"LD_PRELOAD": synced, "SYNCED_LOG": pipe}
        server.start()
        seen = b""
        while seen.count(b"\n") < steps and LAST_STEP not in seen:
            assert select.select([events], [], [], 30)[0], seen
            seen += events.read(4096)
        server.kill9()
    os.remove(pipe)
    server.env = {}
    return LAST_STEP not in b"".join(seen.splitlines(keepends=True)[:steps])


@pytest.mark.parametrize("release", RELEASES)
def test_the_store_of_an_earlier_release_opens_whole(old_store, release):
    old = old_store(release)
    server = old.copy().start()
    old.assert_converted()
    assert "converted the store" in server.process.output()
    server.kill9()
    server.start()
    old.assert_converted()
    assert "converting" not in server.process.output()


@pytest.mark.long_except("level_4-11")
@pytest.mark.parametrize("release, stride", [("level_4", 11), ("level_4", 1), ("level_3", 7),
                                             ("level_1", 7)])
def test_a_kill_during_the_conversion_loses_nothing(old_store, synced, release, stride):
    old, states = old_store(release), set()
    steps, is_converting = random.randint(1, stride), True
    while is_converting:
        server = old.copy()
        is_converting = kill_during_conversion(server, synced, steps)
        states.add(frozenset(store_entries(server)))
        print(f"killed after {steps} steps: {sorted(store_entries(server))}")
        server.start()
        old.assert_converted()
        steps += stride
    assert {"data.mdb", "new"} in states


def convert_without_serving(server):
    """Converts the store, but keeps its feature level, which a running server would raise."""
    done = run("store", "accept-loss", "--data", server.data, "--shard", 1, "--yes")
    assert "converted the store" in done.stderr and "nothing was changed" in done.stdout, done


@pytest.mark.long_except("True")
@pytest.mark.parametrize("has_new_format", [False, True])
def test_a_kill_before_the_old_store_is_removed_loses_nothing(old_store, has_new_format):
    """Both stores exist only for a short time, which a kill may miss, so the test creates that
    state."""
    old = old_store("level_4")
    server = old.copy()
    convert_without_serving(server)
    os.remove(os.path.join(server.data, "IDENTITY"))
    for name in ["store/data.mdb"] + ([] if has_new_format else ["FORMAT"]):
        shutil.copy(os.path.join(old.original, name), os.path.join(server.data, name))
    server.start()
    old.assert_converted()


@pytest.mark.long_except("10")
@pytest.mark.parametrize("free_mb", [0, 10, 17])
def test_the_conversion_waits_for_space(old_store, small_disk, free_mb):  # noqa: F811
    old, disk = old_store("level_4"), small_disk(200)
    server = old.copy(disk)
    filler = fill_disk(disk, free_mb)
    server.start()
    wait_until(lambda: "continues when there is space" in server.process.output())
    assert server.is_running
    assert filecmp.cmp(*(os.path.join(data, "store", "data.mdb")
                         for data in (old.original, server.data)), shallow=False)
    filler.unlink()
    old.assert_converted()
    assert server.ask("SET", "raft:ready", "1") == "OK"


def test_a_changed_bit_in_a_small_converted_store_is_noticed(make_cluster):
    """A small copy is written through the engine's log, where its loss would go unnoticed."""
    cluster = make_cluster(1, binary=releases.level_4())
    server, value = cluster[0], random.Random(4).randbytes(200_000)
    wait_until(lambda: server.ask("SET", "k", value) == "OK")
    cluster.wait_equal_digests()
    assert server.terminate() == 0
    server.binary = SENNIT
    cluster.restart(server)
    server.kill9()
    for path in map(pathlib.Path, store_files.files(server.data)):
        path.write_bytes(path.read_bytes().replace(value[:32], bytes([value[0] ^ 1]) + value[1:32]))
    server.start().process.expect_exit()  # The block may also hold the server's own records.

    def has_noticed():
        if not server.is_running:
            return "the store cannot be read" in server.process.output()
        reply, = send(server, [("GET", "k")])
        served.extend([] if isinstance(reply, Error) else [reply])
        return served or reply.code == "CORRUPT"
    served = []
    wait_until(has_noticed, 60)
    require(not served, f"GET returned {served!r:.100}")


def downgrade(server):
    return run("store", "downgrade", "--data", server.data)


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES)
def test_a_downgrade_fails_on_a_full_disk_and_works_later(old_store, small_disk,  # noqa: F811
                                                          release):
    old, disk = old_store(release), small_disk(200)
    server = old.copy(disk)
    convert_without_serving(server)
    filler = fill_disk(disk, 5)
    failed = downgrade(server)
    assert failed.returncode == 1 and "cannot convert the store" in failed.stderr, failed
    assert store_entries(server) == {"db"}
    filler.unlink()
    assert downgrade(server).returncode == 0
    server.binary = old.cluster.binary
    old.cluster.restart(server)
    old.model.settle([server])
    assert server.ask("DBSIZE") == old.n_keys


def test_a_rolling_upgrade_can_be_undone_until_the_feature_level_rises(make_cluster):
    old = releases.level_4()
    cluster = make_cluster(3, binary=old)
    model = create_filled(cluster, POLICIES, random.Random(5))

    def restart_with(server, binary):
        server.binary = binary
        cluster.restart(server)
        cluster.wait_ready()

    for server in cluster.servers[:2]:
        assert server.terminate() == 0
        restart_with(server, SENNIT)
    first, second = cluster.servers[:2]
    model.change(first)
    checkpoint(cluster, model.keyspaces)
    model.increment(second, range(10))  # These writes are only in the log.
    model.settle(cluster.servers)
    assert "in use" in downgrade(first).stderr

    assert first.terminate() == 0
    second.kill9()
    first.binary = old
    assert first.start().process.wait(10) == 2
    assert "run the newer sennit" in first.process.output()
    for server in (first, second, second):  # The command may be repeated.
        done = downgrade(server)
        assert done.returncode == 0, done
        assert store_entries(server) == {"data.mdb"}

    # Without the third server, the data must come from the downgraded stores.
    assert cluster[2].terminate() == 0
    for server in (first, second):
        server.binary = old
        server.start()
    model.settle([first, second])
    restart_with(cluster[2], old)
    model.change(second)
    model.settle(cluster.servers)
    wait_healthy(cluster, model, first)

    for server in cluster:
        assert server.terminate() == 0
        restart_with(server, SENNIT)
    wait_until(lambda: all(level_of(cluster, server) == 6 for server in cluster))
    for server, stop in ((first, first.kill9), (second, second.terminate)):
        stop()
        before = pathlib.Path(server.data, "FORMAT").read_text()
        refused = downgrade(server)
        assert refused.returncode == 1 and "feature level 5" in refused.stderr, refused
        assert pathlib.Path(server.data, "FORMAT").read_text() == before
        assert store_entries(server) == {"db"}
        restart_with(server, SENNIT)
    model.settle(cluster.servers)
