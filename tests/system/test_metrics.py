# SPDX-License-Identifier: Apache-2.0
"""GET /metrics and INFO keyspace report the right values after known traffic."""
import collections
import os
import re
import subprocess
import time

import pytest

from cluster import Cluster, run, wait_until
from load import seconds_until_write
from wire import table

MODES = ["raft", "primary", "multi", "paxos"]
REQUESTS = "sennit_request_duration_seconds"
SAMPLE = re.compile(r"(\w+)(?:\{(.*)\})? (\S+)")
LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


class Metrics:
    """One scrape of a server."""

    def __init__(self, server):
        response = server.http_get("/metrics")
        assert response.status == 200
        self.text = response.text
        self.samples = collections.defaultdict(list)
        for line in self.text.splitlines():
            if not line.startswith("#"):
                name, labels, value = SAMPLE.fullmatch(line).groups()
                self.samples[name].append((dict(LABEL.findall(labels or "")), float(value)))

    def values(self, name, **labels):
        return [value for has, value in self.samples[name] if labels.items() <= has.items()]

    def __call__(self, name, **labels):
        """Returns the value of the only sample with these labels."""
        (value,) = self.values(name, **labels)
        return value

    def requests(self, keyspace):
        """Returns the numbers of reads and writes."""
        return tuple(self(f"{REQUESTS}_count", keyspace=keyspace, kind=kind)
                     for kind in ("read", "write"))

    def check_with_promtool(self):
        done = subprocess.run(["promtool", "check", "metrics"], input=self.text, text=True,
                              capture_output=True)
        assert (done.returncode, done.stdout + done.stderr) == (0, "")


def total(servers, name, **labels):
    return sum(Metrics(s)(name, **labels) for s in servers)


def create(cluster, name, *options):
    assert cluster[0].ask("KEYSPACE", "CREATE", name, *options) == "OK"
    for s in cluster.servers:
        wait_until(lambda: table(s.ask("KEYSPACE", "INFO", name))["unsettled"] == 0)


def keyspace_line(server):
    """Returns keys, expires and avg_ttl of database 0."""
    return tuple(int(x) for x in re.findall(r"=(\d+)", server.info().get("db0", "=0=0=0")))


@pytest.fixture(scope="module")
def modes():
    """Three servers, with a keyspace of four shards that is named after each mode."""
    with Cluster(3, http=True) as cluster:
        for mode in MODES:
            create(cluster, mode, "MODE", mode, "SHARDS", 4)
        cluster.wait_ready()
        yield cluster


@pytest.mark.parametrize("mode", MODES)
def test_requests_errors_and_lookups_are_counted_once(modes, mode):
    """The 40 keys reach every shard, so some requests are forwarded and some are local."""
    keys = [f"{mode}:{i}" for i in range(40)]
    before = Metrics(modes[1])
    assert before.requests(mode) == (0, 0)
    assert set(before.values("sennit_errors_total", keyspace=mode)) == {0}
    assert before("sennit_errors_total", keyspace=mode, code="NOQUORUM") == 0

    with modes[1].conn() as c:
        assert c.pipeline([("SET", k, "text") for k in keys]) == ["OK"] * 40
        assert c.pipeline([("GET", k) for k in keys]) == [b"text"] * 40
        assert c("GET", f"{mode}:absent") is None
        hits, misses = (total(modes.servers, "sennit_lookups_total", keyspace=mode, result=r)
                        for r in ("hit", "miss"))
        # MODE paxos evaluates a read again if the replicas disagree.
        assert (hits, misses) == (40, 1) or (mode == "paxos" and hits >= 40 and misses >= 1)
        assert all(r.code == "ERR" for r in c.pipeline([("INCR", k) for k in keys[:8]]))
        assert all(r.code == "WRONGTYPE" for r in c.pipeline([("LLEN", k) for k in keys[:5]]))
        assert c.transaction(("GET", keys[0]), ("SET", keys[0], "x")) == [b"text", "OK"]
        assert c.transaction(("GET", keys[1]), ("GET", keys[1])) == [b"text"] * 2
        assert c("EVAL", "return redis.call('SET', KEYS[1], 'y')", 1, keys[2]) == "OK"
        assert c("EVAL_RO", "return redis.error_reply('MINE no')", 1, keys[2]).code == "MINE"
        assert c("PING") == "PONG"

    after = Metrics(modes[1])
    assert after.requests(mode) == (41 + 5 + 1 + 1, 40 + 8 + 1 + 1)
    assert after(f"{REQUESTS}_sum", keyspace=mode, kind="write") > 0
    assert {labels["code"]: n for labels, n in after.samples["sennit_errors_total"]
            if n and labels["keyspace"] == mode} == {"ERR": 8, "WRONGTYPE": 5, "(other)": 1}
    assert Metrics(modes[0]).requests(mode) == (0, 0)
    wait_until(lambda: total(modes.servers, "sennit_keys", keyspace=mode) == 40)
    after.check_with_promtool()


