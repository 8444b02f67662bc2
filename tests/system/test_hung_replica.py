# SPDX-License-Identifier: Apache-2.0
"""A replica fetches what the other servers' requests need, so a hung disk does not stop its event
loop: src/shard/replica/fetch.h and src/replication/paxos/disk_wait.c."""
import pytest

from cluster import wait_until
from test_errnos import Refusals
from test_failed_disk import HANGS, led_by
from test_store_space import checkpoint, key, keys_for, library, store, value  # noqa: F401

N = 4000
HOT = "k:hot"


def member(n):
    return b"%06d" % n + b"." * 60


# Each case has a command, its reply, and a read with the reply that shows the command's result.
CASES = {
    "get": (("GET", key(7)), value(7), ("GET", key(7)), value(7)),
    "expire": (("EXPIREAT", key(7), 1 << 33), 1, ("EXPIRETIME", key(7)), 1 << 33),
    "hset": (("HSET", "k:h", member(9), "new"), 0, ("HGET", "k:h", member(9)), b"new"),
    "hdel": (("HDEL", "k:h", member(9)), 1, ("HLEN", "k:h"), N - 1),
    "zpopmin": (("ZPOPMIN", "k:z"), [member(0), b"0"], ("ZSCORE", "k:z", member(0)), None),
    "zadd": (("ZADD", "k:z", N / 2 + 0.5, member(9)), 0, ("ZRANK", "k:z", member(9)), N // 2),
}


def start_with_cold_replica(make_cluster, preload, mode):
    """Returns three servers and the Refusals of the last one, which is no leader and has only the
    collections' records and one score in memory."""
    cluster = make_cluster(2, partitions=True)
    replica = cluster.new_server()
    disk = Refusals(preload, replica)
    replica.start(join=cluster[0].advertised)
    cluster.wait_ready()
    assert cluster[0].ask("KEYSPACE", "CREATE", "k", "MODE", mode) == "OK"
    cluster.wait_writes(cluster[0], "k:ready")
    with cluster[0].conn(timeout=60) as c:
        assert c("HSET", "k:h", *[word for n in range(N) for word in (member(n), n)]) == N
        assert c("ZADD", "k:z", *[word for n in range(N) for word in (n, member(n))]) == N
    store(cluster[0], keys_for(1))
    wait_until(lambda: replica.ask("DBSIZE") == cluster[0].ask("DBSIZE") and
               replica.ask("EXISTS", key(keys_for(1)[-1])) == 1)
    checkpoint(replica)
    if mode in ("raft", "primary"):  # FAILOVER also exempts the shard from leader balancing.
        for leader in (cluster[1], cluster[0]):
            wait_until(lambda s=leader: "k" in led_by(s, cluster) or
                       s.ask("FAILOVER", "k", "TO", s.name) == "OK")
    assert replica.terminate() == 0
    cluster.restart(replica)
    cluster.wait_writes(replica, HOT)
    assert replica.ask("HLEN", "k:h") == N and replica.ask("ZSCORE", "k:z", member(9)) == b"9"
    return cluster, disk


@pytest.mark.parametrize("name, mode", [
    (name, mode) for name in CASES for mode in ("raft", "primary", "multi", "paxos")
    if name != "get" or mode == "paxos"])
@pytest.mark.long_except("get-paxos", "hset-paxos", "zadd-multi", "zpopmin-raft")
def test_a_replica_replies_while_its_read_for_another_server_hangs(
        make_cluster, library, name, mode):  # noqa: F811
    command, reply, read, result = CASES[name]
    cluster, disk = start_with_cold_replica(make_cluster, library, mode)
    replica = cluster[2]
    hot = replica.ask("GET", HOT)
    if name == "zpopmin":  # Only the index by name is left on disk.
        assert replica.ask("ZRANGE", "k:z", 0, 1) == [member(0), member(1)]
    disk.order(HANGS, ".sst", "read")
    assert cluster[0].ask(*command) == reply
    wait_until(lambda: int(replica.info()["store_fetches_running"]) > 0, what="a fetch")
    assert replica.ask("PING") == "PONG"
    assert replica.ask("GET", HOT) == hot
    disk.order(0)
    wait_until(lambda: replica.ask(*read) == result, what="the command's result")


def test_an_acceptor_replies_while_its_read_for_a_missed_write_hangs(
        make_cluster, library):  # noqa: F811
    cluster, disk = start_with_cold_replica(make_cluster, library, "paxos")
    replica = cluster[2]
    cluster.isolate(replica)
    replica.kill9()
    assert cluster[0].ask("SET", key(7), "missed") == "OK"
    cluster.restart(replica)
    disk.order(HANGS, ".sst", "read")
    cluster.heal()
    assert cluster[0].ask("APPEND", key(7), " and more") == 15
    wait_until(lambda: int(replica.info()["store_fetches_running"]) > 0, what="a fetch")
    assert replica.ask("PING") == "PONG"
    disk.order(0)
    cluster[0].kill9()
    assert replica.ask("GET", key(7)) == b"missed and more"
