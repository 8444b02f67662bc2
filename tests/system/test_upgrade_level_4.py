# SPDX-License-Identifier: Apache-2.0
"""A cluster at feature level 4 is upgraded one server at a time, with data of all modes."""
import pytest

from cluster import SENNIT, wait_until
from releases import level_4
from test_dump import length, sealed
from test_upgrade import is_refused, level_of
from test_upgrade_level_3 import POLICIES, Collections, replace_under_load, wait_until_safe

pytestmark = pytest.mark.slow

LONG_MEMBER = b"m" * 65521


def reshard(cluster, shards):
    with cluster[0].conn(timeout=90) as c:
        assert c("KEYSPACE", "ALTER", "raft", "SHARDS", shards) == "OK"
    wait_until_safe(cluster[0])


def test_a_rolling_upgrade_under_load_keeps_all_data(make_cluster):
    old = level_4()
    cluster = make_cluster(3, binary=old)
    for name, policy in POLICIES.items():
        assert cluster[0].ask("KEYSPACE", "CREATE", name, *policy.split()) == "OK"
    wait_until_safe(cluster[0])
    assert isinstance(cluster[0].ask("LOCK", "ACQUIRE", "raft:lock", 600000, "OWNER", "a"), int)
    collections = Collections(cluster)
    collections.add_at_every_server()

    replace_under_load(collections, cluster[0], SENNIT)
    reshard(cluster, 6)  # Both versions lead sources and destinations.
    payload = sealed(b"\2\1" + length(len(LONG_MEMBER)) + LONG_MEMBER)
    for command in (("SADD", "multi:long", LONG_MEMBER), ("RESTORE", "multi:long", 0, payload)):
        assert "finish the upgrade" in cluster[0].ask(*command)
    for line in ("LINSERT multi:l AFTER a b", "HEXPIRE multi:h 9 FIELDS 1 f",
                 "HSETEX multi:h EX 9 FIELDS 1 f v", "XADD multi:x * f v"):
        assert "finish the upgrade" in cluster[0].ask(*line.split())
    replace_under_load(collections, cluster[0], old)
    for server in cluster:
        assert {level_of(cluster, s) for s in cluster} == {4}
        replace_under_load(collections, server, SENNIT)
    wait_until(lambda: all(level_of(cluster, s) == 6 for s in cluster))
    wait_until(lambda: cluster[0].ask("SADD", "multi:long", LONG_MEMBER) == 1)
    reshard(cluster, 2)
    collections.add_at_every_server()
    is_refused(cluster, cluster[1], old)
    collections.check()
    assert cluster[2].ask("LOCK", "ACQUIRE", "raft:lock", 1000, "OWNER", "b") is None