def test_cross_shard_requests_count_once(modes):
    create(modes, "wide", "MODE", "raft", "SHARDS", 4)
    keys = [f"wide:{i}" for i in range(20)]
    with modes[2].conn() as c:
        assert c("MSET", *(x for k in keys for x in (k, "v"))) == "OK"
        assert c("MGET", *keys) == [b"v"] * 20
        assert c.transaction(*(("DEL", k) for k in keys)) == [1] * 20
        # INFO makes the transaction run in several steps.
        assert c.transaction(("SET", keys[0], "v"), ("INFO", "cpu"))[0] == "OK"
    metrics = Metrics(modes[2])
    assert metrics.requests("wide") == (1, 3)
    assert metrics("sennit_transactions_total") >= 2


def test_blocked_time_is_not_request_time(modes):
    create(modes, "queue", "MODE", "raft")
    server = modes[0]
    with server.conn() as waiter, server.conn() as locker:
        assert waiter("BLPOP", "queue:list", "0.3") is None
        assert Metrics(server)(f"{REQUESTS}_sum", keyspace="queue", kind="write") < 0.3
        began = time.monotonic()
        assert modes[1].ask("LOCK", "ACQUIRE", "queue:lock", 60000) is not None
        waiter.send("BLPOP", "queue:list", 0)
        assert locker("LOCK", "ACQUIRE", "queue:lock", 1000, "WAIT", 300) is None
        blocked_s = time.monotonic() - began
        assert modes[1].ask("RPUSH", "queue:list", "x") == 1
        assert waiter.read() == [b"queue:list", b"x"]
        elapsed_s = time.monotonic() - began
    metrics = Metrics(server)
    assert metrics.requests("queue") == (0, 2)
    assert metrics(f"{REQUESTS}_sum", keyspace="queue", kind="write") < elapsed_s - blocked_s / 2
    wait_until(lambda: total(modes.servers, "sennit_locks_held") == 1)


@pytest.mark.parametrize("mode", MODES)
def test_expires_follows_every_kind_of_write(modes, mode):
    base = keyspace_line(modes[0])[0]

    def key(name):
        return f"{mode}:ttl:{name}"

    def expect(keys, expires):
        for s in modes.servers:
            wait_until(lambda: keyspace_line(s)[:2] == (base + keys, expires),
                       what=f"{s.name} has {keys} keys and {expires} TTLs")

    with modes[0].conn() as c:
        c.pipeline([("SET", key(i), "v", "EX", 1000) for i in range(6)])
        c.pipeline([("HSET", key("hash"), "f", "v"), ("EXPIRE", key("hash"), 3000),
                    ("INCR", key("counter")), ("EXPIRE", key("counter"), 3000),
                    ("SADD", key("set"), "a", "b"), ("SREM", key("set"), "a")])
        expect(9, 8)
        assert 1_400_000 < keyspace_line(modes[1])[2] <= 1_501_000
        c.pipeline([("SET", key(0), "w"), ("PERSIST", key(1)), ("DEL", key(2)),
                    ("EXPIRE", key(3), 2000), ("HSET", key("hash"), "g", "v"),
                    ("INCR", key("counter"))])
        expect(8, 5)
        c.pipeline([("DEL", key(k)) for k in (0, 1, 3, 4, 5, "hash", "counter", "set")])
        expect(0, 0)


