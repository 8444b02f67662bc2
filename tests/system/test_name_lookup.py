# SPDX-License-Identifier: Apache-2.0
"""A name lookup that hangs delays neither the exit nor other connections. slow_names.c replaces
the resolver."""
import pytest

from cluster import wait_until
from preload import build_preload


@pytest.fixture(scope="module")
def resolver(tmp_path_factory):
    return {"LD_PRELOAD": build_preload(tmp_path_factory, "slow_names")}


def test_a_server_exits_during_a_lookup(make_cluster, resolver):
    server = make_cluster(0).new_server()
    server.env = resolver
    server.start(join="slow.invalid:1")
    wait_until(lambda: "the lookup of slow.invalid hangs" in server.log_text())
    assert server.terminate() == 0


@pytest.mark.parametrize("host", ["fast.invalid", "127.0.0.1"])
def test_a_server_joins_while_other_lookups_hang(make_cluster, resolver, host):
    cluster = make_cluster(1)
    server = cluster.new_server()
    server.env = resolver
    others = [f"slow{i}.invalid:1" for i in range(4)] + ["absent.invalid:1"]
    server.start(join=",".join([*others, f"{host}:{cluster[0].peer_port}"]))
    wait_until(lambda: len(cluster[0].ask("SERVER", "LIST")) == 2, 60)
    wait_until(lambda: "hangs" in server.log_text())
    assert server.terminate() == 0
