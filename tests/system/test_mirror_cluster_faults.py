# SPDX-License-Identifier: Apache-2.0
"""`sennit mirror` with failing leaders, a long distance, a gap in the feed and a failed
switchover."""
import time

import pytest

from cluster import wait_until
from live_migration import Link
from mirror_process import DelayedLink, Mirror, Pusher, dump, fields, run_mirror, shards, wait_equal
from retries import retry_unless

pytestmark = pytest.mark.long


def create(server, shard_count):
    assert server.ask("KEYSPACE", "CREATE", "orders", "MODE", "raft", "SHARDS", shard_count) == "OK"


def test_mirroring_resumes_after_leaders_of_both_sides_are_killed(make_cluster):
    source, target = make_cluster(3), make_cluster(3)
    create(source[0], 3)
    with Mirror(source[0], target[0], "orders") as mirror:
        mirror.wait_for("following the source")
        with Pusher(source, "orders") as pusher:
            for cluster in (source, target) * 3:
                cluster.wait_ready()
                victim = cluster.wait_leader("orders")
                victim.kill9()
                pusher.wait_writes(100)
                cluster.restart(victim)
        wait_equal(source[0], target[0], "orders")
        assert mirror.text.count("snapshot") == 1
    pusher.assert_stored_once(target[0])
    target.wait_equal_digests("orders")


@pytest.mark.parametrize("far_side", ["source", "target"])
def test_a_distant_mirror_keeps_up(make_cluster, far_side):
    a, b = make_cluster(1)[0], make_cluster(1)[0]
    create(a, 2)
    with DelayedLink(a if far_side == "source" else b, 0.08) as link, a.conn() as c, \
            Mirror(*((link, b) if far_side == "source" else (a, link)), "orders") as mirror:
        mirror.wait_for("following the source")
        lags, begin = [], time.monotonic()
        for tick in range(500):
            c.pipeline([("SET", f"orders:{tick % 20}:{i}", f"{tick:200}") for i in range(100)])
            if tick % 10 == 9:
                lags += [shard["lag-ms"] for shard in shards(b, "orders")]
            time.sleep(max(0, begin + tick / 100 - time.monotonic()))
        print(f"{50000 / (time.monotonic() - begin):.0f} writes/s, lag at most {max(lags)} ms")
        wait_equal(a, b, "orders")


def test_an_idle_mirror_records_its_contact_rarely(make_cluster):
    source, target = make_cluster(1), make_cluster(1)
    create(source[0], 1)

    def commit():
        return target.shard_rows(keyspace="orders")[0]["commit"]
    with Mirror(source[0], target[0], "orders") as mirror:
        mirror.wait_for("following the source")
        first, begin = commit(), time.monotonic()
        wait_until(lambda: commit() >= first + 3, 60, "three heartbeats", 0.2)
        assert time.monotonic() - begin > 4


@pytest.mark.parametrize("shard_count", [1, 2])
def test_a_gap_stops_the_mirror_unless_it_may_take_a_new_snapshot(make_cluster, shard_count):
    source = make_cluster(1, args=["--wal-keep", "1mb"])
    a, b = source[0], make_cluster(1)[0]
    create(a, 1)
    assert a.ask("SET", "orders:old", 1) == "OK"
    with Mirror(a, b, "orders") as mirror:
        mirror.wait_for("following the source")
    for row in a.ask("BACKUP", "LIST"):
        assert a.ask("BACKUP", "UNREGISTER", fields(row)["name"]) == 1
    before = dump(b, "orders")
    assert a.ask("DEL", "orders:old") == 1
    if shard_count > 1:
        assert a.ask("KEYSPACE", "ALTER", "orders", "SHARDS", shard_count) == "OK"
    stream, cursor = shards(b, "orders")[0]["cursor"].split()

    def is_gone():
        for i in range(4):
            retry_unless((reply := a.ask("SET", f"orders:{i}", "x" * (1 << 20))) == "OK", reply)
        return str(a.ask("XREAD", "COUNT", 1, "STREAMS", stream, cursor)).startswith("GONE")
    wait_until(is_gone, 180, "the log is truncated", 0.1)
    assert "GONE" in run_mirror(a, b, "orders", code=1)
    assert dump(b, "orders") == before
    with Mirror(a, b, "orders", "--resnapshot"):
        wait_equal(a, b, "orders")
        wait_until(lambda: len(shards(b, "orders")) == shard_count, 60)


def test_a_switchover_that_cannot_finish_makes_the_source_writable_again(make_cluster):
    a, b = make_cluster(1)[0], make_cluster(1)[0]
    create(a, 2)

    def stop_target(data, is_request):
        if is_request and b"MIRROR\r\n$3\r\nyes" in data:
            b.kill9()
    with Link(a) as link:
        link.watch = stop_target
        output = run_mirror(link, b, "orders", "--switch", "--timeout", 2, code=1)
    assert "timed out" in output and "the source is writable again" in output
    assert a.ask("SET", "orders:1", 1) == "OK"
    b.start()
    wait_until(lambda: fields(b.ask("KEYSPACE", "INFO", "orders"))["mirror"] == "yes")
    assert "switched over" in run_mirror(a, b, "orders", "--switch", code=0)
    assert b.ask("INCR", "orders:1") == 2
