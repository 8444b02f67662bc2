# SPDX-License-Identifier: Apache-2.0
"""A file that was synced is lost with the power all the same, while its name is not in its
directory.  synced.c tells what comes under which name, whoever makes it, so that a new place
that makes files is watched like the others."""
import os
import signal
import subprocess

import pytest

from cluster import SENNIT, run, wait_until
from exemptions import exempt
from preload import skip_if_sanitized
from retries import retry_unless
from test_cli import ports_for
from test_primary import acked_alone, wait_whole, with_primary


@pytest.fixture
def unsynced(tmp_path, monkeypatch):
    """unsynced(folder): names below it that a power cut could still take."""
    skip_if_sanitized("the sanitizers' runtime must be loaded first")
    shim, log = tmp_path / "synced.so", tmp_path / "synced.log"
    source = os.path.join(os.path.dirname(os.path.abspath(__file__)), "synced.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", shim, source, "-ldl"], check=True)
    monkeypatch.setenv("LD_PRELOAD", str(shim))
    monkeypatch.setenv("SYNCED_LOG", str(log))

    def names(folder):
        left, seen = set(), False
        for line in log.read_text().splitlines():
            what, path = line[0], os.path.normpath(line[2:])
            if what == "=":
                left = {name for name in left if os.path.dirname(name) != path}
            elif what == "-":
                left.discard(path)
            elif path.startswith(os.path.realpath(folder)):
                left.add(path)
                seen = True
        retry_unless(seen, "nothing was made")
        return {name for name in left
                if not exempt("unsynced_reserve", name.endswith("/store/reserve"))}
    return names


def test_all_that_a_new_server_makes_has_its_name_synced(make_cluster, unsynced, tmp_path):
    """Its log, its store, backups of it; and again what recovery makes."""
    s = make_cluster(1)[0]
    assert s.ask("SET", "a", "1") == "OK"
    wait_until(lambda: not unsynced(s.data), 10, "all names are synced")
    at = ["--server", f"127.0.0.1:{s.port}"]
    assert run("backup", *at, tmp_path / "copy").returncode == 0
    assert not unsynced(tmp_path / "copy")
    assert s.terminate() == 0
    assert run("recover", "--data", s.data, "--yes").returncode == 0
    assert not unsynced(s.data)


def test_what_lies_above_new_data_is_synced_too(unsynced, tmp_path):
    """sennit up makes a directory for its servers' directories."""
    folder = tmp_path / "cluster"
    with subprocess.Popen([SENNIT, "up", "--nodes", "1", "--dir", folder, "--http", "off",
                           "--port", str(ports_for(1))], stdout=subprocess.DEVNULL) as up:
        try:
            wait_until(lambda: (folder / "s1" / "wal").exists() and not unsynced(folder), 20)
        finally:
            up.send_signal(signal.SIGINT)
        assert up.wait(20) == 0


def test_what_gave_way_to_another_leader_is_kept_under_a_synced_name(make_cluster, unsynced):
    cluster = with_primary(make_cluster(3, partitions=True))
    primary = cluster.wait_leader("p")
    rest = cluster.others(primary)
    cluster.wait_equal_digests("p")
    cluster.isolate(primary)
    acked_alone(primary, 5, "lost")
    primary.kill9()
    cluster.wait_leader("p", rest[0], other_than=primary)
    wait_until(lambda: rest[0].ask("SET", "p:after", "1") == "OK")
    cluster.heal()
    cluster.restart(primary)
    wait_whole(cluster)
    folder = os.path.join(primary.data, "rollback")
    wait_until(lambda: os.path.isdir(folder) and os.listdir(folder), 10)
    wait_until(lambda: not unsynced(folder), 10, "the names in rollback/, and its own")
