# SPDX-License-Identifier: Apache-2.0
"""MODE multi replication stays within its budget of work and memory."""
import threading

import pytest

from cluster import wait_until
from sites import create, meet, outlive_logs

# The budget of one event loop iteration, one more step, and that step's last change.
WORK_MAX = 4096 + 2048 + 128
ARGS = ("--request-timeout", "60s")
SIZES = [30_000, pytest.param(1_000_000, marks=pytest.mark.long)]


def stat(server, name):
    return int(server.info()[name])


def send_members(server, command, keys, count):
    """Sends `count` members in batches of 100, which are spread over the keys."""
    with server.conn(timeout=120) as c:
        for first in range(0, count, 10_000):
            replies = c.pipeline([(command, keys[at // 100 % len(keys)], *range(at, at + 100))
                                  for at in range(first, first + 10_000, 100)])
            assert replies == [100] * 100


def assert_within_budget(cluster):
    for server in cluster:
        assert 0 < stat(server, "multi_work_peak") <= WORK_MAX
        assert stat(server, "multi_entries_dropped") == 0


@pytest.mark.parametrize("count", SIZES)
def test_all_shards_share_one_budget_for_a_backlog(make_cluster, count):
    cluster = make_cluster(2, args=ARGS, partitions=True)
    create(cluster, "m", "SHARDS", 8)
    keys = [f"m:{i}" for i in range(32)]
    cluster.isolate(cluster[1])
    send_members(cluster[1], "SADD", keys, count)
    cluster.heal()
    wait_until(lambda: sum(cluster[0].ask("SCARD", key) for key in keys) == count, 120, every_s=0.2)
    assert_within_budget(cluster)
    assert stat(cluster[0], "multi_buffered_bytes") == 0


@pytest.mark.parametrize("count", [40_000, pytest.param(200_000, marks=pytest.mark.long)])
def test_a_large_entry_is_applied_in_steps_and_shown_whole(make_cluster, count):
    cluster = make_cluster(2, args=ARGS)
    create(cluster, "m")
    with cluster[0].conn(timeout=60) as writer, cluster[1].conn(timeout=60) as reader:
        assert writer("SADD", "m:s", *range(count)) == count
        sizes = [0]
        wait_until(lambda: sizes.append(reader("SCARD", "m:s")) or sizes[-1] > 0, 60, every_s=0.001)
        assert sizes[-1] == count
    assert stat(cluster[1], "multi_entries_split") == 1
    assert_within_budget(cluster)
    cluster[1].kill9()
    cluster.restart(cluster[1])
    cluster.wait_equal_digests("m", 2)


@pytest.mark.long
def test_a_state_transfer_and_tombstone_removal_stay_within_the_budget(make_cluster):
    count = 1_000_000
    cluster = make_cluster(2, args=(*ARGS, "--wal-keep", "1mb"), partitions=True)
    create(cluster, "m")
    cluster.isolate(cluster[1])
    send_members(cluster[1], "SADD", ["m:s"], count)
    outlive_logs([cluster[1]], ["m"])
    cluster.heal()
    wait_until(lambda: cluster[0].ask("SCARD", "m:s") == count, 300, every_s=0.5)
    assert stat(cluster[0], "snapshots_installed") > 0
    send_members(cluster[1], "SREM", ["m:s"], count // 4)
    meet(cluster, ["m"], 120)
    wait_until(lambda: all(stat(server, "tombstones") == 0 for server in cluster), 300, every_s=0.5)
    assert_within_budget(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("keys", [20_000, pytest.param(80_000, marks=pytest.mark.long)])
def test_replicas_at_the_memory_limit_drop_no_entry(make_cluster, keys):
    cluster = make_cluster(3, args=(*ARGS, "--memory", "64mb"))
    create(cluster, "m")
    replies = []

    def write(server):
        with server.conn(timeout=120) as c:
            for first in range(0, keys, 200):
                replies.extend(c.pipeline([("SET", f"m:{server.name}.{n}", "x" * 1000)
                                           for n in range(first, first + 200)]))

    writers = [threading.Thread(target=write, args=(server,)) for server in cluster]
    for writer in writers:
        writer.start()
    for writer in writers:
        writer.join()
    assert replies == ["OK"] * 3 * keys
    meet(cluster, ["m"], 60)
    cluster.wait_equal_digests("m")
    assert_within_budget(cluster)