def test_resetstat_resets_info_but_not_the_metrics(modes):
    server = modes[0]
    assert server.ask("SET", "a", "1") == "OK" and server.ask("NOSUCH").code == "ERR"
    before = Metrics(server)
    assert before("sennit_errors_total", keyspace="(none)", code="ERR") >= 1
    assert server.ask("CONFIG", "RESETSTAT") == "OK"
    info = server.info()
    assert (info["total_commands_processed"], info["keyspace_hits"]) == ("1", "0")
    after = Metrics(server)
    for name, samples in before.samples.items():
        if name.endswith(("_total", "_count")):
            for labels, value in samples:
                assert after(name, **labels) >= value, (name, labels)
    assert server.ask("DEL", "a") == 1


def test_server_figures(modes):
    server = modes[0]
    wait_until(lambda: len(Metrics(server).values("sennit_peer_round_trip_seconds")) == 2)
    wait_until(lambda: Metrics(server)("sennit_wal_bytes"))  # The first measurement has no log yet.
    assert server.ask("AUTH", "nobody", "wrong").code == "WRONGPASS"
    metrics, info = Metrics(server), server.info()
    disk = os.statvfs(modes.directory)
    assert metrics("sennit_disk_size_bytes") == disk.f_blocks * disk.f_frsize
    assert int(info["disk_size_bytes"]) == metrics("sennit_disk_size_bytes")
    for name in "disk_free", "wal", "store":
        assert 0 < metrics(f"sennit_{name}_bytes") <= metrics("sennit_disk_size_bytes")
    assert metrics("sennit_build_info", version=info["sennit_version"], level="6") == 1
    assert metrics("sennit_clients_rejected_total", reason="auth") == 1
    assert 0 < metrics("process_open_fds") < metrics("process_max_fds")
    assert 0 < metrics("process_resident_memory_bytes") < metrics("process_virtual_memory_bytes")
    assert 0 < metrics("process_cpu_seconds_total") <= server.cpu_s() + 0.1
    started = time.time() - int(info["uptime_in_seconds"])
    assert abs(metrics("process_start_time_seconds") - started) < 30
    for name in "wal_sync", "checkpoint", "event_loop":
        histogram = f"sennit_{name}_duration_seconds"
        buckets = metrics.values(f"{histogram}_bucket")
        assert len(buckets) == 19 and buckets == sorted(buckets)
        assert buckets[-1] == metrics(f"{histogram}_count") > 0


def test_a_server_fails(modes):
    """This test runs last in the shared cluster, because it kills a server."""
    first, *rest = modes.servers
    for mode in MODES:
        first.redis().mset({f"{mode}:{{down}}{i}": "v" for i in range(3)})
        modes.wait_equal_digests(mode)
    keys = {mode: total(modes.servers, "sennit_keys", keyspace=mode) for mode in MODES}
    before = Metrics(rest[0])
    elections = total(rest, "sennit_elections_total", keyspace="raft")
    assert before("sennit_failures_tolerated", keyspace="raft") == 1
    assert before("sennit_multi_lag_seconds", keyspace="multi", **{"from": first.name}) == 0
    wait_until(lambda: any(r["name"] == first.name and r["role"] == "leader"
                           for r in modes.shard_rows(first, "raft")))

    first.kill9()
    wait_until(lambda: total(rest, "sennit_peer_up", peer=first.name) == 0)
    wait_until(lambda: Metrics(rest[0])("sennit_leader_changes_total", keyspace="raft") >
               before("sennit_leader_changes_total", keyspace="raft"))
    for mode in MODES:
        wait_until(lambda: total(rest, "sennit_keys", keyspace=mode) == keys[mode], what=mode)
    assert total(rest, "sennit_elections_total", keyspace="raft") > elections
    assert total(rest, "sennit_elections_total", keyspace="multi") == 0
    after = Metrics(rest[0])
    assert after.values("sennit_peer_round_trip_seconds", peer=first.name) == []
    assert after("sennit_multi_lag_seconds", keyspace="multi", **{"from": first.name}) > 0
    wait_until(lambda: Metrics(rest[0])("sennit_failures_tolerated", keyspace="raft") == 0)

    rest[1].kill9()
    wait_until(lambda: Metrics(rest[0])("sennit_shards_leaderless", keyspace="raft") == 4)
    refusal = rest[0].ask("SET", "raft:a", "v")
    last = Metrics(rest[0])
    assert last("sennit_errors_total", keyspace="raft", code=refusal.code) == 1
    assert {mode: last("sennit_keys", keyspace=mode) for mode in MODES} == keys


