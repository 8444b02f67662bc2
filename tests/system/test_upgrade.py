# SPDX-License-Identifier: Apache-2.0
"""P32: a cluster of the last release becomes one of this build, server by server, under load; and
back, where that is allowed."""
import re
import shutil

import pytest

from cluster import SENNIT, run, wait_until
from load import Load, RedisPyLoad
from releases import level_1
from test_histories import KEYS, History
from test_multi_operations import Work
from wire import table, text

# Errors that a client may see while a server is restarted: it is gone, or its lead is.
AT_A_RESTART = {"NOLEADER", "NOQUORUM", "UNCERTAIN", "Closed", "ConnectionError",
                "ConnectionRefusedError", "ConnectionResetError", "BrokenPipeError"}


@pytest.fixture(scope="module")
def old():
    """The released program. It is built without optimization, which is faster."""
    return level_1()


def level_of(cluster, server):
    """Of the cluster, as that server has it."""
    info = cluster.ask(server, "CLUSTER", "INFO").decode()
    found = re.search(r"cluster_feature_level:(\d+)", info)
    return int(found[1]) if found else 1  # before it was shown there was one only


def spoken_by(cluster, server):
    """The newest level that its program speaks."""
    rows = [{k: text(v) for k, v in table(r).items()}
            for r in cluster.ask(server, "SERVER", "LIST")]
    return next(r.get("level", 1) for r in rows if r["name"] == server.name)


def switch_binary(server, binary):
    """Gives a stopped server another program. An earlier release needs its own store format."""
    if server.binary == SENNIT and binary != SENNIT:
        done = run("store", "downgrade", "--data", server.data)
        assert done.returncode == 0, done
    server.binary = binary


def replace(cluster, server, binary):
    assert server.terminate() == 0, server.log_text()[-2000:]
    switch_binary(server, binary)
    cluster.restart(server)
    cluster.wait_ready()


@pytest.fixture
def upgrading(make_cluster, old):
    """Three servers of the old build, with a keyspace of each strategy."""
    cluster = make_cluster(3, binary=old)
    assert cluster[0].ask("KEYSPACE", "CREATE", "semi", "MODE", "primary", "ACK", "1") == "OK"
    cluster.wait_ready()
    return cluster


class Loads:
    """Writers of both keyspaces by two clients, and histories of a few keys."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.writers = [Load(cluster.servers, threads=2, pause_s=0.002),
                        Load(cluster.servers, threads=2, pause_s=0.002, prefix="semi:w"),
                        RedisPyLoad(cluster.servers, threads=1, prefix="semi:p")]
        self.history = History(cluster, KEYS, clients=3, seed=32)

    def __enter__(self):
        for load in (*self.writers, self.history):
            load.__enter__()
        return self

    def __exit__(self, *why):
        for load in (*self.writers, self.history):
            load.__exit__(*why)

    def go_on(self):
        for load in self.writers:
            load.wait_acked(50)

    def check(self):
        """Nothing that was acknowledged is lost, and no error was any but a restart's."""
        for load in self.writers:
            for s in self.cluster.servers:
                load.check(s)
            print(f"{load.prefix}: {len(load.acked)} acknowledged, {load.errors}")
            assert set(load.errors) <= AT_A_RESTART, load.errors
        self.history.check()
        for keyspace in ("default", "semi"):
            self.cluster.wait_equal_digests(keyspace)


@pytest.mark.slow
def test_P32_upgraded_one_by_one_under_load_nothing_is_lost(upgrading, old):
    cluster = upgrading
    before = level_of(cluster, cluster[0])
    with Loads(cluster) as loads:
        loads.go_on()
        replace(cluster, cluster[0], SENNIT)
        loads.go_on()
        replace(cluster, cluster[0], old)  # thought better of it: not all are upgraded
        loads.go_on()
        for s in cluster.servers:
            # Raised by the last one, and not before.
            assert [level_of(cluster, x) for x in cluster.servers] == [before] * 3
            replace(cluster, s, SENNIT)
            loads.go_on()
        after = spoken_by(cluster, cluster[0])
        assert after >= before
        wait_until(lambda: {level_of(cluster, s) for s in cluster.servers} == {after}, 10,
                   f"the level has risen from {before} to {after}")
        if after == before:  # then there is a way back
            for s in cluster.servers:
                replace(cluster, s, old)
                loads.go_on()
                assert level_of(cluster, s) == before
    loads.check()
    if after > before:
        is_refused(cluster, cluster[1], old)


def is_refused(cluster, server, old):
    """The older build says why it does not start; nothing of it is harmed."""
    assert server.terminate() == 0
    refused = run("store", "downgrade", "--data", server.data)
    assert refused.returncode == 1 and "feature level 5" in refused.stderr, refused
    server.binary = old
    server.start()
    assert server.process.wait(10) == 2
    assert "has format 2" in server.log_text().splitlines()[-1]
    server.binary = SENNIT
    cluster.restart(server)
    cluster.wait_ready()
    assert server.ask("SET", "a", "1") == "OK"


def meta_leader(cluster):
    """Its name, as those that run see it."""
    rows = [r for shard in cluster.own_shards().values() for r in shard]
    return next((r["name"] for r in rows
                 if r["keyspace"] == "(meta)" and r["role"] == "leader"), None)


