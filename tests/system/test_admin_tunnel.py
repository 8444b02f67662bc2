# SPDX-License-Identifier: Apache-2.0
"""On a hardened cluster, the admin socket of one server is enough for every subcommand."""
import json
import os
import socket
import subprocess

import pytest

from cluster import SENNIT, Cluster, run, wait_until
from releases import level_4
from retries import retry_unless
from test_audit import Audit
from test_upgrade import switch_binary

LARGE = os.urandom(5 << 20)  # Several chunks of a tunnel.


def encode(*args):
    words = [arg if isinstance(arg, bytes) else str(arg).encode() for arg in args]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words)


class AdminConn:
    """A connection to an admin socket, for commands whose replies are not arrays."""

    def __init__(self, server, to=None):
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(30)
        self.socket.connect(f"{server.data}/admin.sock")
        self.file = self.socket.makefile("rb")
        assert to is None or self("CLIENT", "TUNNEL", to.host, to.port) == b"+OK"

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.file.close()
        self.socket.close()

    def __call__(self, *args):
        self.socket.sendall(encode(*args))
        return self.read()

    def read(self):
        line = self.file.readline()[:-2]
        return self.file.read(int(line[1:]) + 2)[:-2] if line[:1] == b"$" else line


def harden(cluster):
    assert cluster[0].ask("ACL", "SETUSER", "ops", "on", ">secret", "~*", "+@all") == "OK"
    assert cluster[0].ask("ACL", "SETUSER", "default", "off") == "OK"
    for server in cluster:
        wait_until(lambda: str(server.ask("PING")).startswith("NOAUTH"))


@pytest.fixture(scope="module")
def hardened():
    """Three servers that require TLS with a client certificate, and have no default user."""
    with Cluster(0, tls="mutual") as cluster:
        for name in ("s1", "s2", "s3"):
            cluster.add(args=["--audit-file", f"{cluster.directory}/{name}.audit"])
        cluster.wait_ready()
        assert cluster[0].ask("KEYSPACE", "CREATE", "wide", "MODE", "raft", "SHARDS", 3) == "OK"
        assert cluster[0].ask("KEYSPACE", "CREATE", "lazy", "MODE", "primary") == "OK"
        cluster.wait_ready()
        harden(cluster)
        yield cluster


def sennit(server, *args, **kwargs):
    done = run(*args, "--server", f"{server.data}/admin.sock", timeout=90, **kwargs)
    retry_unless(done.returncode == 0, (args, done.stdout, done.stderr))
    return done.stdout


@pytest.mark.slow
def test_wait_and_status_query_every_server(hardened):
    assert json.loads(sennit(hardened[1], "cluster", "wait", "--json"))["warnings"] == []
    assert "no load figures" not in sennit(hardened[1], "status", "--all")


def test_a_backup_downloads_the_shards_that_other_servers_lead(hardened, tmp_path):
    local = hardened[2]
    with AdminConn(local) as c:
        for i in range(20):
            assert c("SET", f"wide:{i}", LARGE if i == 0 else i) == b"+OK"
        sennit(local, "cluster", "failover", "wide", hardened[0].name)
        sennit(local, "backup", tmp_path / "copy")
        sennit(local, "restore", "--keyspace", "wide", "--as", "again", tmp_path / "copy")
        assert c("GET", "again:0") == LARGE and c("GET", "again:19") == b"19"


def test_the_other_subcommands(hardened, tmp_path):
    for command in ("cluster init", "cluster list", "lock list", "keyspace create k MODE raft",
                    "bench --requests 5 --clients 1 --keyspace k", "keyspace list",
                    "keyspace alter k READ lease", "keyspace info k", "keyspace check k",
                    "keyspace conflicts", "feed k --once", "export dump.rdb",
                    "import --overwrite dump.rdb", "keyspace flush k", "keyspace drop k"):
        sennit(hardened[0], *command.split(), cwd=tmp_path)


def test_a_tunnel_carries_a_pipeline_in_order(hardened):
    with AdminConn(hardened[0], to=hardened[1]) as c:
        assert f"tcp_port:{hardened[1].port}\r".encode() in c("INFO", "server")
        values = [b"a", LARGE, b"b", LARGE[::-1], b"c"]
        c.socket.sendall(b"".join(encode("ECHO", value) for value in values) + encode("QUIT"))
        assert [c.read() for _ in values] == values
        assert c.file.read() == b"+OK\r\n"


def test_closing_either_end_closes_the_other(hardened):
    with AdminConn(hardened[1]) as exit_:
        with AdminConn(hardened[0], to=hardened[1]) as c:
            assert c("CLIENT", "SETNAME", "visitor") == b"+OK"
            assert f"addr=admin.sock@{hardened[0].name}".encode() in exit_("CLIENT", "LIST")
        wait_until(lambda: b"visitor" not in exit_("CLIENT", "LIST"))
        with AdminConn(hardened[0], to=hardened[1]) as c:
            assert exit_("CLIENT", "KILL", "ID", c("CLIENT", "ID")[1:]) == b":1"
            assert c.file.read() == b""


