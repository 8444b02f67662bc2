# SPDX-License-Identifier: Apache-2.0
"""A part of a table file is destroyed on a server without peers. The server serves the readable
keys, and its advice is that of the runbook."""
import os
import pathlib
import random

import pytest

import store_files
from cluster import run, wait_until
from table_parts import table_parts
from test_store_damage import check, checkpoint, send, status
from test_store_parts import SALVAGED, has_refused
from wire import Error

SECTOR_BYTES = 4096


def fill_and_stop(cluster, value_bytes, has_checkpoint):
    """Returns the values, and the path of the largest table file."""
    server, rng = cluster[0], random.Random(1)
    values = {f"k{i}": rng.randbytes(value_bytes) for i in range(3000)}
    assert set(send(server, [("SET", *pair) for pair in values.items()])) == {"OK"}
    if has_checkpoint:
        checkpoint(cluster, ["default"])
    assert server.terminate() == 0
    sizes = store_files.files(server.data, "*.sst")
    return values, max(sizes, key=sizes.get)


def zero_sector(path, number):
    with open(path, "r+b") as f:
        f.seek(number * SECTOR_BYTES)
        f.write(bytes(min(SECTOR_BYTES, os.path.getsize(path) - f.tell())))


def find_failed_keys(server, values):
    """Reads all keys, and returns those without a value, with their replies."""
    def attempt():
        replies = dict(zip(values, send(server, [("GET", key) for key in values])))
        codes = {reply.code for reply in replies.values() if isinstance(reply, Error)}
        return codes <= {"CORRUPT"} and replies
    replies = wait_until(attempt, 30, "the server serves")
    return {key: reply for key, reply in replies.items() if reply != values[key]}


@pytest.mark.parametrize("value_bytes, has_checkpoint", [(100, False), (100, True), (1000, True)])
@pytest.mark.long_except("100-False")
def test_the_first_sector_of_a_new_file_costs_no_key(make_cluster, value_bytes, has_checkpoint):
    server, = cluster = make_cluster(1)
    values, path = fill_and_stop(cluster, value_bytes, has_checkpoint)
    zero_sector(path, 0)
    cluster.restart(server)
    assert not find_failed_keys(server, values)


def test_the_status_and_save_name_the_corrupt_shard(make_cluster):
    server, = cluster = make_cluster(1)
    assert server.ask("KEYSPACE", "CREATE", "k", "MODE", "raft") == "OK"
    cluster.wait_writes(server, "k:ready")
    rng = random.Random(1)
    values = {f"k:{i}": rng.randbytes(1000) for i in range(3000)}
    assert set(send(server, [("SET", *pair) for pair in values.items()])) == {"OK"}
    checkpoint(cluster, ["k"])
    assert server.terminate() == 0
    sizes = store_files.files(server.data, "*.sst")
    zero_sector(max(sizes, key=sizes.get), 200)
    cluster.restart(server)
    assert find_failed_keys(server, values)
    wait_until(lambda: SALVAGED in server.log_text(), 30, "the restart that repairs the store")
    assert find_failed_keys(server, values)
    lines = wait_until(lambda: "accept-loss" in (out := status(server).stdout) and out.splitlines())
    assert "some keys of k fail until you restore a backup" in lines[0]
    assert "to do:" in lines[1] and "accept-loss --shard 2" in lines[1]
    assert "shard 2 of keyspace k" in server.ask("SAVE")


@pytest.mark.parametrize("value_bytes", [100, 1000])
@pytest.mark.long_except("100")
def test_the_first_data_block_costs_only_its_keys(make_cluster, value_bytes):
    """That block has the cluster metadata, or hides the metadata in other files."""
    server, = cluster = make_cluster(1)
    values, path = fill_and_stop(cluster, value_bytes, True)
    zero_sector(path, 2)
    cluster.restart(server)
    failed = find_failed_keys(server, values)
    assert 0 < len(failed) < 100 and all(isinstance(reply, Error) for reply in failed.values())
    assert "sennit store accept-loss" in server.log_text()

    assert server.terminate() == 0
    assert run("store", "accept-loss", "--shard", "1", "--yes", "--data",
               server.data).returncode == 0
    cluster.restart(server)
    assert find_failed_keys(server, values) == dict.fromkeys(failed)
    assert server.ask("KEYSPACE", "CREATE", "later", "MODE", "raft", "REPLICAS", 1) == "OK"
    assert [row["result"] for row in check(server, "default")] == ["healthy"]


