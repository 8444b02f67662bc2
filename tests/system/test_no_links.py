# SPDX-License-Identifier: Apache-2.0
"""The server and the tools work on a file system without hard links."""
import time

import pytest

import store_files
from continuous_backup import Follower
from preload import build_preload
from test_backup import backup, good, restore
from test_export import export
from test_store_space import check_contents, check_contents_across_a_kill, keys_for, start, store


@pytest.fixture
def no_links(tmp_path_factory, monkeypatch):
    monkeypatch.setenv("LD_PRELOAD", build_preload(tmp_path_factory, "no_links"))


@pytest.mark.slow
def test_large_checkpoints_are_stored(make_cluster, no_links):
    cluster = make_cluster(0)
    server, _ = start(cluster)
    numbers = keys_for(4)
    store(server, numbers)
    assert store_files.files(server.data, "*.sst")
    check_contents_across_a_kill(cluster, numbers, numbers)


@pytest.mark.slow
def test_backups_and_exports_are_written(make_cluster, no_links, tmp_path):
    server, _ = start(make_cluster(0))
    numbers = keys_for(1)
    store(server, numbers)
    export(server, tmp_path / "dump.rdb")
    assert (tmp_path / "dump.rdb").stat().st_size > 1 << 20
    good(backup(server, tmp_path / "backup"))
    with Follower(server, tmp_path / "archive") as follower:
        follower.wait_past(time.time() * 1000)
        follower.stop()
    target = make_cluster(1)[0]
    good(restore(target, tmp_path / "backup"))
    check_contents(target, numbers, numbers)
