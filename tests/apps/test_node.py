# SPDX-License-Identifier: Apache-2.0
"""The applications for Node.js check themselves, and say when the leader is to be killed."""
import os
import subprocess

import pytest

from outage import SERVER_FLAGS
from sites import create

HERE = os.path.dirname(os.path.abspath(__file__))


def run(cluster, program, *args, port_of=lambda s: s.port):
    leader = cluster.wait_leader()
    ports = " ".join(str(port_of(s)) for s in [leader, *cluster.others(leader)])
    with subprocess.Popen(["node", os.path.join(HERE, program), *args], text=True,
                          env={**os.environ, "PORTS": ports},
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE) as app:
        try:
            assert app.stdout.readline() == "kill\n"
            leader.kill9()
            app.communicate("killed\n", timeout=100)
            assert app.returncode == 0
        finally:
            app.kill()


@pytest.mark.slow_except("redlock.js redlock")
@pytest.mark.parametrize("app", ["bullmq.js mail", "sessions.js", "limiter.js", "chat.js",
                                 "cache.js", "redlock.js redlock", "redlock.js redlock5",
                                 "documents.js redis 2", "documents.js redis 3",
                                 "documents.js redis5 2", "documents.js redis5 3"])
@pytest.mark.long_except("bullmq.js mail", "redlock.js redlock")
def test_the_application_outlives_the_leader(make_cluster, app):
    cluster = make_cluster(3, args=SERVER_FLAGS)
    run(cluster, *app.split())
    cluster.wait_equal_digests(replicas=2)


@pytest.mark.slow
def test_redis_om_fetches_one_of_the_saved_documents(make_cluster):
    cluster = make_cluster(3, args=SERVER_FLAGS)
    create(cluster, "album", "DOCUMENTS", "whole")
    subprocess.run(["node", os.path.join(HERE, "mapper.js")], check=True, timeout=100,
                   env={**os.environ, "PORTS": " ".join(str(s.port) for s in cluster)})
    assert cluster[0].ask("CONFLICTS", "album"), "no saves were concurrent"


@pytest.mark.long
def test_a_queue_named_in_braces_lives_in_one_of_several_shards(make_cluster):
    cluster = make_cluster(3, args=SERVER_FLAGS)
    assert cluster[0].ask("KEYSPACE", "CREATE", "bull", "MODE", "raft", "SHARDS", 4) == "OK"
    run(cluster, "bullmq.js", "{mail}")
