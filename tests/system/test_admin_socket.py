# SPDX-License-Identifier: Apache-2.0
"""The admin socket, DATA/admin.sock."""
import json
import os
import pathlib
import shutil
import stat
import subprocess

import pytest

from cluster import Cluster, run, wait_until


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    password = tmp_path_factory.mktemp("secret") / "password"
    password.write_text("sesame\n")
    with Cluster(3, password="sesame", args=["--password-file", password]) as started:
        started.password_file = password
        yield started


def socket_of(server):
    return os.path.join(server.data, "admin.sock")


def redis_cli(server, commands, **kwargs):
    done = subprocess.run(["redis-cli", "-s", "admin.sock"], input=commands, cwd=server.data,
                          capture_output=True, text=True, timeout=30, check=False, **kwargs)
    return done.stdout + done.stderr


def start(server):
    server.start()
    wait_until(lambda: server.ask("PING") == "PONG")
    return server


def test_the_owner_needs_no_password(cluster):
    s = cluster[0]
    assert stat.S_IMODE(os.stat(socket_of(s)).st_mode) == 0o600
    assert s.ask("GET", "a").code == "NOAUTH"
    assert redis_cli(s, "SET a 1\nRESET\nGET a\n").split() == ["OK", "RESET", "1"]
    assert "flags=U" in redis_cli(s, "CLIENT INFO\n")


def test_data_commands_work_at_maxclients(cluster):
    s = cluster[0]
    with s.conn(password="sesame") as only:
        assert only("CONFIG", "SET", "maxclients", "1") == "OK"
        try:
            assert "max number of clients" in str(cluster.ask(s, "SET", "a", "2"))
            assert redis_cli(s, "SET a 2\n") == "OK\n"
        finally:
            assert only("CONFIG", "SET", "maxclients", "100") == "OK"


def test_every_subcommand_connects_through_the_socket(cluster, tmp_path):
    at = ["--server", socket_of(cluster[1])]
    for command in (["status"], ["keyspace", "list"], ["lock", "list"], ["cluster", "list"],
                    ["cluster", "wait"], ["bench", "--requests", "50", "--clients", "2"]):
        done = run(*command, *at)
        assert done.returncode == 0, (command, done.stdout, done.stderr)
    assert json.loads(run("status", "--json", *at).stdout)
    # A backup reads each shard from its leader, which may be another server.
    assert run("backup", tmp_path / "b", *at, "--password-file",
               cluster.password_file).returncode == 0
    assert run("restore", tmp_path / "b", "--overwrite", "--yes", *at).returncode == 0


@pytest.mark.skipif(os.geteuid() != 0, reason="changing the user needs root")
def test_another_user_is_refused_even_if_the_file_mode_allows_access(make_cluster):
    s = make_cluster(1)[0]
    os.chmod(s.data, 0o755)
    assert "Permission denied" in redis_cli(s, "SET a 1\n", user="nobody")
    os.chmod(socket_of(s), 0o666)
    assert "OK" not in redis_cli(s, "SET a 1\n", user="nobody")
    assert s.ask("GET", "a") is None


def test_stale_and_copied_sockets_are_replaced_and_other_files_are_kept(make_cluster):
    s = make_cluster(1)[0]
    path = pathlib.Path(socket_of(s))
    s.kill9()
    subprocess.run(["cp", "-a", s.data, s.data + ".copy"], check=True)
    shutil.rmtree(s.data)
    os.rename(s.data + ".copy", s.data)
    assert path.is_socket() and "refused" in run("status", "--server", path).stderr
    assert redis_cli(start(s), "PING\n") == "PONG\n"

    # A second server on the same directory must leave the first one's socket alone.
    assert subprocess.run(s.command(), capture_output=True, check=False).returncode == 1
    assert redis_cli(s, "PING\n") == "PONG\n"
    assert s.terminate() == 0 and not path.exists()

    path.write_text("notes")
    assert "running without the admin socket" in start(s).log_text()
    assert s.terminate() == 0 and path.read_text() == "notes"


def test_a_directory_with_only_a_stale_socket_counts_as_empty(make_cluster):
    s = make_cluster(0).new_server()
    os.mkdir(s.data)
    os.mknod(socket_of(s), stat.S_IFSOCK | 0o600)
    assert redis_cli(start(s), "PING\n") == "PONG\n"


def test_a_data_path_that_is_too_long_for_a_socket_address(make_cluster, tmp_path):
    s = make_cluster(0).new_server()
    s.data = str(tmp_path / ("d" * 200) / ("e" * 200))
    os.makedirs(s.data)
    assert redis_cli(start(s), "PING\n") == "PONG\n"
    for command in (["keyspace", "list"], ["bench", "--requests", "10", "--clients", "2"]):
        assert run(*command, "--server", socket_of(s)).returncode == 0
