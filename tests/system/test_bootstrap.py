# SPDX-License-Identifier: Apache-2.0
"""Servers with the same --join list: `sennit cluster init` and --replace-lost."""
import json
import shutil
import subprocess

import pytest

from cluster import SENNIT, free_port, run, wait_until
from load import Load
from wire import Error

MODES = ("raft", "primary", "multi", "paxos")


def listed(make_cluster, n=3, args=(), password=None):
    """Returns a cluster of n servers that have the same --join list and are not started.
    The list names the servers differently from the addresses that they advertise."""
    cluster = make_cluster(0, password=password, http=True)
    for _ in range(n):
        cluster.new_server()
    join = ",".join(f"localhost:{s.peer_port}" for s in cluster.servers)
    for s in cluster.servers:
        s.args = ["--join", join, *args]
    return cluster


def start(cluster, *servers):
    for s in servers:
        s.start()
    for s in servers:
        wait_until(lambda s=s: cluster.ask(s, "PING") == "PONG", what=f"{s.name} listens")


def init(server, *args):
    return run("cluster", "init", "--server", f"127.0.0.1:{server.port}", *args, timeout=90)


def init_in_background(server, *args):
    return subprocess.Popen(
        [SENNIT, "cluster", "init", "--wait", "--server", f"127.0.0.1:{server.port}", *args],
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def formed(make_cluster, n=3, args=()):
    cluster = listed(make_cluster, n, args)
    start(cluster, *cluster.servers)
    done = init(cluster[0], "--wait")
    assert done.returncode == 0, done
    return cluster


def cluster_id(cluster, server):
    lines = cluster.ask(server, "INFO", "cluster").decode().split()
    return int(next(line for line in lines if line.startswith("cluster_id:"))[11:], 16)


def wipe(server):
    server.kill9()
    shutil.rmtree(server.data)


def wait_log(server, text):
    wait_until(lambda: text in server.log_text(), 40, f"{server.name} logs {text!r}", 0.1)


def test_servers_wait_for_init_which_creates_one_cluster(make_cluster, tmp_path):
    (tmp_path / "password").write_text("sesame\n")
    (tmp_path / "secret").write_text("shared by the servers\n")
    password = ("--password-file", str(tmp_path / "password"))
    cluster = listed(make_cluster, password="sesame",
                     args=(*password, "--cluster-secret-file", str(tmp_path / "secret")))
    a, b, c = cluster.servers
    start(cluster, a, b)

    wait_log(a, f"localhost:{c.peer_port} is unreachable")
    assert a.ask("GET", "k").code == "NOAUTH"
    assert b"loading:1" in cluster.ask(a, "INFO", "everything")
    for command in (("GET", "k"), ("SET", "k", "v"), ("MULTI",), ("SUBSCRIBE", "x"),
                    ("KEYSPACE", "LIST"), ("SELECT", "1")):
        reply = cluster.ask(a, *command)
        assert isinstance(reply, Error) and reply.code == "LOADING", (command, reply)
    assert a.http_get("/livez").status == 200
    assert a.http_get("/readyz").status == 503
    for path in ("/metrics", "/api/status", "/api/events"):
        assert a.http_get(path, "sesame").status == 200, path
    status = run("status", "--server", f"127.0.0.1:{a.port}", *password)
    assert status.returncode != 0
    assert f"sennit cluster init --server 127.0.0.1:{a.port}" in status.stderr
    assert "--password-file" in init(a, "--wait").stderr

    refused = init(b, *password, "--timeout", "1s")
    assert refused.returncode == 1
    assert f"no cluster was created: localhost:{c.peer_port} is unreachable" in refused.stderr
    assert cluster_id(cluster, a) == cluster_id(cluster, b) == 0

    jobs = [init_in_background(s, *password) for s in cluster.servers]
    c.start()
    for job in jobs:
        output = job.communicate(timeout=60)[0]
        assert job.returncode == 0 and "the cluster was created" in output, output
    for s in cluster.servers:
        assert cluster.ask(s, "SET", s.name, "1") == "OK"
    assert len({cluster_id(cluster, s) for s in cluster.servers}) == 1
    wait_until(lambda: sorted(r["role"] for r in cluster.shard_rows(a, "default")) ==
               ["follower", "follower", "leader"])

    again = init(c, *password, "--json")
    assert (again.returncode, json.loads(again.stdout)) == (0, {"ok": True, "created": False})
    assert cluster.ask(a, "GET", "s3") == b"1"


def test_names_that_do_not_resolve_yet_are_retried(make_cluster, tmp_path):
    hosts, nsswitch = tmp_path / "hosts", tmp_path / "nsswitch.conf"
    hosts.write_text("")
    nsswitch.write_text("hosts: files\n")
    private = ["unshare", "--map-root-user", "--mount", "sh", "-c",
               f'mount --bind {hosts} /etc/hosts && '
               f'mount --bind {nsswitch} /etc/nsswitch.conf && exec "$@"', "sh"]
    if subprocess.run([*private, "true"], check=False).returncode != 0:
        pytest.skip("needs a mount namespace")
    cluster = listed(make_cluster, 2)
    names = [f"{s.name}.test:{s.peer_port}" for s in cluster.servers]
    for s in cluster.servers:
        s.args = ["--join", ", ".join(names)]
        names.reverse()  # The order does not matter.
        s.command = lambda join=None, command=s.command(): private + command
    start(cluster, *cluster.servers)
    wait_log(cluster[0], f"{names[1]} is unreachable")

    hosts.write_text("127.0.0.1 s1.test s2.test\n")
    assert init(cluster[1], "--wait").returncode == 0
    assert cluster[0].ask("SET", "k", "v") == "OK"


@pytest.mark.parametrize("mistake, error", [
    ("list", "has a different --join list"),
    ("name", "has the same server name as another address: s1"),
    ("secret", "cluster secret"),
])
def test_init_names_a_misconfigured_server(make_cluster, tmp_path, mistake, error):
    cluster = listed(make_cluster, 2)
    a, b = cluster.servers
    if mistake == "list":
        b.args[1] += f",localhost:{free_port()}"
    elif mistake == "name":
        b.name = a.name
    else:
        (tmp_path / "secret").write_text("only one server has this\n")
        b.args += ["--cluster-secret-file", str(tmp_path / "secret")]
    start(cluster, b, a)
    wait_log(a, error)
    # The first server may still report a connection attempt from before the other one listened.
    wait_until(lambda: (refused := init(a, "--timeout", "0")).returncode == 1 and
               error in refused.stderr, 10, "init names the mistake")
    assert cluster_id(cluster, a) == cluster_id(cluster, b) == 0


@pytest.mark.parametrize("args, error", [
    (("--join", "127.0.0.1:1,"), "must be HOST:PORT"),
    (("--join", "127.0.0.1:1,127.0.0.1:1"), "lists 127.0.0.1:1 twice"),
    (("--join", "127.0.0.1:1,0.0.0.0:2"), "not the address of one server"),
    (("--join", ",".join(f"127.0.0.1:{p}" for p in range(1, 34))), "at most 32 addresses"),
    (("--replace-lost", "--name", "a"), "requires --name and --join"),
    (("--replace-lost", "--join", "127.0.0.1:1"), "requires --name and --join"),
], ids=["comma", "twice", "wildcard", "long", "no-join", "no-name"])
def test_invalid_settings_are_refused(tmp_path, args, error):
    refused = run("server", "--data", tmp_path / "data", *args)
    assert refused.returncode == 2 and error in refused.stderr


@pytest.mark.slow
def test_a_lost_disk_is_replaced_under_load_in_every_mode(make_cluster):
    cluster = formed(make_cluster, args=("--replace-lost", "--removed-exit-code", "3"))
    a, b, c = cluster.servers
    for mode in MODES:
        assert a.ask("KEYSPACE", "CREATE", mode, "MODE", mode) == "OK"
        assert a.ask("SET", f"{mode}:k", mode) == "OK"
    cluster.wait_ready()
    old = cluster.new_server(name="old", args=b.args)
    cluster.servers.remove(old)
    old.name, old.port, old.peer_port = b.name, b.port, b.peer_port
    old_id = b.info()["server_id"]

    with Load([a, c], threads=2, pause_s=0.02) as load:
        load.wait_acked(10)
        b.kill9()
        shutil.move(b.data, old.data)
        b.port, b.peer_port = free_port(), free_port()
        b.start()
        wait_until(lambda: b.ask("GET", "raft:k") == b"raft", 60, "s2 has rejoined", 0.2)
        wait_until(lambda: len(a.ask("SERVER", "LIST")) == 3, 60, "the old id is gone", 0.2)
        load.wait_acked(10)
    cluster.wait_ready()
    assert b.info()["server_id"] != old_id

    try:
        assert old.start().process.wait(30) == 3
    finally:
        old.end()
    assert "removed from the cluster or replaced" in old.log_text()

    a.kill9()
    for mode in MODES:
        wait_until(lambda mode=mode: b.ask("GET", f"{mode}:k") == mode.encode())
    cluster.wait_writes(b)
    load.check(b)


@pytest.mark.long
def test_a_running_member_is_not_replaced(make_cluster):
    cluster = formed(make_cluster, args=("--replace-lost",))
    twin = cluster.new_server(name="twin", args=cluster[0].args)
    twin.name = "s2"
    start(cluster, twin)
    wait_log(twin, "member 's2' is still reachable")
    assert twin.is_running and cluster_id(cluster, twin) == 0
    assert cluster[1].ask("SET", "k", "v") == "OK"


@pytest.mark.long
def test_init_creates_nothing_after_a_majority_of_disks_is_lost(make_cluster):
    cluster = formed(make_cluster, args=("--replace-lost",))
    *lost, survivor = sorted(cluster.servers, key=lambda s: f"{s.peer_port}")
    assert survivor.ask("SET", "k", "v") == "OK"
    cluster.wait_equal_digests()
    survivor.kill9()
    for s in lost:
        wipe(s)
    start(cluster, *lost)

    refused = init(lost[0])
    assert refused.returncode == 1
    assert f"localhost:{survivor.peer_port} is unreachable" in refused.stderr
    start(cluster, survivor)
    wait_log(lost[0], "no majority of the cluster is reachable")
    refused = init(lost[0])
    assert refused.returncode == 1 and "sennit recover" in refused.stderr
    assert [cluster_id(cluster, s) for s in lost] == [0, 0]

    assert survivor.terminate() == 0
    assert run("recover", "--data", survivor.data, "--yes").returncode == 0
    survivor.start()
    for s in lost:
        wait_until(lambda s=s: s.ask("GET", "k") == b"v", 60, f"{s.name} has rejoined", 0.1)


@pytest.mark.long
def test_init_creates_nothing_while_only_unlisted_members_have_data(make_cluster):
    cluster = formed(make_cluster, 2)
    a, b = cluster.servers
    cluster.new_server(args=a.args).start()
    cluster.wait_ready()
    wipe(a)
    wipe(b)
    start(cluster, a, b)
    refused = init(a)
    assert refused.returncode == 1 and "the cluster of server 's3'" in refused.stderr
    assert cluster_id(cluster, a) == cluster_id(cluster, b) == 0


@pytest.mark.long
def test_init_is_completed_after_all_servers_were_killed(make_cluster):
    cluster = listed(make_cluster)
    start(cluster, *cluster.servers)
    wait_until(lambda: b"forming" in cluster[0].ask("SERVER", "INIT"))
    created = cluster_id(cluster, cluster[0])
    for s in cluster.servers:
        s.kill9()
    for s in cluster.servers:
        s.start()
    assert init(cluster[1], "--wait").returncode == 0
    for s in cluster.servers:
        wait_until(lambda s=s: s.ask("SET", "k", "v") == "OK")
        assert cluster_id(cluster, s) == created
