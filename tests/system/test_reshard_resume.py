# SPDX-License-Identifier: Apache-2.0
"""A resharding continues when the leader of a source changes."""
import random

import pytest

from cluster import wait_until
from test_cluster_wait import assert_safe, assert_waits_for
from test_reshard_control import begin, finish, info
from wire import Error

STRINGS, LISTS = 600, 40


class Data:
    """Changes strings and renames lists in the keyspace `a`, and knows the expected result."""

    def __init__(self, server):
        self.random = random.Random(54)
        self.strings = {f"a:s{i}": self.random.randbytes(2000) for i in range(STRINGS)}
        self.lists = {f"a:l{i}": [self.random.randbytes(200) for _ in range(100)]
                      for i in range(LISTS)}
        self.serial = 0
        self.send(server, [("SET", k, v) for k, v in self.strings.items()]
                  + [("RPUSH", k, *v) for k, v in self.lists.items()])

    @staticmethod
    def send(server, commands):
        with server.conn(timeout=30) as c:
            assert not [r for r in c.pipeline(commands) if isinstance(r, Error)]

    def change(self, server, renames):
        commands = []
        for key in self.random.sample(sorted(self.strings), 20):
            self.serial += 1
            new = f"a:new{self.serial}"
            self.strings[new] = self.strings.pop(key) + b"+"
            commands += [("RENAME", key, new), ("APPEND", new, "+")]
        for key in self.random.sample(sorted(self.lists), 20):
            self.serial += 1
            new = f"a:new{self.serial}" if renames else key
            self.lists[new] = self.lists.pop(key)[1:] + [b"%d" % self.serial]
            commands += [("RENAME", key, new), ("LPOP", new), ("RPUSH", new, self.serial)]
        self.send(server, commands)

    def check(self, server):
        with server.conn(timeout=30) as c:
            assert sorted(c("KEYS", "a:*")) == sorted(k.encode() for k in {**self.strings,
                                                                           **self.lists})
            assert c("DBSIZE") == STRINGS + LISTS
            assert c.pipeline([("GET", k) for k in self.strings]) == list(self.strings.values())
            assert c.pipeline([("LRANGE", k, 0, -1) for k in self.lists]) == list(
                self.lists.values())


def transfer(cluster):
    target = cluster.others(cluster.wait_leader("a"))[0]
    assert target.ask("FAILOVER", "a", "TO", target.name) == "OK"


def stop(cluster):
    leader = cluster.wait_leader("a")
    assert leader.terminate() == 0
    cluster.restart(leader)


def crash_all(cluster):
    for server in cluster.servers:
        server.kill9()
    for server in cluster.servers:
        server.start()
    cluster.wait_writes(key="a:ready")
    cluster.wait_ready()
    assert cluster[0].ask("DEL", "a:ready") == 1


@pytest.mark.parametrize("change_leader", [transfer, stop, crash_all])
@pytest.mark.parametrize("policy", ["raft", "primary ACK 1 READ lease"])
@pytest.mark.long_except("raft-stop")
def test_the_copy_continues_with_each_new_leader(make_cluster, policy, change_leader):
    """Covers the scenario P16."""
    cluster = make_cluster(3, args=["--transfer-rate", "150kb"])
    assert cluster[0].ask("KEYSPACE", "CREATE", "a", "MODE", *policy.split()) == "OK"
    data = Data(cluster[0])
    begin(cluster[0], "ALTER", "a", "SHARDS", "2").close()
    for percent in (10, 35):
        wait_until(lambda: info(cluster[0], "a").get("reshard_progress", 0) >= percent, 60,
                   "the copy")
        data.change(cluster[0], renames=percent == 35)
        change_leader(cluster)
    # On a slow machine the resharding has already ended, and only the logs show a restart.
    assert info(cluster[0], "a").get("reshard_attempt", 1) == 1
    assert finish(cluster, "a")["shards"] == 2
    assert not [s.name for s in cluster if "has restarted with attempt" in s.log_text()]
    data.check(cluster[1])
    cluster.wait_equal_digests("a")


def test_cluster_wait_waits_for_a_resharding(make_cluster):
    cluster = make_cluster(3, args=["--transfer-rate", "20kb"])
    assert cluster[0].ask("SET", "a:ballast", "x" * 4000000) == "OK"
    with begin(cluster[0], "CREATE", "a", "MODE", "raft", "ADOPT"):
        assert_waits_for(cluster[1], "keyspace a is being resharded")
        finish(cluster, "a")
    assert_safe(cluster[1])
