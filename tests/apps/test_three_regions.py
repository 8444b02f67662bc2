# SPDX-License-Identifier: Apache-2.0
"""A rate limiter and a stream worker run in three regions through a partition, and lose nothing."""
import os
import subprocess

import pytest

from sites import alone, create

HERE = os.path.dirname(os.path.abspath(__file__))


@pytest.mark.long
def test_a_limiter_and_a_stream_worker_lose_nothing(make_cluster):
    cluster = make_cluster(3, regions=["eu", "us", "ap"], rtt_ms=80)
    create(cluster, "app", "REGIONS", "eu:1,us:1,ap:1")
    ports = " ".join(str(server.port) for server in cluster)
    with subprocess.Popen(["node", os.path.join(HERE, "regions.js")], text=True,
                          env={**os.environ, "PORTS": ports},
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE) as app:
        try:
            for request, action in ("partition", lambda: alone(cluster)), ("heal", cluster.heal):
                assert app.stdout.readline() == request + "\n"
                action()
                print(file=app.stdin, flush=True)
            assert app.wait(200) == 0
        finally:
            app.kill()
    cluster.wait_equal_digests("app")
