# SPDX-License-Identifier: Apache-2.0
"""MODE multi across regions: a write crosses a link once, and arrives although a relay fails."""
import os

import pytest

from cluster import wait_until
from sites import create, meet


def write_everywhere(server, keyspace, count, other_sites):
    """Writes values that cannot be compressed, and waits until the other sites have them."""
    with server.conn() as c:
        for _ in range(count // 100):
            c.pipeline([("SET", f"{keyspace}:{i}", os.urandom(200)) for i in range(100)])
        assert c("WAIT", other_sites, 12_000) == other_sites


def test_a_write_crosses_the_link_once_and_survives_the_relay(make_cluster):
    cluster = make_cluster(4, regions=["eu", "us", "us", "us"], rtt_ms=20)
    writer, relay, second, third = cluster
    create(cluster, "one", "REGIONS", "eu:1,us:1")
    create(cluster, "three", "REGIONS", "eu:1,us:3")
    cluster.voters.update(one=2, three=4)

    def bytes_crossing(keyspace, other_sites):
        cluster.net.reset_counters()
        write_everywhere(writer, keyspace, 3000, other_sites)
        return cluster.net.bytes_sent("eu", "us")

    one_copy = bytes_crossing("one", 1)
    assert one_copy > 3000 * 200
    assert bytes_crossing("three", 3) <= 1.1 * one_copy

    relay.kill9()
    write_everywhere(writer, "three", 100, 2)
    assert bytes_crossing("three", 2) <= 1.1 * one_copy
    relay.start()
    cluster.wait_ready()
    meet(cluster, ["three"])

    # Tombstones are removed only after every site has reported directly to every other.
    assert second.ask("INCR", "three:n") == 1
    assert second.ask("DEL", "three:n") == 1
    meet(cluster, ["three"])
    wait_until(lambda: all(int(s.info()["tombstones"]) == 0 for s in cluster))
    assert third.ask("GET", "three:0") == writer.ask("GET", "three:0")


@pytest.mark.long
def test_32_sites_converge(make_cluster):
    # The servers connect directly. One Python proxy for 496 links would delay their heartbeats.
    cluster = make_cluster(0)
    for region in ["eu", "us", "ap", "sa"] * 8:
        cluster.add(region=region)
    cluster.wait_ready()
    create(cluster, "wide", "CONFLICT", "siblings", "REGIONS", "eu:8,us:8,ap:8,sa:8")
    cluster.voters["wide"] = 32
    for server in cluster:
        assert server.ask("VSET", "wide:k", "", server.name) == "OK"
    meet(cluster, ["wide"], within_s=120)
    context, values = cluster[0].ask("VGET", "wide:k")
    assert sorted(values) == sorted(server.name.encode() for server in cluster)
    with cluster[31].conn(timeout=60) as c:
        assert c("VSET", "wide:k", context, "merged") == "OK"
        assert c("WAIT", 31, 50_000) == 31
    cluster[5].kill9()
    cluster[5].start()
    cluster.wait_ready()
    wait_until(lambda: cluster[5].ask("VGET", "wide:k")[1] == [b"merged"])
