# SPDX-License-Identifier: Apache-2.0
"""The replace-after timer continues when the meta shard gets a new leader."""
import time

from cluster import wait_until


def test_a_dead_server_is_replaced_although_the_meta_leader_keeps_changing(make_cluster):
    cluster = make_cluster(5, args=["--replace-after", "7s"])

    def replicas():
        return {row["name"] for row in cluster.shard_rows(keyspace="default")}

    def meta_leader():
        names = [row["name"] for row in cluster.shard_rows()
                 if row["keyspace"] == "(meta)" and row["role"] == "leader"]
        return next((s for s in cluster.servers if s.name in names and s.is_running), None)

    before = replicas()
    dead = next(s for s in cluster.others(wait_until(meta_leader)) if s.name in before)
    dead.kill9()
    give_up = time.monotonic() + 45
    while replicas() <= before:
        assert time.monotonic() < give_up, "no spare server has received a replica"
        time.sleep(3.5)
        leader = wait_until(meta_leader)
        leader.terminate()
        cluster.restart(leader)
