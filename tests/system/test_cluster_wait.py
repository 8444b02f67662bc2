# SPDX-License-Identifier: Apache-2.0
"""`sennit cluster wait` exits with 0 only when a server can be stopped safely."""
import contextlib
import json
import os
import subprocess

import pytest

from cluster import SENNIT, Cluster, free_port, run, wait_until
from load import Load
from preload import build_preload
from wire import table

# The servers may be of an older version than the command.
SERVER = os.environ.get("SENNIT_WAIT_SERVER", SENNIT)


def wait(server, *options):
    done = run("cluster", "wait", "--server", f"{server.host}:{server.port}", "--json", *options,
               timeout=90)
    result = json.loads(done.stdout)
    assert result["code"] == done.returncode and result["ok"] == (done.returncode == 0), done
    return result


def assert_safe(server):
    result = wait(server, "--timeout", "60s")
    assert result["ok"] and result["waiting_for"] == [], result
    return result


def assert_waits_for(server, *words):
    """The command fails every time, and soon gives a reason that has all the words."""
    def has_reason():
        result = wait(server, "--timeout", "0", "--max-lag", "300ms")
        if result["code"] != 1:
            pytest.fail(f"the command did not wait: {result}")
        return any(all(word in reason for word in words) for reason in result["waiting_for"])
    wait_until(has_reason, 20, f"a reason with {words}")


def create(cluster, name, policy):
    assert cluster[0].ask("KEYSPACE", "CREATE", name, *policy.split()) == "OK"


def test_the_wait_ends_after_a_resharding_in_mode_multi(make_cluster):
    """Each session token then has a second position, which the command did not expect."""
    cluster = make_cluster(3, binary=SERVER)
    create(cluster, "cache", "MODE primary")
    create(cluster, "carts", "MODE multi")
    with cluster[0].conn(timeout=120) as c:
        assert c("KEYSPACE", "ALTER", "carts", "SHARDS", 2) == "OK"
    assert_safe(cluster[0])


@pytest.mark.slow
def test_rolling_restart_under_load_loses_no_acknowledged_write(make_cluster):
    cluster = make_cluster(3, binary=SERVER)
    policies = {"raft": "MODE raft SHARDS 2", "async": "MODE primary ACK async SHARDS 2",
                "all": "MODE primary ACK all", "multi": "MODE multi", "paxos": "MODE paxos"}
    for name, policy in policies.items():
        create(cluster, name, policy)
    loads = [Load(cluster.servers, threads=2, pause_s=0.01, prefix=f"{name}:")
             for name in policies]
    assert_safe(cluster[0])
    assert run("status", "--server", f"127.0.0.1:{cluster[0].port}").returncode == 1
    with contextlib.ExitStack() as stack:
        for load in loads:
            stack.enter_context(load)
        for server in cluster:
            for load in loads:
                load.wait_acked(10)
            assert server.terminate() == 0
            for name, load in zip(policies, loads):
                if name != "all":
                    load.wait_acked(10)
            server.binary = SENNIT
            server.start()
            warnings = assert_safe(server)["warnings"]  # the server is still starting
            assert len(warnings) == 1 and "keyspace all " in warnings[0]
    assert_safe(cluster[0])
    for name in "async", "all", "multi":  # Their replicas serve reads while they lag.
        cluster.wait_equal_digests(name)
    for load in loads:
        for server in cluster:
            load.check(server)


@pytest.fixture(scope="module")
def slow(tmp_path_factory):
    """Three servers whose disks can be blocked."""
    library = build_preload(tmp_path_factory, "slow_disk")
    with Cluster(0, binary=SERVER) as cluster:
        for _ in range(3):
            server = cluster.new_server()
            server.env.update(LD_PRELOAD=library, SLOW_DISK_FILE=server.log + ".blocked")
            server.start(join=None if server is cluster[0] else cluster[0].advertised)
            wait_until(lambda s=server: s.ask("PING") == "PONG", 30)
        cluster.wait_ready()
        # This pins the leader.  A transfer that met a blocked disk would leave no leader.
        assert cluster[0].ask("FAILOVER", "default", "TO", cluster[0].name) == "OK"
        yield cluster


