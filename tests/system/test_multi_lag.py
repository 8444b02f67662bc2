# SPDX-License-Identifier: Apache-2.0
"""MODE multi reports only lag that exists, although distant replicas acknowledge in summaries."""
import time

from cluster import run, wait_until
from load import Load


def lags_ms(server):
    lines = [value for name, value in server.info().items() if name.startswith("multi_replica")]
    return [int(dict(field.split("=") for field in line.split(","))["behind_ms"])
            for line in lines if "behind_ms=" in line]


def test_an_old_write_is_no_lag_while_another_region_keeps_writing(make_cluster):
    cluster = make_cluster(3, regions=["eu", "us", "ap"], rtt_ms=10)
    assert cluster[0].ask("KEYSPACE", "CREATE", "m", "MODE", "multi") == "OK"
    cluster.wait_ready()
    rare = cluster[1]
    with Load([cluster[0]], threads=1, prefix="m:", pause_s=0.005) as load:
        load.wait_acked(20)
        with rare.conn(timeout=30) as c:
            assert c("SET", "m:once", "x") == "OK"
            assert c("WAIT", 2, 20000) == 2
        assert rare.ask("DEL", "m:once") == 1
        time.sleep(2)  # The writes become older than the lag that `cluster wait` allows.
        done = run("cluster", "wait", "--timeout", "30s", "--server", f"127.0.0.1:{rare.port}",
                   timeout=60)
        assert done.returncode == 0, done.stderr
        wait_until(lambda: len(lags_ms(rare)) == 2)
        wait_until(lambda: all(s.info()["tombstones"] == "0" for s in cluster), 60)

        # A real lag is still reported.
        cluster[2].pause()
        assert rare.ask("SET", "m:again", "x") == "OK"
        wait_until(lambda: max(lags_ms(rare)) > 1000)
        cluster[2].resume()
