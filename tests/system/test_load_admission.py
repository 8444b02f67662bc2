# SPDX-License-Identifier: Apache-2.0
"""A restore or an import is refused if it would evict keys, take them out of their REGIONS, or
meet a key that its mode cannot store."""
import pytest

from cluster import wait_until
from test_admission import (create, data_size, estimated_bytes, keys_of, limit_memory,
                            wait_shared_limit, write_hashes, write_strings)
from test_regions import cli, command, info, start


def succeeds(server, line):
    done = cli(server, line)
    assert done.returncode == 0, done
    return done.stderr


def fails(server, line, *texts):
    done = cli(server, line)
    assert done.returncode == 1 and all(text in done.stderr for text in texts), done
    return done.stderr


@pytest.mark.slow
def test_a_load_does_not_evict_the_keys_that_share_its_limit(make_cluster, tmp_path):
    server = make_cluster(1, args=["--maxmemory-policy", "allkeys-lru"])[0]
    limit_memory(server, 2000000)
    wait_shared_limit(server, "default", 2000000)
    live = write_strings(server, "live", 140, 10000)
    succeeds(server, f"backup {tmp_path}/b")
    succeeds(server, f"export {tmp_path}/dump.rdb")
    restore = f"restore --keyspace default --as old {tmp_path}/b"
    fails(server, restore, "would be evicted", "nothing was restored")
    assert command(server, "KEYSPACE INFO old").code == "NOKEYSPACE"
    fails(server, f"import --db 0=1 {tmp_path}/dump.rdb", "would be evicted", "nothing was")

    create(server, "old", "MODE raft")
    succeeds(server, restore)
    assert keys_of(server, "live") == live
    assert keys_of(server, "old") == {b"old:" + key for key in live}


@pytest.mark.slow
def test_a_restore_counts_only_the_keys_that_are_missing(make_cluster, tmp_path):
    def delete_list():  # Its pages count until they are swept.
        assert server.ask("DEL", "c:list") == 1
        wait_until(lambda: data_size(server, "c") < 310000)

    server = make_cluster(1)[0]
    create(server, "c", "MODE raft MAXMEMORY 1mb EVICT lru")
    keys = write_strings(server, "c", 30, 10000) | {b"c:list"}
    assert server.ask("RPUSH", "c:list", *["x" * 50] * 8000) == 8000
    succeeds(server, f"backup {tmp_path}/b")
    delete_list()
    succeeds(server, f"restore --continue {tmp_path}/b")
    succeeds(server, f"restore --overwrite {tmp_path}/b")
    assert keys_of(server, "c") == keys

    delete_list()
    keys = keys - {b"c:list"} | write_strings(server, "c:new", 40, 10000)
    fails(server, f"restore --continue {tmp_path}/b", "would be evicted", "nothing was restored")
    assert keys_of(server, "c") == keys


def test_a_restore_knows_the_mode_of_its_keyspace(make_cluster, tmp_path):
    server = make_cluster(1)[0]
    create(server, "h", "MODE raft")
    keys = write_hashes(server, "h", 500)
    create(server, "s", "MODE raft")
    assert server.ask("XADD", "s:1", "1-1", "f", "v") == b"1-1"
    succeeds(server, f"backup {tmp_path}/b")
    create(server, "p", "MODE paxos")
    fails(server, f"restore --keyspace s --as p {tmp_path}/b", "1 stream", "nothing was restored")

    create(server, "m", "MODE multi MAXMEMORY 240000 EVICT lru")
    restore = f"restore --keyspace h --as m {tmp_path}/b"
    estimate = estimated_bytes(fails(server, restore, "would be evicted", "nothing was restored"))
    assert command(server, "KEYSPACE ALTER m MAXMEMORY 1mb") == "OK"
    succeeds(server, restore)
    assert len(keys_of(server, "m")) == len(keys)
    assert 0.85 < estimate / data_size(server, "m") < 1.1


def test_a_restore_fails_if_a_low_estimate_causes_evictions(make_cluster, tmp_path):
    """The estimate lacks the cells of a small stream's entries. All keys have a TTL, so the final
    count of the keys cannot show the loss."""
    server = make_cluster(1)[0]
    create(server, "s", "MODE raft")
    assert server.ask("EVAL", "for i = 1, 50 do for n = 1, 100 do "
                      "redis.call('XADD', 's:' .. i, '*', 'f', n) end "
                      "redis.call('EXPIRE', 's:' .. i, 9000) end", 1, "s:1") is None
    succeeds(server, f"backup {tmp_path}/b")
    create(server, "m", "MODE multi MAXMEMORY 1000 EVICT lru")
    restore = f"restore --keyspace s --as m {tmp_path}/b"
    estimate = estimated_bytes(fails(server, restore))
    assert command(server, f"KEYSPACE ALTER m MAXMEMORY {int(estimate * 1.02)}") == "OK"
    fails(server, restore, "raise MAXMEMORY", "the restore is not complete")


@pytest.mark.slow
def test_a_restore_keeps_keys_in_their_regions(make_cluster, tmp_path):
    server = start(make_cluster, ["eu", "us"])[0]
    assert command(server, "KEYSPACE ALTER default REGIONS us:1") == "OK"
    create(server, "people", "MODE raft REGIONS eu:1")
    assert server.ask("SET", "people:1", 1) == "OK"
    succeeds(server, f"backup {tmp_path}/b")
    assert "has REGIONS eu:1, but the file" in succeeds(server, f"export {tmp_path}/dump.rdb")

    create(server, "wide", "MODE raft")
    restore = f"restore --keyspace people --as wide {tmp_path}/b"
    fails(server, restore, "has REGIONS eu:1", "nothing was restored")
    assert keys_of(server, "wide") == set()
    succeeds(server, f"{restore} --no-regions")
    assert keys_of(server, "wide") == {b"wide:1"}

    assert command(server, "KEYSPACE ALTER default REGIONS eu:1") == "OK"
    assert server.ask("SET", "live", 1) == "OK"
    fails(server, f"restore --continue {tmp_path}/b", "default has REGIONS eu:1")
    assert info(server, "default")["regions"] == "eu:1"