def test_both_ends_write_to_the_audit_log(hardened):
    entry, exit_ = hardened[2], hardened[0]
    with AdminConn(entry, to=exit_) as c:
        assert c("ACL", "DRYRUN", "ops", "PING") == b"+OK"

    def has_line(server, **fields):
        return any(fields.items() <= line.items() for line in Audit(server).lines())
    wait_until(lambda: has_line(entry, command="client|tunnel", result="ok",
                                arguments=[exit_.host, str(exit_.port)]))
    wait_until(lambda: has_line(exit_, command="acl|dryrun", address=f"admin.sock@{entry.name}:0"))


def test_a_blocked_exit_stops_the_sender(hardened):
    command = encode("ECHO", LARGE[:1 << 20])
    with AdminConn(hardened[0], to=hardened[1]) as c:
        c.socket.sendall(encode("BLPOP", "empty", 0))  # The exit executes nothing after this.
        c.socket.settimeout(1)
        with pytest.raises(TimeoutError):
            for _ in range(32):
                c.socket.sendall(command)


def test_what_a_tunnel_refuses(hardened, tmp_path):
    first, second, third = hardened
    with first.conn(user="ops", password="secret") as c:
        assert "only on the admin socket" in str(c("CLIENT", "TUNNEL", second.host, second.port))
    with AdminConn(first) as c:
        assert b"no server of this cluster" in c("CLIENT", "TUNNEL", "127.0.0.1", 1)
        assert b"not an integer" in c("CLIENT", "TUNNEL", second.host, "x")
    with AdminConn(first, to=second) as c:
        assert b"protected config" in c("CONFIG", "SET", "backup-to", tmp_path)
        assert b"only on the admin socket" in c("CLIENT", "TUNNEL", third.host, third.port)


@pytest.mark.slow
def test_a_server_is_removed_through_its_own_socket(make_cluster):
    cluster = make_cluster(3, tls="mutual")
    harden(cluster)
    leaving = cluster[2]
    done = run("cluster", "remove", leaving.name, "--server", f"{leaving.data}/admin.sock")
    assert done.returncode == 1 and "add SHRINK" in done.stderr
    output = sennit(leaving, "cluster", "remove", leaving.name, "--shrink")
    assert output.endswith(f"{leaving.name} was removed from the cluster\n")
    wait_until(lambda: not leaving.is_running)
    wait_until(lambda: len(json.loads(sennit(cluster[0], "cluster", "list", "--json"))) == 2)


@pytest.mark.long
def test_a_server_that_dies_with_replicas_is_not_reported_as_removed(make_cluster):
    cluster = make_cluster(4, tls="mutual")
    leaving = cluster[0]
    assert leaving.ask("KEYSPACE", "CREATE", "all", "MODE", "raft", "REPLICAS", 3) == "OK"
    assert leaving.ask("SET", "all:large", LARGE) == "OK"
    for server in cluster:  # The replicas cannot move in time.
        assert server.ask("CONFIG", "SET", "transfer-rate", "64kb") == "OK"
    harden(cluster)
    with subprocess.Popen([SENNIT, "cluster", "remove", leaving.name, "--server",
                           f"{leaving.data}/admin.sock"], text=True, stdin=subprocess.DEVNULL,
                          stdout=subprocess.PIPE, stderr=subprocess.PIPE) as command:
        assert any("left to move" in line for line in command.stdout)
        leaving.kill9()
        output, errors = command.communicate(timeout=60)
    assert command.returncode == 1 and "was removed" not in output
    assert "run this command again" in errors


@pytest.mark.long
def test_membership_changes_and_a_lost_server(make_cluster, tmp_path):
    cluster = make_cluster(4, tls="mutual")
    harden(cluster)
    local, lost = cluster[0], cluster[3]
    sennit(local, "cluster", "drain", cluster[1].name)
    sennit(local, "cluster", "activate", cluster[1].name)
    sennit(local, "keyspace", "alter", "default", "SHARDS", 2)
    sennit(local, "cluster", "wait")
    with AdminConn(local, to=lost) as c:
        assert c("PING") == b"+PONG"
        lost.kill9()
        assert c.file.read() == b""
    sennit(local, "backup", tmp_path / "copy")
    sennit(local, "cluster", "remove", lost.name)
    sennit(local, "cluster", "remove", cluster[2].name, "--shrink")


@pytest.mark.long
def test_wait_works_during_an_upgrade(make_cluster):
    cluster = make_cluster(3, tls="mutual", binary=level_4())
    assert cluster[0].ask("KEYSPACE", "CREATE", "lazy", "MODE", "primary", "ACK", "async") == "OK"
    cluster.wait_ready()
    harden(cluster)

    def warnings(server):
        return json.loads(sennit(server, "cluster", "wait", "--json"))["warnings"]
    for server in cluster:
        warning, = warnings(server)
        assert "until all servers are upgraded" in warning
        assert server.terminate() == 0
        done = run("cluster", "wait", "--timeout", "1s", "--server",
                   f"{cluster.others(server)[0].data}/admin.sock")
        assert done.returncode == 1 and f"server {server.name} is unreachable" in done.stderr
        switch_binary(server, SENNIT)
        server.start()
        assert len(warnings(server)) <= 1
    wait_until(lambda: warnings(cluster[0]) == [])