@contextlib.contextmanager
def blocked_disks(servers):
    for server in servers:
        open(server.env["SLOW_DISK_FILE"], "wb").close()
    try:
        yield
    finally:
        for server in servers:
            os.remove(server.env["SLOW_DISK_FILE"])


@pytest.mark.parametrize("name, policy, database, key", [
    ("sharded", "MODE primary ACK async SHARDS 3", 0, "sharded:k"),
    ("numbered", "MODE primary ACK async DATABASE 2", 2, "k"),
    ("multi", "MODE multi", 0, "multi:k")])
def test_waits_for_an_acknowledged_write_that_only_one_server_has(slow, name, policy, database,
                                                                  key):
    create(slow, name, policy)
    assert_safe(slow[0])
    writer = slow[0]
    if name != "multi":
        assert writer.ask("FAILOVER", name, "TO", writer.name) == "OK"
        assert_safe(writer)
    with blocked_disks(slow.others(writer)), writer.conn() as c:
        assert c("SELECT", database) == "OK" and c("SET", key, "v") == "OK"
        assert_waits_for(slow[1], f"of {name} on server", " not ")
    assert_safe(slow[1])


def test_finds_asynchronous_keyspaces_after_swapdb(make_cluster):
    cluster = make_cluster(1, binary=SERVER)
    create(cluster, "prefixed", "MODE primary ACK async SHARDS 2")
    create(cluster, "numbered", "MODE primary ACK async DATABASE 1")
    assert cluster[0].ask("SWAPDB", 0, 1) == "OK"
    assert_safe(cluster[0])


@pytest.mark.slow
def test_waits_for_stopped_servers_and_broken_links_but_not_for_drained_servers(make_cluster):
    cluster = make_cluster(4, partitions=True, binary=SERVER)
    first, second, third, spare = cluster.servers
    address = f"127.0.0.1:{first.port}"
    assert run("cluster", "drain", spare.name, "--server", address).returncode == 0
    spare.kill9()
    assert_safe(first)

    cluster.network.cut((second.name, third.name), (third.name, second.name))
    wait_until(lambda: any(row.get("broken-links") or row["reachable"] == 0
                           for row in map(table, second.ask("SERVER", "LIST"))
                           if row["state"] == b"active"))
    assert_waits_for(first, "s2", "s3")
    cluster.heal()
    assert_safe(first)

    third.kill9()
    assert_waits_for(first, "server s3 is unreachable")
    done = run("cluster", "wait", "--server", address, "--timeout", "500ms")
    assert done.returncode == 1 and "server s3 is unreachable" in done.stderr, done
    with subprocess.Popen([SENNIT, "cluster", "wait", "--server", address, "--timeout", "60"],
                          stdout=subprocess.PIPE, text=True) as waiting:
        assert waiting.stdout.readline().startswith("waiting: server s3 is unreachable")
        third.start()
        assert waiting.stdout.readlines()[-1].startswith("safe to stop one server")
    assert waiting.returncode == 0


@pytest.mark.parametrize("n_servers, outage", [(1, "all data is unavailable"),
                                               (2, "can interrupt the keyspaces above")])
def test_does_not_call_a_stop_safe_that_causes_an_outage(make_cluster, n_servers, outage):
    server = make_cluster(n_servers)[0]
    done = run("cluster", "wait", "--server", f"{server.host}:{server.port}")
    assert done.returncode == 0 and outage in done.stdout and "safe" not in done.stdout, done


def test_usage_errors_and_missing_servers_have_their_own_exit_codes(make_cluster, tmp_path):
    for words in (("wait", "--timeout", "soon"), ("wait", "--max-lag", "-1"), ("wait", "s1"),
                  ("list", "--timeout", "1s")):
        assert run("cluster", *words).returncode == 2
    done = run("cluster", "wait", "--server", f"127.0.0.1:{free_port()}", "--timeout", "300ms")
    assert done.returncode == 3 and "cannot reach" in done.stderr, done

    (tmp_path / "right").write_text("secret\n")
    (tmp_path / "wrong").write_text("other\n")
    server = make_cluster(1, args=["--password-file", str(tmp_path / "right")],
                          password="secret")[0]
    assert wait(server)["code"] == 3
    assert wait(server, "--password-file", tmp_path / "wrong")["code"] == 3
    result = wait(server, "--password-file", tmp_path / "right")
    assert result["ok"] and "keyspace default" in result["warnings"][0]
