# SPDX-License-Identifier: Apache-2.0
"""Status, metrics and `sennit up` in a cluster with regions. docs/operations/regions.md has
further examples, which test_manual.py runs."""
import json
import re
import time

import pytest

from cluster import run, wait_until
from remedies import remedied
from test_cli import Up, ports_for
from test_metrics import Metrics
from wire import Conn


def status(server, *options):
    return run("status", "--server", f"127.0.0.1:{server.port}", *options).stdout


def losses(server):
    """Returns each keyspace's outcome for each region, according to /api/status."""
    return {k["name"]: {r["name"]: r["if_lost"] for r in k["regions"]}
            for k in json.loads(server.http_get("/api/status").text)["keyspaces"]}


@pytest.mark.slow
def test_status_says_what_the_loss_of_each_region_means(make_cluster):
    cluster = make_cluster(3, regions=["eu", "eu", "us"], http=True)
    s = cluster[0]
    for name, options in {"home": "MODE raft REGIONS eu:1,us:2", "only": "MODE raft REGIONS us:1",
                          "cart": "MODE multi REGIONS eu:1,us:1"}.items():
        assert s.ask("KEYSPACE", "CREATE", name, *options.split()) == "OK"
    wait_until(lambda: losses(s)["home"] == {"eu": "needs-recover", "us": "no-effect"})
    assert losses(s)["only"] == {"eu": "no-effect", "us": "loses-all-data"}
    screen = status(s)
    assert "region eu has the majority of the cluster metadata" in screen
    assert "add a server in a third region" in screen
    assert "keyspace home lacks 1 of its 2 replicas in region us" in screen
    metrics = Metrics(s)
    metrics.check_with_promtool()
    assert metrics("sennit_location_info", region="eu") == 1
    assert metrics("sennit_region_replicas_missing", keyspace="home", region="us") == 1
    assert metrics("sennit_survives_region_loss", keyspace="home", region="eu") == 0
    assert metrics("sennit_survives_region_loss", keyspace="cart", region="eu") == 1

    with remedied(s, "region_replicas_missing"):
        cluster.add(region="us")
    with remedied(s, "region_has_majority"):
        cluster.add(region="ap")
    wait_until(lambda: losses(s)["home"]["eu"] == "needs-force" and "lacks" not in status(s), 40)
    screen = status(s)
    assert "third region" not in screen
    assert re.search(r"^  home +eu:1,us:2 +us,ap +- +eu ", screen, re.M), screen
    document = json.loads(status(s, "--json"))
    assert [server["region"] for server in document["servers"]] == ["eu", "eu", "us", "us", "ap"]
    assert {r["if_lost"] for r in document["members"]["regions"]} <= {"no-effect", "failover"}

    assert s.ask("KEYSPACE", "ALTER", "only", "REGIONS", "ap:1") == "OK"
    wait_until(lambda: "only was changed to MODE raft REGIONS ap:1" in
               s.http_get("/api/events").text)


def test_a_cluster_without_regions_shows_none(make_cluster):
    s = make_cluster(1, http=True)[0]
    assert losses(s) == {"default": {}, "(meta)": {}}
    assert "region" not in status(s, "--all").lower()
    assert Metrics(s).values("sennit_survives_region_loss") == []


@pytest.mark.parametrize("options, reason", [
    ("--regions eu,eu", "listed twice"),
    ("--regions eu,,us", "1 to 64 letters"),
    ("--regions eu:3", "1 to 64 letters"),
    ("--regions " + "x" * 65, "1 to 64 letters"),
    ("--regions " + ",".join("abcdefghijk"), "at most 10 regions"),
    ("--regions eu,us --nodes 1", "at least the number of regions"),
    ("--rtt 80ms", "at least two regions"),
    ("--regions eu,us --rtt 80", "such as 80ms"),
    ("--regions eu,us --rtt 80ms --tls", "cannot be combined with TLS"),
])
def test_up_refuses_bad_regions(tmp_path, options, reason):
    done = run("up", "--dir", tmp_path / "c", *options.split())
    assert done.returncode == 2 and reason in done.stderr
    assert not (tmp_path / "c").exists()


def seconds_to_set(port, key):
    with Conn(port) as c:
        began = time.monotonic()
        assert c("SET", key, "1") == "OK"
        return time.monotonic() - began


def test_up_delays_other_regions_and_remembers_them(tmp_path):
    port, directory = ports_for(35), str(tmp_path / "c")
    up = Up(str(tmp_path), port, 2,
            args=["--dir", directory, "--regions", "eu,us", "--rtt", "40ms"])
    try:
        up.wait_ready(2)
        assert len(re.findall(r"redis-cli -p \d+ SET", up.text())) == 6
        assert seconds_to_set(port + 1, "greeting") >= 0.04
        assert up.stop() == 0, up.text()

        done = run("up", "--dir", directory, "--regions", "us,eu")
        assert done.returncode == 2 and "has the regions eu,us" in done.stderr
        up = Up(str(tmp_path), port, 2, args=["--dir", directory])
        up.wait_ready(2)
        with Conn(port + 1) as c:
            assert b"server_region:us" in c("INFO")
            wait_until(lambda: c("GET", "greeting") == b"1")
    finally:
        up.end()
