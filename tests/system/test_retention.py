# SPDX-License-Identifier: Apache-2.0
"""Registered backups and standbys: their reports, the retention of their log, and their status."""
import json
import time

import pytest

from cluster import is_retryable, run, wait_until
from feed_reader import Model, Stream, checked, read_keys
from remedies import remedied
from test_feed import code_of, create, fill, tail
from test_feed_failures import SHORT_LOG, catch_up, first_index, overwrite
from test_full import small_disk  # noqa: F401 (a fixture)
from wire import Error, table, text

NAME = 'a"<b>\\ß'
PROBLEM = b"<script>\x1b[2J\nno\xff space"


def now_ms():
    return int(time.time() * 1000)


def jobs(server):
    rows = [table(row) for row in server.ask("BACKUP", "LIST")]
    return {text(row["name"]): row for row in rows}


def status_of(server):
    return json.loads(run("status", "--json", "--server", f"127.0.0.1:{server.port}").stdout)


def index_of(stream):
    return int(stream.cursor.split("-")[1])


def restart(cluster, server):
    server.kill9()
    cluster.restart(server)
    cluster.wait_ready()


def write_noise(cluster, megabytes):
    """Writes to the keyspace `default`, in batches of 2 MB."""
    with cluster.any_running().conn(timeout=60) as c:
        for _ in range(megabytes // 2):
            fill(c, "noise", 20, 100_000)


# ---- reports ----

def test_reports_reach_every_server_and_survive_restarts(make_cluster):
    cluster = make_cluster(3)
    a, b, c = cluster.servers
    first = now_ms()
    assert b.ask("BACKUP", "REPORT", "job", "backup", 0) == "OK"
    assert jobs(b)["job"]["state"] == b"starting"
    assert b.ask("BACKUP", "REPORT", "job", "backup", first) == "OK"
    cluster.wait_metadata()

    tracking = a.conn(resp=3)
    assert tracking("CLIENT", "TRACKING", "ON") == "OK" and tracking("GET", "k") is None
    [catalog] = a.ask("KEYSPACE", "FEED", "*")
    cursor = tail(a.conn(), catalog).cursor
    assert b.ask("BACKUP", "REPORT", "job", "backup", first + 1) == "OK"
    wait_until(lambda: all(jobs(s)["job"]["time_ms"] == first + 1 for s in cluster.servers))
    assert a.ask("XREAD", "STREAMS", catalog, cursor) is None
    assert a.ask("BACKUP", "REPORT", "other", "standby", first) == "OK"
    tracking.send("PING")
    assert tracking.read() == "PONG"

    for server in cluster.servers:
        server.kill9()
    for server in cluster.servers:
        server.start()
    cluster.wait_ready()
    wait_until(lambda: list(jobs(c)) == ["job", "other"])
    assert jobs(c)["job"]["time_ms"] == first
    assert [c.ask("BACKUP", "UNREGISTER", "job") for _ in range(2)] == [1, 0]
    wait_until(lambda: all(list(jobs(s)) == ["other"] for s in cluster.servers))


def test_bad_reports_are_refused_and_the_number_is_limited(make_cluster):
    server = make_cluster(1)[0]
    c = server.conn()
    for args, word in [(("", "backup", 0), "name"), (("a\nb", "backup", 0), "name"),
                       (("n" * 256, "backup", 0), "name"), (("a", "other", 0), "kind"),
                       (("a", "backup", -1), "time"), (("a", "backup", "soon"), "time"),
                       (("a", "backup", now_ms() * 1000), "time"),
                       (("a", "backup", 0, "x", "y", "z"), "arguments")]:
        reply = c("BACKUP", "REPORT", *args)
        assert isinstance(reply, Error) and word in reply, args
    assert jobs(server) == {}

    for i in range(16):
        assert c("BACKUP", "REPORT", i, "standby", 0, "p" * 1000) == "OK"
    assert "at most 16" in c("BACKUP", "REPORT", "more", "backup", 0)
    assert jobs(server)["0"]["problem"] == b"p" * 255

    assert c("ACL", "SETUSER", "job", "on", ">pw", "~one:*", "+backup|report") == "OK"
    assert c("AUTH", "job", "pw") == "OK"
    assert c("BACKUP", "REPORT", 0, "standby", now_ms()) == "OK"
    assert code_of(c("BACKUP", "UNREGISTER", 0)) == "NOPERM"


# ---- status ----

def test_a_difference_lasts_until_the_next_verification_succeeds(make_cluster):
    cluster = make_cluster(1, http=True)
    server, cut = cluster[0], now_ms() - 3000

    def report(*options, time_ms=cut):
        assert server.ask("BACKUP", "REPORT", "far", "standby", time_ms, "", "", *options) == "OK"
        return list(pick(status_of(server)))

    def pick(document):
        job, = document["backups"]
        return map(job.get, ("state", "problem", "except", "verified_ms", "verification_overdue"))

    def metric(name):
        prefix = f'sennit_backup_{name}{{name="far",kind="standby"}} '
        return int(server.http_get("/metrics").text.partition(prefix)[2].split()[0])
    assert report("VERIFY-EVERY", 3600_000, "VERIFIED", cut) == ["running", None, None, cut, False]
    assert metric("verified_timestamp_seconds") == cut // 1000
    failing = ["failing", "3 keys differ", None, cut, False]
    assert report("DIFFERENCE", "3 keys differ") == failing
    server.kill9()
    cluster.restart(server)
    assert report() == report("VERIFIED", cut) == failing
    wait_until(lambda: list(pick(json.loads(server.http_get("/api/status").text))) == failing)
    assert metric("has_difference") == 1
    assert report("VERIFIED", cut + 1, "EXCEPT", "writes at s3")[:3] == ["running", None,
                                                                         "writes at s3"]
    assert (metric("has_difference"), metric("has_warning")) == (0, 1)
    assert "standby 'far' may lack writes at s3;" in "".join(status_of(server)["attention"])
    assert [report()[2], report(time_ms=cut + 5)[2]] == ["writes at s3", None]
    wait_until(lambda: report("VERIFY-EVERY", 1)[4])
    assert metric("verification_overdue") == 1
    assert any("overdue for verification" in line for line in status_of(server)["attention"])
    assert report("VERIFY-EVERY", 0)[4] is False
    for option in ("VERIFIED", "soon"), ("VERIFY-EVERY", -1), ("DIFFERENCE", ""), ("OTHER", 1):
        assert "invalid option" in server.ask("BACKUP", "REPORT", "far", "standby", 0, "", "",
                                              *option)


def test_status_shows_times_and_problems_as_text(make_cluster):
    server = make_cluster(1, http=True)[0]
    cut = now_ms() - 3000
    assert server.ask("BACKUP", "REPORT", NAME, "backup", cut, PROBLEM) == "OK"
    assert server.ask("BACKUP", "REPORT", "far", "standby", cut, "", "a gap") == "OK"

    for document in (status_of(server), json.loads(server.http_get("/api/status").text)):
        backup, standby = document["backups"]
        assert (backup["name"], backup["state"], backup["time_ms"]) == (NAME, "failing", cut)
        assert backup["problem"] == "<script>\x1b[2J\nno\\xff space"
        assert standby["state"] == "running" and standby["lag_ms"] >= 2000
        assert (backup["warning"], standby["warning"]) == (None, "a gap")
    screen = run("status", "--server", f"127.0.0.1:{server.port}").stdout
    assert time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(cut // 1000)) in screen
    assert "\x1b" not in screen and "\\x1b[2J" in screen
    assert "standby 'far' warns: a gap" in screen
    metrics = server.http_get("/metrics").text
    labels = '{name="a\\"<b>\\\\ß",kind="backup"}'
    assert f"sennit_backup_restorable_timestamp_seconds{labels} {cut // 1000}\n" in metrics
    assert f"sennit_backup_has_problem{labels} 1\n" in metrics
    assert 'sennit_backup_has_warning{name="far",kind="standby"} 1\n' in metrics
    assert 'sennit_standby_lag_seconds{name="far",kind="standby"} ' in metrics

    assert not any("retains" in line for line in status_of(server)["attention"])
    fill(server.conn(), "key", 9, 100_000)
    assert server.ask("CONFIG", "SET", "wal-keep-max", "1mb") == "OK"
    wait_until(lambda: any("retains" in line for line in status_of(server)["attention"]))


@pytest.mark.long
def test_a_job_that_no_longer_reports_is_stopped(make_cluster):
    server = make_cluster(1)[0]
    assert server.ask("BACKUP", "REPORT", "far", "standby", now_ms()) == "OK"
    wait_until(lambda: jobs(server)["far"]["state"] == b"stopped", 40, every_s=0.5)
    assert jobs(server)["far"]["lag_ms"] >= 20_000
    assert "has not reported" in "".join(status_of(server)["attention"])


# ---- retention ----

@pytest.mark.slow
def test_the_log_is_retained_across_a_restart_up_to_the_limit(make_cluster):
    cluster = make_cluster(1, args=SHORT_LOG)
    server = cluster[0]
    keyspace, name = create(cluster)
    assert server.ask("BACKUP", "REPORT", "job", "backup", 0) == "OK"
    stream = tail(server.conn(), name)
    start = stream.cursor
    overwrite(server.conn(), keyspace, 10)
    write_noise(cluster, 140)
    restart(cluster, server)
    write_noise(cluster, 4)
    stream.c = c = server.conn(timeout=60)
    catch_up(stream)
    assert stream.model.contents() == read_keys(c, f"{keyspace}:*")

    assert c("CONFIG", "SET", "wal-keep-max", "1mb") == "OK"
    wait_until(lambda: isinstance(c("XREAD", "COUNT", 1, "STREAMS", name, start), Error))
    assert code_of(c("XREAD", "STREAMS", name, start)) == "GONE"
    wait_until(lambda: "retention limit of 1 MB reached: backup 'job'" in server.log_text())


@pytest.mark.long
@pytest.mark.parametrize("mode", ["raft", "multi"])
def test_the_log_shrinks_when_the_job_advances_after_a_restart(make_cluster, mode):
    cluster = make_cluster(1, args=SHORT_LOG)
    server = cluster[0]
    keyspace, name = create(cluster, "MODE", mode)
    assert server.ask("BACKUP", "REPORT", "job", "backup", now_ms()) == "OK"
    start = Stream(server.conn(), name, "$").read()[-1][0]
    for _ in range(100):
        fill(server.conn(), keyspace, 20, 100_000)
    restart(cluster, server)
    c = server.conn()
    assert Stream(c, name, start).read(count=1)

    def is_gone():
        assert c("BACKUP", "REPORT", "job", "backup", now_ms()) == "OK"
        reply = c("XREAD", "COUNT", 1, "STREAMS", name, start)
        return isinstance(reply, Error) and reply.code == "GONE"
    # A MODE multi replica serves entries from memory until they are unused for a second.
    wait_until(is_gone, 30, every_s=2.5)


@pytest.mark.long
def test_a_small_disk_limits_the_retention_before_writes_fail(make_cluster,
                                                              small_disk):  # noqa: F811
    cluster = make_cluster(1, args=SHORT_LOG, directory=small_disk(800))
    server = cluster[0]
    assert server.ask("BACKUP", "REPORT", "job", "backup", 0) == "OK"
    write_noise(cluster, 900)
    assert int(server.info()["wal_retained_limit_bytes"]) < 200 << 20
    assert "free some disk space" in server.log_text()
    assert "cannot extend" not in server.log_text()


@pytest.mark.slow
def test_a_quiet_cursor_survives_the_writes_of_other_keyspaces(make_cluster):
    cluster = make_cluster(1, args=SHORT_LOG)
    server = cluster[0]
    keyspace, name = create(cluster)
    stale = tail(server.conn(), name)
    assert server.ask("SET", f"{keyspace}:old", 1) == "OK"
    quiet = tail(server.conn(), name)
    catalog = tail(server.conn(), server.ask("KEYSPACE", "FEED", "*")[0])
    restart(cluster, server)

    def has_dropped_entries():
        write_noise(cluster, 200)
        restart(cluster, server)  # The server also has the entries in memory.
        with server.conn() as c:
            return all(first_index(c, s.name) > index_of(s) for s in (quiet, catalog))
    wait_until(has_dropped_entries, 90)

    quiet.c = catalog.c = c = server.conn()
    assert c("SET", f"{keyspace}:new", 2) == "OK"
    catch_up(quiet)
    assert list(quiet.model.contents()) == list(read_keys(c, f"{keyspace}:new"))
    assert all(fields["changes"] == [] for _, fields in catch_up(catalog))
    assert code_of(c("XREAD", "STREAMS", name, stale.cursor)) == "GONE"


@pytest.mark.parametrize("mode, restarts", [
    ("raft", False), pytest.param("raft", True, marks=pytest.mark.long),
    pytest.param("multi", False, marks=pytest.mark.long),
    pytest.param("multi", True, marks=pytest.mark.long)])
def test_a_cursor_survives_the_removal_of_the_only_replica(make_cluster, mode, restarts):
    cluster = make_cluster(1, args=SHORT_LOG)
    old = cluster[0]
    keyspace, name = create(cluster, "MODE", mode, "REPLICAS", 1)
    assert old.ask("BACKUP", "REPORT", "job", "backup", now_ms()) == "OK"
    stream = Stream(old.conn(), name, "$")
    stream.read()
    fill(old.conn(), keyspace, 100, 20_000)
    write_noise(cluster, 140 if mode == "multi" else 0)
    new = cluster.add()
    cluster.wait_ready()
    assert new.ask("SERVER", "REPLACE", old.name, new.name) == "OK"
    wait_until(lambda: int(old.info()["former_replicas"]) == 2, 60)
    if restarts:
        time.sleep(2)  # The server reports once a second that it must not be removed.
        old.kill9()
        cluster.restart(old)
        wait_until(lambda: int(old.info()["former_replicas"]) == 2, 60)
    assert "moved replica" in "".join(status_of(new)["attention"])

    stream.c = c = new.conn(timeout=60)
    assert c("SET", f"{keyspace}:after", 1) == "OK"
    catch_up(stream)
    assert stream.model.contents() == read_keys(c, f"{keyspace}:*")
    assert old.is_running and len(c("SERVER", "LIST")) == 2
    with remedied(new, "moved_logs_kept"):
        assert c("BACKUP", "UNREGISTER", "job") == 1
    wait_until(lambda: len(c("SERVER", "LIST")) == 1)


@pytest.mark.long
def test_a_stopped_job_does_not_delay_a_removal_if_another_replica_has_the_log(make_cluster):
    cluster = make_cluster(4)
    registered = now_ms()

    def has_margin():
        assert cluster[0].ask("BACKUP", "REPORT", "job", "backup", now_ms()) == "OK"
        return now_ms() > registered + 8000
    wait_until(has_margin, every_s=0.5)
    leaving = next(s for s in cluster.servers if s.name == cluster.shard_rows(
        keyspace="default")[-1]["name"])
    staying = cluster.others(leaving)[0]
    assert staying.ask("SERVER", "REMOVE", leaving.name) == "OK"
    wait_until(lambda: len(staying.ask("SERVER", "LIST")) == 3, 60)


# ---- snapshots ----

def read_snapshots(c, names, pause_s=0.0):
    """Reads all snapshots with one XREAD at a time, and returns how many have begun."""
    cursors, begun = dict.fromkeys(names, b"0"), 0

    def read():
        reply = c("XREAD", "COUNT", 1, "STREAMS", *cursors, *cursors.values())
        return None if is_retryable(reply) else checked(reply)
    while cursors:
        for name, [(entry_id, fields)] in wait_until(read):
            cursors[name] = entry_id
            begun += table(fields).get("snapshot") == b"begin"
            if table(fields).get("snapshot") == b"end":
                del cursors[name]
            time.sleep(pause_s)
    return begun


def test_one_connection_finishes_more_snapshots_than_there_are_slots(make_cluster):
    c = make_cluster(1)[0].conn(timeout=60)
    assert c("KEYSPACE", "CREATE", "o", "MODE", "raft", "SHARDS", 10) == "OK"
    fill(c, "o", 1000, 10_000)
    assert c("CONFIG", "SET", "request-timeout", "300ms") == "OK"
    assert read_snapshots(c, c("KEYSPACE", "FEED", "o")) == 10


@pytest.mark.long
@pytest.mark.parametrize("shards, keys", [(8, 10_000), (100, 10_000)])
def test_a_slow_consumer_finishes_its_snapshots(make_cluster, shards, keys):
    c = make_cluster(1)[0].conn(timeout=60)
    assert c("KEYSPACE", "CREATE", "o", "MODE", "raft", "SHARDS", shards) == "OK"
    fill(c, "o", keys, 16_000)
    assert read_snapshots(c, c("KEYSPACE", "FEED", "o"), pause_s=0.32) == shards


@pytest.mark.parametrize("change", ["transfer", pytest.param("move", marks=pytest.mark.long)])
def test_a_snapshot_continues_under_another_leader(make_cluster, change):
    cluster = make_cluster(3)
    keyspace, name = create(cluster, "MODE", "raft", *(("REPLICAS", 1) * (change == "move")))
    old = cluster.wait_leader(keyspace)
    other = cluster.others(old)[0]
    assert old.ask("BACKUP", "REPORT", "job", "backup", now_ms()) == "OK"
    fill(old.conn(), keyspace, 400, 10_000)
    stream = Stream(other.conn(timeout=60), name)
    stream.read(count=1)
    if change == "move":
        assert other.ask("SERVER", "REMOVE", old.name, "SHRINK") == "OK"
        wait_until(lambda: int(old.info()["former_replicas"]) >= 1, 60)
    else:
        wait_until(lambda: old.ask("FAILOVER", keyspace, "TO", other.name) == "OK")
    wait_until(lambda: other.ask("SET", f"{keyspace}:after", 1) == "OK")
    assert [f["snapshot"] for _, f in catch_up(stream) if "snapshot" in f] == [b"end"]
    assert stream.model.contents() == read_keys(stream.c, f"{keyspace}:*")


@pytest.mark.long
def test_a_paxos_move_waits_for_a_job_that_only_the_old_replica_can_serve(make_cluster):
    cluster = make_cluster(1)
    old = cluster[0]
    keyspace, name = create(cluster, "MODE", "paxos", "REPLICAS", 1)
    assert old.ask("BACKUP", "REPORT", "job", "backup", now_ms()) == "OK"
    stream = Stream(old.conn(), name, "0", Model(strict=False))
    fill(stream.c, keyspace, 400, 10_000)
    stream.read()
    new = cluster.add()
    cluster.wait_ready()
    assert new.ask("SERVER", "REPLACE", old.name, new.name) == "OK"
    wait_until(lambda: int(old.info()["former_replicas"]) == 1, 60)
    stream.c = c = new.conn(timeout=60)
    wait_until(lambda: c("DEL", f"{keyspace}:0") in (0, 1))

    def has_moved():
        read_from = now_ms()
        catch_up(stream)
        assert c("BACKUP", "REPORT", "job", "backup", read_from) == "OK"
        return len(c("SERVER", "LIST")) == 1
    wait_until(has_moved, 90, every_s=0.5)
    assert c("SET", f"{keyspace}:after", 1) == "OK"
    catch_up(stream)
    assert stream.model.contents() == read_keys(c, f"{keyspace}:*")