def overwrite_and_stop(cluster, value_bytes):
    """Replaces or deletes each value of an older table file. Returns the values, and the newest
    file. Large values make the server ingest that file."""
    server, rng = cluster[0], random.Random(2)
    values, old_path = fill_and_stop(cluster, value_bytes, True)
    cluster.restart(server)
    for i, key in enumerate(values):
        values[key] = rng.randbytes(value_bytes // 2) * 2 if i % 10 else None
    replies = send(server, [("SET", key, value) if value else ("DEL", key)
                            for key, value in values.items()])
    assert set(replies) == {"OK", 1}
    checkpoint(cluster, ["default"])
    assert server.terminate() == 0
    sizes = store_files.files(server.data, "*.sst")
    return values, max((path for path in sizes if path > old_path), key=sizes.get)


@pytest.mark.parametrize("value_bytes", [100, 1000])
@pytest.mark.parametrize("part", ["filter partitions", "filter index", "index partitions",
                                  "top index", "properties", "metaindex", "footer", "truncated"])
@pytest.mark.long_except("footer-100", "top index-1000", "truncated-100")
def test_a_corrupt_tail_of_the_newest_file_costs_no_key(make_cluster, part, value_bytes):
    server, = cluster = make_cluster(1)
    values, path = overwrite_and_stop(cluster, value_bytes)
    data, parts = bytearray(pathlib.Path(path).read_bytes()), table_parts(path)
    if part == "truncated":
        del data[parts["last block"].stop:]
    else:
        data[parts[part].start:parts[part].stop] = bytes(len(parts[part]))
    pathlib.Path(path).write_bytes(data)
    cluster.restart(server)
    assert not find_failed_keys(server, values)
    if part != "filter index":  # RocksDB reads such a file without its filter.
        wait_until(lambda: "rebuilt the index of 1 " in server.log_text())
    assert not find_failed_keys(server, values)
    assert server.ask("DBSIZE") == sum(value is not None for value in values.values())
    assert [row["result"] for row in check(server, "default")] == ["healthy"]


@pytest.mark.parametrize("value_bytes", [100, 1000])
@pytest.mark.long_except("1000")
def test_half_of_the_newest_file_uncovers_no_old_value(make_cluster, value_bytes):
    server, = cluster = make_cluster(1)
    values, path = overwrite_and_stop(cluster, value_bytes)
    os.truncate(path, os.path.getsize(path) // 2)
    cluster.restart(server)
    command = f"sennit store accept-loss --shard 1 --yes --data {server.data}"
    wait_until(lambda: command in server.log_text())
    wait_until(lambda: "accept-loss --shard 1 --yes" in status(server).stdout, every_s=0.1)

    assert server.terminate() == 0
    assert run(*command.split()[1:]).returncode == 0
    cluster.restart(server)
    failed = find_failed_keys(server, values)
    assert 0 < len(failed) < 2000 and set(failed.values()) == {None}
    assert f"at least {len(failed)} keys" in server.log_text()


@pytest.mark.parametrize("destroy", [lambda path: os.truncate(path, 0), os.remove],
                         ids=["empty", "missing"])
def test_an_unreadable_store_does_not_advise_a_resync(make_cluster, destroy):
    server, = cluster = make_cluster(1)
    _, path = fill_and_stop(cluster, 100, False)
    destroy(path)
    server.start()
    wait_until(lambda: has_refused(server))
    assert f"{os.path.basename(path)} is missing or destroyed" in server.log_text()
    assert "restore a backup" in server.log_text() and "resync" not in server.log_text()