@pytest.mark.slow
def test_keyspaces_that_all_servers_write_come_with_the_last_one(upgrading, old):
    """Not before, whoever is asked; and from then on the old version says why it does not start."""
    cluster = upgrading

    def create(server, mode="multi"):
        return server.ask("KEYSPACE", "CREATE", mode, "MODE", mode)
    with Load(cluster.servers, threads=2, pause_s=0.002) as load:
        load.wait_acked(50)
        for s in cluster.servers:
            for other in cluster.servers:
                for mode in ("multi", "paxos"):
                    refused = create(other, mode)
                    assert refused.code == "BADPOLICY" and f"{mode} is not available" in refused
                assert other.ask("LOCK", "ACQUIRE", "a", 1000).code == "ERR"  # nor are locks
            replace(cluster, s, SENNIT)
            load.wait_acked(50)
        wait_until(lambda: create(cluster[0]) == "OK", 10)
        assert isinstance(cluster[1].ask("LOCK", "ACQUIRE", "a", 1000), int)
        assert create(cluster[1], "paxos") == "OK"
        cluster.wait_ready()
        with Work(cluster.servers, "multi") as work, \
                Load(cluster.servers, threads=3, prefix="paxos:w") as agreed:
            work.go_on(300)
            agreed.wait_acked(300)
    assert set(load.errors) <= AT_A_RESTART, load.errors
    is_refused(cluster, cluster[1], old)
    for s in cluster.servers:
        load.check(s)
        agreed.check(s)
    work.check(cluster, "multi")


@pytest.mark.slow
def test_a_lost_disk_is_no_dead_end_while_an_upgrade_rolls(upgrading, old):
    """The old version follows what the new one writes; and the level rises once it is back."""
    cluster = upgrading
    first, lost, last = cluster.servers
    with Load([first, last], threads=2, pause_s=0.002) as load:
        load.wait_acked(50)
        replace(cluster, first, SENNIT)
        lost.kill9()
        shutil.rmtree(lost.data)
        lost.binary = SENNIT
        while wait_until(lambda: meta_leader(cluster), 10) != first.name:
            assert last.terminate() == 0  # it hands the lead over
            cluster.restart(last)
        lost.start(join=first.advertised)
        done = run("cluster", "replace", lost.name, "--server", f"127.0.0.1:{last.port}",
                   timeout=60)
        assert done.returncode == 1 and "older version" in done.stderr, done
        done = run("cluster", "replace", lost.name, "--server", f"127.0.0.1:{first.port}",
                   timeout=60)
        assert done.returncode == 0, done
        cluster.wait_ready()
        load.wait_acked(50)
        assert last.binary == old and level_of(cluster, first) == 1
        replace(cluster, last, SENNIT)
        load.wait_acked(50)
    assert set(load.errors) <= AT_A_RESTART, load.errors
    for s in cluster.servers:
        load.check(s)
        wait_until(lambda s=s: level_of(cluster, s) == spoken_by(cluster, s), 10)


def test_scripts_run_where_the_leader_knows_them(upgrading):
    """The released program has no scripts, and must not be told of any."""
    leader = upgrading.wait_leader()
    new = upgrading.followers()[0]
    replace(upgrading, new, SENNIT)
    add = "return redis.call('INCR', KEYS[1])"
    sha = upgrading.ask(new, "SCRIPT", "LOAD", add)
    for script in (("EVAL", add), ("EVALSHA", sha)):
        assert "the servers' versions differ" in upgrading.ask(new, *script, 1, "n")
    library = "#!lua name=a\nredis.register_function('f', function() end)"
    assert "finish the upgrade" in upgrading.ask(new, "FUNCTION", "LOAD", library)
    assert upgrading.ask(leader, "INCR", "n") == 1
    for server in upgrading:
        if server is not new:
            replace(upgrading, server, SENNIT)
    wait_until(lambda: level_of(upgrading, new) == spoken_by(upgrading, new), 10)
    assert upgrading.ask(new, "EVALSHA", sha, 1, "n") == 2
    assert upgrading.ask(new, "FUNCTION", "LOAD", library) == b"a"


def test_transactions_over_shards_come_with_the_last_server(upgrading):
    """Servers of the released program have no part in them, nor in locks and databases."""
    assert upgrading.ask(upgrading[0], "KEYSPACE", "CREATE", "k", "MODE", "raft") == "OK"
    for server in upgrading:
        replace(upgrading, server, SENNIT)
        if server is not upgrading[2]:
            assert "CROSSSLOT" in upgrading.ask(server, "MSET", "a", 1, "k:a", 1)
            assert "version" in upgrading.ask(server, "LOCK", "ACQUIRE", "l", 1000)
            assert "version" in upgrading.ask(server, "SELECT", 1)
            assert "version" in upgrading.ask(server, "SWAPDB", 0, 1)
            assert "version" in upgrading.ask(server, "MOVE", "a", 1)
            assert "BADPOLICY" in upgrading.ask(server, "KEYSPACE", "CREATE", "n", "MODE", "raft",
                                                "DATABASE", 1)
    wait_until(lambda: all(level_of(upgrading, s) == spoken_by(upgrading, s)
                           for s in upgrading), 10)
    for number, server in enumerate(upgrading):
        assert upgrading.ask(server, "MSET", "a", number, "k:a", number) == "OK"
        assert upgrading.ask(server, "MGET", "a", "k:a") == [b"%d" % number] * 2
        assert upgrading.ask(server, "LOCK", "ACQUIRE", f"l{number}", 1000) > 0
        assert upgrading.ask(server, "MOVE", "a", 1 + number) == 1
