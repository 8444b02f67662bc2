# SPDX-License-Identifier: Apache-2.0
"""A healthy `sennit status` fits on one screen, and renamed CLI fields keep their old names."""
import json
import os
import re
import signal

import pytest

from cluster import run, wait_until
from terminal import on_a_terminal
from test_cli import Up, ports_for
from wire import Conn


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """The three servers and six keyspaces of `sennit up`."""
    up = Up(str(tmp_path_factory.mktemp("up")), ports_for(3))
    try:
        up.wait_ready()
        yield up
    finally:
        up.end()


def sennit(cluster, *args):
    return run(*args, "--server", f"127.0.0.1:{cluster.port}").stdout


def as_json(cluster, *args):
    return json.loads(sennit(cluster, *args, "--json"))


def assert_aliases(row, **old_names):
    for new, old in old_names.items():
        assert row[new] == row[old], (new, row)


def compact(text):
    return text if text.startswith("healthy: ") and "--all shows shards" in text else None


def test_a_healthy_status_fits_on_one_screen(cluster):
    def on_wide_terminal():
        return on_a_terminal("status", "--server", f"127.0.0.1:{cluster.port}", columns=200,
                             env={"NO_COLOR": "1"})[0]

    for output in (lambda: sennit(cluster, "status"), on_wide_terminal):
        text = wait_until(lambda: compact(output()), 30)
        print(text)
        lines = text.splitlines()
        assert len(lines) <= 24 and max(map(len, lines)) <= 100
        for name in ("s1", "s2", "s3", "default", "cache", "orders", "bank", "config", "cart"):
            assert re.search(rf"^  {name} ", text, re.M)


def test_all_shows_the_details(cluster):
    text = sennit(cluster, "status", "--all")
    print(cluster.text(), text)
    for column in ("APPLIED", "BACKLOG", "BALLOTS", "SHARDS"):
        assert column in text


def test_json_has_the_standard_and_the_old_names(cluster, tmp_path):
    status = as_json(cluster, "status")
    assert_aliases(status, replication="sites")
    assert_aliases(status["servers"][0], shards_remaining="to_go", client_reachable="dialled")
    rows = {row["role"]: row for row in status["shards"]}
    assert_aliases(rows["leader"], problem="trouble")
    assert_aliases(rows["site"], **{"tombstones": "to-forget", "tombstone-age-ms": "to-forget-ms"})
    assert_aliases(rows["acceptor"], **{
        "owned-slots": "buckets", "ballot-conflicts": "duels",
        "ballot-conflicts-minute": "duels-minute", "read-retries": "reads-again"})
    assert_aliases(as_json(cluster, "cluster", "list")[0], **{"shards-remaining": "to-go"})
    assert_aliases(as_json(cluster, "keyspace", "info", "cart"), tombstones="to_forget",
                   tombstone_age_ms="to_forget_ms", replication="sites")

    with Conn(cluster.port) as c:
        assert c("SET", "bank:alice", "100") == "OK"
    path = str(tmp_path / "backup")
    assert as_json(cluster, "backup", "--keyspace", "bank", path)["keys"] == 1
    restored = as_json(cluster, "restore", "--continue", path)
    for row in (restored, restored["keyspaces"][0]):
        assert row["already_present"] == row["there"] == 1


def test_conflicts_have_the_standard_and_the_old_name(make_cluster):
    pair = make_cluster(2, partitions=True)
    assert pair[0].ask("KEYSPACE", "CREATE", "m", "MODE", "multi", "CONFLICT", "lww") == "OK"
    pair.wait_ready()
    assert pair[0].ask("SET", "m:ready", "1") == "OK"
    wait_until(lambda: pair[1].ask("GET", "m:ready") == b"1", 20)
    pair.isolate(pair[1])
    for server in pair:
        assert server.ask("SET", "m:key", server.name) == "OK"
    pair.heal()
    conflict = wait_until(lambda: as_json(pair[0], "keyspace", "conflicts", "m"), 20)[0]
    assert conflict["other_values"] == conflict["aside"] != []


@pytest.mark.parametrize("word", ["__number_plus_9__", "__ninth__"])
def test_bench_accepts_both_placeholder_names(cluster, word):
    sennit(cluster, "bench", "--commands", f"SET {word}key {word}", "--requests", "1",
           "--clients", "1")
    with Conn(cluster.port) as c:
        assert c("GET", f"{word}key") == b"9"


def test_the_status_fits_on_one_screen_while_a_server_is_down(cluster):
    """This test runs last, because it kills a server of the shared cluster."""
    os.kill(cluster.pids()[2], signal.SIGKILL)
    text = wait_until(lambda: "s3 is unreachable" in (text := sennit(cluster, "status")) and
                      "--all shows shards" in text and text, 30)
    assert len(text.splitlines()) <= 24 and text.count("cannot tolerate") == 1
    details = sennit(cluster, "status", "--all")
    assert "BALLOTS" in details and not re.search(r" (site|acceptor) ", details)