def test_expires_and_the_backup_time_survive_a_restart(make_cluster, tmp_path):
    cluster = make_cluster(1, http=True)
    server = cluster[0]
    name = "backup_last_success_timestamp_seconds"
    assert name not in server.info() and Metrics(server).values(f"sennit_{name}") == []
    with server.conn() as c:
        c.pipeline([("SET", f"k{i}", "v", "EX", 1000) for i in range(5000)] + [("SET", "a", "v")])
        assert c("SET", "brief", "v", "PX", 1) == "OK"
    wait_until(lambda: Metrics(server)("sennit_removed_keys_total", keyspace="default",
                                       reason="expired") == 1)
    began = int(time.time())
    done = run("backup", str(tmp_path / "backup"), "--server", f"127.0.0.1:{server.port}")
    assert done.returncode == 0, done.stderr
    backed_up = Metrics(server)(f"sennit_{name}")
    assert began - 1 <= backed_up <= time.time() + 1
    # These writes are only in the log. The digest waits for the job that saves the time.
    cluster.wait_equal_digests()
    with server.conn() as c:
        c.pipeline([("PERSIST", "k0"), ("DEL", "k1"), ("SET", "k1", "v"), ("EXPIRE", "a", 1000)])
    server.kill9()
    cluster.restart(server)
    wait_until(lambda: keyspace_line(server)[:2] == (5001, 4999))
    assert 900_000 < keyspace_line(server)[2] <= 1_001_000
    assert int(server.info()[name]) == backed_up


@pytest.mark.long
def test_keyspaces_beyond_200_share_a_label(make_cluster):
    server = make_cluster(1, http=True)[0]

    def labels(metrics):
        return {labels["keyspace"] for labels, _ in metrics.samples["sennit_keys"]}

    with server.conn() as c:
        for i in range(1, 203):
            assert c("KEYSPACE", "CREATE", f"k{i}", "MODE", "raft") == "OK"
        assert c.pipeline([("SET", f"k{i}:a", "v") for i in range(1, 203)]) == ["OK"] * 202
        metrics = Metrics(server)
        assert labels(metrics) == {"default", "(other)", *(f"k{i}" for i in range(1, 200))}
        assert all(metrics.requests(f"k{i}") == (0, 1) for i in range(1, 200))
        assert metrics.requests("(other)") == (0, 3)
        assert metrics("sennit_keys", keyspace="(other)") == 3
        metrics.check_with_promtool()

        # The counters of (other) must not fall when a member is dropped or gets a label.
        assert c("GET", "k1:a") == b"v"
        for name in "k202", "k1":
            assert c("KEYSPACE", "DROP", name) == "OK"
        metrics = Metrics(server)
        assert labels(metrics) == {"default", "(other)", *(f"k{i}" for i in range(2, 201))}
        assert metrics.requests("(other)") == (0, 3)
        assert metrics("sennit_keys", keyspace="(other)") == 1
        assert server.info()["keyspace_hits"] == "1"


@pytest.mark.long
def test_conflicts_and_discarded_writes(make_cluster):
    cluster = make_cluster(3, partitions=True, http=True)
    create(cluster, "p", "MODE", "primary", "ACK", "async")
    create(cluster, "m", "MODE", "multi", "CONFLICT", "lww")
    cluster.wait_ready()
    primary = cluster.wait_leader("p")
    rest = cluster.others(primary)
    cluster.isolate(primary)
    with primary.conn() as c:
        assert c.pipeline([("SET", f"p:{i}", "v") for i in range(7)]) == ["OK"] * 7
        assert c("SET", "m:a", "one") == "OK"
    assert rest[0].ask("SET", "m:a", "two") == "OK"
    cluster.wait_leader("p", rest[0], other_than=primary)
    seconds_until_write(rest[0], "p:after")
    cluster.heal()
    wait_until(lambda: Metrics(primary)("sennit_discarded_writes_total", keyspace="p") == 7)
    wait_until(lambda: Metrics(primary)("sennit_conflicts_total", keyspace="m") == 1)
    assert total(rest, "sennit_discarded_writes_total", keyspace="p") == 0
