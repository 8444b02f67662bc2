# SPDX-License-Identifier: Apache-2.0
"""The write-ahead log of a partitioned server stays short while clients write in MODE multi."""
import pathlib

import pytest

from cluster import wait_until
from releases import level_5
from sites import ARGS, alone, create, gets, meet
from wire import table

# The test writes more than this. A log without a partition stays below 6 files of 64 MiB.
LOG_BYTES_MAX = 8 << 26
VALUE = b"x" * 100_000


def start(make_cluster, env=None):
    cluster = make_cluster(3, args=(*ARGS, "--log-bytes-checkpoint", "32mb"), partitions=True,
                           env=env)
    create(cluster, "m", "SHARDS", 1)
    return cluster


def write_megabytes(server, n):
    with server.conn(timeout=60) as c:
        for _ in range(n):
            assert c.pipeline([("SET", "m:k", VALUE)] * 10) == ["OK"] * 10


def info(server):
    return table(server.ask("KEYSPACE", "INFO", "m"))


def has_short_log(server):
    return sum(f.stat().st_size for f in pathlib.Path(server.data, "wal").iterdir()) < LOG_BYTES_MAX


@pytest.mark.long
@pytest.mark.parametrize("level", ["5", "6"])
def test_uncommitted_entries_survive_without_their_segments(make_cluster, level):
    """At level 5, version 0.4.0 reads the log."""
    cluster = start(make_cluster, {"SENNIT_MAX_FEATURE_LEVEL": level})
    server = cluster.wait_leader()
    wait_until(lambda: server.ask("SET", "k", "committed") == "OK")
    large = bytes(range(256)) * 4000
    with server.conn(timeout=60) as c:
        alone(cluster)
        assert c("SET", "k", large).code == "UNCERTAIN"
    write_megabytes(server, 800)
    wait_until(lambda: has_short_log(server), 60, "the log is trimmed")

    # Of the two servers that run, only the one with the longer log can be elected.
    server.kill9()
    cluster.others(server)[0].kill9()
    cluster.heal()
    if level == "5":
        server.binary = level_5()
    server.start()
    wait_until(lambda: server.ask("GET", "k") == large, 60, "the entry is committed")
    assert server.ask("GET", "m:k") == VALUE
    assert "corrupt" not in server.log_text()


@pytest.mark.long
def test_resharding_that_cannot_finish_keeps_no_log(make_cluster):
    cluster = start(make_cluster)
    for server in cluster:
        assert server.ask("CONFIG", "SET", "transfer-rate", "10kb") == "OK"
    keys = [f"m:{n}" for n in range(100)]
    assert cluster[0].conn().pipeline([("SET", key, VALUE) for key in keys]) == ["OK"] * 100
    meet(cluster, ["m"])
    with cluster[0].conn() as c:
        c.send("KEYSPACE", "ALTER", "m", "SHARDS", 3)
        wait_until(lambda: info(cluster[0]).get("reshard_progress", 0) > 0, 60, "the copy runs")
        alone(cluster)
    for server in cluster:  # Any of them may be the sending replica.
        assert server.ask("CONFIG", "SET", "transfer-rate", 0) == "OK"
        write_megabytes(server, 600)
    wait_until(lambda: all(map(has_short_log, cluster)), 90, "the logs are trimmed")

    cluster.heal()
    wait_until(lambda: all(info(server)["shards"] == 3 for server in cluster), 120, "the cutover")
    meet(cluster, ["m"], 120)
    for server in cluster:
        assert server.conn().pipeline(gets([*keys, "m:k"])) == [VALUE] * 101
