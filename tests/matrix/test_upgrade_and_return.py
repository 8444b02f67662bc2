# SPDX-License-Identifier: Apache-2.0
"""A cluster of the real 0.4.0 runs this build with max-feature-level 5, returns to 0.4.0, and is
then upgraded for good. Clients of all modes and types write during each restart."""
import contextlib
import pathlib
import random
import subprocess

import pytest

import state
from clients import Clients
from cluster import SENNIT, Cluster
from continuous_backup import stamp
from feed_observer import Feed
from matrix import SERVER_ARGS
from operations import finalize_upgrade, leaders, member_named, reshard
from releases import level_5
from restore_observers import PointInTime
from security_observers import RestrictedUser
from testbed import MODES, PATIENCE_S, SECRET, Testbed, add_server, eventually

pytestmark = pytest.mark.long
LIBRARY = "#!lua name=lib\nredis.register_function('one', function() return 1 end)"


class Level5Clients(Clients):
    """The models of concurrent writes to one key need the merge rules of level 6."""

    shared_models = []


def levels(testbed):
    return {testbed.ask("CLUSTER", "INFO", server=s).split(b"cluster_feature_level:")[1][:1]
            for s in testbed.members}


def switch_servers(testbed, clients, binary, config):
    """Follows docs/operations/upgrade.md. `config` is the new content of each config file."""
    for server in testbed.members:
        testbed.note_fault()
        assert server.terminate(PATIENCE_S) == 0
        pathlib.Path(server.env["SENNIT_CONFIG"]).write_text(config)
        server.binary = binary
        testbed.cluster.restart(server, PATIENCE_S)
        testbed.wait_healthy()
        clients.wait_progress(3, PATIENCE_S)
        assert levels(testbed) == {b"5"}


def kill_leader(testbed, clients):
    leader = member_named(testbed, min(eventually(lambda: leaders(testbed, "raft"))))
    testbed.note_fault()
    leader.kill9()
    clients.wait_progress(3, PATIENCE_S)
    testbed.cluster.restart(leader, PATIENCE_S)
    testbed.wait_healthy()
    clients.wait_progress(3, PATIENCE_S)


@contextlib.contextmanager
def compared_with_models(testbed, clients):
    """Pauses the clients during the block, and yields the state that a backup must have."""
    clients.pause()
    testbed.wait_settled()
    clients.check()
    yield state.without(testbed.read_state(), "locks", "keyspaces")
    clients.resume()


def restore_with(binary, path, *options):
    """Restores a backup with `binary` into a cluster of that version, and returns its state."""
    with Cluster(2, binary=binary) as target:
        with target[0].conn(timeout=PATIENCE_S) as c:  # The restore gives `default` a password.
            done = subprocess.run(
                [binary, "restore", "--server", f"127.0.0.1:{target[0].port}", "--yes", *options,
                 path], capture_output=True, text=True, timeout=3 * PATIENCE_S, check=False)
            assert done.returncode == 0, done.stderr
            target.wait_equal_digests("multi", 2, PATIENCE_S)
            return state.without(state.read_state(c), "locks", "keyspaces")


def start_cluster(cluster, directory):
    password = directory / "password"
    password.touch(0o600)
    password.write_text(cluster.password)
    cluster.args += ["--password-file", str(password)]
    for i in range(3):
        config = directory / f"{i}.conf"
        config.touch()
        cluster.env = {"SENNIT_CONFIG": str(config)}
        add_server(cluster, cluster[0] if i > 0 else None)
    testbed = Testbed(cluster, random.Random(1), names=MODES)
    testbed.execute("ACL", "SETUSER", "clients", "on", f">{SECRET}", "+@all", "~*", "&*")
    return testbed


def test_upgrade_return_and_finalize(make_cluster, tmp_path):
    old = level_5()
    testbed = start_cluster(
        make_cluster(0, binary=old, args=SERVER_ARGS, tls=True, password=SECRET), tmp_path)
    with contextlib.ExitStack() as stack:
        def attach(observer):
            stack.callback(observer.close)
            return observer
        clients = attach(Level5Clients(testbed, user="clients", password=SECRET))
        feed = attach(Feed(testbed))  # Its cursors must work with both versions.
        switch_servers(testbed, clients, SENNIT, "max-feature-level = 5\n")
        user = attach(RestrictedUser(testbed))
        testbed.execute("FUNCTION", "LOAD", LIBRARY)
        for keyspace in testbed.keyspaces.values():
            reshard(testbed, keyspace)
        archive = PointInTime(testbed)
        with contextlib.closing(archive):
            kill_leader(testbed, clients)
            with compared_with_models(testbed, clients) as backed_up:
                time_ms = archive.wait_restorable()
                testbed.cli_output("backup", tmp_path / "backup")
                feed.check()
        assert levels(testbed) == {b"5"}

        switch_servers(testbed, clients, old, "")
        with compared_with_models(testbed, clients):
            feed.check()
            user.check()
            state.assert_same(backed_up, restore_with(old, tmp_path / "backup"))
            state.assert_same(backed_up, restore_with(old, archive.path, "--to", stamp(time_ms)))

        switch_servers(testbed, clients, SENNIT, "max-feature-level = 5\n")
        finalize_upgrade(testbed, None)
        clients.wait_progress(3, PATIENCE_S)
        with compared_with_models(testbed, clients):
            feed.check()
            user.check()
