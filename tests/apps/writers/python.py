# SPDX-License-Identifier: Apache-2.0
"""Writes keys with redis-py. test_client_failover.py describes the protocol."""
import sys
import time

import redis

mode, *ports = sys.argv[1:]
nodes = [("127.0.0.1", int(port)) for port in ports]
if mode == "redis-py-cluster":
    nodes.reverse()  # redis-py 4.3.4 cannot refresh the slots once its first node is down.
    writer = reader = redis.RedisCluster(
        startup_nodes=[redis.cluster.ClusterNode(*node) for node in nodes],
        dynamic_startup_nodes=False)
else:
    sentinel = redis.Sentinel(nodes, socket_timeout=10)
    writer, reader = sentinel.master_for("mymaster"), sentinel.slave_for("mymaster")

for key in map(str.strip, sys.stdin):
    while True:
        try:
            if writer.set(key, key) and reader.get(key) == key.encode():
                break
        except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
            print(error, file=sys.stderr)
        time.sleep(0.05)
    print(key, flush=True)
