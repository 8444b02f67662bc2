# SPDX-License-Identifier: Apache-2.0
"""30 servers with 600 shards: idle cost, a rolling restart, a lost server and a lost zone.

The simulator's scale plans measure larger clusters. Run this file with -s to see the figures."""
import collections
import time

import pytest

from cluster import SENNIT, wait_until
from load import Load
from releases import level_3

SERVERS, ZONES, SHARDS = 30, 6, 600
REPLACE_AFTER_S = 20
WITHIN_S = 240


def running(cluster):
    return [s for s in cluster if s.is_running]


def is_whole(cluster):
    """Returns whether every shard has a leader, and all its voters on running servers."""
    shards = collections.defaultdict(list)
    stopped = {s.name for s in cluster if not s.is_running}
    for row in cluster.shard_rows():
        # A lost server remains a member, and so a learner of the meta shard.
        if row["keyspace"] != "(meta)" or row["name"] not in stopped:
            shards[row["shard"]].append(row)
    return all(cluster.is_whole([{**row, "own": True} for row in rows])
               for rows in shards.values())


def wait_whole(cluster):
    wait_until(lambda: is_whole(cluster), WITHIN_S, "every shard has all its voters", 0.5)


def start(make_cluster, n_servers, n_shards, binary_of=lambda _: SENNIT):
    cluster = make_cluster(0, args=["--replace-after", f"{REPLACE_AFTER_S}s", "--memory", "256mb"])
    for i in range(n_servers):
        cluster.binary = binary_of(i)
        cluster.add(zone=f"z{i % ZONES}")
    wait_whole(cluster)
    with cluster[0].conn(timeout=WITHIN_S) as c:
        assert c("KEYSPACE", "CREATE", "k", "MODE", "raft", "SHARDS", n_shards) == "OK"
    wait_whole(cluster)
    return cluster


def is_idle(server):
    info = server.info()
    held = int(info["shards_led"]) + int(info["shards_followed"])
    return int(info["shards_silent"]) >= held - 1


def measure_idle(cluster, seconds=10):
    def iterations():
        return [int(s.info()["loop_turns"]) for s in cluster]

    wait_until(lambda: all(map(is_idle, cluster)), WITHIN_S, "all shards are idle", 1)
    before, cpu_s = iterations(), [s.cpu_s() for s in cluster]
    time.sleep(seconds)
    shares = [(s.cpu_s() - was) / seconds for s, was in zip(cluster, cpu_s)]
    most = max(now - was for now, was in zip(iterations(), before)) / seconds
    memory = max(int(s.info()["used_memory"]) for s in cluster)
    print(f"idle: {100 * sum(shares) / len(shares):.1f} % of a core on average, at most "
          f"{100 * max(shares):.1f} %, {most:.0f} iterations/s and {memory >> 10} KB")
    assert most < 100 + 15 * len(cluster)
    assert memory < 16 << 20


def restart_by_zone(cluster):
    for zone in range(ZONES):
        servers = cluster.servers[zone::ZONES]
        for s in servers:
            s.process.terminate()
        for s in servers:
            assert s.process.wait(60) == 0
            s.start()
        for s in servers:
            wait_until(lambda s=s: s.ask("PING") == "PONG", WITHIN_S, f"{s.name} serves")
        wait_whole(cluster)


def lose(cluster, servers, load):
    """Kills the servers, and waits until their replicas have been rebuilt elsewhere."""
    began = time.monotonic()
    for s in servers:
        s.kill9()
    load.wait_acked(200, WITHIN_S)
    wait_whole(cluster)
    print(f"{len(servers)} lost: rebuilt {time.monotonic() - began - REPLACE_AFTER_S:.1f} s "
          "after replace-after")
    assert not {row["name"] for row in cluster.shard_rows(keyspace="k")} & {s.name for s in servers}


def restart_and_lose_servers(cluster):
    with Load(cluster.servers, threads=3, prefix="k:w", pause_s=0.05, batch=4) as load:
        load.wait_acked(200, WITHIN_S)
        began = time.monotonic()
        restart_by_zone(cluster)
        print(f"rolling restart: {time.monotonic() - began:.1f} s; errors: {load.errors}")
        lose(cluster, [cluster[1]], load)
        lose(cluster, [s for s in running(cluster) if s.zone == cluster[0].zone], load)
    load.check(cluster.any_running())
    zone_of = {s.name: s.zone for s in cluster}
    rows = cluster.shard_rows(keyspace="k")
    assert len({(row["shard"], zone_of[row["name"]]) for row in rows}) == len(rows)


@pytest.mark.long
def test_30_servers_with_600_shards(make_cluster):
    cluster = start(make_cluster, SERVERS, SHARDS)
    replicas = collections.Counter(row["name"] for row in cluster.shard_rows(keyspace="k"))
    assert len(replicas) == SERVERS and max(replicas.values()) - min(replicas.values()) <= 2
    measure_idle(cluster)
    restart_and_lose_servers(cluster)


@pytest.mark.long
def test_every_second_server_runs_the_previous_release(make_cluster):
    old = level_3()
    cluster = start(make_cluster, 2 * ZONES, 60, lambda i: old if (i + i // ZONES) % 2 == 0
                    else SENNIT)
    wait_until(lambda: all(map(is_idle, cluster)), WITHIN_S, "all shards are idle", 1)
    restart_and_lose_servers(cluster)
