# SPDX-License-Identifier: Apache-2.0
"""A first server that has lost its disk, and has no --join, rejoins its cluster."""
import pathlib
import shutil
import subprocess
import time

import pytest

import netns
from cluster import free_port, run, wait_until
from preload import build_preload
from test_members import lose_disk, told_command

NO_NAMESPACES = netns.skip_reason()


def start_with_members_file(make_cluster, path, n):
    cluster = make_cluster(0)
    cluster.add(args=["--members-file", path])
    for _ in range(n - 1):
        cluster.add()
    cluster.wait_ready()
    others = {s.advertised for s in cluster.servers[1:]}
    wait_until(lambda: n == 1 or set(path.read_text().strip().split(",")) == others)
    return cluster


@pytest.mark.parametrize("n", [2, 3])
@pytest.mark.long_except("3")
def test_the_members_file_prevents_a_cluster_while_all_others_are_down(make_cluster, tmp_path, n):
    cluster = start_with_members_file(make_cluster, tmp_path / "members", n)
    first = cluster[0]
    assert first.ask("SET", "a", "1") == "OK"
    for s in cluster.others(first):
        s.kill9()
    lose_disk(first)
    edited = b"\xef\xbb\xbf" + (tmp_path / "members").read_bytes().strip() + b" \r\n"
    (tmp_path / "members").write_bytes(edited)
    first.start()
    wait_until(lambda: "rejoining the cluster at" in first.log_text())
    time.sleep(2)  # A new cluster would serve keys by now.
    try:
        with first.conn() as c:
            assert c("SET", "a", "2").code == "LOADING"
    except OSError:  # With a single address, the client port opens only after the join.
        assert n == 2
    if n == 2:  # The first server was the only voter, so nobody can admit it.
        return
    for s in cluster.others(first):
        s.start()
    assert run(*told_command(first.log_text), timeout=60).returncode == 0
    cluster.wait_ready()
    assert first.ask("GET", "a") == b"1"


def test_a_single_server_keeps_no_members_file(make_cluster, tmp_path):
    server = start_with_members_file(make_cluster, tmp_path / "members", 1)[0]
    assert server.ask("SET", "a", "1") == "OK"
    assert server.terminate() == 0
    assert not (tmp_path / "members").exists()
    shutil.rmtree(server.data)
    server.start()
    wait_until(lambda: server.ask("SET", "a", "2", "NX") == "OK")


def test_a_malformed_members_file_stops_the_start(make_cluster, tmp_path):
    (tmp_path / "members").write_text("")
    server = make_cluster(0).new_server(args=["--members-file", tmp_path / "members"]).start()
    assert server.process.wait(20) == 2
    assert "cannot use the members file" in server.log_text()


@pytest.mark.parametrize("layout, encoding", [
    ("{}\n{}\n", "utf-8"), ("{}, {},", "utf-8"), ("{0} {own} {1} {0}", "utf-8-sig"),
    ("# members\r\n\r\n  {}  # db2\r\n\t{}#db3", "utf-16")], ids=range(4))
def test_a_members_file_as_people_write_it(make_cluster, tmp_path, layout, encoding):
    addresses = [f"127.0.0.1:{free_port()}" for _ in range(2)]
    server = make_cluster(0).new_server(args=["--members-file", tmp_path / "members"])
    content = layout.format(*addresses, own=server.advertised)
    (tmp_path / "members").write_bytes(content.encode(encoding))
    server.start()
    wait_until(lambda: f"rejoining the cluster at {','.join(addresses)}:" in server.log_text())


@pytest.mark.parametrize("content, complaint", [
    ("{own}  # this server\n", "the file has no other server's address"),
    ("127.0.0.1:1\n127.0.0.1\n", "line 2: '127.0.0.1' is not HOST:PORT"),
    ("".join(f"127.0.0.1:{n}\n" for n in range(1, 34)), "line 33: too many addresses: at most 32"),
], ids=range(3))
def test_an_error_in_the_members_file_does_not_advise_its_removal(make_cluster, tmp_path, content,
                                                                  complaint):
    server = make_cluster(0).new_server(args=["--members-file", tmp_path / "members"])
    (tmp_path / "members").write_text(content.format(own=server.advertised))
    assert server.start().process.wait(20) == 2
    assert complaint in server.log_text() and "remove" not in server.log_text()


def test_a_server_with_data_replaces_a_malformed_members_file(make_cluster, tmp_path):
    cluster = start_with_members_file(make_cluster, tmp_path / "members", 2)
    assert cluster[0].terminate() == 0
    (tmp_path / "members").write_text("not a list")
    cluster.restart(cluster[0])
    wait_until(lambda: (tmp_path / "members").read_text().strip() == cluster[1].advertised)


def test_an_unwritable_members_file_is_reported(make_cluster, tmp_path):
    cluster = make_cluster(2, args=["--members-file", tmp_path / "missing" / "members"])
    wait_until(lambda: "cannot write the members file" in cluster[0].log_text())
    assert cluster[0].ask("SET", "a", "1") == "OK"


@pytest.mark.slow
@pytest.mark.skipif(NO_NAMESPACES is not None, reason=str(NO_NAMESPACES))
def test_a_member_starts_the_next_connection_attempt_when_one_times_out(make_cluster):
    """A pause between the attempts would outlast the wait of a server that creates a cluster."""
    cluster = make_cluster(2, args=["--insecure"], network=netns.Namespaces())
    lost, member = cluster.servers
    lost.kill9()
    wait_until(lambda: "is unreachable" in member.log_text())
    cluster.net.cut((member.name, lost.name))

    def attempts():
        command = [*cluster.net.place(member.name), "cat", "/proc/net/tcp"]
        rows = subprocess.run(command, capture_output=True, text=True, check=True).stdout
        syn_sent = "02"
        return {row.split()[1] for row in rows.splitlines() if row.split()[3] == syn_sent}

    seen, samples = set(wait_until(attempts)), []
    while len(seen) < 3:
        samples.append(attempts())
        seen |= samples[-1]
        assert len(samples) < 2000
        time.sleep(0.02)
    assert sum(not sample for sample in samples) < len(samples) / 6


def test_the_old_cluster_connects_during_a_save_of_the_identity(make_cluster, tmp_path_factory):
    cluster = make_cluster(2)
    first, other = cluster.servers
    other.kill9()
    lose_disk(first)
    # A new server saves its identity, creates its log, and then saves the identity in a newer
    # format. This link dangles until the log exists, so only the second save blocks.
    blocked = pathlib.Path(first.log + ".blocked")
    blocked.symlink_to(pathlib.Path(first.data, "wal", "wal-00000000"))
    first.env.update(LD_PRELOAD=build_preload(tmp_path_factory, "slow_disk"),
                     SLOW_DISK_FILE=str(blocked), SLOW_DISK_ONLY="/IDENTITY")
    first.start()
    wait_until(lambda: first.ask("PING") == "PONG")
    assert blocked.exists()
    time.sleep(2)  # Before NEW_CLUSTER_WAIT_MS has passed, the server would rejoin instead of exit.

    other.start()
    wait_until(lambda: "wrong data directory" in first.log_text())
    assert first.is_running
    blocked.unlink()
    assert first.process.wait(30) == 1

    # Only the saved identity can stop the next start.
    other.kill9()
    first.start()
    assert first.process.wait(30) == 1
    assert first.log_text().count("this data directory does not belong to member") == 2
