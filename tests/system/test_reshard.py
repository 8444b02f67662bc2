# SPDX-License-Identifier: Apache-2.0
"""Resharding as operators and cluster clients see it: the command line, status and the slot map."""
import json
import re
import subprocess

import pytest
import redis.cluster

import cluster as clusters
from cluster import SENNIT, run, wait_until
from terminal import on_a_terminal
from wire import table, text

SLOW = ("--transfer-rate", "20kb")
KEYS = 2000


def address(server):
    return "--server", f"127.0.0.1:{server.port}"


def fill(server, name):
    with server.conn() as c:
        replies = c.pipeline([("SET", f"{name}:{i}", "v" * 1000) for i in range(KEYS)])
    assert replies == ["OK"] * KEYS


def info(server, name):
    reply = server.ask("KEYSPACE", "INFO", name)
    return table(reply) if isinstance(reply, list) else {}


def start(server, *words):
    """Starts `sennit keyspace`, and returns once the server reports the resharding."""
    process = subprocess.Popen([SENNIT, "keyspace", *words, *address(server)], text=True,
                               stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    wait_until(lambda: "reshard_phase" in info(server, words[1]))
    return process


def remove_rate_limit(cluster):
    for server in cluster.servers:
        if server.is_running:
            assert server.ask("CONFIG", "SET", "transfer-rate", 0) == "OK"


@pytest.mark.parametrize("words,source", [
    (("alter", "shop", "SHARDS", "3"), "shop"),
    (("create", "shop", "MODE", "raft", "ADOPT", "SHARDS", "3"), "default")],
    ids=["alter", "adopt"])
def test_every_view_shows_the_progress_until_a_cancellation(make_cluster, words, source):
    server = make_cluster(1, args=SLOW, http=True)[0]
    if source == "shop":
        assert server.ask("KEYSPACE", "CREATE", "shop", "MODE", "raft") == "OK"
    fill(server, "shop")
    process = start(server, *words)

    status = run("status", *address(server)).stdout
    assert re.search(r"resharding shop into 3 new shards: \d+ % copied", status), status
    printed = run("keyspace", "info", "shop", *address(server)).stdout
    assert re.search(r"reshard_phase +copying", printed), printed
    shown = wait_until(lambda: json.loads(server.http_get("/api/status")[2])["resharding"])
    assert (shown["keyspace"], shown["source"], shown["shards"], shown["phase"]) == \
        ("shop", source, 3, "copying")
    assert 'sennit_reshard_attempt{keyspace="shop"} 1' in text(server.http_get("/metrics")[2])

    assert run("keyspace", "cancel", "shop", *address(server)).stdout == "OK\n"
    output, errors = process.communicate(timeout=20)
    assert (process.returncode, output) == (1, "") and "no keys were moved" in errors
    assert "resharding" not in run("status", *address(server)).stdout
    wait_until(lambda: json.loads(server.http_get("/api/status")[2])["resharding"] is None)
    assert "sennit_reshard_attempt{" not in text(server.http_get("/metrics")[2])
    assert server.ask("DBSIZE") == KEYS


def test_a_terminal_shows_the_progress_beyond_the_timeout_of_the_command(make_cluster):
    server = make_cluster(1, args=("--transfer-rate", "600kb", "--request-timeout", "400ms"))[0]
    fill(server, "key")
    output, code = on_a_terminal("keyspace", "alter", "default", "SHARDS", 2, *address(server))
    assert code == 0 and output.endswith("OK\r\n"), output
    assert len(set(re.findall(r"\] (\d+) % copied", output))) > 1, output
    assert info(server, "default")["shards"] == 2 and server.ask("DBSIZE") == KEYS


@pytest.mark.long
def test_the_command_waits_at_another_server_when_its_server_fails(make_cluster):
    cluster = make_cluster(3, args=SLOW)
    follower = cluster.followers()[0]
    fill(follower, "key")
    process = start(follower, "alter", "default", "SHARDS", "2")
    follower.kill9()
    remove_rate_limit(cluster)
    assert process.communicate(timeout=60) == ("OK\n", "") and process.returncode == 0
    assert info(cluster.any_running(), "default")["shards"] == 2


def test_scripts_with_keys_in_several_slots_need_a_confirmation(make_cluster):
    server = make_cluster(1)[0]
    alter = ("keyspace", "alter", "default", *address(server), "SHARDS")
    assert server.ask("EVAL", "return 1", 2, "{a}1", "{a}2") == 1
    assert run(*alter, 2).stderr == ""
    assert run(*alter, 1).returncode == 0
    assert server.ask("EVAL", "return 1", 2, "a", "b") == 1

    output, code = on_a_terminal(*alter, 4, typed="n\n")
    assert code == 1 and "1 script or blocking command" in output and "CROSSSLOT" in output
    assert info(server, "default")["shards"] == 1
    assert on_a_terminal(*alter, 4, typed="y\n")[1] == 0
    in_a_script = run(*alter, 2)
    assert in_a_script.stdout == "OK\n" and "hash tags" in in_a_script.stderr


@pytest.mark.parametrize("words", [("SHARDS",), ("SHARDS", "0"), ("SHARDS", "many")])
def test_the_server_explains_a_wrong_number_of_shards(one, words):
    done = run("keyspace", "alter", "default", "READ", "any", *words, *address(one[0]))
    assert done.returncode == 1 and "SHARDS" in done.stderr, done


# ---- the slot map ----

def masters(server):
    """Returns the port of the master of each range in CLUSTER SLOTS."""
    return [master[1] for _, _, master, *_ in server.ask("CLUSTER", "SLOTS")]


def leaders(cluster):
    ports = {s.name: s.port for s in cluster.servers}
    return [ports[text(row["name"])] for row in cluster.shard_rows(keyspace="default")
            if text(row["role"]) == "leader"]


def forwarded(cluster):
    return sum(int(s.info()["forwarded_requests"]) for s in cluster.servers)


def scan(server):
    with server.redis() as client:
        return list(client.scan_iter(count=7))


def check_that_masters_report_each_key_once(servers, keys):
    assert sorted(key for s in servers for key in s.ask("KEYS", "*")) == sorted(keys)
    assert sorted(key for s in servers for key in scan(s)) == sorted(keys)
    assert sum(s.ask("DBSIZE") for s in servers) == len(keys)


@pytest.mark.slow
@pytest.mark.parametrize("shards", [6, pytest.param(2, marks=pytest.mark.long)])
def test_cluster_clients_reach_each_leader_directly(shards):
    """With two shards, one of the three masters has no slots."""
    keys = [b"key%d" % i for i in range(300)]
    with clusters.Cluster(3, args=["--present", "cluster"]) as cluster:
        assert run("keyspace", "alter", "default", "SHARDS", shards,
                   *address(cluster[0])).returncode == 0
        wait_until(lambda: all(masters(s) == leaders(cluster) for s in cluster.servers), 40)
        assert len(masters(cluster[0])) == shards and len(set(leaders(cluster))) == min(shards, 3)

        client = redis.cluster.RedisCluster("127.0.0.1", cluster[0].port)
        before = forwarded(cluster)
        assert all(client.set(key, key) and client.get(key) == key for key in keys)
        assert forwarded(cluster) == before
        client.close()
        check_that_masters_report_each_key_once(cluster.servers, keys)

        lost = next(s for s in cluster.servers if s.port == leaders(cluster)[0])
        lost.kill9()
        others = cluster.others(lost)
        wait_until(lambda: lost.port not in masters(others[0])
                   and masters(others[0]) == masters(others[1]))
        check_that_masters_report_each_key_once(others, keys)


def test_one_master_has_all_slots_unless_the_servers_present_a_cluster(make_cluster):
    cluster = make_cluster(3)
    assert cluster[0].ask("KEYSPACE", "ALTER", "default", "SHARDS", 6) == "OK"
    client = redis.cluster.RedisCluster("127.0.0.1", cluster[0].port)
    assert all(client.set(f"key{i}", i) for i in range(100))
    assert len(client.get_primaries()) == 1
    assert client.dbsize(target_nodes=client.PRIMARIES) == 100
    client.close()
