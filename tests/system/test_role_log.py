# SPDX-License-Identifier: Apache-2.0
"""The log records Raft role changes by server name, and limits the rate of those lines."""
import re
import time

from cluster import Cluster, wait_until
from load import wait_idle_shards

DEFAULT = r"shard 1 \(keyspace 'default'\)"


def role_lines(server, keyspace=None):
    return [line for line in server.log_text().splitlines()
            if "role change: " in line and (keyspace is None or f"keyspace '{keyspace}'" in line)]


def wait_logged(server, pattern, after=0):
    """Waits for a role change that matches `pattern`, and returns the match."""
    return wait_until(lambda: re.search("role change: now " + pattern, server.log_text()[after:]),
                      what=f"{server.name} logs {pattern}")


def test_an_election_is_logged_with_term_and_leader_name():
    with Cluster(3) as cluster:
        old = cluster.wait_leader()
        others = cluster.others(old)
        before = {s.name: len(s.log_text()) for s in cluster.servers}
        old.kill9()
        new = cluster.wait_leader(server=others[0], other_than=old)
        follower = next(s for s in others if s is not new)
        term = wait_logged(new, rf"leader of {DEFAULT} in term (\d+)", before[new.name])[1]
        wait_logged(new, rf"candidate of {DEFAULT} in term {term}\b", before[new.name])
        wait_logged(follower, rf"follower of {DEFAULT} in term {term}; "
                              rf"the leader is server '{new.name}'", before[follower.name])
        wait_until(lambda: f"lost the connection with server '{old.name}'" in new.log_text())


def test_a_learner_and_its_promotion_are_logged():
    with Cluster(2) as cluster:
        wait_logged(cluster[1], rf"learner of {DEFAULT} in term \d+; the leader is server 's1'")
        before = len(cluster[1].log_text())
        cluster.add()
        wait_logged(cluster[1], rf"follower of {DEFAULT}", before)
        wait_logged(cluster[1], r"follower of shard 0 \(cluster metadata\)", before)


def test_waking_an_idle_shard_logs_nothing():
    with Cluster(3) as cluster:
        cluster.wait_writes()
        wait_idle_shards(cluster.servers, 2)
        before = [role_lines(s, "default") for s in cluster.servers]
        for s in cluster.servers:
            assert s.ask("SET", "a", "1") == "OK"
        time.sleep(0.5)
        assert [role_lines(s, "default") for s in cluster.servers] == before


def test_many_shards_do_not_flood_the_log():
    with Cluster(1) as cluster:
        server = cluster[0]
        began = time.monotonic()
        assert server.ask("KEYSPACE", "CREATE", "wide", "MODE", "raft", "SHARDS", "500") == "OK"
        wait_until(lambda: "too many role changes" in server.log_text())
        seconds = time.monotonic() - began
        assert 0 < len(role_lines(server, "wide")) <= 48 + seconds / 5 + 1
        assert server.log_text().count("too many role changes") <= 1 + seconds / 60
