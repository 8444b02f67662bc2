# SPDX-License-Identifier: Apache-2.0
"""Commit times while the clock of a whole cluster is set back."""
import time

from cluster import run, wait_until
from test_feed_full import Full, catalog
from wire import text

HOUR_MS = 3600 * 1000


def write(server, key):
    """Sets a key in `default`, and returns the commit time."""
    c = server.conn()
    stream = Full(c, text(c("KEYSPACE", "FEED", "default")[0]), "$")
    stream.read()
    assert c("SET", key, "1") == "OK"
    return int(stream.read_until("commit")[-1]["commit"])


def restart(server):
    server.start()
    wait_until(lambda: server.ask("SET", "ready", "1") == "OK")


def test_commit_times_never_go_back_until_the_cluster_is_recovered(make_cluster, wall_clock):
    server = make_cluster(0).new_server()
    clock = wall_clock(server)
    clock.jump(5 * 3600)
    restart(server)
    changes = catalog(server.conn())
    changes.catch_up()
    assert server.ask("KEYSPACE", "CREATE", "k", "MODE", "raft") == "OK"
    created_ms = max(int(entry.get("commit", 0)) for entry in changes.catch_up())
    written_ms = write(server, "a")
    assert written_ms > created_ms > time.time() * 1000 + 4 * HOUR_MS

    server.terminate()
    clock.jump(-5 * 3600)
    restart(server)
    assert abs(int(server.ask("TIME")[0]) - time.time()) < 3600
    assert write(server, "b") >= written_ms
    assert int(catalog(server.conn()).read()[0]["commit"]) >= created_ms

    server.terminate()
    assert run("recover", "--data", server.data, "--yes").returncode == 0
    restart(server)
    assert abs(write(server, "c") - time.time() * 1000) < HOUR_MS
