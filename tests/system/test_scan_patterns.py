# SPDX-License-Identifier: Apache-2.0
"""KEYS and SCAN MATCH query only the shards that can contain a match."""
import fnmatch

import pytest

import sites
from cluster import Cluster
from wire import Error

KEYS = [f"m:{{{tag}}}{i}" for tag in "abc" for i in range(30)] + ["{m:t}1", "m:plain"]


@pytest.fixture(scope="module")
def survivor():
    """The last of three servers. Only its MODE multi keyspace is still available."""
    with Cluster(3, args=sites.ARGS) as cluster:
        assert cluster[0].ask("KEYSPACE", "CREATE", "m", "MODE", "multi", "SHARDS", 4) == "OK"
        cluster.wait_ready()
        cluster[1].kill9()
        cluster[2].kill9()
        with cluster[0].conn() as c:
            assert c.pipeline([("SET", key, 1) for key in KEYS]) == ["OK"] * len(KEYS)
            yield c


def scan(c, *options):
    cursor, keys = c("SCAN", 0, *options)
    while cursor != b"0":
        cursor, more = c("SCAN", cursor, *options)
        keys += more
    return sorted(keys)


@pytest.mark.parametrize("pattern", ["m:*", "m:{a}*", "m:{b}1?", "{m:*", "{m:t}*", "m:plain",
                                     "m:absent"])
def test_a_pattern_does_not_need_the_unavailable_keyspace(survivor, pattern):
    expected = sorted(key.encode() for key in fnmatch.filter(KEYS, pattern))
    assert sorted(survivor("KEYS", pattern)) == expected
    assert scan(survivor, "MATCH", pattern) == expected
    assert scan(survivor, "MATCH", "x*", "COUNT", 3, "MATCH", pattern) == expected


@pytest.mark.parametrize("pattern", ["*", "m*", "other:*"])
def test_a_pattern_that_can_match_in_the_unavailable_keyspace_fails(survivor, pattern):
    assert isinstance(survivor("KEYS", pattern), Error)


def test_a_hash_tag_or_a_literal_pattern_reads_only_its_own_slot(one):
    with one[0].conn() as c:
        assert c("KEYSPACE", "CREATE", "wide", "MODE", "raft", "SHARDS", 64) == "OK"
        c.pipeline([("SET", f"wide:{{{i}}}k", 1) for i in range(2000)])
        for pattern in ("wide:{7}*", "wide:{7}k"):
            assert c("SCAN", 0, "MATCH", pattern) == [b"0", [b"wide:{7}k"]]
        assert c("SCAN", 0, "MATCH", "wide:{7}*", "COUNT", 0) == "ERR syntax error"
