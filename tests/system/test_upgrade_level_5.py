# SPDX-License-Identifier: Apache-2.0
"""A cluster of 0.4.0 is upgraded one server at a time, and can return until the last one."""
import pytest

import sites
from cluster import SENNIT, wait_until
from releases import level_5
from test_upgrade import level_of
from test_upgrade_level_3 import POLICIES, Collections, replace_under_load, wait_until_safe

pytestmark = pytest.mark.slow


def test_a_rolling_upgrade_under_load_keeps_all_data(make_cluster):
    old = level_5()
    cluster = make_cluster(3, binary=old)
    for name, policy in POLICIES.items():
        assert cluster[0].ask("KEYSPACE", "CREATE", name, *policy.split()) == "OK"
    wait_until_safe(cluster[0])
    collections = Collections(cluster)
    collections.add_at_every_server()

    def extend_ttls(seconds):
        """From level 6, a bitmap or HyperLogLog of MODE multi stores such an extension."""
        for key in ("multi:bits", "multi:hll"):
            assert cluster[0].ask("EXPIRE", key, seconds) == 1
        cluster.wait_equal_digests("multi")

    def edit_long_string():
        """From level 6, MODE paxos replicates only the changed bytes."""
        for server in cluster:
            part = b"%9000d" % len(long_string)
            long_string.extend(part)
            assert server.ask("APPEND", "paxos:long", part) == len(long_string)
        cluster.wait_equal_digests("paxos")
        assert all(server.ask("GET", "paxos:long") == long_string for server in cluster)

    def rewrite_document():
        """From level 6, MODE multi writes generations and renewals in JSON documents."""
        for i, server in enumerate(cluster):
            for command in (("JSON.SET", '{"a":[1,{"n":1}]}'), ("JSON.DEL",),
                            ("JSON.SET", '{"a":[1,{"n":2}]}'), ("JSON.SET", '{"a":[%d,{}]}' % i)):
                assert server.ask(command[0], "multi:doc", "$", *command[1:]) in ("OK", 1)
            cluster.wait_equal_digests("multi")
        assert all(server.ask("JSON.GET", "multi:doc") == b'{"a":[2,{}]}' for server in cluster)

    long_string = bytearray()
    extend_ttls(3600)
    replace_under_load(collections, cluster[0], SENNIT)
    extend_ttls(7200)
    rewrite_document()
    assert cluster[0].ask("KEYSPACE", "CREATE", "w", "MODE", "multi", "DOCUMENTS", "whole") != "OK"
    for command in ("LOCK ATTACH a 1 a", "ACL SETUSER u +lock|attach"):
        assert "until all servers run a version" in cluster[0].ask(*command.split())
    edit_long_string()
    replace_under_load(collections, cluster[0], old, converts_store=False)
    for server in cluster:
        assert {level_of(cluster, s) for s in cluster} == {5}
        replace_under_load(collections, server, SENNIT)
    wait_until(lambda: all(level_of(cluster, s) == 6 for s in cluster))
    extend_ttls(10800)
    rewrite_document()
    edit_long_string()

    server = cluster[1]
    assert server.terminate() == 0
    server.binary = old
    assert server.start().process.wait(30) != 0
    server.binary = SENNIT
    cluster.restart(server)
    wait_until_safe(server)
    collections.add_at_every_server()
    collections.check()
    assert all(7200 < s.ask("TTL", "multi:bits") <= 10800 for s in cluster)


def test_garbage_counts_in_merge_scripts_and_libraries_until_level_6(make_cluster):
    cluster = make_cluster(2, binary=level_5(), args=sites.ARGS, partitions=True)
    merge = ("local s, t = ('x'):rep(1e4), {} for i = 1, values[1] do "
             "t[{}] = i t[i % 50] = s .. i end return 1")
    library = ("#!lua name=lib\nlocal s = '' for i = 1, 1000 do s = s .. '0123456789' end "
               "redis.register_function('f', function() return #s end)")
    sites.create(cluster, "m", "CONFLICT", "merge", "SCRIPT", merge)
    sites.alone(cluster)
    for server in cluster:
        for rounds in (1627, 1628):  # With 0.4.0, the merge script fails from 1628 rounds.
            assert server.ask("SET", f"m:{rounds}", rounds) == "OK"
    cluster.heal()
    sites.meet(cluster, ["m"])

    def upgrade(server):
        assert server.terminate() == 0
        server.binary = SENNIT
        cluster.restart(server)
        sites.meet(cluster, ["m"])

    def merged():
        return {(s.ask("GET", "m:1627"), s.ask("GET", "m:1628")) for s in cluster}

    upgrade(cluster[0])
    assert merged() == {(b"1", b"1628")}
    for server in cluster:
        wait_until(lambda: "not enough memory" in str(server.ask("FUNCTION", "LOAD", library)))
    upgrade(cluster[1])
    wait_until(lambda: all(level_of(cluster, s) == 6 for s in cluster))
    assert merged() == {(b"1", b"1")}
    assert cluster[0].ask("FUNCTION", "LOAD", library) == b"lib"
    assert [server.ask("FCALL", "f", 0) for server in cluster] == [10000, 10000]
